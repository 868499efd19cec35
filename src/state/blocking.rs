//! A request that blocks on keys.

pub(super) mod awaited;
mod delegated;
pub(super) mod waiters;

use crate::resp::raw::{elements, int};
use crate::resp::{Args, ArgsBuf, Reply};
use std::borrow::Cow;
use std::ops::Range;

/// The timeout with which a coordinator marks the first attempt of a client, which must leave elements to clients that
/// have waited. The attempt is in a transaction, where a timeout has no effect. So other servers ignore the mark.
const FIRST_ATTEMPT: &[u8] = b"0e0";

/// What else in a request depends on its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Nothing, as in BLPOP.
    Plain,
    /// The number of keys precedes them, as in BLMPOP.
    Counted,
    /// An id for each key follows them, as in XREAD. The first option is BLOCK.
    Streams,
}

impl Layout {
    /// Returns the index of the timeout.
    fn timeout_at(self, args: Args<'_>) -> usize {
        match self {
            Layout::Plain => args.len() - 1,
            Layout::Counted => 1,
            Layout::Streams => 2,
        }
    }
}

/// A request that blocks on keys, which are numbered from 0. It is tried on each key alone, but is stored only once:
/// thousands of clients may be blocked.
#[derive(Clone)]
pub(crate) struct BlockingRequest {
    whole: ArgsBuf,
    keys: Range<u32>,
    layout: Layout,
}

impl BlockingRequest {
    /// Creates a request that waits for the arguments at these indexes, of which there must be at least one.
    pub(crate) fn new(whole: ArgsBuf, keys: Range<usize>, layout: Layout) -> Self {
        BlockingRequest { whole, keys: keys.start as u32..keys.end as u32, layout }
    }

    /// Returns the request with all its keys.
    pub(crate) fn args(&self) -> Args<'_> {
        self.whole.args()
    }

    /// Returns the numbers of its keys.
    pub(crate) fn numbers(&self) -> Range<usize> {
        0..self.keys.len()
    }

    /// Returns the key with this number.
    pub(crate) fn key(&self, number: usize) -> &[u8] {
        self.args().at(self.keys.start as usize + number)
    }

    /// Returns the id after which a stream is read. Only for [`Layout::Streams`].
    pub(crate) fn id(&self, number: usize) -> &[u8] {
        self.args().at(self.keys.end as usize + number)
    }

    /// Returns an equivalent request for one key.
    pub(crate) fn for_key(&self, number: usize) -> Cow<'_, ArgsBuf> {
        if self.keys.len() == 1 && self.layout != Layout::Streams {
            return Cow::Borrowed(&self.whole);
        }
        Cow::Owned(self.for_keys(&[number]))
    }

    /// Returns a request for one key that is marked as the first attempt of a client. Not for [`Layout::Streams`].
    pub(crate) fn first_attempt(&self, number: usize) -> ArgsBuf {
        self.mark(self.for_key(number).args())
    }

    /// The same for all keys.
    pub(crate) fn marked(&self) -> ArgsBuf {
        self.mark(self.args())
    }

    fn mark(&self, args: Args<'_>) -> ArgsBuf {
        let mut words: Vec<&[u8]> = args.from(0).collect();
        words[self.layout.timeout_at(args)] = FIRST_ATTEMPT;
        ArgsBuf::build(&words)
    }

    /// Returns whether it is a first attempt, with any number of keys.
    pub(crate) fn is_marked(&self) -> bool {
        self.args().at(self.layout.timeout_at(self.args())) == FIRST_ATTEMPT
    }

    /// Returns an equivalent request for some of the keys. One for streams has no BLOCK.
    pub(crate) fn for_keys(&self, numbers: &[usize]) -> ArgsBuf {
        let (args, count) = (self.args(), numbers.len().to_string());
        let mut words: Vec<&[u8]> = args.from(0).take(self.keys.start as usize).collect();
        match self.layout {
            Layout::Plain => {}
            Layout::Counted => words[self.keys.start as usize - 1] = count.as_bytes(),
            Layout::Streams => drop(words.drain(1..3)),
        }
        words.extend(numbers.iter().map(|&number| self.key(number)));
        match self.layout {
            Layout::Streams => words.extend(numbers.iter().map(|&number| self.id(number))),
            _ => words.extend(args.from(self.keys.end as usize)),
        }
        ArgsBuf::build(&words)
    }

    /// Returns the same request with other ids for the streams with these numbers. Only for [`Layout::Streams`].
    pub(crate) fn with_ids(&self, ids: &[(usize, Vec<u8>)]) -> Self {
        let mut words: Vec<&[u8]> = self.args().from(0).collect();
        for (number, id) in ids {
            words[self.keys.end as usize + number] = id;
        }
        let whole = ArgsBuf::build(&words);
        BlockingRequest { whole, keys: self.keys.clone(), layout: self.layout }
    }
}

/// What a key has for blocked clients.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stock {
    /// It has a value of another type.
    pub(crate) is_other: bool,
    pub(crate) elements: usize,
    /// So many of these are for clients that have been notified.
    pub(crate) promised: usize,
}

impl Stock {
    /// Writes the reply to COUNT.
    pub(crate) fn reply(self, reply: &mut Reply<'_>) {
        reply.array(1);
        reply.array(2);
        reply.int(if self.is_other { -1 } else { self.elements as i64 });
        reply.int(self.promised as i64);
    }

    /// Parses the content of that reply.
    pub(crate) fn parse(reply: &[u8]) -> Self {
        let mut numbers = elements(reply).into_iter().flatten().filter_map(|at| int(&reply[at]));
        let (elements, promised) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let count = |number: i64| usize::try_from(number).unwrap_or(0);
        Stock { is_other: elements < 0, elements: count(elements), promised: count(promised) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str, keys: Range<usize>, layout: Layout) -> BlockingRequest {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        BlockingRequest::new(ArgsBuf::build(&words), keys, layout)
    }

    fn line(request: &ArgsBuf) -> String {
        request.args().from(0).map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn requests_are_reduced_to_some_keys() {
        let pop = request("BLPOP a b c 0", 1..4, Layout::Plain);
        assert_eq!(line(&pop.for_key(1)), "BLPOP b 0");
        let moving = request("BLMOVE a b LEFT LEFT 0", 1..2, Layout::Plain);
        assert_eq!(line(&moving.for_key(0)), "BLMOVE a b LEFT LEFT 0");
        let counted = request("BLMPOP 0 3 a b c LEFT COUNT 2", 3..6, Layout::Counted);
        assert_eq!(line(&counted.for_key(2)), "BLMPOP 0 1 c LEFT COUNT 2");
        assert_eq!(line(&pop.first_attempt(1)), "BLPOP b 0e0");
        assert_eq!(line(&counted.first_attempt(0)), "BLMPOP 0e0 1 a LEFT COUNT 2");
        let one = request("XREAD BLOCK 0 STREAMS a 1", 4..5, Layout::Streams);
        assert_eq!(line(&one.for_key(0)), "XREAD STREAMS a 1");
        let three = request("XREAD BLOCK 0 COUNT 5 STREAMS a b c 1 2 $", 6..9, Layout::Streams);
        let settled = three.with_ids(&[(2, b"7-1".to_vec())]);
        assert_eq!(line(&settled.for_keys(&[0, 2])), "XREAD COUNT 5 STREAMS a c 1 7-1");
    }
}
