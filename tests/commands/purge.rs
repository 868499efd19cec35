//! `LARDER PURGE` and `larder purge`. `tests/cluster/purging.rs` has moves and failures.

use crate::util::{Conn, Server, Value, larder, ok, wait_for};

fn at_each_role(test: impl Fn(&Server)) {
    test(&Server::node(&["--workers", "2", "--workers-min", "2"]));
    test(&Server::up(&["--fixed"]));
    test(&Server::up(&[]));
}

/// Stores this many thousand keys.
pub fn fill(conn: &mut Conn, prefix: &str, thousands: usize) {
    for high in 0..thousands {
        let pairs: Vec<_> = (0..1000).map(|low| format!("{prefix}{high}:{low} v")).collect();
        assert_eq!(conn.cmd(&format!("MSET {}", pairs.join(" "))), ok());
    }
}

#[track_caller]
fn refused(conn: &mut Conn, line: &str, reason: &str) {
    let reply = conn.cmd(line);
    assert!(matches!(&reply, Value::Error(text) if text.contains(reason)), "{line}: {reply:?}");
}

fn only_matching_keys_go(mut conn: Conn) {
    fill(&mut conn, "a:", 2);
    fill(&mut conn, "b:", 1);
    for line in ["SELECT 1", "SET a:other v", "SELECT 0", r#"SET "a:\xff\r\n" v"#] {
        assert_eq!(conn.cmd(line), ok());
    }
    assert_eq!(conn.cmd("LARDER PURGE a:* dryrun").int(), 2001);
    conn.send_raw(b"RPUSH a:before v\r\nLARDER PURGE a:*\r\nRPUSH a:after v\r\nDBSIZE\r\n");
    assert_eq!([(); 4].map(|()| conn.read().int()), [1, 2002, 1, 1001]);
    conn.send_raw(b"CLIENT REPLY SKIP\r\nLARDER PURGE b:0:[1-3]?\r\n");
    assert_eq!(conn.cmd("DBSIZE").int(), 971);
    assert_eq!(conn.cmd("LARDER PURGE \"\"").int(), 0);
    assert_eq!(conn.cmd("LARDER PURGE *").int(), 971);
    conn.cmd("SELECT 1");
    assert_eq!(conn.cmd("LARDER PURGE *").int(), 1);
}

fn mistakes_delete_nothing(mut conn: Conn) {
    conn.cmd("SET k v");
    refused(&mut conn, "LARDER PURGE", "wrong number of arguments");
    refused(&mut conn, "LARDER PURGE * DRY", "syntax error");
    refused(&mut conn, "LARDER PURGE * CURSOR", "syntax error");
    refused(&mut conn, "LARDER PURGE * CURSOR x", "invalid cursor");
    refused(&mut conn, "EVAL \"return redis.call('LARDER', 'PURGE', '*')\" 0", "not allowed");
    conn.cmd("MULTI");
    refused(&mut conn, "LARDER PURGE *", "not allowed inside a transaction");
    refused(&mut conn, "EXEC", "EXECABORT");
    assert_eq!(conn.cmd("DEL k").int(), 1);
}

fn huge_keys_go(mut conn: Conn) {
    assert_eq!(conn.args(&[b"SET", &vec![b'h'; 2 << 20], b"v"]), ok());
    assert_eq!(conn.cmd("SETRANGE huge 9999999 x").int(), 10_000_000);
    let members: Vec<_> = (0..20_000).map(|number| number.to_string()).collect();
    assert_eq!(conn.cmd(&format!("SADD heap {}", members.join(" "))).int(), 20_000);
    assert_eq!(conn.cmd("LARDER PURGE h*").int(), 3);
}

#[test]
fn keys_are_deleted_by_pattern() {
    at_each_role(|server| {
        only_matching_keys_go(server.conn3());
        mistakes_delete_nothing(server.conn());
        huge_keys_go(server.conn());
    });
}

fn watchers_caches_and_subscribers_notice(server: &Server) {
    let [mut conn, mut watcher, mut cache, mut subscriber] = [(); 4].map(|()| server.conn3());
    conn.cmd("CONFIG SET notify-keyspace-events Eg");
    conn.cmd("SET k v");
    subscriber.cmd("SUBSCRIBE __keyevent@0__:del");
    watcher.cmd("WATCH k");
    cache.cmd("CLIENT TRACKING ON");
    cache.cmd("GET k");
    conn.cmd("CLIENT TRACKING ON");
    assert_eq!(conn.cmd("LARDER PURGE k*").int(), 1);
    assert_eq!(subscriber.read().items()[2].text(), "k");
    assert_eq!(cache.read().items()[0].text(), "invalidate");
    watcher.cmd("MULTI");
    assert_eq!(watcher.cmd("EXEC"), Value::Null);
}

