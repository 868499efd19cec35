//! Keeps a server busy with an endless script.

use super::{Conn, Value, request, wait_for};
use std::time::Duration;

pub fn is_busy(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with("BUSY "))
}

/// Starts an endless script on a connection, and waits until other clients get the error.
pub fn begin(mut runs: Conn, other: &mut Conn) -> Conn {
    runs.send_raw(&request(&[b"EVAL", b"while true do end", b"1", b"k"]));
    wait_for("the node is busy", Duration::from_secs(20), || is_busy(&other.cmd("GET k")));
    runs
}

pub fn check_killed(mut runs: Conn) {
    let reply = runs.read().text();
    assert!(reply.contains("Script killed by user"), "{reply}");
}
