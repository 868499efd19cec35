//! `larder import`, from the redis-server that is first in PATH. The long tier repeats this with Redis 8.8 and Valkey 9.1.

mod appended;
mod contents;
mod encodings;
mod files;
mod following;
mod newer;
mod servers;

use crate::util::{Conn, Server, Value, larder};

/// Starts a source that sends snapshots without delay.
fn redis(args: &[&str]) -> Server {
    Server::redis(&[&["--repl-diskless-sync-delay", "0"], args].concat())
}

fn url(server: &Server) -> String {
    format!("redis://{}", server.addr)
}

/// Runs commands that are separated by semicolons. None may fail.
#[track_caller]
fn run(conn: &mut Conn, lines: &str) {
    for line in lines.split(';').map(str::trim) {
        let reply = conn.cmd(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
}

fn has_command(conn: &mut Conn, name: &str) -> bool {
    matches!(conn.cmd(&format!("COMMAND INFO {name}")).items()[0], Value::Array(_))
}

/// Lets a source write its file. Returns the path.
fn save(conn: &mut Conn) -> String {
    run(conn, "SAVE");
    conn.cmd("CONFIG GET dir").items()[1].text() + "/dump.rdb"
}

/// Runs `larder import`, and checks its exit code and that its output has these texts.
#[track_caller]
fn import(args: &[&str], code: i32, texts: &[&str]) {
    let output = larder(&["import"]).args(args).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {said}");
    assert!(texts.iter().all(|text| said.contains(text)), "{texts:?} in: {said}");
}