fn a_user_deletes_only_what_it_could_unlink(server: &Server) {
    let (mut admin, mut conn) = (server.conn(), server.conn());
    admin.cmd("MSET own:1 v own:2 v read:1 v other:1 v set:1 v");
    admin.cmd("ACL SETUSER u on >secret ~own:* %R~read:* \"(~set:* +set)\"");
    assert_eq!(conn.cmd("AUTH u secret"), ok());
    for command in ["larder|purge", "scan", "unlink"] {
        refused(&mut conn, "LARDER PURGE *", &format!("no permissions to run the '{command}'"));
        assert_eq!(admin.cmd(&format!("ACL SETUSER u +{command}")), ok());
    }
    assert_eq!(conn.cmd("LARDER PURGE * DRYRUN").int(), 2);
    assert_eq!(conn.cmd("LARDER PURGE *").int(), 2);
    let text = run(&["*", &format!("redis://u:secret@{}", server.addr)], 0);
    assert!(text.contains("matches 3 keys that this user may not delete"), "{text}");
    assert_eq!(admin.cmd("EXISTS read:1 other:1 set:1").int(), 3);
}

#[test]
fn it_ends_without_its_client_and_obeys_limits_on_writes() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    fill(&mut conn, "a:", 10);
    assert_eq!(conn.cmd("CONFIG SET min-replicas-to-write 1"), ok());
    refused(&mut conn, "LARDER PURGE *", "NOREPLICAS");
    conn.cmd("CONFIG SET min-replicas-to-write 0");
    node.conn().send("LARDER PURGE *");
    wait_for("all are deleted", || conn.cmd("DBSIZE").int() == 0);
}

/// Runs `larder purge`, and returns all that it has printed.
#[track_caller]
pub fn run(args: &[&str], code: i32) -> String {
    let output = larder(&[&["purge"], args].concat()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
fn the_command_line_counts_and_deletes() {
    at_each_role(|server| {
        let (mut conn, addr) = (server.conn(), server.addr.as_str());
        conn.cmd("SELECT 2");
        fill(&mut conn, "a:", 3);
        conn.cmd(r#"SET "b\x1b[2J" v"#);
        let url = format!("redis://{addr}/2");
        for (args, expected) in [
            (&["a:*", addr][..], "Deleted 0 keys of database 0 in "),
            (
                &["b*", url.as_str(), "--dry-run"][..],
                "1 key of database 2, such as:\n  \"b\\x1b[2J\"\n",
            ),
            (&["a:*", url.as_str(), "--dry-run"][..], "Would delete 3,000 keys"),
            (&["a:*", addr, "-n", "2"][..], "Deleted 3,000 keys of database 2 in "),
        ] {
            let text = run(args, 0);
            assert!(text.contains(expected), "{args:?}: {text}");
        }
        assert!(run(&[addr, "b*"], 2).contains("the pattern comes first"));
        assert!(run(&[addr], 2).contains("the pattern is missing"));
        assert_eq!(conn.cmd("DBSIZE").int(), 1);
    });
}

#[test]
fn nodes_need_not_know_the_command() {
    let (node, redis) = (Server::node(&[]), Server::redis(&[]));
    let coordinator = Server::coordinator(&[&node, &redis], &[]);
    only_matching_keys_go(coordinator.conn());
    assert!(run(&["*", &redis.addr], 1).contains("does not know LARDER PURGE"));
}

fn leases_of_matching_keys_end(server: &Server) {
    let (mut conn, mut user) = (server.conn(), server.conn());
    conn.cmd("ACL SETUSER l on >secret ~own:* +@all");
    assert_eq!(user.cmd("AUTH l secret"), ok());
    refused(&mut user, "LARDER VOID *", "NOPERM");
    // The replies to the fills of the three keys.
    for (db, line, filled) in [
        (0, "LARDER PURGE *:a", [0, 1, 1]),
        (0, "LARDER PURGE * CURSOR 0", [0, 0, 1]),
        (0, "LARDER PURGE * DRYRUN", [1, 1, 1]),
        (1, "LARDER PURGE *", [1, 1, 1]),
    ] {
        let fills = ["own:a", "own:b", "other:a"].map(|key| {
            let token = conn.cmd(&format!("LEASEGET {key} 600000")).items()[1].text();
            format!("LEASESET {key} {token} v")
        });
        user.cmd(&format!("SELECT {db}"));
        let reply = user.cmd(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        assert_eq!(fills.map(|fill| conn.cmd(&fill).int()), filled, "{line}");
        conn.cmd("DEL own:a own:b other:a");
    }
}

#[test]
fn other_clients_and_users_see_an_unlink() {
    at_each_role(|server| {
        watchers_caches_and_subscribers_notice(server);
        leases_of_matching_keys_end(server);
        a_user_deletes_only_what_it_could_unlink(server);
    });
}
