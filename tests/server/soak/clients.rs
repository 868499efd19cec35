//! Clients at each machine: a skewed cache, transfers, a job queue and indexed documents. Each checks every reply as it comes.

use crate::cluster::load::Stop;
use crate::cluster::partition::{Side, enter};
use crate::server::PORT;
use crate::util::{Conn, EVENTUALLY, Value, ok, wait_for};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

/// The records would take several times the memory of the cluster, also when compressed.
const RECORDS: usize = 600_000;
/// One record in so many has no TTL, and must never be missing.
const KEPT_EVERY: usize = 50;
const ACCOUNTS: usize = 40;
/// The documents of each machine that have no TTL. Others come and go.
const DOCUMENTS: u64 = 100;
pub const INDEX: &str = "FT.CREATE documents ON JSON PREFIX 1 document: SCHEMA $.machine AS machine TAG \
    $.version AS version NUMERIC $.text AS text TEXT $.place AS place VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
/// The errors that the manual names for faults.
const EXPECTED: [&str; 4] = ["LOADING", "CLUSTERDOWN", "TRYAGAIN", "may or may not have run"];

/// Adds a producer's next job, unless an attempt without a reply has done that.
const PRODUCE: &str = "local last = tonumber(redis.call('hget', KEYS[1], ARGV[1]) or 0) \
    if last + 1 ~= tonumber(ARGV[2]) then return last end \
    redis.call('rpush', KEYS[2], ARGV[2]) return redis.call('hincrby', KEYS[1], ARGV[1], 1)";
const FINISH: &str = "for _, job in ipairs(redis.call('lrange', KEYS[1], 0, -1)) do \
    redis.call('incrby', KEYS[2], job) end return redis.call('del', KEYS[1])";
/// Returns the sum of the numbers of all jobs that were produced, less those that are waiting, active or done.
const AUDIT: &str = "local sum = -(redis.call('get', 'jobs:done') or 0) \
    for _, last in ipairs(redis.call('hvals', 'jobs:last')) do sum = sum + last * (last + 1) / 2 end \
    for _, list in ipairs({'waiting', 0, 1, 2}) do \
    for _, job in ipairs(redis.call('lrange', 'jobs:' .. list, 0, -1)) do sum = sum - job end end return sum";

/// Counts of what the cluster has acknowledged. Each has one writer.
pub struct Acknowledged {
    versions: Vec<AtomicU64>,
    transfers: [AtomicU64; 3],
    jobs: [AtomicU64; 3],
    documents: [AtomicU64; 3],
}

/// Returns some 700 bytes that compress to a third.
fn record(number: usize, version: u64) -> String {
    let mut random = fastrand::Rng::with_seed(number as u64 ^ version << 32);
    let fields =
        (0..20).map(|at| format!(",'measurement_{at}_of_the_day':{}", random.u32(..100_000)));
    format!("{version}{}", String::from_iter(fields))
}

/// Fills the cache with values like the records. On a slow machine, the clients would take many minutes for that.
pub fn fill(conn: &mut Conn, is_full: impl Fn() -> bool) {
    const BATCH: usize = 1000;
    for first in (0..RECORDS).step_by(BATCH) {
        let set = |number| format!("SET filler:{number} {} EX 3600", record(number, 0));
        conn.send_all(&Vec::from_iter((first..first + BATCH).map(set)));
        (0..BATCH).for_each(|_| assert_eq!(conn.read(), ok()));
        if is_full() {
            return;
        }
    }
    panic!("{RECORDS} values have not filled the cache");
}

fn number_in(reply: &Value) -> i64 {
    if *reply == Value::Null { 0 } else { reply.text().parse().unwrap() }
}

/// Checks the reply to a GET that was sent after this version had been acknowledged.
fn check_record(number: usize, at_least: u64, reply: &Value) {
    if *reply == Value::Null {
        return assert!(
            at_least == 0 || !number.is_multiple_of(KEPT_EVERY),
            "record {number} is lost"
        );
    }
    let text = reply.text();
    let version = text.split(',').next().unwrap().parse().unwrap();
    assert!(version >= at_least, "record {number} is stale: {version} after {at_least}");
    assert_eq!(text, record(number, version));
}

