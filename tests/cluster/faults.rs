//! Random faults under load, reproducible by a seed: no read returns a value that was overwritten before the read
//! began, and no acknowledged write is lost, except on nodes that died or were silent for too long. One cluster has a
//! single coordinator that decides, the other one a group of three, whose members also change. The disks of
//! coordinators run full, if this system permits mounting small ones.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::faults` sets the duration, and repeats the same
//! faults. What the clients do between them depends on the machine, too.

use super::group::{knows_voters, wait_voters};
use super::harness::{Cluster, Home, Member};
use super::history::{Loss, now};
use super::load::{KEYS, List, Load, Target, seed_and_seconds};
use super::losses::{Losses, TIMEOUT_MS, unserved};
use crate::util::Settled;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Number of coordinators that vote.
pub const VOTERS: usize = 3;
/// How often to check whether a new coordinator has become a voter.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How long clients continue after all faults have been repaired.
const AFTERWARDS: Duration = Duration::from_secs(3);
/// Minimum and maximum number of nodes.
const NODES: std::ops::RangeInclusive<usize> = 2..=5;
/// Maximum number of coordinators, if they may join and leave.
const COORDINATORS_MAX: usize = 5;

/// How to repair a fault later.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Repair {
    Thaw,
    /// The disk of the coordinator is full: make room on it.
    FreeDisk,
    /// The member was killed, or asked to stop: restart it.
    Restart,
    /// The node was killed, and its directory is lost: let it join as a new one, at the same address.
    Rejoin,
    /// The coordinator was killed, and its directory is lost: restart it as a new one.
    Renew,
    /// The member was restarted without its directory. Until it votes, all others are needed for a majority.
    Vote,
    /// The node was asked to leave: wait until it ends.
    Reap,
    /// The coordinator was asked to stop and does not return: wait until another one votes in its place.
    Replace,
}

/// A member, and its current fault.
struct Patient {
    member: Member,
    repair: Option<(Repair, Instant)>,
}

/// The members of the cluster, and their faults.
pub struct Faults {
    random: fastrand::Rng,
    cluster: Cluster,
    coordinators: Vec<Patient>,
    nodes: Vec<Patient>,
    losses: Losses,
    /// The addresses of all coordinators that clients may use, and those of all nodes.
    pub doors: List,
    addresses: List,
    began: Instant,
    /// Whether several coordinators vote.
    is_group: bool,
    has_small_disks: bool,
}

impl Faults {
    /// Starts a cluster with this number of coordinators.
    pub fn new(seed: u64, coordinators: usize) -> Faults {
        let mut home = Home::new();
        // Where mounts are not permitted, the history has all other faults.
        let has_small_disks = home.use_small_disks();
        let mut cluster = Cluster::start_in(home, 3, coordinators - 1);
        cluster.wait_for_silent_nodes(TIMEOUT_MS);
        let is_group = coordinators >= VOTERS;

        let well = |member| Patient { member, repair: None };
        let nodes: Vec<Patient> = cluster.nodes.drain(..).map(well).collect();
        let coordinators: Vec<Patient> = cluster.coordinators.drain(..).map(well).collect();
        let addresses = |all: &[Patient]| {
            let addresses = all.iter().map(|one| one.member.server.addr.clone()).collect();
            Arc::new(Mutex::new(addresses))
        };
        Faults {
            random: fastrand::Rng::with_seed(seed),
            doors: addresses(&coordinators),
            addresses: addresses(&nodes),
            coordinators,
            nodes,
            losses: Losses::default(),
            cluster,
            began: Instant::now(),
            is_group,
            has_small_disks,
        }
    }

    fn say(&self, what: &str) {
        println!("{:9.3?} {what}", self.began.elapsed());
    }

