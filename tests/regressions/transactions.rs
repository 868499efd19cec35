//! Transactions through a coordinator.

use super::keys;
use crate::util::{Server, Value, ok};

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
