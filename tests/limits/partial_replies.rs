//! Limits for all clients together, applied to the data that a coordinator keeps for a request while a node is slow.

use crate::limits::resident;
use crate::util::{Conn, Server, Value, keys, request, wait_for};

const VALUE_BYTES: usize = 4_000_000;

/// A coordinator that waits indefinitely for its two nodes, a key of 4 MB on the first node, and a key on the second
/// one.
struct Slow {
    coordinator: Server,
    nodes: Vec<Server>,
    large: String,
    slow: String,
}

impl Slow {
    fn start(args: &[&str]) -> Slow {
        let nodes: Vec<Server> = (0..2).map(|_| Server::node(&[])).collect();
        let args = [&["--backend-timeout-ms", "600000"], args].concat();
        let coordinator = Server::coordinator(&nodes.iter().collect::<Vec<_>>(), &args);
        let keys = keys(&coordinator, &nodes);
        let mut conn = coordinator.conn();
        let set = conn.args(&[b"SET", keys[0].as_bytes(), &vec![b'x'; VALUE_BYTES]]);
        assert_eq!(set, Value::Simple("OK".into()));
        let [large, slow] = keys.try_into().unwrap();
        Slow { coordinator, nodes, large, slow }
    }

    /// Sends an MGET of `count` large values and of the slow key.
    fn mget(&self, count: usize) -> Conn {
        let mut args = vec!["MGET"];
        args.extend(std::iter::repeat_n(&*self.large, count));
        args.push(&self.slow);
        let mut conn = self.coordinator.conn();
        conn.send_raw(&request(&args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>()));
        conn
    }

    /// Returns the memory of each client according to CLIENT LIST, in descending order. Omits clients with less than
    /// one value.
    fn held(&self) -> Vec<u64> {
        let list = self.coordinator.conn().cmd("CLIENT LIST").text();
        let number = |line: &str| {
            let word = line.split(' ').find_map(|word| word.strip_prefix("tot-mem="));
            word.and_then(|word| word.parse().ok()).unwrap_or(0)
        };
        let mut held: Vec<u64> =
            list.lines().map(number).filter(|&bytes| bytes >= VALUE_BYTES as u64).collect();
        held.sort_unstable_by_key(|&bytes| std::cmp::Reverse(bytes));
        held
    }

    fn evictions(&self) -> usize {
        self.coordinator.stderr().lines().filter(|line| line.contains("client evicted")).count()
    }
}

fn field(info: &str, name: &str) -> u64 {
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).parse().unwrap()
}

/// Replies of a node wait for those of the slow one. They count as memory of their client.
#[test]
fn parts_of_replies_count_while_another_node_is_slow() {
    let slow = Slow::start(&["--maxmemory-clients", "40mb"]);
    slow.nodes[1].freeze();
    let mut small: Vec<Conn> = (0..4).map(|_| slow.mget(1)).collect();
    wait_for("all parts count", || slow.held().len() == 4);
    assert_eq!(slow.evictions(), 0);
    // INFO waits for the nodes, but its values for this server are from now.
    let mut info = slow.coordinator.conn();
    info.send("INFO");
    let before = resident(&slow.coordinator);
    let mut most = 0;
    for number in 1..=8 {
        let mut largest = slow.mget(7);
        wait_for("the largest is closed", || {
            most = most.max(resident(&slow.coordinator).saturating_sub(before));
            slow.evictions() == number
        });
        assert!(largest.closed());
        assert_eq!(slow.held().len(), 4, "the others stay");
    }
    println!("{most} bytes more");
    // The memory of two clients, and the read buffer of the link.
    assert!(most < 120 << 20, "{most} bytes more for clients that are closed");
    slow.nodes[1].thaw();
    let info = info.read().text();
    let counted = field(&info, "mem_clients_normal");
    assert!((4 * VALUE_BYTES as u64..40 << 20).contains(&counted), "{counted} in INFO");
    for conn in &mut small {
        let reply = conn.read();
        assert_eq!(reply.items()[0], Value::Bulk(vec![b'x'; VALUE_BYTES]));
        assert_eq!(reply.items()[1], Value::Null);
    }
    let mut conn = slow.coordinator.conn();
    assert_eq!(field(&conn.cmd("INFO").text(), "evicted_clients"), 8);
    wait_for("nothing is held any more", || slow.held().is_empty());
}

/// If the coordinator executes a part of a transaction itself, the replies are buffered at the client's connection.
#[test]
fn parts_of_a_transaction_count_while_another_node_is_slow() {
    let slow = Slow::start(&["--maxmemory-clients", "20mb"]);
    slow.nodes[1].freeze();
    let exec = |values: usize, own: &str| {
        let mut conn = slow.coordinator.conn();
        let get = format!("GET {}", slow.large);
        for line in std::iter::once("MULTI").chain(std::iter::repeat_n(&*get, values)) {
            conn.cmd(line);
        }
        conn.cmd(&format!("GET {}", slow.slow));
        conn.cmd(own);
        conn.send("EXEC");
        conn
    };
    // The second transaction has a command that the coordinator executes.
    for (evicted, own) in ["PING", "CLIENT SETNAME x"].into_iter().enumerate() {
        let mut small = exec(2, own);
        wait_for("its parts count", || slow.held().len() == 1);
        let held = slow.held()[0];
        assert!((2 * VALUE_BYTES as u64..3 * VALUE_BYTES as u64).contains(&held), "{held}");
        let mut largest = exec(4, own);
        wait_for("the larger one is closed", || slow.evictions() == evicted + 1);
        assert!(largest.closed());
        assert_eq!(slow.held(), [held]);
        slow.nodes[1].thaw();
        let reply = small.read();
        assert_eq!(reply.items().len(), 4);
        assert_eq!(reply.items()[1].text().len(), VALUE_BYTES);
        drop(small);
        wait_for("nothing is held any more", || slow.held().is_empty());
        slow.nodes[1].freeze();
    }
}

/// The servers of `up` share the default limit of a single server.
#[test]
fn the_servers_of_up_share_the_default_for_clients() {
    let limit = |addr: &str| {
        let found = Conn::tcp(addr).cmd("CONFIG GET maxmemory-clients").items()[1].text();
        found.parse::<u64>().unwrap()
    };
    // The available memory changes continuously.
    let is_about = |one: u64, other: u64| one > other / 2 && one < other * 2;
    let single = limit(&Server::node(&[]).addr);
    for kind in [&["--nodes", "7"][..], &["--nodes", "7", "--fixed"]] {
        let up = Server::up(kind);
        assert_eq!(up.nodes.len(), 7);
        for addr in up.nodes.iter().chain([&up.addr]) {
            let each = limit(addr);
            assert!(is_about(each, single / 8), "{each} of {single}");
        }
    }
    let up = Server::up(&["--nodes", "2", "--maxmemory-clients", "64mb"]);
    assert!(up.nodes.iter().all(|addr| limit(addr) == 64 << 20), "who names a value gets it");
}
