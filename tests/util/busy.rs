//! Keeps a server busy with a script.

use super::{Conn, Value, request, wait_for};

pub fn is_busy(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with("BUSY "))
}

/// Returns Lua code that runs for so many milliseconds. A loop that counts would take many times longer on a slow or
/// busy machine, and exceed `busy-reply-threshold` or the time for a reply.
pub fn spin(ms: u64) -> String {
    format!(
        "local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end \
         local stop = now() + {ms} while now() < stop do end"
    )
}

/// Starts an endless script on a connection, and waits until other clients get the error.
pub fn begin(mut runs: Conn, other: &mut Conn) -> Conn {
    runs.send_raw(&request(&[b"EVAL", b"while true do end", b"1", b"k"]));
    wait_for("the node is busy", || is_busy(&other.cmd("GET k")));
    runs
}

pub fn check_killed(mut runs: Conn) {
    let reply = runs.read().text();
    assert!(reply.contains("Script killed by user"), "{reply}");
}
