//! A fake node: logs the requests that it receives, and replies from keys that all fake nodes share.

use crate::EVENTUALLY;
use crate::cluster::{Challenge, Secret};
use crate::resp::Framer;
use crate::resp::raw::{elements, text};
use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// State that all nodes share.
#[derive(Default)]
pub(super) struct World {
    keys: Mutex<HashMap<String, String>>,
    /// The node that may get requests for each slot. For missing slots, any node may.
    pub(super) primaries: Mutex<HashMap<u16, usize>>,
    /// Requests that arrived at the wrong node.
    pub(super) strays: Mutex<Vec<String>>,
}

/// A connection to a node.
#[derive(Default)]
pub(super) struct Link {
    /// The requests, with arguments separated by spaces.
    pub(super) log: Mutex<Vec<String>>,
    challenge: Mutex<Option<Challenge>>,
    epoch: AtomicUsize,
    answered: AtomicUsize,
    is_closed: AtomicBool,
    is_control: AtomicBool,
    stream: Mutex<Option<TcpStream>>,
}

impl Link {
    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// Breaks the connection.
    pub(super) fn cut(&self) {
        self.stream.lock().unwrap().as_ref().unwrap().shutdown(Shutdown::Both).unwrap();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    /// Waits for a request, and returns its position in the log.
    pub(super) fn position_of(&self, request: &str) -> usize {
        let mut found = None;
        wait_for(request, || {
            found = self.log().iter().position(|line| line == request);
            found.is_some()
        });
        found.unwrap()
    }
}

/// A node.
pub(super) struct Fake {
    pub(super) addr: String,
    number: usize,
    world: Arc<World>,
    links: Mutex<Vec<Arc<Link>>>,
    /// The last generation of each link. None is removed, as on a node that has not noticed yet that a connection was
    /// closed.
    generations: Mutex<HashMap<String, u64>>,
    /// Reads requests, but does not execute them or reply.
    pub(super) holds: AtomicBool,
    /// Is up, but does not reply to LARDER LINK.
    pub(super) holds_openings: AtomicBool,
    /// Is up, but does not reply to LARDER EPOCH, the next step of the handshake.
    pub(super) holds_introductions: AtomicBool,
    /// Does not finish KEYS.
    pub(super) holds_keys: AtomicBool,
    /// Refuses FLUSHDB on links that have not announced this epoch.
    pub(super) flushes_from: AtomicUsize,
    /// Closes each new connection immediately.
    pub(super) refuses: AtomicBool,
    /// Accepts the next connection, but never reads from it.
    pub(super) ignores_next: AtomicBool,
}

impl Fake {
    pub(super) fn start(number: usize, world: &Arc<World>) -> Arc<Fake> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let fake = Arc::new(Fake {
            addr: listener.local_addr().unwrap().to_string(),
            number,
            world: world.clone(),
            links: Mutex::default(),
            generations: Mutex::default(),
            holds: AtomicBool::new(false),
            holds_openings: AtomicBool::new(false),
            holds_introductions: AtomicBool::new(false),
            holds_keys: AtomicBool::new(false),
            flushes_from: AtomicUsize::new(0),
            refuses: AtomicBool::new(false),
            ignores_next: AtomicBool::new(false),
        });
        let node = fake.clone();
        spawn(move || {
            let mut ignored = Vec::new();
            for stream in listener.incoming().map(Result::unwrap) {
                if node.ignores_next.swap(false, SeqCst) {
                    ignored.push(stream);
                } else if !node.refuses.load(SeqCst) {
                    let (node, link) = (node.clone(), Arc::new(Link::default()));
                    *link.stream.lock().unwrap() = Some(stream.try_clone().unwrap());
                    node.links.lock().unwrap().push(link.clone());
                    spawn(move || {
                        node.serve(&link, stream);
                        link.is_closed.store(true, SeqCst);
                    });
                }
            }
        });
        fake
    }

