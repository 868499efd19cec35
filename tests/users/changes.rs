//! Changes of rules reach open connections.

use super::{at_each_role, refused, set, user};
use crate::util::{EVENTUALLY, Server, Value, ok, wait_for};

#[test]
fn the_next_request_has_the_new_rules() {
    at_each_role(|server| {
        let (mut conn, mut admin) = (user(server, "+@all ~* &*"), server.conn());
        for _ in 0..50 {
            admin.cmd("ACL SETUSER u -set");
            refused(&mut conn, "SET k v", "NOPERM");
            admin.cmd("ACL SETUSER u +set");
            assert_eq!(conn.cmd("SET k v"), ok());
        }
        assert_eq!(admin.cmd("CLIENT LIST USER u").text().lines().count(), 1);
        assert!(admin.cmd("INFO stats").text().contains("acl_access_denied_cmd:50\r"));
        conn.send_raw(b"ACL DELUSER u\r\nDEL k\r\nDEL k\r\n");
        assert_eq!(conn.read(), Value::Int(1));
        assert!(conn.drain_raw(EVENTUALLY).1);
        assert_eq!(admin.cmd("GET k").text(), "v");
    });
}

#[test]
fn exec_checks_its_queue_again() {
    at_each_role(|server| {
        let mut conn = user(server, "+@all ~* &*");
        for line in ["MULTI", "SET a 1", "SET b 1"] {
            conn.cmd(line);
        }
        set(server, "resetkeys ~a");
        refused(&mut conn, "EXEC", "EXECABORT Transaction discarded because of: NOPERM");
        assert_eq!(server.conn().cmd("EXISTS a b").int(), 0);
    });
}

#[test]
fn a_blocked_request_is_checked_before_it_is_served() {
    at_each_role(|server| {
        let mut admin = server.conn();
        for (wait, write) in [
            ("BLPOP other k 0", "RPUSH k v"),
            ("BLMOVE k {k}2 LEFT LEFT 0", "RPUSH k v"),
            ("XREAD BLOCK 0 STREAMS k $", "XADD k * f v"),
        ] {
            let mut conn = user(server, "+@all ~*");
            conn.send(wait);
            wait_for("it blocks", || admin.cmd("CLIENT LIST").text().contains("flags=b"));
            set(server, "resetkeys ~other");
            admin.cmd(write);
            assert!(conn.read().text().starts_with("NOPERM"), "{wait}");
            assert_eq!(admin.cmd("DEL k").int(), 1, "{wait}");
        }
    });
}

#[test]
fn listeners_that_lose_their_right_are_closed() {
    at_each_role(|server| {
        for (line, loss) in [
            ("SUBSCRIBE c1", "resetchannels &d"),
            ("SSUBSCRIBE c1", "resetchannels"),
            ("PSUBSCRIBE c*", "resetchannels &c?"),
            ("MONITOR", "-monitor"),
            ("MONITOR", "resetkeys ~a"),
        ] {
            let mut conn = user(server, "+@all ~* &c*");
            conn.cmd(line);
            set(server, "-get");
            assert!(server.conn().cmd("CLIENT LIST").text().contains("user=u"), "{line}");
            set(server, loss);
            assert!(conn.closed(), "{line}");
        }
    });
}

#[test]
fn a_broadcast_names_only_the_users_keys() {
    at_each_role(|server| {
        let (mut conn, mut admin) = (user(server, "+@all ~{t}own"), server.conn());
        assert_eq!(conn.cmd("CLIENT TRACKING ON BCAST"), ok());
        admin.cmd("SET {t}other 1");
        admin.cmd("MSET {t}other 2 {t}own 2");
        assert_eq!(conn.read().items()[1].items(), [Value::Bulk(b"{t}own".to_vec())]);
        set(server, "resetkeys");
        assert_eq!(conn.read().items()[1], Value::Null, "its cache is not kept up any more");
    });
}

#[test]
fn passwords_are_shown_nowhere() {
    let mut node = Server::node(&["--slowlog-log-slower-than", "0", "--log-level", "debug"]);
    let (mut conn, mut monitor) = (node.conn(), node.conn());
    monitor.cmd("MONITOR");
    for line in [
        "ACL SETUSER u on >hidden +@all",
        "ACL SETUSER u hidden",
        "ACL DRYRUN u AUTH hidden",
        "AUTH u hidden2",
        "MULTI",
        "ACL SETUSER u >hidden3",
        "HELLO 2 AUTH u hidden",
        "EXEC",
    ] {
        conn.cmd(line);
    }
    let mut shown = String::new();
    for line in ["SLOWLOG GET -1", "ACL LOG", "ACL LIST", "ECHO last"] {
        conn.send(line);
        shown += &String::from_utf8_lossy(&conn.read_raw());
    }
    while !shown.ends_with("\"last\"") {
        shown += &monitor.read().text();
    }
    node.terminate();
    shown += &node.last_words();
    assert!(shown.contains("SETUSER") && !shown.contains("hidden"), "{shown}");
}
