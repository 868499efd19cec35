//! Sequences of crashes and shutdowns after which enough coordinators are up to decide.

use super::executor;
use super::histories::check_histories;
use super::operator::{expect, shown, wait};
use super::world::World;
use std::rc::Rc;

/// Long enough for the leader to notice a failure and to change the voters.
const CHANGE_US: u64 = 6_000_000;

/// Starts coordinators until there are `N`. Returns their hosts: the leader, the other two voters, and the rest.
fn coordinators<const N: usize>(world: &Rc<World>) -> [usize; N] {
    (world.coordinators().len()..N).for_each(|_| world.add_coordinator());
    wait(CHANGE_US + executor::random(0..500_000));
    assert_eq!(world.leader(), 0);
    world.coordinators().try_into().unwrap()
}

fn five_voters(world: &Rc<World>) -> [usize; 5] {
    let all = coordinators(world);
    assert!(world.change_voters(all[0], "ADD", &all[3..]));
    wait(CHANGE_US);
    expect_voters(world, &all);
    all
}

fn kill(world: &World, hosts: &[usize]) {
    hosts.iter().for_each(|&host| world.kill(host));
    wait(CHANGE_US);
}

fn stop(world: &World, hosts: &[usize]) {
    hosts.iter().for_each(|&host| world.stop(host));
    wait(CHANGE_US);
}

fn start(world: &Rc<World>, hosts: &[usize]) {
    hosts.iter().for_each(|&host| world.begin(host));
    wait(CHANGE_US);
}

/// Checks which voters the leader shows. Returns the time.
fn expect_voters(world: &World, wanted: &[usize]) -> u64 {
    let (voters, _) = shown(world, world.leader());
    expect(world, voters.iter().eq(wanted), || {
        format!("the voters are {voters:?}, not {wanted:?}")
    });
    executor::now_us()
}

#[test]
fn all_coordinators_learn_of_new_voters_before_their_next_heartbeat() {
    check_histories(10, |world, _| {
        let all: [usize; 6] = coordinators(world);
        assert!(world.change_voters(all[0], "ADD", &all[3..5]));
        let knows = |&host: &usize| shown(world, host).0.len() == 5;
        (0..CHANGE_US / 1000).take_while(|_| !all.iter().any(knows)).for_each(|_| wait(1000));
        wait(150_000);
        expect(world, all.iter().all(knows), || "a coordinator has the old voters".to_owned());
        executor::now_us()
    });
}

#[test]
fn a_voter_that_has_missed_a_replacement_helps_to_elect() {
    check_histories(5, |world, _| {
        let [a, b, c, d] = coordinators(world);
        kill(world, &[c]);
        stop(world, &[b]);
        kill(world, &[a]);
        start(world, &[c]);
        expect_voters(world, &[a, c, d])
    });
}

#[test]
fn a_voter_that_has_missed_the_way_from_five_to_three_helps_to_elect() {
    check_histories(5, |world, _| {
        let [a, b, c, d, e] = five_voters(world);
        kill(world, &[c]);
        stop(world, &[d, e]);
        kill(world, &[a, b]);
        start(world, &[b, c]);
        expect_voters(world, &[a, b, c])
    });
}

#[test]
fn a_former_voter_votes_again_although_most_that_it_knew_are_gone() {
    check_histories(5, |world, _| {
        let [a, b, c, d, e] = five_voters(world);
        stop(world, &[d, e]);
        stop(world, &[b, c]);
        world.add_coordinator();
        start(world, &[d]);
        expect_voters(world, &[a, d, e + 1])
    });
}

#[test]
fn most_of_the_next_voters_are_up() {
    check_histories(5, |world, _| {
        let [a, b, c, d, e] = five_voters(world);
        kill(world, &[d, e]);
        stop(world, &[b, c]);
        expect_voters(world, &[a])
    });
}

