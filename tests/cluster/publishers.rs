//! A script that publishes to a channel of another node gets its reply after the message is published.

use super::harness::Cluster;
use crate::util::{Conn, Server, Value, keys, ok};
use std::time::Duration;

/// Far less than it takes to give up a frozen node.
const NOT_YET: Duration = Duration::from_millis(100);
/// It has no spaces, so that it is one word of a request.
const SCRIPT: &str = "redis.call('publish',ARGV[1],1);redis.call('publish',ARGV[1],2);return(7)";

/// Sends a request that runs the script.
fn send_script(conn: &mut Conn, key: &str, channel: &str) {
    let words =
        ["EVAL", SCRIPT, "1", key, channel].map(|word| format!("${}\r\n{word}\r\n", word.len()));
    conn.send_raw(format!("*5\r\n{}", words.concat()).as_bytes());
}

/// Runs the script while the `node` that publishes is frozen: alone, in a transaction, and in one with WATCH.
fn check(server: &Server, node: &Server, key: &str, channel: &str) {
    let (mut subscriber, mut conn) = (node.conn(), server.conn());
    assert_eq!(subscriber.cmd(&format!("SUBSCRIBE {channel}")).items().len(), 3);
    let mut expect_messages = || {
        for text in ["1", "2"] {
            assert_eq!(subscriber.read().items()[2].text(), text);
        }
    };
    // This opens the links.
    send_script(&mut conn, key, channel);
    assert_eq!(conn.read(), Value::Int(7));
    expect_messages();

    let watch = format!("WATCH {key}");
    for before in [&[][..], &["MULTI"][..], &[watch.as_str(), "MULTI"][..]] {
        before.iter().for_each(|line| assert_eq!(conn.cmd(line), ok()));
        let expected = if before.is_empty() {
            node.freeze();
            send_script(&mut conn, key, channel);
            Value::Int(7)
        } else {
            send_script(&mut conn, key, channel);
            assert_eq!(conn.read().text(), "QUEUED");
            node.freeze();
            conn.send("EXEC");
            Value::Array(vec![Value::Int(7)])
        };
        conn.send(&format!("STRLEN {{{key}}}none"));
        let early = conn.try_read(NOT_YET);
        node.thaw();
        assert_eq!(early, None, "{before:?}");
        assert_eq!([conn.read(), conn.read()], [expected, Value::Int(0)], "{before:?}");
        expect_messages();
    }
}

#[test]
fn a_script_of_a_fixed_list_is_answered_after_its_messages() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &["--backend-timeout-ms", "10000"]);
    let keys = keys(&coordinator, &nodes);
    check(&coordinator, &nodes[1], &keys[0], &keys[1]);
}

#[test]
fn a_script_of_a_cluster_is_answered_after_its_messages() {
    let cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 1).concat();
    // The node of slot 0 publishes, and either node can have that slot.
    let publishing = usize::from(cluster.nodes[0].server.conn().cmd("GET {06S}") != Value::Null);
    let other = 1 - publishing;
    for server in [&cluster.nodes[other].server, &cluster.coordinators[0].server] {
        check(server, &cluster.nodes[publishing].server, &keys[other], &keys[publishing]);
    }
}
