//! A cluster on three machines, each a network namespace with a voter, and at first with a node and a standby.

use super::in_sync;
use crate::cluster::group::voters_in;
use crate::cluster::harness::Home;
use crate::cluster::history::now;
use crate::cluster::load::List;
use crate::cluster::losses::Losses;
use crate::cluster::partition::{HOSTS, Side, enter, ip, three_machines};
use crate::util::{Conn, Server, Settled, wait_ok};

/// A member, and what is needed to restart it.
pub struct Process {
    pub server: Server,
    pub machine: usize,
    number: usize,
    flags: &'static [&'static str],
}

pub struct Machines {
    /// The coordinator of each machine, followed by the nodes.
    pub all: Vec<Process>,
    /// The addresses of the nodes on each machine.
    pub nodes: [List; 3],
    pub sides: [Side; 3],
    home: Home,
    /// Whether nodes have directories for snapshots.
    saves: bool,
    started: usize,
    /// The address and the log of each process that has ended.
    ended: Vec<(String, String)>,
    /// The routing rules that drop packets, with their machines.
    rules: Vec<(usize, String)>,
}

fn role(number: usize) -> &'static str {
    if number < HOSTS.len() { "coordinator" } else { "node" }
}

impl Machines {
    /// Starts the members, and moves this thread to the first machine.
    pub fn start() -> Machines {
        Machines::start_with(3, false)
    }

    /// The same with this many standbys, and perhaps with directories for snapshots.
    pub fn start_with(standbys: usize, saves: bool) -> Machines {
        let mut machines = Machines {
            all: Vec::new(),
            nodes: Default::default(),
            sides: three_machines(),
            home: Home::new(),
            saves,
            started: 0,
            ended: Vec::new(),
            rules: Vec::new(),
        };
        enter(&machines.sides[0].door());
        (0..6).for_each(|_| machines.add(&[]));
        (0..standbys).for_each(|_| machines.add(&["--standby"]));
        machines
    }

    fn spawn(&self, machine: usize, number: usize, flags: &[&str]) -> Server {
        let join = [0, 1, 2].map(|at: usize| self.sides[at].control(at)).join(",");
        let (directory, mut flags) =
            (self.home.path(&format!("snapshots-{number}")), flags.to_vec());
        if self.saves && role(number) == "node" {
            flags.extend(["--snapshot-dir", &directory]);
        }
        self.sides[machine].member_with(&self.home, role(number), number, Some(&join), &flags)
    }

    /// Starts a member on the machine that has the fewest.
    pub fn add(&mut self, flags: &'static [&'static str]) {
        let machine = (0..3).min_by_key(|&machine| self.on(machine).len()).unwrap();
        let (server, number) = (self.spawn(machine, self.started, flags), self.started);
        if role(number) == "node" {
            self.nodes[machine].lock().unwrap().push(server.addr.clone());
        }
        self.all.push(Process { server, machine, number, flags });
        self.started += 1;
    }

    /// Returns the members on a machine, as indexes in `all`.
    pub fn on(&self, machine: usize) -> Vec<usize> {
        (0..self.all.len()).filter(|&at| self.all[at].machine == machine).collect()
    }

    fn reap(&mut self, at: usize) {
        let server = &mut self.all[at].server;
        server.wait_exit();
        self.ended.push((server.addr.clone(), server.last_words()));
    }

    /// Waits until a member has ended, and starts it with its old command line.
    pub fn restart(&mut self, at: usize, keeps_directory: bool) {
        self.reap(at);
        let Process { machine, number, flags, .. } = self.all[at];
        if !keeps_directory {
            std::fs::remove_dir_all(self.home.path(&format!("{}-{number}", role(number)))).unwrap();
        }
        self.all[at].server = self.spawn(machine, number, flags);
    }

    /// Waits until a node has ended, and forgets it.
    pub fn remove(&mut self, at: usize) {
        self.reap(at);
        let Process { server, machine, .. } = self.all.remove(at);
        self.nodes[machine].lock().unwrap().retain(|addr| *addr != server.addr);
    }

    /// Drops the packets that leave a machine and match a selector of `ip rule`.
    pub fn drop_packets(&mut self, machine: usize, selector: String) {
        ip(&self.sides[machine], &format!("rule add {selector} table 9"));
        self.rules.push((machine, selector));
    }

    pub fn heal(&mut self) {
        while let Some((machine, selector)) = self.rules.pop() {
            ip(&self.sides[machine], &format!("rule del {selector} table 9"));
        }
    }

    /// Connects to the coordinator of a machine from that machine, which no partition prevents.
    pub fn conn(&self, machine: usize) -> Conn {
        enter(&self.sides[machine].door());
        let conn = self.all[machine].server.conn();
        enter(&self.sides[0].door());
        conn
    }

    /// Waits until the cluster has settled at all members, and each owner has a standby in sync on another machine.
    /// Returns these pairs, and the leader.
    pub fn wait_protected(&self) -> (Vec<(usize, usize)>, usize) {
        let count = (self.all.len() - HOSTS.len()) / 2;
        let settled = Settled::owners(count).with_coordinators(HOSTS.len()).with_standbys(count);
        let addresses = Vec::from_iter(self.all.iter().map(|one| one.server.addr.clone()));
        let index = |addr: &str| addresses.iter().position(|one| one == addr);
        wait_ok(|| {
            let voters = voters_in(&settled.check(&addresses)?[0]);
            let leader = voters.iter().find(|voter| voter.1).and_then(|voter| index(&voter.0));
            let pairs: Vec<(usize, usize)> = (in_sync(&mut self.conn(0)).iter())
                .filter_map(|(owner, standby)| index(owner).zip(index(standby)))
                .filter(|&(owner, standby)| self.all[owner].machine != self.all[standby].machine)
                .collect();
            match leader {
                Some(leader) if pairs.len() == count => Ok((pairs, leader)),
                _ => Err(format!("the leader is {leader:?}, and only {pairs:?} are apart")),
            }
        })
    }

    /// Waits until the cluster has settled with this number of owners, at every coordinator.
    pub fn wait_settled(&self, owners: usize) {
        let coordinators = self.all[..HOSTS.len()].iter().map(|one| &one.server);
        Settled::owners(owners).with_coordinators(HOSTS.len()).wait(coordinators);
    }

    /// Returns what all members have logged so far.
    pub fn logs(&self) -> Losses {
        let mut logs = Losses::default();
        self.ended.iter().for_each(|(addr, log)| logs.read_log(addr, log));
        self.all.iter().for_each(|one| logs.read_log(&one.server.addr, &one.server.stderr()));
        logs
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the logs until {} us:", now() / 1000);
            self.logs().lines("").for_each(|(at, _, line)| println!("{} {line}", at / 1000));
        }
    }
}
