//! Snapshots, logs and backups of real processes: restarts, saves while serving, and faults of files and disks.

mod backups;
mod blackouts;
mod directories;
mod disk;
mod faults;
mod logs;
mod power;
mod recovery;
mod restarts;
mod saving;
mod transfers;

use crate::util::{Conn, Server, Value, free_addr, larder, ok, wait_for};
use std::path::PathBuf;
use std::time::Duration;

const FINAL: &str = "final.snapshot";
const LOG: &str = "append.log";
const LATEST: &str = "latest.snapshot";

/// A `--snapshot-dir`, which the first server creates.
struct Directory {
    path: String,
    _parent: tempfile::TempDir,
}

impl Directory {
    fn new() -> Self {
        let parent = tempfile::tempdir().unwrap();
        Directory { path: format!("{}/my snapshots", parent.path().display()), _parent: parent }
    }

    fn file(&self, name: &str) -> PathBuf {
        PathBuf::from(&self.path).join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.file(name)).unwrap()
    }

    fn flags<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        [args, &["--snapshot-dir", &self.path]].concat()
    }

    fn node(&self, args: &[&str]) -> Server {
        Server::node(&self.flags(args))
    }

    /// Returns the log of a node that must not start.
    fn refusal(&self, args: &[&str]) -> String {
        log_of(&[&["node", &free_addr()], &self.flags(args)[..]].concat(), 1)
    }
}

/// Returns the log of a command that must end with this code.
fn log_of(args: &[&str], code: i32) -> String {
    let (mut server, _lines) = Server::launch(&mut larder(args));
    assert_eq!(server.wait_exit().code(), Some(code), "{}", server.last_words());
    server.last_words()
}

/// Runs a command of the client that must end with this code. Returns all that it says.
#[track_caller]
fn said(args: &[&str], code: i32) -> String {
    let output = larder(args).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{said}");
    said
}

#[track_caller]
fn has(text: &str, words: &[&str]) {
    assert!(words.iter().all(|word| text.contains(word)), "{words:?} in:\n{text}");
}

/// Stops a server, and returns its log.
fn stop(mut server: Server) -> String {
    server.signal("TERM");
    assert!(server.wait_exit().success(), "{}", server.last_words());
    server.last_words()
}

fn info(conn: &mut Conn, name: &str) -> String {
    let text = conn.cmd("INFO persistence").text();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().to_owned()
}

fn await_info(conn: &mut Conn, name: &str, value: &str) {
    wait_for(&format!("{name}:{value}"), || info(conn, name) == value);
}

/// Sets `key:0` and so on, a multiple of 100 keys.
fn fill(conn: &mut Conn, count: usize) {
    for first in (0..count).step_by(100) {
        let pairs: String = (first..first + 100).map(|n| format!(" key:{n} {n:0100}")).collect();
        assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
    }
}

/// Does the same with values that do not shrink.
fn fill_with_noise(conn: &mut Conn, count: usize) {
    let mut random = fastrand::Rng::with_seed(1);
    for first in (0..count).step_by(100) {
        let mut words = vec![b"MSET".to_vec()];
        for n in first..first + 100 {
            words.extend([
                format!("key:{n}").into_bytes(),
                (0..100).map(|_| random.u8(..)).collect(),
            ]);
        }
        assert_eq!(conn.args(&Vec::from_iter(words.iter().map(Vec::as_slice))), ok());
    }
}

/// Writes values of all types, and a function. Stored snapshots of releases have this content.
fn write_sample(conn: &mut Conn) {
    let members: String = (0..300).map(|n| format!(" {n} member{n}")).collect();
    for line in [
        r#"SET text "a\x00\xff" PXAT 9000000000123"#,
        "SETRANGE long 20000 end",
        "RPUSH list a b c",
        "SADD set 3",
        "HSET hash f 1 g 2",
        "HPEXPIREAT hash 9000000000456 FIELDS 1 f",
        &format!("ZADD zset{members}"),
        "PFADD visitors a b c",
        "XADD stream 1-1 f v",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group reader STREAMS stream >",
        r##"FUNCTION LOAD "#!lua name=lib\x0aredis.register_function('answer', function() return 42 end)""##,
        "SELECT 9",
        "SET text nine",
        "SELECT 0",
    ] {
        let reply = conn.cmd(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
}

fn check_sample(conn: &mut Conn) {
    let fresh = Server::node(&[]);
    let mut expected = fresh.conn();
    write_sample(&mut expected);
    for line in [
        "MGET text long",
        "PEXPIRETIME text",
        "LRANGE list 0 -1",
        "SMEMBERS set",
        "HMGET hash f g",
        "HPEXPIRETIME hash FIELDS 2 f g",
        "ZRANGE zset 0 -1 WITHSCORES",
        "PFCOUNT visitors",
        "XRANGE stream - +",
        "XPENDING stream group",
        "FCALL answer 1 text",
        "SELECT 9",
        "GET text",
        "SELECT 0",
    ] {
        assert_eq!(conn.cmd(line), expected.cmd(line), "{line}");
    }
}
