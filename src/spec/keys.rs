//! Finds the keys among the arguments of a command.

use crate::resp::{Args, parse_int};

/// A range of arguments that are keys, and that the command accesses in the same way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyRange {
    /// Every `step`-th argument from `first` to `last`. A negative `last` counts from the end.
    At {
        /// Index of the first key.
        first: i8,
        /// Index of the last key.
        last: i8,
        /// Distance between keys.
        step: i8,
    },
    /// The argument at this index is the number of keys, which follow it.
    Counted(i8),
    /// The argument after this option, which can be at this index or later. If the option is repeated, the last one
    /// counts. Arguments of other options are skipped.
    Option(&'static str, i8),
    /// The first half of the arguments after this word, which can be at this index or later.
    Half(&'static str, i8),
}

/// Options of commands with [`KeyRange::Option`] whose arguments may look like options, and the number of these
/// arguments.
const TAKING: [(&str, usize); 6] =
    [("BY", 1), ("COUNT", 1), ("GET", 1), ("LIMIT", 2), ("STORE", 1), ("STOREDIST", 1)];

/// Determines which arguments of a command are keys.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    /// In Redis's order.
    pub ranges: &'static [KeyRange],
    /// Whether the first argument is the only key. This common case has a fast path.
    is_one: bool,
    /// The distance between the keys of a [`KeyRange::Counted`].
    pub(crate) counted_step: u8,
}

impl Keys {
    /// No argument is a key.
    pub(crate) const NONE: Keys = Keys::new(&[]);
    /// The first argument.
    pub(crate) const ONE: Keys = Keys { is_one: true, ..Keys::new(&[at(1, 1, 1)]) };
    /// The first and the second argument, accessed in the same way.
    pub(crate) const PAIR: Keys = Keys::new(&[at(1, 2, 1)]);
    /// The first and the second argument, accessed differently.
    pub(crate) const TWO: Keys = Keys::new(&[at(1, 1, 1), at(2, 2, 1)]);
    /// All arguments.
    pub(crate) const ALL: Keys = Keys::new(&[at(1, -1, 1)]);
    /// The first argument, and all others, which are accessed differently.
    pub(crate) const FIRST_AND_REST: Keys = Keys::new(&[at(1, 1, 1), at(2, -1, 1)]);
    /// The second argument, and all after it, which are accessed differently.
    pub(crate) const SECOND_AND_REST: Keys = Keys::new(&[at(2, 2, 1), at(3, -1, 1)]);
    /// All arguments except the last.
    pub(crate) const ALL_BUT_LAST: Keys = Keys::new(&[at(1, -2, 1)]);
    /// Every other argument, as in key, value, key, value.
    pub(crate) const PAIRS: Keys = Keys::new(&[at(1, -1, 2)]);
    /// The first argument of a subcommand.
    pub(crate) const SUBCOMMAND: Keys = Keys::new(&[at(2, 2, 1)]);
    /// All arguments of a subcommand.
    pub(crate) const SUBCOMMAND_ALL: Keys = Keys::new(&[at(2, -1, 1)]);
    /// The first argument is the number of keys, which follow it.
    pub(crate) const COUNTED: Keys = Keys::new(&[KeyRange::Counted(1)]);
    /// The first argument is the number of keys, which follow it, each with a value.
    pub(crate) const COUNTED_PAIRS: Keys = Keys { counted_step: 2, ..Keys::COUNTED };
    /// The second argument is the number of keys, which follow it.
    pub(crate) const COUNTED_SECOND: Keys = Keys::new(&[KeyRange::Counted(2)]);
    /// The first argument, and the keys whose number is the second one.
    pub(crate) const FIRST_AND_COUNTED: Keys = Keys::new(&[at(1, 1, 1), KeyRange::Counted(2)]);
    /// The first argument, for commands of which a coordinator checks other arguments as well.
    pub(crate) const FIRST: Keys = Keys::new(&[at(1, 1, 1)]);
    /// The first argument, and the one after the option `STORE`.
    pub(crate) const FIRST_AND_STORE: Keys =
        Keys::new(&[at(1, 1, 1), KeyRange::Option("STORE", 2)]);

