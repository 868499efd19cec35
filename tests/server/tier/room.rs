//! No request evicts a key while the disk has room, or takes much more memory than `maxmemory`.

use super::*;

const ROOMY: &str = "--maxmemory 32mb --maxdisk 2gb";
const LARGE_BYTES: usize = 200_000;
/// What a process may take beside its 32 MB of keys, in MB. The values of each test would exceed that.
const SPARE_MB: u64 = 120;

fn write_large(conn: &mut Conn, prefix: &str, count: usize) {
    let bytes = random_bytes(LARGE_BYTES);
    let set = |it| request(&[b"SET", format!("{prefix}{it}").as_bytes(), &bytes]);
    for first in (0..count).step_by(10) {
        assert!(pipe(conn, first..first + 10, set).iter().all(|reply| *reply == ok()));
    }
}

fn names(prefix: &str, numbers: Range<usize>) -> String {
    String::from_iter(numbers.map(|it| format!(" {prefix}{it}")))
}

#[track_caller]
fn assert_kept(conn: &mut Conn, keys: usize) {
    assert_eq!((conn.cmd("DBSIZE").int(), info(conn, "evicted_keys")), (keys as i64, 0));
    wait_for("the limit", || info(conn, "used_memory") <= info(conn, "maxmemory"));
}

fn change_many_cold_values(conn: &mut Conn) {
    write(conn, "key:", 0..16_000, 0);
    let replies = transaction(conn, (0..12_000).map(|it| format!("APPEND key:{it} x")));
    assert!(replies.iter().all(|it| it.int() == VALUE_BYTES as i64 + 1));
    assert_kept(conn, 16_000);
    assert_eq!(found(conn, "key:", 12_000..16_000, 0), 4000);
}

#[test]
fn a_transaction_changes_more_cold_values_than_fit_into_memory() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {ROOMY} {ALL_KEYS} --appendonly yes"));
    let conn = &mut server.conn();
    change_many_cold_values(conn);
    let script = "local sum = 0 for at = 0, 15999 do sum = sum + redis.call('append', 'key:' .. at, 'y') end return sum";
    let lengths = 16_000 * (VALUE_BYTES as i64 + 1) + 12_000;
    assert_eq!(run(conn, &format!("EVAL \"{script}\" 0")).int(), lengths);
    assert_kept(conn, 16_000);
    assert!(info(conn, "used_memory_peak") < 44 << 20, "{}", info(conn, "used_memory_peak"));
}

#[test]
fn three_servers_change_more_cold_values_than_fit_into_memory() {
    let site = Site::on_disk();
    let mut servers = site.three(&format!("--maxmemory 8mb --maxdisk 1gb {ALL_KEYS}"));
    let conn = &mut servers[0].conn();
    change_many_cold_values(conn);
    write_large(conn, "large:", 600);
    let transfer = |it| format!("MULTI\r\nSETBIT large:{it} 7 1\r\nINCR total\r\nEXEC\r\n");
    conn.send_raw(String::from_iter((0..600).map(transfer)).as_bytes());
    (0..4 * 600).for_each(|_| assert!(!matches!(conn.read(), Value::Error(_))));
    assert_kept(conn, 16_601);

    let script = "for _, key in ipairs(KEYS) do redis.call('append', key, 'x') end";
    let refused = conn.cmd(&format!("EVAL \"{script}\" 600{}", names("large:", 0..600))).text();
    assert!(refused.contains("split it, or colocate its keys; nothing was executed"), "{refused}");
    servers[1].kill();
    wait_for("the standby's keys", || conn.cmd("DBSIZE") == Value::Int(16_601));
    let lengths = pipe(conn, 0..600, |it| format!("STRLEN large:{it}\r\n").into_bytes());
    assert!(lengths.iter().all(|it| it.int() == LARGE_BYTES as i64));
}

