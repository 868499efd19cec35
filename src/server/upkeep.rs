//! Periodic tasks on the first worker: statistics, limits, balancing the workers, and the upkeep of a node's store.

use super::admission::is_full;
use super::attendant::has_input;
use super::balance::Balancer;
use super::defragment::Defragmenter;
use super::timers::{interval, sleep};
use super::{Client, Server};
use crate::command::note_import;
use crate::config::Setting;
use crate::inspect::exempt;
use crate::report::Exempt;
use crate::stats::{Event, SAMPLE_MS, process};
use crate::store::Store;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// Longest pause between two rounds of the store's upkeep: while its size changes, and while it does not.
const TICK_MS: u64 = 10;
const IDLE_TICK_MS: u64 = 100;
/// How often the fragmentation is measured while the store is not nearly full.
const HOLES_MS: u64 = 250;
/// Number of clients to look at before others run.
const CLIENTS_PER_TURN: usize = 500;
/// How long a client without a login may be idle while the server has no room for others.
const STRANGER_IDLE_MS: u64 = 10_000;
/// How long a server is out of service before it closes its clients. By then, the others name another master.
const DISMISS_MS: u64 = 2000;
/// Requests that wait for a node fail so much earlier. Links check for that every 100 ms.
const NOTICE_MS: u64 = 500;

/// Samples the traffic, balances the workers, and closes idle clients.
pub(super) async fn upkeep(server: Arc<Server>, mut balancer: Option<Balancer>) {
    let mut ticks = interval(Duration::from_millis(SAMPLE_MS));
    // Rates are computed from the number of samples.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut out_of_service_ms = 0;
    for round in 0..u64::MAX {
        ticks.tick().await;
        let why = server.why_out_of_service();
        out_of_service_ms = why.map_or(0, |_| out_of_service_ms + SAMPLE_MS);
        if let Some(cluster) = server.cluster_handle() {
            let is_dismissing = (DISMISS_MS - NOTICE_MS..=DISMISS_MS).contains(&out_of_service_ms);
            cluster.is_dismissing.store(is_dismissing, Relaxed);
        }
        if let Some(why) =
            why.filter(|_| out_of_service_ms == DISMISS_MS.next_multiple_of(SAMPLE_MS))
        {
            dismiss_clients(&server, why);
        }
        server.wall.set();
        server.stats.sample();
        balancer.iter_mut().for_each(|balancer| balancer.rebalance(&server));
        if server.pause.is_over(server.now_us() / 1000) {
            server.end_pause();
        }
        if server.node().is_some_and(|node| node.intake.end_silent(&server.config, &server.pause)) {
            note_import(&server);
        }
        // Messages may have been pushed since, or the limit lowered.
        server.evict_clients();
        if round % 5 == 0 {
            close_overdue(&server).await;
        }
    }
}

/// Closes the connections of all clients, as Sentinel does at a former master. Most clients look for another server only
/// when they reconnect.
fn dismiss_clients(server: &Server, why: &str) {
    tracing::warn!("closing the connections of all clients: {why}");
    let clients = server.clients.all().into_iter();
    clients
        .filter(|it| !it.connection_state.is_coordinator() && !it.is_inner())
        .for_each(|it| it.kill());
}

/// Closes clients that have been idle for the `timeout`, or whose output has exceeded the soft limit for too long. If
/// the server is full, also closes idle ones without a login: they would keep out all others.
async fn close_overdue(server: &Server) {
    let timeout_ms = server.config.number_of(Setting::Timeout) * 1000;
    let is_full = is_full(server);
    if timeout_ms == 0 && !is_full && !server.clients.memory.has_owing() {
        return;
    }
    let limits = server.config.output_limits();
    let (mut last, mut strangers) = (0, 0);
    loop {
        let clients = server.clients.after(last, CLIENTS_PER_TURN);
        let Some(end) = clients.last() else { break };
        last = end.id;
        let now = server.now_us() / 1000;
        for client in &clients {
            client.check_owed(limits, now);
            if timeout_ms > 0 && client.idle_ms(now) > timeout_ms && !client.may_be_silent() {
                client.close_if_idle();
            }
            if is_full && is_idle_stranger(client, now) {
                client.kill();
                strangers += 1;
            }
        }
        drop(clients);
        tokio::task::yield_now().await;
    }
    if strangers > 0 {
        tracing::warn!(
            connections = strangers,
            "maxclients is reached: closed idle connections without a login"
        );
    }
}

/// Returns whether a client has not logged in, although it must, and has sent nothing for a while.
fn is_idle_stranger(client: &Client, now: u64) -> bool {
    // A worker that is blocked has not accepted the client yet, or has not read its login.
    let is_served = client.assignment.worker().is_some() && !client.is_killed();
    is_served
        && !client.connection_state.is_logged_in()
        && client.idle_ms(now) > STRANGER_IDLE_MS
        && !has_input(client)
}

