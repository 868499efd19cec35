//! Clients that run transactions in every way, and record them: appends to lists, for [`anomalies`], and transfers, whose
//! total must stay 0. They share a few keys for a round. So lists stay short, and a lost key spoils only one total.

use super::anomalies::{self, Key, Op, Outcome, Txn, may_be_lost};
use crate::cluster::history::{Loss, Time, now};
use crate::cluster::load::{KEYS, List, Stop};
use crate::cluster::partition::enter;
use crate::util::{Conn, Value, ok, wait_for};
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

/// The slots of a round, and its number of commits.
const TAGS: usize = 6;
const ROUND: usize = 200;
/// After this time without a reply, a client takes another connection.
const REPLY: Duration = Duration::from_millis(2500);
const AFTER_ERROR: Duration = Duration::from_millis(10);

/// Takes pairs of a key and an element, which is 0 for a read.
const APPEND: &str = "local r = {} for i = 1, #ARGV, 2 do r[#r + 1] = ARGV[i + 1] == '0' and \
    redis.call('LRANGE', ARGV[i], 0, -1) or redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end return r";
const TRANSFER: &str = "local a, b = redis.call('GET', KEYS[1]) or 0, redis.call('GET', ARGV[1]) or 0 \
    redis.call('SET', KEYS[1], a - ARGV[2]) return redis.call('SET', ARGV[1], b + ARGV[2])";

/// A kind of transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    Plain,
    Exec,
    Declared,
    Undeclared,
    WatchedTransfer,
    ScriptedTransfer,
    /// Turns a unit of an account into an element of a purse.
    Withdrawal,
    /// LMOVE between purses.
    Payment,
    Audit,
}

pub const ALL: &[Way] = &[
    Way::Plain,
    Way::Exec,
    Way::Declared,
    Way::Undeclared,
    Way::WatchedTransfer,
    Way::ScriptedTransfer,
    Way::Withdrawal,
    Way::Payment,
    Way::Audit,
];

#[derive(Clone, Copy, Debug)]
struct Round {
    keys: [Key; TAGS],
    began: Time,
}

fn name(kind: &str, Key { tag, round }: Key) -> String {
    if tag < KEYS {
        format!("{{key:{tag}}}:{kind}:{round}")
    } else {
        format!("tx:{kind}:{tag}:{round}")
    }
}

fn number(value: &Value) -> i64 {
    match value {
        Value::Null => 0,
        Value::Int(number) => *number,
        other => other.text().parse().unwrap(),
    }
}

/// What all clients have done.
#[derive(Default)]
pub struct Record {
    /// Keys have a prefix in place of a hash tag.
    has_prefix: bool,
    rounds: Vec<Round>,
    history: Vec<Txn>,
    /// The totals that were not 0.
    imbalances: Vec<(Round, Time, i64)>,
    commits: BTreeMap<Way, usize>,
    /// By their text without digits.
    errors: BTreeMap<String, usize>,
}

impl Record {
    fn current_round(&mut self, seed: u64) -> Round {
        let round = self.rounds.len();
        if self.commits.values().sum::<usize>() >= round * ROUND {
            let tags = fastrand::Rng::with_seed(seed ^ round as u64).choose_multiple(0..KEYS, TAGS);
            let keys = std::array::from_fn(|at| Key {
                tag: tags[at] + usize::from(self.has_prefix) * KEYS,
                round,
            });
            self.rounds.push(Round { keys, began: now() });
        }
        *self.rounds.last().unwrap()
    }

    /// Returns the time and the description of an anomaly that these losses do not explain.
    pub fn anomaly(&self, losses: &[Loss]) -> Option<(Time, String)> {
        println!(
            "commits: {:?}\nerrors: {:#?}\n{} losses",
            self.commits,
            self.errors,
            losses.len()
        );
        let is_about_slots =
            |text: &String| text.contains("CROSSSLOT") || text.contains("non local");
        assert!(!self.errors.keys().any(is_about_slots));
        let imbalance = self.imbalances.iter().find(|(round, ended, _)| {
            !round.keys.iter().any(|key| may_be_lost(losses, key.tag, round.began, *ended))
        });
        let imbalance = imbalance
            .map(|(round, at, total)| (*at, format!("a total of {total} at {at} in {round:?}")));
        anomalies::find(&self.history, losses).or(imbalance)
    }
}

/// The coordinators of a client, and its side of a partition.
pub type Place = (List, Option<Arc<File>>);

/// Running clients.
pub struct Workload {
    record: Arc<Mutex<Record>>,
    clients: Vec<(JoinHandle<()>, Arc<AtomicUsize>)>,
    ways: &'static [Way],
    stop: Stop,
}

impl Workload {
    pub fn start(places: Vec<Place>, ways: &'static [Way], seed: u64) -> Workload {
        Self::start_with(Record::default(), places, ways, seed)
    }

