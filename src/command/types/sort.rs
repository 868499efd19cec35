//! SORT: sorts a list, a set or a sorted set by its elements, or by the values of other keys.

use crate::cluster::slot_of;
use crate::collections::{Collection, Data, End, Hash, List, double};
use crate::command::options::{
    REPEATED_BYTES_MAX, REPLY_TOO_LARGE, bulk, check_reply, int, key, put_result,
};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Access, Classes, Keyspace, Store, Str, ValueRef};
use memchr::{memchr, memmem};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;

/// Maximum number of values in the result if there are several for each element.
const VALUES_MAX: usize = 1 << 24;
/// Minimum length of a weight that equal elements share, in bytes.
const LONG_WEIGHT: usize = 64;

/// An owned element, since other keys are read while it is in use.
type Element = SmallVec<u8, 24>;

/// The argument of BY or GET.
enum Pattern<'a> {
    /// `#`: the element.
    Element,
    /// A pattern without `*`, which has no value.
    Nothing,
    /// A key whose name contains the element: its string, or a field of its hash.
    Key { before: &'a [u8], after: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Self {
        if text == b"#" {
            return Pattern::Element;
        }
        let Some(star) = memchr(b'*', text) else { return Pattern::Nothing };
        let (before, after) = (&text[..star], &text[star + 1..]);
        let arrow = memmem::find(after, b"->").filter(|at| at + 2 < after.len());
        match arrow {
            Some(at) => Pattern::Key { before, after: &after[..at], field: Some(&after[at + 2..]) },
            None => Pattern::Key { before, after, field: None },
        }
    }

    /// Calls `then` with the value for an element.
    fn read<T>(
        &self,
        keyspace: &mut Keyspace<'_>,
        element: &[u8],
        then: impl FnOnce(Option<Str<'_>>) -> T,
    ) -> T {
        let (before, after, field) = match *self {
            Pattern::Element => return then(Some(element.into())),
            Pattern::Nothing => return then(None),
            Pattern::Key { before, after, field } => (before, after, field),
        };
        let name = [before, element, after].concat();
        let Some(field) = field else { return then(keyspace.get(&name).ok().flatten()) };
        let now = keyspace.now;
        let hash = keyspace.read::<Hash>(&name).ok().flatten();
        then(hash.and_then(|hash| hash.get(field, now)).map(|entry| entry.value.into()))
    }

    /// Returns whether all matching keys are in this slot, as ensured by a hash tag before the `*`.
    fn is_within(&self, slot: u16) -> bool {
        let Pattern::Key { before, .. } = *self else { return true };
        let tag = memchr(b'{', before).map(|open| &before[open + 1..]);
        let has_tag = tag.and_then(|tag| memchr(b'}', tag)).is_some_and(|len| len > 0);
        has_tag && slot_of(before) == slot
    }
}

/// Returns the key that a pattern reads for an element, if any, and the field if it reads a hash.
pub(crate) fn lookup<'a>(pattern: &'a [u8], element: &[u8]) -> Option<(Vec<u8>, Option<&'a [u8]>)> {
    let Pattern::Key { before, after, field } = Pattern::parse(pattern) else { return None };
    Some(([before, element, after].concat(), field))
}

/// The options of SORT.
struct Options<'a> {
    by: Option<Pattern<'a>>,
    /// Whether BY has no `*`, so that the elements keep their order.
    unsorted: bool,
    /// Whether the result must be deterministic even for a set, because it is stored or returned to a script.
    steady: bool,
    get: Vec<Pattern<'a>>,
    descending: bool,
    alpha: bool,
    start: i64,
    count: i64,
    store: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>) -> Result<Self, Error> {
        let mut options = Options {
            by: None,
            unsorted: false,
            steady: false,
            get: Vec::new(),
            descending: false,
            alpha: false,
            start: 0,
            count: -1,
            store: None,
        };
        let mut at = 2;
        while at < args.len() {
            let value = args.get(at + 1);
            at += 1 + match value {
                _ if args.is(at, "ASC") || args.is(at, "DESC") => {
                    options.descending = args.is(at, "DESC");
                    0
                }
                _ if args.is(at, "ALPHA") => {
                    options.alpha = true;
                    0
                }
                Some(start) if args.is(at, "LIMIT") && at + 2 < args.len() => {
                    (options.start, options.count) = (int(start)?, int(args.at(at + 2))?);
                    2
                }
                Some(target) if args.is(at, "STORE") && args.is(0, "SORT") => {
                    (options.store, options.steady) = (Some(target), true);
                    1
                }
                Some(pattern) if args.is(at, "BY") => {
                    options.unsorted |= memchr(b'*', pattern).is_none();
                    options.by = Some(Pattern::parse(pattern));
                    1
                }
                Some(pattern) if args.is(at, "GET") => {
                    options.get.push(Pattern::parse(pattern));
                    1
                }
                _ => return Err(Error::SYNTAX),
            };
        }
        Ok(options)
    }

    /// Returns the range of `len` elements that LIMIT selects.
    fn range(&self, len: usize) -> Range<usize> {
        let start = usize::try_from(self.start).unwrap_or(0).min(len);
        let count = usize::try_from(self.count).unwrap_or(len);
        start..start.saturating_add(count).min(len)
    }
}

