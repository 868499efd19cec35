//! Distributes connections over the workers.
//!
//! Requests are cheapest with all connections on one worker, since requests that arrive together share system calls and
//! locks. So connections start on the first worker. When its thread uses more than [`HOT`] of a core, and the process
//! could get more CPU time, half of its busy connections move to another worker. When fewer workers could easily have carried
//! the load for a while, the connections of the last one move back.
//!
//! Scripts run one after another. Several workers would take turns, and spend more time on waiting than they save. So a
//! load that consists mostly of scripts stays on one worker.
//!
//! The same holds for requests that need the same shards: those for one hot key, or for many keys each. That shows only
//! when several workers try it. If they wait for each other's locks, one is dropped, and the next attempt is made later.
//! Measured with MGET of ten keys: two workers served 0.7 times as many requests as one, for twice the CPU time each.

use super::Server;
use super::cores::Cores;
use super::handle::WorkerHandle;
use crate::config::Setting;
use crate::state::Client;
use crate::store::Store;
use rustix::time::{ClockId, clock_gettime};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// A worker is saturated if it uses this fraction of a core over a round.
const HOT: f64 = 0.95;
/// Number of consecutive saturated rounds before connections move.
const HOT_ROUNDS: u32 = 2;
/// Minimum spare CPU time, in cores, for using another worker. Two workers take a third more CPU time for a
/// request than one, so with less than this they serve no more.
const IDLE_MIN: f64 = 0.5;
/// A worker below this load can take connections of a saturated one.
const TAKES_MORE: f64 = 0.7;
/// A worker is dropped if the total load is below this fraction of the remaining ones.
const EASY: f64 = 0.7;
/// Number of consecutive rounds for which that must hold.
const EASY_ROUNDS: u32 = 20;
/// No further worker is used if scripts are this fraction of the load.
const SERIAL: f64 = 0.5;
/// A worker is dropped if scripts, and waiting for others, are this fraction of the load.
const SERIAL_TOGETHER: f64 = 0.8;
/// A worker is dropped if the workers wait for locks for this fraction of a core for each but the first, in
/// [`HOT_ROUNDS`] consecutive rounds. Measured with HSET on one key: two workers waited for half a core, and served 0.7
/// times as many requests as one.
const CONTENDED: f64 = 0.3;
/// Number of rounds for which no further worker is used after that.
const BACKOFF_ROUNDS: u32 = 50;
/// A connection is busy if it has sent something in the last milliseconds.
const BUSY_MS: u64 = 250;

/// The load measured over a round.
struct Load {
    /// The fraction of a core used by each worker in use.
    busy: Vec<f64>,
    /// Further cores that the process could use; unknown in the first round.
    idle: Option<f64>,
    /// The part of `busy`, in cores, that went to scripts, which may have waited for others.
    scripts: f64,
    /// The time for which requests have waited for locks, in cores.
    waited: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Decision {
    Stay,
    /// Move half of the busy connections of a worker to another one, which may be unused so far.
    Spread {
        from: usize,
        to: usize,
    },
    /// Move the connections of the last worker in use to another one.
    Gather {
        to: usize,
    },
}

/// Decides from round to round.
#[derive(Default)]
struct Policy {
    hot_rounds: u32,
    easy_rounds: u32,
    contended_rounds: u32,
    /// Remaining rounds without a further worker.
    backoff: u32,
}

impl Policy {
    fn decide(&mut self, load: &Load, most: usize) -> Decision {
        let Load { busy, idle, scripts, waited } = load;
        self.backoff = self.backoff.saturating_sub(1);
        let is_contended = busy.len() > 1 && *waited > CONTENDED * (busy.len() - 1) as f64;
        self.contended_rounds = if is_contended { self.contended_rounds + 1 } else { 0 };
        if self.contended_rounds >= HOT_ROUNDS {
            *self = Policy { backoff: BACKOFF_ROUNDS, ..Policy::default() };
            return drop_last(busy);
        }
        let serial = scripts / busy.iter().sum::<f64>().max(f64::MIN_POSITIVE);
        let by_load = |one: &&(usize, f64), other: &&(usize, f64)| one.1.total_cmp(&other.1);
        let numbered: Vec<(usize, f64)> = busy.iter().copied().enumerate().collect();
        let hottest = numbered.iter().max_by(by_load).copied();
        let coolest = numbered.iter().min_by(by_load).copied();
        let (Some((from, most_busy)), Some((to, least_busy))) = (hottest, coolest) else {
            return Decision::Stay;
        };
        if most_busy < HOT || serial > SERIAL {
            self.hot_rounds = 0;
            return self.gather(busy, serial);
        }
        self.easy_rounds = 0;
        self.hot_rounds += 1;
        if self.hot_rounds < HOT_ROUNDS {
            return Decision::Stay;
        }
        let decision = if from != to && least_busy < TAKES_MORE {
            Decision::Spread { from, to }
        } else if self.backoff == 0
            && busy.len() < most
            && idle.is_some_and(|idle| idle >= IDLE_MIN)
        {
            Decision::Spread { from, to: busy.len() }
        } else {
            return Decision::Stay;
        };
        self.hot_rounds = 0;
        decision
    }