    /// Starts clients whose keys begin with `tx:` and their kind. No loss can be excused for these.
    pub fn start_with_prefix(places: Vec<Place>, seed: u64) -> Workload {
        Self::start_with(Record { has_prefix: true, ..Record::default() }, places, ALL, seed)
    }

    fn start_with(record: Record, places: Vec<Place>, ways: &'static [Way], seed: u64) -> Workload {
        let (record, stop) = (Arc::new(Mutex::new(record)), Stop::default());
        let mut random = fastrand::Rng::with_seed(seed);
        let start = |(doors, side): Place| {
            let mut client =
                Client { doors, conn: None, random: random.fork(), record: record.clone() };
            let commits = Arc::new(AtomicUsize::new(0));
            let (stop, count) = (stop.flag(), commits.clone());
            let thread = std::thread::spawn(move || {
                side.iter().for_each(|door| enter(door));
                while !stop.load(Relaxed) {
                    let round = client.record.lock().unwrap().current_round(seed);
                    let way = ways[client.random.usize(..ways.len())];
                    if client.transact(way, round).is_ok() {
                        *client.record.lock().unwrap().commits.entry(way).or_default() += 1;
                        count.fetch_add(1, Relaxed);
                    }
                }
            });
            (thread, commits)
        };
        let clients = places.into_iter().map(start).collect();
        Workload { record, clients, ways, stop }
    }

    /// Returns the number of commits of each client.
    pub fn commits(&self) -> Vec<usize> {
        self.clients.iter().map(|(_, commits)| commits.load(Relaxed)).collect()
    }

    /// Waits until every client has committed this many further transactions.
    pub fn advance(&self, count: usize) {
        let before = self.commits();
        wait_for("every client commits", || {
            self.commits().iter().zip(&before).all(|(now, before)| now - before >= count)
        });
    }

    /// Stops the clients, reads all their keys once more, and checks that no lock is left.
    pub fn finish(self, doors: List) -> Record {
        self.advance(5);
        wait_for("every way commits", || {
            self.record.lock().unwrap().commits.len() == self.ways.len()
        });
        drop(self.stop);
        self.clients.into_iter().for_each(|(thread, _)| thread.join().unwrap());
        let rounds = self.record.lock().unwrap().rounds.clone();
        let random = fastrand::Rng::with_seed(0);
        let mut client = Client { doors, conn: None, random, record: self.record.clone() };
        for round in rounds {
            let reads = round.keys.map(|key| Op::Read(key, Vec::new()));
            wait_for("the keys can be read", || {
                client.on_lists(Way::Exec, reads.to_vec()).is_ok() && client.audit(round).is_ok()
            });
        }
        wait_for("all slots can be locked", || client.exec(vec!["FLUSHALL".into()]).is_ok());
        std::mem::take(&mut *self.record.lock().unwrap())
    }
}

struct Client {
    doors: List,
    conn: Option<Conn>,
    random: fastrand::Rng,
    record: Arc<Mutex<Record>>,
}

impl Client {
    fn transact(&mut self, way: Way, mut round: Round) -> Result<(), Outcome> {
        self.random.shuffle(&mut round.keys);
        let [from, to] = [0, 1].map(|at| name("account", round.keys[at]));
        let [giver, taker] = [0, 1].map(|at| name("purse", round.keys[at]));
        let amount = self.random.i64(1..1000);
        match way {
            Way::Plain | Way::Exec | Way::Declared | Way::Undeclared => {
                let count = if way == Way::Plain { 1 } else { self.random.usize(2..6) };
                let ops = (0..count).map(|_| self.draw(round)).collect();
                self.on_lists(way, ops)
            }
            Way::WatchedTransfer => {
                self.ask(&[format!("WATCH {from} {to}")])?;
                let less = number(&self.ask(&[format!("GET {from}")])?) - amount;
                let more = number(&self.ask(&[format!("GET {to}")])?) + amount;
                self.exec(vec![format!("SET {from} {less}"), format!("SET {to} {more}")]).map(drop)
            }
            Way::ScriptedTransfer => {
                self.ask(&[format!("EVAL \"{TRANSFER}\" 1 {from} {to} {amount}")]).map(drop)
            }
            Way::Withdrawal => {
                self.exec(vec![format!("DECR {from}"), format!("RPUSH {taker} coin")]).map(drop)
            }
            Way::Payment => self.ask(&[format!("LMOVE {giver} {taker} LEFT RIGHT")]).map(drop),
            Way::Audit => self.audit(round),
        }
    }

