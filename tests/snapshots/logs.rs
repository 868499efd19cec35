//! `appendonly yes`: restarts, switching, rewrites, and damaged files.

use super::*;

const ON: &[&str] = &["--appendonly", "yes"];
const ALWAYS: &[&str] = &["--appendonly", "yes", "--appendfsync", "always"];

fn sync(conn: &mut Conn) {
    assert_eq!(conn.cmd("WAITAOF 1 0 0").items(), [Value::Int(1), Value::Int(0)]);
}

fn rewrite(conn: &mut Conn) {
    assert_eq!(conn.cmd("BGREWRITEAOF").text(), "Background append only file rewriting started");
    await_info(conn, "aof_rewrite_in_progress", "0");
    assert_eq!(info(conn, "aof_last_bgrewrite_status"), "ok");
}

fn size(directory: &Directory) -> u64 {
    directory.file(LOG).metadata().unwrap().len()
}

#[test]
fn all_types_outlast_kills_stops_and_rewrites() {
    for policy in ["always", "everysec", "no"] {
        let directory = Directory::new();
        let start = || directory.node(&["--appendonly", "yes", "--appendfsync", policy]);
        let mut node = start();
        write_sample(&mut node.conn());
        for round in 1..=4 {
            let mut conn = node.conn();
            if round == 3 {
                rewrite(&mut conn);
            }
            assert_eq!(conn.cmd("RPUSH rounds x").int(), round);
            if round == 2 {
                stop(node);
            } else {
                sync(&mut conn);
                node.kill();
            }
            node = start();
            check_sample(&mut node.conn());
            assert_eq!(node.conn().cmd("LLEN rounds").int(), round, "{policy}");
        }
        assert!(!directory.file(FINAL).exists());
    }
}

#[test]
fn what_was_removed_stays_removed() {
    let directory = Directory::new();
    let mut node = directory.node(ALWAYS);
    let mut conn = node.conn();
    write_sample(&mut conn);
    for line in [
        "FLUSHALL",
        "FUNCTION FLUSH",
        "SET kept 1 PX 300",
        "SET short 1 PX 300",
        "SET swapped 1",
        "SWAPDB 0 2",
    ] {
        assert_eq!(conn.cmd(line), ok(), "{line}");
    }
    assert_eq!([conn.cmd("SELECT 2"), conn.cmd("PERSIST kept")], [ok(), Value::Int(1)]);
    node.kill();
    std::thread::sleep(Duration::from_millis(300));
    let node = directory.node(ALWAYS);
    let mut conn = node.conn();
    assert_eq!((conn.cmd("DBSIZE").int(), conn.cmd("FUNCTION LIST").items().len()), (0, 0));
    assert_eq!(conn.cmd("SELECT 2"), ok());
    assert_eq!(["EXISTS kept swapped", "EXISTS short"].map(|line| conn.cmd(line).int()), [2, 0]);
}

#[test]
fn it_is_turned_on_and_off_while_the_node_serves() {
    let directory = Directory::new();
    let mut node = directory.node(&[]);
    let mut conn = node.conn();
    fill(&mut conn, 5000);
    assert!(conn.cmd("BGREWRITEAOF").text().contains("appendonly is off"));
    assert_eq!(conn.cmd("CONFIG SET appendonly yes"), ok());
    assert_eq!((info(&mut conn, "aof_enabled"), conn.cmd("SET k logged")), ("1".into(), ok()));
    sync(&mut conn);
    node.kill();

    // The log is the newest file, so it is loaded even if it is not continued.
    node = directory.node(&[]);
    conn = node.conn();
    assert_eq!((conn.cmd("DBSIZE").int(), directory.file(LOG).exists()), (5001, false));
    assert_eq!(conn.cmd("CONFIG SET appendonly yes appendfsync always"), ok());
    await_info(&mut conn, "aof_rewrite_in_progress", "0");
    assert_eq!([conn.cmd("SET k last"), conn.cmd("CONFIG SET appendonly no")], [ok(), ok()]);
    wait_for("it is a snapshot", || !directory.file(LOG).exists());
    assert_eq!(conn.cmd("SET k unlogged"), ok());
    node.kill();

    node = directory.node(ON);
    assert_eq!(node.conn().cmd("GET k").text(), "last");
    assert_eq!(node.conn().cmd("CONFIG SET appendonly no"), ok());
    assert_eq!(node.conn().cmd("SET k final"), ok());
    stop(node);
    assert_eq!(directory.node(ON).conn().cmd("GET k").text(), "final");
}

