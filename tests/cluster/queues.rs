//! Queues under random faults, reproducible by a seed. Producers and consumers use all coordinators, while slots move
//! with their keys, and coordinators and nodes are killed, frozen and restarted. The same without moves over a fixed
//! list of nodes.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::queues` sets the duration, and repeats the same
//! faults.

use super::fixed_list::FixedList;
use super::harness::{Cluster, Member};
use super::history::Time;
use super::load::{Stop, from_environment};
use super::losses::ranges;
use super::queue_history::{Death, Fate, Missed, Pop, Push, Queues};
use crate::util::{Conn, Server, Value, ok, wait_for};
use larder::slot::slot_of;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Number of queues. Each node has some of them.
pub const QUEUES: usize = 16;
/// How long a consumer waits for an element, in seconds.
const WAIT: &str = "0.4";
/// Timeout for a reply.
const REPLY: Duration = Duration::from_millis(3000);
/// Minimum and maximum number of nodes.
const NODES: std::ops::RangeInclusive<usize> = 2..=4;

/// A producer or a consumer.
struct Client {
    coordinators: Vec<String>,
    conn: Option<Conn>,
    random: fastrand::Rng,
    elements: Arc<AtomicU64>,
    began: Instant,
    seen: Queues,
}

impl Client {
    fn now(&self) -> Time {
        self.began.elapsed().as_nanos() as Time
    }

    /// Sends a request to any coordinator. Returns the reply unless it is an error, and whether the request was
    /// executed.
    fn ask(&mut self, line: &str) -> (Option<Value>, Fate) {
        if self.conn.is_none() {
            let addr = self.random.choice(&self.coordinators).unwrap().clone();
            self.conn = Conn::try_tcp(&addr);
        }
        let Some(conn) = &mut self.conn else {
            std::thread::sleep(Duration::from_millis(20));
            return (None, Fate::Refused);
        };
        conn.send(line);
        match conn.try_read(REPLY) {
            Some(Value::Error(text)) => {
                // Another coordinator may work better.
                self.conn = None;
                std::thread::sleep(Duration::from_millis(5));
                let may_have_run = text.ends_with("may or may not have run");
                (None, if may_have_run { Fate::Unknown } else { Fate::Refused })
            }
            Some(reply) => (Some(reply), Fate::Done),
            None => {
                self.conn = None;
                (None, Fate::Unknown)
            }
        }
    }

    fn produce(&mut self) {
        let (queue, element) = (self.random.usize(..QUEUES), self.elements.fetch_add(1, Relaxed));
        let invoked = self.now();
        let command = if self.random.bool() { "LPUSH" } else { "RPUSH" };
        let (_, fate) = self.ask(&format!("{command} queue:{queue} {element}"));
        self.seen.pushes.push(Push { queue, element, invoked, fate });
        // Sometimes the consumers have nothing to do, or too much.
        let pause_ms = if self.random.u8(..50) == 0 { 100 } else { self.random.u64(..3) };
        std::thread::sleep(Duration::from_millis(pause_ms));
    }

