//! A write evicts about as much as it needs, whatever owns memory besides the entries.

use super::types::{info, run};
use super::*;

const LIMIT_BYTES: u64 = 6 << 20;
const POLICIES: [&str; 7] = [
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

/// What a cache is full of.
struct Content {
    /// Runs first.
    setup: &'static str,
    /// The commands for a key. `@` is the key, `#` its number, and `%` a random word of 100 bytes.
    write: &'static str,
}

const WITHOUT_INDEX: [Content; 12] = [
    Content { setup: "PING", write: "SET @ %%" },
    Content { setup: "PING", write: "SET @ %%%%%%%%%%%%%%%%%%%%%%%%%%%%%%" },
    Content { setup: "PING", write: "HSET @ a % b % c %" },
    Content { setup: "PING", write: "HSET @ a % b %; HEXPIRE @ 9000 FIELDS 1 a" },
    Content { setup: "PING", write: "RPUSH @ % % %" },
    Content { setup: "PING", write: "SADD @ % % %" },
    Content { setup: "PING", write: "ZADD @ 1 % 2 %" },
    Content { setup: "PING", write: "XADD @ * f %; XGROUP CREATE @ g 0 MKSTREAM" },
    Content { setup: "PING", write: r#"JSON.SET @ $ '{"a":"%","b":"%"}'"# },
    Content { setup: "PING", write: "BF.RESERVE @ 0.01 200" },
    Content { setup: "CLIENT TRACKING ON NOLOOP", write: "SET @ %%; EXPIRE @ 9000; STRLEN @" },
    Content { setup: "FT.CREATE i PREFIX 1 none SCHEMA g TAG", write: "HSET @ g %%" },
];

const WITH_INDEX: [Content; 6] = [
    Content { setup: "FT.CREATE i SCHEMA g TAG n NUMERIC", write: "HSET @ g g# n #" },
    Content { setup: "FT.CREATE i SCHEMA t TEXT", write: "HSET @ t %,%,%" },
    Content { setup: "FT.CREATE i SCHEMA p GEO", write: "HSET @ p 13.#,52.# rest %" },
    Content {
        setup: "FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 50 DISTANCE_METRIC L2",
        write: "HSET @ v %%",
    },
    Content {
        setup: "FT.CREATE i ON JSON SCHEMA $.g AS g TAG $.n AS n NUMERIC",
        write: r#"JSON.SET @ $ '{"g":"%","n":#}'"#,
    },
    // The index cannot use these keys, and remembers why.
    Content { setup: "FT.CREATE i SCHEMA n NUMERIC", write: "HSET @ n %" },
];

struct Cache<'a> {
    content: &'a Content,
    writer: Conn,
    /// The writer may get invalidations, so another connection asks.
    reader: Conn,
    random: fastrand::Rng,
    written: usize,
}

impl Cache<'_> {
    fn write_some(&mut self) {
        let mut lines = Vec::new();
        for number in self.written..self.written + 200 {
            let all = match self.content.write {
                write if write.contains("; EXPIRE") => write.to_owned(),
                write => format!("{write}; EXPIRE @ 9000"),
            };
            let all = all.replace('@', &format!("k{number}")).replace('#', &number.to_string());
            let mut letter = || self.random.lowercase();
            let expanded = all.chars().map(|it| match it {
                '%' => (0..100).map(|_| letter()).collect(),
                _ => it.to_string(),
            });
            lines.extend(String::from_iter(expanded).split("; ").map(str::to_owned));
        }
        self.written += 200;
        self.writer.send_all(&lines);
        for line in &lines {
            let reply = self.writer.read();
            assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        }
    }

    /// Returns the number of keys, once the index has caught up and memory is within the limit.
    fn keys(&mut self) -> u64 {
        self.reader.cmd("FT.SEARCH i * LIMIT 0 0 TIMEOUT 0");
        wait_for("the limit", || info(&mut self.reader, "used_memory") <= LIMIT_BYTES);
        run(&mut self.reader, "DBSIZE").int() as u64
    }

    fn fill(&mut self) -> u64 {
        let evicted = info(&mut self.reader, "evicted_keys");
        while info(&mut self.reader, "evicted_keys") == evicted {
            self.write_some();
        }
        self.keys()
    }
}

fn evicts_at_most_twice_the_need(content: &Content, seed: u64) {
    let server = Server::lone(&["--maxmemory", &LIMIT_BYTES.to_string(), "--compression", "no"]);
    let random = fastrand::Rng::with_seed(seed);
    let mut cache =
        Cache { content, writer: server.conn(), reader: server.conn(), random, written: 0 };
    run(&mut cache.writer, content.setup);
    for policy in POLICIES {
        let case = format!("{policy}, {}, {}", content.setup, content.write);
        run(&mut cache.reader, &format!("CONFIG SET maxmemory-policy {policy}"));
        let full = cache.fill();
        // Further keys of the same size replace about as many.
        for _ in 0..5 {
            cache.write_some();
            let keys = run(&mut cache.reader, "DBSIZE").int() as u64;
            assert!(keys + 400 >= full * 95 / 100, "{case}: {keys} of {full} keys");
        }
        let (before, need) = (cache.keys(), cache.random.u64(LIMIT_BYTES / 16..LIMIT_BYTES / 6));
        assert_eq!(cache.reader.args(&[b"SET", b"large", &random_bytes(need as usize)]), ok());
        let evicted = before + 1 - cache.keys();
        assert!(
            evicted * LIMIT_BYTES / before <= 2 * need,
            "{case}: {need} bytes have evicted {evicted} of {before} keys"
        );
        run(&mut cache.reader, "DEL large");
    }
}

#[test]
fn with_any_type_and_policy() {
    WITHOUT_INDEX.iter().zip(0..).for_each(|(it, seed)| evicts_at_most_twice_the_need(it, seed));
}

#[test]
fn with_any_index_and_policy() {
    WITH_INDEX.iter().zip(0..).for_each(|(it, seed)| evicts_at_most_twice_the_need(it, seed));
}
