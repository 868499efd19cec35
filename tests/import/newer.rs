//! Files of servers that the tests cannot run: Redis with its modules, Redis 8.10 and Valkey 9.2.

use super::import;
use crate::util::{Server, Value, ok};

/// Redis 8.8.0 with RedisJSON and RedisBloom has written these files. `commands.aof` is its append-only file, and
/// `dump.rdb` has the same keys, and a cuckoo filter.
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/import/modules");

#[track_caller]
fn assert_has_documents_and_filters(server: &Server) {
    let mut conn = server.conn();
    let numbers = "[[200],[-100],[60000],[-30000],[4000000000],[-2000000000],[18446744073709551615],\
        [-9223372036854775808],[1.5],[1099511627776.0],[70000.25],[0.1]]";
    assert_eq!(conn.cmd("JSON.GET numbers").text(), numbers);
    assert_eq!(
        conn.cmd("JSON.GET user").text(),
        r#"{"name":"Zoë\n","visits":-2,"tags":[null,true,{}],"at":2.5}"#
    );
    assert_eq!(conn.cmd("PEXPIRETIME user").int(), 4_102_444_800_000);
    assert_eq!(conn.cmd("JSON.GET seven").text(), "7");
    // Redis's answers, in which some items from 40 on are false positives.
    let found = (0..100).map(|item| conn.cmd(&format!("BF.EXISTS seen {item}")).int().to_string());
    assert_eq!(
        String::from_iter(found),
        "1111111111111111111111111111111111111111000000000000000000000000000000000000000000000000000000000010"
    );
    assert_eq!(conn.cmd("DBSIZE").int(), 4);
}

#[test]
fn documents_and_filters_of_redis() {
    let (target, file) = (Server::up(&[]), format!("{FOLDER}/dump.rdb"));
    import(&[&file, &target.addr], 1, &["\"cuckoo\"", "a cuckoo filter"]);
    import(&[&file, &target.addr, "--skip-unsupported"], 0, &["1 skipped"]);
    assert_has_documents_and_filters(&target);
    target.conn().cmd("FLUSHALL");
    import(&[&format!("{FOLDER}/commands.aof"), &target.addr], 0, &[]);
    assert_has_documents_and_filters(&target);
}

/// Redis 8.8.0 with RediSearch 2.10.20 has written this file, with one hash and one index.
#[test]
fn a_file_with_an_index_loads_without_it() {
    let target = Server::lone(&[]);
    import(&[&format!("{FOLDER}/search.rdb"), &target.addr], 0, &["run FT.CREATE again", "1 key"]);
}

/// Imports a file with these records and no checksum.
#[track_caller]
fn import_records(target: &Server, records: &[&[u8]], flags: &[&str], code: i32, text: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, [&records.concat()[..], b"\xff\0\0\0\0\0\0\0\0"].concat()).unwrap();
    import(&[&[file.path().to_str().unwrap(), &target.addr], flags].concat(), code, &[text]);
}

/// These bytes follow the source of Redis 8.10; no server has written them.
#[test]
fn hashes_that_share_their_names() {
    let names: &[u8] = b"\x02\xc0\x09\x02id";
    let packed_names: &[u8] = b"\x0d\x0d\0\0\0\x02\0\x09\x01\x82id\x03\xff";
    let values: &[u8] = b"\x01x\xc0\x2a";
    // The first element is the id of the template, 5.
    let packed_values: &[u8] = b"\x0e\x0e\0\0\0\x03\0\x05\x01\x81x\x02\x2a\x01\xff";
    let (head, target) = ([b"REDIS0015\xf2\x05", names].concat(), Server::lone(&[]));
    let hashes = [
        [b"\x20\x01a", &b"\x05"[..], values],
        [b"\x1e\x01b", b"", packed_values],
        [b"\x1f\x01c\x00", packed_names, values],
        [b"\x1d\x01d\x01", names, packed_values],
    ];
    import_records(&target, &[b"REDIS0015", &hashes[0].concat()], &[], 1, "damaged");
    import_records(&target, &[&head, &hashes.concat().concat()], &[], 0, "4 keys");
    let mut conn = target.conn();
    let mut restore = |key: &[u8], parts: &[&[u8]]| {
        conn.args(&[
            b"RESTORE",
            key,
            b"0",
            &[&parts.concat()[..], b"\x0f\0\0\0\0\0\0\0\0\0"].concat(),
        ])
    };
    assert_eq!(restore(b"e", &[b"\x1d\x00", packed_names, packed_values]), ok());
    assert_eq!(restore(b"f", &[b"\x1f\x01", names, values]), ok());
    for bad in [&b"\x1e"[..], b"\x1d\x01\x01\x01n", b"\x1d\x01\x02\x01n\x01n", b"\x1d\x02"] {
        assert_eq!(restore(b"g", &[bad, packed_values]).text(), "ERR Bad data format");
    }
    for key in 'a'..='f' {
        let fields = conn.cmd(&format!("HGETALL {key}"));
        assert!(
            fields.items().iter().map(Value::text).eq(["9", "x", "id", "42"]),
            "{key}: {fields:?}"
        );
    }
}

/// These bytes follow the sources of Valkey 9.2 and of valkey-json.
#[test]
fn a_file_of_valkey_loses_only_its_path_hashes() {
    let records: [&[u8]; 4] = [
        b"VALKEY081",
        b"\x17\x04tree\x01\x02/a\x01\x01f\x01v",
        b"\x07\x03doc\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x0a{\"a\":1E+2}\x00",
        b"\x00\x01k\x01v",
    ];
    let target = Server::lone(&[]);
    import_records(&target, &records, &[], 1, "a path hash");
    import_records(&target, &[b"VCS\x01\x01"], &[], 1, "rdbcompression");
    import_records(&target, &records, &["--skip-unsupported"], 0, "2 keys");
    assert_eq!(target.conn().cmd("JSON.GET doc").text(), r#"{"a":100.0}"#);
}
