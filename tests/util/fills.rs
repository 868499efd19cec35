//! Clients that take fill leases (LEASEGET), or wait for them.

use super::{Conn, Server, Value, wait_for, wait_ok};
use std::time::Duration;

/// Returns the reply to a hit.
pub fn hit(value: &str) -> Value {
    Value::Array(vec![Value::Bulk(value.into()), Value::Null])
}

/// Returns the token in the reply to a miss.
#[track_caller]
pub fn token(reply: &Value) -> String {
    assert!(matches!(reply.items(), [Value::Null, Value::Bulk(_)]), "{reply:?}");
    reply.items()[1].text()
}

/// Takes the lease of a missing key, for longer than any test.
#[track_caller]
pub fn take(conn: &mut Conn, key: &str) -> String {
    token(&conn.cmd(&format!("LEASEGET {key} 600000")))
}

/// Returns whether a fill is accepted.
#[track_caller]
pub fn fill(conn: &mut Conn, key: &str, token: &str, value: &str) -> bool {
    conn.args(&["LEASESET", key, token, value].map(str::as_bytes)).int() == 1
}

/// Returns a field of the statistics.
pub fn counter(server: &Server, name: &str) -> i64 {
    server.conn().cmd("LARDER STATS leases").field("leases").unwrap().field(name).unwrap().int()
}

/// Connects a client that asks for a key, and is willing to wait.
pub fn ask(server: &Server, key: &str) -> Conn {
    let mut conn = server.conn();
    conn.send(&format!("LEASEGET {key} 600000 BLOCK 0"));
    conn
}

/// Waits until this many clients are blocked at some servers.
pub fn wait_blocked(servers: &[&Server], count: usize) {
    let blocked = |server: &&Server| -> usize {
        let info = server.conn().cmd("INFO clients").text();
        info.lines()
            .find_map(|line| line.strip_prefix("blocked_clients:"))
            .unwrap()
            .parse()
            .unwrap()
    };
    let state = |server: &&Server| {
        format!(
            "{} blocked\n{}{}",
            blocked(server),
            server.conn().cmd("INFO errorstats").text(),
            server.stderr()
        )
    };
    wait_ok(|| {
        if servers.iter().map(blocked).sum::<usize>() == count {
            return Ok(());
        }
        Err(format!("not {count}:\n{}", servers.iter().map(state).collect::<String>()))
    });
}

/// Connects the only blocked clients of a server.
pub fn waiters(server: &Server, key: &str, count: usize) -> Vec<Conn> {
    let conns = (0..count).map(|_| ask(server, key)).collect();
    wait_blocked(&[server], count);
    conns
}

/// Waits until one of the clients gets the lease, removes it, and returns the token.
#[track_caller]
pub fn next_holder(conns: &mut Vec<Conn>) -> String {
    let mut found = None;
    wait_for("a client gets the lease", || {
        let mut all = conns.iter_mut().enumerate();
        found = all.find_map(|(at, conn)| Some((at, conn.try_read(Duration::from_millis(1))?)));
        found.is_some()
    });
    let (at, reply) = found.unwrap();
    conns.remove(at);
    token(&reply)
}

/// Checks that one waiting client replaces the holder of an `old` token, and that the others get its value.
#[track_caller]
pub fn assert_replaced(conn: &mut Conn, key: &str, old: &str, mut waiting: Vec<Conn>) {
    let new = next_holder(&mut waiting);
    assert!(!fill(conn, key, old, "old"));
    assert!(fill(conn, key, &new, "new"));
    waiting.iter_mut().for_each(|conn| assert_eq!(conn.read(), hit("new")));
}