    fn gather(&mut self, busy: &[f64], serial: f64) -> Decision {
        let left = busy.len() - 1;
        let would_fit = serial > SERIAL_TOGETHER || busy.iter().sum::<f64>() < EASY * left as f64;
        let is_easy = left > 0 && would_fit;
        self.easy_rounds = if is_easy { self.easy_rounds + 1 } else { 0 };
        if self.easy_rounds < EASY_ROUNDS {
            return Decision::Stay;
        }
        self.easy_rounds = 0;
        drop_last(busy)
    }

    /// Notes a round in which the only worker was not saturated.
    fn rest(&mut self) {
        *self = Policy { backoff: self.backoff.saturating_sub(1), ..Policy::default() };
    }
}

/// Decides to move the connections of the last worker to the one with the least load.
fn drop_last(busy: &[f64]) -> Decision {
    let least = (0..busy.len() - 1).min_by(|&one, &other| busy[one].total_cmp(&busy[other]));
    least.map_or(Decision::Stay, |to| Decision::Gather { to })
}

/// Balances the workers of a server.
pub(super) struct Balancer {
    handles: Arc<[WorkerHandle]>,
    policy: Policy,
    checked: Instant,
    /// CPU time of the process, and of each worker, at that time, in nanoseconds.
    process_ns: u64,
    workers_ns: Vec<u64>,
    /// Nanoseconds that scripts have taken, and that requests have waited for locks.
    scripts_ns: u64,
    waited_ns: u64,
    cores: Option<Cores>,
}

impl Balancer {
    /// Creates the balancer of a server that has just started.
    pub(super) fn new(handles: Arc<[WorkerHandle]>) -> Self {
        Balancer {
            workers_ns: vec![0; handles.len()],
            scripts_ns: 0,
            waited_ns: 0,
            handles,
            policy: Policy::default(),
            checked: Instant::now(),
            process_ns: 0,
            cores: None,
        }
    }

    /// Measures the load since the last call, and moves connections if useful. To be called about ten times a second.
    pub(super) fn rebalance(&mut self, server: &Server) {
        let workers = self.handles.len();
        if workers == 1 {
            return;
        }
        let ns = self.checked.elapsed().as_nanos().max(1) as f64;
        self.checked = Instant::now();
        let spent = clock_gettime(ClockId::ProcessCPUTime);
        let process_ns = spent.tv_sec as u64 * 1_000_000_000 + spent.tv_nsec as u64;
        let process = (process_ns - self.process_ns) as f64 / ns;
        self.process_ns = process_ns;
        let waited_ns = sum_of_nodes(server, |_, store| store.waits.waited_ns());
        let waited = (waited_ns - std::mem::replace(&mut self.waited_ns, waited_ns)) as f64 / ns;
        let in_use = server.workers_in_use();
        if in_use == 1 && process < HOT {
            // No worker can be saturated, so nothing needs to be measured.
            self.policy.rest();
            (self.cores, self.workers_ns[0]) = (None, 0);
            return;
        }
        let busy = (0..in_use).map(|worker| self.busy(worker, ns)).collect();
        let load =
            Load { busy, idle: self.idle(process), scripts: self.scripts(server, ns), waited };
        match self.policy.decide(&load, workers) {
            Decision::Stay => {}
            Decision::Spread { from, to } => spread(server, from, to),
            Decision::Gather { .. }
                if in_use as u64 <= server.config.number_of(Setting::WorkersMin) => {}
            Decision::Gather { to } => gather(server, in_use - 1, to),
        }
    }

