//! INFO compared with that of redis-server: the same fields, and correct values.

use super::Cluster;
use crate::tools::on_both;
use crate::util::{Server, Value, request, wait_for};
use std::collections::{BTreeMap, BTreeSet};

type Fields = BTreeMap<String, String>;

fn info(server: &Server, section: &str) -> Fields {
    let text = server.conn().cmd(&format!("INFO {section}")).text();
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn number(fields: &Fields, name: &str) -> i64 {
    let value = fields.get(name).unwrap_or_else(|| panic!("no {name} in {fields:?}"));
    value.parse().unwrap_or_else(|_| panic!("{name}:{value}"))
}

/// Causes activity of all kinds: calls, an error, keys with and without expiry.
fn use_it(server: &Server) {
    let mut conn = server.conn();
    for line in ["SET a 1", "SET b 1 EX 1000", "GET a", "GET nosuch", "INCR a", "SET c x", "INCR c"]
    {
        conn.cmd(line);
    }
}

#[test]
fn fields_of_redis_server() {
    let redis = Server::redis(&[]);
    use_it(&redis);
    let theirs = info(&redis, "everything");
    assert!(theirs.len() > 150, "{theirs:?}");
    on_both(|server| {
        use_it(server);
        let ours = info(server, "everything");
        let missing: BTreeSet<&str> =
            theirs.keys().filter(|name| !ours.contains_key(*name)).map(String::as_str).collect();
        assert!(missing.is_empty(), "{missing:?}");
        // Values have the same format.
        for (name, value) in &theirs {
            let Some(own) = ours.get(name) else { continue };
            let is_number = |text: &str| {
                text.trim_end_matches(['%', 'B', 'K', 'M', 'G']).parse::<f64>().is_ok()
            };
            if is_number(value) && name != "redis_build_id" {
                assert!(is_number(own), "{name}:{own} is no number; theirs is {value}");
            }
            // This came with Redis 7.4.
            let [value, own] = [value, own].map(|text| text.trim_end_matches(",subexpiry=0"));
            assert_eq!(
                value.matches('=').count(),
                own.matches('=').count(),
                "{name}:{own} is not like {value}"
            );
        }
        let program = std::fs::read_link(format!("/proc/{}/exe", server.pid())).unwrap();
        assert_eq!(ours["executable"], program.to_str().unwrap());
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
        assert!(((now & 0xff_ffff) - number(&ours, "lru_clock")).abs() < 60, "{ours:?}");
        assert_eq!((&*ours["process_supervised"], &*ours["config_file"]), ("no", ""));
        assert_eq!(ours["errorstat_ERR"], "count=1");
        assert_eq!(ours["total_error_replies"], "1");
        assert_eq!((&*ours["keyspace_hits"], &*ours["keyspace_misses"]), ("1", "1"));
    });
}

#[test]
fn memory_adds_up() {
    const KEYS: i64 = 1000;
    on_both(|server| {
        let empty = info(server, "memory");
        let startup = number(&empty, "used_memory_startup");
        assert!(startup > 0);
        for name in ["used_memory", "used_memory_overhead"] {
            assert_eq!(number(&empty, name), startup, "{name} of an empty cache");
        }
        assert_eq!(number(&empty, "used_memory_dataset"), 0);
        let mut conn = server.conn();
        let value = "x".repeat(100);
        for key in 0..KEYS {
            let expiry = if key % 2 == 0 { "" } else { " EX 1000" };
            assert_eq!(
                conn.cmd(&format!("SET key:{key:04} {value}{expiry}")),
                Value::Simple("OK".into())
            );
        }
        let full = info(server, "memory");
        let [used, overhead, dataset] =
            ["used_memory", "used_memory_overhead", "used_memory_dataset"]
                .map(|name| number(&full, name));
        assert_eq!(used, overhead + dataset);
        // 8 bytes for the key, 100 for the value, and the rounding of the cell's size.
        assert!((KEYS * 108..KEYS * 120).contains(&dataset), "{dataset}");
        // 16 bytes for the header, 16 for the expiry time of every other key, and the index.
        let of_keys = overhead - startup;
        assert!((KEYS * 26..KEYS * 40).contains(&of_keys), "{of_keys}");
        let percent =
            full["used_memory_dataset_perc"].trim_end_matches('%').parse::<f64>().unwrap();
        assert!((percent - 100.0 * dataset as f64 / (used - startup) as f64).abs() < 0.02);
        for (bytes, more, less) in [
            ("mem_fragmentation_bytes", "used_memory_rss", "allocator_allocated"),
            ("rss_overhead_bytes", "used_memory_rss", "allocator_resident"),
            ("allocator_frag_bytes", "allocator_active", "allocator_allocated"),
            ("allocator_rss_bytes", "allocator_resident", "allocator_active"),
        ] {
            let difference = number(&full, more) - number(&full, less);
            assert_eq!(number(&full, bytes), difference, "{bytes}: {full:?}");
        }
        let stats = conn.cmd("MEMORY STATS");
        for (name, field) in [
            ("startup.allocated", "used_memory_startup"),
            ("overhead.total", "used_memory_overhead"),
            ("dataset.bytes", "used_memory_dataset"),
        ] {
            assert_eq!(stats.field(name), Some(Value::Int(number(&full, field))), "{name}");
        }
    });
}

#[test]
fn buffers_of_clients() {
    on_both(|server| {
        let mut conn = server.conn();
        let half = &request(&[b"SET", b"k", &[b'x'; 50_000]])[..40_000];
        conn.send_raw(&[&request(&[b"PING"]), half].concat());
        assert_eq!(conn.read(), Value::Simple("PONG".into()));
        wait_for("half a request is seen", || {
            let fields = info(server, "everything");
            let least = number(&fields, "client_recent_max_input_buffer");
            least > 30_000 && number(&fields, "mem_clients_normal") >= least
        });
    });
}

#[test]
fn counters_of_clients_and_fields() {
    on_both(|server| {
        let [mut subscriber, mut watching, mut long, mut conn] = [(); 4].map(|()| server.conn());
        subscriber.cmd("SUBSCRIBE news");
        watching.cmd("WATCH a");
        conn.cmd("HSET h a 1 b 2");
        conn.cmd("HPEXPIRE h 1 FIELDS 1 a");
        conn.cmd("CONFIG SET client-query-buffer-limit 1mb");
        long.send_raw(&request(&[b"SET", b"k", &[b'x'; 3 << 20]])[..2 << 20]);
        wait_for("all are counted", || {
            let fields = info(server, "everything");
            [
                "pubsub_clients",
                "watching_clients",
                "expired_subkeys",
                "client_query_buffer_limit_disconnections",
            ]
            .iter()
            .all(|name| number(&fields, name) == 1)
        });
    });
}

#[test]
fn entries_that_are_moved_count_as_defragmented() {
    let cluster = Cluster::start(&[]);
    let mut conn = cluster.coordinator.conn();
    let value = [b'x'; 200];
    let keys: Vec<String> = (0..50_000).map(|key| key.to_string()).collect();
    // Seven of eight keys are deleted again, which leaves gaps everywhere.
    for batch in keys.chunks(1000) {
        let set = |key: &String| request(&[b"SET", key.as_bytes(), &value]);
        conn.send_raw(&batch.iter().flat_map(set).collect::<Vec<u8>>());
        batch.iter().for_each(|_| drop(conn.read()));
    }
    for batch in keys.chunks(8) {
        conn.cmd(&format!("DEL {}", batch[1..].join(" ")));
    }
    let hits = |server: &Server| number(&info(server, "stats"), "active_defrag_hits");
    wait_for("entries are moved together", || hits(&cluster.coordinator) > 0);
    wait_for("the coordinator's is the sum", || {
        cluster.nodes.iter().map(hits).sum::<i64>() == hits(&cluster.coordinator)
    });
}
