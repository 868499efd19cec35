//! Commands whose reply combines the values of several keys: a node reads them itself, a coordinator gets them from the
//! nodes.

use crate::collections::{Collection, SetRef, ZsetRef};
use crate::command::row::{Combine, Context};
use crate::command::types::together::read_together;
use crate::resp::{Args, Error, Reply};
use crate::spec::Keys;
use crate::store::ValueRef;
use std::borrow::Cow;
use std::collections::HashMap;
use std::ptr::from_ref;

/// To combine so many values takes less than to look for repeated ones.
pub(crate) const FEW: usize = 16;

/// Reads the values of the keys and combines them into the reply.
pub(crate) fn here(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (keys, combine): (Keys, Combine),
) -> Result<(), Error> {
    let values = read_together(cx.keyspace, keys.positions(args).map(|at| args.at(at)))?;
    combine(&values, args, reply)
}

/// Returns the values without repeated ones, which are those of keys that a request names repeatedly. Must be used only
/// if they do not change the result.
pub(crate) fn distinct_values<'v, 'a>(
    values: &'v [Option<ValueRef<'a>>],
) -> Cow<'v, [Option<ValueRef<'a>>]> {
    fewer_values(values, |_| 1)
}

/// Returns the values, but repeated ones only as often as `needed` returns for the number of times that they occur.
pub(crate) fn fewer_values<'v, 'a>(
    values: &'v [Option<ValueRef<'a>>],
    needed: impl Fn(usize) -> usize,
) -> Cow<'v, [Option<ValueRef<'a>>]> {
    if values.len() <= FEW {
        return Cow::Borrowed(values);
    }
    let identity_of = |value: &Option<ValueRef<'a>>| value.as_ref().map(identity);
    let mut left: HashMap<_, usize> = HashMap::new();
    values.iter().for_each(|value| *left.entry(identity_of(value)).or_default() += 1);
    left.values_mut().for_each(|count| *count = needed(*count));
    let is_needed = |value: &Option<ValueRef<'a>>| {
        let left = left.get_mut(&identity_of(value)).filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    };
    Cow::Owned(values.iter().copied().filter(is_needed).collect())
}

/// Returns where a string, a set or a sorted set is stored, and its length there: no two have both in common, unless
/// they are equal.
pub(crate) fn identity(value: &ValueRef<'_>) -> (*const u8, usize) {
    match value {
        ValueRef::Str(string) => (string.as_ptr(), string.len()),
        ValueRef::Collection(Collection::Set(SetRef::Big(set))) => (from_ref(*set).cast(), 0),
        ValueRef::Collection(Collection::Zset(ZsetRef::Big { set, .. })) => {
            (from_ref(*set).cast(), 0)
        }
        ValueRef::Collection(other) => other
            .packed()
            .map_or((std::ptr::null(), 0), |(_, _, bytes)| (bytes.as_ptr(), bytes.len())),
        ValueRef::Extension(_) => (std::ptr::null(), 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::Set;

    #[test]
    fn repeated_values_count_once() {
        let (mut small, mut large) = (Set::new(), Set::new());
        small.add(b"1", 512);
        (0..1000).for_each(|number: u32| assert!(large.add(number.to_string().as_bytes(), 512)));
        let sets =
            [&small, &large].map(|set| Some(ValueRef::Collection(Collection::Set(set.as_ref()))));
        let string = Some(ValueRef::Str((&b"1"[..]).into()));
        let values = [&sets[..], &[None, string]].concat();
        assert_eq!(distinct_values(&values.repeat(4)).len(), 16);
        let distinct = distinct_values(&values.repeat(5)).into_owned();
        let identities = |values: &[Option<ValueRef<'_>>]| -> Vec<_> {
            values.iter().map(|value| value.as_ref().map(identity)).collect()
        };
        assert_eq!(identities(&distinct), identities(&values));
    }
}