/// The names have no common prefix, so transfers keep crossing nodes.
fn read_accounts() -> [String; 3] {
    let names = String::from_iter((0..ACCOUNTS).map(|number| format!(" {number}:balance")));
    ["MULTI".into(), format!("MGET{names}"), "EXEC".into()]
}

fn check_accounts(reply: &Value) {
    assert_eq!(reply.items()[0].items().iter().map(number_in).sum::<i64>(), 0, "{reply:?}");
}

fn audit_jobs() -> String {
    format!("EVAL \"{AUDIT}\" 1 jobs:last")
}

/// Returns a query for the documents of a machine that are current once this version is written.
fn find_documents(machine: usize, version: u64) -> String {
    let oldest = version.saturating_sub(DOCUMENTS) + 1;
    let query = format!("@machine:{{m{machine}}} @version:[{oldest} +inf]");
    // A pause of the server may be as long as the default timeout.
    format!("FT.SEARCH documents \"{query}\" LIMIT 0 0 TIMEOUT 60000")
}

impl Acknowledged {
    /// Checks that a server has all of this, and no part of a transfer or job.
    pub fn check(&self, conn: &mut Conn) {
        let numbers = Vec::from_iter(0..RECORDS);
        for numbers in numbers.chunks(1000) {
            let names = String::from_iter(numbers.iter().map(|it| format!(" record:{it}")));
            for (&number, reply) in numbers.iter().zip(conn.cmd(&format!("MGET{names}")).items()) {
                check_record(number, self.versions[number].load(SeqCst), reply);
            }
        }
        check_accounts(&read_accounts().map(|line| conn.cmd(&line))[2]);
        assert_eq!(conn.cmd(&audit_jobs()), Value::Int(0));
        for machine in 0..3 {
            let [transfers, jobs] =
                [format!("GET {machine}:transfers"), format!("HGET jobs:last {machine}")]
                    .map(|line| number_in(&conn.cmd(&line)) as u64);
            assert!(transfers >= self.transfers[machine].load(SeqCst), "transfers are lost");
            assert!(jobs >= self.jobs[machine].load(SeqCst), "jobs are lost");
            let version = self.documents[machine].load(SeqCst);
            let found = conn.cmd(&find_documents(machine, version)).items()[0].int() as u64;
            assert!(found >= version.min(DOCUMENTS), "documents are lost");
        }
    }
}

struct Shared {
    acknowledged: Acknowledged,
    /// The number of replies by kind: `ok`, `closed`, or one of [`EXPECTED`].
    replies: Mutex<BTreeMap<&'static str, u64>>,
}

/// A client of the server on its own machine. It outwaits a pause, so no request of it can overtake an earlier one.
struct Client {
    machine: usize,
    addr: String,
    conn: Option<Conn>,
    random: fastrand::Rng,
    shared: Arc<Shared>,
    is_over: Arc<AtomicBool>,
    /// The number of rounds in which all requests have succeeded.
    rounds: Arc<AtomicU64>,
}

impl Client {
    /// Sends a pipeline. Returns its replies, with `None` for each request that has failed.
    fn ask(&mut self, lines: &[String]) -> Vec<Option<Value>> {
        self.conn = self.conn.take().or_else(|| Conn::try_tcp(&self.addr));
        if let Some(conn) = &mut self.conn {
            conn.send_all(lines);
        }
        let replies = Vec::from_iter(lines.iter().map(|line| self.read(line)));
        let is_whole = replies.iter().all(Option::is_some);
        self.rounds.fetch_add(is_whole.into(), SeqCst);
        sleep(Duration::from_millis(if is_whole { 5 } else { 50 }));
        replies
    }

