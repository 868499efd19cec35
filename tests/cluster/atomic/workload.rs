//! Clients that run transactions in every way, and record them: appends to lists, for [`anomalies`], and transfers, whose
//! total must stay 0. They share a few keys for a round. So lists stay short, and a lost key spoils only one total.

use super::anomalies::{self, Key, Op, Outcome, Txn, may_be_lost};
use crate::cluster::history::{Loss, Time, now};
use crate::cluster::load::{KEYS, List, Stop};
use crate::cluster::partition::enter;
use crate::util::{Conn, Value, ok, wait_for};
use std::collections::{BTreeMap, VecDeque};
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
/// The most transactions of a pipeline.
const DEPTH_MAX: usize = 40;
const AFTER_ERROR: Duration = Duration::from_millis(10);

/// Takes pairs of a key and an element, which is 0 for a read.
const APPEND: &str = "local r = {} for i = 1, #ARGV, 2 do r[#r + 1] = ARGV[i + 1] == '0' and \
    redis.call('LRANGE', ARGV[i], 0, -1) or redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end return r";
/// The same for declared keys, with only the elements as arguments. Its text proves that it uses no other keys.
const CONFINED: &str = "local r = {} for i = 1, #KEYS do r[i] = ARGV[i] == '0' and \
    redis.call('LRANGE', KEYS[i], 0, -1) or redis.call('RPUSH', KEYS[i], ARGV[i]) end return r";
const TRANSFER: &str = "local a, b = redis.call('GET', KEYS[1]) or 0, redis.call('GET', ARGV[1]) or 0 \
    redis.call('SET', KEYS[1], a - ARGV[2]) return redis.call('SET', ARGV[1], b + ARGV[2])";

/// A kind of transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    Plain,
    Exec,
    Declared,
    Undeclared,
    Confined,
    /// Many of the ways above, and payments, without waiting for each reply.
    Pipeline,
    /// A pipeline of commands and MULTI blocks, none of which needs locks.
    PlainPipeline,
    /// Such a pipeline that only reads.
    ReadPipeline,
    /// Sets one key in each slot of the round, with a total of 0, or deletes them all.
    Mset,
    /// Reads or counts those keys.
    Mget,
    WatchedTransfer,
    ScriptedTransfer,
    /// Turns a unit of an account into an element of a purse.
    Withdrawal,
    /// LMOVE between purses.
    Payment,
    /// BLMOVE between purses, which may have to wait for an element.
    AwaitedPayment,
    Audit,
}

pub const ALL: &[Way] = &[
    Way::Plain,
    Way::Exec,
    Way::Declared,
    Way::Undeclared,
    Way::Confined,
    Way::Pipeline,
    Way::PlainPipeline,
    Way::ReadPipeline,
    Way::Mset,
    Way::Mget,
    Way::WatchedTransfer,
    Way::ScriptedTransfer,
    Way::Withdrawal,
    Way::Payment,
    Way::AwaitedPayment,
    Way::Audit,
];

/// The ways that take no exclusive locks, so that nothing but numbers and checks orders them.
pub const UNLOCKED: &[Way] =
    &[Way::Plain, Way::Exec, Way::PlainPipeline, Way::ReadPipeline, Way::Mset, Way::Mget];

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

fn shares(round: Round) -> String {
    round.keys.map(|key| name("share", key)).join(" ")
}

fn number(value: &Value) -> i64 {
    match value {
        Value::Null => 0,
        Value::Int(number) => *number,
        other => other.text().parse().unwrap(),
    }
}

/// A transaction on lists, or a payment without `ops`.
struct Request {
    way: Way,
    ops: Vec<Op>,
    /// Without MULTI and EXEC.
    lines: Vec<String>,
    invoked: Time,
}

impl Request {
    fn finish(mut self, replies: &Result<Vec<Value>, Outcome>, ahead: usize) -> Txn {
        for (at, op) in self.ops.iter_mut().enumerate() {
            if let (Op::Read(_, list), Ok(replies)) = (op, replies) {
                list.extend(replies[at].items().iter().map(|element| number(element) as u32));
            }
        }
        let outcome = replies.as_ref().err().copied().unwrap_or(Outcome::Committed);
        Txn { ops: self.ops, invoked: self.invoked, ended: now(), outcome, ahead }
    }

