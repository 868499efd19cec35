//! The access history of an entry in 32 bits: the second of the last use (24 bits, which wrap after 194 days) and,
//! under LFU policies, Redis's logarithmic use counter (8 bits), or under S3-FIFO how often it was used since it was
//! last considered for eviction (2 bits).
//!
//! A stamp can be later than `now`: workers read the clock once for several requests, a script once for all its
//! commands, and the clock may be set back. The entry then counts as used just now.

/// The counter of a new key: above that of unused keys, below that of used ones.
const NEW: u8 = 5;
const SECONDS: u32 = (1 << 24) - 1;
/// A stamp that seems to be older than this, 182 days, is later than `now` instead, by up to 12 days.
const IDLE_MAX: u32 = SECONDS - (1 << 20);

/// How fast the counter rises and falls.
#[derive(Clone, Copy)]
pub(in crate::store) struct Decay {
    /// `lfu-log-factor`: the larger, the slower the counter rises.
    pub(in crate::store) log_factor: u32,
    /// `lfu-decay-time`: minutes without use that reduce it by one; 0 means never.
    pub(in crate::store) minutes: u32,
}

/// Returns the stamp of a key that is used for the first time, at `now` in milliseconds.
pub(in crate::store) fn new(now: u64) -> u32 {
    seconds(now) << 8 | u32::from(NEW)
}

/// Returns how often a key was used, as S3-FIFO counts it; 0 for one that is new.
pub(in crate::store) fn uses(stamp: u32) -> u8 {
    (stamp as u8 ^ NEW) & 3
}

/// Returns the stamp with another number of uses.
pub(in crate::store) fn with_uses(stamp: u32, uses: u8) -> u32 {
    stamp & !3 | u32::from((uses ^ NEW) & 3)
}

/// Returns the stamp after a use that is not counted.
pub(in crate::store) fn used(stamp: u32, now: u64) -> u32 {
    seconds(now) << 8 | stamp & 0xFF
}

/// Returns the stamp after a use that is counted: the counter rises at random, less often the higher it is. `chance` is
/// a random number below 1.
pub(in crate::store) fn counted(stamp: u32, now: u64, decay: Decay, chance: f64) -> u32 {
    let count = count(stamp, now, decay);
    let above = f64::from(count.saturating_sub(NEW));
    let rises = count < u8::MAX && chance < 1.0 / (above * f64::from(decay.log_factor) + 1.0);
    // If the stamp is later than `now`, it stays: otherwise the same minute would reduce the counter again.
    let second = ((stamp >> 8) + elapsed(stamp, now)) & SECONDS;
    second << 8 | u32::from(count + u8::from(rises))
}

/// Returns the stamp of a key that was last used `idle_s` seconds before `now`.
pub(in crate::store) fn idle(stamp: u32, now: u64, idle_s: u64) -> u32 {
    used(stamp, now.saturating_sub(idle_s.min(IDLE_MAX.into()) * 1000))
}

/// Returns the stamp whose counter is `wanted` at `now`, after the decay since the last use.
pub(in crate::store) fn with_count(stamp: u32, wanted: u8, now: u64, decay: Decay) -> u32 {
    let lost = u8::MAX - count(stamp | 0xFF, now, decay);
    stamp & !0xFF | u32::from(if wanted == 0 { 0 } else { wanted.saturating_add(lost) })
}

/// Returns whether two stamps have different counters, or lie in different periods of `1 << period_bits` seconds.
/// `seed` shifts the periods.
#[inline]
pub(in crate::store) fn differs(before: u32, after: u32, period_bits: u32, seed: u32) -> bool {
    let period = |stamp: u32| ((stamp >> 8) + (seed.wrapping_mul(0x9E37_79B1) >> 8)) >> period_bits;
    before != after && (before as u8 != after as u8 || period(before) != period(after))
}

/// Returns the counter as it is at `now`, after the decay since the last use.
pub(in crate::store) fn count(stamp: u32, now: u64, decay: Decay) -> u8 {
    let count = (stamp & 0xFF) as u8;
    // Whole minutes of the clock, as Redis counts them.
    let then = stamp >> 8;
    let minutes = (then + elapsed(stamp, now)) / 60 - then / 60;
    let lost = minutes.checked_div(decay.minutes).unwrap_or(0);
    count.saturating_sub(lost.min(255) as u8)
}

/// Returns the time since the last use, in seconds.
pub(in crate::store) fn idle_s(stamp: u32, now: u64) -> u64 {
    elapsed(stamp, now).into()
}

fn elapsed(stamp: u32, now: u64) -> u32 {
    let elapsed = seconds(now).wrapping_sub(stamp >> 8) & SECONDS;
    if elapsed > IDLE_MAX { 0 } else { elapsed }
}

fn seconds(now: u64) -> u32 {
    (now / 1000) as u32 & SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECAY: Decay = Decay { log_factor: 10, minutes: 1 };

    #[test]
    fn idle_time_survives_the_wrap() {
        let now = 1_763_900_000_000;
        assert_eq!(idle_s(new(now), now + 5_500), 5);
        let wrap = (u64::from(SECONDS) + 1) * 1000;
        assert_eq!(idle_s(new(wrap - 2000), wrap + 3000), 5);
    }

    /// Workers read the clock at different moments: a stamp may be later than `now`.
    #[test]
    fn a_later_stamp_is_that_of_a_key_used_just_now() {
        let now = 1_763_900_040_000;
        let hot = with_count(new(now), 100, now, DECAY);
        for behind in [1, 1000, 90_000, 86_400_000] {
            let before = now - behind;
            assert_eq!((idle_s(hot, before), count(hot, before, DECAY)), (0, 100));
            // The clock of the stamp does not go back, or the next use would reduce the counter again.
            assert_eq!(counted(hot, before, DECAY, 1.0), hot);
            assert_eq!(counted(hot, before, DECAY, 0.0), hot + 1);
        }
        let month = 30 * 86_400;
        assert_eq!(idle_s(idle(hot, now, 5 * month), now), 5 * month);
        assert_eq!(idle_s(idle(hot, now, u64::MAX), now), u64::from(IDLE_MAX));
    }

    #[test]
    fn a_copied_counter_does_not_decay_again() {
        let now = 1_763_900_040_000;
        let old = idle(new(now), now, 600);
        for wanted in [0, 1, 30, 245] {
            let copy = with_count(old, wanted, now, DECAY);
            assert_eq!((idle_s(copy, now), count(copy, now, DECAY)), (600, wanted));
        }
    }

    #[test]
    fn the_counter_is_logarithmic_and_decays() {
        let now = 60_000_000_000;
        let mut stamp = new(now);
        assert_eq!(count(stamp, now, DECAY), 5);
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            stamp = counted(stamp, now, DECAY, random.f64());
        }
        // Redis's documentation: a thousand hits with factor 10 give about 18.
        let after = count(stamp, now, DECAY);
        assert!((14..=24).contains(&after), "{after}");
        assert_eq!(count(stamp, now + 180_000, DECAY), after - 3);
        assert_eq!(count(stamp, now + 3_600_000, DECAY), 0);
        assert_eq!(count(stamp, now + 3_600_000, Decay { minutes: 0, ..DECAY }), after);
        assert_eq!(count(used(stamp, now + 60_000), now + 60_000, DECAY), after);
    }
}
