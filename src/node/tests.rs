//! Tests of cluster nodes over TCP. The tests set the fences and the slot table themselves.

mod channels;
mod copies;
mod large;
mod redis;

use super::Node;
use crate::EVENTUALLY;
use crate::cluster::{
    Asked, ClusterHandle, Fence, INTERNAL_USER, Member, NodeId, Secret, Table, now_ms,
};
use crate::config::{Config, PARAMS};
use crate::server::{self, Listeners, Role, Running, Server};
use crate::store::{Policy, Store};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const ALL: Range<u16> = 0..16_384;
const BETWEEN_FOO: &str = "-TRYAGAIN Slot 12182 is between two nodes; nothing was executed";
const DOWN: &str = "-CLUSTERDOWN Hash slot not served";
const NO_LEASE: &str = "-CLUSTERDOWN this node holds no lease just now; nothing was executed";

/// A node that is a member of a cluster.
struct Peer {
    running: Option<Running>,
    cluster: Arc<ClusterHandle>,
}

impl Peer {
    fn start(id: u8, workers: usize, settings: &[(&str, &str)]) -> Self {
        let config = Config::default();
        config.set_number_of(
            crate::config::Setting::EnableDebugCommand,
            crate::config::DebugAccess::Everybody as u64,
        );
        config.set_number_of(crate::config::Setting::ClusterEnabled, 1);
        for &(name, value) in settings {
            let param = PARAMS.iter().find(|param| param.name == name).unwrap();
            config.set(param, value).unwrap();
        }
        let listeners = Listeners::bind("0.0.0.0:0", &config, "the test").unwrap();
        let address = format!("127.0.0.1:{}", listeners.addr.port());
        let secret = Secret::of(b"key");
        let (cluster, _) = ClusterHandle::new(NodeId([id; 20]), address, secret, Some(workers));
        let store = Arc::new(Store::new(0, Policy::AllkeysLru));
        let server = Server::new(
            Role::Node,
            config,
            Some(store.clone()),
            workers,
            crate::command::entries(),
        );
        server.cluster.set(cluster.clone()).ok().unwrap();
        let (controls, shared) = (Arc::default(), server.clone());
        let make = move |worker| Node::new(store.clone(), &controls, &shared, worker);
        let running = Some(server::start(server, listeners, make).unwrap());
        Peer { running, cluster }
    }

    /// Starts a node with one worker, all slots, and a lease that does not expire.
    fn alone() -> Self {
        let member = Peer::start(1, 1, &[]);
        member.tell(&table(&[(&member, ALL)]));
        member.serve(ALL, u64::MAX);
        member
    }

    fn serve(&self, slots: Range<u16>, until_ms: u64) {
        let fence = Arc::new(Fence::for_tests(7, slots, until_ms));
        self.cluster.fences.as_ref().unwrap().publish(&fence);
    }

    fn tell(&self, table: &Table) {
        self.cluster.take_table(table, None);
    }

    fn conn(&self) -> Conn {
        Conn::to(&self.cluster.address)
    }

    /// Connects and logs in as a coordinator.
    fn link(&self) -> Conn {
        let mut conn = self.conn();
        assert!(conn.log_in(self.cluster.id, b"key"));
        conn
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            running.server.stop();
            running.join();
        }
    }
}

fn table(primaries: &[(&Peer, Range<u16>)]) -> Table {
    let mut table = Table { epoch: 7, ..Table::default() };
    for (member, slots) in primaries {
        let (id, address) = (member.cluster.id, member.cluster.address.clone());
        let number = table.admit(Member { id, address, capacity: 1 });
        table.set_primary(slots.clone(), Some(number));
    }
    table
}

struct Conn(TcpStream, Vec<u8>);

impl Conn {
    fn to(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
        Conn(stream, Vec::new())
    }

    fn send(&mut self, lines: &[&str]) {
        let text: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        self.0.write_all(text.as_bytes()).unwrap();
    }

