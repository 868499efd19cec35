//! A small database beside a large one.

use super::types::run;
use super::*;

/// Returns the keys that a SCAN finds, and the number of its calls.
fn scan(conn: &mut Conn) -> (Vec<String>, usize) {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    for calls in 1.. {
        let reply = run(conn, &format!("SCAN {cursor}"));
        keys.extend(reply.items()[1].items().iter().map(Value::text));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            keys.sort();
            return (keys, calls);
        }
    }
    unreachable!()
}

fn takes_few_calls(server: &Server) {
    let (large, small) = (&mut server.conn(), &mut server.conn());
    run(small, "SELECT 3");
    store(large, 40_000);
    assert_eq!(scan(small), (Vec::new(), 1));
    // The larger database has too many keys in each shard to list them.
    for count in [20, 8000] {
        store(small, count);
        let mut expected = Vec::from_iter((0..count).map(|it| format!("key:{it}")));
        expected.sort();
        let (keys, calls) = scan(small);
        assert!(
            keys == expected && calls <= count / 10 + 1,
            "{} keys in {calls} calls",
            keys.len()
        );
        assert_eq!(run(small, "KEYS *").items().len(), count);
        assert!(expected.contains(&run(small, "RANDOMKEY").text()));
        run(small, "FLUSHDB");
        assert_eq!(scan(small), (Vec::new(), 1));
    }
    assert_stored(large, 40_000);
}

#[test]
fn one_server_or_node_scans_it_in_few_calls() {
    takes_few_calls(&Server::lone(&[]));
    takes_few_calls(&Server::node(&[]));
}

#[test]
fn three_servers_scan_it_in_few_calls() {
    let site = Site::new();
    takes_few_calls(&site.three("")[0]);
}
