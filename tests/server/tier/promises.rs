//! Restarts, failovers, moves and copies keep ten times the keys that fit into memory.

use super::*;

/// What a process may take beside its keys, in MB. With all values in memory, it would exceed that.
const SPARE_MB: u64 = 25;

/// Writes exempt keys, and keys of other kinds that go cold, and then the cache.
fn fill(conn: &mut Conn, keys: usize) {
    write(conn, "job:", 0..100, 0);
    run(conn, &format!("HSET hash field {}", "h".repeat(60)));
    run(conn, &format!("JSON.SET document $ '[\"{}\"]'", "d".repeat(3000)));
    run(conn, &format!("SETEX expiring 9000 {}", "e".repeat(3000)));
    write(conn, "key:", 0..keys, 0);
}

#[track_caller]
fn assert_filled(conn: &mut Conn, keys: usize, version: u64) {
    assert_eq!(found(conn, "key:", 0..keys, version), keys);
    assert_eq!(found(conn, "job:", 0..100, 0), 100);
    assert_eq!(conn.cmd("HSTRLEN hash field").int(), 60);
    assert_eq!(conn.cmd("JSON.STRLEN document .[0]").int(), 3000);
    assert!(conn.cmd("TTL expiring").int() > 8000 && conn.cmd("GET expiring").text().len() == 3000);
    assert!(info(conn, "used_memory") <= info(conn, "maxmemory"));
}

#[test]
fn a_server_restarts_from_its_snapshot_and_its_log() {
    for files in ["", "--appendonly yes"] {
        let site = Site::on_disk();
        let flags = format!("--dir d {FLAGS} {ALL_KEYS} --noevict-prefixes job: {files}");
        let mut server = site.alone(&flags);
        let (conn, empty_mb) = (&mut server.conn(), server.peak_mb());
        fill(conn, KEYS);
        if files.is_empty() {
            stop(server);
        } else {
            run(conn, "BGREWRITEAOF");
            // Replaying these changes needs the cold values.
            pipe(conn, 0..KEYS, |it| format!("SETRANGE key:{it} 0 x\r\n").into_bytes());
            pipe(conn, 0..KEYS, |it| {
                request(&[b"SETRANGE", format!("key:{it}").as_bytes(), b"0", &value(it, 0)[..1]])
            });
            wait_for("the rewrite", || info(conn, "aof_rewrite_in_progress") == 0);
            run(conn, "WAITAOF 1 0 0");
            server.kill();
        }
        let server = site.alone(&flags);
        assert!(server.peak_mb() < empty_mb + SPARE_MB, "{} MB after {empty_mb}", server.peak_mb());
        assert_filled(&mut server.conn(), KEYS, 0);
        assert!(file_bytes(&site.path("d")) <= 200 << 20);
        stop(server);

        // Without the disk, the cache is cut down to what fits.
        let server = site.alone(&flags.replace("--maxdisk 200mb", ""));
        let conn = &mut server.conn();
        assert!(found(conn, "key:", 0..KEYS, 0) > 500 && info(conn, "used_memory") <= LIMIT);
        assert_eq!((found(conn, "job:", 0..100, 0), file_bytes(&site.path("d"))), (100, 0));
    }
}

#[test]
fn a_full_server_restarts_with_its_compressed_and_its_cold_values() {
    for files in ["", "--appendonly yes"] {
        let (site, flags) =
            (Site::on_disk(), format!("--dir d --maxmemory 8mb --maxdisk 16mb {files}"));
        let server = site.alone(&flags);
        let conn = &mut server.conn();
        let field = |at| format!(",measurement_{at}_of_the_day:{}", fastrand::u32(..100_000));
        let set =
            |it| format!("SET r:{it} {}\r\n", String::from_iter((0..20).map(field))).into_bytes();
        pipe(conn, 0..70_000, set);
        wait_for("the evictions", || {
            info(conn, "disk_values_bytes") <= info(conn, "disk_capacity_bytes")
        });
        assert!(info(conn, "evicted_keys") > 0 && info(conn, "compression_values") > 5000);
        let keys = conn.cmd("DBSIZE").int();
        stop(server);
        let server = site.alone(&flags);
        let kept = server.conn().cmd("DBSIZE").int();
        assert!(kept >= keys - keys / 100, "{kept} of {keys}: {}", server.stderr());
    }
}

