//! Fill leases in an EXEC whose commands are drafted before its commit, as those before a script are.

use super::{Holder, exec, three_nodes};
use crate::util::fills::{counter, fill, take, token};
use crate::util::{Conn, Server, Value, ok, wait_for};

/// Returns a script that makes the node of a key draft the commands before it.
fn reading(key: &str) -> String {
    format!("EVAL \"return redis.call('EXISTS', '{key}')\" 0")
}

/// Executes commands, and then a script that meets the lock of another transaction on the last of `held`. So they are repeated.
fn exec_twice(up: &Server, commands: &str, drafted: &str, held: [&str; 3]) -> Value {
    let conn = &mut up.conn();
    let conflicts = |conn: &mut Conn| {
        conn.cmd("LARDER STATS transactions")
            .field("transactions")
            .unwrap()
            .field("conflicts")
            .unwrap()
            .int()
    };
    let holder = Holder::start(up, "", held);
    let before = conflicts(conn);
    std::thread::scope(|scope| {
        let commands = format!("{commands};{};{}", reading(drafted), reading(held[2]));
        let executing = scope.spawn(move || exec(&mut up.conn(), &commands));
        wait_for("the conflict", || conflicts(conn) > before);
        holder.end(up);
        executing.join().unwrap()
    })
}

#[test]
fn an_attempt_that_is_given_up_changes_no_lease() {
    let (up, [a, b, c]) = three_nodes(&["--busy-reply-threshold", "0"], 3);
    let conn = &mut up.conn();
    let [filled, dropped] = [&a[0], &a[1]].map(|key| take(conn, key));
    let commands = format!(
        "LEASESET {0} {filled} v;SET {0} w;LEASEDROP {1} {dropped};LEASEGET {2} 600000",
        a[0], a[1], a[2]
    );
    let replies = exec_twice(&up, &commands, &a[0], [&c[0], &b[1], &b[0]]);
    assert_eq!(replies.items()[..3], [Value::Int(1), ok(), Value::Int(1)]);
    assert!(fill(conn, &a[2], &token(&replies.items()[3]), "v"));
    assert!(!fill(conn, &a[1], &dropped, "v"));
    assert_eq!(
        ["granted", "filled", "dropped", "voided", "held"].map(|name| counter(&up, name)),
        [3, 2, 1, 0, 0]
    );
}

#[test]
fn drafted_and_later_commands_see_the_leases_of_each_other() {
    let (up, [a, ..]) = three_nodes(&[], 1);
    let (conn, key, script) = (&mut up.conn(), &a[0], reading(&a[0]));
    let get = format!("LEASEGET {key} 600000");
    for (commands, is_valid) in [
        (format!("{get};{script}"), true),
        (format!("{get};{get};{script};{get}"), true),
        (format!("{get};DEL {key};{script}"), false),
        (format!("{get};{script};DEL {key}"), false),
        (format!("{get};FLUSHDB;{script}"), false),
        (format!("{get};SWAPDB 0 1;SWAPDB 0 1;{script}"), false),
    ] {
        conn.cmd("FLUSHALL");
        let replies = exec(conn, &commands);
        assert!(
            !replies.items()[1..].iter().any(|reply| matches!(reply, Value::Array(_))),
            "{replies:?}"
        );
        assert_eq!(fill(conn, key, &token(&replies.items()[0]), "v"), is_valid, "{commands}");
    }
    for first in [format!("DEL {key}"), "FLUSHALL".to_owned()] {
        conn.cmd("FLUSHALL");
        let old = take(conn, key);
        let replies = exec(conn, &format!("{first};LEASESET {key} {old} v;{get};{script}"));
        assert_eq!(replies.items()[1], Value::Int(0), "{first}");
        assert!(fill(conn, key, &token(&replies.items()[2]), "v"), "{first}");
    }
}
