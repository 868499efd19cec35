//! Saves while clients are served, on a node and through a coordinator.

use super::*;

#[test]
fn a_snapshot_under_writes_is_the_state_of_one_moment() {
    let directory = Directory::new();
    let mut node = directory.node(&["--save", "3600 1"]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let (mut conn, mut saver) = (coordinator.conn(), coordinator.conn());
    fill(&mut conn, 20_000);
    conn.cmd("EVAL \"for n = 1, 30000 do redis.call('ZADD', KEYS[1], n, n) end\" 1 {a}big");
    conn.cmd("SETRANGE huge 8000000 end");
    let step = "EVAL \"local n = redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], n) \
                redis.call('ZPOPMIN', KEYS[3]) return n\" 3 {a}count {a}list {a}big";
    let mut steps = conn.cmd(step).int();
    // Repeats until a request on the shared link was answered in the middle of a save.
    wait_for("a request overlaps with a save", || {
        let (saves, mut overlaps) = (info(&mut conn, "rdb_saves"), false);
        saver.send("SAVE");
        while info(&mut conn, "rdb_saves") == saves {
            steps = conn.cmd(step).int();
            overlaps |= info(&mut conn, "rdb_bgsave_in_progress") == "1";
            assert_eq!(info(&mut conn, "rdb_last_bgsave_status"), "ok");
        }
        assert_eq!(saver.read(), ok());
        overlaps
    });
    node.kill();
    let node = directory.node(&["--save", "3600 1"]);
    let mut conn = node.conn();
    let count: i64 = conn.cmd("GET {a}count").text().parse().unwrap();
    assert!((1..=steps).contains(&count));
    assert_eq!(conn.cmd("LLEN {a}list").int(), count);
    assert_eq!(conn.cmd("ZCARD {a}big").int(), (30_000 - count).max(0));
    assert_eq!(conn.cmd("GETRANGE huge 8000000 -1").text(), "end");
    assert_eq!(conn.cmd("KEYS key:*").items().len(), 20_000);
}

#[test]
fn each_member_saves_its_own_slots_which_an_import_restores() {
    let directory = Directory::new();
    let up = Server::up(&directory.flags(&[]));
    let conn = &mut up.conn();
    fill(conn, 300);
    write_sample(conn);
    assert_eq!(conn.cmd("SAVE"), ok());
    assert_eq!(info(conn, "rdb_saves"), "3");
    assert_eq!(info(conn, "rdb_changes_since_last_save"), "0");
    assert_eq!(conn.cmd("LASTSAVE").int().to_string(), info(conn, "rdb_last_save_time"));
    assert_eq!(conn.cmd("BGSAVE").text(), "Background saving started");
    await_info(conn, "rdb_saves", "6");
    assert_eq!(conn.cmd("CONFIG SET save \"1 1\""), ok());
    assert_eq!(conn.cmd("CONFIG GET save").items()[1].text(), "1 1");
    conn.cmd("SET one more");
    await_info(conn, "rdb_saves", "7");
    drop(up);
    let up = Server::up(&directory.flags(&["--save", "1 1", "--recovery", "auto"]));
    let mut conn = up.conn();
    wait_for("the cluster serves, empty", || conn.cmd("DBSIZE") == Value::Int(0));
    let file = |number| format!("{}/node-{number}/unloaded.snapshot", directory.path);
    let (cut, whole) = (format!("{}/cut", directory.path), std::fs::read(file(1)).unwrap());
    std::fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    assert!(log_of(&["import", &cut, &up.addr], 1).contains("cut short"));
    log_of(&["import", &file(1), &up.addr], 0);
    assert!((50..200).contains(&conn.cmd("DBSIZE").int()));
    for number in [2, 3] {
        log_of(&["import", &file(number), &up.addr, "--merge"], 0);
    }
    assert_eq!(conn.cmd("DBSIZE").int(), 309);
    check_sample(&mut conn);
}

#[test]
fn saving_can_be_turned_off_while_nodes_are_down() {
    let mut node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &["--backend-timeout-ms", "500"]);
    let mut conn = coordinator.conn();
    node.kill();
    wait_for("the node is down", || conn.cmd("CONFIG GET maxmemory").field("nodes-down").is_some());
    assert!(conn.cmd("SAVE").text().starts_with("CLUSTERDOWN"));
    assert_eq!(conn.cmd("CONFIG SET save \"\""), ok());
    let shown: Vec<_> = conn.cmd("CONFIG GET save").items().iter().map(Value::text).collect();
    assert_eq!(shown, ["save", ""]);
}

#[test]
fn without_a_directory_nothing_is_promised() {
    let log = log_of(&["node", &free_addr(), "--save", "60 1"], 2);
    assert!(log.contains("--save needs --snapshot-dir"), "{log}");
    for server in [Server::node(&[]), Server::up(&["--fixed"])] {
        for line in ["SAVE", "BGSAVE", "SHUTDOWN SAVE", "CONFIG SET save \"1 1\""] {
            assert!(server.conn().cmd(line).text().contains("keeps nothing on disk"), "{line}");
        }
    }
}
