//! The generator of `math.random`: on all platforms, it gives the same numbers as Redis for the same seed.

use std::cell::Cell;

/// The generator of C's `lrand48`.
pub(super) struct Random(u64);

thread_local! {
    /// The state before the first seed.
    static START: Cell<u64> = const { Cell::new(0x1234_abcd_330e) };
}

/// Keeps the scripts of this thread from drawing the same numbers as those of others.
pub(super) fn start_anywhere() {
    START.set(fastrand::u64(..1 << 48));
}

impl Default for Random {
    fn default() -> Self {
        Random(START.get())
    }
}

impl Random {
    /// Restarts with a seed.
    pub(super) fn seed(&mut self, seed: i32) {
        self.0 = u64::from(seed as u32) << 16 | 0x330e;
    }

    /// Returns the next number in [0, 1).
    pub(super) fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1);
        let most = i32::MAX as u32;
        f64::from((self.0 >> 17) as u32 % most) / f64::from(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first results of a redis-server after its start.
    #[test]
    fn numbers_are_those_of_redis() {
        let mut random = Random::default();
        let mut below = |most: f64| (random.next() * most).floor() + 1.0;
        assert_eq!((below(1000.0), below(1000.0)), (397.0, 841.0));
        assert_eq!(format!("{:.14}", random.next()), "0.35333609737146");
    }
}