#[test]
fn strings_that_would_become_too_many_counters_are_refused() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {ROOMY}"));
    let conn = &mut server.conn();
    write(conn, "key:", 0..16_000, 0);
    queue(conn, (0..12_000).map(|it| format!("APPEND key:{it} x")));
    let refused = conn.cmd("EXEC").text();
    assert!(refused.contains("give the keys a TTL"), "{refused}");
    assert_eq!(found(conn, "key:", 0..16_000, 0), 16_000);
    let replies = transaction(conn, (0..4000).map(|it| format!("APPEND key:{it} x")));
    assert!(replies.iter().all(|it| it.int() == VALUE_BYTES as i64 + 1));
    assert_kept(conn, 16_000);
}

#[test]
fn large_values_and_sessions_go_to_disk() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {ROOMY}"));
    let conn = &mut server.conn();
    let long = "k".repeat(3000);
    write(conn, "key:", 0..5000, 0);
    write(conn, &long, 0..100, 0);
    let strings = [5, 5, 5, 5, 30].map(|mb| random_bytes(mb << 20));
    for (number, string) in strings.iter().enumerate() {
        assert_eq!(conn.args(&[b"SET", format!("string:{number}").as_bytes(), string]), ok());
    }
    let session = |it| {
        let key = format!("session:{it}");
        let mut requests = request(&[b"HSET", key.as_bytes(), b"data", &value(it, 0)]);
        requests.extend(request(&[b"EXPIRE", key.as_bytes(), b"9000"]));
        [&b"MULTI\r\n"[..], &requests, b"EXEC\r\n"].concat()
    };
    for number in 0..16_000 {
        conn.send_raw(&session(number));
        (0..4).for_each(|_| drop(conn.read()));
    }
    assert_kept(conn, 21_105);
    let sessions = pipe(conn, 0..16_000, |it| format!("HGET session:{it} data\r\n").into_bytes());
    assert!((0..).zip(sessions).all(|(it, reply)| reply == Value::Bulk(value(it, 0))));
    for (number, string) in strings.into_iter().enumerate() {
        assert!(conn.cmd(&format!("GET string:{number}")) == Value::Bulk(string));
    }
    assert_eq!((found(conn, "key:", 0..5000, 0), found(conn, &long, 0..100, 0)), (5000, 100));

    // Without their TTLs, the sessions would have to stay in memory.
    let replies = pipe(conn, 0..16_000, |it| format!("PERSIST session:{it}\r\n").into_bytes());
    assert!(replies[0] == Value::Int(1) && replies[8000].text().starts_with("OOM"));
    assert_kept(conn, 21_105);
}

#[test]
fn a_large_collection_in_use_returns_to_memory() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {ROOMY} {ALL_KEYS}"));
    let conn = &mut server.conn();
    let add = |it| {
        format!(
            "ZADD ranking{}\r\n",
            String::from_iter((0..200).map(|at| format!(" {at} {it}:{at}")))
        )
    };
    pipe(conn, 0..1000, |it| add(it).into_bytes());
    write(conn, "key:", 0..20_000, 0);
    let before = reads(conn);
    (0..100).for_each(|it| assert_eq!(run(conn, &format!("ZSCORE ranking {it}:7")).text(), "7"));
    assert!((1..10).contains(&(reads(conn) - before)), "{}", reads(conn) - before);
    assert_eq!(conn.cmd("ZCARD ranking").int(), 200_000);
    assert_kept(conn, 20_001);
}

#[test]
fn the_fields_of_cold_hashes_expire() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d --maxdisk 64mb --disk-at-once yes {ALL_KEYS}"));
    let conn = &mut server.conn();
    for number in 0..200 {
        run(conn, &format!("HSETEX h{number} PX 3000 FIELDS 1 brief {}", "b".repeat(3000)));
        if number % 2 == 0 {
            run(conn, &format!("HSET h{number} lasting 1"));
        }
    }
    assert!(info(conn, "disk_values") > 0);
    wait_for("the expiry", || info(conn, "expired_subkeys") == 200);
    assert_eq!(conn.cmd("DBSIZE").int(), 100);
    assert_eq!(conn.cmd("HKEYS h0").items(), [Value::Bulk("lasting".into())]);
}