    /// Returns the open connections, except control links.
    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        let links = self.links.lock().unwrap();
        let is_open = |link: &Arc<Link>| !link.is_closed() && !link.is_control.load(SeqCst);
        links.iter().filter(|&link| is_open(link)).cloned().collect()
    }

    /// Returns whether any connection has been closed.
    pub(super) fn has_lost_any(&self) -> bool {
        self.links.lock().unwrap().iter().any(|link| link.is_closed())
    }

    /// Waits for a request that begins with these words, on any connection, and returns it.
    pub(super) fn received(&self, start: &str) -> String {
        let mut found = None;
        wait_for(start, || {
            let links = self.links.lock().unwrap().clone();
            let mut requests = links.iter().flat_map(|link| link.log());
            found = requests.find(|request| request.starts_with(start));
            found.is_some()
        });
        found.unwrap()
    }

    /// Returns the `index`th open connection that has completed its handshake.
    pub(super) fn link(&self, index: usize) -> Arc<Link> {
        let up = || self.links().into_iter().filter(|link| link.answered.load(SeqCst) >= 6);
        wait_for("a link", || up().count() > index);
        up().nth(index).unwrap()
    }

    /// Waits until all links have announced an epoch, as a node does before it releases slots.
    pub(super) fn all_links_at(&self, epoch: u64) {
        let at = |link: &Arc<Link>| link.epoch.load(SeqCst) as u64 >= epoch;
        wait_for("announcements", || self.links().iter().all(at));
    }

    fn serve(&self, link: &Link, mut stream: TcpStream) {
        let (mut buf, mut framer, mut queue) = (Vec::new(), Framer::default(), None);
        loop {
            let mut bytes = [0; 65536];
            match stream.read(&mut bytes) {
                Ok(read @ 1..) => buf.extend_from_slice(&bytes[..read]),
                _ => return,
            }
            let (mut at, mut out) = (0, String::new());
            while let Some(length) = framer.frame(&buf[at..]).unwrap() {
                let request = &buf[at..at + length];
                let words = elements(request).unwrap().into_iter();
                let words = words.map(|range| text(&request[range]).unwrap());
                let words: Vec<_> =
                    words.map(|word| String::from_utf8(word.to_vec()).unwrap()).collect();
                link.log.lock().unwrap().push(words.join(" "));
                if words.last().is_some_and(|word| word == "larder-control") {
                    link.is_control.store(true, SeqCst);
                }
                while self.holds(&words) {
                    sleep(Duration::from_millis(1));
                }
                out.push_str(&self.answer(link, &words, &mut queue));
                at += length;
            }
            buf.drain(..at);
            if stream.write_all(out.as_bytes()).is_err() {
                return;
            }
            link.answered.store(link.log().len(), SeqCst);
        }
    }

    fn holds(&self, words: &[String]) -> bool {
        let begins = |what: &[&str]| words.iter().zip(what).all(|(word, what)| word == what);
        self.holds.load(SeqCst)
            || (self.holds_openings.load(SeqCst) && begins(&["LARDER", "LINK"]))
            || (self.holds_introductions.load(SeqCst) && begins(&["LARDER", "EPOCH"]))
            || (self.holds_keys.load(SeqCst) && begins(&["KEYS"]))
    }

    fn answer(&self, link: &Link, words: &[String], queue: &mut Option<Vec<String>>) -> String {
        let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        if words != ["EXEC"]
            && let Some(queued) = queue
        {
            queued.push(words.join(" "));
            return "+QUEUED\r\n".to_owned();
        }
        let get = |key: &&str| {
            self.check(key, &words);
            let keys = self.world.keys.lock().unwrap();
            keys.get(*key).map_or("$-1\r\n".to_owned(), |value| bulk(value))
        };
        match words.as_slice() {
            ["LARDER", "CHALLENGE", version, coordinator, node, nonce] => {
                let challenge = Challenge::new(version, coordinator, node, nonce).unwrap();
                let (version, nonce) = challenge.answer();
                let answer = format!("*2\r\n:{version}\r\n{}", bulk(nonce));
                *link.challenge.lock().unwrap() = Some(challenge);
                return answer;
            }
            ["LARDER", "PROVE", proof] => {
                let challenge = link.challenge.lock().unwrap().take().unwrap();
                let own = challenge.try_secret(&Secret::of(b"key"), proof.as_bytes());
                return own.map_or("-WRONGPASS\r\n".to_owned(), |own| bulk(&own));
            }
            ["LARDER", "ALIVE", ..] => return ":7\r\n".to_owned(),
            ["LARDER", "LINK", _, link, generation] => {
                let generation = generation.parse().unwrap();
                let last = self.generations.lock().unwrap().insert((*link).to_owned(), generation);
                if last.is_some_and(|last| last >= generation) {
                    return "-ERR a newer connection of this link is open\r\n".to_owned();
                }
            }
            ["LARDER", "UNLINK", ..] if self.holds_keys.load(SeqCst) => {
                return "-TRYAGAIN a command is running\r\n".to_owned();
            }
            ["FLUSHDB"] if link.epoch.load(SeqCst) < self.flushes_from.load(SeqCst) => {
                return "-TRYAGAIN The slot table has just changed; nothing was executed\r\n"
                    .to_owned();
            }
            ["KEYS", _] => return "*0\r\n".to_owned(),
            ["XREADGROUP", ..] => return "*-1\r\n".to_owned(),
            ["LARDER", "EPOCH", epoch] => link.epoch.store(epoch.parse().unwrap(), SeqCst),
            ["SET" | "MSET", pairs @ ..] => {
                for pair in pairs.as_chunks::<2>().0 {
                    self.check(pair[0], &words);
                    self.world.keys.lock().unwrap().insert(pair[0].to_owned(), pair[1].to_owned());
                }
            }
            ["GET", key] => return get(key),
            ["MGET", keys @ ..] => {
                let values: String = keys.iter().map(get).collect();
                return format!("*{}\r\n{values}", keys.len());
            }
            ["MULTI"] => *queue = Some(Vec::new()),
            ["EXEC"] => {
                let queued = queue.take().unwrap();
                let replies = queued.iter().map(|request| {
                    let words: Vec<_> = request.split(' ').map(str::to_owned).collect();
                    self.answer(link, &words, &mut None)
                });
                return format!("*{}\r\n{}", queued.len(), replies.collect::<String>());
            }
            ["LARDER", "SCAN", cursor, ..] => {
                let key = bulk(&format!("of-{}-at-{cursor}", self.number));
                return format!("*2\r\n{}*1\r\n{key}", bulk("0"));
            }
            ["DBSIZE"] => return ":1\r\n".to_owned(),
            _ => {}
        }
        "+OK\r\n".to_owned()
    }

    fn check(&self, key: &str, words: &[&str]) {
        let slot = crate::cluster::slot_of(key.as_bytes());
        if self
            .world
            .primaries
            .lock()
            .unwrap()
            .get(&slot)
            .is_some_and(|&primary| primary != self.number)
        {
            self.world.strays.lock().unwrap().push(format!("{}: {words:?}", self.number));
        }
    }
}

/// Waits for a condition.
pub(super) fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < EVENTUALLY, "timed out waiting for: {what}");
        sleep(Duration::from_micros(200));
    }
}
