//! Keys that belong to particular nodes.

use super::{Server, Value};

/// Returns a key of each node of a fixed list. None of these keys exists afterwards.
pub fn keys(coordinator: &Server, nodes: &[Server]) -> Vec<String> {
    let mut conn = coordinator.conn();
    let mut found = vec![String::new(); nodes.len()];
    for number in 0..200 {
        let key = format!("key{number}");
        conn.cmd(&format!("SET {key} 1"));
        let of =
            nodes.iter().position(|node| node.conn().cmd(&format!("DEL {key}")) == Value::Int(1));
        found[of.expect("a node has it")] = key;
    }
    assert!(found.iter().all(|key| !key.is_empty()));
    found
}
