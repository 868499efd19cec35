//! The generator of `math.random`: on all platforms, it gives the same numbers as Redis for the same seed.
//!
//! Redis has one sequence for all scripts. Here they run on many threads and machines, so each run has a sequence of its
//! own. A sequence that outlasted its script would repeat on each thread that has seen the same seed.

/// The generator of C's `lrand48`. Without a seed, it starts anywhere.
#[derive(Default)]
pub(super) struct Random(Option<u64>);

impl Random {
    /// Restarts with a seed.
    pub(super) fn seed(&mut self, seed: i32) {
        self.0 = Some(u64::from(seed as u32) << 16 | 0x330e);
    }

    /// Returns the next number in [0, 1).
    pub(super) fn next(&mut self) -> f64 {
        let state = self.0.get_or_insert_with(|| fastrand::u64(..));
        *state = state.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1);
        let most = i32::MAX as u32;
        f64::from((*state >> 17) as u32 % most) / f64::from(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first results of a redis-server after its start, which has this seed.
    #[test]
    fn numbers_are_those_of_redis() {
        let mut random = Random::default();
        random.seed(0x1234_abcd);
        let mut below = |most: f64| (random.next() * most).floor() + 1.0;
        assert_eq!((below(1000.0), below(1000.0)), (397.0, 841.0));
        assert_eq!(format!("{:.14}", random.next()), "0.35333609737146");
    }
}