#[test]
fn a_value_that_is_too_large_for_the_disk_goes_before_the_cold_keys() {
    let site = Site::on_disk();
    let server = site.alone("--dir d --maxmemory 16mb --maxdisk 18mb");
    let conn = &mut server.conn();
    write(conn, "key:", 0..2000, 0);
    for number in 0..5 {
        conn.args(&[b"SET", format!("huge:{number}").as_bytes(), &random_bytes(7 << 20)]);
    }
    wait_for("the limit", || info(conn, "used_memory") <= 16 << 20);
    assert_eq!(found(conn, "key:", 0..2000, 0), 2000);
    assert_eq!(conn.cmd(&format!("EXISTS{}", names("huge:", 0..5))).int(), 2);
}

#[test]
fn an_index_that_crowds_the_memory_costs_the_oldest_keys() {
    const KEYS: usize = 60_000;
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d --maxmemory 8mb --maxdisk 1gb {ALL_KEYS}"));
    let conn = &mut server.conn();
    run(conn, "FT.CREATE all PREFIX 1 h: SCHEMA n NUMERIC tag TAG");
    let set = |it: usize| {
        let [key, number] = [format!("h:{it}"), it.to_string()].map(String::into_bytes);
        request(&[b"HSET", &key, b"n", &number, b"tag", &number, b"body", &value(it, 0)[..800]])
    };
    pipe(conn, 0..KEYS, set);
    let mut count = |numbers| conn.cmd(&format!("EXISTS{}", names("h:", numbers))).int();
    assert_eq!((count(0..5000), count(KEYS - 10_000..KEYS)), (0, 10_000));
}

#[test]
fn all_clients_together_hold_few_cold_values() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {ROOMY}"));
    let (conn, empty_mb) = (&mut server.conn(), server.peak_mb());
    let check = |what: &str| {
        assert!(server.peak_mb() < empty_mb + 32 + SPARE_MB, "{what}: {} MB", server.peak_mb())
    };
    write_large(conn, "key:", 2000);
    let replies = transaction(conn, (0..2000).map(|it| format!("GETRANGE key:{it} 0 3")));
    assert!(replies.iter().all(|it| *it == replies[0] && *it != Value::Bulk(Vec::new())));
    check("a transaction");

    let script = "local sum = 0 for _, key in ipairs(KEYS) do sum = sum + #redis.call('getrange', key, 0, 3) end return sum";
    for _ in 0..2 {
        assert_eq!(
            run(conn, &format!("EVAL \"{script}\" 2000{}", names("key:", 0..2000))).int(),
            8000
        );
        check("a script");
    }

    let mut clients = Vec::from_iter((0..400).map(|_| server.conn()));
    for (number, client) in (0..).zip(&mut clients) {
        client.send(&format!("MGET{}", names("key:", 5 * number..5 * number + 5)));
    }
    for client in &mut clients {
        assert!(
            client
                .read()
                .items()
                .iter()
                .all(|it| matches!(it, Value::Bulk(it) if it.len() == LARGE_BYTES))
        );
    }
    check("many clients");

    let refused = conn.cmd(&format!("BITOP OR all{}", names("key:", 0..2000))).text();
    assert!(refused.contains("use fewer keys at a time"), "{refused}");
    assert_kept(conn, 2000);
    let before = reads(conn);
    let deleted = run(
        conn,
        &format!("EVAL \"return redis.call('del', unpack(KEYS))\" 2000{}", names("key:", 0..2000)),
    );
    assert_eq!((deleted.int(), reads(conn)), (2000, before));
}

