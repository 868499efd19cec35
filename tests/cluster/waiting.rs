//! Blocked clients of coordinators over a fixed list of nodes.

use crate::util::{Conn, EVENTUALLY, Server, Value, backend, wait_for};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// Returns how often a node has executed a command.
fn calls(node: &Server, command: &str) -> usize {
    let text = node.conn().cmd("INFO commandstats").text();
    let name = format!("cmdstat_{command}:calls=");
    let line = text.lines().find_map(|line| line.strip_prefix(&name));
    line.map_or(0, |rest| rest.split(',').next().unwrap().parse().unwrap())
}

/// Connects clients that wait for a queue, one after another.
fn wait_at(node: &Server, coordinator: &Server, count: usize) -> Vec<Conn> {
    let before = calls(node, "larder|await");
    let mut conns: Vec<Conn> = (0..count).map(|_| coordinator.conn()).collect();
    conns.iter_mut().for_each(|conn| conn.send("BLPOP queue 0"));
    wait_for("all wait", || calls(node, "larder|await") == before + count);
    conns
}

#[test]
fn an_element_wakes_one_client() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conns = wait_at(&node, &coordinator, 200);
    assert_eq!(calls(&node, "blpop"), 200);
    let mut producer = node.conn();
    (0..20).for_each(|number| producer.send(&format!("RPUSH queue {number}")));
    wait_for("all are popped", || {
        conns.retain_mut(|conn| conn.try_read(Duration::from_millis(1)).is_none());
        conns.len() == 180
    });
    // On a busy machine, some clients may be woken twice.
    let tries = calls(&node, "blpop") - 200;
    assert!((20..100).contains(&tries), "{tries} clients tried to pop 20 elements");
}

#[test]
fn a_frozen_coordinator_keeps_no_element_from_others() {
    let node = Server::node(&[]);
    let frozen = Server::coordinator(&[&node], &[]);
    let other = Server::coordinator(&[&node], &[]);
    let _first = wait_at(&node, &frozen, 10);
    let mut last = wait_at(&node, &other, 1);
    frozen.freeze();
    node.conn().cmd("RPUSH queue element");
    let got = last[0].try_read(EVENTUALLY);
    frozen.thaw();
    let items = ["queue", "element"].map(|text| Value::Bulk(text.into()));
    assert_eq!(got, Some(Value::Array(items.into())));
}

/// A node of an older version has no access to its keys on a connection that it accepts during a script.
#[test]
fn a_refused_registration_is_repeated() {
    let tries = AtomicUsize::new(0);
    let node = backend(move |words| match words {
        ["LARDER", "AWAIT", number, ..] => match tries.fetch_add(1, SeqCst) {
            0 => "-ERR this server has no keys\r\n".to_owned(),
            _ => format!("+OK\r\n+READY {number}\r\n"),
        },
        ["LARDER", ..] => "-ERR unknown command 'LARDER'\r\n".to_owned(),
        ["BLPOP", ..] => "+QUEUED\r\n".to_owned(),
        ["EXEC"] if tries.load(SeqCst) < 2 => "*1\r\n*-1\r\n".to_owned(),
        ["EXEC"] => "*1\r\n*2\r\n$5\r\nqueue\r\n$1\r\na\r\n".to_owned(),
        _ => "+OK\r\n".to_owned(),
    });
    let coordinator = Server::spawn(&["coordinator", "127.0.0.1:0", &node]);
    let mut conn = coordinator.conn();
    wait_for("the node is up", || conn.cmd("SET a 1") == Value::Simple("OK".into()));
    let got = conn.cmd("BLPOP queue 0");
    assert_eq!(got, Value::Array(["queue", "a"].map(|text| Value::Bulk(text.into())).into()));
}

#[test]
fn clients_notice_that_a_silent_node_is_lost() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &["--backend-timeout-ms", "2000"]);
    let mut conns = wait_at(&node, &coordinator, 1);
    node.freeze();
    let got = conns[0].try_read(EVENTUALLY);
    node.thaw();
    assert!(matches!(got, Some(Value::Error(_))), "{got:?}");
}

