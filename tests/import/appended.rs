//! Imports of append-only files.

use super::contents::{assert_equal, fill, library};
use super::{import, redis, run};
use crate::util::{Server, Value, larder, request, wait_for};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns commands, separated by semicolons, as such a file has them.
fn commands(lines: &str) -> Vec<u8> {
    let encode =
        |line: &str| request(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>());
    lines.split(';').flat_map(encode).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns the only file of a directory that has this in its name.
fn file(directory: &Path, part: &str) -> PathBuf {
    let mut paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| text(path.file_name().unwrap().as_ref()).contains(part)).unwrap()
}

#[test]
fn a_directory_is_imported_whole_or_not_at_all() {
    let (source, target) =
        (redis(&["--appendonly", "yes", "--appendfsync", "always"]), Server::up(&[]));
    let (from, to) = (&mut source.conn(), &mut target.conn());
    fill(from);
    run(from, "SET renewed v PX 1500; SET gone v PX 1500; BGREWRITEAOF");
    wait_for("the rewrite", || {
        from.cmd("INFO persistence").text().contains("aof_rewrite_in_progress:0")
    });
    run(from, "PERSIST renewed; DEL text; RENAME list other; SELECT 3; FLUSHDB; SELECT 5; INCR n");
    run(from, "SELECT 0; XREADGROUP GROUP g d COUNT 2 STREAMS big:stream >");
    library(from, "second");
    wait_for("the TTL has run out", || from.cmd("EXISTS gone") == Value::Int(0));
    let home = PathBuf::from(from.cmd("CONFIG GET dir").items()[1].text());
    let directory = home.join("appendonlydir");
    let [base, increment, manifest] =
        ["base", "incr", "manifest"].map(|part| file(&directory, part));

    fs::copy(&base, home.join("renamed.rdb")).unwrap();
    for part in [&base, &increment, &home.join("renamed.rdb")] {
        import(&[text(part), &target.addr], 1, &["give their directory", "Nothing was imported"]);
    }
    import(&[text(&home), &target.addr], 1, &["give appendonlydir"]);
    for whole in [&directory, &manifest] {
        import(&[text(whole), &target.addr], 0, &["Imported 21 keys", "2 function libraries"]);
        assert_equal(from, to);
        import(&[text(&home.join("mistyped")), &target.addr], 1, &["cannot open"]);
        run(to, "FLUSHALL");
    }
    run(from, "SAVE");
    import(
        &[text(&home.join("dump.rdb")), &target.addr],
        0,
        &["appendonlydir may have later writes"],
    );
    run(to, "FLUSHALL");

    let bytes = fs::read(&increment).unwrap();
    fs::write(&increment, &bytes[..bytes.len() - 3]).unwrap();
    import(&[text(&directory), &target.addr], 1, &[text(&increment), "redis-check-aof --fix"]);
    fs::remove_file(&increment).unwrap();
    import(&[text(&directory), &target.addr], 1, &["cannot open", text(&increment)]);
    assert_eq!(to.cmd("DBSIZE"), Value::Int(0));
}

#[test]
fn a_single_file_changes_only_its_own_keys() {
    let (target, file) = (Server::node(&[]), tempfile::NamedTempFile::new().unwrap());
    let (to, path) = (&mut target.conn(), text(file.path()));
    let log = commands(
        "SET gone v; FLUSHALL; RPUSH list b; SETEX relative 5000 v; SET late v PXAT 1000; APPEND late w; PERSIST late;
         SET expired v PXAT 1000; SELECT 2; MULTI; INCR n; EXEC",
    );
    // As Redis 6 writes it, and a dump that somebody has put before a log.
    let rdb = |field: &[u8]| [b"REDIS0009", field, b"\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0"].concat();
    for (head, is_piped) in [
        (vec![], false),
        (vec![], true),
        (rdb(b"\xfa\x0caof-preamble\xc0\x01"), true),
        (rdb(b""), false),
    ] {
        fs::write(path, [&head[..], &log].concat()).unwrap();
        run(to, "FLUSHALL; SET own kept; RPUSH list a");
        let mut command =
            larder(&["import", if is_piped { "-" } else { path }, &target.addr, "--merge"]);
        let output = command.stdin(fs::File::open(path).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            ["GET own", "LINDEX list 0", "GET late"].map(|line| to.cmd(line).text()),
            ["kept", "b", "vw"]
        );
        assert_eq!(["DBSIZE", "LLEN list", "TTL late"].map(|line| to.cmd(line).int()), [4, 1, -1]);
        assert!((4900..=5000).contains(&to.cmd("TTL relative").int()));
        run(to, "SELECT 2; RENAME n found; SELECT 0");
    }
}