    fn as_sent(&self) -> Vec<String> {
        match self.way {
            Way::Exec => [&["MULTI".into()], &self.lines[..], &["EXEC".into()]].concat(),
            _ => self.lines.clone(),
        }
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
    /// The transactions that have committed within pipelines.
    pipelined: usize,
    /// By their text without digits.
    errors: BTreeMap<String, usize>,
}

impl Record {
    fn current_round(&mut self, seed: u64) -> Round {
        let round = self.rounds.len();
        if self.commits.values().sum::<usize>() + self.pipelined >= round * ROUND {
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
            Way::Plain | Way::Exec | Way::Declared | Way::Undeclared | Way::Confined => {
                let ops = self.draw_all(way, round);
                self.on_lists(way, ops)
            }
            Way::Pipeline | Way::PlainPipeline | Way::ReadPipeline => self.pipeline(way, round),
            Way::Mset if amount % 8 == 0 => self.ask(&[format!("DEL {}", shares(round))]).map(drop),
            Way::Mset => {
                let share = |at| if at == 0 { amount * (1 - TAGS as i64) } else { amount };
                let pair = |(at, key)| format!(" {} {}", name("share", key), share(at));
                let pairs: String = round.keys.into_iter().enumerate().map(pair).collect();
                self.ask(&[format!("MSET{pairs}")]).map(drop)
            }
            Way::Mget if amount % 4 == 0 => {
                let count = self.ask(&[format!("EXISTS {}", shares(round))])?.int();
                self.note_total(round, count % TAGS as i64);
                Ok(())
            }
            Way::Mget => {
                let values = self.ask(&[format!("MGET {}", shares(round))])?;
                self.note_total(round, values.items().iter().map(number).sum());
                Ok(())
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
            Way::AwaitedPayment => {
                self.ask(&[format!("BLMOVE {giver} {taker} LEFT RIGHT 0.01")]).map(drop)
            }
            Way::Audit => self.audit(round),
        }
    }

    fn draw_all(&mut self, way: Way, round: Round) -> Vec<Op> {
        let count = match way {
            Way::Plain => 1,
            Way::Confined => self.random.usize(1..3),
            _ => self.random.usize(2..6),
        };
        (0..count).map(|_| self.draw(round)).collect()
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

    fn request(&mut self, way: Way, ops: Vec<Op>) -> Request {
        let pairs = ops.iter().map(|op| match op {
            Op::Append(key, element) => (name("list", *key), *element),
            Op::Read(key, _) => (name("list", *key), 0),
        });
        let (keys, invoked) = (Vec::from_iter(pairs.clone().map(|(key, _)| key)), now());
        let lines = match way {
            Way::Plain | Way::Exec => Vec::from_iter(pairs.map(|(key, element)| match element {
                0 => format!("LRANGE {key} 0 -1"),
                _ => format!("RPUSH {key} {element}"),
            })),
            Way::Confined => {
                let elements: String = pairs.map(|(_, element)| format!(" {element}")).collect();
                vec![format!("EVAL \"{CONFINED}\" {} {}{elements}", keys.len(), keys.join(" "))]
            }
            _ => {
                let count = if way == Way::Declared { ops.len() } else { self.random.usize(..2) };
                let mut words = keys[..count].to_vec();
                words.extend(pairs.map(|(key, element)| format!("{key} {element}")));
                // Scripts are routed by what they have needed before, so some must be new.
                let variant = if self.random.bool() { 0 } else { invoked >> 27 };
                vec![format!("EVAL \"{APPEND} -- {way:?} {variant}\" {count} {}", words.join(" "))]
            }
        };
        Request { way, ops, lines, invoked }
    }

    fn on_lists(&mut self, way: Way, ops: Vec<Op>) -> Result<(), Outcome> {
        let request = self.request(way, ops);
        let replies = match way {
            Way::Exec => self.exec(request.lines.clone()),
            _ => self.ask(&request.lines).and_then(|reply| self.replies(way, Some(reply))),
        };
        self.record.lock().unwrap().history.push(request.finish(&replies, 0));
        replies.map(drop)
    }

    fn draw_pipelined(&mut self, kind: Way, mut round: Round) -> Request {
        if kind != Way::Pipeline {
            let way = if self.random.u8(..5) == 0 { Way::Exec } else { Way::Plain };
            let as_read = |op| match op {
                Op::Append(key, _) if kind == Way::ReadPipeline => Op::Read(key, Vec::new()),
                op => op,
            };
            let ops = self.draw_all(way, round).into_iter().map(as_read).collect();
            return self.request(way, ops);
        }
        let ways = [Way::Plain, Way::Exec, Way::Declared, Way::Confined, Way::Payment];
        // Such a script makes the connection wait.
        let way =
            if self.random.u8(..30) == 0 { Way::Undeclared } else { ways[self.random.usize(..5)] };
        if way != Way::Payment {
            let ops = self.draw_all(way, round);
            return self.request(way, ops);
        }
        self.random.shuffle(&mut round.keys);
        let [giver, taker] = [0, 1].map(|at| name("purse", round.keys[at]));
        let lines = vec![format!("LMOVE {giver} {taker} LEFT RIGHT")];
        Request { way, ops: Vec::new(), lines, invoked: now() }
    }

    /// Sends some requests at once, and a further one after each reply, as a library does whose threads share a connection.
    fn pipeline(&mut self, kind: Way, round: Round) -> Result<(), Outcome> {
        self.ask(&["PING".into()]).map_err(|_| Outcome::Refused)?;
        let (mut conn, mut unsent) = (self.conn.take().unwrap(), self.random.usize(2..=DEPTH_MAX));
        let (depth, mut sent) = (self.random.usize(2..=unsent), VecDeque::new());
        let (mut done, mut is_open) = (Vec::<Txn>::new(), true);
        loop {
            let count = if is_open { unsent.min(depth - sent.len()) } else { 0 };
            let new = Vec::from_iter((0..count).map(|_| self.draw_pipelined(kind, round)));
            conn.send_all(&Vec::from_iter(new.iter().flat_map(Request::as_sent)));
            unsent -= count;
            sent.extend(new);
            let Some(request) = sent.pop_front() else { break };
            let lines = 0..if is_open { request.as_sent().len() } else { 0 };
            let all: Option<Vec<_>> = lines.map(|_| conn.try_read(REPLY)).collect();
            let mut all = all.unwrap_or_default();
            is_open &= !all.is_empty();
            // Otherwise the queued commands would have been executed one by one.
            assert!(
                request.way != Way::Exec || all.first().is_none_or(|it| *it == ok()),
                "{all:?}"
            );
            let replies = self.replies(request.way, all.pop());
            done.push(request.finish(&replies, done.len()));
        }
        self.conn = is_open.then_some(conn);
        let mut record = self.record.lock().unwrap();
        let commits = done.iter().filter(|txn| txn.outcome == Outcome::Committed).count();
        record.pipelined += commits;
        record.history.extend(done);
        if commits > 0 { Ok(()) } else { Err(Outcome::Failed) }
    }

    /// Returns the replies to the commands within a request, given its own reply, if there is one.
    fn replies(&mut self, way: Way, reply: Option<Value>) -> Result<Vec<Value>, Outcome> {
        match self.judge(reply)? {
            reply if matches!(way, Way::Plain | Way::Payment) => Ok(vec![reply]),
            Value::Array(replies) => {
                match replies.iter().find(|it| matches!(it, Value::Error(_))) {
                    Some(error) => {
                        Err(self.fail(&format!("within EXEC: {error:?}"), Outcome::Failed))
                    }
                    None => Ok(replies),
                }
            }
            _ => Err(Outcome::Refused),
        }
    }

    fn audit(&mut self, round: Round) -> Result<(), Outcome> {
        let lines = round.keys.map(|key| {
            [format!("GET {}", name("account", key)), format!("LLEN {}", name("purse", key))]
        });
        let total: i64 = self.exec(lines.concat())?.iter().map(number).sum();
        self.note_total(round, total);
        Ok(())
    }

    fn note_total(&self, round: Round, total: i64) {
        if total != 0 {
            self.record.lock().unwrap().imbalances.push((round, now(), total));
        }
    }

    fn exec(&mut self, mut lines: Vec<String>) -> Result<Vec<Value>, Outcome> {
        // If MULTI failed, pipelined commands would be executed one by one.
        assert_eq!(self.ask(&["MULTI".into()]).map_err(|_| Outcome::Refused)?, ok());
        lines.push("EXEC".into());
        let reply = self.ask(&lines)?;
        self.replies(Way::Exec, Some(reply))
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
        let reply = lines.iter().try_fold(Value::Null, |_, _| conn.try_read(REPLY));
        self.judge(reply)
    }

    fn judge(&mut self, reply: Option<Value>) -> Result<Value, Outcome> {
        match reply {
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
