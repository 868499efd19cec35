//! Strings and integers around each boundary of each encoding, in both directions.

use super::contents::assert_equal;
use super::{import, redis, run, save};
use crate::util::{Conn, Server, Value, larder, noise};

/// Where lengths take another byte: in RDB files, listpacks, their back-lengths after heads of 2 or 5 bytes, and the
/// nodes of lists.
const LENGTHS: [usize; 9] = [2, 21, 64, 126, 254, 4096, 8192, 16_379, 16_384];
/// The lengths for which servers disagree.
const DISPUTED: [usize; 2] = [16_378, 2_097_146];

fn around(boundaries: &[usize]) -> impl Iterator<Item = usize> {
    boundaries.iter().flat_map(|boundary| boundary - 2..=boundary + 2)
}

/// Stores each element in every type, between others.
fn fill(conn: &mut Conn, elements: impl Iterator<Item = Vec<u8>>) {
    for (number, element) in elements.enumerate() {
        for line in [
            "SET string @",
            "RPUSH list first @ last",
            "SADD set 1 @ 2",
            "HSET hash a @ b last",
            "ZADD zset 1 first 2 @ 3 last",
            "XADD stream 1-1 a @ b last",
            "XADD stream 1-2 @ value b last",
        ] {
            let mut words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let key = [words[1], number.to_string().as_bytes()].concat();
            words[1] = &key;
            words.iter_mut().filter(|word| **word == b"@").for_each(|word| *word = &element);
            assert!(!matches!(conn.args(&words), Value::Error(_)), "{line}");
        }
    }
}

/// Starts a server that packs all collections.
fn packing() -> Server {
    let server = redis(&["--sanitize-dump-payload", "yes", "--stream-node-max-bytes", "0"]);
    for kind in ["hash", "zset", "set"] {
        // Redis 7.0 lacks the last.
        server.conn().cmd(&format!("CONFIG SET {kind}-max-listpack-value 3000000"));
    }
    server
}

/// Exports with these flags, and loads the file.
fn export(server: &Server, flags: &[&str]) -> Result<Server, String> {
    let folder = tempfile::tempdir().unwrap();
    let output = larder(&["export", &server.addr])
        .arg(folder.path().join("dump.rdb"))
        .args(flags)
        .output()
        .unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(redis(&["--dir", folder.path().to_str().unwrap(), "--sanitize-dump-payload", "yes"]))
}

#[test]
fn every_size_arrives_and_returns() {
    let (source, target) = (packing(), Server::node(&[]));
    let from = &mut source.conn();
    let strings = around(&LENGTHS).filter(|len| !DISPUTED.contains(len)).map(noise);
    let powers = [7, 8, 12, 15, 16, 23, 31, 32, 63].map(|bits| 1i128 << bits);
    let integers = powers.into_iter().flat_map(|power| [power - 1, power, -power, -power - 1]);
    fill(from, strings.chain(integers.map(|integer| integer.to_string().into())));
    import(&[&save(from), &target.addr], 0, &["Imported"]);
    assert_equal(from, &mut target.conn());
    assert_equal(from, &mut export(&target, &[]).unwrap().conn());
}

#[test]
fn a_stream_that_servers_disagree_on_is_written_for_one_of_them() {
    let source = packing();
    let from = &mut source.conn();
    fill(from, DISPUTED.into_iter().chain([DISPUTED[1] - 1, DISPUTED[1] + 1]).map(noise));
    run(from, "CONFIG SET rdbcompression no");
    let Value::Bulk(payload) = from.cmd("DUMP stream0") else { panic!("no payload") };
    let end = [&noise(DISPUTED[0])[DISPUTED[0] - 8..], b"\0"].concat();
    let format = if payload.windows(end.len()).any(|bytes| bytes == end) { "old" } else { "new" };
    for target in [Server::node(&[]), Server::up(&[])] {
        let to = &mut target.conn();
        import(&[&save(from), &target.addr], 0, &["Imported 24 keys"]);
        assert_equal(from, to);
        let refusal = export(&target, &[]).err().unwrap();
        assert!(
            refusal.contains("the stream \"stream") && refusal.contains("--stream-format"),
            "{refusal}"
        );
        assert_equal(from, &mut export(&target, &["--stream-format", format]).unwrap().conn());
        run(to, &format!("CONFIG SET export-stream-format {format}"));
        let Value::Bulk(payload) = to.cmd("DUMP stream1") else { panic!("no payload") };
        assert_eq!(from.args(&[b"RESTORE", b"stream1", b"0", &payload, b"REPLACE"]).text(), "OK");
        assert_equal(from, &mut export(&target, &[]).unwrap().conn());
    }
}
