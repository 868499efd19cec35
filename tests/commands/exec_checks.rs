//! What EXEC checks before it executes anything: the slots of the keys, and the sizes of the values.

use crate::util::{Server, Value, keys, ok};

/// Previously, the other commands were executed: the target was deleted, and not replaced.
#[test]
fn a_transaction_that_renames_across_slots_is_not_executed() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &[]);
    let (keys, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    keys.iter().for_each(|key| assert_eq!(conn.cmd(&format!("SET {key} value")), ok()));
    for command in ["RENAME", "RENAMENX", "COPY"] {
        conn.cmd("MULTI");
        conn.cmd(&format!("DEL {}", keys[1]));
        conn.cmd(&format!("{command} {}", keys.join(" ")));
        let reply = conn.cmd("EXEC");
        assert!(matches!(&reply, Value::Error(text) if text.starts_with("EXECABORT")), "{reply:?}");
        assert_eq!(conn.cmd(&format!("GET {}", keys[1])).text(), "value");
    }
}

/// Previously, EXEC counted a hit or a miss when it looked up by how much a value would grow.
#[test]
fn the_size_of_a_value_is_looked_up_without_a_hit_or_miss() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    for line in
        ["MULTI", "SETRANGE a 9 x", "EXEC", "MULTI", "SETBIT a 99 1", "EXEC", "MEMORY USAGE a"]
    {
        conn.cmd(line);
    }
    let info = conn.cmd("INFO stats").text();
    assert!(info.contains("keyspace_hits:0\r") && info.contains("keyspace_misses:0\r"), "{info}");
}
