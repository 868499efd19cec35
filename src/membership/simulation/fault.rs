//! The faults in a history.

use super::executor;
use super::world::{COORDINATORS, World};
use crate::cluster::{Order, VoterOrder};
use crate::membership::raft::{self, Stored};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The duration of the phase with faults.
const FAULTS_US: u64 = 8_000_000;
/// The number of kinds of faults.
const KINDS: u64 = 18;

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (path, target) = entry.map(|one| (one.path(), to.join(one.file_name()))).unwrap();
        if path.is_dir() {
            copy(&path, &target);
        } else {
            std::fs::copy(path, target).unwrap();
        }
    }
}

impl World {
    fn at(self: &Rc<Self>, us: u64, call: impl FnOnce(&Rc<World>) + 'static) {
        let world = self.clone();
        executor::after(0, us.saturating_sub(executor::now_us()), move || call(&world));
    }

    /// Plans several random faults. Returns the time after which there are none.
    pub(super) fn plan(self: &Rc<Self>, nodes: usize) -> u64 {
        let favourite = executor::random(0..KINDS);
        let mut from_us = executor::now_us();
        let quiet_us = from_us + FAULTS_US;
        match executor::random(0..5) {
            0 => self.plan_loss(quiet_us),
            1 => {
                // There are no other faults, because an older copy goes unnoticed if members that know better cannot be
                // asked.
                self.plan_older_copy();
                from_us += 4_500_000;
            }
            _ => {}
        }
        for _ in 0..executor::random(1..7) {
            let at_us = executor::random(from_us..quiet_us);
            let is_favourite = executor::random(0..2) == 0;
            let kind = if is_favourite { favourite } else { executor::random(0..KINDS) };
            self.at(at_us, move |world| world.fault(kind, nodes));
        }
        self.at(quiet_us, |world| world.calm());
        quiet_us
    }

    /// Plans a random fault in which no directory is lost.
    pub(super) fn plan_fault(self: &Rc<Self>, at_us: u64, nodes: usize) {
        self.at(at_us, move |world| world.fault(executor::random(0..KINDS), nodes));
    }

    /// Ends the faults of networks and disks.
    pub(super) fn calm(&self) {
        self.net.borrow_mut().calm();
        self.slow_down(0, 2000);
    }

    /// Plans that a leader ends after it has decided on a table, and restarts before another one is elected. Returns the
    /// time of that.
    pub(super) fn plan_quick_restart(self: &Rc<Self>, _: usize) -> u64 {
        self.resize(COORDINATORS, 4 << 30);
        let end_us = executor::now_us() + 3_000_000;
        self.at(end_us, |world| {
            let leader = world.leader();
            world.kill(leader);
            world.at(executor::now_us() + 10_000, move |world| world.begin(leader));
        });
        end_us
    }

    /// Plans that slots move, and that the leader ends at about the same time. Returns the time of that.
    pub(super) fn plan_election_in_move(self: &Rc<Self>, _: usize) -> u64 {
        // By then, all slots have their primaries and keys.
        let resize_us = executor::now_us() + 4_000_000;
        self.at(resize_us, |world| world.resize(COORDINATORS, 4 << 30));
        let end_us = resize_us + executor::random(1_000_000..1_700_000);
        self.at(end_us, |world| world.kill(world.leader()));
        end_us
    }

    /// Plans the loss of a directory.
    fn plan_loss(self: &Rc<Self>, quiet_us: u64) {
        let host = executor::random(0..COORDINATORS as u64) as usize;
        self.at(executor::random(executor::now_us()..quiet_us), move |world| {
            let path = world.path(host);
            let stored = raft::stored(&path);
            if stored.as_ref().is_some_and(Stored::is_indispensable) {
                // The group would be lost with it.
                return;
            }
            world.kill(host);
            tracing::info!(host, "a directory is lost");
            world.net.borrow_mut().retired.extend(stored.map(|stored| stored.id));
            world.audit.borrow_mut().lost_us = Some(executor::now_us());
            drop(std::fs::remove_dir_all(path));
            let away = executor::random(0..3_000_000);
            world.at(executor::now_us() + away, move |world| world.begin(host));
        });
    }