    /// Waits for an element in any of four queues.
    fn consume(&mut self) {
        let queues = self.random.choose_multiple(0..QUEUES, 4);
        let command = if self.random.bool() { "BLPOP" } else { "BRPOP" };
        let names: Vec<String> = queues.iter().map(|queue| format!("queue:{queue}")).collect();
        let (reply, fate) = self.ask(&format!("{command} {} {WAIT}", names.join(" ")));
        let given = match reply {
            Some(Value::Array(items)) => {
                let name = items[0].text();
                let queue = name.strip_prefix("queue:").unwrap().parse().unwrap();
                Some((queue, number(&items[1])))
            }
            _ => None,
        };
        self.seen.pops.push(Pop { queues, ended: self.now(), given, moves: false, fate });
        if self.random.u8(..50) == 0 {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Moves an element to another list, and then removes it there, like a worker that must not lose it if it crashes.
    fn consume_safely(&mut self) {
        let queue = self.random.usize(..QUEUES);
        let moving = format!("BLMOVE queue:{queue} {{queue:{queue}}}:moved LEFT RIGHT {WAIT}");
        let (reply, fate) = self.ask(&moving);
        let element = reply.filter(|reply| matches!(reply, Value::Bulk(_)));
        let element = element.map(|element| number(&element));
        let (given, moved) = (element.map(|element| (queue, element)), self.now());
        self.seen.pops.push(Pop { queues: vec![queue], ended: moved, given, moves: true, fate });
        let Some(element) = element else { return };
        let (reply, _) = self.ask(&format!("LREM {{queue:{queue}}}:moved 0 {element}"));
        if let Some(removed) = reply.filter(|removed| *removed != Value::Int(1)) {
            assert_eq!(removed, Value::Int(0), "{element} was there more than once");
            self.seen.missed.push(Missed { queue, element, moved, missed: self.now() });
        }
    }
}

fn number(element: &Value) -> u64 {
    element.text().parse().unwrap()
}

/// Causes faults, one round at a time.
struct Faults {
    random: fastrand::Rng,
    cluster: Cluster,
    began: Instant,
    /// The number of nodes that the authority has given up, according to its log.
    given_up: usize,
}

impl Faults {
    fn say(&self, what: &str) {
        println!("{:9.3?} {what}", self.began.elapsed());
    }

    /// Returns the queues of a node. No slot may be moving.
    fn queues_of(node: &Member) -> HashSet<usize> {
        let mut conn = node.server.conn();
        let has = |queue: &usize| matches!(conn.cmd(&format!("LLEN queue:{queue}")), Value::Int(_));
        (0..QUEUES).filter(has).collect()
    }

    /// Returns the queues of the nodes that the authority has given up since the last call. On a busy machine this may
    /// happen to a healthy node.
    fn given_up_queues(&mut self) -> Vec<usize> {
        let logged = self.cluster.authority().server.stderr();
        let lost = logged.lines().filter(|line| line.contains("a node is lost"));
        let lost: Vec<&str> = lost.skip(self.given_up).collect();
        self.given_up += lost.len();
        let slot = |queue: &usize| slot_of(format!("queue:{queue}").as_bytes());
        (0..QUEUES).filter(|queue| lost.iter().any(|line| ranges(line).has(slot(queue)))).collect()
    }

    /// Causes one or more faults at the same time. Returns after all of them have been repaired.
    fn round(&mut self) -> Death {
        let began = self.began.elapsed().as_nanos() as Time;
        let nodes = self.cluster.nodes.len();
        let mut queues = HashSet::new();
        // A node joins or leaves, or neither.
        let change = self.random.u8(..3);
        let (joins, leaves) =
            (change == 0 && nodes < *NODES.end(), change == 1 && nodes > *NODES.start());
        let mut leaver = None;
        if joins {
            self.cluster.add_node();
            self.say(&format!("joins: {}", self.cluster.nodes[nodes].server.addr));
        } else if leaves {
            let node = self.cluster.nodes.remove(self.random.usize(..nodes));
            node.server.signal("TERM");
            self.say(&format!("leaves: {}", node.server.addr));
            leaver = Some(node);
        }
        let pause = Duration::from_millis(self.random.u64(..1500));
        std::thread::sleep(pause);
        if !(joins || leaves) && self.random.bool() {
            let number = self.random.usize(..nodes);
            let fault @ (is_killed, _) = draw(&mut self.random);
            // A node that freezes keeps its keys, unless it is given up.
            if is_killed {
                queues = Self::queues_of(&self.cluster.nodes[number]);
            }
            hurt(&mut self.cluster.nodes[number], fault, self.began);
        } else {
            let number = self.random.usize(..self.cluster.coordinators.len());
            let fault = draw(&mut self.random);
            queues.extend(self.given_up_queues());
            hurt(&mut self.cluster.coordinators[number], fault, self.began);
            if number == 0 && fault.0 {
                // After the restart its log begins again.
                self.given_up = 0;
            }
        }
        if let Some(mut node) = leaver {
            assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
            self.say("has left");
        }
        self.cluster.wait_settled(self.cluster.nodes.len());
        queues.extend(self.given_up_queues());
        self.say(&format!("settled; lost queues: {queues:?}"));
        let ended = self.began.elapsed().as_nanos() as Time;
        Death { queues, began, ended }
    }
}

/// Returns the remaining elements of lists, by queue.
fn left(addr: &str, name: impl Fn(usize) -> String) -> Vec<(usize, u64)> {
    let mut conn = Conn::tcp(addr);
    let mut list = |queue| {
        let (read, mut reply) = (format!("LRANGE {} 0 -1", name(queue)), Value::Null);
        // On a busy machine, a node may lose its lease for a moment.
        wait_for("the queue is served", || {
            reply = conn.cmd(&read);
            matches!(reply, Value::Array(_))
        });
        reply.items().iter().map(|element| (queue, number(element))).collect::<Vec<_>>()
    };
    (0..QUEUES).flat_map(&mut list).collect()
}

/// Chooses whether to kill or to freeze a server, and for how long.
fn draw(random: &mut fastrand::Rng) -> (bool, Duration) {
    (random.bool(), Duration::from_millis(random.u64(100..4000)))
}

/// Causes such a fault. The caller restarts a server that was killed.
fn interrupt(server: &mut Server, (is_killed, pause): (bool, Duration), began: Instant) {
    let what = if is_killed { "is killed" } else { "freezes" };
    println!("{:9.3?} {what} for {pause:?}: {}", began.elapsed(), server.addr);
    if is_killed {
        server.kill();
        std::thread::sleep(pause);
    } else {
        server.freeze();
        std::thread::sleep(pause);
        server.thaw();
    }
}

fn hurt(member: &mut Member, fault @ (is_killed, _): (bool, Duration), began: Instant) {
    interrupt(&mut member.server, fault, began);
    if is_killed {
        member.restart();
    }
}

#[test]
fn each_element_is_delivered_once_whatever_happens() {
    let cluster = Cluster::start_with(3, 1);
    let coordinators = cluster.coordinators.iter().map(|one| one.server.addr.clone()).collect();
    let (random, began) = (fastrand::Rng::with_seed(0), Instant::now());
    let mut faults = Faults { random, cluster, began, given_up: 0 };
    check(coordinators, began, |random| {
        faults.random = random;
        faults.round()
    });
}

#[test]
fn each_element_is_delivered_once_with_a_fixed_list() {
    let (mut list, start) = (FixedList::start(), Instant::now());
    let coordinators = list.coordinators.iter().map(|one| one.server.addr.clone()).collect();
    // A key beside each queue shows which node has it.
    let marker = |queue: usize| format!("{{queue:{queue}}}:marker");
    let mark_all = |list: &FixedList| {
        for mut conn in list.coordinators.iter().map(|one| one.server.conn()) {
            let mut mark = |queue| conn.cmd(&format!("SET {} x", marker(queue))) == ok();
            wait_for("all nodes are up", || (0..QUEUES).all(&mut mark));
        }
    };
    mark_all(&list);
    check(coordinators, start, |mut random| {
        std::thread::sleep(Duration::from_millis(random.u64(500..1500)));
        let (began, is_node) = (start.elapsed().as_nanos() as Time, random.bool());
        let servers = if is_node { &mut list.nodes[..] } else { &mut list.coordinators };
        let victim = random.choice(servers).unwrap();
        let (is_killed, pause) = draw(&mut random);
        let mut conn = victim.server.conn();
        // A node that freezes keeps its keys.
        let is_lost = |&queue: &usize| {
            is_node && is_killed && conn.cmd(&format!("EXISTS {}", marker(queue))).int() == 1
        };
        let queues = (0..QUEUES).filter(is_lost).collect();
        interrupt(&mut victim.server, (is_killed, pause), start);
        if is_killed {
            victim.restart();
        }
        mark_all(&list);
        Death { queues, began, ended: start.elapsed().as_nanos() as Time }
    });
}

/// Runs clients during faults, and on until enough elements are delivered. Returns what they have seen.
pub fn record(
    coordinators: &[String],
    began: Instant,
    seed: u64,
    faults: impl FnOnce() -> Vec<Death>,
) -> Queues {
    let (stop, elements) = (Stop::default(), Arc::default());
    let delivered = Arc::new(AtomicU64::new(0));
    let works: [fn(&mut Client); 3] = [Client::produce, Client::consume, Client::consume_safely];
    let clients: Vec<_> = [0, 0, 0, 1, 1, 1, 1, 2, 2, 2]
        .into_iter()
        .enumerate()
        .map(|(number, work)| {
            let mut client = Client {
                coordinators: coordinators.to_vec(),
                conn: None,
                random: fastrand::Rng::with_seed(seed ^ (number as u64 + 1) << 32),
                elements: Arc::clone(&elements),
                began,
                seen: Queues::default(),
            };
            let (stop, delivered) = (stop.flag(), delivered.clone());
            std::thread::spawn(move || {
                while !stop.load(Relaxed) {
                    works[work](&mut client);
                    let is_given = client.seen.pops.last().is_some_and(|pop| pop.given.is_some());
                    delivered.fetch_add(is_given.into(), Relaxed);
                }
                client.seen
            })
        })
        .collect();
    let deaths = faults();
    wait_for("the cluster delivers", || delivered.load(Relaxed) > 500);
    drop(stop);
    let mut seen = Queues::default();
    clients.into_iter().for_each(|client| seen.add(client.join().unwrap()));
    seen.left = left(&coordinators[0], |queue| format!("queue:{queue}"));
    seen.moved = left(&coordinators[0], |queue| format!("{{queue:{queue}}}:moved"));
    seen.deaths = deaths;
    seen
}

/// Runs clients during rounds of faults, and checks what they have seen. Each round returns the queues that it may have
/// destroyed. Times count from `began`.
fn check(coordinators: Vec<String>, began: Instant, mut round: impl FnMut(fastrand::Rng) -> Death) {
    let seed = from_environment("LARDER_HISTORY_SEED", 1);
    let seconds = from_environment("LARDER_HISTORY_SECONDS", 15);
    println!("LARDER_HISTORY_SEED={seed} LARDER_HISTORY_SECONDS={seconds}");
    let seen = record(&coordinators, began, seed, || {
        let (mut random, mut deaths) = (fastrand::Rng::with_seed(seed), Vec::new());
        while began.elapsed() < Duration::from_secs(seconds) {
            deaths.push(round(random.fork()));
        }
        deaths
    });

    let given = seen.pops.iter().filter(|pop| pop.given.is_some()).count();
    let open = seen.pops.iter().filter(|pop| pop.fate == Fate::Unknown).count();
    println!(
        "{} elements, {given} delivered, {} left, {open} requests without an answer",
        seen.pushes.len(),
        seen.left.len()
    );

    let wrong = seen.check();
    assert!(
        wrong.is_empty(),
        "LARDER_HISTORY_SEED={seed}: {} are wrong: {:#?}",
        wrong.len(),
        &wrong[..wrong.len().min(20)]
    );
}