#[test]
fn backups_exports_and_imports_have_all_keys() {
    let (site, other) = (Site::on_disk(), Site::on_disk());
    let flags = format!("--dir d {FLAGS} --noevict-prefixes job:");
    let (source, target) = (other.alone(&flags), site.alone(&flags));
    let empty_mb = target.peak_mb();
    fill(&mut source.conn(), KEYS);
    site.run(&format!("backup all.backup {}", source.addr)).ok();
    site.run(&format!("export {} all.rdb", source.addr)).ok();
    for line in
        ["restore all.backup", "import all.rdb", &format!("import --scan redis://{}", source.addr)]
    {
        run(&mut target.conn(), "FLUSHALL");
        site.run(&format!("{line} {}", target.addr)).ok();
        assert_filled(&mut target.conn(), KEYS, 0);
    }
    assert!(info(&mut source.conn(), "disk_values") > KEYS as u64 - 1000);
    for server in [source, target] {
        assert!(
            server.peak_mb() < empty_mb + SPARE_MB + 10,
            "{} MB after {empty_mb}",
            server.peak_mb()
        );
    }
}

#[test]
fn three_servers_keep_them_through_a_failover_and_restarts() {
    let (site, keys) = (Site::on_disk(), 3 * KEYS);
    let flags = format!("{FLAGS} --noevict-prefixes job:");
    let mut servers = site.three(&flags);
    fill(&mut servers[0].conn(), keys);
    site.wait_even(&[1, 2, 3]);
    assert!(info(&mut site.node(1, 1), "used_memory") <= 2 * LIMIT);
    servers[2].kill();
    assert_filled(&mut servers[0].conn(), keys, 0);
    write(&mut servers[0].conn(), "key:", 0..keys, 1);
    servers[2] = site.machine(3, &flags).ready();
    site.wait_even(&[1, 2, 3]);
    for (number, server) in (1..).zip(&mut servers) {
        assert!(server.terminate().success(), "{}", server.stderr());
        *server = site.machine(number, &flags).ready();
        site.wait_even(&[1, 2, 3]);
    }
    assert_filled(&mut servers[0].conn(), keys, 1);
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|server| assert!(server.wait_exit().success()));
    let servers = site.three(&flags);
    assert_filled(&mut servers[0].conn(), keys, 1);
}

#[test]
fn three_servers_keep_them_through_a_join_and_a_leave() {
    let (site, keys) = (Site::on_disk(), 3 * KEYS);
    let flags = format!("{FLAGS} --noevict-prefixes job:");
    let servers = site.three(&flags);
    let conn = &mut servers[0].conn();
    fill(conn, keys);
    let _fourth = site.machine(4, &flags).ready();
    write(conn, "key:", 0..keys, 1);
    site.wait_even(&[1, 2, 3, 4]);
    site.run(&format!("cluster leave @3 {}", site.addr(1))).ok();
    assert_filled(conn, keys, 1);
    assert_eq!(info(conn, "evicted_keys"), 0);
}

#[test]
fn an_index_finds_cold_documents() {
    const DOCUMENTS: usize = 5000;
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {FLAGS} {ALL_KEYS} --compression no"));
    let conn = &mut server.conn();
    let create = |name| {
        format!("FT.CREATE {name} ON JSON PREFIX 1 d: SCHEMA $.n AS n NUMERIC $.tag AS tag TAG")
    };
    run(conn, &create("early"));
    let text = "x".repeat(VALUE_BYTES);
    let set = |it| {
        format!(
            "JSON.SET d:{it} $ '{{\"n\":{it},\"tag\":\"t{}\",\"text\":\"{text}\"}}'\r\n",
            it % 100
        )
    };
    assert!(pipe(conn, 0..DOCUMENTS, |it| set(it).into_bytes()).iter().all(|it| *it == ok()));
    run(conn, &create("late"));
    run(conn, "DEL d:7");
    run(conn, "JSON.SET d:8 $.tag '\"t7\"'");
    for index in ["early", "late"] {
        // Without a timeout, the query waits until the index is built.
        let options = "SORTBY n LIMIT 0 1 RETURN 1 $.text TIMEOUT 0";
        let reply = run(conn, &format!("FT.SEARCH {index} @tag:{{t7}} {options}"));
        assert_eq!(reply.items()[0].int(), DOCUMENTS as i64 / 100, "{index}");
        assert!(reply.items()[1].text() == "d:8" && reply.items()[2].items()[1].text() == text);
    }
    assert!(info(conn, "disk_values") > 4000 && info(conn, "evicted_keys") == 0);
}
