//! Users: their rules hold on every way to a key, at nodes and at coordinators.

mod changes;
mod files;
mod scripts;
mod table;

use crate::util::{Conn, Server, Value, ok};

/// Runs a test on a node and on the coordinator of a fixed list.
fn at_each_role(test: impl Fn(&Server)) {
    test(&Server::node(&["--workers", "2", "--workers-min", "2"]));
    test(&Server::up(&["--fixed", "--enable-debug-command", "yes"]));
}

/// Changes the user `u`.
#[track_caller]
fn set(server: &Server, rules: &str) {
    assert_eq!(server.conn().cmd(&format!("ACL SETUSER u {rules}")), ok());
}

/// Defines the user `u`, and logs in.
#[track_caller]
fn user(server: &Server, rules: &str) -> Conn {
    set(server, &format!("reset on >secret {rules}"));
    let mut conn = server.conn3();
    assert_eq!(conn.cmd("AUTH u secret"), ok());
    conn
}

#[track_caller]
fn refused(conn: &mut Conn, line: &str, reason: &str) {
    let reply = conn.cmd(line);
    assert!(matches!(&reply, Value::Error(text) if text.contains(reason)), "{line}: {reply:?}");
}