    /// Creates a set of key ranges.
    pub(crate) const fn new(ranges: &'static [KeyRange]) -> Self {
        Keys { ranges, is_one: false, counted_step: 1 }
    }

    /// Returns whether no argument is a key.
    #[inline]
    pub fn is_none(self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns whether the first argument is the only key.
    #[inline]
    pub(crate) fn is_one(self) -> bool {
        self.is_one
    }

    /// Returns the indexes of the first and the last key, and the distance between keys, as in `COMMAND`. Leaves out
    /// keys that this form cannot describe.
    pub(crate) fn legacy(self) -> (i8, i8, i8) {
        match (self.ranges.first(), self.ranges.last()) {
            (Some(&KeyRange::At { first, .. }), Some(&KeyRange::At { last, step, .. })) => {
                (first, last, step)
            }
            (Some(&KeyRange::At { first, last, step }), _) => (first, last, step),
            _ => (0, 0, 0),
        }
    }

    /// Returns whether the positions of the keys depend on the values of arguments.
    pub(crate) fn are_movable(self) -> bool {
        !self.ranges.iter().all(|range| matches!(range, KeyRange::At { .. }))
    }

    /// Returns the indexes of the keys. There are none if a number of keys is invalid.
    #[inline]
    pub(crate) fn positions(self, args: Args<'_>) -> impl Iterator<Item = usize> + Clone + use<> {
        let range = |at| {
            self.ranges
                .get(at)
                .map_or((0, 0, 1), |range: &KeyRange| range.resolve(args, self.counted_step))
        };
        // No command has more than three ranges.
        let ranges = [range(0), range(1), range(2)];
        ranges.into_iter().flat_map(|(start, end, step)| (start..end).step_by(step))
    }

    /// Returns the indexes of the keys in one of the ranges.
    pub(crate) fn positions_in(
        self,
        range: KeyRange,
        args: Args<'_>,
    ) -> impl Iterator<Item = usize> + Clone + use<> {
        let (start, end, step) = range.resolve(args, self.counted_step);
        (start..end).step_by(step)
    }

    /// Returns the first key.
    #[inline]
    pub(crate) fn first<'a>(self, args: Args<'a>) -> Option<&'a [u8]> {
        if self.is_one {
            return args.get(1);
        }
        // Faster than with `positions`, which resolves all ranges.
        let mut ranges = self.ranges.iter().map(|range| range.resolve(args, self.counted_step));
        ranges.find(|(start, end, _)| start < end).map(|(start, ..)| args.at(start))
    }
}

const fn at(first: i8, last: i8, step: i8) -> KeyRange {
    KeyRange::At { first, last, step }
}

impl KeyRange {
    /// Returns the keys as a half-open range of indexes with a step, within the arguments.
    fn resolve(self, args: Args<'_>, counted_step: u8) -> (usize, usize, usize) {
        let (none, count) = ((0, 0, 1), args.len());
        match self {
            KeyRange::At { first, last, step } => {
                let last = match last {
                    last if last < 0 => count.saturating_sub(last.unsigned_abs() as usize),
                    last => (last as usize).min(count.saturating_sub(1)),
                };
                (first as usize, last + 1, step.max(1) as usize)
            }
            KeyRange::Counted(at) => {
                let (start, given) = (at as usize + 1, args.get(at as usize));
                let step = usize::from(counted_step);
                let keys = given
                    .and_then(parse_int)
                    .and_then(|keys| usize::try_from(keys).ok())
                    .filter(|&keys| keys.saturating_mul(step) <= count.saturating_sub(start));
                keys.map_or(none, |keys| (start, start + keys * step, step))
            }
            KeyRange::Option(word, from) => {
                let (mut at, mut found) = (from as usize, none);
                while at + 1 < count {
                    if args.is(at, word) {
                        found = (at + 1, at + 2, 1);
                    }
                    let taking = TAKING.iter().find(|(option, _)| args.is(at, option));
                    at += 1 + taking.map_or(0, |(_, taken)| *taken);
                }
                found
            }
            KeyRange::Half(word, _) => {
                let found = behind_options(args, word);
                found.map_or(none, |at| (at + 1, at + 1 + (count - at - 1) / 2, 1))
            }
        }
    }
}