    /// Reads a line of a reply; `None` if the connection is closed.
    fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.1.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.1.drain(..=end).collect();
                return Some(String::from_utf8(line).unwrap().trim_end().to_owned());
            }
            let mut bytes = [0; 4096];
            match self.0.read(&mut bytes) {
                Ok(0) => return None,
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return None,
                read => self.1.extend_from_slice(&bytes[..read.unwrap()]),
            }
        }
    }

    /// Sends a request. Returns the first line of the reply.
    fn cmd(&mut self, line: &str) -> String {
        self.send(&[line]);
        self.line().unwrap_or_else(|| panic!("{line}: closed"))
    }

    /// Logs in like a coordinator that has this key and expects this node. Returns whether that succeeds.
    fn log_in(&mut self, node: NodeId, key: &[u8]) -> bool {
        let asked = Asked::new("coordinator", &node.to_string()).unwrap();
        let first = self.cmd(&format!("LARDER CHALLENGE {}", asked.challenge().join(" ")));
        assert_eq!(first, "*2");
        assert_eq!(self.line().unwrap(), ":1");
        assert_eq!(self.line().unwrap(), "$64");
        let nonce = self.line().unwrap();
        let (proof, expected) = asked.answered(&Secret::of(key), 1, &nonce).unwrap();
        let reply = self.cmd(&format!("LARDER PROVE {proof}"));
        if reply != "$64" {
            assert!(reply.starts_with("-WRONGPASS"), "{reply}");
            return false;
        }
        expected.is(self.line().unwrap().as_bytes())
    }

    /// Sends a request. Returns the reply, which must be a bulk string.
    fn text(&mut self, line: &str) -> String {
        let length: usize = self.cmd(line)[1..].parse().unwrap();
        while self.1.len() < length + 2 {
            let mut bytes = [0; 4096];
            let read = self.0.read(&mut bytes).unwrap();
            self.1.extend_from_slice(&bytes[..read]);
        }
        let text: Vec<u8> = self.1.drain(..length + 2).collect();
        String::from_utf8(text[..length].to_vec()).unwrap()
    }

    /// Reads lines up to this one. Returns them separated by spaces.
    fn until(&mut self, last: &str) -> String {
        let mut lines = vec![self.line().unwrap()];
        while lines.last().is_some_and(|line| line != last) {
            lines.push(self.line().unwrap());
        }
        lines.join(" ")
    }

    fn expect(&mut self, pairs: &[(&str, &str)]) {
        for (line, want) in pairs {
            assert_eq!(self.cmd(line), *want, "{line}");
        }
    }
}

#[test]
fn clients_are_told_where_a_slot_is() {
    let (one, two) = (Peer::start(1, 2, &[]), Peer::start(2, 2, &[]));
    let mut conn = one.conn();
    // The node has neither a lease nor a table yet.
    conn.expect(&[("PING", "+PONG"), ("GET bar", DOWN)]);
    let mut shared = table(&[(&one, 0..8000), (&two, 8000..16_384)]);
    one.tell(&shared);
    conn.expect(&[("GET bar", DOWN), ("PING", "+PONG")]);
    one.serve(0..8000, u64::MAX);
    // foo is in slot 12182, bar in 5061.
    let moved = format!("-MOVED 12182 {}", two.cluster.address);
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot";
    conn.expect(&[
        ("SET bar 1", "+OK"),
        ("GET foo", &moved),
        ("OBJECT ENCODING foo", &moved),
        ("MGET bar foo", cross),
        ("MGET foo bar", cross),
        ("MSET foo 1 {foo}b 2", &moved),
        ("MSET bar 1 {bar}b 2", "+OK"),
        ("DEL bar {bar}b", ":2"),
        ("ASKING", "+OK"),
        ("GET foo", &moved),
    ]);
    // Queueing a command for a slot of another node aborts the transaction.
    conn.expect(&[
        ("MULTI", "+OK"),
        ("SET bar 1", "+QUEUED"),
        ("SET foo 1", &moved),
        ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
        ("EXISTS bar", ":0"),
        ("MULTI", "+OK"),
        ("SET bar 1", "+QUEUED"),
        ("SET baz 1", "+QUEUED"),
        ("EXEC", cross),
        ("EXISTS bar", ":0"),
    ]);
    // The node loses the slot before EXEC, so the whole transaction is refused and ends.
    conn.expect(&[("MULTI", "+OK"), ("SET bar 1", "+QUEUED"), ("INCR bar", "+QUEUED")]);
    one.serve(6000..8000, u64::MAX);
    let between = "-TRYAGAIN Slot 5061 is between two nodes; nothing was executed";
    conn.expect(&[("EXEC", between), ("EXEC", "-ERR EXEC without MULTI")]);
    shared.epoch += 1;
    shared.set_primary(0..6000, None);
    one.tell(&shared);
    conn.expect(&[("SET bar 1", between), ("PING", "+PONG")]);
    // According to the table, the slot belongs to this node, but its fence does not admit it yet.
    one.tell(&table(&[(&one, ALL)]));
    conn.expect(&[("SET foo 1", BETWEEN_FOO)]);
    one.serve(ALL, 0);
    conn.expect(&[("SET foo 1", DOWN)]);
    one.serve(ALL, u64::MAX);
    conn.expect(&[("SET foo 1", "+OK"), ("MULTI", "+OK"), ("APPEND foo 2", "+QUEUED")]);
    conn.expect(&[("EXEC", "*1"), ("DBSIZE", ":2")]);
}