/// Begins to wait for new entries of ten streams, half of which are likely to be on either of two nodes.
fn read_from_both(coordinator: &Server) -> Conn {
    let streams: String = (0..10).map(|number| format!(" stream:{number}")).collect();
    let mut conn = coordinator.conn();
    conn.send(&format!("XREAD BLOCK 0 STREAMS{streams}{}", " $".repeat(10)));
    let mut other = coordinator.conn();
    wait_for("it waits", || other.cmd("CLIENT LIST").text().contains("flags=b"));
    conn
}

#[test]
fn readers_of_streams_notice_that_one_of_the_nodes_is_lost() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &["--backend-timeout-ms", "2000"]);
    let mut conn = read_from_both(&coordinator);
    nodes[1].freeze();
    let got = conn.try_read(EVENTUALLY);
    nodes[1].thaw();
    assert!(matches!(got, Some(Value::Error(_))), "{got:?}");
}

#[test]
fn a_busy_node_does_not_hide_the_entries_of_another() {
    let nodes = [(); 2].map(|()| Server::node(&["--busy-reply-threshold", "10"]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &[]);
    let (keys, mut conn) = (crate::util::keys(&coordinator, &nodes), coordinator.conn());
    conn.send(&format!("XREAD BLOCK 0 STREAMS {} $ $", keys.join(" ")));
    wait_for("it waits", || nodes.iter().all(|node| calls(node, "larder|await") == 1));
    let mut runs = nodes[0].conn();
    runs.send_raw(&crate::util::request(&[b"EVAL", b"while true do end", b"0"]));
    wait_for("it is busy", || nodes[0].conn().cmd("STRLEN x") != Value::Int(0));
    nodes[1].conn().cmd(&format!("XADD {} 7-1 f v", keys[1]));
    let got = format!("{:?}", conn.try_read(EVENTUALLY));
    nodes[0].conn().cmd("SCRIPT KILL");
    assert!(got.contains("7-1"), "{got}");
}

#[test]
fn streams_may_be_on_several_redis_servers() {
    let nodes = [(); 2].map(|()| Server::redis(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &[]);
    let mut other = coordinator.conn();
    for number in 0..10 {
        let mut conn = read_from_both(&coordinator);
        other.cmd(&format!("XADD stream:{number} 1-1 f v"));
        let got = format!("{:?}", conn.read());
        assert!(got.contains(&format!("stream:{number}")) && got.contains("1-1"), "{got}");
    }
}

/// Previously, each of them had a connection to the node.
#[test]
fn readers_of_streams_share_connections() {
    let node = Server::node(&["--maxclients", "50"]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let mut producer = node.conn();
    producer.cmd("XGROUP CREATE stream group $ MKSTREAM");
    let [mut readers, mut consumers] = [
        "XREAD BLOCK 0 STREAMS stream $",
        "XREADGROUP GROUP group me COUNT 1 BLOCK 0 STREAMS stream >",
    ]
    .map(|line| {
        let mut conns: Vec<Conn> = (0..200).map(|_| coordinator.conn()).collect();
        conns.iter_mut().for_each(|conn| conn.send(line));
        conns
    });
    wait_for("all wait", || calls(&node, "larder|await") == 400);
    // More entries at once than a node counts one by one.
    let entries: String = (1..=40).map(|id| format!("XADD stream {id}-1 f v\r\n")).collect();
    producer.send_raw(format!("MULTI\r\n{entries}EXEC\r\n").as_bytes());
    for conn in &mut readers {
        assert_eq!(conn.read().items()[0].items()[1].items().len(), 40);
    }
    wait_for("all are delivered", || {
        consumers.retain_mut(|conn| conn.try_read(Duration::from_millis(1)).is_none());
        consumers.len() == 160
    });
    // On a busy machine, some consumers may be woken in vain.
    let tries = calls(&node, "xreadgroup") - 200;
    assert!((40..200).contains(&tries), "{tries} consumers tried to read 40 entries");
}

#[test]
fn consumers_may_wait_at_a_redis_server() {
    let node = Server::redis(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let (mut conn, mut producer) = (coordinator.conn(), node.conn());
    producer.cmd("XGROUP CREATE stream group $ MKSTREAM");
    for (line, want) in [("XADD stream 7-1 f v", "7-1"), ("XGROUP DESTROY stream group", "NOGROUP")]
    {
        let (tried, asked) = (calls(&node, "xreadgroup"), calls(&node, "xinfo|groups"));
        conn.send("XREADGROUP GROUP group me BLOCK 0 STREAMS stream >");
        wait_for("the coordinator asks", || calls(&node, "xinfo|groups") >= asked + 3);
        assert_eq!(calls(&node, "xreadgroup"), tried + 1);
        producer.cmd(line);
        let got = format!("{:?}", conn.try_read(EVENTUALLY));
        assert!(got.contains(want), "{got}");
    }
}

/// A redis-server cannot notify the coordinator, which asks for all clients together.
#[test]
fn clients_of_a_redis_server_do_not_ask_one_by_one() {
    let node = Server::redis(&[]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let mut conns: Vec<Conn> = (0..50).map(|_| coordinator.conn()).collect();
    for conn in &mut conns {
        conn.send("BLPOP queue other 0");
    }
    wait_for("all have tried", || calls(&node, "blpop") >= 100);
    let before = calls(&node, "llen");
    wait_for("the coordinator asks", || calls(&node, "llen") >= before + 6);
    assert_eq!(calls(&node, "blpop"), 100);
    node.conn().cmd("RPUSH queue a b");
    wait_for("two are served", || {
        conns.retain_mut(|conn| conn.try_read(Duration::from_millis(1)).is_none());
        conns.len() == 48
    });
    // On a busy machine, some clients may be woken in vain.
    let tries = calls(&node, "blpop");
    assert!(tries < 150, "{tries}");
}

/// Previously, the first attempt of a blocking request was sent after requests that had arrived with it, but later.
#[test]
fn a_blocking_request_is_not_overtaken() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let (mut first, mut second) = (coordinator.conn(), coordinator.conn());
    // A coordinator may still read a connection that it has just served before all others, so allow some tries.
    wait_for("the first client gets the element", || {
        first.cmd("PING");
        second.cmd("PING");
        node.conn().cmd("RPUSH queue element");
        coordinator.freeze();
        first.send("BLPOP queue 0.05");
        second.send("LPOP queue");
        coordinator.thaw();
        let (popped, left) = (first.read(), second.read());
        matches!((popped, left), (Value::Array(_), Value::Null))
    });
}

/// A client that pushed and popped in a pipeline got all elements, since the others had to be notified first.
#[test]
fn a_new_client_does_not_overtake_those_that_wait() {
    let node = Server::node(&[]);
    let coordinators = [(); 2].map(|()| Server::coordinator(&[&node], &[]));
    let mut new = coordinators[0].conn();
    let lines =
        ["BLPOP queue 0.01", "BLMOVE queue {queue}done LEFT LEFT 0.01", "BLMPOP 0.01 1 queue LEFT"];
    for (coordinator, line) in coordinators.iter().flat_map(|one| lines.map(|line| (one, line))) {
        let mut waits = wait_at(&node, coordinator, 1).remove(0);
        new.send_raw(format!("RPUSH queue a\r\n{line}\r\n").as_bytes());
        assert_eq!([new.read(), new.read()], [Value::Int(1), Value::NullArray], "{line}");
        assert_eq!(waits.read().items()[1].text(), "a");
    }
    // Nothing stays reserved.
    assert_eq!(new.cmd("RPUSH queue b"), Value::Int(1));
    assert_eq!(new.cmd("BLPOP queue 0.01").items()[1].text(), "b");
}
