//! Compares and copies byte strings that are usually short, such as keys and members.
//!
//! For 4 to 32 bytes, two overlapping words cover the whole string. That takes a few instructions; a call of `memcmp`
//! or `memcpy` takes about twenty, and makes the caller save its registers.

/// Returns whether two strings are equal.
#[inline(always)]
pub(crate) fn equal(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        len if len != other.len() => false,
        8..=16 => have_equal_ends::<8>(one, other),
        17..=32 => have_equal_ends::<16>(one, other),
        4..8 => have_equal_ends::<4>(one, other),
        _ => one.last() == other.last() && one == other,
    }
}

/// Compares the last bytes first: names often share a prefix.
#[inline(always)]
fn have_equal_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
    one.last_chunk::<N>() == other.last_chunk() && one.first_chunk::<N>() == other.first_chunk()
}

/// Returns a function that tells whether a string equals `wanted`, for a search through many that do not. Most of those
/// are rejected by their last two bytes; with one, a tenth of all numbered names would pass.
#[inline(always)]
pub(crate) fn matcher(wanted: &[u8]) -> impl Fn(&[u8]) -> bool {
    let end = wanted.last_chunk::<2>().copied().unwrap_or_default();
    move |other| other.last_chunk().is_none_or(|its| *its == end) && equal(wanted, other)
}

/// Copies a string.
///
/// # Panics
/// If the lengths differ.
#[inline(always)]
pub(crate) fn copy(to: &mut [u8], from: &[u8]) {
    assert!(to.len() == from.len());
    match from.len() {
        8..=16 => copy_ends::<8>(to, from),
        17..=32 => copy_ends::<16>(to, from),
        4..8 => copy_ends::<4>(to, from),
        _ => to.copy_from_slice(from),
    }
}

#[inline(always)]
fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
    let last = from.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..].copy_from_slice(&from[last..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_of_every_length_counts() {
        for len in 0..70 {
            let from: Vec<u8> = (1..=len).collect();
            let mut to = vec![0; from.len()];
            copy(&mut to, &from);
            assert_eq!(to, from);
            assert!(equal(&to, &from) && matcher(&to)(&from));
            for at in 0..from.len() {
                assert!(!equal(&to[..at], &from) && !equal(&from, &to[..at]));
                to[at] = 0;
                assert!(!equal(&to, &from) && !matcher(&to)(&from), "byte {at} of {len}");
                to[at] = from[at];
            }
        }
    }
}
