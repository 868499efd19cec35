//! A command that is refused changes nothing, and one that has ended does nothing later.

use super::types::run;
use super::*;

const CREATE: &str = "FT.CREATE i PREFIX 1 k SCHEMA n NUMERIC";

fn write_hashes(conn: &mut Conn, count: usize) {
    for lines in Vec::from_iter((0..count).map(|it| format!("HSET k{it} n {it}"))).chunks(1000) {
        conn.send_all(lines);
        lines.iter().for_each(|_| _ = conn.read().int());
    }
}

#[test]
fn three_servers_delete_no_keys_for_a_client_that_was_killed() {
    no_keys_are_deleted_after(|conn, _, id| drop(run(conn, &format!("CLIENT KILL ID {id}"))));
}

#[test]
fn three_servers_delete_no_keys_for_a_client_that_has_disconnected() {
    no_keys_are_deleted_after(|_, dropper, _| {
        dropper.finish();
        assert!(dropper.read().text().contains("closed its side"));
    });
}

/// `end` gets another connection, the one that is dropping an index, and the id of that one.
fn no_keys_are_deleted_after(end: fn(&mut Conn, &mut Conn, i64)) {
    const KEYS: usize = 30_000;
    let site = Site::new();
    let servers = site.three("");
    let (conn, dropper) = (&mut servers[0].conn(), &mut servers[0].conn());
    write_hashes(conn, KEYS);
    run(conn, CREATE);
    run(conn, "FT.SEARCH i * LIMIT 0 0 TIMEOUT 0");
    let id = run(dropper, "CLIENT ID").int();
    dropper.send("FT.DROPINDEX i DD");
    wait_for("the first deletions", || run(conn, "DBSIZE").int() < KEYS as i64);
    // The dropping is halfway while this node does not answer.
    servers[1].freeze();
    end(conn, dropper, id);
    servers[1].thaw();
    assert!(dropper.closed());
    // A request that was under way may still be executed.
    std::thread::sleep(Duration::from_secs(1));
    write_hashes(conn, KEYS);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(run(conn, "DBSIZE").int(), KEYS as i64);
    assert_eq!(run(conn, "FT.SEARCH i * LIMIT 0 0 TIMEOUT 0").items()[0].int(), KEYS as i64);
}

#[test]
fn a_flush_that_is_refused_keeps_the_indexes() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    write_hashes(conn, 10);
    run(conn, CREATE);
    for atomicity in ["transactions", "strict"] {
        run(conn, &format!("CONFIG SET atomicity {atomicity}"));
        run(conn, "CONFIG SET min-replicas-to-write 1");
        for line in ["FLUSHALL", "FLUSHDB ASYNC", "FT.DROPINDEX i DD"] {
            assert!(conn.cmd(line).text().starts_with("NOREPLICAS"), "{line}");
        }
        run(conn, "CONFIG SET min-replicas-to-write 0");
        assert!(conn.cmd("FLUSHALL NOW").text().contains("syntax"));
        assert_eq!(run(conn, "FT.SEARCH i * LIMIT 0 0").items()[0].int(), 10);
    }
    // The indexes are gone by the time that the next request of a pipeline runs.
    conn.send_all(&["FLUSHALL", "FT._LIST", CREATE]);
    assert_eq!([conn.read(), conn.read(), conn.read()], [ok(), Value::Array(vec![]), ok()]);
}

#[test]
fn a_user_who_may_delete_only_some_keys_deletes_none() {
    let server = Server::lone(&[]);
    let (admin, user) = (&mut server.conn(), &mut server.conn());
    write_hashes(admin, 12_000);
    run(admin, CREATE);
    run(admin, "ACL SETUSER ann on nopass %R~k* ~k[0-8]* ~k9 ~k9? ~k9?? ~k9??[0-8] +@search");
    run(user, "AUTH ann x");
    assert!(user.cmd("FT.DROPINDEX i DD").text().starts_with("NOPERM"));
    assert_eq!(run(admin, "DBSIZE").int(), 12_000);
}

#[test]
fn a_config_set_that_the_cluster_refuses_sets_no_parameter() {
    let server = Server::lone(&["--requirepass", "old", "--save", ""]);
    let conn = &mut server.conn();
    run(conn, "AUTH old");
    // This server has no directory for a log.
    let refusal = conn.cmd("CONFIG SET timeout 77 requirepass new appendonly yes");
    assert!(matches!(refusal, Value::Error(_)), "{refusal:?}");
    assert_eq!(setting(conn, "timeout"), "0");
    assert!(server.conn().cmd("GET k").text().starts_with("NOAUTH"));
    run(&mut server.conn(), "AUTH old");
    run(conn, "CONFIG SET requirepass new maxmemory-samples 7");
    run(&mut server.conn(), "AUTH new");
}
