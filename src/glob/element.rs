//! Parses the elements of a glob pattern.

/// A bitmap of the bytes that a class matches.
pub(super) type Set = [u64; 4];

/// An element of a pattern.
pub(super) enum Element {
    Star,
    /// `?`
    Any,
    Literal(u8),
    Class(Set),
}

/// Parses the first element of a non-empty pattern. Returns its length and the element.
pub(super) fn element(pattern: &[u8]) -> (usize, Element) {
    match pattern {
        [b'*', ..] => (1, Element::Star),
        [b'?', ..] => (1, Element::Any),
        [b'\\', escaped, ..] => (2, Element::Literal(*escaped)),
        [b'[', ..] => {
            let (len, set) = parse_class(pattern);
            (len, Element::Class(set))
        }
        [literal, ..] => (1, Element::Literal(*literal)),
        [] => (0, Element::Star),
    }
}

pub(super) fn contains(set: &Set, byte: u8) -> bool {
    set[usize::from(byte / 64)] >> (byte % 64) & 1 == 1
}

/// Parses the class at the start of a pattern. Returns its length, and the bytes that it matches.
fn parse_class(pattern: &[u8]) -> (usize, Set) {
    let negated = pattern.get(1) == Some(&b'^');
    let (mut at, mut set) = (1 + usize::from(negated), [0u64; 4]);
    let mut add = |byte: u8| set[usize::from(byte / 64)] |= 1 << (byte % 64);
    loop {
        match &pattern[at..] {
            // A class that is never closed ends with the pattern.
            [] => break,
            [b'\\', escaped, ..] => {
                add(*escaped);
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [low, b'-', high, ..] => {
                // Redis compares the ends as `char`, which is signed on x86-64.
                let (low, high) = (*low as i8, *high as i8);
                (low.min(high)..=low.max(high)).for_each(|byte| add(byte as u8));
                at += 3;
            }
            [literal, ..] => {
                add(*literal);
                at += 1;
            }
        }
    }
    (at, if negated { set.map(|bits| !bits) } else { set })
}
