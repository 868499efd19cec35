//! `larder server`. Each machine is an address of the loopback network, and all have the same ports.

mod access;
mod addresses;
mod advice;
mod alone;
mod aware;
mod clients;
mod clocks;
mod costs;
mod crashes;
mod databases;
mod defaults;
mod disks;
mod eviction;
mod exempt;
mod failing_disks;
mod failovers;
mod files;
mod fresh_reads;
mod growth;
mod held_stops;
mod image;
mod imports;
mod lasting;
mod lifecycle;
mod local_reads;
mod machines;
mod messages;
mod moments;
mod order;
mod outages;
mod pipelines;
mod precedence;
mod prometheus;
mod recency;
mod recipe;
mod refusals;
mod replicas;
mod reports;
mod requests;
mod residence;
mod scripts;
mod search;
mod sentinel;
mod sizes;
mod slow;
mod soak;
mod stops;
mod subscribers;
mod tier;
mod two_standbys;
mod types;
mod undo;
mod upgrade;
mod zones;

use crate::cluster::disks::SLOW_DISK;
use crate::cluster::partition::{Side, enter, ip, three_machines};
use crate::tools::{Output, run_within};
use crate::util::{
    Conn, EVENTUALLY, Server, Settled, Value, ask_overview, free_port, larder_of, ok, wait_for,
    wait_ok,
};
use serde_json::Value as Json;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::Duration;

const PORT: u16 = 7379;
const SENTINEL_PORT: u16 = 7479;
/// The product's defaults, for tests of how fast it reacts. [`Site::machine`] otherwise waits longer for standbys.
const DEFAULT_TIMEOUTS: &str = "--standby-timeout 250 --backend-timeout-ms 1000";

/// A directory with a cluster key, and addresses that no other test has.
struct Site {
    directory: tempfile::TempDir,
    network: String,
    /// The build that commands run.
    program: String,
    /// Variables for servers. `#` in a value is the number of the machine.
    environment: Vec<(&'static str, String)>,
    sides: Vec<Side>,
}

/// A server that may not serve yet.
struct Starting(Server, Receiver<String>, String);

impl Starting {
    fn ready(mut self) -> Server {
        self.0.wait_ready(&self.1, &self.2);
        self.0
    }
}

impl Site {
    fn new() -> Site {
        Site::at(tempfile::tempdir().unwrap())
    }

    /// Returns a site whose servers can have a `maxdisk`.
    fn on_disk() -> Site {
        Site::at(crate::util::directory_on_disk())
    }

    fn at(directory: tempfile::TempDir) -> Site {
        let [high, low] = free_port().to_be_bytes();
        let site = Site {
            directory,
            network: format!("127.{high}.{low}"),
            program: crate::util::program(),
            environment: Vec::new(),
            sides: Vec::new(),
        };
        site.run("cluster keygen key").ok();
        site
    }

    /// Returns a site whose three machines are network namespaces. This thread moves to the first.
    fn with_network() -> Site {
        let site =
            Site { network: "10.77.0".to_owned(), sides: three_machines().into(), ..Site::new() };
        site.visit(1);
        site
    }

    /// Moves this thread to a machine, if those are namespaces. Sockets and processes stay where they were made.
    fn visit(&self, number: usize) {
        self.sides.get(number - 1).inspect(|side| enter(&side.door()));
    }

    /// Begins or ends to drop the packets from one machine to another.
    fn set_dropped(&self, from: usize, to: usize, is_dropped: bool) {
        let verb = if is_dropped { "add" } else { "del" };
        ip(&self.sides[from - 1], &format!("rule {verb} to {} table 9", self.host(to)));
    }

    fn status(&self, number: usize) -> Json {
        serde_json::from_str(&self.run(&format!("cluster status {} --json", self.addr(number))).out)
            .unwrap()
    }

