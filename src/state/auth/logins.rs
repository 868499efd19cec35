//! Failed logins: their replies are increasingly delayed, connections with too many failures are closed, and failures
//! are logged by address, with a rate limit.
//!
//! Only replies to failed logins are delayed, so that attackers cannot slow down clients that know the password. The
//! delay depends on the failures of the connection or, if higher, on the recent failures of its address, so opening
//! another connection does not help.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Failures without a delay, for typos.
const FREE: u32 = 3;
/// Failures after which a connection is closed.
pub(crate) const FAILURES_MAX: u32 = 10;
/// The first delay, which doubles with each further failure, and the maximum.
const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(2);
/// After this time without a failure, those of an address are forgotten.
const FORGET: Duration = Duration::from_secs(60);
/// Maximum number of addresses. The one with the oldest failure is forgotten first.
const ADDRESSES_MAX: usize = 1024;
/// Each address is logged at most once per interval, and all addresses together at most `LOG_MAX` times.
const LOG_EVERY: Duration = Duration::from_secs(10);
const LOG_MAX: u32 = 10;

/// The failed logins of a server.
#[derive(Default)]
pub(crate) struct Logins(Mutex<State>);

#[derive(Default)]
struct State {
    addresses: BTreeMap<String, Failures>,
    /// The start of the current log interval, and the number of messages in it.
    logged: Option<(Instant, u32)>,
}

struct Failures {
    count: u32,
    last: Instant,
    unlogged: u32,
    logged: Option<Instant>,
}

/// The consequences of a failed login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Penalty {
    /// The delay of the reply.
    pub(crate) delay: Duration,
    /// The number of failures to log now, if any.
    log: Option<u32>,
}

impl Logins {
    /// Records the `own`th failed login of a connection from the address `client`. Logs it within the rate limit.
    pub(crate) fn failed(&self, client: &str, own: u32) -> Penalty {
        let addr = client.parse().map(|addr: SocketAddr| addr.ip().to_canonical().to_string());
        // All connections by a Unix socket count together.
        let addr = addr.unwrap_or_else(|_| client.to_owned());
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let penalty = state.failed(addr, own, Instant::now());
        drop(state);
        if let Some(failures) = penalty.log {
            tracing::warn!(client, failures, "logins with a wrong password, or a wrong proof");
        }
        penalty
    }
}

impl State {
    fn failed(&mut self, addr: String, own: u32, now: Instant) -> Penalty {
        if !self.addresses.contains_key(&addr) && self.addresses.len() >= ADDRESSES_MAX {
            let oldest = self.addresses.iter().min_by_key(|(_, failures)| failures.last);
            if let Some(oldest) = oldest.map(|(addr, _)| addr.clone()) {
                self.addresses.remove(&oldest);
            }
        }
        let new = || Failures { count: 0, last: now, unlogged: 0, logged: None };
        let of_addr = self.addresses.entry(addr).or_insert_with(new);
        if now.saturating_duration_since(of_addr.last) >= FORGET {
            of_addr.count = 0;
        }
        of_addr.count = of_addr.count.saturating_add(1);
        of_addr.unlogged = of_addr.unlogged.saturating_add(1);
        of_addr.last = now;
        let is_over = |since: Instant| now.saturating_duration_since(since) >= LOG_EVERY;
        let (since, lines) = self.logged.filter(|(since, _)| !is_over(*since)).unwrap_or((now, 0));
        let mut log = None;
        if of_addr.logged.is_none_or(is_over) && lines < LOG_MAX {
            log = Some(std::mem::take(&mut of_addr.unlogged));
            of_addr.logged = Some(now);
            self.logged = Some((since, lines + 1));
        }
        Penalty { delay: delay(of_addr.count.max(own)), log }
    }
}

/// Returns the delay of the reply after a number of failures.
fn delay(failures: u32) -> Duration {
    match failures.checked_sub(FREE + 1) {
        None => Duration::ZERO,
        Some(beyond) => (DELAY_MIN * 2u32.pow(beyond.min(10))).min(DELAY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_come_later_each_time() {
        let delays: Vec<u128> = (1..=20).map(|count| delay(count).as_millis()).collect();
        assert_eq!(delays[..6], [0, 0, 0, 50, 100, 200]);
        assert!(delays.is_sorted());
        assert_eq!(delays[19], 2000);
        assert_eq!(delay(u32::MAX), DELAY_MAX);
    }

    #[test]
    fn an_address_is_remembered_for_a_while() {
        let (mut state, start) = (State::default(), Instant::now());
        for count in 1..=5 {
            let penalty = state.failed("one".into(), 1, start);
            assert_eq!(penalty.delay, delay(count));
        }
        assert_eq!(state.failed("two".into(), 1, start).delay, Duration::ZERO);
        assert_eq!(state.failed("two".into(), 7, start).delay, delay(7));
        let later = start + FORGET;
        assert_eq!(state.failed("one".into(), 1, later).delay, Duration::ZERO);
        for number in 0..2 * ADDRESSES_MAX {
            state.failed(format!("{number}"), 1, later + Duration::from_millis(number as u64));
        }
        assert_eq!(state.addresses.len(), ADDRESSES_MAX);
    }

    #[test]
    fn the_log_tells_of_an_address_now_and_then() {
        let (mut state, start) = (State::default(), Instant::now());
        assert_eq!(state.failed("one".into(), 1, start).log, Some(1));
        for _ in 0..100 {
            assert_eq!(state.failed("one".into(), 1, start).log, None);
        }
        let others = (0..100).filter(|n| state.failed(format!("{n}"), 1, start).log.is_some());
        assert_eq!(others.count() as u32, LOG_MAX - 1);
        assert_eq!(state.failed("one".into(), 1, start + LOG_EVERY).log, Some(101));
    }
}