/// Returns whether a request is valid, and has neither BY nor GET.
pub(crate) fn has_no_patterns(args: Args<'_>) -> bool {
    Options::parse(args).is_ok_and(|options| options.by.is_none() && options.get.is_empty())
}

/// Returns an error if a pattern may match keys in other slots than that of the sorted key.
pub(crate) fn check_slots(args: Args<'_>) -> Result<(), Error> {
    const BY: Error = Error::new(
        "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
    );
    const GET: Error = Error::new(
        "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
    );
    let (options, slot) = (Options::parse(args)?, slot_of(key(args)));
    if options.by.is_some_and(|pattern| !pattern.is_within(slot)) {
        return Err(BY);
    }
    if options.get.iter().all(|pattern| pattern.is_within(slot)) { Ok(()) } else { Err(GET) }
}

/// Returns the elements of a collection, and whether they are already in order and limited to the selected range.
fn elements(
    collection: Collection<'_>,
    options: &mut Options<'_>,
) -> Result<(Vec<Element>, bool), Error> {
    let len = collection.len();
    let is_ordered = options.unsorted && !matches!(collection, Collection::Set(_));
    let range = if is_ordered { options.range(len) } else { 0..len };
    let from_end = len - range.end..len - range.start;
    let elements = match collection {
        Collection::List(list) if is_ordered && options.descending => {
            list.iter_back(from_end).map(Element::from).collect()
        }
        Collection::List(list) => list.iter(range).map(Element::from).collect(),
        Collection::Zset(zset) if is_ordered && options.descending => {
            zset.iter_back(from_end).map(|(member, _)| Element::from(member)).collect()
        }
        Collection::Zset(zset) => {
            zset.iter(range).map(|(member, _)| Element::from(member)).collect()
        }
        Collection::Set(set) => {
            if options.unsorted && options.steady {
                (options.unsorted, options.alpha, options.by) = (false, true, None);
            }
            set.iter().map(Element::from).collect()
        }
        _ => return Err(Error::WRONG_TYPE),
    };
    Ok((elements, is_ordered))
}

/// Sorts elements by their weights. Those outside the range that LIMIT selects are only put on the right side of it.
/// Elements that compare as equal must be equal.
fn order<W>(
    mut weighed: Vec<(W, Element)>,
    options: &Options<'_>,
    compare: impl Fn(&(W, Element), &(W, Element)) -> Ordering,
) -> Vec<Element> {
    let compare = |a: &_, b: &_| if options.descending { compare(b, a) } else { compare(a, b) };
    let Range { start, end } = options.range(weighed.len());
    if start < end {
        if end < weighed.len() {
            weighed.select_nth_unstable_by(end, compare);
        }
        if start > 0 {
            weighed[..end].select_nth_unstable_by(start, compare);
        }
        weighed[start..end].sort_unstable_by(compare);
    }
    weighed.into_iter().map(|(_, element)| element).collect()
}

