//! A new primary evicts as the old one would have: old keys that were read a moment ago stay.

use super::*;

const POLICIES: [&str; 2] = ["allkeys-lru", "allkeys-lfu"];
/// The keys that are written first, and read later.
const HOT: usize = 1500;
const VALUE_BYTES: usize = 1000;

fn flags(policy: &str) -> String {
    format!("--maxmemory 12mb --compression no --maxmemory-policy {policy} --maxmemory-samples 20")
}

fn write(conn: &mut Conn, prefix: &str, numbers: std::ops::Range<usize>) {
    let value = "v".repeat(VALUE_BYTES);
    let requests = Vec::from_iter(numbers.map(|it| format!("SET {prefix}:{it} {value}")));
    for requests in requests.chunks(500) {
        conn.send_all(requests);
        requests.iter().for_each(|_| assert_eq!(conn.read(), ok()));
    }
}

fn hot_keys() -> String {
    (0..HOT).map(|it| format!(" hot:{it}")).collect()
}

/// Writes the hot keys, fills most of the cache with others, and reads the hot keys. Returns the number of the others.
fn prepare(conn: &mut Conn, servers: usize) -> usize {
    let others = 8500 * servers - HOT;
    write(conn, "hot", 0..HOT);
    // Times of last use are whole seconds.
    std::thread::sleep(Duration::from_millis(1100));
    write(conn, "cold", 0..others);
    std::thread::sleep(Duration::from_millis(2100));
    assert_eq!(conn.cmd(&format!("TOUCH{}", hot_keys())).int(), HOT as i64);
    // Nothing waits for the records of reads: a standby gets them within 0.1 s, and a log within a second.
    std::thread::sleep(Duration::from_millis(1500));
    others
}

/// Adds keys until about half of the others are evicted, and expects the hot keys to stay.
#[track_caller]
fn check(conn: &mut Conn, others: usize, policy: &str) {
    write(conn, "new", 0..others * 3 / 4);
    let cold: String = (0..others).map(|it| format!(" cold:{it}")).collect();
    let evicted = others - conn.cmd(&format!("EXISTS{cold}")).int() as usize;
    let kept = conn.cmd(&format!("EXISTS{}", hot_keys())).int() as usize;
    assert!(
        evicted > HOT && kept >= HOT * 99 / 100,
        "{policy}: {kept} hot keys stay, {evicted} others are evicted"
    );
}

#[test]
fn after_a_rolling_restart() {
    for policy in POLICIES {
        let site = Site::new();
        let mut servers = site.three(&flags(policy));
        let others = prepare(&mut servers[0].conn(), 3);
        // Each primary switches over to its standby, and back to a node that a full sync has filled.
        for number in 1..=3 {
            assert!(servers[number - 1].terminate().success());
            servers[number - 1] = site.machine(number, &flags(policy)).ready();
            site.wait_even(&[1, 2, 3]);
        }
        check(&mut servers[0].conn(), others, policy);
    }
}

#[test]
fn after_a_failover() {
    for policy in POLICIES {
        let site = Site::new();
        let mut servers = site.three(&flags(policy));
        let others = prepare(&mut servers[0].conn(), 3);
        servers[2].kill();
        check(&mut servers[0].conn(), others, policy);
    }
}

#[test]
fn after_a_restart_from_a_snapshot_or_a_log() {
    for (policy, has_log) in POLICIES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let site = Site::new();
        let flags = format!(
            "{} --dir 1 --appendonly {}",
            flags(policy),
            if has_log { "yes" } else { "no" }
        );
        let mut server = site.alone(&flags);
        let others = prepare(&mut server.conn(), 1);
        if has_log {
            server.kill();
        } else {
            stop(server);
        }
        let server = site.alone(&flags);
        if policy == "allkeys-lru" {
            let idle = ["hot:0", "cold:0"]
                .map(|key| server.conn().cmd(&format!("OBJECT IDLETIME {key}")).int());
            assert!(idle[0] + 2 <= idle[1], "{idle:?}");
        }
        check(&mut server.conn(), others, policy);
    }
}