    fn read(&mut self, line: &str) -> Option<Value> {
        let conn = self.conn.as_mut()?;
        let reply = conn.try_read(EVENTUALLY);
        let kind = match &reply {
            None => {
                assert!(conn.closed(), "no reply to {line}");
                self.conn = None;
                "closed"
            }
            Some(Value::Error(text)) => (EXPECTED.into_iter().find(|it| text.contains(it)))
                .unwrap_or_else(|| panic!("{text}, in reply to {line}")),
            Some(_) => "ok",
        };
        *self.shared.replies.lock().unwrap().entry(kind).or_default() += 1;
        reply.filter(|_| kind == "ok")
    }

    fn ask_last(&mut self, lines: &[String]) -> Option<Value> {
        self.ask(lines).pop().flatten()
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(SeqCst)
    }

    /// Reads any records, and writes its own third of them: in a sweep that evicts, and those that are hot.
    fn cache(&mut self) {
        let (shared, mut version) = (self.shared.clone(), 0);
        let versions = &shared.acknowledged.versions;
        let mut sweep = (self.machine..RECORDS).step_by(3).cycle();
        while self.goes_on() {
            version += 1;
            // About Zipf's law.
            let mut skewed = || (RECORDS as f64).powf(self.random.f64()) as usize - 1;
            let reads = [(); 24].map(|()| skewed()).map(|it| (it, versions[it].load(SeqCst)));
            let hot = [(); 2].map(|()| skewed() / 3 * 3 + self.machine);
            let writes = Vec::from_iter(sweep.by_ref().take(8).chain(hot));
            let gets = reads.iter().map(|(number, _)| format!("GET record:{number}"));
            let sets = writes.iter().map(|&number| {
                let ttl = if number.is_multiple_of(KEPT_EVERY) { "" } else { "EX 3600" };
                format!("SET record:{number} {} {ttl}", record(number, version))
            });
            let mut replies = self.ask(&Vec::from_iter(gets.chain(sets))).into_iter();
            for ((number, at_least), reply) in reads.into_iter().zip(replies.by_ref()) {
                reply.inspect(|reply| check_record(number, at_least, reply));
            }
            for (number, reply) in writes.into_iter().zip(replies).filter(|it| it.1.is_some()) {
                assert_eq!(reply, Some(ok()));
                versions[number].store(version, SeqCst);
            }
        }
    }

    fn transfer(&mut self) {
        let (mut count, mut in_doubt) = (0, 0);
        while self.goes_on() {
            let [from, to] = [(); 2].map(|()| self.random.usize(..ACCOUNTS));
            let amount = self.random.u8(1..);
            let lines = [
                "MULTI".into(),
                format!("DECRBY {from}:balance {amount}"),
                format!("INCRBY {to}:balance {amount}"),
                format!("INCR {}:transfers", self.machine),
                "EXEC".into(),
            ];
            in_doubt += 1;
            if let Some(reply) = self.ask_last(&lines) {
                let found = reply.items()[2].int() as u64;
                assert!((count + 1..=count + in_doubt).contains(&found), "{found} after {count}");
                (count, in_doubt) = (found, 0);
                self.shared.acknowledged.transfers[self.machine].store(count, SeqCst);
            }
            if self.random.u8(..10) == 0 {
                self.ask_last(&read_accounts()).inspect(check_accounts);
            }
            sleep(Duration::from_millis(20));
        }
    }

    fn produce(&mut self) {
        let (machine, mut job) = (self.machine, 1);
        while self.goes_on() {
            let line = format!("EVAL \"{PRODUCE}\" 2 jobs:last jobs:waiting {machine} {job}");
            if let Some(last) = self.ask_last(&[line]) {
                assert_eq!(last.int() as u64, job, "jobs are lost");
                self.shared.acknowledged.jobs[machine].store(job, SeqCst);
                job += 1;
            }
            if job.is_multiple_of(50) {
                self.ask_last(&[audit_jobs()]).inspect(|it| assert_eq!(*it, Value::Int(0)));
            }
            // Slower than the consumers, so that these mostly wait.
            sleep(Duration::from_millis(20));
        }
    }

