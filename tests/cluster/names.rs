//! Servers that know each other by name: they start in any order, move to other addresses, and outlast a slow or failing
//! DNS. Their resolver is `resolver.c`.

use super::harness::{Home, cluster_status, wait_settled};
use crate::util::{
    Server, Settled, Value, free_port, larder_of, ok, preload_library, wait_for, wait_ok,
};
use std::path::{Path, PathBuf};

const KEYS: i64 = 100;
/// A lookup that takes longer than any test.
const HANGS_MS: u32 = 600_000;

/// Machines with names. Each has an address `127.0.0.NUMBER`, and all use the same ports.
struct Site {
    home: Home,
    resolver: PathBuf,
    port: u16,
    control: u16,
}

impl Site {
    fn new() -> Site {
        let resolver = preload_library("cluster/resolver.c");
        Site { home: Home::new(), resolver, port: free_port(), control: free_port() }
    }

    fn publish(&self, name: &str, number: u8, delay_ms: u32) {
        std::fs::write(self.home.path("next"), format!("{delay_ms} 127.0.0.{number}")).unwrap();
        std::fs::rename(self.home.path("next"), self.home.path(name)).unwrap();
    }

    fn withdraw(&self, name: &str) {
        std::fs::remove_file(self.home.path(name)).unwrap();
    }

    fn wait_resolved(&self, server: &Server, name: &str) {
        let note = self.home.path(&format!("{name}.{}", server.pid()));
        wait_for(&format!("{name} is resolved"), || Path::new(&note).exists());
    }

    fn server(&self, role: &str, number: u8, args: &[&str]) -> Server {
        let addr = format!("127.0.0.{number}:{}", self.port);
        let mut command = larder_of(&self.home.program, &[&[role, &addr], args].concat());
        command.env("LD_PRELOAD", &self.resolver);
        command.env("TEST_NAMES", self.home.dir.path());
        match role {
            "node" => command.args(["--maxmemory", "100mb", "--drain-timeout", "60"]),
            _ => command.args(["--connect-timeout-ms", "4000", "--backend-timeout-ms", "8000"]),
        };
        Server::spawn_command(command)
    }

    /// Starts a member that announces its name, and joins those with these names.
    fn member(&self, role: &str, name: &str, number: u8, join: &[&str]) -> Server {
        self.publish(name, number, 0);
        let (key, data) = (self.home.key(), self.home.path(&format!("{name}-data")));
        let control = format!("127.0.0.{number}:{}", self.control);
        let announced = format!("{name}:{}", self.port);
        let join: Vec<String> =
            join.iter().map(|name| format!("{name}:{}", self.control)).collect();
        let join = join.join(",");
        let mut args = vec!["--cluster-key-file", &key, "--data-dir", &data];
        args.extend(["--cluster-addr", &control, "--cluster-announce", &announced]);
        if !join.is_empty() {
            args.extend(["--join", &join]);
        }
        self.server(role, number, &args)
    }
}

#[track_caller]
fn wait_logged(server: &Server, text: &str, times: usize) {
    wait_ok(|| {
        let log = server.stderr();
        let is_logged = log.matches(text).count() >= times;
        is_logged.then_some(()).ok_or_else(|| format!("not {times} times {text:?}:\n{log}"))
    });
}

fn store_keys(coordinator: &Server) {
    let pairs: Vec<String> = (0..KEYS).map(|number| format!("key:{number} v")).collect();
    assert_eq!(coordinator.conn().cmd(&format!("MSET {}", pairs.join(" "))), ok());
}

/// Sends the requests for which a coordinator opens further connections to a node.
fn use_new_links(coordinator: &Server) {
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("EVAL return(7) 1 key:0"), Value::Int(7));
    assert_eq!(conn.cmd("KEYS key:*").items().len(), KEYS as usize);
    assert_eq!(conn.cmd("WATCH key:0"), ok());
    assert_eq!(coordinator.conn3().cmd("GET key:0").text(), "v");
}

