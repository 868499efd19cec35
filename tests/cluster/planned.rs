//! A history with planned changes only: nodes join, leave, and change their shares, also at the same time. Nothing may be
//! lost. Small and big values of all types are written meanwhile, and compared with those of a redis-server that gets
//! the same writes.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7` works as in `faults`, and makes the big values ten times as big.

use super::harness::{Cluster, Member, cluster_command};
use super::load::{KEYS, Load, Stop, Target, from_environment};
use super::losses::Losses;
use crate::export::contents::{assert_same, fill, run_all};
use crate::util::{Conn, Server, Value, ok, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Number of small values of each type, for each writer.
const SMALL: usize = 8;

/// Each type, the command for its length, one that adds the element `#`, and one that removes it as the oldest.
const TYPES: [[&str; 4]; 6] = [
    ["string", "STRLEN", "APPEND @ #", "APPEND @ -#"],
    ["list", "LLEN", "RPUSH @ element:#", "LPOP @"],
    ["set", "SCARD", "SADD @ element:#", "SREM @ element:#"],
    ["hash", "HLEN", "HINCRBY @ element:# #", "HDEL @ element:#"],
    ["zset", "ZCARD", "ZINCRBY @ # element:#", "ZPOPMIN @"],
    ["stream", "XLEN", "XADD @ #-1 field element:#", "XDEL @ #-1"],
];

/// The only client that writes some keys of one database.
struct Writer {
    conn: Conn,
    oracle: Conn,
    /// The prefixes of its keys, with their oldest and their newest element. The first has the big values.
    prefixes: Vec<(String, usize, usize)>,
}

impl Writer {
    fn new(servers: [&Server; 2], db: usize, elements: usize) -> Self {
        let prefix = |n| (format!("{db}:{n}"), 1, if n == 0 { elements } else { 3 });
        let prefixes: Vec<_> = (0..=SMALL).map(prefix).collect();
        let [conn, oracle] = servers.map(|server| {
            let mut conn = server.conn();
            assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
            prefixes.iter().for_each(|(prefix, _, newest)| fill(&mut conn, prefix, *newest));
            let deadline = |[kind, ..]: [&str; 4]| format!("PEXPIREAT {db}:0:{kind} 4102444800123");
            run_all(&mut conn, TYPES.into_iter().map(deadline));
            run_all(&mut conn, (0..200).map(|n| format!("SET idle:{n} {n}")));
            conn
        });
        Writer { conn, oracle, prefixes }
    }

    /// Returns the number of writes.
    fn run(mut self, mut random: fastrand::Rng, stop: &AtomicBool) -> usize {
        let mut writes = 0;
        while writes <= 100 || !stop.load(Relaxed) {
            let at = if random.bool() { 0 } else { random.usize(1..=SMALL) };
            let (prefix, oldest, newest) = &mut self.prefixes[at];
            let adds = oldest > newest || random.bool();
            let (prefix, element) = (prefix.clone(), if adds { *newest + 1 } else { *oldest });
            *(if adds { newest } else { oldest }) += 1;
            for [kind, length, add, remove] in TYPES {
                let key = format!("{prefix}:{kind}");
                let line = if adds { add } else { remove }.replace('@', &key);
                self.write(&line.replace('#', &element.to_string()), &format!("{length} {key}"));
                writes += 1;
            }
        }
        writes
    }

    /// Executes a write once. On a busy machine it may fail; the length then tells whether it has taken effect.
    fn write(&mut self, line: &str, length: &str) {
        let [before, expected, after] = [length, line, length].map(|line| self.oracle.cmd(line));
        wait_for(line, || {
            let (reply, mut now) = (self.conn.cmd(line), Value::Null);
            wait_for(length, || {
                now = self.conn.cmd(length);
                matches!(now, Value::Int(_))
            });
            let has_failed = matches!(reply, Value::Error(_));
            assert!(has_failed || reply == expected, "{line}: {reply:?} instead of {expected:?}");
            assert!(
                now == after || has_failed && now == before,
                "{length}: {now:?} instead of {after:?}"
            );
            now == after
        });
    }
}

/// Prints the logs if the test fails.
struct Changes {
    cluster: Cluster,
    gone: Vec<Member>,
    random: fastrand::Rng,
}

impl Changes {
    /// Replaces the oldest node, and changes the share of another one.
    fn round(&mut self) {
        let Changes { cluster, gone, random } = self;
        let addr = cluster.authority().server.addr.clone();
        let rebalance = |nodes| cluster_command(&["rebalance", &addr, "--nodes", nodes]);
        let join = cluster.authority().control.clone();
        cluster.nodes.push(cluster.home.node(&[&join], &["--maxmemory", "1gb"]));
        if random.bool() {
            rebalance("3");
        }
        let resize = format!("CONFIG SET maxmemory {}mb", random.u32(600..3000));
        assert_eq!(cluster.nodes[1].server.conn().cmd(&resize), ok());
        std::thread::sleep(Duration::from_millis(random.u64(..1500)));
        gone.push(cluster.nodes.remove(0));
        let leaver = &mut gone.last_mut().unwrap().server;
        if random.bool() {
            leaver.signal("TERM");
        } else {
            cluster_command(&["leave", &leaver.addr, &addr]);
        }
        assert!(leaver.wait_exit().success());
        rebalance("2");
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        let all = self.cluster.coordinators.iter().chain(&self.gone).chain(&self.cluster.nodes);
        for Member { server, .. } in all.filter(|_| std::thread::panicking()) {
            println!("--- {}\n{}", server.addr, server.stderr());
        }
    }
}

#[test]
fn planned_changes_lose_nothing() {
    let seed = from_environment("LARDER_HISTORY_SEED", 1);
    let seconds = from_environment("LARDER_HISTORY_SECONDS", 0);
    println!("LARDER_HISTORY_SEED={seed} LARDER_HISTORY_SECONDS={seconds}");
    let (cluster, oracle) = (Cluster::start_with(2, 1), Server::redis(&[]));
    assert_eq!(cluster.conn().cmd("CONFIG SET maxmemory 1gb"), ok());
    let mut changes = Changes { cluster, gone: Vec::new(), random: fastrand::Rng::with_seed(seed) };
    let (stop, elements) = (Stop::default(), if seconds == 0 { 20_000 } else { 200_000 });
    let coordinators = [0, 1].map(|at| &changes.cluster.coordinators[at].server);
    let writers = [0, 1].map(|db| Writer::new([coordinators[db], &oracle], db, elements));
    let writers = writers.map(|writer| {
        let (random, stop) = (changes.random.fork(), stop.flag());
        std::thread::spawn(move || writer.run(random, &stop))
    });
    let load = Load::start(&coordinators.map(|one| Target::Coordinator(one.addr.clone())), seed);
    let end = Instant::now() + Duration::from_secs(seconds);
    // After two rounds, every key has moved.
    while (changes.gone.len() < 2 || Instant::now() < end)
        && !writers.iter().any(|one| one.is_finished())
    {
        changes.round();
    }
    drop(stop);
    let (done, writes) = (load.stop(), writers.map(|writer| writer.join().unwrap()));
    println!("{} rounds, {writes:?} writes", changes.gone.len());

    done.check(seed, &Losses::default());
    run_all(&mut changes.cluster.conn(), (0..KEYS).map(|key| format!("DEL key:{key}")));
    assert_same(&changes.cluster.authority().server, &oracle);
}
