//! Random network partitions under load, reproducible by a seed. No read returns a value that was overwritten before
//! the read began, on either side. The side with the authority, or with two of three voters, keeps serving, and loses
//! no acknowledged write.
//!
//! A partition is complete, or drops the packets of one direction only. Meanwhile members freeze, or crash and restart;
//! nodes also lose their directory, or leave and join again. Duration and seed are set as in `faults`:
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::cuts`.

use super::harness::Home;
use super::history::{Loss, Time, now};
use super::load::{KEYS, Load, Target, seed_and_seconds};
use super::losses::{Losses, TIMEOUT_MS, unserved};
use super::partition::{NOBODY, Side, enter, networks};
use crate::tools::run as run_command;
use crate::util::{Server, Settled};
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

/// The near side must keep serving during a partition that lasts for this many milliseconds, ...
const LONG_MS: u64 = 3200;
/// ... or this many, if the leader may be on the far side: then another one must be elected, on a busy machine.
const ELECTION_MS: u64 = 6000;
/// The side and the role of each member. The first one is the authority, ...
pub const ALONE: &[(usize, &str)] =
    &[(0, "coordinator"), (1, "coordinator"), (0, "node"), (1, "node"), (1, "node")];
/// ... unless there are three voters. Then the near side has two of them.
pub const GROUP: &[(usize, &str)] = &[
    (0, "coordinator"),
    (0, "coordinator"),
    (1, "coordinator"),
    (0, "node"),
    (1, "node"),
    (1, "node"),
];

/// The kind of a partition; `usize` is a side.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// The interface of this side is down, so neither side receives anything.
    Whole(usize),
    /// Packets from this side are lost.
    OneWay(usize),
}

/// A fault of a member.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Freeze,
    Crash,
    /// A node crashes, and returns without its directory.
    Wipe,
    /// A node is asked to leave, and joins again.
    Leave,
}

/// A process of the cluster, and what is needed to restart it.
struct Member {
    server: Server,
    side: usize,
    role: &'static str,
    /// Whether it is frozen or has crashed.
    is_hurt: bool,
}

/// Two sides, near and far, and their members.
pub struct Cuts {
    random: fastrand::Rng,
    members: Vec<Member>,
    sides: [Side; 2],
    pub doors: [Arc<File>; 2],
    home: Home,
    /// The addresses at which members join.
    join: Vec<String>,
    /// Whether there are three voters.
    is_group: bool,
    losses: Losses,
    began: Instant,
}

impl Cuts {
    pub fn new(sides: [Side; 2], roles: &[(usize, &'static str)], seed: u64) -> Cuts {
        let all = roles.iter().enumerate().filter(|(_, (_, role))| *role == "coordinator");
        let join = all.map(|(number, (side, _))| sides[*side].control(number));
        let mut cuts = Cuts {
            random: fastrand::Rng::with_seed(seed),
            members: Vec::new(),
            doors: [0, 1].map(|side: usize| sides[side].door()),
            home: Home::new(),
            join: join.collect(),
            is_group: roles == GROUP,
            losses: Losses::default(),
            began: Instant::now(),
            sides,
        };
        for (number, &(side, role)) in roles.iter().enumerate() {
            let server = cuts.start(side, role, number);
            cuts.members.push(Member { server, side, role, is_hurt: false });
        }
        cuts
    }

    fn start(&self, side: usize, role: &str, number: usize) -> Server {
        let own = self.sides[side].control(number);
        let others = self.join.iter().filter(|addr| **addr != own).map(String::as_str);
        let join = others.collect::<Vec<&str>>().join(",");
        // Without any address, the first one is the authority.
        let join = (number > 0).then_some(join.as_str());
        let timeout = ["--cluster-node-timeout", &TIMEOUT_MS.to_string()];
        let flags = if role == "coordinator" { &timeout[..] } else { &[] };
        self.sides[side].member_with(&self.home, role, number, join, flags)
    }

    fn say(&self, what: &str) {
        println!("{:9.3?} {what}", self.began.elapsed());
    }

    /// Returns the addresses of the members of a side with this role.
    pub fn addresses(&self, side: usize, role: &str) -> Vec<String> {
        let those = self.members.iter().filter(|one| one.side == side && one.role == role);
        those.map(|one| one.server.addr.clone()).collect()
    }

    /// Waits until the cluster has settled at every coordinator, which is asked from its own side.
    pub fn wait_settled(&self) {
        let settled = Settled::owners(3).with_coordinators(self.join.len());
        for coordinator in self.members.iter().filter(|one| one.role == "coordinator") {
            self.at(coordinator.side, || settled.wait([&coordinator.server]));
        }
    }

    /// Calls a function on a thread whose connections start on this side.
    pub fn at<T: Send>(&self, side: usize, call: impl FnOnce() -> T + Send) -> T {
        let door = &self.doors[side];
        scope(|scope| {
            let called = scope.spawn(|| {
                enter(door);
                call()
            });
            called.join().unwrap()
        })
    }

    /// Returns the numbers of the nodes on a side that run.
    fn nodes(&self, side: usize) -> Vec<usize> {
        let runs = |one: &Member| one.role == "node" && one.side == side && !one.is_hurt;
        (0..self.members.len()).filter(|number| runs(&self.members[*number])).collect()
    }

    /// Returns the keys that none of these nodes serves.
    fn unserved_by(&self, nodes: &[usize]) -> Vec<usize> {
        nodes.iter().fold((0..KEYS).collect(), |keys, &node| {
            let Member { side, server, .. } = &self.members[node];
            self.at(*side, || unserved(keys, &server.addr))
        })
    }

    /// Records that nodes have failed or were cut off since `began`. The keys that the others serve are not concerned.
    fn note(&mut self, failed: &[usize], is_killed: bool, began: Time, others: &[usize]) {
        let ended = now();
        let keys = self.unserved_by(others);
        for &number in failed {
            let loss = Loss { keys: keys.clone(), began, ended };
            self.losses.node_fails(&self.members[number].server.addr, is_killed, loss);
        }
    }

    fn cut(&self, cut: Cut) {
        let is_cut = match cut {
            Cut::Whole(side) => self.sides[side].ip(&["link", "set", "wire", "down"]),
            Cut::OneWay(side) => {
                let peer = self.sides[1 - side].host;
                let wrong = ["neigh", "replace", peer, "lladdr", NOBODY, "dev", "wire"];
                self.sides[side].ip(&[&wrong[..], &["nud", "permanent"]].concat())
            }
        };
        assert!(is_cut);
    }

    fn heal(&self, cut: Cut) {
        let is_healed = match cut {
            Cut::Whole(side) => self.sides[side].ip(&["link", "set", "wire", "up"]),
            Cut::OneWay(side) => {
                let peer = self.sides[1 - side].host;
                self.sides[side].ip(&["neigh", "del", peer, "dev", "wire"])
            }
        };
        assert!(is_healed);
    }

    /// Creates a partition, and perhaps a fault of one member as well. If there is only a partition, and it lasts long,
    /// the near side must keep serving the keys that it has. The first partition is always long.
    fn round(&mut self, is_first: bool, near_replies: Option<&dyn Fn() -> usize>) {
        let side = self.random.usize(..2);
        let is_whole = self.random.bool() || is_first && self.is_group;
        let cut = if is_whole { Cut::Whole(side) } else { Cut::OneWay(side) };
        let long_ms = if self.is_group { ELECTION_MS } else { LONG_MS };
        let (shortest, longest) = if is_first { (long_ms, long_ms + 800) } else { (200, 4000) };
        let length = Duration::from_millis(self.random.u64(shortest..longest));
        let victim =
            (!is_first && self.random.u8(..5) < 2).then(|| self.random.usize(..self.members.len()));
        let is_node = victim.is_some_and(|number| self.members[number].role == "node");
        let faults = [Fault::Freeze, Fault::Crash, Fault::Wipe, Fault::Leave];
        let fault = faults[self.random.usize(..if is_node { 4 } else { 2 })];
        // Waiting for a node to leave would prolong the partition.
        let (before, after) = (self.random.bool(), self.random.bool() || fault == Fault::Leave);

        if let Some(number) = victim.filter(|_| before) {
            self.hurt(number, fault);
        }
        // A node that has just joined again has no slots yet. It gets those of the far side only after the node timeout.
        let has_keys = is_first || self.unserved_by(&self.nodes(0)).len() < KEYS;
        self.say(&format!("{cut:?} for {length:?}"));
        let (began, near, far) = (now(), self.nodes(0), self.nodes(1));
        self.cut(cut);
        self.note(&far, false, began, &near);
        if let Some(number) = victim.filter(|_| !before) {
            self.hurt(number, fault);
        }
        // Ignore replies that were in flight when the partition began.
        let settling = Duration::from_millis(100);
        sleep(settling);
        let count = || near_replies.map_or(0, |count| count());
        let replies = count();
        sleep(length - settling);
        let replies = count() - replies;
        if let Some(number) = victim.filter(|_| !after) {
            self.repair(number, fault);
        }
        self.heal(cut);
        far.iter().for_each(|&node| self.losses.is_back(&self.members[node].server.addr));
        if let Some(number) = victim.filter(|_| after) {
            sleep(Duration::from_millis(self.random.u64(..1000)));
            self.repair(number, fault);
        }
        self.say(&format!("healed; the near side got {replies} replies"));
        let must_serve = near_replies.is_some() && victim.is_none() && has_keys;
        if must_serve && length >= Duration::from_millis(long_ms) && replies == 0 {
            for Member { server, role, .. } in &self.members {
                println!("--- {role} {}\n{}", server.addr, server.stderr());
            }
            panic!("the near side does not serve");
        }
    }

    fn hurt(&mut self, number: usize, fault: Fault) {
        let began = now();
        let Member { server, is_hurt, role, .. } = &mut self.members[number];
        match fault {
            Fault::Freeze => server.freeze(),
            Fault::Crash | Fault::Wipe => server.kill(),
            Fault::Leave => server.signal("TERM"),
        }
        // A node that leaves keeps running, and must keep its keys.
        *is_hurt = fault != Fault::Leave;
        if *is_hurt && *role == "node" {
            let others = [self.nodes(0), self.nodes(1)].concat();
            self.note(&[number], fault != Fault::Freeze, began, &others);
        }
        self.say(&format!("{fault:?}: {}", self.members[number].server.addr));
    }

    fn repair(&mut self, number: usize, fault: Fault) {
        let Member { side, role, .. } = self.members[number];
        let server = &mut self.members[number].server;
        if fault == Fault::Freeze {
            server.thaw();
        } else {
            server.wait_exit();
            let log = server.last_words();
            self.losses.read_log(&server.addr, &log);
            if fault == Fault::Wipe {
                std::fs::remove_dir_all(self.home.path(&format!("{role}-{number}"))).unwrap();
            }
            self.members[number].server = self.start(side, role, number);
        }
        self.members[number].is_hurt = false;
        self.losses.is_back(&self.members[number].server.addr);
        self.say(&format!("is back: {}", self.members[number].server.addr));
    }

    /// Creates partitions for some time, and waits until the cluster has recovered.
    pub fn inflict(&mut self, seconds: u64, near_replies: Option<&dyn Fn() -> usize>) {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        let mut is_first = true;
        while Instant::now() < deadline {
            self.round(is_first, near_replies);
            is_first = false;
            // Sometimes this is too short for members to reconnect.
            sleep(Duration::from_millis(self.random.u64(50..2500)));
        }
        let healed = Instant::now();
        self.wait_settled();
        println!("settled after {:?}", healed.elapsed());
    }

    /// Returns what the faults explain.
    pub fn losses(&mut self) -> &Losses {
        self.members
            .iter()
            .for_each(|one| self.losses.read_log(&one.server.addr, &one.server.stderr()));
        &self.losses
    }

    /// Makes the voter on the far side the leader.
    fn lead_from_far(&self) {
        let [near, far] = [0, 1].map(|side| self.addresses(side, "coordinator").remove(0));
        let mut promote = self.sides[0].larder(&["cluster", "voters", "promote", &far, &near]);
        println!("{}", run_command(&mut promote, b"").ok());
    }
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn no_read_is_stale_on_either_side() {
    run(ALONE, 14);
}

/// At first, the leader is cut off.
#[test]
#[ignore = "needs network namespaces: tests/run"]
fn no_read_is_stale_when_a_voter_is_cut_off() {
    run(GROUP, 10);
}

fn run(roles: &[(usize, &'static str)], seconds: u64) {
    let (near, far) = networks();
    let (seed, seconds) = seed_and_seconds(seconds);
    let mut cuts = Cuts::new([near, far], roles, seed);
    cuts.wait_settled();
    if cuts.is_group {
        cuts.lead_from_far();
    }

    // Each side has two clients of its coordinator, and one that connects to the nodes there.
    let (mut targets, mut entered) = (Vec::new(), Vec::new());
    for (side, door) in cuts.doors.iter().enumerate() {
        let coordinator = cuts.addresses(side, "coordinator").remove(0);
        let nodes = Arc::new(Mutex::new(cuts.addresses(side, "node")));
        targets
            .extend([Target::Coordinator(coordinator.clone()), Target::Coordinator(coordinator)]);
        targets.push(Target::Nodes(nodes));
        entered.extend([0; 3].map(|_| door.clone()));
    }
    let load = Load::start_with(&targets, seed, move |number| enter(&entered[number]));
    sleep(Duration::from_millis(500));

    cuts.inflict(seconds, Some(&|| load.replies(&[0, 1, 2])));
    sleep(Duration::from_millis(300));
    let done = load.stop();
    done.check(seed, cuts.losses());
}
