//! Copies of the keys by exports, DUMP and SCAN, while the keys change or migrate.

use super::super::*;
use super::run;
use crate::export::contents::{assert_same, fill, run_all};
use crate::export::{Folder, Stalled, add_ballast};
use crate::util::noise;
use std::collections::HashSet;

const KEYS: usize = 300;

fn alone_and_at_three(test: impl Fn(&Site, &Server)) {
    let site = Site::new();
    test(&site, &site.alone(""));
    let site = Site::new();
    test(&site, &site.three("")[0]);
}

#[test]
fn an_export_has_no_change_after_its_beginning() {
    alone_and_at_three(|_, server| {
        let (conn, before) = (&mut server.conn(), Folder::new());
        add_ballast(conn, "ballast");
        let each = |line: &'static str| (0..KEYS).map(move |n| line.replace('#', &n.to_string()));
        for db in [2, 1, 0] {
            run(conn, &format!("SELECT {db}"));
            run_all(conn, each("SET key:# #").chain(each("SET other:# # EX 9999")));
            (0..4).for_each(|at| fill(conn, &format!("{db}:{at}"), if at == 0 { 1500 } else { 5 }));
        }
        before.export(&server.addr, &[], 0);
        let stalled = Stalled::begin(server);
        run_all(conn, each("RENAME key:# renamed:#").chain(each("PERSIST other:#")));
        run_all(conn, each("SET key:# new").chain(each("MOVE renamed:# 3")));
        for line in [
            "APPEND @string x",
            "LPOP @list",
            "SADD @set x",
            "HSETEX @hash EX 999 FIELDS 1 x y",
            "DEL @zset",
            "XACK @stream group 1-1",
        ] {
            run_all(conn, (0..4).map(|at| line.replace('@', &format!("0:{at}:"))));
        }
        run_all(conn, ["SWAPDB 1 2", "SELECT 1", "FLUSHDB"].map(str::to_owned).into_iter());
        run_all(conn, each("SET key:# new"));
        let during = stalled.finish().unwrap_or_else(|| panic!("{}", server.stderr()));
        assert_same(&before.load(), &during.load());
    });
}

#[test]
fn an_export_has_each_transaction_whole() {
    alone_and_at_three(|_, server| {
        let conn = &mut server.conn();
        run_all(conn, (0..KEYS).map(|n| format!("MSET account:{n} 100 name:0:{n} x")));
        let sum = "EVAL \"local sum = 0 for _, key in ipairs(redis.call('KEYS', 'account:*')) do \
            sum = sum + redis.call('GET', key) end return sum\" 0";
        std::thread::scope(|scope| {
            let exports = scope.spawn(|| {
                for is_sync in [true, false].repeat(4) {
                    let folder = Folder::new();
                    match is_sync {
                        true => folder.redis_cli(server, "--rdb", 0),
                        false => folder.export(&server.addr, &[], 0),
                    };
                    let redis = folder.load();
                    let found = [sum, "DBSIZE"].map(|line| redis.conn().cmd(line).int() as usize);
                    assert_eq!(found, [100 * KEYS, 2 * KEYS]);
                }
            });
            for step in (0..).take_while(|_| !exports.is_finished()) {
                let (round, n) = (step / KEYS, step % KEYS);
                let lines = [
                    "MULTI".to_owned(),
                    format!("DECRBY account:{n} {}", step + 1),
                    format!("INCRBY account:{} {}", (n * 7 + 1) % KEYS, step + 1),
                    "EXEC".to_owned(),
                    format!("RENAME name:{round}:{n} name:{}:{n}", round + 1),
                ];
                run_all(conn, lines.into_iter());
            }
        });
    });
}

#[test]
fn an_export_keeps_the_search_indexes() {
    alone_and_at_three(|site, server| {
        let (conn, folder) = (&mut server.conn(), Folder::new());
        let create = "FT.CREATE books PREFIX 1 \"a book:\" SCHEMA title TEXT";
        run(conn, create);
        run(conn, "HSET \"a book:1\" title Emma");
        let said = folder.export(&server.addr, &[], 0);
        assert!(said.contains("redis-cli < ") && said.contains("dump.rdb.indexes"), "{said}");
        let commands = || fs::read_to_string(folder.file().with_added_extension("indexes"));
        assert_eq!(commands().unwrap(), format!("{create}\n"));

        folder.redis_cli(server, "--rdb", 0);
        server.wait_logged(&["WARN", "search indexes"]);
        assert_eq!(folder.load().conn().cmd("DBSIZE").int(), 1);
        run(conn, "FT.DROPINDEX books DD");
        site.run(&format!("import {} {}", folder.file().display(), server.addr)).ok();
        wait_for("the index has the key", || {
            conn.cmd("FT.SEARCH books emma NOCONTENT").items().first() == Some(&Value::Int(1))
        });

        run(conn, "FT.DROPINDEX books");
        assert!(!folder.export(&server.addr, &[], 0).contains("indexes"));
        assert_eq!(commands().unwrap(), "");
    });
}

#[test]
fn dump_gives_no_payload_that_crashes_a_peer() {
    alone_and_at_three(|site, server| {
        let conn = &mut server.conn();
        conn.args(&[b"XADD", b"stream:0", b"1-1", b"field", &noise(16_378)]);
        let entries = run(conn, "XRANGE stream:0 - +");
        // With three servers, some of these go to another node.
        run_all(conn, (0..9).map(|n| format!("RENAME stream:{n} stream:{}", n + 1)));
        let refusal = conn.cmd("DUMP stream:9");
        assert!(matches!(&refusal, Value::Error(it) if it.contains("export-stream-format")));

        let target = Server::lone(&[]);
        site.run(&format!("import --scan redis://{} {}", server.addr, target.addr)).ok();
        assert!(run(&mut target.conn(), "XRANGE stream:9 - +") == entries);
        for format in ["old", "new"] {
            run(conn, &format!("CONFIG SET export-stream-format {format}"));
            let payload = wait_ok(|| match conn.cmd("DUMP stream:9") {
                Value::Bulk(payload) => Ok(payload),
                other => Err(format!("{other:?}")),
            });
            assert_eq!(conn.args(&[b"RESTORE", format.as_bytes(), b"0", &payload]), ok());
            assert!(run(conn, &format!("XRANGE {format} - +")) == entries);
        }
    });
}

#[test]
fn a_scan_goes_on_within_a_slot_after_a_failover() {
    let site = Site::new();
    let [first, _second, mut third] = site.three("");
    let conn = &mut first.conn();
    run_all(conn, (0..12 * KEYS).map(|n| format!("SET {{{}}}:{n} x", n % 12)));
    let step = |conn: &mut Conn, (cursor, seen): &mut (String, HashSet<String>), count: usize| {
        let reply = wait_ok(|| match conn.cmd(&format!("SCAN {cursor} COUNT {count}")) {
            Value::Error(error) => Err(error),
            reply => Ok(reply),
        });
        seen.extend(reply.items()[1].items().iter().map(Value::text));
        *cursor = reply.items()[0].text();
        cursor != "0"
    };
    // The state of one scan after each of its calls.
    let (mut scan, mut states) = (("0".to_owned(), HashSet::new()), Vec::new());
    while step(conn, &mut scan, KEYS / 2) {
        states.push(scan.clone());
    }
    third.kill();
    for mut scan in states {
        while step(conn, &mut scan, 9999) {}
        assert_eq!(scan.1.len(), 12 * KEYS);
    }
}