    /// Returns the fraction of a core that a worker used in the last `ns` nanoseconds; 0 the first time.
    fn busy(&mut self, worker: usize, ns: f64) -> f64 {
        let thread = self.handles[worker].thread.load(Relaxed);
        let text = std::fs::read_to_string(format!("/proc/self/task/{thread}/schedstat"));
        let spent = text.ok().and_then(|text| text.split(' ').next()?.parse().ok()).unwrap_or(0);
        let before = std::mem::replace(&mut self.workers_ns[worker], spent);
        if before == 0 { 0.0 } else { spent.saturating_sub(before) as f64 / ns }
    }

    /// Returns the time that scripts took in the last `ns` nanoseconds, in cores.
    fn scripts(&mut self, server: &Server, ns: f64) -> f64 {
        let spent = sum_of_nodes(server, |node, _| node.stats.scripts_ns());
        let before = std::mem::replace(&mut self.scripts_ns, spent);
        spent.saturating_sub(before) as f64 / ns
    }

    /// Returns the average number of spare cores since the last call, while the process used `used`.
    fn idle(&mut self, used: f64) -> Option<f64> {
        let before = std::mem::replace(&mut self.cores, Cores::now())?;
        self.cores?.spare(before, used)
    }
}

/// Adds up a counter of the nodes that run on a member's workers.
fn sum_of_nodes(server: &Server, counter: fn(&Server, &Store) -> u64) -> u64 {
    let mut sum = 0;
    server.for_each_local(|member| {
        sum += member.store.as_ref().map_or(0, |store| counter(member, store))
    });
    sum
}

/// Returns the connections of all members on a member's workers.
fn connections(server: &Server) -> Vec<Arc<Client>> {
    let mut all = Vec::new();
    server.for_each_local(|member| all.extend(member.clients.all()));
    all
}

fn spread(server: &Server, from: usize, to: usize) {
    let now = server.now_us() / 1000;
    let clients = connections(server);
    let busy: Vec<_> = clients
        .iter()
        .filter(|client| client.assignment.worker() == Some(from) && client.idle_ms(now) < BUSY_MS)
        .collect();
    if busy.len() < 2 {
        // A single one would cause the same load elsewhere.
        return;
    }
    server.for_each_local(|member| _ = member.in_use.fetch_max(to + 1, Relaxed));
    let moved = busy.iter().step_by(2);
    tracing::debug!(
        from,
        to,
        connections = moved.len(),
        "a worker is saturated: moving connections"
    );
    moved.for_each(|client| client.ask_to_move(to));
}

fn gather(server: &Server, from: usize, to: usize) {
    server.for_each_local(|member| member.in_use.store(from, Relaxed));
    let clients = connections(server);
    // Some were asked to move there, but are still blocked. The balancer would not see their load.
    let moved: Vec<_> = clients.iter().filter(|client| client.assignment.leads_to(from)).collect();
    tracing::debug!(
        from,
        to,
        connections = moved.len(),
        "fewer workers suffice: moving connections"
    );
    moved.iter().for_each(|client| client.ask_to_move(to));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::state::Role;

    fn load(busy: &[f64], idle: f64) -> Load {
        Load { busy: busy.to_vec(), idle: Some(idle), scripts: 0.0, waited: 0.0 }
    }

    /// Returns the decisions for a constant load over several rounds.
    fn decide(busy: &[f64], idle: f64, rounds: u32) -> Vec<Decision> {
        let mut policy = Policy::default();
        (0..rounds).map(|_| policy.decide(&load(busy, idle), 4)).collect()
    }

    #[test]
    fn a_hot_worker_spreads_where_cores_are_idle() {
        use Decision::{Spread, Stay};
        assert_eq!(decide(&[1.0], 1.0, 3), [Stay, Spread { from: 0, to: 1 }, Stay]);
        assert_eq!(decide(&[0.9], 1.0, 9), [Stay; 9], "it is not saturated");
        assert_eq!(decide(&[1.0], 0.1, 9), [Stay; 9], "no core is idle");
        assert_eq!(decide(&[1.0], 0.4, 9), [Stay; 9], "two workers would need that much more");
        assert_eq!(decide(&[0.4, 1.0], 0.0, 2), [Stay, Spread { from: 1, to: 0 }]);
        assert_eq!(decide(&[0.9, 1.0], 1.0, 2), [Stay, Spread { from: 1, to: 2 }]);
        assert_eq!(decide(&[1.0; 4], 1.0, 9), [Stay; 9], "all workers are in use");
    }

    #[test]
    fn what_fits_on_fewer_workers_gathers_after_a_while() {
        use Decision::{Gather, Stay};
        let calm = EASY_ROUNDS - 1;
        let mut want = vec![Stay; calm as usize];
        want.push(Gather { to: 0 });
        assert_eq!(decide(&[0.3, 0.3], 1.0, EASY_ROUNDS), want);
        assert_eq!(decide(&[0.5, 0.5], 1.0, 99), [Stay; 99], "one worker would be hot");
        want.pop();
        want.push(Gather { to: 1 });
        assert_eq!(decide(&[0.6, 0.1, 0.1], 1.0, EASY_ROUNDS), want);
        assert_eq!(decide(&[0.0], 2.0, 99), [Stay; 99]);
        // A fluctuating load does not move connections back and forth.
        let mut policy = Policy::default();
        for round in 0..99 {
            let busy = if round % 10 < 5 { 0.1 } else { 0.6 };
            assert_eq!(policy.decide(&load(&[busy, busy], 1.0), 4), Stay);
        }
    }

    #[test]
    fn nobody_moves_to_a_worker_that_is_no_longer_used() {
        let (config, entries) = (Config::default(), crate::command::entries());
        let server = Server::new(Role::Coordinator, config, None, 2, entries);
        server.in_use.store(2, Relaxed);
        let [stays, blocked, leaves] = [0, 0, 1].map(|worker| {
            let client = server.clients.register(String::new(), String::new(), 0);
            client.assignment.settle(worker);
            client
        });
        blocked.ask_to_move(1);
        gather(&server, 1, 0);
        let next = [stays, blocked, leaves].map(|client| client.assignment.take_next());
        assert_eq!((next, server.workers_in_use()), ([None, Some(0), Some(0)], 1));
    }

    #[test]
    fn scripts_stay_on_one_worker() {
        let decide = |busy: &[f64], scripts: f64| {
            let mut policy = Policy::default();
            let load = Load { scripts, ..load(busy, 1.0) };
            (0..EASY_ROUNDS).map(|_| policy.decide(&load, 4)).find(|made| *made != Decision::Stay)
        };
        let spread = Some(Decision::Spread { from: 0, to: 1 });
        assert_eq!((decide(&[1.0], 0.6), decide(&[1.0], 0.4)), (None, spread));
        assert_eq!(decide(&[0.8, 1.0], 1.7), Some(Decision::Gather { to: 0 }));
        assert_eq!(decide(&[0.8, 1.0], 1.2), None, "others have much to do");
    }

    #[test]
    fn workers_that_wait_for_each_other_gather_and_try_again_later() {
        use Decision::{Gather, Spread, Stay};
        let mut policy = Policy::default();
        let mut wait = |waited| policy.decide(&Load { waited, ..load(&[0.7, 0.7], 1.0) }, 4);
        let decisions = [0.2, 0.2, 9.0, 0.2, 0.4, 0.4].map(&mut wait);
        assert_eq!(decisions, [Stay, Stay, Stay, Stay, Stay, Gather { to: 0 }]);
        // A pause of the load does not end the backoff.
        policy.rest();
        let next = |_: &u32| policy.decide(&load(&[1.0], 1.0), 4) == Spread { from: 0, to: 1 };
        assert_eq!((2..99).find(next), Some(BACKOFF_ROUNDS));
    }
}
