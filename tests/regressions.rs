//! Tests for faults that users have found, by their number in the list of faults.

pub mod busy_nodes;
mod busy_scripts;
mod channels;
mod closing;
mod fields;
mod large_replies;
mod n01;
mod n02;
mod n03;
mod n04;
mod n05;
mod n06;
mod n07;
mod n08;
mod n09_links;
mod n09_walks;
mod n10;
mod n11;
mod n12;
mod n13;
mod n13_parts;
mod n14;
mod n15;
mod n16;
mod n17;
mod n18;
mod n19;
mod n20;
mod n21;
mod n22;
mod n23;
mod own_links;
mod pausing;
mod repeated;
mod screens;
mod transactions;

use crate::util::{Server, Value};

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