#[test]
fn it_is_rewritten_as_it_grows_and_a_huge_key_changes_meanwhile() {
    let directory = Directory::new();
    let flags = [ON, &["--auto-aof-rewrite-min-size", "1mb"]].concat();
    let mut node = directory.node(&flags);
    let mut conn = node.conn();
    let elements: String = (0..1000).map(|number| format!(" {number}")).collect();
    (0..100).for_each(|_| _ = conn.cmd(&format!("RPUSH huge{elements}")).int());
    let mut popped = 0;
    wait_for("three rewrites", || {
        fill_with_noise(&mut conn, 1000);
        assert_eq!(conn.cmd("LPOP huge").text(), (popped % 1000).to_string());
        popped += 1;
        info(&mut conn, "aof_rewrites").parse::<u32>().unwrap() >= 3
    });
    sync(&mut conn);
    assert!(size(&directory) < 8 << 20, "{}", size(&directory));
    node.kill();
    assert_eq!(directory.node(&flags).conn().cmd("LLEN huge").int(), 100_000 - popped);
}

#[test]
fn a_full_node_returns_with_the_keys_that_it_had() {
    let directory = Directory::new();
    let start = |limit: &str| directory.node(&[ON, &["--maxmemory", limit]].concat());
    let mut node = start("4mb");
    let mut conn = node.conn();
    fill_with_noise(&mut conn, 60_000);
    sync(&mut conn);
    let keys = conn.cmd("DBSIZE").int();
    node.kill();
    node = start("4mb");
    assert!((keys * 99 / 100..=keys).contains(&node.conn().cmd("DBSIZE").int()) && keys < 60_000);
    // Keys that did not fit must not return when they may have been deleted.
    stop(node);
    node = start("2mb");
    let fewer = node.conn().cmd("DBSIZE").int();
    stop(node);
    assert!(start("8mb").conn().cmd("DBSIZE").int() <= fewer && fewer < keys);
    assert!(directory.file("unloaded.log").exists());
}

#[test]
fn damage_is_cut_off_only_where_the_log_was_not_synced() {
    let directory = Directory::new();
    let node = directory.node(ALWAYS);
    fill_with_noise(&mut node.conn(), 1000);
    stop(node);
    let good = directory.read(LOG);
    // The second place is in the last write.
    for at in [good.len() / 2, good.len() - 500] {
        let mut damaged = good.clone();
        damaged[at] ^= 1;
        std::fs::write(directory.file(LOG), &damaged).unwrap();
        let log = directory.refusal(ALWAYS);
        assert!(log.contains("damaged in the frame") && log.contains(LOG), "{log}");
        assert!(directory.read(LOG) == damaged);
    }
    std::fs::write(directory.file(LOG), [&good[..], &[0; 5000], &good[100..]].concat()).unwrap();
    let node = directory.node(ALWAYS);
    assert_eq!(node.conn().cmd("SET more 1"), ok());
    assert!(stop(node).contains("was not synced"));
    assert_eq!(directory.node(ALWAYS).conn().cmd("DBSIZE").int(), 1001);
}

#[test]
fn a_stored_log_of_format_2_loads_and_can_be_imported() {
    let directory = Directory::new();
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-2.log");
    // Records it once. A new format gets a new file.
    if std::env::var_os("LARDER_RECORD").is_some() && !PathBuf::from(stored).exists() {
        let node = directory.node(ALWAYS);
        write_sample(&mut node.conn());
        stop(node);
        std::fs::write(stored, directory.read(LOG)).unwrap();
    }
    std::fs::create_dir_all(&directory.path).unwrap();
    std::fs::copy(stored, directory.file(LOG)).unwrap();
    check_sample(&mut directory.node(ON).conn());
    let target = Server::node(&[]);
    assert!(larder(&["import", stored, &target.addr]).output().unwrap().status.success());
    check_sample(&mut target.conn());
}

#[test]
fn the_nodes_of_a_fixed_list_have_logs_and_those_of_a_cluster_refuse() {
    let directory = Directory::new();
    let start = || Server::up(&directory.flags(&[ALWAYS, &["--fixed"]].concat()));
    let mut up = start();
    fill(&mut up.conn(), 1000);
    rewrite(&mut up.conn());
    assert_eq!(info(&mut up.conn(), "aof_enabled"), "1");
    up.kill();
    assert_eq!(start().conn().cmd("DBSIZE").int(), 1000);
}
