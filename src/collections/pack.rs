//! Packed elements: the byte layout shared by small collections and the pages of large ones.
//!
//! An element is its length and its bytes. A length below 254 takes one byte; 254 is followed by two bytes of length,
//! 255 by eight.

/// Maximum size of a packed collection in bytes: a larger one is split into pages.
pub(crate) const PACKED_MAX: usize = 1024;

const TWO: u8 = 254;
const EIGHT: u8 = 255;
/// Elements of up to this many bytes, with their length, are skipped by [`skip_tiny`].
const TINY_MAX: usize = 5;

/// Returns the number of bytes that an element of this length takes.
#[inline]
pub(crate) fn size_of(len: usize) -> usize {
    match len {
        0..254 => 1 + len,
        254..=0xffff => 3 + len,
        _ => 9 + len,
    }
}

/// Appends an element.
pub(crate) fn push(out: &mut Vec<u8>, element: &[u8]) {
    match element.len() {
        len @ 0..254 => out.push(len as u8),
        len => out.extend_from_slice(length(&mut [0; 9], len)),
    }
    out.extend_from_slice(element);
}

/// Returns the encoded length of an element.
fn length(head: &mut [u8; 9], len: usize) -> &[u8] {
    match len {
        0..254 => {
            head[0] = len as u8;
            &head[..1]
        }
        254..=0xffff => {
            head[0] = TWO;
            head[1..3].copy_from_slice(&(len as u16).to_le_bytes());
            &head[..3]
        }
        _ => {
            head[0] = EIGHT;
            head[1..9].copy_from_slice(&(len as u64).to_le_bytes());
            &head[..9]
        }
    }
}

/// Returns the first element, and the rest after it; `None` at the end.
#[inline]
pub(crate) fn first(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&head, rest) = bytes.split_first()?;
    let (len, rest) = match head {
        TWO => {
            let (len, rest) = rest.split_first_chunk::<2>()?;
            (usize::from(u16::from_le_bytes(*len)), rest)
        }
        EIGHT => {
            let (len, rest) = rest.split_first_chunk::<8>()?;
            (u64::from_le_bytes(*len) as usize, rest)
        }
        len => (usize::from(len), rest),
    };
    rest.split_at_checked(len)
}

/// Returns the elements in order.
pub(crate) fn iter(bytes: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let (element, after) = first(rest)?;
        rest = after;
        Some(element)
    })
}

/// Skips at most `most` elements. Returns how many there were, and their total bytes.
///
/// Elements often have the same length as the one before. As long as they do, the processor need not wait
/// for each length to find the next element, which takes a quarter of the time.
pub(crate) fn skip(bytes: &[u8], most: usize) -> (usize, usize) {
    let (mut count, mut at, mut tries) = (0, 0, 3);
    while count < most
        && let Some((_, rest)) = bytes.get(at..).and_then(first)
    {
        let (head, start) = (bytes[at], at);
        let size = bytes.len() - rest.len() - start;
        at += size;
        if tries > 0 && head < TWO {
            let end = size.saturating_mul(most - count).saturating_add(start);
            let alike = &bytes[..end.min(bytes.len() + 1 - size)];
            if size <= TINY_MAX && alike.len() > at + 128 {
                at += skip_tiny(alike.get(at..).unwrap_or_default(), head);
            }
            while alike.get(at) == Some(&head) {
                at += size;
            }
            tries -= usize::from(at < start + 4 * size);
            count += (at - start) / size;
        } else {
            count += 1;
        }
    }
    (count, at)
}

/// Skips leading elements of the length `len`, several with one comparison: a page has hundreds of them. Returns their
/// total bytes. It may stop early.
fn skip_tiny(bytes: &[u8], len: u8) -> usize {
    let (mut lengths, mut step) = (0u128, 0);
    while step < 16 {
        lengths |= 1 << (8 * step);
        step += 1 + usize::from(len);
    }
    let (mask, expected, mut at) = (lengths * 0xFF, lengths * u128::from(len), 0);
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk)
        && u128::from_le_bytes(*word) & mask == expected
    {
        at += step;
    }
    at
}

/// Inserts a gap of `len` bytes at `at`, and returns it to be filled.
pub(crate) fn open(bytes: &mut Vec<u8>, at: usize, len: usize) -> &mut [u8] {
    reserve(bytes, len);
    let old = bytes.len();
    bytes.resize(old + len, 0);
    bytes.copy_within(at..old, at + len);
    &mut bytes[at..at + len]
}

/// Inserts an element at a byte position between two others.
pub(crate) fn insert(bytes: &mut Vec<u8>, at: usize, element: &[u8]) {
    if at == bytes.len() {
        reserve(bytes, size_of(element.len()));
        return push(bytes, element);
    }
    write(open(bytes, at, size_of(element.len())), element);
}

/// Writes an element into a gap of its size.
pub(crate) fn write(gap: &mut [u8], element: &[u8]) {
    let (first, rest) = gap.split_at_mut(gap.len() - element.len());
    first.copy_from_slice(length(&mut [0; 9], element.len()));
    rest.copy_from_slice(element);
}

