//! No read at a standby is stale, whatever happens to the machines. The clients count keys up, and share what they have
//! seen: a read must find at least the count that any client knew before it was sent.
//!
//! `LARDER_HISTORY_SECONDS=600 tests/run server::fresh_reads` repeats the faults for that long.

use super::clocks::{set_clock, site_with_clocks};
use super::local_reads::{places, places_in};
use super::*;
use crate::cluster::atomic::exec;
use crate::cluster::load::{Stop, seed_and_seconds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{JoinHandle, sleep};
use std::time::Instant;

/// The keys `a<n>` and `b<n>` are counted up together.
const PAIRS: usize = 24;
const REPLY: Duration = Duration::from_millis(700);
/// Leaves time for a write between its two reads.
const READ_BOTH: &str = "local first = redis.call('GET', KEYS[1]) for _ = 1, 2000 do end \
    return {first, redis.call('GET', KEYS[2])}";

#[derive(Default)]
struct Known {
    counts: [AtomicU64; PAIRS],
    /// The keys `e<n>` expire. These are the last one that was written, and the last one that a read has missed.
    written: AtomicU64,
    expired: AtomicU64,
    requests: AtomicU64,
}

impl Known {
    /// Sends one random request. Returns `None` if the connection is of no further use.
    fn step(&self, conn: &mut Conn, random: &mut fastrand::Rng, may_write: bool) -> Option<()> {
        let pair = random.usize(..PAIRS);
        let (least, expired) = (self.counts[pair].load(SeqCst), self.expired.load(SeqCst));
        let mut ask = |lines: &str| {
            let lines =
                Vec::from_iter(lines.split(';').map(|it| it.replace('@', &pair.to_string())));
            conn.send_all(&lines);
            lines.iter().map(|_| conn.try_read(REPLY)).collect::<Option<Vec<_>>>()?.pop()
        };
        let reply = match random.u8(..40) {
            0 if may_write => ask("MULTI;INCR a@;INCR b@;EXEC")?,
            0..16 => ask(["GET a@", "GET b@"][random.usize(..2)])?,
            16..21 => ask("MGET b@ a@")?,
            21 => ask("LCS a@ b@")?,
            22..24 => ask(&format!("EVAL_RO \"{READ_BOTH}\" 2 a@ b@"))?,
            24..28 => ask("MULTI;GET a@;GET b@;EXEC")?,
            28..32 => ask("EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 b@")?,
            choice => {
                let number = if choice % 2 == 0 { expired } else { self.written.load(SeqCst) };
                match ask(&format!("EXISTS e{number}"))? {
                    Value::Int(0) => _ = self.expired.fetch_max(number, SeqCst),
                    Value::Int(_) => assert!(number != expired, "e{number} is back"),
                    _ => {}
                }
                return Some(());
            }
        };
        let count = |value: &Value| match value {
            Value::Null => Some(0),
            Value::Bulk(text) if text.is_empty() => Some(0),
            Value::Int(count) => Some(*count as u64),
            Value::Bulk(_) => Some(value.text().parse().unwrap()),
            _ => None,
        };
        let counts: Vec<u64> = match &reply {
            Value::Array(values) => values.iter().map(count).collect::<Option<_>>()?,
            value => vec![count(value)?],
        };
        assert!(
            counts.iter().all(|it| *it >= least && *it == counts[0]),
            "{counts:?} of pair {pair} after {least}"
        );
        self.counts[pair].fetch_max(counts[0], SeqCst);
        self.requests.fetch_add(1, SeqCst);
        Some(())
    }

    /// Writes the next key that expires. A write with an unknown outcome may still arrive, so its key is never read.
    fn write_expiring(&self, conn: &mut Conn, next: &mut u64) -> Option<()> {
        if self.expired.load(SeqCst) == self.written.load(SeqCst) {
            *next += 1;
            conn.send(&format!("SET e{next} 1 PX 1500"));
            if conn.try_read(REPLY)? == ok() {
                self.written.store(*next, SeqCst);
            }
        }
        Some(())
    }
}

struct Clients {
    known: Arc<Known>,
    stop: Stop,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts two clients at each machine. One of them only reads, so it does not wait when its machine is cut off.
    fn start(site: &Site, seed: u64) -> Clients {
        let (known, stop) = (Arc::<Known>::default(), Stop::default());
        let start = |client: usize| {
            let (number, known, is_over): (_, _, Arc<AtomicBool>) =
                (client % 3 + 1, known.clone(), stop.flag());
            let (addr, door) = (site.addr(number), site.sides.get(number - 1).map(Side::door));
            std::thread::spawn(move || {
                door.inspect(|door| enter(door));
                let (mut random, mut conn, mut next) =
                    (fastrand::Rng::with_seed(seed + client as u64), None, 0);
                while !is_over.load(SeqCst) {
                    sleep(Duration::from_micros(500));
                    conn = conn.or_else(|| Conn::try_tcp(&addr)).and_then(|mut conn| {
                        if client == 0 {
                            known.write_expiring(&mut conn, &mut next)?;
                        }
                        known.step(&mut conn, &mut random, client < 3).map(|()| conn)
                    });
                }
            })
        };
        Clients { threads: (0..6).map(start).collect(), known, stop }
    }

    /// Waits until the standbys of all servers answer reads again.
    fn advance(&self, site: &Site) {
        let at_standbys = |number| {
            site.visit(number);
            // A server closes all connections when Sentinel names another one as the master.
            wait_ok(|| {
                let mut conn = Conn::tcp(&site.addr(number));
                conn.send("INFO larder");
                let info = conn.try_read(EVENTUALLY).ok_or("no reply to INFO")?;
                Ok(places_in(&info.text())[2])
            })
        };
        let before = [1, 2, 3].map(|number| (number, at_standbys(number)));
        wait_for("reads at all standbys", || {
            assert!(!self.threads.iter().any(JoinHandle::is_finished), "a client has failed");
            before.iter().all(|&(number, count)| at_standbys(number) > count + 100)
        });
        site.visit(1);
    }

    fn check(self) {
        drop(self.stop);
        self.threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert!(self.known.expired.load(SeqCst) > 0 && self.known.requests.load(SeqCst) > 1000);
    }
}

/// Has each of the faults happen to a random machine, and waits for the recovery in between.
fn history(site: &Site, standbys: usize, faults: &[&str]) {
    let (seed, seconds) = seed_and_seconds(0);
    let flags = format!("--replicas {standbys} --protected-mode no");
    let (mut servers, mut random) = (site.three(&flags), fastrand::Rng::with_seed(seed));
    let (clients, end) =
        (Clients::start(site, seed), Instant::now() + Duration::from_secs(seconds));
    let rounds = faults.iter().cycle().zip(0..);
    for (&fault, _) in rounds.take_while(|(_, round)| *round < faults.len() || Instant::now() < end)
    {
        clients.advance(site);
        let (number, pause) = (random.usize(1..=3), Duration::from_millis(random.u64(2500..3500)));
        let (server, other) = (&mut servers[number - 1], (number + random.usize(..2)) % 3 + 1);
        println!("{fault} {number}, seed {seed}");
        match fault {
            "kill" | "restart" => {
                if fault == "kill" {
                    server.kill()
                } else {
                    assert!(server.terminate().success())
                }
                sleep(pause / 2);
                *server = site.machine(number, &flags).ready();
            }
            // Its primary is replaced, and its standbys are dropped.
            "freeze" => {
                server.freeze();
                sleep(pause);
                server.thaw();
            }
            "switch over" => {
                let primary =
                    site.status(1)["standbys"]["pairs"][standbys * (number - 1)]["owner"].clone();
                site.run(&format!(
                    "cluster failover {} {}",
                    primary.as_str().unwrap(),
                    site.addr(other)
                ))
                .ok();
            }
            "move slots" => {
                let mut fourth = site.machine(4, &flags).ready();
                site.wait_even_with(&[1, 2, 3, 4], standbys);
                site.run(&format!("cluster leave @4 {}", site.addr(number))).ok();
                assert!(fourth.wait_exit().success());
                fs::remove_dir_all(site.path("4")).unwrap();
            }
            "step the clock" => {
                for ahead_s in [3600, -3600, 0] {
                    set_clock(site, number, ahead_s);
                    sleep(pause / 2);
                }
            }
            cut => {
                let others = [number % 3 + 1, (number + 1) % 3 + 1];
                let links = match cut {
                    "cut one way" => vec![(number, other)],
                    "deafen" => others.map(|it| (it, number)).into(),
                    _ => others.map(|it| (number, it)).into(),
                };
                links.iter().for_each(|&(from, to)| site.set_dropped(from, to, true));
                sleep(pause);
                links.iter().for_each(|&(from, to)| site.set_dropped(from, to, false));
            }
        }
        site.visit(1);
        site.wait_even_with(&[1, 2, 3], standbys);
    }
    clients.advance(site);
    clients.check();
}

#[test]
fn a_script_that_reads_at_several_standbys_sees_one_moment() {
    let site = Site::new();
    let servers = site.three("--replicas 2 --colocate-auto no --workers 2 --workers-min 2");
    let (mut conn, mut writer, stop) = (servers[0].conn(), servers[1].conn(), Stop::default());
    let is_over = stop.flag();
    let writing = std::thread::spawn(move || {
        while !is_over.load(SeqCst) {
            exec(&mut writer, "INCR a;INCR b;INCR c");
            sleep(Duration::from_millis(fastrand::u64(..30)));
        }
    });
    let slow = READ_BOTH.replace("2000", "100000");
    // The three keys are on three nodes.
    for keys in ["a b", "b c", "c a"] {
        let before = places(&mut conn)[2];
        wait_for("scripts at standbys", || {
            for _ in 0..50 {
                let counts = conn.cmd(&format!("EVAL_RO \"{slow}\" 2 {keys}"));
                assert_eq!(counts.items()[0], counts.items()[1], "{keys}");
            }
            places(&mut conn)[2] > before + 20
        });
    }
    drop(stop);
    writing.join().unwrap();
}

const FAULTS: [&str; 6] =
    ["kill", "step the clock", "freeze", "switch over", "move slots", "restart"];

#[test]
fn with_one_standby() {
    history(&site_with_clocks([0; 4]), 1, &FAULTS);
}

#[test]
fn with_two_standbys() {
    history(&site_with_clocks([0; 4]), 2, &FAULTS);
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn while_machines_are_cut_off() {
    for standbys in [1, 2] {
        history(&Site::with_network(), standbys, &["cut one way", "deafen", "silence"]);
    }
}
