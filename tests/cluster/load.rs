//! Clients that write and read continuously, and record what they did and saw.

use super::history::{self, Event, What};
use super::losses::Losses;
use crate::util::{Conn, Value, wait_for};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// Number of keys, which all clients share. It is small, so that most reads return a value that another client wrote.
pub const KEYS: usize = 100;
/// Timeout for a reply: after that, a node or coordinator is frozen.
const REPLY: Duration = Duration::from_millis(2500);
/// Pause of a client that has found no server.
const RECONNECT: Duration = Duration::from_millis(20);

/// Returns the number in an environment variable that configures a test.
pub fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Returns and prints the seed of a history and its duration, which has this default.
pub fn seed_and_seconds(seconds: u64) -> (u64, u64) {
    let seed = from_environment("LARDER_HISTORY_SEED", 1);
    let seconds = from_environment("LARDER_HISTORY_SECONDS", seconds);
    println!("LARDER_HISTORY_SEED={seed} LARDER_HISTORY_SECONDS={seconds}");
    (seed, seconds)
}

/// Addresses of servers.
pub type List = Arc<Mutex<Vec<String>>>;

/// The servers to which a client connects.
#[derive(Clone)]
pub enum Target {
    /// A coordinator, at this address.
    Coordinator(String),
    /// Any coordinator of a list that may change. The client may select another one after each error.
    Coordinators(List),
    /// Any of the nodes in a list that may change. The client follows redirections.
    Nodes(List),
}