    /// Gives its documents the next version in turn, and adds one that may be evicted. The index must show each version.
    fn index(&mut self) {
        let (machine, mut version) = (self.machine, 1);
        while self.goes_on() {
            let key = format!("document:{machine}:{}", version % DOCUMENTS);
            let document = |tag: &str| {
                let fields = serde_json::json!({"machine": tag, "version": version, "text": format!("word{version}"), "place": [version, 1]});
                format!("$ '{fields}'")
            };
            let write = match version > DOCUMENTS && self.random.bool() {
                true => format!("JSON.SET {key} $.version {version}"),
                false => format!("JSON.SET {key} {}", document(&format!("m{machine}"))),
            };
            let Some(reply) = self.ask_last(&[write]) else { continue };
            assert_eq!(reply, ok());
            self.shared.acknowledged.documents[machine].store(version, SeqCst);
            if let Some(found) = self.ask_last(&[find_documents(machine, version)]) {
                assert_eq!(found.items()[0].int() as u64, version.min(DOCUMENTS), "at {version}");
            }
            let cached = format!("{key}:{version}");
            let set = format!("JSON.SET {cached} {}", document("cached"));
            self.ask(&["MULTI".into(), set, format!("EXPIRE {cached} 3600"), "EXEC".into()]);
            version += 1;
            sleep(Duration::from_millis(20));
        }
    }

    fn consume(&mut self) {
        let active = format!("jobs:{}", self.machine);
        while self.goes_on() {
            self.ask(&[format!("BLMOVE jobs:waiting {active} LEFT RIGHT 0.5")]);
            self.ask(&[format!("EVAL \"{FINISH}\" 2 {active} jobs:done")]);
        }
    }
}

pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<(JoinHandle<()>, Arc<AtomicU64>)>,
    stop: Stop,
}

impl Clients {
    pub fn start(sides: &[Side; 3], seed: u64) -> Clients {
        let versions = (0..RECORDS).map(|_| AtomicU64::new(0)).collect();
        let acknowledged = Acknowledged {
            versions,
            transfers: Default::default(),
            jobs: Default::default(),
            documents: Default::default(),
        };
        let shared = Arc::new(Shared { acknowledged, replies: Mutex::default() });
        let (stop, mut random) = (Stop::default(), fastrand::Rng::with_seed(seed));
        let mut threads = Vec::new();
        for (machine, side) in sides.iter().enumerate() {
            for job in
                [Client::cache, Client::transfer, Client::produce, Client::consume, Client::index]
            {
                let (door, rounds) = (side.door(), Arc::<AtomicU64>::default());
                let mut client = Client {
                    machine,
                    addr: format!("{}:{PORT}", side.host),
                    conn: None,
                    random: random.fork(),
                    shared: shared.clone(),
                    is_over: stop.flag(),
                    rounds: rounds.clone(),
                };
                let run = move || {
                    enter(&door);
                    job(&mut client);
                };
                threads.push((std::thread::spawn(run), rounds));
            }
        }
        Clients { shared, threads, stop }
    }

    /// Waits for a second, and until each client has been served since.
    pub fn wait_progress(&self) {
        sleep(Duration::from_secs(1));
        let before = Vec::from_iter(self.threads.iter().map(|it| it.1.load(SeqCst)));
        for ((thread, rounds), before) in self.threads.iter().zip(before) {
            wait_for("each client is served", || {
                assert!(!thread.is_finished(), "a client has failed");
                rounds.load(SeqCst) > before + 1
            });
        }
    }

    pub fn tally(&self) -> String {
        format!("{:?}", self.shared.replies.lock().unwrap())
    }

    pub fn acknowledged(&self) -> Acknowledged {
        let Acknowledged { versions, transfers, jobs, documents } = &self.shared.acknowledged;
        let copy = |it: &AtomicU64| AtomicU64::new(it.load(SeqCst));
        let [transfers, jobs, documents] =
            [transfers, jobs, documents].map(|all| all.each_ref().map(copy));
        Acknowledged { versions: versions.iter().map(copy).collect(), transfers, jobs, documents }
    }

    pub fn stop(mut self) -> Acknowledged {
        self.stop = Stop::default();
        self.threads.drain(..).for_each(|(thread, _)| thread.join().unwrap());
        self.acknowledged()
    }
}
