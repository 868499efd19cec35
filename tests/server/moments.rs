//! KEYS and DBSIZE see one moment.

use super::*;
use crate::cluster::load::Stop;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// With so many keys, KEYS needs many slices.
const STAYING: usize = 20_000;
/// The keys that each client renames over and over.
const MOVING: usize = 8;
const RENAMERS: usize = 3;

fn fill(conn: &mut Conn, count: usize) {
    for first in (0..count).step_by(1000) {
        let pairs = String::from_iter((first..first + 1000).map(|it| format!(" stays:{it} v")));
        assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
    }
}

fn names(conn: &mut Conn, pattern: &str) -> Vec<String> {
    conn.cmd(&format!("KEYS {pattern}")).items().iter().map(Value::text).collect()
}

/// Lists and counts the keys while clients at all servers rename some.
fn check(servers: &[Server]) {
    let conn = |number: usize| servers[number % servers.len()].conn();
    fill(&mut conn(0), STAYING);
    let name = |key: usize, step: u64| format!("{step}.moves.{key}");
    (0..RENAMERS * MOVING).for_each(|key| drop(conn(0).cmd(&format!("SET {} v", name(key, 0)))));
    let steps = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let stop = Stop::default();
        for number in 0..RENAMERS {
            let (mut conn, is_stopped, steps) = (conn(number), stop.flag(), &steps);
            scope.spawn(move || {
                for step in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
                    let rename =
                        |key| format!("RENAME {} {}", name(key, step), name(key, step + 1));
                    conn.send_all(&Vec::from_iter((number * MOVING..).take(MOVING).map(rename)));
                    (0..MOVING).for_each(|_| assert_eq!(conn.read(), ok()));
                    steps.fetch_add(1, Relaxed);
                }
            });
        }
        for round in (0..).take_while(|&round| round < 20 || steps.load(Relaxed) < 100) {
            let mut conn = conn(round);
            let found = names(&mut conn, "*.moves.*");
            let keys = BTreeSet::from_iter(found.iter().map(|name| name.rsplit('.').next()));
            assert_eq!([found.len(), keys.len()], [RENAMERS * MOVING; 2], "{found:?}");
            for _ in 0..20 {
                assert_eq!(conn.cmd("DBSIZE").int() as usize, STAYING + RENAMERS * MOVING);
            }
        }
        assert_eq!(names(&mut conn(0), "*").len(), STAYING + RENAMERS * MOVING);
    });
}

/// Lists the keys while they are flushed: a reply has all of them or none.
fn check_flushes(servers: &[Server]) {
    let [mut lister, mut flusher] = [0, servers.len() - 1].map(|at| servers[at].conn());
    for pause_ms in [0, 2, 10] {
        assert_eq!(flusher.cmd("FLUSHALL"), ok());
        fill(&mut flusher, STAYING);
        lister.send("KEYS *");
        std::thread::sleep(Duration::from_millis(pause_ms));
        assert_eq!(flusher.cmd("FLUSHALL"), ok());
        let count = lister.read().items().len();
        assert!([0, STAYING].contains(&count), "{count}");
    }
}

#[test]
fn on_a_lone_server() {
    let site = Site::new();
    let servers = [site.alone("--workers 2 --workers-min 2")];
    check(&servers);
    check_flushes(&servers);
}

#[test]
fn on_three_servers() {
    let site = Site::new();
    let servers = site.three("--backend-timeout-ms 10000");
    check(&servers);
    check_flushes(&servers);
}

#[test]
fn three_servers_write_during_keys() {
    let site = Site::new();
    let servers = site.three("--backend-timeout-ms 10000");
    let [mut lister, mut writer] = [0, 1].map(|at| servers[at].conn());
    // Matching these keys takes long.
    for number in 0..64 {
        let key = format!("{}{number}", "a".repeat(100_000));
        assert_eq!(writer.args(&[b"SET", key.as_bytes(), b"v"]), ok());
    }
    let is_passed = |doublings: u32| {
        lister.send(&format!("KEYS *{}c*", "[ab]".repeat(60 << doublings)));
        std::thread::sleep(Duration::from_millis(20));
        assert_eq!(writer.cmd("MSET a 1 b 1 c 1 d 1"), ok());
        let early = lister.try_read(Duration::from_millis(50));
        let is_passed = early.is_none();
        assert_eq!(early.unwrap_or_else(|| lister.read()), Value::Array(vec![]));
        is_passed
    };
    assert!((0..8).any(is_passed));
}