#[test]
fn the_founder_starts_last_and_again_when_all_have_moved() {
    let (site, all) = (Site::new(), ["a", "b", "c"]);
    for first in [10, 20] {
        let b = site.member("coordinator", "b", first + 1, &all);
        let c = site.member("coordinator", "c", first + 2, &all);
        let node = site.member("node", "n", first + 3, &all);
        wait_logged(&b, "connected to a coordinator", 1);
        wait_logged(&c, "connected to a coordinator", 1);
        wait_logged(&node, "found a coordinator", 2);
        let a = site.member("coordinator", "a", first, &[]);
        Settled::owners(1).with_coordinators(3).wait([&a, &b, &c]);
    }
}

#[test]
fn a_named_member_that_knows_nobody_is_found_by_a_cluster_that_serves() {
    let site = Site::new();
    let a = site.member("coordinator", "a", 10, &[]);
    let _first = site.member("node", "n", 11, &["a", "m"]);
    wait_settled(&a, 1);
    let _second = site.member("node", "m", 12, &[]);
    wait_settled(&a, 2);
}

#[test]
fn the_status_names_a_name_without_an_address() {
    let site = Site::new();
    let node = site.member("node", "n", 10, &["typo"]);
    let said = format!("--join typo:{}: failed to lookup", site.control);
    wait_for(&said, || cluster_status(&node.addr).1.contains(&said));
}

/// Checks that requests are served and a node leaves with its keys after `disturb` was applied to each name.
fn outlasts(disturb: impl Fn(&Site, &str, u8)) {
    let site = Site::new();
    let a = site.member("coordinator", "a", 10, &[]);
    let mut leaving = site.member("node", "n", 11, &["a"]);
    let _staying = site.member("node", "m", 12, &["a"]);
    wait_settled(&a, 2);
    store_keys(&a);
    site.wait_resolved(&leaving, "m");
    for (name, number) in [("a", 10), ("n", 11), ("m", 12)] {
        disturb(&site, name, number);
    }
    use_new_links(&a);
    leaving.signal("TERM");
    assert!(leaving.wait_exit().success());
    wait_settled(&a, 1);
    assert_eq!(a.conn().cmd("DBSIZE"), Value::Int(KEYS), "{}", leaving.stderr());
}

#[test]
fn a_cluster_outlasts_a_dns_that_fails() {
    outlasts(|site, name, _| site.withdraw(name));
}

#[test]
fn a_cluster_outlasts_a_dns_that_hangs() {
    outlasts(|site, name, number| site.publish(name, number, HANGS_MS));
}

#[test]
fn a_leaving_node_waits_for_a_name_that_it_has_never_resolved() {
    let site = Site::new();
    let a = site.member("coordinator", "a", 10, &[]);
    let _staying = site.member("node", "m", 12, &["a"]);
    site.wait_resolved(&a, "m");
    site.withdraw("m");
    let mut leaving = site.member("node", "n", 11, &["a"]);
    wait_settled(&a, 2);
    store_keys(&a);
    leaving.signal("TERM");
    // After ten failures of another kind, it gives the keys up.
    wait_logged(&leaving, "has failed: cannot connect", 15);
    site.publish("m", 12, 0);
    assert!(leaving.wait_exit().success());
    wait_settled(&a, 1);
    assert_eq!(a.conn().cmd("DBSIZE"), Value::Int(KEYS), "{}", leaving.stderr());
}

#[test]
fn a_fixed_list_outlasts_dns_and_follows_a_node_that_moves() {
    let site = Site::new();
    site.publish("n", 11, 0);
    let mut node = site.server("node", 11, &[]);
    let coordinator = site.server("coordinator", 10, &[&format!("n:{}", site.port)]);
    store_keys(&coordinator);
    site.withdraw("n");
    use_new_links(&coordinator);
    node.kill();
    wait_logged(&coordinator, "cannot resolve an address: using the last one", 1);
    // The lookup takes longer than a connection may.
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("CONFIG SET connect-timeout-ms 500"), ok());
    site.publish("n", 12, 1500);
    let moved = site.server("node", 12, &[]);
    wait_for("the node is found", || conn.cmd("SET key v") == ok());
    assert_eq!(moved.conn().cmd("DBSIZE"), Value::Int(1));
}