    /// Causes another fault.
    fn hurt(&mut self) {
        let choice = self.random.u8(..if self.is_group { 12 } else { 10 });
        let pause = Duration::from_millis(self.random.u64(100..4000));
        match choice {
            0 if self.nodes.len() < *NODES.end() => {
                let member = self.cluster.home.node(&self.joins(), &[]);
                self.say(&format!("joins: {}", member.server.addr));
                self.addresses.lock().unwrap().push(member.server.addr.clone());
                self.nodes.push(Patient { member, repair: None });
            }
            1 if self.nodes.len() > *NODES.start() => {
                let number = self.random.usize(..self.nodes.len());
                self.hurt_one(true, number, Repair::Reap, Duration::ZERO);
            }
            2..7 if !self.nodes.is_empty() => {
                let number = self.random.usize(..self.nodes.len());
                let repair = match self.random.u8(..6) {
                    0..3 => Repair::Thaw,
                    3..5 => Repair::Restart,
                    _ => Repair::Rejoin,
                };
                self.hurt_one(true, number, repair, pause);
            }
            10 if self.coordinators.len() < COORDINATORS_MAX => {
                let member = self.cluster.home.coordinator(&self.joins(), &[]);
                self.say(&format!("a coordinator joins: {}", member.server.addr));
                self.doors.lock().unwrap().push(member.server.addr.clone());
                self.coordinators.push(Patient { member, repair: None });
            }
            11 if self.coordinators.len() > VOTERS && self.can_lose_a_directory() => {
                let number = self.random.usize(..self.coordinators.len());
                self.hurt_one(false, number, Repair::Replace, LOOK_EVERY);
            }
            // Otherwise, a group would have no majority most of the time, and would serve nothing that could be stale.
            7..10 if !self.is_group || self.random.bool() => {
                let number = self.random.usize(..self.coordinators.len());
                let repair = match self.random.u8(..10) {
                    0 | 1 if self.can_lose_a_directory() => Repair::Renew,
                    2 | 9 if self.has_small_disks => Repair::FreeDisk,
                    0..5 => Repair::Thaw,
                    _ => Repair::Restart,
                };
                self.hurt_one(false, number, repair, pause);
            }
            _ => {}
        }
    }

    /// Returns the addresses at which a new member joins: through any coordinator that responds.
    fn joins(&self) -> Vec<&str> {
        self.coordinators.iter().map(|one| one.member.control.as_str()).collect()
    }

    /// Returns whether the other coordinators keep a majority if one of them fails and loses its directory.
    fn can_lose_a_directory(&self) -> bool {
        let is_well = |one: &Patient| one.repair.is_none() && knows_voters(&one.member, VOTERS);
        self.is_group && self.coordinators.iter().all(is_well)
    }

    fn hurt_one(&mut self, is_node: bool, number: usize, repair: Repair, pause: Duration) {
        let patients = if is_node { &mut self.nodes } else { &mut self.coordinators };
        let is_needed = |one: &Patient| {
            matches!(one.repair, Some((Repair::Renew | Repair::Vote | Repair::Replace, _)))
        };
        if patients[number].repair.is_some() || patients.iter().any(is_needed) {
            return;
        }
        let patient = &mut patients[number];
        let server = &mut patient.member.server;
        let began = now();
        let what = match repair {
            Repair::Thaw => {
                server.freeze();
                "freezes"
            }
            Repair::Restart if !is_node && self.random.bool() => {
                server.signal("TERM");
                "stops"
            }
            Repair::Restart => {
                server.kill();
                "crashes"
            }
            Repair::Renew | Repair::Rejoin => {
                server.kill();
                "loses its directory"
            }
            Repair::Reap | Repair::Replace => {
                server.signal("TERM");
                "leaves"
            }
            Repair::FreeDisk => {
                patient.member.fill_disk();
                "has a full disk"
            }
            Repair::Vote => return,
        };
        let addr = patient.member.server.addr.clone();
        patient.repair = Some((repair, Instant::now() + pause));
        if repair == Repair::Replace {
            self.doors.lock().unwrap().retain(|other| *other != addr);
        }
        if is_node && repair != Repair::Reap {
            let runs = |node: &&Patient| matches!(node.repair, None | Some((Repair::Reap, _)));
            let ended = now();
            let others = self.nodes.iter().filter(runs);
            let keys = others
                .fold((0..KEYS).collect(), |keys, node| unserved(keys, &node.member.server.addr));
            let loss = Loss { keys, began, ended };
            self.losses.node_fails(&addr, repair != Repair::Thaw, loss);
        }
        self.say(&format!("{what} for {pause:?}: {addr}"));
    }

