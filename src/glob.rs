//! Glob patterns with the rules of Redis's `stringmatchlen`: `*`, `?`, `[abc]`, `[^a-z]`, `\` escapes.
//!
//! A pattern is parsed once and then matched against many strings. The part before the first `*` must match the
//! beginning of the string, and the part after the last `*` its end; both take one step per element. For each part
//! between two `*`, the first match is as good as any other, so there is no backtracking: a string of n bytes takes n
//! steps for literal text, and n steps per 64 elements of a part with classes or `?` (see [`segment`]). A long match
//! can be interrupted and resumed.

mod element;
mod segment;

use element::{Element, Set, contains, element};
use segment::{KEPT_BLOCKS, Scan, Search, Segment};

/// Classes of at least this many bytes are cached as sets; parsing a shorter one again is faster than a lookup.
const LONG_CLASS: usize = 16;

/// A parsed pattern.
pub(crate) struct Pattern {
    bytes: Vec<u8>,
    /// The long classes before the first `*` and after the last one, by position.
    classes: Vec<Class>,
    /// Where the part before the first `*` ends.
    head: usize,
    /// The parts between two `*`.
    segments: Vec<Segment>,
    /// Where the part after the last `*` starts, and how many bytes of a string it matches.
    tail: Option<(usize, usize)>,
    /// The minimum length of a matching string.
    least: usize,
}

struct Class {
    /// Its start in the pattern, including the bracket, and its length.
    start: usize,
    len: usize,
    set: Set,
}

/// The progress of a match.
#[derive(Default)]
pub(crate) struct Progress {
    /// 0 is the part before the first `*`, followed by the segments and the part after the last `*`.
    part: usize,
    /// The next element of the first or last part.
    pattern: usize,
    text: usize,
    /// The search for a segment, if it was interrupted.
    scan: Option<Box<Scan>>,
}

/// Returns whether `text` matches `pattern`, for patterns that are used only once.
pub(crate) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    // Most patterns of subscribers differ from a channel in their literal beginning, and need not be parsed.
    let is_literal = |(byte, _): &(&u8, _)| !matches!(byte, b'*' | b'?' | b'[' | b'\\');
    pattern.iter().zip(text).take_while(is_literal).all(|(one, other)| one == other)
        && Pattern::up_to(pattern, text.len()).matches(text)
}

impl Pattern {
    /// Parses a pattern. Every byte sequence is valid.
    pub(crate) fn new(pattern: &[u8]) -> Self {
        Self::up_to(pattern, usize::MAX)
    }

    /// Parses a pattern for texts of at most `most` bytes. Stops as soon as it is too long for them: many short texts
    /// may be compared with a very long pattern.
    fn up_to(pattern: &[u8], most: usize) -> Self {
        let (mut classes, mut segments) = (Vec::new(), Vec::new());
        let (mut head, mut at, mut least, mut kept) = (None, 0, 0, 0);
        // The start of the current part, and its number of elements.
        let (mut start, mut count) = (0, 0);
        while at < pattern.len() && least + count <= most {
            let (len, element) = element(&pattern[at..]);
            match element {
                Element::Star => {
                    if head.is_none() {
                        head = Some(at);
                    } else if count > 0 {
                        let segment = Segment::new(pattern, start, count, KEPT_BLOCKS - kept);
                        kept += segment.kept();
                        segments.push(segment);
                    }
                    (start, count, least) = (at + 1, 0, least + count);
                }
                Element::Class(set) if len >= LONG_CLASS => {
                    classes.push(Class { start: at, len, set });
                    count += 1;
                }
                _ => count += 1,
            }
            at += len;
        }
        let pattern = &pattern[..at];
        let tail = head.map(|_| (start, count));
        let head = head.unwrap_or(pattern.len());
        classes.retain(|class| class.start < head || class.start >= start);
        Pattern { bytes: pattern.to_vec(), classes, head, segments, tail, least: least + count }
    }

    /// Returns whether the pattern matches every string.
    pub(crate) fn is_all(&self) -> bool {
        self.bytes == b"*"
    }