/// Sorts elements by their own value or by BY, as far as LIMIT selects them.
fn sort(
    keyspace: &mut Keyspace<'_>,
    elements: Vec<Element>,
    options: &Options<'_>,
) -> Result<Vec<Element>, Error> {
    const NOT_A_NUMBER: Error = Error::new("ERR One or more scores can't be converted into double");
    let by = options.by.as_ref().unwrap_or(&Pattern::Element);
    let elements = elements.into_iter();
    if !options.alpha {
        let weight = |element: Element| {
            let weight = by.read(keyspace, &element, |value| {
                value.map_or(Some(0.0), |value| double::parse_weight(&value))
            });
            weight.map(|weight| (weight, element)).ok_or(NOT_A_NUMBER)
        };
        let weighed = elements.map(weight).collect::<Result<Vec<_>, _>>()?;
        return Ok(order(weighed, options, |a, b| {
            a.0.partial_cmp(&b.0).unwrap_or(Ordering::Equal).then_with(|| a.1.cmp(&b.1))
        }));
    }
    if options.by.is_none() {
        let weighed = elements.map(|element| ((), element)).collect();
        return Ok(order(weighed, options, |a, b| a.1.cmp(&b.1)));
    }
    // All weights, one after another. A long one is copied once, however often its element occurs.
    let (mut texts, mut long) = (Vec::new(), HashMap::new());
    let mut copy = |text: &[u8]| {
        texts.extend_from_slice(text);
        texts.len() - text.len()..texts.len()
    };
    let weight = |(index, element): (i64, Element)| {
        let weight = by.read(keyspace, &element, |value| {
            value.map(|text| match text.len() {
                ..LONG_WEIGHT => copy(&text),
                _ => long.entry(element.clone()).or_insert_with(|| copy(&text)).clone(),
            })
        });
        // Elements with equal weights keep their order, even if it is reversed for the weights.
        ((weight, if options.descending { -index } else { index }), element)
    };
    let weighed = (0..).zip(elements).map(weight).collect();
    let text = |weight: &Option<Range<usize>>| weight.clone().map(|range| &texts[range]);
    Ok(order(weighed, options, |((a, first), _), ((b, second), _)| {
        let order = if a == b { Ordering::Equal } else { text(a).cmp(&text(b)) };
        order.then(first.cmp(second))
    }))
}

pub(crate) fn sort_key(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // A local coordinator has made sure that this node has all keys.
    let is_checked = cx.session.is_local() && !cx.session.execution.in_script;
    if cx.server.member().is_some() && !cx.session.execution.mixes_slots && !is_checked {
        check_slots(args)?;
    }
    let mut options = Options::parse(args)?;
    options.steady |= cx.session.execution.in_script;
    let (mut found, is_ready) = match cx.keyspace.view(key(args), Access::Read) {
        Some(view) => match view.value {
            ValueRef::Collection(collection) => elements(collection, &mut options)?,
            ValueRef::Str(_) | ValueRef::Extension(_) => return Err(Error::WRONG_TYPE),
        },
        None => (Vec::new(), true),
    };
    if !options.unsorted {
        found = sort(cx.keyspace, found, &options)?;
    }
    let wanted = if is_ready { 0..found.len() } else { options.range(found.len()) };
    // GET can return a large value for each short element.
    let gets = !options.get.is_empty();
    if !gets {
        options.get.push(Pattern::Element);
    }
    let len = wanted.len().saturating_mul(options.get.len());
    if options.get.len() > 1 && len > VALUES_MAX {
        return Err(REPLY_TOO_LARGE);
    }
    let pairs = found[wanted]
        .iter()
        .flat_map(|element| options.get.iter().map(move |pattern| (pattern, element)));
    let Some(target) = options.store else {
        let start = reply.out.len();
        reply.array(len);
        for (pattern, element) in pairs {
            pattern.read(cx.keyspace, element, |value| match value {
                Some(value) => bulk(reply, value),
                None => reply.null(),
            });
            if gets {
                check_reply(reply, start)?;
            }
        }
        return Ok(());
    };
    let (mut list, mut bytes) = (List::new(), 0);
    for (pattern, element) in pairs {
        pattern.read(cx.keyspace, element, |value| {
            let value = value.as_deref().unwrap_or_default();
            bytes += value.len();
            list.push(End::Right, [value]);
        });
        let could_hold = |store: &Store| store.budget.could_hold(bytes);
        if gets && (bytes > REPEATED_BYTES_MAX || !cx.keyspace.store().is_none_or(could_hold)) {
            return Err(Error::OOM);
        }
    }
    if len > 0 {
        put_result(cx, target, list.into_object())?;
        cx.keyspace.notify(Classes::LIST, "sortstore", target);
    } else if cx.keyspace.remove(target) {
        cx.keyspace.notify(Classes::GENERIC, "del", target);
    }
    reply.int(len as i64);
    Ok(())
}
