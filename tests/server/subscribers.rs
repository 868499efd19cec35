//! Subscribers of the surviving servers stay connected when a primary changes, and get each message once and in order.

use super::*;
use crate::cluster::load::Stop;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;

/// So many channels are almost certainly on all machines.
const CHANNELS: u64 = 12;

/// Returns the requests that send message `n` of a channel, in each way in which messages arise.
fn publications(name: &str, channel: u64, n: u64) -> Vec<Vec<String>> {
    let (plain, other) = (format!("{name}:{channel}"), format!("{name}:other{channel}"));
    let words = |words: &[&str]| words.iter().map(|it| it.to_string()).collect();
    let (n, script) =
        (&*n.to_string(), "redis.call('set', KEYS[1], 1) redis.call('publish', KEYS[1], ARGV[1])");
    vec![
        words(&["PUBLISH", &plain, n]),
        words(&["SPUBLISH", &format!("{name}:shard{channel}"), n]),
        words(&["EVAL", script, "1", &format!("{name}:script{channel}"), n]),
        words(&["MULTI"]),
        words(&["SET", &other, n]),
        words(&["PUBLISH", &format!("{name}:exec{channel}"), n]),
        words(&["EXEC"]),
        // The notifications name the key, and so the number.
        words(&["PSETEX", &format!("{{{plain}}}:{n}"), "200", "x"]),
    ]
}

/// The subscribers at one machine count the messages of each series, whose numbers must follow each other.
fn listen(
    mut conn: Conn,
    name: &str,
    heard: &AtomicU64,
    is_stopped: &std::sync::atomic::AtomicBool,
) {
    let (mut last, mut expired) =
        (BTreeMap::<String, u64>::new(), std::collections::BTreeSet::new());
    while !is_stopped.load(Relaxed) {
        // Without messages, the reply to PING lets the thread see its end. A closed connection fails the read.
        let message = conn.try_read(Duration::from_millis(100)).unwrap_or_else(|| conn.cmd("PING"));
        let parts: Vec<String> = message.items().iter().map(Value::text).collect();
        let [.., channel, text] = &parts[..] else { panic!("{parts:?}") };
        if parts[0] == "pong" {
            continue;
        }
        let (series, n) = match channel.strip_prefix("__keyevent@0__:") {
            None => (format!("{} {channel}", parts[0]), &text[..]),
            Some(_) if !text.starts_with(&format!("{{{name}:")) => continue,
            // Keys that are due together expire in any order.
            Some("expired") => {
                assert!(expired.insert(text.clone()), "{text} has expired twice");
                heard.fetch_add(1, Relaxed);
                continue;
            }
            Some(_) => text.rsplit_once(':').map(|(key, n)| (key.to_owned(), n)).unwrap(),
        };
        let before = last.insert(series.clone(), n.parse().unwrap()).unwrap_or(0);
        assert_eq!(n, (before + 1).to_string(), "in {series}");
        heard.fetch_add(1, Relaxed);
    }
}

/// A step sends four messages, which a pattern gets too, except for that of the shard channel, and two notifications.
const HEARD_PER_STEP: u64 = 4 + 3 + 2;

struct Listener {
    heard: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

/// A publisher at the first of some machines, and a subscriber at each.
pub(super) struct Audience {
    publishing: Stop,
    steps: Arc<AtomicU64>,
    publisher: JoinHandle<()>,
    listening: Stop,
    listeners: Vec<Listener>,
}

impl Audience {
    pub(super) fn start(site: &Site, machines: &[usize]) -> Audience {
        let (name, listening) = (format!("n{}", fastrand::u64(..)), Stop::default());
        site.visit(machines[0]);
        let mut conn = Conn::tcp(&site.addr(machines[0]));
        assert_eq!(conn.cmd("CONFIG SET notify-keyspace-events Egx"), ok());
        let listener = |&machine: &usize| {
            site.visit(machine);
            let mut conn = Conn::tcp(&site.addr(machine));
            for channel in 0..CHANNELS {
                for kind in ["", "script", "exec"] {
                    conn.cmd(&format!("SUBSCRIBE {name}:{kind}{channel}"));
                }
                conn.cmd(&format!("SSUBSCRIBE {name}:shard{channel}"));
            }
            conn.cmd(&format!("PSUBSCRIBE {name}:*"));
            // Other tests' keys may be reported in between.
            conn.send("SUBSCRIBE __keyevent@0__:expire __keyevent@0__:expired");
            while conn.read().items()[..2]
                != ["subscribe", "__keyevent@0__:expired"].map(|it| Value::Bulk(it.into()))
            {
            }
            let (heard, is_stopped) = (Arc::<AtomicU64>::default(), listening.flag());
            let (count, name) = (heard.clone(), name.clone());
            Listener {
                heard,
                thread: std::thread::spawn(move || listen(conn, &name, &count, &is_stopped)),
            }
        };
        let listeners = machines.iter().map(listener).collect();
        let (publishing, steps) = (Stop::default(), Arc::<AtomicU64>::default());
        let (is_stopped, done) = (publishing.flag(), steps.clone());
        let publisher = std::thread::spawn(move || {
            for at in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
                for request in publications(&name, at % CHANNELS, at / CHANNELS + 1) {
                    let reply = conn.args(&Vec::from_iter(request.iter().map(String::as_bytes)));
                    assert!(!matches!(reply, Value::Error(_)), "{request:?}: {reply:?}");
                }
                done.store(at + 1, Relaxed);
            }
        });
        let audience = Audience { publishing, steps, publisher, listening, listeners };
        audience.advance();
        audience
    }

