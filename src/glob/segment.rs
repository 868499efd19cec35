//! Finds the first match of the part of a glob pattern between two `*`. Literal text is searched for in linear time. A
//! segment with classes or `?` is matched bit-parallel (Shift-And, Baeza-Yates and Gonnet 1992): one bit per element,
//! 64 elements per word, one step per word and byte of the text.
//!
//! A longer segment is split into blocks of 64 elements, which are matched one after another against the whole text.
//! Each block leaves a bitmap of the positions where it ended, at which the next block may begin.

use super::element::{Element, Set, contains, element};
use memchr::memmem::Finder;

/// Elements per block.
const BLOCK: usize = 64;
/// Maximum number of blocks per pattern whose masks are cached (2 KB each). Other masks are built on demand, which
/// takes less time than matching a text long enough to need them.
pub(super) const KEPT_BLOCKS: usize = 64;
/// The cost of clearing the masks of a block, in steps.
const MASKS_STEPS: u64 = 32;
/// Bytes per step in a search for literal text.
const BYTES_PER_STEP: usize = 16;
/// Bytes to search for literal text before the steps are counted again.
pub(super) const SEARCH_BYTES: usize = 64 * 1024;

/// For each byte, a bitmap of the elements of a block that match it.
type Masks = [u64; 256];

/// The part of a pattern between two `*`.
pub(super) struct Segment {
    /// The literal text that it starts with or consists of.
    literal: Finder<'static>,
    /// The number of elements.
    len: usize,
    /// The start of each block in the pattern; empty for literal text.
    starts: Vec<usize>,
    /// The cached masks of the first blocks.
    masks: Vec<Masks>,
}

/// The progress of a search for a segment that is not literal.
pub(super) struct Scan {
    block: usize,
    /// The position in the text from which the first block is matched.
    from: usize,
    at: usize,
    /// A bit for each element of the block: whether the elements up to it match the text before `at`.
    word: u64,
    /// Whether the block before this one ended at the byte before `at`.
    carry: bool,
    /// A bitmap of the positions from `from` on where a block ended: the current one before `at`, then the last one.
    ends: Vec<u64>,
    /// Whether the current block has ended anywhere.
    ended: bool,
    /// The masks of the current block, if they are not cached.
    masks: Option<Box<Masks>>,
}

/// The outcome of a search.
pub(super) enum Search {
    /// The position of the match. For a segment, its end; for literal text, its start.
    Found(usize),
    /// The position at which to continue.
    Interrupted(usize),
    Nowhere,
}

impl Segment {
    /// Creates the segment of `len` elements at `start`. Caches the masks of at most `kept` blocks.
    pub(super) fn new(pattern: &[u8], start: usize, len: usize, kept: usize) -> Self {
        let (mut at, mut literal) = (start, Vec::new());
        while literal.len() < len
            && let (width, Element::Literal(byte)) = element(&pattern[at..])
        {
            literal.push(byte);
            at += width;
        }
        let (mut starts, mut masks) = (Vec::new(), Vec::new());
        if literal.len() < len {
            let mut at = start;
            for done in 0..len {
                if done % BLOCK == 0 {
                    starts.push(at);
                }
                at += element(&pattern[at..]).0;
            }
            let blocks = starts.iter().enumerate().take(kept);
            masks.extend(blocks.map(|(block, &at)| make_masks(&pattern[at..], size(len, block))));
        }
        Segment { literal: Finder::new(&literal).into_owned(), len, starts, masks }
    }

    /// Returns the number of blocks whose masks are cached.
    pub(super) fn kept(&self) -> usize {
        self.masks.len()
    }

    /// Limits the number of blocks whose masks are cached.
    #[cfg(test)]
    pub(super) fn keep(&mut self, blocks: usize) {
        self.masks.truncate(blocks);
    }

    /// Searches a text from `from` on for the first match of the segment, as long as there are steps left. Returns the
    /// end of the match.
    pub(super) fn find(
        &self,
        pattern: &[u8],
        text: &[u8],
        from: usize,
        scan: &mut Option<Box<Scan>>,
        steps: &mut u64,
    ) -> Search {
        if scan.is_none() {
            match search(&self.literal, text, from, steps) {
                Search::Found(at) if self.starts.is_empty() => return Search::Found(at + self.len),
                Search::Found(at) if text.len() - at < self.len => return Search::Nowhere,
                // The segment cannot match before its literal text.
                Search::Found(at) => *scan = Some(Box::new(self.scan(at, text.len()))),
                other => return other,
            }
        }
        let found =
            scan.as_mut().map_or(Search::Nowhere, |scan| self.go_on(pattern, text, scan, steps));
        if !matches!(found, Search::Interrupted(_)) {
            *scan = None;
        }
        found
    }

