//! Clients notice nothing while rules come and go.

use super::*;
use crate::cluster::load::Stop;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;

const RULES: [&str; 6] = ["q:", "", "q:j q:n", "q:j q:d q:c", "q:", "other"];

/// Clients that each repeat a step with its number, and count them.
#[derive(Default)]
struct Clients {
    threads: Vec<(JoinHandle<()>, Arc<AtomicUsize>)>,
    stop: Stop,
}

impl Clients {
    fn add(&mut self, mut step: impl FnMut(usize) + Send + 'static) {
        let (stop, steps) = (self.stop.flag(), Arc::new(AtomicUsize::new(0)));
        let count = steps.clone();
        let thread = std::thread::spawn(move || {
            while !stop.load(Relaxed) {
                step(count.load(Relaxed));
                count.fetch_add(1, Relaxed);
            }
        });
        self.threads.push((thread, steps));
    }

    fn advance(&self) {
        let before: Vec<_> = self.threads.iter().map(|(_, steps)| steps.load(Relaxed)).collect();
        wait_for("all clients go on", || {
            assert!(
                !self.threads.iter().any(|(thread, _)| thread.is_finished()),
                "a client has failed"
            );
            self.threads
                .iter()
                .zip(&before)
                .all(|((_, steps), before)| steps.load(Relaxed) > before + 2)
        });
    }
}

/// Passes a job from one connection to another, which waits for it by a request. `#` stands for a digit.
fn queue(mut from: Conn, mut to: Conn, push: &'static str, pop: &'static str) -> impl FnMut(usize) {
    move |job| {
        let digit = (job % 3).to_string();
        to.send(&pop.replace('#', &digit));
        let pushed = from.cmd(&format!("{} job{job}", push.replace('#', &digit)));
        assert!(!matches!(pushed, Value::Error(_)), "{push}: {pushed:?}");
        let popped = format!("{:?}", to.read());
        assert!(popped.contains(&format!("job{job}")), "{pop}: {popped} instead of job {job}");
    }
}

fn change_under_load(doors: [&Server; 2], rounds: usize) {
    let ([one, other], mut clients) = (doors, Clients::default());
    store(&mut one.conn(), "q:old:", 2000);
    done(one, &["XGROUP CREATE q:stream all $ MKSTREAM"]);
    for (push, pop) in [
        ("RPUSH q:jobs:#", "BLPOP q:jobs:0 q:jobs:1 q:jobs:2 0"),
        ("RPUSH q:due:#", "BLMOVE q:due:# q:claimed LEFT RIGHT 0"),
        ("ZADD q:marker 1", "BZPOPMIN q:marker 0"),
        ("XADD q:stream MAXLEN 9 * job", "XREADGROUP GROUP all me BLOCK 0 STREAMS q:stream >"),
    ] {
        clients.add(queue(one.conn(), other.conn(), push, pop));
    }
    let (mut publisher, mut subscriber) = (other.conn(), one.conn());
    for channel in 0..5 {
        subscriber.cmd(&format!("SUBSCRIBE q:news:{channel}"));
    }
    clients.add(move |step| {
        assert_eq!(publisher.cmd(&format!("PUBLISH q:news:{} {step}", step % 5)).int(), 1);
        assert_eq!(subscriber.read().items()[2].text(), step.to_string());
    });
    let mut conn = other.conn();
    clients.add(move |step| {
        let keys = || (0..20).map(|at| format!("INCR q:count:{at}\r\nINCR other:{at}\r\n"));
        conn.send_raw(keys().collect::<String>().as_bytes());
        (0..40).for_each(|_| assert_eq!(conn.read().int(), step as i64 + 1));
    });
    let mut conn = one.conn();
    clients.add(move |step| {
        let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', 'q:jobs:undeclared')";
        assert_eq!(conn.cmd(&format!("EVAL \"{script}\" 1 q:script")).int(), step as i64 + 1);
        let replies = super::super::exec(&mut conn, "INCR q:done;INCR q:next;INCRBY q:script 0");
        assert!(replies.items().iter().all(|it| it.int() == step as i64 + 1), "{replies:?}");
    });
    let mut conn = other.conn();
    clients.add(move |_| assert_eq!(conn.cmd("KEYS q:old:*").items().len(), 2000));
    for rules in RULES.iter().cycle().take(rounds) {
        clients.advance();
        set_rules(other, rules);
    }
    clients.advance();
    drop(clients.stop);
    clients.threads.into_iter().for_each(|(thread, _)| thread.join().unwrap());
    assert_stored(one, "q:old:", 2000);
}

#[test]
fn through_two_coordinators() {
    let cluster = Cluster::start_with(3, 1);
    change_under_load([0, 1].map(|at| &cluster.coordinators[at].server), 24);
}

#[test]
fn in_one_process() {
    for flags in [&[][..], &["--replicas", "1", "--workers", "2"]] {
        change_under_load([&Server::up(flags); 2], 12);
    }
}
