//! A client that increments counters on all nodes, and so notices any write that is lost or repeated.

use crate::cluster::load::Stop;
use crate::util::{Conn, Value, wait_for};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

const COUNTERS: usize = 32;

pub struct Counters {
    stop: Stop,
    /// How often all were incremented without an error.
    rounds: Arc<AtomicU64>,
    client: JoinHandle<Vec<Value>>,
}

impl Counters {
    pub fn start(mut conn: Conn) -> Counters {
        let (stop, rounds) = (Stop::default(), Arc::<AtomicU64>::default());
        let (is_stopped, done) = (stop.flag(), rounds.clone());
        let client = std::thread::spawn(move || {
            let requests: String = (0..COUNTERS).map(|n| format!("INCR counter:{n}\r\n")).collect();
            let (mut counters, mut errors) = ([(0, 0); COUNTERS], Vec::new());
            while !is_stopped.load(Relaxed) {
                let before = errors.len();
                conn.send_raw(requests.as_bytes());
                for (last, sent) in &mut counters {
                    *sent += 1;
                    match conn.read() {
                        Value::Int(next) => {
                            assert!(
                                *last < next && next <= *sent,
                                "{next} after {last}, of {sent}"
                            );
                            *last = next;
                        }
                        error => errors.push(error),
                    }
                }
                done.fetch_add(u64::from(errors.len() == before), Relaxed);
                std::thread::sleep(Duration::from_millis(2));
            }
            errors
        });
        let counters = Counters { stop, rounds, client };
        counters.wait_served();
        counters
    }

    /// Waits for a round without errors that has begun after this call.
    #[track_caller]
    pub fn wait_served(&self) {
        let wanted = self.rounds.load(Relaxed) + 2;
        wait_for("all counters to be served", || {
            assert!(!self.client.is_finished(), "the client has failed");
            self.rounds.load(Relaxed) >= wanted
        });
    }

    /// Checks all counters once more. Returns the errors that the client got.
    #[track_caller]
    pub fn stop(self) -> Vec<Value> {
        self.wait_served();
        drop(self.stop);
        self.client.join().unwrap()
    }
}