    /// Returns whether `text` matches the pattern.
    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        let mut progress = Progress::default();
        loop {
            if let Some(done) = self.resume(&mut progress, text, &mut { u64::MAX }) {
                return done;
            }
        }
    }

    /// Continues a match for about `steps` steps at most, and subtracts those taken. Returns `None` if they do not
    /// suffice.
    pub(crate) fn resume(
        &self,
        progress: &mut Progress,
        text: &[u8],
        steps: &mut u64,
    ) -> Option<bool> {
        if text.is_empty() {
            // In Redis, `**` and similar patterns do not match an empty string.
            return Some(self.bytes.is_empty() || self.is_all());
        }
        if text.len() < self.least {
            return Some(false);
        }
        if progress.part == 0 {
            if !self.run(progress, self.head, text, steps)? {
                return Some(false);
            }
            progress.part = 1;
        }
        let Some((start, count)) = self.tail else { return Some(progress.text == text.len()) };
        while let Some(segment) = self.segments.get(progress.part - 1) {
            if *steps == 0 {
                return None;
            }
            *steps -= 1;
            match segment.find(&self.bytes, text, progress.text, &mut progress.scan, steps) {
                Search::Found(end) => (progress.text, progress.part) = (end, progress.part + 1),
                Search::Interrupted(at) => {
                    progress.text = at;
                    return None;
                }
                Search::Nowhere => return Some(false),
            }
        }
        if progress.part == self.segments.len() + 1 {
            // It must match the end of the text.
            let offset = text.len() - count;
            if offset < progress.text {
                return Some(false);
            }
            (progress.pattern, progress.text, progress.part) = (start, offset, progress.part + 1);
        }
        self.run(progress, self.bytes.len(), text, steps)
    }

    /// Matches the elements before `end` one by one.
    fn run(
        &self,
        progress: &mut Progress,
        end: usize,
        text: &[u8],
        steps: &mut u64,
    ) -> Option<bool> {
        while progress.pattern < end {
            if *steps == 0 {
                return None;
            }
            *steps -= 1;
            let Some(len) = text.get(progress.text).and_then(|&b| self.one(progress.pattern, b))
            else {
                return Some(false);
            };
            progress.pattern += len;
            progress.text += 1;
        }
        Some(true)
    }

    /// Matches a byte against the element at `at`. Returns the length of the element if it does.
    fn one(&self, at: usize, byte: u8) -> Option<usize> {
        if self.bytes[at] == b'[' {
            let known = self.classes.binary_search_by_key(&at, |class| class.start);
            if let Ok(known) = known {
                let class = &self.classes[known];
                return contains(&class.set, byte).then_some(class.len);
            }
        }
        let (len, element) = element(&self.bytes[at..]);
        let is_match = match element {
            Element::Any => true,
            Element::Literal(literal) => literal == byte,
            Element::Class(set) => contains(&set, byte),
            Element::Star => false,
        };
        is_match.then_some(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn redis_examples() {
        for (pattern, yes, no) in [
            ("h?llo", "hello", "hllo"),
            ("h*llo", "heeeello", "hell"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[a-b]llo", "hbllo", "hcllo"),
            ("h[b-a]llo", "hallo", "hcllo"),
            ("a\\*b", "a*b", "axb"),
            ("a[\\]]b", "a]b", "a[b"),
            ("*foo*bar*", "xfooybarz", "xbaryfooz"),
            ("a[bc", "ab", "ad"),
            ("[^", "a", ""),
            ("a\\", "a\\", "a"),
            ("[a-", "-", "b"),
            ("[a-]", "^", "b"),
            ("", "", "x"),
            ("*", "", "-"),
            ("a*", "a", ""),
            ("*a", "aba", "ab"),
            ("a**", "a", "b"),
            ("a***b**", "acbc", "ac"),
        ] {
            assert!(matches(pattern.as_bytes(), yes.as_bytes()), "{pattern} {yes}");
            if pattern != "*" {
                assert!(!matches(pattern.as_bytes(), no.as_bytes()), "{pattern} {no}");
            }
        }
        assert!(!matches(b"**", b"") && matches(b"**", b"a"));
        assert_eq!(Pattern::up_to(&[b'a'; 1000], 3).bytes, b"aaaa");
    }

    /// Matches with a plain version of Redis's algorithm. Sets `skip` if a longer match of an earlier `*` cannot help.
    fn redis(mut p: &[u8], mut s: &[u8], skip: &mut bool) -> bool {
        while !p.is_empty() && !s.is_empty() {
            match p[0] {
                b'*' => {
                    while p.get(1) == Some(&b'*') {
                        p = &p[1..];
                    }
                    if p.len() == 1 {
                        return true;
                    }
                    while !s.is_empty() {
                        if redis(&p[1..], s, skip) {
                            return true;
                        }
                        if *skip {
                            return false;
                        }
                        s = &s[1..];
                    }
                    *skip = true;
                    return false;
                }
                b'?' => {}
                b'[' => {
                    p = &p[1..];
                    let not = p.first() == Some(&b'^');
                    if not {
                        p = &p[1..];
                    }
                    let mut found = false;
                    loop {
                        if p.len() >= 2 && p[0] == b'\\' {
                            found |= p[1] == s[0];
                            p = &p[2..];
                        } else if p.first() == Some(&b']') {
                            p = &p[1..];
                            break;
                        } else if p.is_empty() {
                            break;
                        } else if p.len() >= 3 && p[1] == b'-' {
                            let (low, high, c) = (p[0] as i8, p[2] as i8, s[0] as i8);
                            found |= low.min(high) <= c && c <= low.max(high);
                            p = &p[3..];
                        } else {
                            found |= p[0] == s[0];
                            p = &p[1..];
                        }
                    }
                    if found == not {
                        return false;
                    }
                    s = &s[1..];
                    if s.is_empty() {
                        p = &p[p.iter().take_while(|&&b| b == b'*').count()..];
                        break;
                    }
                    continue;
                }
                _ => {
                    if p[0] == b'\\' && p.len() >= 2 {
                        p = &p[1..];
                    }
                    if p[0] != s[0] {
                        return false;
                    }
                }
            }
            (p, s) = (&p[1..], &s[1..]);
            if s.is_empty() {
                p = &p[p.iter().take_while(|&&b| b == b'*').count()..];
                break;
            }
        }
        p.is_empty() && s.is_empty()
    }

    fn bytes(alphabet: &'static [u8], most: usize) -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec((0..alphabet.len()).prop_map(|at| alphabet[at]), 0..most)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 4000, ..ProptestConfig::default() })]

        /// The result is the same as Redis's for all patterns and texts, also if the match runs in small steps.
        #[test]
        fn agrees_with_redis(
            pattern in prop_oneof![
                bytes(b"aabb**??[]^-\\\\c\xFE", 24),
                bytes(b"aab***?", 8),
                bytes(b"a*[]^-", 6),
            ],
            text in prop_oneof![bytes(b"aaabbc^-]\\\xFE", 16), bytes(b"aab", 6)],
            each in 1u64..4,
        ) {
            let expected = pattern == b"*" || redis(&pattern, &text, &mut false);
            let parsed = Pattern::new(&pattern);
            prop_assert_eq!([parsed.matches(&text), matches(&pattern, &text)], [expected; 2]);
            let mut progress = Progress::default();
            let sliced = (0..10_000).find_map(|_| parsed.resume(&mut progress, &text, &mut { each }));
            prop_assert_eq!(sliced, Some(expected));
        }
    }

    /// Generates up to `most` pattern elements, most of which match `a` and `b`.
    fn elements(most: usize) -> impl Strategy<Value = Vec<u8>> {
        let one = prop_oneof![
            4 => Just("[ab]"), 4 => Just("?"), 2 => Just("[^c]"), 2 => Just("a"), 1 => Just("b"),
            1 => Just("\\a"), 1 => Just("[a-b]"),
        ];
        prop::collection::vec(one, 0..most).prop_map(|all| all.concat().into_bytes())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

        /// Long segments are split into blocks, whose masks may be cached or not.
        #[test]
        fn long_segments_agree_with_redis(
            parts in prop::collection::vec(elements(200), 1..4),
            text in prop::collection::vec(prop_oneof![8 => Just(b'a'), 8 => Just(b'b'), 1 => Just(b'c')], 1..500),
            kept in 0usize..3,
            each in 1u64..100,
        ) {
            let pattern = [b"*".to_vec(), parts.join(&b'*'), b"*".to_vec()].concat();
            let expected = redis(&pattern, &text, &mut false);
            let mut parsed = Pattern::new(&pattern);
            prop_assert_eq!(parsed.matches(&text), expected);
            parsed.segments.iter_mut().for_each(|segment| segment.keep(kept));
            let mut progress = Progress::default();
            let sliced = (0..100_000).find_map(|_| parsed.resume(&mut progress, &text, &mut { each }));
            prop_assert_eq!(sliced, Some(expected));
        }
    }

    /// Returns the number of steps that a match takes.
    fn steps(pattern: &[u8], text: &[u8]) -> u64 {
        let mut left = u64::MAX;
        let done = Pattern::new(pattern).resume(&mut Progress::default(), text, &mut left);
        assert!(done.is_some());
        u64::MAX - left
    }

    #[test]
    fn steps_add_up_and_do_not_multiply() {
        let class = |len: usize| [b"*[".to_vec(), vec![b'b'; len], b"]*x".to_vec()].concat();
        let literal = |len: usize| [b"*".to_vec(), vec![b'a'; len], b"b*".to_vec()].concat();
        let last = |len: usize| [b"*".to_vec(), b"[ab]".repeat(len), b"c".to_vec()].concat();
        let stars = |len: usize| [b"a*".repeat(len), b"b".to_vec()].concat();
        let texts: Vec<Vec<u8>> = [500, 4000].map(|len| vec![b'a'; len]).into();
        for pattern in [class(10), class(4000), literal(100), literal(2000)] {
            for text in &texts {
                let most = 2 * (pattern.len() + text.len()) as u64;
                assert!(steps(&pattern, text) <= most, "{} and {}", pattern.len(), text.len());
            }
        }
        for pattern in [last(100), last(400), stars(50), stars(400)] {
            for text in &texts {
                let most = 2 * (pattern.len() + text.len()) as u64;
                assert!(steps(&pattern, text) <= most, "{} and {}", pattern.len(), text.len());
            }
        }
    }

    #[test]
    fn a_segment_with_classes_takes_a_step_for_64_elements() {
        let between = |len: usize| [b"*".to_vec(), b"[ab]".repeat(len), b"c*".to_vec()].concat();
        let any = |len: usize| [b"*a".to_vec(), b"?".repeat(len), b"b*".to_vec()].concat();
        for len in [1, 63, 64, 65, 200, 1000] {
            for pattern in [between(len), any(len)] {
                for text in [500, 4000].map(|len| vec![b'a'; len]) {
                    let words = (len + 2).div_ceil(64);
                    let most = (text.len() * words + pattern.len() + text.len()) as u64;
                    let steps = steps(&pattern, &text);
                    assert!(steps <= most, "{steps} for {len} elements and {}", text.len());
                }
            }
        }
    }

    #[test]
    fn a_match_can_be_interrupted_within_a_search() {
        let text =
            [vec![b'a'; 3 * segment::SEARCH_BYTES], b"needle".to_vec(), vec![b'a'; 10]].concat();
        let pattern = Pattern::new(b"*needle*a");
        let (mut progress, mut turns) = (Progress::default(), 0);
        let done = loop {
            turns += 1;
            if let Some(done) = pattern.resume(&mut progress, &text, &mut 100) {
                break done;
            }
        };
        assert!(done && turns >= 3, "{turns}");
    }
}