/// Tells threads to stop when it is dropped, so also when the test fails. They would otherwise run, and record what they
/// see, until all other tests have ended.
#[derive(Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    /// Returns the flag for a thread, which is set when it must stop.
    pub fn flag(&self) -> Arc<AtomicBool> {
        self.0.clone()
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Running clients.
pub struct Load {
    clients: Vec<JoinHandle<Done>>,
    stop: Stop,
    /// The number of successful replies that each client has received.
    replies: Arc<[AtomicUsize]>,
}

/// What one client, or all clients together, did.
#[derive(Default)]
pub struct Done {
    pub events: Vec<Event>,
    /// Number of successful replies.
    pub replies: usize,
    /// Errors, closed connections and timeouts, by kind: how many, and the text of one. A long run has millions.
    pub errors: BTreeMap<String, (usize, String)>,
}

impl Load {
    /// Starts a client for each target. The seed determines their requests.
    pub fn start(targets: &[Target], seed: u64) -> Load {
        Load::start_with(targets, seed, |_| ())
    }

    /// Starts clients, each of which first calls `first` with the index of its target, on its own thread.
    pub fn start_with(
        targets: &[Target],
        seed: u64,
        first: impl Fn(usize) + Clone + Send + 'static,
    ) -> Load {
        Load::start_on(KEYS, targets, seed, first)
    }

    /// Starts clients with this number of keys.
    pub fn start_on(
        keys: usize,
        targets: &[Target],
        seed: u64,
        first: impl Fn(usize) + Clone + Send + 'static,
    ) -> Load {
        let stop = Stop::default();
        let replies: Arc<[AtomicUsize]> = targets.iter().map(|_| AtomicUsize::new(0)).collect();
        let values = Arc::new(AtomicU64::new(1));
        let clients = targets.iter().enumerate().map(|(number, target)| {
            let client = Client {
                target: target.clone(),
                keys,
                conn: None,
                random: fastrand::Rng::with_seed(seed ^ (number as u64) << 32),
                values: values.clone(),
                done: Done::default(),
            };
            let (stop, replies, first) = (stop.flag(), replies.clone(), first.clone());
            std::thread::spawn(move || {
                first(number);
                client.run(&stop, &replies[number])
            })
        });
        Load { clients: clients.collect(), stop, replies }
    }

    /// Returns the number of successful replies that the clients of these targets have received.
    pub fn replies(&self, numbers: &[usize]) -> usize {
        numbers.iter().map(|number| self.replies[*number].load(Ordering::Relaxed)).sum()
    }

    /// Stops the clients, and returns what they did.
    pub fn stop(self) -> Done {
        drop(self.stop);
        let mut all = Done::default();
        for client in self.clients {
            let done = client.join().unwrap();
            all.events.extend(done.events);
            done.errors.into_values().for_each(|(count, error)| all.add_errors(count, error));
            all.replies += done.replies;
        }
        all
    }
}

impl Done {
    fn add_errors(&mut self, count: usize, error: String) {
        let kind = error.split_once(": ").map_or(error.as_str(), |(_, kind)| kind);
        let kind: String = kind.chars().filter(|letter| !letter.is_ascii_digit()).collect();
        self.errors.entry(kind).or_insert((0, error)).0 += count;
    }

    /// Prints a summary, and checks that no read was stale and no write was lost, except by these faults.
    #[track_caller]
    pub fn check(&self, seed: u64, losses: &Losses) {
        let count = |is: fn(&What) -> bool| self.events.iter().filter(|one| is(&one.what)).count();
        let reads = count(|what| matches!(what, What::Read(_)));
        let misses = count(|what| *what == What::Miss);
        let errors: usize = self.errors.values().map(|(count, _)| count).sum();
        println!("{} replies, {reads} hits, {misses} misses, {errors} errors", self.replies);
        self.errors.values().for_each(|(count, error)| println!("{count} like: {error}"));
        assert!(reads > 100, "the cluster serves, in between");
        let allowed = losses.all();
        println!(
            "keys that each loss excuses: {:?}",
            allowed.iter().map(|loss| loss.keys.len()).collect::<Vec<_>>()
        );
        let wrong = history::check(&self.events, &allowed);
        if let Some((first, _)) = wrong.first() {
            losses.print_logs(*first);
        }
        assert!(
            wrong.is_empty(),
            "LARDER_HISTORY_SEED={seed}: {} of {reads} reads are wrong: {:#?}",
            wrong.len(),
            &wrong[..wrong.len().min(20)]
        );
    }
}

/// The result of a request.
enum Reply {
    Value(Value),
    /// An error: the request will have no further effect.
    Error,
    /// No reply: the request may still be executed.
    None,
    /// The request was not sent, or only to nodes that redirected it.
    Unsent,
}

struct Client {
    target: Target,
    keys: usize,
    conn: Option<(String, Conn)>,
    random: fastrand::Rng,
    values: Arc<AtomicU64>,
    done: Done,
}

impl Client {
    fn run(mut self, stop: &AtomicBool, replies: &AtomicUsize) -> Done {
        while !stop.load(Ordering::Relaxed) {
            self.request();
            replies.store(self.done.replies, Ordering::Relaxed);
        }
        self.done
    }

    fn request(&mut self) {
        let key = self.random.usize(..self.keys);
        let (line, change) = match self.random.u8(..10) {
            0..3 => {
                let value = self.values.fetch_add(1, Ordering::Relaxed);
                (format!("SET key:{key} {value}"), Some(What::Set(value)))
            }
            3 => (format!("DEL key:{key}"), Some(What::Delete)),
            _ => (format!("GET key:{key}"), None),
        };
        let invoked = history::now();
        let reply = self.ask(&line);
        let now = Some(history::now());
        let (returned, failed) = match reply {
            Reply::Value(_) => (now, None),
            Reply::Error => (None, now),
            Reply::None => (None, None),
            // A recorded DEL would excuse misses, and so hide lost writes.
            Reply::Unsent => return,
        };
        let what = match (change, reply) {
            (None, Reply::Value(Value::Bulk(value))) => {
                let value = std::str::from_utf8(&value).unwrap();
                What::Read(value.parse().unwrap_or_else(|_| panic!("{line}: {value}")))
            }
            (None, Reply::Value(Value::Null)) => What::Miss,
            (None, _) => return,
            (Some(change), _) => change,
        };
        self.done.events.push(Event { key, what, invoked, returned, failed });
    }

    fn ask(&mut self, line: &str) -> Reply {
        // An endless chain of redirections is an error, too.
        for _ in 0..5 {
            if self.conn.is_none() {
                let addr = match &self.target {
                    Target::Coordinator(addr) => Some(addr.clone()),
                    Target::Coordinators(list) | Target::Nodes(list) => {
                        self.random.choice(&*list.lock().unwrap()).cloned()
                    }
                };
                match addr {
                    Some(addr) => _ = self.connect(addr),
                    // All nodes have left. Without a pause, the client would take a whole core.
                    None => std::thread::sleep(RECONNECT),
                }
            }
            let Some((addr, conn)) = self.conn.as_mut() else { return Reply::Unsent };
            conn.send(line);
            match conn.try_read(REPLY) {
                Some(Value::Error(text)) => match text.strip_prefix("MOVED ") {
                    Some(moved) => {
                        let to = moved.split(' ').nth(1).unwrap().to_owned();
                        if self.connect(to).is_none() {
                            return Reply::Unsent;
                        }
                    }
                    None => {
                        self.done.add_errors(1, format!("{line} at {addr}: {text}"));
                        // Without a pause, the client would only collect immediate errors.
                        std::thread::sleep(Duration::from_millis(1));
                        if !matches!(self.target, Target::Coordinator(_)) {
                            self.conn = None;
                        }
                        return Reply::Error;
                    }
                },
                Some(reply) => {
                    self.done.replies += 1;
                    // Sometimes connect to another node, so that each is also asked for keys that it does not own.
                    if matches!(self.target, Target::Nodes(_)) && self.random.u8(..20) == 0 {
                        self.conn = None;
                    }
                    return Reply::Value(reply);
                }
                None => {
                    self.done.add_errors(1, format!("{line} at {addr}: no reply"));
                    // A node may be behind a partition, and would get the request whenever that ends.
                    if let (Some((_, conn)), Target::Nodes(_)) = (self.conn.take(), &self.target) {
                        conn.abort();
                    }
                    return Reply::None;
                }
            }
        }
        self.done.add_errors(1, format!("{line}: moved again and again"));
        self.conn = None;
        Reply::Unsent
    }

    fn connect(&mut self, addr: String) -> Option<()> {
        self.conn = Conn::try_tcp(&addr).map(|conn| (addr.clone(), conn));
        if self.conn.is_none() {
            self.done.add_errors(1, format!("no connection to {addr}"));
            std::thread::sleep(RECONNECT);
        }
        self.conn.as_ref().map(drop)
    }
}

#[test]
fn clients_stop_when_their_load_is_dropped() {
    let list = List::default();
    drop(Load::start(&[Target::Nodes(list.clone())], 0));
    // A client has the list for as long as it runs.
    wait_for("the client ends", || Arc::strong_count(&list) == 1);
}

#[test]
fn requests_that_were_not_sent_are_not_recorded() {
    let load = Load::start(&[Target::Nodes(List::default())], 0);
    std::thread::sleep(20 * RECONNECT);
    assert_eq!(load.stop().events.len(), 0);
}
