//! How many rounds may be on their way to the standby at once.
//!
//! With one round at a time, a write may wait for the earlier round and then for its own: two round trips. Further rounds
//! avoid that, but each round costs CPU time at both ends, and a busy standby or disk only makes them queue. So there are
//! several only while rounds take long, and yet not much longer than the fastest recent one: then the network delays them.

use crate::journal::ROUNDS_IN_FLIGHT_MAX;
use std::time::{Duration, Instant};

/// Rounds follow each other at most this closely, on average.
const INTERVAL_MIN: Duration = Duration::from_micros(250);
/// The fastest round counts for one to two such periods.
const PERIOD: Duration = Duration::from_millis(250);
/// So many prompt rounds make up for one that has queued.
const PROMPT_ROUNDS: usize = 4;

pub(super) struct Window {
    period_began: Instant,
    /// The times of the fastest rounds in this period and the last one.
    fastest: [Duration; 2],
    credit: usize,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Window { period_began: now, fastest: [Duration::ZERO; 2], credit: 0 }
    }

    fn round_trip(&self) -> Duration {
        self.fastest[0].min(self.fastest[1])
    }

    /// Records that the standby has applied a round.
    pub(super) fn note_round(&mut self, sent: Instant, now: Instant) {
        let took = now - sent;
        if now - self.period_began >= PERIOD {
            (self.period_began, self.fastest) = (now, [took, self.fastest[0]]);
        }
        self.fastest[0] = self.fastest[0].min(took);
        self.credit = match took <= self.round_trip() * 7 / 4 {
            true => (self.credit + 1).min(PROMPT_ROUNDS * ROUNDS_IN_FLIGHT_MAX - 1),
            false => self.credit.saturating_sub(PROMPT_ROUNDS),
        };
    }

    pub(super) fn size(&self) -> usize {
        let worthwhile = self.round_trip().div_duration_f32(INTERVAL_MIN) as usize;
        worthwhile.clamp(1, 1 + self.credit / PROMPT_ROUNDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends full windows of rounds for a while. Returns their average size.
    fn average(network_us: u64, each_us: u64) -> f64 {
        let mut now = Instant::now();
        let (mut window, mut sizes) = (Window::new(now), Vec::new());
        for _ in 0..20_000 {
            let (sent, size) = (now, window.size());
            now += Duration::from_micros(network_us);
            for _ in 0..size {
                now += Duration::from_micros(each_us);
                window.note_round(sent, now);
            }
            sizes.push(size);
        }
        sizes.iter().sum::<usize>() as f64 / sizes.len() as f64
    }

    #[test]
    fn only_a_slow_network_gets_several_rounds() {
        assert!(average(2000, 50) > 3.9);
        assert!(average(100, 50) < 1.01);
        // Each round waits for the standby's disk.
        assert!(average(100, 5000) < 1.4);
    }
}
