//! The order of a connection's pipelined requests.

use super::three_nodes;
use super::undo::script;
use crate::util::{Conn, Value, ok, wait_for};
use std::thread::scope;

#[test]
fn nothing_overtakes_a_script_that_is_undone() {
    let (up, keys) = three_nodes(&[], 4);
    scope(|scope| {
        for (client, mut conn) in (0..4).map(|client| (client, up.conn3())) {
            let (near, far) = (&keys[0][client], &keys[1][client]);
            scope.spawn(move || {
                if client == 0 {
                    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
                }
                let text =
                    "local n = redis.call('INCR', ARGV[1]) redis.call('DEL', ARGV[2]) return n";
                let mut random = fastrand::Rng::with_seed(client as u64);
                let beside = &format!("{{{near}}}other");
                let request = |_| match random.u8(..12) {
                    0 => format!("INCR {near}\r\n").into_bytes(),
                    1 => script(text, near, &[near, far]),
                    2 => script(text, far, &[near, far]),
                    _ => script(text, near, &[near, beside]),
                };
                conn.send_raw(&(0..150).flat_map(request).collect::<Vec<u8>>());
                (1..=150).for_each(|count| assert_eq!(conn.read().int(), count));
            });
        }
    });
}

#[test]
fn strict_keeps_the_order_across_nodes() {
    let (up, keys) = three_nodes(&[], 1);
    let (mut conn, near, far) = (up.conn(), &keys[0][0], &keys[1][0]);
    let (mut other, mut listener) = (Conn::tcp(&up.nodes[1]), up.conn());
    assert_eq!(conn.cmd("CONFIG SET atomicity strict"), ok());
    listener.cmd(&format!("SUBSCRIBE {far}"));
    // This takes its node much longer than what follows takes the other one.
    let writes = format!("INCR {near}\r\n").repeat(500);
    let mut first = Conn::tcp(&up.nodes[0]);
    let signals = [
        format!("SET {far} 1\r\n"),
        format!("MULTI\r\nSET {far} 1\r\nEXEC\r\n"),
        format!("PUBLISH {far} 1\r\n"),
    ];
    for (signal, round) in signals.iter().cycle().zip(1..=12) {
        conn.send_raw(format!("{writes}{signal}").as_bytes());
        if signal.starts_with("PUBLISH") {
            listener.read();
        } else {
            wait_for("the signal", || {
                (0..100).any(|_| other.cmd(&format!("GETDEL {far}")) != Value::Null)
            });
        }
        assert_eq!(first.cmd(&format!("INCRBY {near} 0")).int(), 500 * round, "{signal}");
        (0..500 + signal.lines().count()).for_each(|_| drop(conn.read()));
    }
}