    /// Plans the replacement of a directory by an older copy.
    fn plan_older_copy(self: &Rc<Self>) {
        let host = executor::random(0..COORDINATORS as u64) as usize;
        let aside = |path: PathBuf| path.with_extension("copy");
        let now = executor::now_us();
        self.at(now, move |world| {
            copy(&world.path(host), &aside(world.path(host)));
            world.resize(COORDINATORS, 4 << 30);
        });
        self.at(now + executor::random(1_500_000..2_000_000), move |world| {
            world.kill(host);
            let path = world.path(host);
            let (now, before) = (raft::stored(&path), raft::stored(&aside(path.clone())));
            if let (Some(now), Some(before)) = (now, before)
                && before.mark.is_behind(&now.mark)
            {
                world.net.borrow_mut().retired.insert(before.id);
            }
            world.audit.borrow_mut().lost_us = Some(executor::now_us());
            std::fs::remove_dir_all(&path).unwrap();
            std::fs::rename(aside(path.clone()), path).unwrap();
            let away = executor::random(0..1_000_000);
            world.at(executor::now_us() + away, move |world| world.begin(host));
        });
    }

    fn fault(self: &Rc<Self>, kind: u64, nodes: usize) {
        let us = 1 << executor::random(17..23);
        let us = executor::random(us / 2..us);
        let leader = self.leader();
        let coordinator = self.any_coordinator();
        let coordinators = self.coordinators().into_iter();
        let node = COORDINATORS + executor::random(0..nodes as u64) as usize;
        let restart = |host: usize, us: u64| {
            self.kill(host);
            self.at(executor::now_us() + us, move |world| world.begin(host));
        };
        let freeze = |host: usize, us: u64| {
            if let Some(process) = self.process(host) {
                executor::freeze(process, us);
            }
        };
        let cut = |one: usize, two: usize, us: u64| {
            self.net.borrow_mut().cut(World::id(one), World::id(two), us);
        };
        tracing::info!(kind, us, leader, coordinator, node, "a fault");
        match kind {
            0 | 1 => restart(leader, us / 2),
            2 => restart(coordinator, us / 2),
            3 => coordinators.for_each(|host| restart(host, executor::random(0..us))),
            4 | 5 => freeze(leader, us),
            6 => coordinators.for_each(|host| freeze(host, us + executor::random(0..300_000))),
            7 | 8 => {
                // The leader is cut off, with or without the nodes, in one direction or both.
                let nodes = if us.is_multiple_of(2) { 0 } else { nodes };
                for other in coordinators
                    .chain(COORDINATORS..COORDINATORS + nodes)
                    .filter(|&other| other != leader)
                {
                    if !us.is_multiple_of(3) {
                        cut(leader, other, us);
                    }
                    if us % 3 != 1 {
                        cut(other, leader, us);
                    }
                }
            }
            9 => cut(coordinator, leader, us),
            10 => restart(node, us / 2),
            11 => freeze(node, us),
            12 | 13 => self.resize(node, 1 << executor::random(27..33)),
            14 => {
                let process = self.process(coordinator);
                self.stop(coordinator);
                self.at(executor::now_us() + 3_500_000, move |world| {
                    // It may have been frozen meanwhile. If it ended later, nobody would start it again.
                    if world.process(coordinator) == process {
                        world.kill(coordinator);
                    }
                    world.begin(coordinator);
                });
            }
            15 => {
                // A node is heard by the leader only, and then the leader ends.
                let us = 2_000_000 + us / 4;
                for other in coordinators.filter(|&other| other != leader) {
                    cut(node, other, us + 500_000);
                }
                self.at(executor::now_us() + us, move |world| world.kill(leader));
                self.at(executor::now_us() + us + 1_000_000, move |world| world.begin(leader));
            }
            16 => {
                // The leader freezes while the other voters confirm its leadership.
                let us = 1_200_000 + us / 2;
                self.net.borrow_mut().freezes = Some((World::id(leader), us));
            }
            _ => match us % 3 {
                0 => self.net.borrow_mut().delay(us, us / 4),
                1 => {
                    let promoted = Some(World::id(coordinator));
                    let order = VoterOrder { promoted, ..VoterOrder::default() };
                    self.order(leader, Order::Voters(order));
                }
                _ => self.slow_down(us / 50, us / 4),
            },
        }
    }
}