/// Removes a range of bytes.
pub(crate) fn remove(bytes: &mut Vec<u8>, range: std::ops::Range<usize>) {
    bytes.drain(range);
}

/// Removes the records for which `should_remove` returns true, from `start` on, and returns how many. `len` is the length of the
/// first record. Spare capacity stays.
pub(crate) fn sift(
    bytes: &mut Vec<u8>,
    start: usize,
    len: impl Fn(&[u8]) -> usize,
    mut should_remove: impl FnMut(&[u8]) -> bool,
) -> usize {
    // Records that stay are moved together, as many at a time as are next to each other.
    let (mut at, mut stay, mut end, mut removed) = (start, start, start, 0);
    while at < bytes.len() {
        let next = at + len(&bytes[at..]);
        if should_remove(&bytes[at..next]) {
            bytes.copy_within(stay..at, end);
            end += at - stay;
            stay = next;
            removed += 1;
        }
        at = next;
    }
    if removed > 0 {
        bytes.copy_within(stay..at, end);
        bytes.truncate(end + at - stay);
    }
    removed
}

/// Reserves space for `more` bytes, rounded up to the allocator's size class only: doubling would leave a third of a
/// collection's memory unused.
pub(crate) fn reserve(bytes: &mut Vec<u8>, more: usize) {
    let needed = bytes.len() + more;
    if needed > bytes.capacity() {
        bytes.reserve_exact(allocated(needed) - bytes.len());
    }
}

/// Releases spare capacity beyond the allocator's size class.
pub(crate) fn shrink(bytes: &mut Vec<u8>) {
    let fitting = allocated(bytes.len());
    if fitting < bytes.capacity() {
        bytes.shrink_to(fitting);
    }
}

/// Returns the number of bytes that the allocator takes for a block of `size` bytes: jemalloc's size classes, 16-byte
/// steps up to 128, then four classes for each doubling.
pub(crate) fn allocated(size: usize) -> usize {
    match size {
        0 => 0,
        1..=8 => 8,
        9..=128 => size.next_multiple_of(16),
        _ => {
            let doubling = (size - 1).ilog2();
            size.next_multiple_of(1 << (doubling - 2))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_of_all_lengths() {
        let lengths = [0, 1, 253, 254, 255, 256, 0xffff, 0x1_0000, 70_000];
        let elements: Vec<Vec<u8>> = lengths.iter().map(|&len| vec![len as u8; len]).collect();
        let mut bytes = Vec::new();
        for element in &elements {
            let before = bytes.len();
            push(&mut bytes, element);
            assert_eq!(bytes.len() - before, size_of(element.len()));
        }
        assert!(iter(&bytes).eq(elements.iter().map(Vec::as_slice)));
        let second = size_of(0);
        insert(&mut bytes, second, b"between");
        assert_eq!(iter(&bytes).nth(1), Some(&b"between"[..]));
        remove(&mut bytes, second..second + size_of(7));
        assert!(iter(&bytes).eq(elements.iter().map(Vec::as_slice)));
    }

    #[test]
    fn what_is_cut_off_is_no_element() {
        let mut bytes = Vec::new();
        push(&mut bytes, &[7; 300]);
        for len in 0..bytes.len() {
            assert!(first(&bytes[..len]).is_none());
        }
    }

    #[test]
    fn skipping_is_stepping() {
        let mut bytes = Vec::new();
        let mut ends = vec![0];
        for len in [3, 3, 3, 3, 3, 0, 0, 300, 300, 300, 5, 5, 7, 5, 7, 5, 5, 5, 5, 5, 253, 253, 1] {
            push(&mut bytes, &vec![1; len]);
            ends.push(bytes.len());
        }
        for most in 0..30 {
            let count = most.min(ends.len() - 1);
            assert_eq!(skip(&bytes, most), (count, ends[count]));
        }
    }

    #[test]
    fn long_runs_of_tiny_elements_are_skipped_exactly() {
        for (len, odd) in (0..=TINY_MAX).flat_map(|len| (150..170).map(move |odd| (len, odd))) {
            let (mut bytes, mut ends) = (Vec::new(), vec![0]);
            for nth in 0..400 {
                // The content looks like further lengths.
                push(&mut bytes, &vec![len as u8; len + usize::from(nth == odd)]);
                ends.push(bytes.len());
            }
            for most in 0..420 {
                assert_eq!(skip(&bytes, most), (most.min(400), ends[most.min(400)]));
            }
        }
    }

    #[test]
    fn memory_is_as_the_allocator_gives_it() {
        let mut bytes = Vec::new();
        for at in 0..3000 {
            insert(&mut bytes, at * 2, b"x");
            assert_eq!(bytes.capacity(), allocated(bytes.len()));
        }
        remove(&mut bytes, 100..6000);
        shrink(&mut bytes);
        assert_eq!(bytes.capacity(), 112);
    }
}