    /// Repairs the faults that have lasted long enough, or all of them.
    fn repair(&mut self, all: bool) {
        let now = Instant::now();
        let (mut said, joins) = (Vec::new(), self.joins().join(","));
        for patient in self.nodes.iter_mut().chain(&mut self.coordinators) {
            let Some((repair, _)) = patient.repair.filter(|(_, due)| all || *due <= now) else {
                continue;
            };
            match repair {
                Repair::Thaw => patient.member.server.thaw(),
                Repair::Restart if !all && patient.member.server.alive() => continue,
                Repair::Restart | Repair::Rejoin => {
                    patient.member.server.wait_exit();
                    self.losses
                        .read_log(&patient.member.server.addr, &patient.member.server.last_words());
                    if repair == Repair::Rejoin {
                        patient.member.remove_data();
                        patient.member.restart_to_join(&joins);
                    } else {
                        patient.member.restart();
                    }
                }
                Repair::Renew => {
                    self.losses
                        .read_log(&patient.member.server.addr, &patient.member.server.last_words());
                    patient.member.restart_without_data();
                    said.push(format!("is back, empty: {}", patient.member.server.addr));
                    patient.repair = Some((Repair::Vote, now + LOOK_EVERY));
                    continue;
                }
                Repair::Vote if !all && !knows_voters(&patient.member, VOTERS) => {
                    patient.repair = Some((Repair::Vote, now + LOOK_EVERY));
                    continue;
                }
                Repair::FreeDisk => {
                    std::fs::remove_file(format!("{}/filler", patient.member.data)).unwrap();
                }
                Repair::Vote => {}
                // This takes a while. The result is checked below.
                Repair::Reap | Repair::Replace => continue,
            }
            said.push(format!("is back: {}", patient.member.server.addr));
            patient.repair = None;
            self.losses.is_back(&patient.member.server.addr);
        }
        self.nodes.retain_mut(|node| {
            let is_leaving = matches!(node.repair, Some((Repair::Reap, _)));
            if is_leaving && all {
                // Other faults may cost it keys. The history says whether they excuse that.
                let has_left = node.member.server.wait_exit().success();
                let log = node.member.server.last_words();
                assert_eq!(has_left, !log.contains("but keys were lost"), "{log}");
            }
            let is_gone = is_leaving && !node.member.server.alive();
            if is_gone {
                self.losses.read_log(&node.member.server.addr, &node.member.server.last_words());
                let addr = &node.member.server.addr;
                said.push(format!("is gone: {addr}"));
                self.addresses.lock().unwrap().retain(|other| other != addr);
            }
            !is_gone
        });
        for what in said {
            self.say(&what);
        }
        self.remove_coordinator(all);
    }

    /// Removes the coordinator that has left, once another one votes in its place.
    fn remove_coordinator(&mut self, all: bool) {
        let now = Instant::now();
        let is_due =
            |one: &Patient| matches!(one.repair, Some((Repair::Replace, due)) if all || due <= now);
        let Some(number) = self.coordinators.iter().position(is_due) else { return };
        let server = &mut self.coordinators[number].member.server;
        if all {
            assert!(server.wait_exit().success(), "{}", server.stderr());
        }
        let has_ended = !server.alive();
        let mut others = self.coordinators.iter().filter(|one| one.repair.is_none());
        let mut is_replaced = || others.all(|one| knows_voters(&one.member, VOTERS));
        if all || has_ended && is_replaced() {
            let member = self.coordinators.remove(number).member;
            self.losses.read_log(&member.server.addr, &member.server.last_words());
            self.say(&format!("is replaced: {}", member.server.addr));
        } else {
            self.coordinators[number].repair = Some((Repair::Replace, now + LOOK_EVERY));
        }
    }

    /// Causes faults for some time, and repairs them. Each waits a few seconds for the clients to be ready.
    pub fn inflict(&mut self, seconds: u64, mut are_ready: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < deadline {
            self.hurt();
            let pause = Duration::from_millis(self.random.u64(50..800));
            let next = (Instant::now() + pause).min(deadline);
            let latest = (next + AFTERWARDS).min(deadline);
            while Instant::now() < next || Instant::now() < latest && !are_ready() {
                self.repair(false);
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        self.say("the last faults end");
        self.repair(true);
    }

    pub fn wait_settled(&self) {
        let began = Instant::now();
        let settled = Settled::owners(self.nodes.len()).with_coordinators(self.coordinators.len());
        settled.wait(self.coordinators.iter().map(|one| &one.member.server));
        println!("settled after {:?}", began.elapsed());
    }

    /// Returns what the faults explain.
    pub fn losses(&mut self) -> &Losses {
        for patient in self.nodes.iter().chain(&self.coordinators) {
            let server = &patient.member.server;
            self.losses.read_log(&server.addr, &server.stderr());
        }
        &self.losses
    }
}

#[test]
fn no_read_is_stale_whatever_happens() {
    run(2);
}

#[test]
fn no_read_is_stale_with_a_group() {
    run(VOTERS);
}

fn run(coordinators: usize) {
    let (seed, seconds) = seed_and_seconds(20);
    let mut faults = Faults::new(seed, coordinators);
    let mut targets = vec![Target::Coordinators(faults.doors.clone()); 4];
    targets.extend(vec![Target::Nodes(faults.addresses.clone()); 3]);
    let load = Load::start(&targets, seed);
    faults.inflict(seconds, || true);
    // Clients notice the last faults, and then must find that everything works again.
    std::thread::sleep(AFTERWARDS);
    load.stop().check(seed, faults.losses());
    faults.wait_settled();
    if faults.is_group {
        let members = faults.coordinators.drain(..).map(|one| one.member);
        faults.cluster.coordinators.extend(members);
        wait_voters(&faults.cluster, VOTERS, None);
    }
}
