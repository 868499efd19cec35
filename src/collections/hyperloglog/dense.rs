//! Dense registers: four in each three bytes, beginning at the lowest bits. The loops over all registers are written so that
//! the compiler turns them into vector instructions.

use super::Mark;
use multiversion::multiversion;

const MASK: u8 = 0x3f;

#[inline(always)]
fn spread([low, middle, high]: [u8; 3]) -> [u8; 4] {
    [low & MASK, (low >> 6 | middle << 2) & MASK, (middle >> 4 | high << 4) & MASK, high >> 2]
}

#[inline(always)]
fn join([first, second, third, fourth]: [u8; 4]) -> [u8; 3] {
    [first | second << 6, second >> 2 | third << 4, third >> 4 | fourth << 2]
}

/// Returns the rank of a register.
pub(super) fn rank(dense: &[u8], register: usize) -> u8 {
    spread(dense.as_chunks().0[register / 4])[register % 4]
}

/// Sets a register.
pub(super) fn set(dense: &mut [u8], mark: Mark) {
    let bytes = &mut dense.as_chunks_mut().0[mark.register / 4];
    let mut ranks = spread(*bytes);
    ranks[mark.register % 4] = mark.rank;
    *bytes = join(ranks);
}

/// Raises each of the ranks to that of its dense register.
#[multiversion(targets = "simd")]
pub(super) fn merge(ranks: &mut [u8], dense: &[u8]) {
    for (four, &bytes) in ranks.as_chunks_mut::<4>().0.iter_mut().zip(dense.as_chunks().0) {
        let others = spread(bytes);
        for at in 0..4 {
            four[at] = four[at].max(others[at]);
        }
    }
}

/// Writes ranks as dense registers.
#[multiversion(targets = "simd")]
pub(super) fn pack(ranks: &[u8], dense: &mut [u8]) {
    for (bytes, &four) in dense.as_chunks_mut::<3>().0.iter_mut().zip(ranks.as_chunks().0) {
        [bytes[0], bytes[1], bytes[2]] = join(four);
    }
}

/// Returns how often each rank occurs. A pass with vectors for each rank takes less than one pass that increments counters.
#[multiversion(targets = "simd")]
pub(super) fn count_ranks(ranks: &[u8]) -> [usize; 64] {
    let (mut counts, highest) = ([0; 64], ranks.iter().copied().max().unwrap_or(0));
    for (count, rank) in counts.iter_mut().zip(0..=highest) {
        // The count of a block fits into a byte.
        for block in ranks.as_chunks::<128>().0 {
            *count += usize::from(block.iter().map(|&it| u8::from(it == rank)).sum::<u8>());
        }
    }
    counts
}