#[test]
fn only_what_is_left_at_the_end_must_be_supported() {
    let (target, file) = (Server::node(&[]), tempfile::NamedTempFile::new().unwrap());
    let (to, path) = (&mut target.conn(), text(file.path()));
    let passing = "ARSET a 0 v; DEL a; SET a new; VADD b x; SET b new; SELECT 20; SET c v; DEL c; SET d v; FLUSHDB";
    fs::write(path, commands(passing)).unwrap();
    import(&[path, &target.addr], 0, &["Imported 2 keys"]);
    run(to, "FLUSHALL");
    let lasting = "XADD s 1-1 f v; XADD s IDMP p i 1-2 f v; XADD s 1-3 f v; RENAME s t; SET k v; SET m v; MOVE m 20";
    fs::write(path, commands(lasting)).unwrap();
    import(
        &[path, &target.addr],
        1,
        &["key \"t\"", "XADD", "--skip-unsupported", "Nothing was imported"],
    );
    import(
        &[path, &target.addr, "--skip-unsupported"],
        0,
        &["Imported 1 key ", "2 skipped", "database 20"],
    );
    assert_eq!(to.cmd("KEYS *").items(), [Value::Bulk("k".into())]);
}

#[test]
fn an_item_that_a_full_filter_has_refused_is_no_failure() {
    let (file, target) = (tempfile::NamedTempFile::new().unwrap(), Server::lone(&[]));
    fs::write(&file, commands("BF.RESERVE f 0.01 1 NONSCALING; BF.ADD f fits; BF.ADD f refused"))
        .unwrap();
    import(&[text(file.path()), &target.addr], 0, &[]);
    assert_eq!(target.conn().cmd("BF.EXISTS f fits").int(), 1);
}

/// Returns an append-only file with an empty preamble, which has these fields.
fn file_of(fields: &[(&str, &str)], lines: &str) -> Vec<u8> {
    let text = |it: &str| [&[it.len() as u8], it.as_bytes()].concat();
    let fields = fields.iter().flat_map(|(name, value)| [vec![0xfa], text(name), text(value)]);
    let head = [b"REDIS0010".into()].into_iter().chain(fields);
    Vec::from_iter(head.chain([b"\xff\0\0\0\0\0\0\0\0".into(), commands(lines)])).concat()
}

#[test]
fn writes_to_documents_mean_what_they_meant_at_their_source() {
    const UNKNOWN: &str = "unknown";
    let sources: [&[_]; 4] = [
        &[("redis-ver", "8.2.1")],
        &[("redis-ver", "7.4.2")],
        &[("redis-ver", "7.2.4"), ("valkey-ver", "8.1.0")],
        &[],
    ];
    let (abc, kept, moved) = (r#"{"a":1,"b":2,"c":3}"#, r#"{"b":2,"c":3}"#, r#"{"c":3,"b":2}"#);
    let (file, target) = (tempfile::NamedTempFile::new().unwrap(), Server::lone(&[]));
    let (to, path) = (&mut target.conn(), text(file.path()));
    for (document, writes, results) in [
        (r#"{"a":1}"#, "JSON.DEL d $.a", ["none", "{}", "{}", UNKNOWN]),
        ("[1]", "JSON.DEL d $[0]", ["none", "[]", "[]", UNKNOWN]),
        ("1", "PEXPIREAT d 1000; JSON.SET d $ 2", ["none", "none", "2", UNKNOWN]),
        (abc, "JSON.DEL d $.a", [moved, moved, kept, moved]),
        (abc, r#"JSON.MERGE d $ {"a":null}"#, [moved, moved, kept, moved]),
        (r#"{"a":"x"}"#, "JSON.CLEAR d $.a", [r#"{"a":"x"}"#, r#"{"a":"x"}"#, UNKNOWN, UNKNOWN]),
        ("[1,2,3]", "JSON.ARRTRIM d $ 1 -1", ["[2,3]", "[2,3]", UNKNOWN, UNKNOWN]),
        ("[1,2]", "JSON.SET d $[-5] 0", ["[0,2]", "[0,2]", UNKNOWN, "[0,2]"]),
        ("[1]", "JSON.DEL d $[0]; JSON.DEL d; JSON.SET d $ 5", ["5"; 4]),
    ] {
        for (source, expected) in sources.iter().zip(results) {
            fs::write(path, file_of(source, &format!("JSON.SET d $ {document}; {writes}")))
                .unwrap();
            run(to, "FLUSHALL");
            if expected == UNKNOWN {
                import(&[path, &target.addr], 1, &["key \"d\"", "Nothing was imported"]);
                continue;
            }
            import(&[path, &target.addr], 0, &[]);
            let found = Some(to.cmd("JSON.GET d")).filter(|it| *it != Value::Null);
            assert_eq!(
                found.map_or("none".into(), |it| it.text()),
                expected,
                "{source:?}: {writes}"
            );
        }
    }
}

#[test]
fn a_server_starts_from_a_file_in_which_redis_has_created_an_index() {
    let directory = tempfile::tempdir().unwrap();
    let lines = "_FT._CREATEIFNX i SCHEMA n NUMERIC; HSET k n 1; _FT._ALIASDELIFX a";
    fs::write(directory.path().join("appendonly.aof"), commands(lines)).unwrap();
    let server = Server::lone(&["--dir", text(directory.path()), "--appendonly", "yes"]);
    assert_eq!(server.conn().cmd("HGET k n").text(), "1");
}