    /// Waits until each channel has had further messages, or the publisher has failed.
    fn advance(&self) {
        let aim = self.steps.load(Relaxed) + 2 * CHANNELS;
        wait_for("the publisher", || {
            self.steps.load(Relaxed) > aim || self.publisher.is_finished()
        });
    }

    #[track_caller]
    pub(super) fn check(self, servers: &[Server]) {
        self.advance();
        drop(self.publishing);
        let logs = || servers.iter().map(Server::stderr).collect::<Vec<_>>().join("\n");
        assert!(self.publisher.join().is_ok(), "{}", logs());
        let expected = self.steps.load(Relaxed) * HEARD_PER_STEP;
        for Listener { heard, thread } in &self.listeners {
            wait_ok(|| match heard.load(Relaxed) {
                heard if heard == expected || thread.is_finished() => Ok(()),
                heard => Err(format!("{heard} of {expected} messages\n{}", logs())),
            });
        }
        drop(self.listening);
        for Listener { thread, .. } in self.listeners {
            assert!(thread.join().is_ok(), "{}", logs());
        }
    }
}

#[test]
fn through_a_rolling_restart() {
    let site = Site::new();
    let mut servers = site.three("");
    for number in 1..=3 {
        let audience = Audience::start(&site, &[number % 3 + 1, (number + 1) % 3 + 1]);
        assert!(servers[number - 1].terminate().success());
        audience.advance();
        servers[number - 1] = site.machine(number, "").ready();
        site.wait_even(&[1, 2, 3]);
        audience.check(&servers);
    }
}

/// Returns a channel whose primary is on a machine.
fn channel_at(site: &Site, number: usize) -> String {
    let mut names = (0..).map(|it| format!("c{it}"));
    let mut nodes = [0, 1].map(|other| site.node(number, other));
    names
        .find(|name| nodes.iter_mut().any(|it| it.cmd(&format!("GET {name}")) == Value::Null))
        .unwrap()
}

fn subscriber(server: &Server, channel: &str) -> Conn {
    let mut conn = server.conn();
    assert_eq!(conn.cmd(&format!("SUBSCRIBE {channel}")).items()[0].text(), "subscribe");
    conn
}

#[test]
fn a_server_that_returns_late_gets_what_it_has_missed_or_closes_its_subscribers() {
    let site = Site::new();
    // With five servers, one may be frozen while another one fails.
    // Under `strict`, the node of slot 0 would publish the message, and not the one that fails.
    let flags = "--standby-timeout 250 --atomicity transactions";
    let starting = Vec::from_iter((1..=5).map(|number| site.machine(number, flags)));
    let mut servers = Vec::from_iter(starting.into_iter().map(Starting::ready));
    for has_gap in [false, true] {
        site.wait_even(&[1, 2, 3, 4, 5]);
        let (failed, status) = (site.leader() % 5 + 1, site.status(1));
        let is_on = |address: &Json, number| {
            address.as_str().unwrap().starts_with(&format!("{}:", site.host(number)))
        };
        let mut pairs = status["standbys"]["pairs"].as_array().unwrap().iter();
        let standby = &pairs.find(|it| is_on(&it["owner"], failed)).unwrap()["standby"];
        // Two voters that are away together would leave no majority.
        let voters = status["status"]["group"]["voters"].as_array().unwrap();
        let votes = |number| {
            voters.iter().any(|it| it["is_voter"] == true && is_on(&it["address"], number))
        };
        let is_needed =
            |it| it == site.leader() || is_on(standby, it) || votes(it) && votes(failed);
        let is_free = |&it: &usize| it != failed && !is_needed(it);
        let (late, channel) = ((1..=5).find(is_free).unwrap(), channel_at(&site, failed));
        let (mut early, mut publisher) =
            (subscriber(&servers[late - 1], &channel), servers[site.leader() - 1].conn());
        let mut newcomer = servers[late - 1].conn();
        assert_eq!(newcomer.cmd("PING").text(), "PONG");
        assert!(servers[failed - 1].alive());
        servers[late - 1].freeze();
        servers[failed - 1].kill();
        // The new primary counts the subscriber, whose server is not back yet.
        let text = vec![b'x'; if has_gap { 17 << 20 } else { 10 }];
        assert_eq!(publisher.args(&[b"PUBLISH", channel.as_bytes(), &text]).int(), 1);
        newcomer.send(&format!("SUBSCRIBE {channel}"));
        servers[late - 1].thaw();
        if has_gap {
            assert!(early.closed());
        } else {
            assert_eq!(early.read().items()[2], Value::Bulk(text));
            assert_eq!(newcomer.read().items()[0].text(), "subscribe");
            assert_eq!(publisher.cmd(&format!("PUBLISH {channel} next")).int(), 2);
            assert_eq!([early, newcomer].map(|mut it| it.read().items()[2].text()), ["next"; 2]);
        }
        servers[failed - 1] = site.machine(failed, flags).ready();
    }
}

#[test]
fn the_subscribers_of_a_dead_server_stop_counting() {
    let site = Site::new();
    let mut servers = site.three("");
    let channel = channel_at(&site, 3);
    let mut subscribers = servers.each_ref().map(|server| subscriber(server, &channel));
    assert_eq!(subscribers[1].cmd("UNSUBSCRIBE").items()[0].text(), "unsubscribe");
    servers[2].kill();
    let mut conn = servers[0].conn();
    wait_for("one subscriber", || {
        conn.cmd(&format!("PUBSUB NUMSUB {channel}")).items()[1].int() == 1
    });
    assert_eq!(conn.cmd(&format!("PUBLISH {channel} last")).int(), 1);
    assert_eq!(subscribers[0].read().items()[2].text(), "last");
}
