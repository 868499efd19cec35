//! Silent connections to the port for members do not prevent others from joining.

use crate::cluster::harness::Cluster;
use crate::util::{wait_for, wait_within};
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

/// 3 times the maximum duration of a join. Without a limit on silent connections, it would take as long as they last.
const JOIN: Duration = Duration::from_secs(3 * 3);

/// Silent connections, which are opened again when they are closed.
struct Silence {
    thread: Option<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
    opened: Arc<AtomicUsize>,
}

impl Silence {
    fn keep_up(addr: &str, count: usize) -> Silence {
        let (addr, stop, opened) =
            (addr.to_owned(), Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (stopped, counter) = (stop.clone(), opened.clone());
        let thread = std::thread::spawn(move || {
            let mut streams: Vec<Option<TcpStream>> = (0..count).map(|_| None).collect();
            while !stopped.load(Relaxed) {
                for stream in &mut streams {
                    let is_open = stream.as_mut().is_some_and(|stream| {
                        let read = stream.read(&mut [0; 256]);
                        read.map_or_else(
                            |error| error.kind() == ErrorKind::WouldBlock,
                            |read| read > 0,
                        )
                    });
                    if !is_open && !stopped.load(Relaxed) {
                        *stream = TcpStream::connect(&addr).ok();
                        if let Some(stream) = stream {
                            stream.set_nonblocking(true).unwrap();
                            if counter.fetch_add(1, Relaxed) >= count {
                                // A thousand new connections per second would be a different attack, and too much for a
                                // small machine.
                                std::thread::sleep(Duration::from_millis(5));
                            }
                        }
                    }
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let silence = Silence { thread: Some(thread), stop, opened };
        wait_for("the connections", || silence.opened.load(Relaxed) >= count);
        silence
    }
}

impl Drop for Silence {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

/// A node joins, and the cluster recovers after a restart of its authority, in spite of `count` silent connections.
fn check(count: usize) {
    let mut cluster = Cluster::start(1);
    let silence = Silence::keep_up(&cluster.authority().control, count);
    cluster.add_node();
    let id = cluster.nodes[1].id.clone();
    let authority = cluster.authority();
    wait_within("the node is a member", JOIN, || {
        authority.overview()["status"].to_string().contains(&id)
    });
    cluster.wait_settled(2);
    cluster.coordinators[0].server.kill();
    cluster.coordinators[0].restart();
    cluster.wait_settled(2);
    assert!(silence.opened.load(Relaxed) > count, "they are kept up");
    drop(silence);
}

#[test]
fn two_hundred_and_fifty_six_silent_connections_stop_no_join() {
    check(256);
}

#[test]
fn a_thousand_silent_connections_stop_no_join() {
    check(1000);
}