#[test]
fn clients_have_one_database_and_coordinators_all() {
    let member = Peer::alone();
    let not_allowed = "-ERR SELECT is not allowed in cluster mode";
    let copy = "-ERR Copying to another database is not allowed in cluster mode";
    member.conn().expect(&[
        ("SELECT 0", "+OK"),
        ("SELECT 1", not_allowed),
        ("SELECT 99", not_allowed),
        ("SELECT x", "-ERR value is not an integer or out of range"),
        ("SET a 1", "+OK"),
        ("COPY a {a}b DB 0", ":1"),
        ("COPY a {a}b DB 1", copy),
        ("COPY a {a}b DB 99", "-ERR DB index is out of range"),
        ("MULTI", "+OK"),
        ("SELECT 1", "+QUEUED"),
        ("EXEC", "*1"),
    ]);
    let mut link = member.link();
    link.expect(&[
        ("SELECT 15", "+OK"),
        ("SELECT 16", "-ERR DB index is out of range"),
        ("MSET a 1 b 2 c 3", "+OK"),
        ("COPY a a DB 1", ":1"),
        ("DBSIZE", ":3"),
        // A client that logs in as an ordinary user is back in the first database.
        ("AUTH default x", "+OK"),
        ("DBSIZE", ":2"),
        ("SELECT 15", not_allowed),
    ]);
}

#[test]
fn coordinators_log_in() {
    let member = Peer::alone();
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.";
    let mut conn = member.conn();
    let not_internal = "-ERR LARDER EPOCH is for coordinators that joined the cluster of this node";
    conn.expect(&[("ACL WHOAMI", "$7"), ("PING", "default")]);
    assert_eq!(conn.line().unwrap(), "+PONG");
    conn.expect(&[
        (&format!("AUTH {INTERNAL_USER} x"), wrong),
        (&format!("HELLO 3 AUTH {INTERNAL_USER} x"), wrong),
        ("LARDER PROVE 00", "-ERR LARDER PROVE without LARDER CHALLENGE"),
        ("LARDER EPOCH 3", not_internal),
    ]);
    assert!(!conn.log_in(member.cluster.id, b"another key"));
    conn.expect(&[("LARDER EPOCH 3", not_internal)]);
    assert!(conn.log_in(member.cluster.id, b"key"));
    assert!(conn.cmd("HELLO 3").starts_with('%'));
    while conn.line().unwrap() != "modules" {}
    assert_eq!(conn.line().unwrap(), "*0");
    conn.expect(&[("ACL WHOAMI", "$18"), ("LARDER EPOCH 3", INTERNAL_USER)]);
    assert_eq!(conn.line().unwrap(), "+OK");
    conn.expect(&[
        ("LARDER EPOCH x", "-ERR value is not an integer or out of range"),
        ("LARDER EPOCH -1", "-ERR value is not an integer or out of range"),
        // Keys of several slots that are all on this node.
        ("MSET foo 1 bar 2", "+OK"),
        ("DEL foo bar", ":2"),
    ]);
    let table = conn.cmd("LARDER TABLE hash");
    assert!(table.starts_with("-ERR this node is a member of a cluster: start"), "{table}");
    conn.expect(&[("RESET", "+RESET"), ("LARDER EPOCH 3", not_internal)]);
}

