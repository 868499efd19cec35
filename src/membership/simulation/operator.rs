//! Histories in which an operator adds, removes and promotes voters among three to six coordinators.

use super::executor;
use super::histories::check_histories;
use super::world::World;
use crate::cluster::VOTERS;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Interval between checks.
const STEP_US: u64 = 20_000;
/// Maximum time until a command has its effect.
const DONE_US: u64 = 8_000_000;
/// Maximum time for which a command may leave a slot unserved.
const UNSERVED_US: u64 = 3_000_000;
/// Maximum time from the last fault until the voters no longer change.
const SETTLED_US: u64 = 15_000_000;

/// A command that a coordinator has accepted.
#[derive(Debug)]
struct Command {
    host: usize,
    action: &'static str,
    named: Vec<usize>,
}

impl Command {
    /// Sends random commands until one is accepted.
    fn random(world: &World) -> Option<Self> {
        let any = || world.any_coordinator();
        let command = |_| {
            let (action, named) = match executor::random(0..8) {
                0 => ("REMOVE", vec![world.leader()]),
                1 => ("REMOVE", vec![any()]),
                2 => ("PROMOTE", vec![any()]),
                3 => ("ADD", vec![any()]),
                _ => ("ADD", vec![any(), any()]),
            };
            Command { host: any(), action, named }
        };
        (0..20).map(command).find(|one| one.send(world))
    }

    fn send(&self, world: &World) -> bool {
        world.change_voters(self.host, self.action, &self.named)
    }

    fn is_done(&self, world: &World) -> bool {
        let (voters, leader) = shown(world, self.host);
        let is_done = |host: &usize| match self.action {
            "ADD" => voters.contains(host),
            "REMOVE" => !voters.contains(host),
            _ => leader == Some(*host),
        };
        leader.is_some() && self.named.iter().all(is_done)
    }

    /// Waits for the effect, like `larder cluster voters`, and then for `rest_us`, after which it must still hold.
    fn check(&self, world: &World, rest_us: u64) {
        let (mut term, mut served_us) = (world.group(self.host).term, executor::now_us());
        let most = shown(world, self.host).0.len().max(VOTERS) + self.named.len() / 2 * 2;
        let (mut end_us, mut is_done) = (served_us + DONE_US, false);
        while executor::now_us() < end_us {
            wait(STEP_US);
            let (now, latest) = (executor::now_us(), world.group(self.host).term);
            if world.audit.borrow().is_served() {
                served_us = now;
            }
            expect(world, now - served_us <= UNSERVED_US, || {
                format!("{self:?} interrupts the service")
            });
            if !is_done && self.is_done(world) {
                (end_us, is_done) = (now + rest_us, true);
            } else if !is_done && latest != term && self.send(world) {
                term = latest;
            }
        }
        expect(world, shown(world, self.host).0.len() <= most, || {
            format!("{self:?} has added more voters")
        });
        let failure = if is_done { "was undone" } else { "has no effect" };
        expect(world, self.is_done(world), || {
            format!("{self:?} {failure}: {:?}", shown(world, self.host))
        });
    }
}

pub(super) fn wait(us: u64) {
    executor::run(executor::now_us() + us);
}

pub(super) fn expect(world: &World, holds: bool, wrong: impl FnOnce() -> String) {
    if !holds {
        let wrong = wrong();
        world.audit.borrow_mut().note(|| wrong);
    }
}

/// Returns the hosts of the voters and of the leader, as a coordinator shows them.
pub(super) fn shown(world: &World, host: usize) -> (BTreeSet<usize>, Option<usize>) {
    let all = world.group(host).voters;
    let voter =
        |&host: &usize| all.iter().find(|one| one.is_voter && one.member == World::id(host));
    let voters: BTreeSet<usize> =
        world.coordinators().into_iter().filter(|host| voter(host).is_some()).collect();
    let leader = voters.iter().copied().find(|host| voter(host).is_some_and(|one| one.is_leader));
    (voters, leader)
}

fn add_coordinators(world: &Rc<World>) {
    (0..executor::random(0..4)).for_each(|_| world.add_coordinator());
    wait(executor::random(2_500_000..3_500_000));
}

/// Checks that all coordinators show the same group. Then kills those that must not be needed: a minority of the voters,
/// with the leader, and all others. Returns the time of that.
fn kill_all_but_a_majority(world: &Rc<World>) -> u64 {
    let all: Vec<_> = world.coordinators().into_iter().map(|host| shown(world, host)).collect();
    let (voters, leader) = &all[0];
    let is_agreed =
        leader.is_some() && voters.len() % 2 == 1 && all.iter().all(|one| *one == all[0]);
    expect(world, is_agreed, || format!("the coordinators show these groups: {all:?}"));
    let mut majority: Vec<usize> = voters.iter().copied().collect();
    majority.sort_by_key(|&host| Some(host) == *leader);
    majority.truncate(voters.len() / 2 + 1);
    tracing::info!(?majority, "the others are killed");
    for host in world.coordinators() {
        if !majority.contains(&host) {
            world.kill(host);
        } else if executor::random(0..2) == 0 {
            world.kill(host);
            world.begin(host);
        }
    }
    executor::now_us()
}

/// Previously, the next leader could make it a voter again before its next heartbeat said that it was removed.
#[test]
fn a_removed_leader_stays_removed() {
    check_histories(300, |world, _| {
        wait(executor::random(1_000_000..4_000_000));
        let command = Command {
            host: world.any_coordinator(),
            action: "REMOVE",
            named: vec![world.leader()],
        };
        assert!(command.send(world));
        // The command is not repeated for the next leader, whose connection to the last one may be slow.
        wait(executor::random(0..10_000));
        let (former, us) = (World::id(command.named[0]), executor::random(0..1_000_000));
        world.net.borrow_mut().cut(former, World::id(world.any_coordinator()), us);
        wait(SETTLED_US);
        expect(world, command.is_done(world), || format!("{command:?} was undone"));
        kill_all_but_a_majority(world)
    });
}

#[test]
fn a_voter_that_is_down_is_replaced_by_just_one() {
    check_histories(10, |world, _| {
        (0..3).for_each(|_| world.add_coordinator());
        world.kill(executor::random(0..VOTERS as u64) as usize);
        wait(5_000_000);
        let named = vec![world.coordinators()[VOTERS]];
        let command = Command { host: world.leader(), action: "ADD", named };
        assert!(command.send(world));
        command.check(world, 3_000_000);
        executor::now_us()
    });
}

#[test]
fn accepted_commands_have_their_effect() {
    check_histories(100, |world, _| {
        add_coordinators(world);
        world.slow_down(executor::random(0..3000), 1 << executor::random(10..17));
        for command in (0..4).filter_map(|_| Command::random(world)) {
            command.check(world, executor::random(2_000_000..3_000_000));
        }
        world.calm();
        kill_all_but_a_majority(world)
    });
}

#[test]
fn faults_during_commands_leave_a_working_group() {
    check_histories(100, |world, nodes| {
        add_coordinators(world);
        for _ in 0..executor::random(1..5) {
            for _ in 0..executor::random(0..3) {
                let within_us = 1 << executor::random(13..21);
                world.plan_fault(executor::now_us() + executor::random(0..within_us), nodes);
            }
            Command::random(world);
            wait(executor::random(0..4_000_000));
        }
        wait(1 << 20);
        world.calm();
        wait(SETTLED_US);
        kill_all_but_a_majority(world)
    });
}
