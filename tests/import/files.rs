//! Imports of RDB files.

use super::contents::{assert_equal, collections, fill};
use super::{has_command, import, redis, run, save, url};
use crate::util::{Server, Value, larder, noise};
use std::io::Write;
use std::process::Stdio;

#[test]
fn all_types_reach_a_node_and_a_cluster() {
    let source = redis(&["--maxmemory-policy", "allkeys-lru"]);
    let conn = &mut source.conn();
    fill(conn);
    let Value::Bulk(payload) = conn.cmd("DUMP text") else { panic!("no payload") };
    conn.args(&[b"RESTORE", b"idle", b"0", &payload, b"IDLETIME", b"5000"]);
    run(conn, "DEBUG SET-ACTIVE-EXPIRE 0; SET gone v PX 1; DEBUG SLEEP 0.01");
    let file = save(conn);
    for target in [Server::node(&[]), Server::up(&["--fixed"]), Server::up(&[])] {
        import(
            &[&file, &target.addr],
            0,
            &["Imported 22 keys", "1 function library", "1 had expired"],
        );
        assert!((4900..5300).contains(&target.conn().cmd("OBJECT IDLETIME idle").int()));
        assert_equal(conn, &mut target.conn());
        assert_eq!(target.conn().cmd("FCALL first 1 key"), Value::Int(7));
    }
}

#[test]
fn values_may_be_longer_than_a_request() {
    let (source, target) = (redis(&[]), Server::up(&["--proto-max-bulk-len", "1mb"]));
    let conn = &mut source.conn();
    collections(conn, 5000);
    conn.args(&[b"SET", b"string", &noise(3 << 20), b"EX", b"5000"]);
    conn.args(&[b"HSET", b"big:hash", b"long", &noise(2 << 20)]);
    run(conn, "SETRANGE zeros 2000000 x; EXPIRE big:zset 5000");
    import(&[&save(conn), &target.addr], 0, &["Imported 7 keys"]);
    assert_equal(conn, &mut target.conn());
}

#[test]
fn a_bad_file_changes_nothing() {
    let (source, target) = (redis(&[]), Server::node(&[]));
    fill(&mut source.conn());
    let path = save(&mut source.conn());
    let file = std::fs::read(&path).unwrap();
    let mut changed = file.clone();
    changed[file.windows(5).position(|bytes| bytes == b"hello").unwrap()] = b'j';
    for (bytes, why) in [
        (&changed[..], "checksum is wrong"),
        (&file[..file.len() / 2], "truncated"),
        (&file[..file.len() - 1], "truncated"),
        (b"", "truncated"),
        (b"\x1f\x8b\x08 compressed", "not an RDB file"),
        (b"REDIS0099\xff", "its format is REDIS0099"),
        (b"REDIS0010\x00\x03big\x81\x00\xff\xff\xff\xff\xff\xff\xffx", "in key \"big\""),
        (b"REDIS0010\x63\x03odd", "neither read nor skipped: 99"),
        (&[&file[..], b"something else"].concat(), "goes on after its end"),
    ] {
        std::fs::write(&path, bytes).unwrap();
        import(&[&path, &target.addr], 1, &[&path, why, "Nothing was imported"]);
        assert_eq!(target.conn().cmd("DBSIZE"), Value::Int(0));
    }
    import(&[&format!("{path}.none"), &target.addr], 1, &["cannot open"]);
    import(&[&path, &target.addr, "--follow"], 2, &["need a server"]);
    import(&[&path, &source.addr], 1, &["is not Larder"]);
}

/// No server at hand writes zipmaps, empty sets or the data of modules.
#[test]
fn old_formats_and_modules_come_through_a_pipe() {
    let file = b"REDIS0004\xf7\x01\x02\x02\x05\x01x\x00\x07\x01m\x01\x01\x09\x03abcd\x04abcdefgh\x00\x02\x01e\x00\
                 \xf3\x01abcd\x02\x01\x00\x00\x01n\x01v\xfd\xff\xff\xff\x7f\x09\x01h\x09\x01\x01f\x01\x02v..\xff\xff";
    let target = Server::node(&[]);
    let mut command = larder(&["import", "-", &target.addr, "--skip-unsupported"]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(file).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("3 skipped"),
        "{output:?}"
    );
    let conn = &mut target.conn();
    assert_eq!((conn.cmd("DBSIZE").int(), conn.cmd("HGET h f").text()), (1, "v".to_owned()));
    assert_eq!(conn.cmd("EXPIRETIME h").int(), i64::from(i32::MAX));
}