#[test]
fn links_are_known_until_they_end() {
    let member = Peer::alone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let wait = |epoch| {
        let limit = Duration::from_millis(50);
        let all = async { tokio::time::timeout(limit, member.cluster.all_links_at(epoch)).await };
        runtime.block_on(all).is_ok()
    };
    let (mut one, mut two, mut three) = (member.link(), member.link(), member.link());
    one.expect(&[("LARDER EPOCH 3", "+OK")]);
    two.expect(&[("LARDER EPOCH 4", "+OK")]);
    three.expect(&[("LARDER EPOCH 5", "+OK")]);
    assert!(wait(3) && !wait(4));
    one.expect(&[("LARDER EPOCH 5", "+OK")]);
    assert!(wait(4) && !wait(5));
    two.expect(&[("RESET", "+RESET")]);
    assert!(wait(5) && !wait(6));
    drop((one, three));
    let gone = std::time::Instant::now();
    while !wait(6) {
        assert!(gone.elapsed() < EVENTUALLY);
    }
}

#[test]
fn coordinators_are_told_that_nothing_was_executed() {
    let member = Peer::start(1, 1, &[]);
    let mut link = member.link();
    link.expect(&[("SET foo 1", NO_LEASE)]);
    member.serve(0..8000, u64::MAX);
    let other = Peer::start(2, 1, &[]);
    member.tell(&table(&[(&member, 0..8000), (&other, 8000..16_384)]));
    link.expect(&[
        ("SET foo 1", BETWEEN_FOO),
        ("MSET bar 1 foo 1", BETWEEN_FOO),
        ("EXISTS bar", ":0"),
        // For coordinators, commands are refused at EXEC only, because they read only that reply.
        ("MULTI", "+OK"),
        ("SET bar 1", "+QUEUED"),
        ("SET foo 1", "+QUEUED"),
        ("EXEC", BETWEEN_FOO),
        ("EXISTS bar", ":0"),
    ]);
    member.serve(0..8000, 0);
    link.expect(&[("MULTI", "+OK"), ("SET bar 1", "+QUEUED"), ("EXEC", NO_LEASE)]);
}

#[test]
fn a_refused_report_tells_whether_a_lease_is_expected() {
    const NOT_SERVING: &str = "-TRYAGAIN this node serves no slots just now";
    let member = Peer::start(1, 1, &[]);
    let mut link = member.link();
    for (slots, until_ms, reply) in [
        (ALL, 0, NOT_SERVING),
        (ALL, now_ms(), "-TRYAGAIN this node waits for the next leader to renew its lease"),
        (0..0, now_ms(), NOT_SERVING),
        (ALL, now_ms() - crate::cluster::ELECTION_MAX_MS, NOT_SERVING),
        (ALL, u64::MAX, ":0"),
    ] {
        member.serve(slots, until_ms);
        link.expect(&[("LARDER TXN 1 REPORT", reply)]);
    }
}

/// If the lease expires while requests are being executed, the client must not learn the outcome.
#[test]
fn nothing_is_replied_after_the_lease() {
    for workers in [1, 2] {
        let member = Peer::start(1, workers, &[]);
        let mut conn = member.conn();
        // A transaction does not leave the fence. Without one, a long command ends a part of the batch.
        for lines in [
            &["MULTI", "SET a 1", "DEBUG SLEEP 0.4", "GET a", "EXEC", "PING"][..],
            // The subscribers may be at the next primary.
            &["MULTI", "PUBLISH a x", "DEBUG SLEEP 0.4", "EXEC", "PING"],
            &["SET a 1", "DEBUG SLEEP 0.4", "GET a", "PING"],
        ] {
            member.serve(ALL, now_ms() + 200);
            let mut doomed = member.conn();
            doomed.send(lines);
            let first = doomed.line();
            if lines[0] == "MULTI" {
                assert_eq!(first, None);
            } else {
                // Replies to requests that were executed in time are sent; later requests are refused.
                assert_eq!(first.as_deref(), Some("+OK"));
                assert_eq!(doomed.line().as_deref(), Some("+OK"));
                assert_eq!(doomed.line().as_deref(), Some(DOWN));
                assert_eq!(doomed.line().as_deref(), Some("+PONG"));
            }
            conn.expect(&[("PING", "+PONG"), ("GET a", DOWN)]);
        }
        // The publication of another fence waits for requests that started under the old one.
        member.serve(ALL, u64::MAX);
        conn.send(&["MULTI", "SET a 1", "DEBUG SLEEP 0.2", "SET a 2", "EXEC", "GET a"]);
        std::thread::sleep(Duration::from_millis(50));
        member.serve(0..0, u64::MAX);
        let replies: Vec<String> = (0..10).map(|_| conn.line().unwrap()).collect();
        assert_eq!(replies[4..], ["*3", "+OK", "+OK", "+OK", "$1", "2"]);
        conn.expect(&[("GET a", DOWN)]);
    }
}

