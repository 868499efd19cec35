//! XNACK, and CLAIM in XREADGROUP. `recorded.rs` has the replies of Redis that do not depend on the time.

use super::Cluster;
use crate::util::{Conn, Server, Value, ok, wait_for};

fn run(conn: &mut Conn, line: &str) -> Value {
    let reply = conn.cmd(line);
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

/// Makes a stream with the entries 1 to 3, which are pending for a consumer.
fn deliver(conn: &mut Conn, key: &str) {
    (1..=3).for_each(|id| _ = run(conn, &format!("XADD {key} {id} f v")));
    run(conn, &format!("XGROUP CREATE {key} g 0"));
    run(conn, &format!("XREADGROUP GROUP g first STREAMS {key} >"));
}

/// Returns each entry of a reply to XREADGROUP with CLAIM as its stream, its id and its earlier deliveries.
fn claimed(reply: &Value) -> Vec<String> {
    let of_stream = |stream: &Value| {
        let [key, entries] = stream.items() else { panic!("{reply:?}") };
        let show =
            |it: &Value| format!("{} {} {}", key.text(), it.items()[0].text(), it.items()[3].int());
        entries.items().iter().map(show).collect::<Vec<_>>()
    };
    reply.items().iter().flat_map(of_stream).collect()
}

fn serves_blocked_readers(server: &Server) {
    let (conn, reader) = (&mut server.conn(), &mut server.conn());
    // Through a coordinator, these are on different nodes.
    ["a", "b", "c"].into_iter().for_each(|key| deliver(conn, key));
    let mut block = |conn: &mut Conn, options: &str, then: &str| {
        reader.send(&format!("XREADGROUP GROUP g second BLOCK 0 {options}"));
        wait_for("the reader", || conn.cmd("INFO clients").text().contains("blocked_clients:1"));
        run(conn, then);
        claimed(&reader.read())
    };
    assert_eq!(
        block(conn, "CLAIM 600000 STREAMS a >", "XNACK a g FAIL IDS 2 3 1"),
        ["a 3-0 1", "a 1-0 1"]
    );
    assert_eq!(block(conn, "CLAIM 600000 STREAMS a >", "XADD a 4 f v"), ["a 4-0 0"]);
    let all = "CLAIM 600000 STREAMS a b c > > >";
    assert_eq!(block(conn, all, "XNACK b g SILENT IDS 1 2"), ["b 2-0 0"]);
    assert_eq!(block(conn, all, "XCLAIM c g first 0 2 IDLE 599700"), ["c 2-0 2"]);
    assert_eq!(block(conn, all, "XADD c 4 f v"), ["c 4-0 0"]);
    assert_eq!(
        block(conn, "CLAIM 600000 STREAMS c >", "XCLAIM c g first 0 3 IDLE 599700"),
        ["c 3-0 2"]
    );
    assert_eq!(conn.cmd(&format!("XREADGROUP GROUP g second BLOCK 250 {all}")), Value::NullArray);
}

#[test]
fn a_blocked_reader_gets_released_idle_and_new_entries() {
    serves_blocked_readers(&Server::lone(&[]));
    serves_blocked_readers(&Server::node(&[]));
    serves_blocked_readers(&Server::up(&[]));
    serves_blocked_readers(&Cluster::start(&[]).coordinator);
}

#[test]
fn released_entries_keep_their_order_in_copies_and_files() {
    let dir = tempfile::tempdir().unwrap();
    let start = |log| Server::lone(&["--dir", dir.path().to_str().unwrap(), "--appendonly", log]);
    let mut server = start("yes");
    let conn = &mut server.conn();
    deliver(conn, "s");
    run(conn, "XNACK s g FAIL IDS 2 3 1");
    run(conn, "COPY s copied");
    let Value::Bulk(payload) = run(conn, "DUMP s") else { panic!("no payload") };
    assert_eq!(conn.args(&[b"RESTORE", b"restored", b"0", &payload]), ok());
    run(conn, "CONFIG SET shutdown-on-sigterm save");
    // The first start reads the append-only file, and the second one a snapshot.
    for log in ["yes", "no"] {
        assert!(server.terminate().success());
        server = start(log);
    }
    for key in ["s", "copied", "restored"] {
        let reply =
            run(&mut server.conn(), &format!("XREADGROUP GROUP g second CLAIM 0 STREAMS {key} >"));
        assert_eq!(claimed(&reply), ["3-0", "1-0", "2-0"].map(|id| format!("{key} {id} 1")));
    }
}

#[test]
fn one_request_cannot_claim_a_stream_again_and_again() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    deliver(conn, "s");
    let refused = conn.cmd("XREADGROUP GROUP g second CLAIM 0 STREAMS s s s s s > > > > >");
    assert!(refused.text().contains("at most 4 times"), "{refused:?}");
    assert_eq!(
        claimed(&run(conn, "XREADGROUP GROUP g second COUNT 1 CLAIM 0 STREAMS s >")),
        ["s 1-0 1"]
    );
}
