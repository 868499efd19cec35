//! A cluster that is ready will not move any slots.

use crate::cluster::harness::{Cluster, Home, cluster_command, overview, shares, wait_settled};
use crate::util::{Conn, Server, Settled, Value, wait_for};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const KEYS: i64 = 300;
/// Within this time, all slots that still had to move would have moved.
const LATER: Duration = Duration::from_secs(4);

fn store_keys(conn: &mut Conn) {
    for number in 0..KEYS {
        let reply = conn.cmd(&format!("SET key:{number} {number}"));
        assert_eq!(reply, Value::Simple("OK".into()));
    }
}

/// Checks that a cluster has settled without any wait, and that all keys remain.
#[track_caller]
fn assert_ready(server: &Server, owners: usize) {
    let mut conn = server.conn();
    let before = overview(&mut conn);
    store_keys(&mut conn);
    let settled = Settled { has_equal_shares: false, ..Settled::owners(owners) };
    assert_eq!(settled.flaw(&before), None, "{before:#}");
    std::thread::sleep(LATER);
    let after = overview(&mut conn);
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(KEYS), "{before:#}\n{after:#}");
    assert_eq!(before["epoch"], after["epoch"]);
}

/// Keeps all cores busy until it is dropped.
struct Busy(Arc<AtomicBool>);

impl Busy {
    fn start() -> Busy {
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..8 {
            let stop = stop.clone();
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        Busy(stop)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn up_is_ready_when_all_nodes_have_their_slots() {
    let busy = Busy::start();
    let up = Server::up(&["--nodes", "12"]);
    drop(busy);
    assert_ready(&up, 12);
}

#[test]
fn up_with_another_node_is_ready_when_that_has_its_slots() {
    let home = Home::new();
    let (key, data) = (home.key(), home.path("up"));
    let start = |nodes: &str| {
        let mut args = vec!["--cluster-key-file", &key, "--cluster-addr", "127.0.0.1:0"];
        args.extend(["--data-dir", &data, "--nodes", nodes]);
        Server::up(&args)
    };
    assert!(start("2").terminate().success());
    let up = start("3");
    assert_ready(&up, 3);
}

#[test]
fn the_first_slot_is_served_when_all_that_join_are_known() {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    // After this time, the authority no longer waits for leases that an earlier process may have granted.
    std::thread::sleep(Duration::from_secs(2));
    let first = home.node(&[&authority.control], &[]);
    std::thread::sleep(Duration::from_millis(300));
    let second = home.node(&[&authority.control], &[]);
    let mut conn = authority.server.conn();
    wait_for("a slot is served", || conn.cmd("SET key:0 0") == Value::Simple("OK".into()));
    let table = overview(&mut conn)["epoch"].clone();
    wait_for("all slots are served", || matches!(conn.cmd("DBSIZE"), Value::Int(_)));
    store_keys(&mut conn);
    wait_settled(&authority.server, 2);
    std::thread::sleep(LATER);
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(KEYS));
    assert_eq!(overview(&mut conn)["epoch"], table);
    for node in [&first, &second] {
        assert!(node.server.stdout.iter().any(|line| line.starts_with("Ready for connections;")));
    }
}

#[test]
fn the_status_says_what_is_yet_to_move() {
    let cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    // While the slot table cannot be written, no slot moves.
    let in_the_way = format!("{}/table.new", cluster.authority().data);
    std::fs::create_dir(&in_the_way).unwrap();
    let reply = cluster.nodes[0].server.conn().cmd("CONFIG SET maxmemory 300mb");
    assert_eq!(reply, Value::Simple("OK".into()));
    wait_for("slots are to move", || overview(&mut conn)["status"]["planned"] == 4096);
    let page = cluster_command(&["status", &cluster.authority().server.addr]);
    assert!(page.contains("4,096 slots to move"), "{page}");
    std::fs::remove_dir(&in_the_way).unwrap();
    wait_for("the larger node has three times as many slots", || {
        let told = overview(&mut conn);
        let mut slots: Vec<u64> = shares(&told).into_iter().map(|(_, slots)| slots).collect();
        slots.sort_unstable();
        slots == [4096, 12288] && told["status"]["planned"] == 0
    });
}

#[test]
fn up_that_cannot_form_its_cluster_is_not_ready_and_can_be_stopped() {
    let home = Home::new();
    let data = home.path("up");
    // A directory is in the place of the slot table.
    std::fs::create_dir_all(format!("{data}/table.new/in-the-way")).unwrap();
    let mut command = crate::util::larder(&["up", "--port", "0", "--cluster-addr", "127.0.0.1:0"]);
    command.args(["--cluster-key-file", &home.key(), "--data-dir", &data]);
    let (mut server, lines) = Server::launch(&mut command);
    wait_for("it says what is wrong", || server.stderr().contains("table.json"));
    wait_for("it says that it waits", || {
        server.stderr().lines().any(|line| {
            ["WARN", "the cluster has not formed yet", "joined=0"]
                .iter()
                .all(|word| line.contains(word))
        })
    });
    let printed: Vec<String> = lines.try_iter().collect();
    assert!(printed.iter().any(|line| line.starts_with("coordinator ")), "{printed:?}");
    assert!(!printed.iter().any(|line| line.starts_with("Ready")), "{printed:?}");
    assert!(server.terminate().success(), "{}", server.stderr());
}
