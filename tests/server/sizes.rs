//! How much room files take on the disk, and in memory while they are read.

use super::*;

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
    let flags = "--dir data --appendonly yes --maxmemory 8mb --maxmemory-policy noeviction";
    let size = || site.path(LOG).metadata().unwrap().len();
    // The second process continues the log of the first.
    for numbers in [0..100, 100..3000] {
        let server = site.alone(flags);
        let mut conn = server.conn();
        for number in numbers {
            let key = format!("page:{number}");
            wait_for("room", LIMIT, || conn.args(&[b"SET", key.as_bytes(), &page(number)]) == ok());
        }
        stop(server);
    }
    assert!(size() < 3000 * 8000, "{}", size());
    let server = site.alone(flags);
    let mut conn = server.conn();
    conn.cmd("BGREWRITEAOF");
    wait_for("the rewrite", LIMIT, || conn.cmd("INFO").text().contains("aof_rewrites:1"));
    assert!(size() < 6 << 20, "{}", size());
    stop(server);
    let server = site.alone(flags);
    assert_eq!(server.conn().cmd("DBSIZE").int(), 3000);
    assert!(server.conn().cmd("GET page:7").text().as_bytes() == page(7));
}