    /// Returns the number of the machine that leads.
    fn leader(&self) -> usize {
        let authority = self.status(1)["service"]["authority"].clone();
        (1..100).find(|&number| authority == self.addr(number)).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn host(&self, number: usize) -> String {
        format!("{}.{number}", self.network)
    }

    fn addr(&self, number: usize) -> String {
        format!("{}:{PORT}", self.host(number))
    }

    /// Connects to the node of a machine that is its primary at first, or with 1 or 4 to its other nodes.
    fn node(&self, number: usize, other: u16) -> Conn {
        Conn::tcp(&format!("{}:{}", self.host(number), PORT + 11_000 + 1000 * other))
    }

    /// In the line, `@1` is the first host, and `""` an empty word.
    fn command(&self, line: &str) -> Command {
        let line = line.replace('@', &format!("{}.", self.network));
        let words: Vec<_> = line.split_whitespace().map(|word| word.trim_matches('"')).collect();
        let mut command = larder_of(&self.program, &words);
        command.current_dir(self.path(""));
        command
    }

    fn run(&self, line: &str) -> Output {
        run_within(&mut self.command(line), b"", 2 * EVENTUALLY)
    }

    fn launch(&self, line: &str, addr: String) -> Starting {
        let (mut command, number) = (self.command(line), addr.rsplit(['.', ':']).nth(1).unwrap());
        command.envs(self.environment.iter().map(|(name, it)| (name, it.replace('#', number))));
        let (server, lines) = Server::launch(&mut command);
        Starting(server, lines, addr)
    }

    /// Starts a server on its own, as the first machine.
    fn alone(&self, flags: &str) -> Server {
        self.launch(&format!("server --bind @1 --port {PORT} {flags}"), self.addr(1)).ready()
    }

    fn machine(&self, number: usize, flags: &str) -> Starting {
        let own = format!(
            "--bind @{number} --port {PORT} --dir {number} --sentinel-port {SENTINEL_PORT}"
        );
        let mut common = "--join @1,@2,@3 --cluster-key-file key".to_owned();
        // A standby that is dropped because this machine is busy could not take over.
        let defaults =
            [("--replicas ", "1"), ("--maxmemory ", "200mb"), ("--standby-timeout ", "2000")];
        for (flag, default) in defaults {
            if !flags.contains(flag) {
                common = format!("{common} {flag}{default}");
            }
        }
        self.visit(number);
        self.launch(&format!("server {own} {common} {flags}"), self.addr(number))
    }

    fn three(&self, flags: &str) -> [Server; 3] {
        let [third, first, second] = [3, 1, 2].map(|number| self.machine(number, flags));
        let all = [first, second, third].map(Starting::ready);
        let standbys = (0..=2).find(|count| flags.contains(&format!("--replicas {count}")));
        self.wait_even_with(&[1, 2, 3], standbys.unwrap_or(1));
        all
    }

    /// Waits until the cluster has settled with just these machines, each with a coordinator, an owner and a standby.
    #[track_caller]
    fn wait_even(&self, numbers: &[usize]) {
        self.wait_even_with(numbers, 1);
    }

    #[track_caller]
    fn wait_even_with(&self, numbers: &[usize], standbys: usize) {
        let row = |&number: &usize| format!("{} up 1 1 {standbys}", self.addr(number));
        self.wait_listed(numbers, standbys, &Vec::from_iter(numbers.iter().map(row)));
    }

    /// Waits until the cluster has settled at these machines, which list these rows and warn of nothing. Each has one
    /// owner, and this number of standbys.
    #[track_caller]
    fn wait_listed(&self, numbers: &[usize], standbys: usize, rows: &[String]) {
        let settled = Settled::machines(numbers.len()).with_standbys(numbers.len() * standbys);
        let addresses = Vec::from_iter(numbers.iter().map(|&number| self.addr(number)));
        wait_ok(|| {
            let all = settled.check(&addresses)?;
            let odd = all.iter().find(|status| machines(status) != rows || has_warnings(status));
            odd.map_or(Ok(()), |status| Err(format!("not {rows:?}, or with warnings: {status:#}")))
        });
    }

    /// Waits until the status at a machine meets a condition.
    #[track_caller]
    fn wait_status(&self, number: usize, holds: impl Fn(&Json) -> bool) {
        wait_ok(|| {
            let status = ask_overview(&self.addr(number))?;
            holds(&status).then_some(()).ok_or_else(|| format!("{status:#}"))
        });
    }
}

fn machines(status: &Json) -> Vec<String> {
    let fields = ["address", "state", "coordinators", "owners", "standbys"];
    let row = |it: &Json| fields.map(|name| it[name].to_string().replace('"', "")).join(" ");
    status["machines"].as_array().into_iter().flatten().map(row).collect()
}

/// Ignores slow machines, which depend on what else the test machine runs.
fn has_warnings(status: &Json) -> bool {
    status["warnings"].as_array().into_iter().flatten().any(|it| it["kind"] != "slow_machine")
}

/// Returns the server's log without the warnings of a slow disk, which depend on what else the test machine writes.
fn log_without_slow_disk(server: &Server) -> String {
    server.stderr().split_inclusive('\n').filter(|line| !line.contains(SLOW_DISK)).collect()
}

#[track_caller]
fn assert_no_warning(server: &Server) {
    let log = log_without_slow_disk(server);
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
}

#[track_caller]
fn stop(mut server: Server) {
    assert!(server.terminate().success(), "{}", server.stderr());
}

fn store(conn: &mut Conn, count: usize) {
    let pairs: String = (0..count).map(|number| format!(" key:{number} {number}")).collect();
    assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
}

#[track_caller]
fn assert_stored(conn: &mut Conn, count: usize) {
    let keys: String = (0..count).map(|number| format!(" key:{number}")).collect();
    let values = conn.cmd(&format!("MGET{keys}"));
    let kept = values
        .items()
        .iter()
        .zip(0..)
        .filter(|(it, at)| **it == Value::Bulk(at.to_string().into()));
    assert_eq!(kept.count(), count);
}

fn setting(conn: &mut Conn, name: &str) -> String {
    conn.cmd(&format!("CONFIG GET {name}")).field(name).unwrap().text()
}

/// Returns other bytes each time, so that no dictionary compresses them.
pub fn random_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    fastrand::fill(&mut bytes);
    bytes
}