/// Returns the index of a word, skipping arguments of the options of XREAD and XREADGROUP: a group may have the same
/// name.
fn behind_options(args: Args<'_>, word: &str) -> Option<usize> {
    let mut at = 1;
    while at < args.len() && !args.is(at, word) {
        at += match () {
            () if args.is(at, "GROUP") => 3,
            () if ["COUNT", "BLOCK", "CLAIM"].iter().any(|option| args.is(at, option)) => 2,
            () => 1,
        };
    }
    (at < args.len()).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn positions(keys: Keys, line: &str) -> Vec<usize> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        keys.positions(ArgsBuf::build(&words).args()).collect()
    }

    #[test]
    fn keys_by_index() {
        assert_eq!(positions(Keys::NONE, "a b c"), [0usize; 0]);
        assert_eq!(positions(Keys::ONE, "get k v"), [1]);
        assert_eq!(positions(Keys::TWO, "copy a b replace"), [1, 2]);
        assert_eq!(positions(Keys::ALL, "del a b c"), [1, 2, 3]);
        assert_eq!(positions(Keys::PAIRS, "mset a 1 b 2"), [1, 3]);
        assert_eq!(positions(Keys::SUBCOMMAND, "object x k"), [2]);
        assert_eq!(positions(Keys::FIRST_AND_REST, "pfmerge d a b"), [1, 2, 3]);
        assert_eq!(positions(Keys::SECOND_AND_REST, "bitop and d a b"), [2, 3, 4]);
        assert_eq!(positions(Keys::ALL_BUT_LAST, "blpop a b 0"), [1, 2]);
    }

    #[test]
    fn keys_that_the_arguments_tell() {
        assert_eq!(positions(Keys::COUNTED, "sintercard 2 a b limit 1"), [2, 3]);
        assert_eq!(positions(Keys::FIRST_AND_COUNTED, "zunionstore d 1 a"), [1, 3]);
        for wrong in ["sintercard 3 a b", "sintercard x a", "sintercard -1 a", "sintercard 0 a"] {
            assert_eq!(positions(Keys::COUNTED, wrong), [0usize; 0], "{wrong}");
        }
        const SORT: Keys = Keys::new(&[at(1, 1, 1), KeyRange::Option("STORE", 2)]);
        assert_eq!(positions(SORT, "sort k store a alpha STORE b"), [1, 6]);
        assert_eq!(positions(SORT, "sort k store"), [1]);
        assert_eq!(positions(SORT, "sort k store a store b"), [1, 5]);
        // Keys and patterns with the names of options.
        assert_eq!(positions(SORT, "sort k by store limit 0 1 store store alpha"), [1, 8]);
        const XREAD: Keys = Keys::new(&[KeyRange::Half("STREAMS", 1)]);
        assert_eq!(positions(XREAD, "xread count 1 streams a b 0 0"), [4, 5]);
        assert_eq!(positions(XREAD, "xread count 1 a b 0 0"), [0usize; 0]);
        assert_eq!(positions(XREAD, "xreadgroup group streams c streams streams >"), [5]);
    }

    #[test]
    fn as_command_says_it() {
        assert_eq!(Keys::TWO.legacy(), (1, 2, 1));
        assert_eq!(Keys::SECOND_AND_REST.legacy(), (2, -1, 1));
        assert_eq!(Keys::FIRST_AND_COUNTED.legacy(), (1, 1, 1));
        assert_eq!(Keys::COUNTED.legacy(), (0, 0, 0));
        assert!(Keys::COUNTED.are_movable() && !Keys::ALL.are_movable());
    }
}
