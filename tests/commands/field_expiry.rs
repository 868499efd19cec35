//! Hash fields that expire.

use crate::util::{Server, Value, ok};
use std::time::Duration;

/// Previously, the new field got the TTL of the old key, and nobody was notified of the expiry.
#[test]
fn a_write_after_the_last_field_has_expired_creates_a_new_key() {
    let node = Server::node(&["--enable-debug-command", "yes"]);
    let (mut conn, mut events) = (node.conn(), node.conn());
    assert_eq!(conn.cmd("DEBUG SET-ACTIVE-EXPIRE 0"), ok());
    for line in ["HSET hash field 5", "EXPIRE hash 100", "HPEXPIRE hash 5 FIELDS 1 field"] {
        conn.cmd(line);
    }
    assert_eq!(conn.cmd("CONFIG SET notify-keyspace-events AKn"), ok());
    events.cmd("SUBSCRIBE __keyspace@0__:hash");
    std::thread::sleep(Duration::from_millis(20));
    assert_eq!(conn.cmd("HINCRBY hash field 1"), Value::Int(1));
    assert_eq!(conn.cmd("TTL hash"), Value::Int(-1));
    let seen = [(); 4].map(|()| events.read().items()[2].text());
    assert_eq!(seen, ["hexpired", "del", "new", "hincrby"]);
}
