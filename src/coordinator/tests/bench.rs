//! A test bench: a coordinator whose slot tables come from the test, with fake nodes and clients.

use super::fake::{Fake, World};
use crate::EVENTUALLY;
use crate::cluster::{ClusterHandle, Member, NodeId, Order, Route, Secret, SlotTable, Table};
use crate::config::{Config, PARAMS, Setting};
use crate::coordinator::{Controls, Coordinator};
use crate::resp::{ArgsBuf, Framer};
use crate::server::{self, Listeners, Role, Running, Server};
use bytes::BytesMut;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The coordinator's timeout in tests whose subject it is.
pub(super) const PATIENCE: Duration = Duration::from_millis(400);
/// The timeout in other tests. A test that waits in vain must fail before the timeout ends the wait.
pub(super) const NEVER: Duration = EVENTUALLY.saturating_mul(2);

pub(super) struct Bench {
    pub(super) world: Arc<World>,
    pub(super) fakes: Vec<Arc<Fake>>,
    /// The current table.
    pub(super) table: Table,
    pub(super) cluster: Arc<ClusterHandle>,
    _orders: mpsc::Receiver<Order>,
    running: Option<Running>,
}

pub(super) fn id(number: usize) -> NodeId {
    NodeId([number as u8; 20])
}

impl Bench {
    /// Starts nodes, none of which is a member yet, and a coordinator. `timeout` is how long nodes may be silent,
    /// and how long requests may wait for a slot.
    pub(super) fn start(nodes: usize, workers: usize, timeout: Duration) -> Self {
        let world = Arc::<World>::default();
        let fakes = (0..nodes).map(|number| Fake::start(number, &world)).collect();
        let config = Config::default();
        let backend_ms = timeout.as_millis();
        for (id, value) in
            [(Setting::BackendTimeoutMs, backend_ms), (Setting::ConnectTimeoutMs, 10_000)]
        {
            config.set(&PARAMS[id as usize], &value.to_string()).unwrap();
        }
        // The fake nodes have no locks.
        config.set(&PARAMS[Setting::Atomicity as usize], "node").unwrap();
        let listeners = Listeners::bind("127.0.0.1:0", &config, "the test").unwrap();
        let server =
            Server::new(Role::Coordinator, config, None, workers, crate::command::entries());
        let (cluster, orders) =
            ClusterHandle::new(id(99), listeners.addr.to_string(), Secret::of(b"key"), None);
        server.cluster.set(cluster.clone()).ok().unwrap();
        let (part, controls, shared) =
            (cluster.clone(), Arc::<Controls>::default(), server.clone());
        let make = move |worker| Coordinator::of_cluster(&part, &controls, &shared, worker);
        let running = Some(server::start(server, listeners, make).unwrap());
        Bench { world, fakes, table: Table::default(), cluster, _orders: orders, running }
    }

    /// Makes all nodes members, from the next table on.
    pub(super) fn admit(&mut self) {
        for (number, fake) in self.fakes.iter().enumerate() {
            let address = fake.addr.clone();
            self.table.admit(Member { id: id(number), address, capacity: 1 });
        }
    }

    /// Starts nodes as members. The first one owns all slots.
    pub(super) fn with_members(nodes: usize, workers: usize) -> Self {
        Bench::with_timeout(nodes, workers, NEVER)
    }

    /// Does the same with another timeout.
    pub(super) fn with_timeout(nodes: usize, workers: usize, timeout: Duration) -> Self {
        let mut bench = Bench::start(nodes, workers, timeout);
        bench.admit();
        bench.publish(&[(0..16384, Some(0))]);
        bench.fakes.iter().for_each(|fake| drop(fake.link(workers - 1)));
        bench
    }

    /// Waits until the coordinator has adopted the table.
    pub(super) fn settle(&self) {
        self.fakes.iter().for_each(|fake| fake.all_links_at(self.table.epoch));
    }

    /// Publishes the next table, with new primaries of these slots.
    pub(super) fn publish(&mut self, slots: &[(std::ops::Range<u16>, Option<u16>)]) {
        self.table.epoch += 1;
        for (range, primary) in slots {
            self.table.set_primary(range.clone(), *primary);
        }
        self.publish_with(&[]);
    }

    /// Publishes the current table again, with these nodes down.
    pub(super) fn publish_with(&self, down: &[NodeId]) {
        let route = |slot| match self.table.slots.get(slot).primary {
            Some(number) => Route::To(number),
            None if self.table.members.is_empty() => Route::Down,
            None => Route::Wait,
        };
        let table = SlotTable::of_table(&self.table, |id| down.contains(&id), route);
        self.cluster.routes.send_replace(Arc::new(table));
    }

    /// Publishes a table with a new primary of a key's slot.
    pub(super) fn give(&mut self, key: &str, primary: Option<u16>) {
        let slot = crate::cluster::slot_of(key.as_bytes());
        self.publish(&[(slot..slot + 1, primary)]);
    }

    /// Returns the table's epoch.
    pub(super) fn epoch(&self) -> u64 {
        self.table.epoch
    }

    pub(super) fn client(&self) -> Client {
        let addr = self.running.as_ref().unwrap().server.addr().unwrap();
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_nodelay(true).unwrap();
        Client { stream, buf: Vec::new(), framer: Framer::default() }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            running.server.stop();
            running.join();
        }
    }
}

/// A client.
pub(super) struct Client {
    stream: TcpStream,
    buf: Vec<u8>,
    framer: Framer,
}

impl Client {
    /// Sends one inline request per line.
    pub(super) fn send(&mut self, lines: &[&str]) {
        let text: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        self.stream.write_all(text.as_bytes()).unwrap();
    }

    /// Sends a request as an array, which may be long.
    pub(super) fn send_words(&mut self, words: &[&str]) {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let mut request = BytesMut::new();
        ArgsBuf::build(&words).args().encode_into(&mut request);
        self.stream.write_all(&request).unwrap();
    }

    /// Closes the client's side of the connection. It can still read replies.
    pub(super) fn end(&self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    /// Resets the connection, as the death of the client's process can.
    pub(super) fn reset(self) {
        socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO)).unwrap();
    }

    /// Returns the next reply, with line ends replaced by spaces.
    pub(super) fn reply(&mut self) -> String {
        self.reply_within(EVENTUALLY).expect("a reply")
    }

    /// Returns the next reply, if it arrives in time.
    pub(super) fn reply_within(&mut self, patience: Duration) -> Option<String> {
        self.stream.set_read_timeout(Some(patience)).unwrap();
        loop {
            if let Some(length) = self.framer.frame(&self.buf).unwrap() {
                let reply: Vec<u8> = self.buf.drain(..length).collect();
                return Some(String::from_utf8(reply).unwrap().trim_end().replace("\r\n", " "));
            }
            let mut bytes = [0; 65536];
            match self.stream.read(&mut bytes) {
                Ok(0) => panic!("the connection is closed"),
                Ok(read) => self.buf.extend_from_slice(&bytes[..read]),
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    return None;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Sends a request and returns its reply.
    pub(super) fn ask(&mut self, line: &str) -> String {
        self.send(&[line]);
        self.reply()
    }
}