/// Previously, the calls of a script failed from the end of the lease on, after others had been executed.
#[test]
fn a_script_does_not_stop_halfway_at_the_end_of_the_lease() {
    let member = Peer::start(1, 1, &[]);
    member.serve(ALL, now_ms() + 200);
    let mut doomed = member.conn();
    let now =
        "local function now() local t = redis.call('time') return t[1] * 1000 + t[2] / 1000 end";
    let waits = "local e = now() + 300 while now() < e do end";
    let set = |key: i32| format!("redis.call('set', KEYS[{key}], 1)");
    let script = [now, &set(1), waits, &set(2)].join(" ");
    doomed.send(&[&format!("EVAL \"{script}\" 2 {{a}}1 {{a}}2")]);
    assert_eq!(doomed.line(), None);
    // Without a lease, none is started, even if it names no keys.
    member.conn().expect(&[("EVAL 'return 1' 0", DOWN), ("EVAL 'return 1' 1 a", DOWN)]);
    member.serve(ALL, u64::MAX);
    member.conn().expect(&[("EXISTS {a}1 {a}2", ":2"), ("EVAL 'return 1' 0", ":1")]);
}

/// Long commands without keys do not delay the publication of another fence.
#[test]
fn long_commands_do_not_hold_the_fence() {
    let member = Peer::alone();
    let mut conn = member.conn();
    conn.send(&["SET a 1", "DEBUG SLEEP 0.5", "GET a"]);
    std::thread::sleep(Duration::from_millis(100));
    let start = std::time::Instant::now();
    member.serve(ALL, u64::MAX);
    assert!(start.elapsed() < Duration::from_millis(300));
    let replies: Vec<String> = (0..4).map(|_| conn.line().unwrap()).collect();
    assert_eq!(replies, ["+OK", "+OK", "$1", "1"]);
}

#[test]
fn clients_of_other_machines_may_log_in_as_coordinators_only() {
    let Some(address) = other_address() else { return };
    let denied = format!("-{}", crate::server::DENIED.text());
    let member = Peer::alone();
    let port = member.cluster.address.rsplit_once(':').unwrap().1.to_owned();
    let address = format!("{address}:{port}");
    let mut conn = Conn::to(&address);
    conn.expect(&[
        ("PING", &denied),
        ("GET a", &denied),
        ("CLUSTER NODES", &denied),
        ("HELLO 3", &denied),
        ("AUTH default x", &denied),
        ("HELLO 3 AUTH default x", &denied),
        ("RESET", "+RESET"),
        ("PING", &denied),
    ]);
    assert!(conn.log_in(member.cluster.id, b"key"));
    conn.expect(&[("PING", "+PONG"), ("RESET", "+RESET"), ("PING", &denied)]);
    assert!(denied.starts_with("-DENIED this server has no password"));
    // If a password is set, these clients are treated like all others.
    let member = Peer::start(2, 1, &[("requirepass", "sesame")]);
    let port = member.cluster.address.rsplit_once(':').unwrap().1.to_owned();
    let mut conn = Conn::to(&address.replace(address.rsplit_once(':').unwrap().1, &port));
    conn.expect(&[
        ("PING", "-NOAUTH Authentication required."),
        ("AUTH sesame", "+OK"),
        ("PING", "+PONG"),
    ]);
    assert!(conn.log_in(member.cluster.id, b"key"));
    conn.expect(&[("LARDER EPOCH 1", "+OK")]);
}

/// Returns an address of this machine that is not a loopback address, if it has one.
fn other_address() -> Option<String> {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
    // Sends nothing. The system only chooses the source address.
    socket.connect("192.0.2.1:9").ok()?;
    let ip = socket.local_addr().unwrap().ip();
    (!ip.is_loopback()).then(|| ip.to_string())
}
