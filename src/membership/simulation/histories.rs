//! Many random histories. With a rule removed, some of them have a violation.

use super::executor;
use super::world::{COORDINATORS, World};
use crate::cluster::{GroupRule, LEASE_MS, Order, VoterOrder, take_out};
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

/// Maximum time until the group has three voters and all slots are served.
const FORMED_US: u64 = 8_000_000;
/// Maximum time from the last fault until all slots are served.
const SETTLED_US: u64 = 12_000_000;
/// They must be served for this long to count.
const SURE_US: u64 = 2_500_000;
/// Interval between checks.
const CHECK_INTERVAL_US: u64 = 50_000;

/// Maximum time that others use a busy processor after each step.
const BUSY_US: u64 = 12_000;

/// Plans the faults of a history, given the number of nodes. Returns the time after which there are none.
type Plan = fn(&Rc<World>, usize) -> u64;

/// The result of a history.
#[derive(Clone, Debug, Default, PartialEq)]
struct History {
    wrong: Option<String>,
    /// The time from the last fault until all slots were served.
    settled_us: u64,
    tables: usize,
    leaders: usize,
    /// Keys that moved with their slots, and those of them whose move saw an election.
    moved: (usize, usize),
    takeovers: usize,
    trace: u64,
}

/// Creates a directory, in memory if possible.
pub(super) fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Runs until a group of coordinators decides.
pub(super) fn form(world: &World) {
    while !world.is_formed() && executor::now_us() < FORMED_US {
        executor::run(executor::now_us() + CHECK_INTERVAL_US);
    }
    if !world.is_formed() {
        world.audit.borrow_mut().note(|| "the group has not formed".to_owned());
    }
}

fn happen(seed: u64, dir: &Path, plan: Plan) -> History {
    let dir = dir.join(seed.to_string());
    std::fs::create_dir_all(&dir).unwrap();
    executor::begin(seed);
    let nodes = 2 + (seed % 2) as usize;
    let mut history = History::default();
    let world = World::start(dir.clone(), nodes);
    world.add_standby();
    let run = || {
        form(&world);
        let quiet_us = plan(&world, nodes + 1);
        executor::run(quiet_us);
        let (mut now, mut since) = (quiet_us, None);
        while now < quiet_us + SETTLED_US && world.audit.borrow().wrong.is_none() {
            now += CHECK_INTERVAL_US;
            executor::run(now);
            let is_served = world.audit.borrow().is_served();
            since = is_served.then(|| since.unwrap_or(now));
            if let Some(since) = since.filter(|since| now >= since + SURE_US) {
                return since - quiet_us;
            }
        }
        world.audit.borrow_mut().note(|| "not all slots are served".to_owned());
        SETTLED_US
    };
    let run = catch_unwind(AssertUnwindSafe(run));
    match run {
        Ok(settled_us) => history.settled_us = settled_us,
        Err(_) => history.wrong = Some("it panicked".to_owned()),
    }
    if let Ok(audit) = world.audit.try_borrow() {
        history.wrong = history.wrong.or(audit.wrong.clone());
        (history.tables, history.takeovers) = (audit.tables(), audit.takeovers);
        history.moved = (audit.keys.moved, audit.keys.moved_through_election);
    }
    if let Ok(net) = world.net.try_borrow() {
        history.wrong = history.wrong.or(net.wrong.clone());
        history.leaders = net.led_us.len();
    }
    history.trace = executor::end();
    drop(world);
    drop(std::fs::remove_dir_all(dir));
    history
}

/// The results of several histories.
#[derive(Default)]
pub(super) struct Tally {
    histories: u64,
    wrong: Vec<(u64, String)>,
    tables: usize,
    leaders: usize,
    /// Keys that moved with their slots, and those of them whose move saw an election.
    moved: (usize, usize),
    takeovers: usize,
    settled_us: Vec<u64>,
}

impl Tally {
    fn line(&mut self, name: &str) -> String {
        self.settled_us.sort_unstable();
        let at = |part: usize| {
            let last = self.settled_us.len().saturating_sub(1);
            self.settled_us.get(last * part / 100).map_or(0, |us| us / 1000)
        };
        format!(
            "{name:<12} {} histories, {} wrong, {} leaders, {} tables, all served again after {} ms, 99 % {} ms, at most {} ms; \
             {} keys moved, {} through an election; first: {:?}",
            self.histories,
            self.wrong.len(),
            self.leaders,
            self.tables,
            at(50),
            at(99),
            at(100),
            self.moved.0,
            self.moved.1,
            self.wrong.first(),
        )
    }
}

/// How many histories are searched for the damage that a missing rule does. Some damage is rare, and any further message
/// between members changes all histories.
const SEARCHED_MAX: u64 = 2000;