/// Frees expired keys when they are due, evicts after the limit was lowered, does deferred work of the store, and
/// offers blocked clients the fill leases that have ended, and the elements that nobody has popped.
pub(super) async fn maintain_store(server: Arc<Server>) {
    let Some(node) = server.node_handle() else { return };
    let (store, mut defragmenter) = (&node.store, Defragmenter::new());
    let (mut used, mut is_sampled) = (0, Instant::now());
    let mut idle = interval(Duration::from_millis(IDLE_TICK_MS));
    let mut exempt_warnings = ExemptWarnings::default();
    loop {
        let now = server.now_us() / 1000;
        let (limit, is_full) = (store.budget.limit(), store.budget.is_nearly_full());
        if is_sampled.elapsed().as_millis() as u64 >= if is_full { TICK_MS } else { HOLES_MS } {
            is_sampled = Instant::now();
            // Entirely free pages soon return to the system, but holes between used memory do not.
            let matters = limit > 0 && store.budget.used() as u64 > limit / 8;
            let (allocated, active, _) = if matters { process::allocator() } else { (0, 0, 0) };
            let holes = active.saturating_sub(allocated);
            defragmenter.check(&node, holes);
            exempt_warnings.check(store, now);
            store.budget.hold_back(if is_full { defragmenter.lasting_holes() } else { 0 });
        }
        // Keys that are due but stay must not shorten the pause below.
        let active = server.active_expire.load(Relaxed) && !store.budget.is_paused(now);
        let cycle = Instant::now();
        let more = server.timed(Event::ExpireCycle, || store.tick(now, active));
        server.stats.expire_cycle_ns.fetch_add(cycle.elapsed().as_nanos() as u64, Relaxed);
        server.tracking.send_invalidations();
        server.waiters.delegated.sweep(&node.replication, now);
        node.completions.sweep(&node.replication, now);
        node.listings.sweep(now);
        server.channels.sweep(now);
        store.fills.visit_vacant(|db, key| server.waiters.offer_fill(store, now, db, key));
        if !server.waiters.is_empty() {
            server.waiters.offer_again(store, now, Instant::now());
        }
        let before = std::mem::replace(&mut used, store.budget.used());
        let longest = if used == before { IDLE_TICK_MS } else { TICK_MS };
        let pause = match store.next_expiry() {
            _ if more => 0,
            Some(at) if active => at.saturating_sub(now).clamp(1, longest),
            _ => longest,
        };
        match pause {
            0 => tokio::task::yield_now().await,
            IDLE_TICK_MS => drop(idle.tick().await),
            _ => sleep(Duration::from_millis(pause)).await,
        }
    }
}

/// Logs that queues are evicted, or that exempt keys are near their ceiling, each at most once a minute.
#[derive(Default)]
struct ExemptWarnings {
    reported_queues: u64,
    queues_due_ms: u64,
    ceiling_due_ms: u64,
}

impl ExemptWarnings {
    const PAUSE_MS: u64 = 60_000;

    fn check(&mut self, store: &Store, now: u64) {
        let count = store.usage.queues.evicted_count();
        if count > self.reported_queues && now >= self.queues_due_ms {
            let (queues, advice) = (count - self.reported_queues, exempt::advice(store, now));
            if !advice.is_empty() {
                tracing::warn!(queues, "{advice}");
            }
            (self.reported_queues, self.queues_due_ms) = (count, now + Self::PAUSE_MS);
        }
        if now >= self.ceiling_due_ms
            && let Some(warning) = Exempt::near_ceiling(exempt::share_of_ceiling(store))
        {
            tracing::warn!("{warning}");
            self.ceiling_due_ms = now + Self::PAUSE_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::state::Role;

    #[tokio::test]
    async fn idle_connections_without_a_login_do_not_keep_others_out() {
        let config = Config::default();
        config.set_number_of(Setting::Maxclients, 4);
        let server = Server::new(Role::Node, config, None, 1, crate::command::entries());
        let now = server.now_us() / 1000;
        let connect = |is_logged_in: bool, since: u64| {
            let client = server.clients.register(String::new(), String::new(), since);
            client.assignment.settle(0);
            client.connection_state.note_login(is_logged_in);
            client
        };
        let long_ago = now - 2 * STRANGER_IDLE_MS;
        let clients = [connect(false, long_ago), connect(true, long_ago), connect(false, now)];
        let closed = || clients.each_ref().map(|client| client.is_killed());
        close_overdue(&server).await;
        assert_eq!(closed(), [false; 3], "there is room for another one");
        connect(true, now);
        close_overdue(&server).await;
        assert_eq!(closed(), [true, false, false]);
    }
}