    fn scan(&self, from: usize, end: usize) -> Scan {
        let words = if self.starts.len() > 1 { (end - from).div_ceil(64) } else { 0 };
        Scan {
            block: 0,
            from,
            at: from,
            word: 0,
            carry: false,
            ends: vec![0; words],
            ended: false,
            masks: None,
        }
    }

    fn go_on(&self, pattern: &[u8], text: &[u8], scan: &mut Scan, steps: &mut u64) -> Search {
        let last = self.starts.len() - 1;
        loop {
            let size = size(self.len, scan.block);
            let masks = match self.masks.get(scan.block) {
                Some(masks) => masks,
                None => &**scan.masks.get_or_insert_with(|| {
                    *steps = steps.saturating_sub(MASKS_STEPS + size as u64);
                    Box::new(make_masks(&pattern[self.starts[scan.block]..], size))
                }),
            };
            // At least one step, so that every call makes progress.
            let most = usize::try_from((*steps).max(1)).unwrap_or(usize::MAX);
            let now = text.len().min(scan.at.saturating_add(most));
            *steps = steps.saturating_sub((now - scan.at) as u64);
            for at in scan.at..now {
                let begins = scan.block == 0 || scan.carry;
                scan.word = (scan.word << 1 | u64::from(begins)) & masks[usize::from(text[at])];
                let ends = scan.word >> (size - 1) & 1 == 1;
                if scan.block == last {
                    if ends {
                        return Search::Found(at + 1);
                    }
                    if last == 0 {
                        continue;
                    }
                }
                let (word, bit) = ((at - scan.from) / 64, (at - scan.from) % 64);
                scan.carry = scan.ends[word] >> bit & 1 == 1;
                scan.ends[word] = scan.ends[word] & !(1 << bit) | u64::from(ends) << bit;
                scan.ended |= ends;
            }
            scan.at = now;
            if now < text.len() {
                return Search::Interrupted(scan.at);
            }
            if scan.block == last || !scan.ended {
                return Search::Nowhere;
            }
            (scan.block, scan.at, scan.word) = (scan.block + 1, scan.from, 0);
            (scan.carry, scan.ended, scan.masks) = (false, false, None);
        }
    }
}

/// Returns the number of elements in a block of a segment with `len` elements.
fn size(len: usize, block: usize) -> usize {
    BLOCK.min(len - block * BLOCK)
}

/// Returns the masks of the first `elements` elements of a pattern.
fn make_masks(pattern: &[u8], elements: usize) -> Masks {
    let (mut masks, mut at) = ([0; 256], 0);
    for bit in 0..elements {
        let (width, element) = element(&pattern[at..]);
        at += width;
        match element {
            Element::Literal(byte) => masks[usize::from(byte)] |= 1 << bit,
            Element::Class(set) => add(&mut masks, bit, &set),
            Element::Any => add(&mut masks, bit, &[u64::MAX; 4]),
            // Never occurs within a segment.
            Element::Star => {}
        }
    }
    masks
}

fn add(masks: &mut Masks, bit: usize, set: &Set) {
    for (byte, mask) in (0..=u8::MAX).zip(masks) {
        *mask |= u64::from(contains(set, byte)) << bit;
    }
}

/// Searches a text for literal text from `from` on, as long as there are steps left.
fn search(finder: &Finder<'_>, text: &[u8], from: usize, steps: &mut u64) -> Search {
    let (mut at, needle) = (from, finder.needle().len());
    if needle == 0 {
        return Search::Found(from);
    }
    loop {
        let end = text.len().min(at.saturating_add(SEARCH_BYTES + needle));
        let found = finder.find(&text[at..end]);
        let passed = found.unwrap_or(end - at);
        *steps = steps.saturating_sub((passed / BYTES_PER_STEP) as u64);
        match found {
            Some(found) => return Search::Found(at + found),
            None if end == text.len() => return Search::Nowhere,
            None => at = end + 1 - needle,
        }
        if *steps == 0 {
            return Search::Interrupted(at);
        }
    }
}
