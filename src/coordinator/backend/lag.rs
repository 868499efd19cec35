//! Tells from the round trips of heartbeats whether a node is busy with a long command.
//!
//! Another thread then replies in place of its worker, but only to heartbeats that have waited for 50 ms
//! (`server/heartbeats.rs`). The handshakes of new connections wait until the command has ended.

use std::time::{Duration, Instant};

/// A heartbeat is late if it takes this much longer than the fastest one.
const LATE: Duration = Duration::from_millis(40);

/// The round trips on one control connection.
#[derive(Default)]
pub(crate) struct Lag {
    fastest: Option<Duration>,
    was_late: bool,
    busy_at: Option<Instant>,
}

impl Lag {
    pub(crate) fn note(&mut self, round_trip: Duration) {
        let fastest = self.fastest.map_or(round_trip, |fastest| fastest.min(round_trip));
        let is_late = round_trip >= fastest + LATE;
        // A single one may be late by chance.
        if is_late && self.was_late {
            self.busy_at = Some(Instant::now());
        }
        (self.fastest, self.was_late) = (Some(fastest), is_late);
    }

    /// Returns whether the node was busy within this time.
    pub(crate) fn was_busy(&self, within: Duration) -> bool {
        self.busy_at.is_some_and(|at| at.elapsed() < within)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_distance_nor_jitter_makes_a_node_busy() {
        let is_busy = |round_trips: [u64; 4]| {
            let mut lag = Lag::default();
            round_trips.into_iter().for_each(|ms| lag.note(Duration::from_millis(ms)));
            lag.was_busy(Duration::MAX)
        };
        assert!(is_busy([1, 60, 90, 1]));
        assert!(!is_busy([1, 60, 1, 90]) && !is_busy([80, 90, 85, 95]));
    }
}
