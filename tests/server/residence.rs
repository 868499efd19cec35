//! Resident memory and the page cache, which both count towards the limit of a container.

use super::types::{info, run};
use super::*;
use crate::limits::resident;
use crate::util::request;

const LIMIT_BYTES: u64 = 128 << 20;

/// Values of one shape. They grow side by side, so that their allocations are mixed.
struct Shape {
    /// Adds an element: `@` is the key, `#` a number, and `%` random bytes.
    add: &'static str,
    elements: usize,
    element_bytes: usize,
}

const SHAPES: [Shape; 10] = [
    Shape { add: "HSET @ # %", elements: 300, element_bytes: 200 },
    Shape { add: "SET @ %", elements: 1, element_bytes: 20_000 },
    Shape { add: "RPUSH @ %", elements: 200, element_bytes: 300 },
    Shape { add: "SET @ %", elements: 1, element_bytes: 5000 },
    Shape { add: "SADD @ %", elements: 200, element_bytes: 300 },
    Shape { add: "SET @ %", elements: 1, element_bytes: 100_000 },
    Shape { add: "ZADD @ # %", elements: 150, element_bytes: 400 },
    Shape { add: "SET @ %", elements: 1, element_bytes: 600 },
    Shape { add: "XADD @ * f %", elements: 100, element_bytes: 500 },
    Shape { add: "SET @ %", elements: 1, element_bytes: 40_000 },
];

impl Shape {
    fn keys_in(&self, bytes: u64) -> usize {
        bytes as usize / (self.elements * self.element_bytes)
    }

    fn write(&self, conn: &mut Conn, keys: &[String]) {
        let mut value = random_bytes(self.element_bytes);
        for element in 0..self.elements {
            let number = element.to_string();
            value[..number.len()].copy_from_slice(number.as_bytes());
            for keys in keys.chunks(100) {
                let encode = |key: &String| {
                    request(&Vec::from_iter(self.add.split(' ').map(|word| match word {
                        "@" => key.as_bytes(),
                        "#" => number.as_bytes(),
                        "%" => &value,
                        _ => word.as_bytes(),
                    })))
                };
                conn.send_raw(&Vec::from_iter(keys.iter().map(encode)).concat());
                keys.iter().for_each(|_| assert!(!matches!(conn.read(), Value::Error(_))));
            }
        }
    }
}

#[test]
fn memory_settles_near_the_limit_when_one_shape_gives_way_to_another() {
    let server = Server::lone(&[
        "--maxmemory",
        &LIMIT_BYTES.to_string(),
        "--compression",
        "no",
        "--maxmemory-policy",
        "allkeys-lru",
    ]);
    let conn = &mut server.conn();
    let (idle, mut survivors) = (resident(&server), Vec::<String>::new());
    for (at, shape) in SHAPES.iter().enumerate() {
        let keys = 0..shape.keys_in(LIMIT_BYTES * 3 / 4);
        let keys = Vec::from_iter(keys.map(|number| format!("{at}:{number}")));
        // One in eight of the earlier values is still used, and would keep its neighbours' pages resident.
        let digests =
            Vec::from_iter(survivors.iter().take(20).map(|it| run(conn, &format!("DUMP {it}"))));
        conn.cmd(&format!("TOUCH none {}", survivors.join(" ")));
        shape.write(conn, &keys);
        // The rest of the earlier values is displaced.
        conn.cmd(&format!("TOUCH none {}", survivors.join(" ")));
        shape.write(conn, &Vec::from_iter(keys.iter().step_by(6).map(|key| format!("{key}+"))));
        println!("{}: {} MB", shape.add, (resident(&server) - idle) >> 20);
        wait_ok(|| match resident(&server) - idle {
            bytes if bytes <= LIMIT_BYTES * 5 / 4 + (15 << 20) => Ok(()),
            bytes => Err(format!("{}: {} MB", shape.add, bytes >> 20)),
        });
        for (key, digest) in survivors.iter().zip(digests) {
            let now = run(conn, &format!("DUMP {key}"));
            assert!(now == digest || now == Value::Null, "{key} has changed");
        }
        survivors = keys.into_iter().step_by(8).collect();
    }
    assert!(info(conn, "used_memory") > LIMIT_BYTES * 3 / 4);
}

/// Returns how many bytes of the files below a directory are in the page cache.
fn cached_bytes(directory: &std::path::Path) -> u64 {
    let mut find = Command::new("find");
    find.arg(directory).args("-type f -exec fincore -bno RES {} +".split(' '));
    let sizes = String::from_utf8(find.output().unwrap().stdout).unwrap();
    sizes.split_whitespace().map(|size| size.parse::<u64>().unwrap()).sum()
}

#[test]
fn files_do_not_stay_in_the_page_cache() {
    // The temporary directory may be in memory.
    let (site, disk) =
        (Site::on_disk(), tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    let flags = format!("--dir {} --maxmemory 200mb --appendonly yes", disk.path().display());
    fs::write(disk.path().join("probe"), random_bytes(1 << 20)).unwrap();
    assert_eq!(cached_bytes(disk.path()), 1 << 20);
    let assert_uncached = |after: &str| {
        let cached = cached_bytes(disk.path());
        assert!(cached < 15 << 20, "{} MB after {after}", cached >> 20);
    };
    let server = site.alone(&flags);
    let conn = &mut server.conn();
    for number in 0..600 {
        conn.args(&[b"SET", number.to_string().as_bytes(), &random_bytes(100_000)]);
    }
    for _ in 0..2 {
        run(conn, "SET last 1");
        run(conn, "WAITAOF 1 0 0");
    }
    assert_uncached("writes");
    run(conn, "SAVE");
    assert_uncached("a snapshot");
    stop(server);
    let server = site.alone(&flags);
    assert_eq!(run(&mut server.conn(), "DBSIZE").int(), 601);
    assert_uncached("a restart");
    let conn = &mut server.conn();
    run(conn, "CONFIG SET maxdisk 200mb");
    run(conn, "CONFIG SET maxmemory 10mb");
    wait_for("the disk tier", || info(conn, "used_memory") <= 10 << 20);
    (0..600).for_each(|number| assert_ne!(conn.cmd(&format!("GET {number}")), Value::Null));
    assert_uncached("reads of cold values");
}