/// Runs histories with these seeds, on two threads.
fn histories(from: u64, count: u64, without: Option<GroupRule>, plan: Plan) -> Tally {
    let half = |first: u64| {
        take_out(without);
        let dir = directory();
        let seeds = (from + first..from + count).step_by(2);
        let done: Vec<_> = seeds.map(|seed| (seed, happen(seed, dir.path(), plan))).collect();
        take_out(None);
        done
    };
    let all = std::thread::scope(|scope| {
        let other = scope.spawn(|| half(1));
        let mut all = half(0);
        all.extend(other.join().unwrap());
        all
    });
    let mut tally = Tally::default();
    for (seed, history) in all {
        tally.histories += 1;
        tally.tables += history.tables;
        tally.moved = (tally.moved.0 + history.moved.0, tally.moved.1 + history.moved.1);
        tally.takeovers += history.takeovers;
        tally.leaders += history.leaders;
        tally.settled_us.push(history.settled_us);
        tally.wrong.extend(history.wrong.map(|wrong| (seed, wrong)));
    }
    tally.wrong.sort();
    tally
}

/// Shows virtual time and the process at the start of each log line.
struct Clock;

impl FormatTime for Clock {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(
            line,
            "{:>9.3} ms, process {}",
            executor::now_us() as f64 / 1000.0,
            executor::current()
        )
    }
}

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs this many histories, or those that the environment asks for. None may have a violation.
pub(super) fn check_histories(count: u64, plan: Plan) -> Tally {
    let single = from_environment("LARDER_GROUP_SEED");
    let count = from_environment("LARDER_GROUP_COUNT").unwrap_or(count);
    let first = from_environment("LARDER_TEST_SEED").unwrap_or(0);
    let (from, count) = single.map_or((first, count), |seed| (seed, 1));
    if single.is_some() {
        tracing_subscriber::fmt().with_timer(Clock).with_test_writer().init();
    }
    let begin = Instant::now();
    let mut tally = histories(from, count, None, plan);
    println!("{}, in {:.1} s", tally.line("all rules"), begin.elapsed().as_secs_f64());
    assert_eq!(tally.wrong, [], "LARDER_GROUP_SEED runs one of them");
    tally
}

#[test]
fn coordinators_decide_as_one() {
    let tally = check_histories(300, World::plan);
    let count = tally.histories;
    assert!(tally.leaders as u64 > count, "leaders change");
    assert!(count < 300 || tally.moved.0 > 0, "keys move");
    assert!(count < 300 || tally.takeovers > 0, "standbys take over");
}

/// A move is short, so random faults seldom interrupt one.
#[test]
fn keys_move_through_an_election() {
    let mut tally = histories(0, 300, None, World::plan_election_in_move);
    println!("{}", tally.line("all rules"));
    assert_eq!(tally.wrong, []);
    assert!(tally.moved.1 > 0, "no move has seen an election");
}

#[test]
fn stale_values_are_found_if_moves_have_no_tickets() {
    let plan: Plan = |world, nodes| {
        world.audit.borrow_mut().keys.ignores_tickets = true;
        world.plan(nodes)
    };
    let mut found =
        (0..SEARCHED_MAX).step_by(20).flat_map(|from| histories(from, 20, None, plan).wrong);
    assert!(found.any(|(_, wrong)| wrong.contains("stale")));
}

