//! How much room files take on the disk, and in memory while they are read.

use super::*;
use crate::util::request;

const LOG: &str = "data/node-1/append.log";

/// Returns a page of 11 KB, of which all but a tenth is one of three templates.
fn page(number: u64) -> Vec<u8> {
    let [mut template, mut own] = [number % 3, number + 3].map(fastrand::Rng::with_seed);
    let letter = |at| if at % 1100 < 1000 { template.u8(b'a'..=b'z') } else { own.u8(b'a'..=b'z') };
    (0..11_000).map(letter).collect()
}

#[test]
fn a_log_of_pages_is_about_as_large_as_their_memory() {
    let site = Site::new();
    let flags = "--dir data --appendonly yes --maxmemory 16mb --maxmemory-policy noeviction";
    let size = || site.path(LOG).metadata().unwrap().len();
    // The second process continues the log of the first.
    for numbers in [0..100, 100..3000] {
        let server = site.alone(flags);
        let mut conn = server.conn();
        for number in numbers {
            let key = format!("page:{number}");
            wait_for("room", || conn.args(&[b"SET", key.as_bytes(), &page(number)]) == ok());
        }
        stop(server);
    }
    assert!(size() < 3000 * 8000, "{}", size());
    let server = site.alone(flags);
    let mut conn = server.conn();
    conn.cmd("BGREWRITEAOF");
    wait_for("the rewrite", || conn.cmd("INFO").text().contains("aof_rewrites:1"));
    assert!(size() < 6 << 20, "{}", size());
    stop(server);
    let server = site.alone(flags);
    assert_eq!(server.conn().cmd("DBSIZE").int(), 3000);
    assert!(server.conn().cmd("GET page:7").text().as_bytes() == page(7));
}

/// Runs a command that must fail with a text before it takes 90 MB. Its standard input is a pipe with the file `bad`.
#[track_caller]
fn assert_refused_early(site: &Site, line: &str, text: &str) {
    let script = format!("exec {} {line} < <(cat bad)", site.program);
    let mut command = larder_of("bash", &["-c", &script]);
    let (mut process, _lines) = Server::launch(command.current_dir(site.path("")));
    let peak_kb = || {
        let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).ok()?;
        status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()
    };
    wait_for("the end", || peak_kb().inspect(|&kb| assert!(kb < 90_000, "{line}: {kb}")).is_none());
    assert_eq!(process.wait_exit().code(), Some(1), "{line}");
    assert!(process.stderr().contains(text), "{line}: {}", process.stderr());
}

#[test]
fn a_damaged_length_takes_no_memory() {
    let site = Site::new();
    let server = site.alone("--dir data --appendonly yes");
    let addr = &server.addr;
    site.run(&format!("backup backup {addr}")).ok();
    let write = |name: &str, start: &[u8]| {
        fs::write(site.path(name), start).unwrap();
        fs::File::options()
            .write(true)
            .open(site.path(name))
            .unwrap()
            .set_len(160_000_000)
            .unwrap();
    };
    // These are the lengths of the first two frames.
    for at in [9, 30] {
        for (from, to, source) in [(LOG, "bad.log", "bad.log"), ("backup", "bad", "-")] {
            let mut start = fs::read(site.path(from)).unwrap();
            start[at + 3] = 9;
            write(to, &start);
            assert_refused_early(&site, &format!("restore --check {source}"), "damaged");
        }
    }
    for (start, text) in [
        (&b"*2\r\n$150000000\r\n"[..], "damaged at byte 0"),
        (b"*2\r\n$950000000\r\n", "ends within the command"),
        (b"REDIS0010\x00\x01k\x80\x09\x00\x00\x00", "damaged at byte 17"),
        (b"REDIS0010\x00\x01k\x80\x79\x00\x00\x00", "damaged at byte 17"),
    ] {
        write("bad", start);
        for source in ["bad", "-"] {
            assert_refused_early(&site, &format!("import {source} {addr}"), text);
        }
    }
}

#[test]
fn long_values_still_come_from_files_and_pipes() {
    let site = Site::new();
    let flags = "--dir data --appendonly yes --maxmemory 500mb";
    let server = site.alone(flags);
    let value = b"0123456789abcde\xff".repeat(35_000_000 / 16);
    let commands = [request(&[b"RPUSH", b"long", &value]), request(&[b"SET", b"next", b"1"])];
    fs::write(site.path("aof"), commands.concat()).unwrap();
    let check = |server: &Server| {
        assert!(server.conn().cmd("LINDEX long 0") == Value::Bulk(value.clone()));
        assert_eq!(server.conn().cmd("GET next").text(), "1");
    };
    let head = [&b"REDIS0010\x01\x04long\x01\x80"[..], &35_000_000u32.to_be_bytes()].concat();
    let mut rdb = [&head, &value, &b"\x00\x04next\x011\xff"[..]].concat();
    rdb.extend(crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&rdb).to_le_bytes());
    fs::write(site.path("rdb"), rdb).unwrap();
    for (name, source) in [("aof", "aof"), ("aof", "-"), ("rdb", "rdb"), ("rdb", "-")] {
        assert_eq!(server.conn().cmd("FLUSHALL"), ok());
        let mut command = site.command(&format!("import {source} {}", server.addr));
        run_within(&mut command, &fs::read(site.path(name)).unwrap(), EVENTUALLY).ok();
        check(&server);
    }
    stop(server);
    check(&site.alone(flags));
}

#[test]
fn a_start_from_an_append_only_file_stays_near_maxmemory() {
    let site = Site::new();
    let set =
        |number: u64, value: &[u8]| request(&[b"SET", format!("page:{number}").as_bytes(), value]);
    let write =
        |commands: Vec<Vec<u8>>| fs::write(site.path("appendonly.aof"), commands.concat()).unwrap();
    let flags = "--dir . --appendonly yes --maxmemory 8mb";
    // Such long values are not compressed.
    let long = vec![b'x'; 1 << 20];
    write((0..150).map(|number| set(number, &long)).collect());
    let line = format!("server --bind {} --port {PORT} {flags}", site.host(1));
    assert_refused_early(&site, &line, "maxmemory 8mb is full");

    // Flushed keys do not count, and the others fit once they are compressed.
    let flushed = (0..20).flat_map(|number| [set(number, &long), request(&[b"FLUSHDB"])]);
    let mut commands: Vec<_> = flushed.collect();
    commands.extend((0..1400).map(|number| set(number, &page(number))));
    commands.insert(41, request(&[b"PEXPIREAT", b"page:0", b"1000"]));
    commands.push(request(&[b"PERSIST", b"page:0"]));
    write(commands);
    let server = site.alone(flags);
    assert_eq!(server.conn().cmd("DBSIZE").int(), 1400);
    assert!(server.conn().cmd("GET page:0").text().as_bytes() == page(0));
}
