//! Estimates how far the wall clock of another member is ahead, from the times in its heartbeats.

use crate::cluster::HEARTBEAT_MS;
use std::collections::VecDeque;

/// The number of heartbeats that count.
const SAMPLES: usize = 5;

/// The latest differences between the clocks.
#[derive(Default)]
pub(super) struct Offset {
    samples: VecDeque<i64>,
    next_ms: u64,
}

impl Offset {
    /// Records a heartbeat with the wall clocks of its sender and its receiver. Returns the offset, once it is known.
    pub(super) fn add(&mut self, now_ms: u64, sent_ms: u64, received_ms: u64) -> Option<i64> {
        // Heartbeats that were held up arrive together, and count once.
        if now_ms >= self.next_ms {
            self.next_ms = now_ms + HEARTBEAT_MS / 2;
            self.samples.push_front(sent_ms.wrapping_sub(received_ms).cast_signed());
            self.samples.truncate(SAMPLES);
        }
        // A delay only makes the other clock seem further behind.
        self.samples.iter().copied().max().filter(|_| self.samples.len() == SAMPLES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_heartbeats_are_no_offset() {
        let mut offset = Offset::default();
        let first = [0, 500, 1000, 1500, 2000].map(|now| offset.add(now, now + 30, now));
        assert_eq!(first, [None, None, None, None, Some(30)]);
        assert!((2500..9000).step_by(500).all(|sent| offset.add(9000, sent, 9000) == Some(30)));
        let behind = [10, 11, 12, 13, 14].map(|s| offset.add(s * 1000, s * 1000 - 2000, s * 1000));
        assert_eq!(behind[4], Some(-2000));
    }
}