#[test]
fn three_servers_read_no_value_that_a_script_deletes() {
    let site = Site::on_disk();
    let servers = site.three("--maxdisk 64mb --disk-at-once yes");
    let conn = &mut servers[0].conn();
    write(conn, "key:", 0..300, 0);
    wait_for("the disk", || info(conn, "disk_values") == 300);
    let script = "for _, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then redis.call('del', key) end end";
    run(conn, &format!("EVAL \"{script}\" 300{}", names("key:", 0..300)));
    assert_eq!((conn.cmd("DBSIZE").int(), reads(conn)), (0, 0));
}

fn refuse_settings(conn: &mut Conn, keys: usize) {
    write(conn, "key:", 0..keys, 0);
    for setting in [
        "maxmemory-policy volatile-lru",
        "maxmemory-policy noeviction",
        "noevict-prefixes key:",
        "noevict-databases 0",
    ] {
        let refused = conn.cmd(&format!("CONFIG SET {setting}")).text();
        assert!(refused.contains("raise maxmemory, or delete some"), "{setting}: {refused}");
        queue(conn, std::iter::once(format!("CONFIG SET {setting}")));
        assert_ne!(conn.cmd("EXEC"), Value::Array(vec![ok()]), "{setting}");
    }
    assert_eq!(setting(conn, "maxmemory-policy"), "volatile-strings-lru");
    run(conn, "CONFIG SET noevict-prefixes key:99");
    run(conn, "CONFIG SET maxmemory-policy volatile-lru maxmemory 100mb");
    wait_for("the values return", || info(conn, "disk_values") == 0);
    assert_eq!(found(conn, "key:", 0..keys, 0), keys);
}

#[test]
fn a_setting_that_the_keys_would_not_fit_under_is_refused() {
    let site = Site::on_disk();
    refuse_settings(&mut site.alone(&format!("--dir d {FLAGS}")).conn(), 5000);
}

#[test]
fn three_servers_refuse_a_setting_that_the_keys_would_not_fit_under() {
    let site = Site::on_disk();
    refuse_settings(&mut site.three(FLAGS)[0].conn(), 10_000);
}

#[test]
fn three_servers_refuse_a_setting_that_the_keys_of_only_one_would_not_fit_under() {
    let site = Site::on_disk();
    let servers = site.three(FLAGS);
    write(&mut servers[0].conn(), "{one}", 0..5000, 0);
    for conn in &mut servers.each_ref().map(Server::conn) {
        let refused = conn.cmd("CONFIG SET maxmemory-policy noeviction").text();
        assert!(refused.contains("raise maxmemory, or delete some"), "{refused}");
        run(conn, "CONFIG SET noevict-prefixes other:");
    }
}

#[test]
fn a_server_starts_with_protected_keys_that_exceed_its_memory() {
    for (files, protection) in [
        ("", "--maxmemory-policy volatile-lru"),
        ("--appendonly yes", "--maxmemory-policy noeviction"),
        ("", "--noevict-prefixes key:"),
    ] {
        let (site, flags) = (Site::on_disk(), format!("--dir d {FLAGS} {files}"));
        let server = site.alone(&flags);
        let empty_mb = server.peak_mb();
        write(&mut server.conn(), "key:", 0..2 * KEYS, 0);
        stop(server);
        for _ in 0..2 {
            let server = site.alone(&format!("{flags} {protection}"));
            let conn = &mut server.conn();
            assert!(server.peak_mb() < empty_mb + 40, "{protection}: {} MB", server.peak_mb());
            wait_for("the warning", || {
                stats(conn)["problem"].as_str().unwrap().contains("raise maxmemory")
            });
            assert!(conn.cmd("CONFIG SET maxdisk 0").text().contains("raise maxmemory first"));
            assert_eq!(found(conn, "key:", 0..2 * KEYS, 0), 2 * KEYS, "{protection}");
            stop(server);
        }
    }
}