#[test]
fn crashes_do_not_change_the_voters() {
    check_histories(5, |world, _| {
        let [a, b, c] = coordinators(world);
        kill(world, &[b, c]);
        start(world, &[b]);
        kill(world, &[a]);
        start(world, &[c]);
        expect_voters(world, &[a, b, c])
    });
}

#[test]
fn other_coordinators_take_over_when_all_voters_are_shut_down() {
    check_histories(20, |world, _| {
        (0..executor::random(1..4)).for_each(|_| world.add_coordinator());
        wait(CHANGE_US);
        stop(world, &world.coordinators()[..3]);
        executor::now_us()
    });
}

#[test]
fn those_that_stay_decide_after_staggered_shutdowns() {
    check_histories(50, |world, _| {
        if executor::random(0..2) == 0 {
            five_voters(world);
        }
        (0..executor::random(0..3)).for_each(|_| world.add_coordinator());
        wait(CHANGE_US);
        world.slow_down(executor::random(0..1000), 1 << executor::random(10..16));
        let (mut running, apart_us) = (world.coordinators(), 1 << executor::random(14..22));
        let staying = executor::random(1..3) as usize;
        while running.len() > staying {
            let host = running.swap_remove(executor::random(0..running.len() as u64) as usize);
            tracing::info!(host, "stop");
            world.stop(host);
            wait(executor::random(0..apart_us));
        }
        executor::now_us() + CHANGE_US
    });
}

/// A leader that had written its own removal was still needed for an election, but neither stood nor voted in one.
#[test]
fn the_only_voter_may_crash_while_it_hands_over() {
    check_histories(100, |world, _| {
        let [a, b, c] = coordinators(world);
        stop(world, &[b, c]);
        start(world, &[b]);
        world.slow_down(0, 100_000);
        world.stop(a);
        let within_us = 1 << executor::random(19..22);
        wait(executor::random(0..within_us));
        kill(world, &[a, b]);
        start(world, &[a, b]);
        executor::now_us()
    });
}

#[test]
fn a_command_that_has_failed_has_no_effect_later() {
    check_histories(5, |world, _| {
        let [a, b, c, d, e] = coordinators(world);
        world.kill(e);
        assert!(world.change_voters(a, "ADD", &[d, e]));
        wait(3 * CHANGE_US);
        kill(world, &[c]);
        expect_voters(world, &[a, b, c]);
        kill(world, &[b]);
        assert!(!world.change_voters(a, "REMOVE", &[c]), "there is no majority");
        start(world, &[b, c, e]);
        expect_voters(world, &[a, b, c])
    });
}

/// Coordinators crash, are shut down and start, one or several at a time. In the end, a majority of the last voters runs.
#[test]
fn a_majority_of_the_last_voters_suffices() {
    check_histories(50, |world, _| {
        if executor::random(0..2) == 0 {
            five_voters(world);
        }
        (0..executor::random(0..3)).for_each(|_| world.add_coordinator());
        wait(CHANGE_US);
        let mut voters = shown(world, world.leader()).0;
        for _ in 0..executor::random(2..8) {
            let hosts: Vec<usize> =
                (0..executor::random(1..4)).map(|_| world.any_coordinator()).collect();
            let step = executor::random(0..3);
            tracing::info!(?hosts, "{}", ["kill", "stop", "start"][step as usize]);
            match step {
                0 => kill(world, &hosts),
                1 => stop(world, &hosts),
                _ => start(world, &hosts),
            }
            // A former leader shows none after a restart.
            voters = Some(shown(world, world.leader()).0)
                .filter(|now| !now.is_empty())
                .unwrap_or(voters);
        }
        let mut voters = Vec::from_iter(voters);
        for _ in 0..(voters.len() - 1) / 2 {
            world.kill(voters.swap_remove(executor::random(0..voters.len() as u64) as usize));
        }
        tracing::info!(?voters, "start");
        start(world, &voters);
        executor::now_us()
    });
}