/// Old servers could save them, and all skip them.
#[test]
fn empty_collections_are_skipped_in_every_encoding() {
    let (ziplist, listpack) = (b"\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff", b"\x07\x07\0\0\0\0\0\xff");
    let (mut bytes, file) = (b"REDIS0011".to_vec(), tempfile::NamedTempFile::new().unwrap());
    for (kinds, value) in [
        (&[1, 2, 3, 4, 5, 14, 18][..], b"\0".to_vec()),
        (&[9], b"\x02\0\xff".to_vec()),
        (&[11], b"\x08\x02\0\0\0\0\0\0\0".to_vec()),
        (&[10, 12, 13], ziplist.to_vec()),
        (&[16, 17, 20], listpack.to_vec()),
        (&[14], [&b"\x02"[..], ziplist, ziplist].concat()),
        (&[18], [&b"\x01\x02"[..], listpack].concat()),
    ] {
        for kind in kinds {
            bytes.extend([b"\xfc\x01\0\0\0\0\x01\0\0", &[*kind, 1, b'e'][..], &value].concat());
        }
    }
    // An element as long as an empty listpack, after one.
    bytes.extend([&b"\x12\x01l\x02\x02"[..], listpack, b"\x01\x07element\xff", &[0; 8]].concat());
    std::fs::write(&file, bytes).unwrap();
    let target = Server::node(&[]);
    import(&[file.path().to_str().unwrap(), &target.addr], 0, &["Imported 1 key "]);
    assert_eq!(target.conn().cmd("TTL l").int(), -1);
    assert_eq!(target.conn().cmd("LPOP l").text(), "element");
}

#[test]
fn what_larder_cannot_hold_is_named() {
    let (source, target) = (redis(&["--databases", "32"]), Server::node(&[]));
    let conn = &mut source.conn();
    for (needed, lines) in [
        ("SET", "SELECT 20; SET odd v"),
        ("ARSET", "ARSET odd 5 a 12 1.5 longer-than-a-word; ARINSERT odd x"),
        ("VADD", "VADD odd VALUES 2 1 2 e"),
        ("XCFGSET", "XADD odd IDMP producer id * f v"),
    ] {
        if !has_command(conn, needed) {
            continue;
        }
        run(conn, &format!("FLUSHALL; SELECT 1; SET k v; SELECT 0; {lines}"));
        let (file, url) = (save(conn), url(&source));
        for args in [&[file.as_str(), &target.addr][..], &[&url, &target.addr, "--scan", "--merge"]]
        {
            import(args, 1, &["key \"odd\"", "--skip-unsupported"]);
            let texts = ["Skipped key \"odd\"", "Imported 1 key ", "1 skipped"];
            import(&[args, &["--skip-unsupported"]].concat(), 0, &texts);
            run(&mut target.conn(), "SELECT 1; RENAME k found; FLUSHALL");
        }
    }
}

#[test]
fn keys_of_the_target_are_neither_replaced_unasked_nor_evicted() {
    let (source, target) = (redis(&[]), Server::up(&["--nodes", "2", "--maxmemory", "4mb"]));
    let (from, to) = (&mut source.conn(), &mut target.conn());
    run(from, "SET both new");
    run(to, "SET both old; SET own kept");
    let file = save(from);
    import(&[&file, &target.nodes[0]], 1, &["address of a coordinator"]);
    import(&[&file, &target.addr], 1, &["is not empty", "--merge"]);
    assert_eq!(to.cmd("GET both").text(), "old");
    import(&[&file, &target.addr, "--merge"], 0, &["Imported 1 key "]);
    assert_eq!(to.cmd("GET both").text(), "new");

    from.args(&[b"SET", b"huge", &noise(5 << 20)]);
    from.args(&[b"SET", b"key", &noise(5000)]);
    let copies: String = (0..3000).map(|number| format!("; COPY key key:{number}")).collect();
    for lines in ["PING", &format!("DEL huge{copies}")] {
        run(from, lines);
        import(&[&save(from), &target.addr, "--merge"], 1, &["too little memory", "incomplete"]);
        assert_eq!(to.cmd("GET own").text(), "kept");
    }
    // Its own policy is back, so it makes room.
    run(to, "SETRANGE later 500000 x");
}