#[test]
fn a_leader_that_leaves_in_order_is_not_missed() {
    let dir = directory();
    let missed = |seed: u64| {
        let dir = dir.path().join(seed.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        executor::begin(seed);
        let world = World::start(dir, 3);
        form(&world);
        // Processors and disks are busy meanwhile.
        world.slow_down(BUSY_US, BUSY_US);
        executor::run(executor::now_us() + 1_000_000);
        world.stop(world.leader());
        let mut missed_us = 0;
        for _ in 0..400 {
            executor::run(executor::now_us() + CHECK_INTERVAL_US / 5);
            missed_us += if world.audit.borrow().is_served() { 0 } else { CHECK_INTERVAL_US / 5 };
        }
        let leaders = world.net.borrow().led_us.len();
        executor::end();
        (missed_us, leaders)
    };
    let missed: Vec<(u64, usize)> = (0..20).map(missed).collect();
    assert_eq!(missed, [(0, 2); 20], "microseconds without service, and leaders");
}

#[test]
fn leases_are_renewed_before_a_voter_is_promoted() {
    let dir = directory();
    for seed in 0..10 {
        let dir = dir.path().join(seed.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        executor::begin(seed);
        let world = World::start(dir, 3);
        form(&world);
        // At any time between two heartbeats.
        executor::run(executor::now_us() + 3_000_000 + seed * 50_000);
        let next = (world.leader() + 1) % COORDINATORS;
        let order = VoterOrder { promoted: Some(World::id(next)), ..VoterOrder::default() };
        world.order(world.leader(), Order::Voters(order));
        let mut least_ms = LEASE_MS;
        for _ in 0..300 {
            executor::run(executor::now_us() + 10_000);
            least_ms = least_ms.min(world.audit.borrow().shortest_lease_ms());
        }
        let leader = world.leader();
        executor::end();
        assert_eq!(leader, next, "{seed}");
        assert!(least_ms >= LEASE_MS / 3, "{seed}: a lease had only {least_ms} ms left");
    }
}

/// Previously, each of them counted on the other, and the third one was left without a majority.
#[test]
fn the_last_voter_decides_after_two_were_shut_down_together() {
    let dir = directory();
    for seed in 0..36 {
        let dir = dir.path().join(seed.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        executor::begin(seed);
        let world = World::start(dir, 2);
        form(&world);
        let (first, second) = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)][seed as usize % 6];
        let (leader, apart_ms) = (world.leader(), [0, 1, 50, 110, 400, 800][seed as usize / 6]);
        world.stop((leader + first) % COORDINATORS);
        executor::run(executor::now_us() + apart_ms * 1000);
        world.stop((leader + second) % COORDINATORS);
        executor::run(executor::now_us() + 8_000_000);
        let is_served = world.audit.borrow().is_served();
        executor::end();
        assert!(
            is_served,
            "voter {second} was stopped {apart_ms} ms after {first}; 0 is the leader"
        );
    }
}

#[test]
fn a_former_voter_that_is_added_again_does_not_depose_the_leader() {
    let dir = directory();
    for seed in 0..5 {
        let dir = dir.path().join(seed.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        executor::begin(seed);
        let world = World::start(dir, 2);
        form(&world);
        let leader = world.leader();
        let former = World::id((leader + 1) % COORDINATORS);
        let order = |wish: VoterOrder| {
            world.order(leader, Order::Voters(wish));
            executor::run(executor::now_us() + 10_000_000);
        };
        order(VoterOrder { removed: Some(former), ..VoterOrder::default() });
        let is_removed = !world.is_formed();
        order(VoterOrder { added: vec![former], ..VoterOrder::default() });
        let leaders = world.net.borrow().led_us.len();
        let is_formed = world.is_formed();
        executor::end();
        assert_eq!((is_removed, is_formed, leaders), (true, true, 1), "{seed}");
    }
}

#[test]
fn a_voter_that_has_moved_is_shown_at_its_new_address() {
    let dir = directory();
    executor::begin(0);
    let world = World::start(dir.path().to_owned(), 2);
    form(&world);
    let leader = world.leader();
    let moved = (leader + 1) % COORDINATORS;
    world.kill(moved);
    world.relocate(moved, "10.0.1.1:6379");
    world.begin(moved);
    executor::run(executor::now_us() + 5_000_000);
    let voters = [leader, moved].map(|host| world.group(host).voters);
    executor::end();
    for voters in voters {
        let addresses: Vec<&str> = voters.iter().map(|voter| &*voter.address).collect();
        assert!(
            addresses.len() == COORDINATORS && addresses.contains(&"10.0.1.1:6379"),
            "{addresses:?}"
        );
    }
}

#[test]
fn without_a_majority_nobody_is_shown_as_the_leader() {
    let dir = directory();
    let shown_by = |is_former_leader: bool| {
        let dir = dir.path().join(is_former_leader.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        executor::begin(0);
        let world = World::start(dir, 2);
        form(&world);
        // All coordinators get the status with the three voters.
        executor::run(executor::now_us() + 2_000_000);
        let leader = world.leader();
        let mut last = (leader + 1) % COORDINATORS;
        if is_former_leader {
            // Another one is elected and ends. Then the former leader finds out that it was deposed.
            last = leader;
            executor::freeze(world.process(last).unwrap(), 2_800_000);
            let run_while = |continues: &dyn Fn() -> bool| {
                let end_us = executor::now_us() + 5_000_000;
                while continues() && executor::now_us() < end_us {
                    executor::run(executor::now_us() + 1000);
                }
            };
            run_while(&|| world.leader() == last);
            world.kill(world.leader());
            run_while(&|| world.group(last).voters.iter().any(|voter| voter.is_leader));
        }
        (0..COORDINATORS).filter(|&host| host != last).for_each(|host| world.kill(host));
        executor::run(executor::now_us() + 5_000_000);
        let group = world.group(last);
        executor::end();
        let leaders = group.voters.iter().filter(|voter| voter.is_leader).count();
        (group.voters.len(), leaders, group.term > 0, group.rescue().is_some())
    };
    assert_eq!([false, true].map(shown_by), [(COORDINATORS, 0, true, true); 2]);
}

#[test]
fn a_leader_whose_disk_hangs_shows_the_next_one() {
    let dir = directory();
    executor::begin(0);
    let world = World::start(dir.path().to_owned(), 2);
    form(&world);
    let last = world.leader();
    executor::slow(world.process(last).unwrap(), 0, 1 << 40);
    // The leader has to write this change.
    world.resize(COORDINATORS, 4 << 30);
    executor::run(executor::now_us() + 16_000_000);
    let (next, group) = (world.leader(), world.group(last));
    executor::end();
    let leaders = group.voters.iter().filter(|voter| voter.is_leader);
    let leaders: Vec<_> = leaders.map(|voter| voter.member).collect();
    assert!(next != last && leaders == [World::id(next)], "{last}, {next}, {leaders:?}");
}

#[test]
fn slow_disks_interrupt_no_lease_and_start_no_election() {
    for seed in 0..20 {
        let dir = directory();
        executor::begin(seed);
        let world = World::start(dir.path().to_owned(), 2);
        form(&world);
        executor::run(executor::now_us() + 3_000_000);
        let leaders = || world.net.borrow().led_us.len();
        let before = (leaders(), world.audit.borrow().tables());
        world.slow_down(0, 2_500_000);
        world.resize(COORDINATORS, 4 << 30);
        let mut shortest_ms = u64::MAX;
        for _ in 0..600 {
            executor::run(executor::now_us() + CHECK_INTERVAL_US);
            shortest_ms = shortest_ms.min(world.audit.borrow().shortest_lease_ms());
        }
        let after = (leaders(), world.audit.borrow().tables());
        // An election waits for several syncs in a row.
        world.kill(world.leader());
        executor::run(executor::now_us() + 60_000_000);
        let is_served = world.audit.borrow().is_served();
        executor::end();
        assert!(shortest_ms > LEASE_MS / 3, "seed {seed}: {shortest_ms} ms of a lease were left");
        assert!(after.0 == before.0 && after.1 > before.1, "seed {seed}: {before:?}, {after:?}");
        assert!(is_served, "seed {seed}: nobody was elected");
    }
}

#[test]
fn a_group_that_cannot_be_founded_does_not_fill_the_log() {
    let dir = directory();
    let log = dir.path().join("log");
    let file = Arc::new(File::create(&log).unwrap());
    let subscriber = tracing_subscriber::fmt().with_writer(file).finish();
    tracing::subscriber::with_default(subscriber, || {
        executor::begin(0);
        let world = World::start(dir.path().to_owned(), 2);
        executor::run(100_000);
        // A file cannot replace a directory.
        let blocked = world.path(0).join("group/log");
        std::fs::create_dir(&blocked).unwrap();
        executor::run(9_000_000);
        std::fs::remove_dir(&blocked).unwrap();
        executor::run(25_000_000);
        let is_formed = world.is_formed();
        executor::end();
        assert!(is_formed);
    });
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("cannot found a group").count(), 1, "{log}");
}

#[test]
fn a_seed_has_one_history() {
    let dir = directory();
    for seed in 0..from_environment("LARDER_GROUP_COUNT").unwrap_or(5) {
        let happen = || happen(seed, dir.path(), World::plan);
        assert_eq!(happen(), happen(), "{seed}");
    }
}

/// In random histories, leaders rarely restart so quickly.
#[test]
fn a_leader_that_restarts_at_once_forgets_no_table() {
    assert_eq!(histories(0, 20, None, World::plan_quick_restart).wrong, []);
}

#[test]
fn every_rule_of_the_group_is_needed() {
    use GroupRule::{Addressed, Confirm, Disk, Fresh, Majority, NewLog, Recall, Wait};
    let most = from_environment("LARDER_GROUP_COUNT").unwrap_or(SEARCHED_MAX);
    let rules = [Confirm, Fresh, Majority, Disk, Wait, NewLog, Recall, Addressed];
    let is_unseen = |&rule: &GroupRule| {
        let wrong = (0..most).step_by(20).find_map(|from| {
            let tally = histories(from, 20, Some(rule), World::plan);
            tally.wrong.into_iter().next()
        });
        println!("without {rule:?}: {wrong:?}");
        wrong.is_none()
    };
    let unseen: Vec<GroupRule> = rules.into_iter().filter(is_unseen).collect();
    assert!(unseen.is_empty(), "nothing shows what these rules are for: {unseen:?}");
}