    fn draw(&mut self, round: Round) -> Op {
        static ELEMENT: AtomicU32 = AtomicU32::new(1);
        let key = round.keys[self.random.usize(..TAGS)];
        match self.random.u8(..10) {
            0..5 => Op::Append(key, ELEMENT.fetch_add(1, Relaxed)),
            5..9 => Op::Read(key, Vec::new()),
            // The last appends of a round must be read before a later loss excuses them.
            _ => {
                let earlier = key.round.saturating_sub(self.random.usize(1..4));
                let keys = self.record.lock().unwrap().rounds[earlier].keys;
                Op::Read(keys[self.random.usize(..TAGS)], Vec::new())
            }
        }
    }

    fn on_lists(&mut self, way: Way, mut ops: Vec<Op>) -> Result<(), Outcome> {
        let pairs = ops.iter().map(|op| match op {
            Op::Append(key, element) => (name("list", *key), *element),
            Op::Read(key, _) => (name("list", *key), 0),
        });
        let lines = pairs.clone().map(|(key, element)| match element {
            0 => format!("LRANGE {key} 0 -1"),
            _ => format!("RPUSH {key} {element}"),
        });
        let (lines, invoked): (Vec<String>, _) = (lines.collect(), now());
        let replies = match way {
            Way::Plain => self.ask(&lines).map(|reply| vec![reply]),
            Way::Exec => self.exec(lines),
            _ => {
                let count = if way == Way::Declared { ops.len() } else { self.random.usize(..2) };
                let mut words: Vec<_> = pairs.clone().take(count).map(|(key, _)| key).collect();
                words.extend(pairs.map(|(key, element)| format!("{key} {element}")));
                // Scripts are routed by what they have needed before, so some must be new.
                let variant = if self.random.bool() { 0 } else { invoked >> 27 };
                let line = format!("EVAL \"{APPEND} -- {variant}\" {count} {}", words.join(" "));
                self.ask(&[line]).map(|reply| reply.items().to_vec())
            }
        };
        let (ended, outcome) =
            (now(), replies.as_ref().err().copied().unwrap_or(Outcome::Committed));
        for (at, op) in ops.iter_mut().enumerate() {
            if let (Op::Read(_, list), Ok(replies)) = (op, &replies) {
                list.extend(replies[at].items().iter().map(|element| number(element) as u32));
            }
        }
        self.record.lock().unwrap().history.push(Txn { ops, invoked, ended, outcome });
        replies.map(drop)
    }

    fn audit(&mut self, round: Round) -> Result<(), Outcome> {
        let lines = round.keys.map(|key| {
            [format!("GET {}", name("account", key)), format!("LLEN {}", name("purse", key))]
        });
        let total: i64 = self.exec(lines.concat())?.iter().map(number).sum();
        if total != 0 {
            self.record.lock().unwrap().imbalances.push((round, now(), total));
        }
        Ok(())
    }

    fn exec(&mut self, mut lines: Vec<String>) -> Result<Vec<Value>, Outcome> {
        // If MULTI failed, pipelined commands would be executed one by one.
        assert_eq!(self.ask(&["MULTI".into()]).map_err(|_| Outcome::Refused)?, ok());
        lines.push("EXEC".into());
        let Value::Array(replies) = self.ask(&lines)? else { return Err(Outcome::Refused) };
        match replies.iter().find(|reply| matches!(reply, Value::Error(_))) {
            Some(error) => Err(self.fail(&format!("within EXEC: {error:?}"), Outcome::Failed)),
            None => Ok(replies),
        }
    }

    /// Sends a pipeline, and returns its last reply.
    fn ask(&mut self, lines: &[String]) -> Result<Value, Outcome> {
        if self.conn.is_none() {
            sleep(AFTER_ERROR);
            let addr = self.random.choice(&*self.doors.lock().unwrap()).cloned();
            self.conn = addr.and_then(|addr| Conn::try_tcp(&addr));
        }
        let Some(conn) = &mut self.conn else { return Err(Outcome::Refused) };
        lines.iter().for_each(|line| conn.send(line));
        match lines.iter().try_fold(Value::Null, |_, _| conn.try_read(REPLY)) {
            None => Err(self.fail("no reply", Outcome::Unanswered)),
            Some(Value::Error(text)) => {
                let refusals = ["nothing was executed", "EXECABORT", "CLUSTERDOWN", "TRYAGAIN"];
                let is_refused = refusals.iter().any(|words| text.contains(words))
                    && !text.contains("may or may not");
                Err(self.fail(&text, if is_refused { Outcome::Refused } else { Outcome::Failed }))
            }
            Some(reply) => Ok(reply),
        }
    }

    fn fail(&mut self, error: &str, outcome: Outcome) -> Outcome {
        self.conn = None;
        let kind = error.replace(|letter: char| letter.is_ascii_digit(), "");
        *self.record.lock().unwrap().errors.entry(kind).or_default() += 1;
        outcome
    }
}
