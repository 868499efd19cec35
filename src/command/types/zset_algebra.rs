//! Unions, intersections and differences of sorted sets and of sets. Members of sets have the score 1.

use super::combine::{FEW, distinct_values, here, identity};
use super::zset_ranges::store;
use super::zsets::{limits, members};
use crate::collections::{Collection, SetRef, Zset, ZsetRef, double};
use crate::command::options::{int, limit};
use crate::command::row::Context;
use crate::command::types::together::read_together;
use crate::resp::{Args, Error, Reply};
use crate::spec::Keys;
use crate::store::ValueRef;
use rustc_hash::FxHashMap;
use std::cmp::{Ordering, Reverse};
use std::collections::{HashMap, HashSet};

/// To index a packed source takes about as long as so many searches.
const SEARCHES_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq)]
enum Algebra {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// Adds the weights of the inputs that have a member, whatever its scores.
    Count,
}

impl Aggregate {
    fn of(self, a: f64, b: f64) -> f64 {
        match self {
            // Infinities of opposite sign add up to 0.
            Aggregate::Sum | Aggregate::Count if (a + b).is_nan() => 0.0,
            Aggregate::Sum | Aggregate::Count => a + b,
            Aggregate::Min => a.min(b),
            Aggregate::Max => a.max(b),
        }
    }

    /// Returns what a member with this score contributes, before the weight of its input.
    fn share(self, score: f64) -> f64 {
        if matches!(self, Aggregate::Count) { 1.0 } else { score }
    }
}

/// The parsed arguments of a request.
struct Query {
    algebra: Algebra,
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
}

impl Query {
    /// Parses a request whose number of keys is at `at`. As in Redis, wrong types are reported before invalid options.
    fn parse(
        args: Args<'_>,
        at: usize,
        algebra: Algebra,
        values: &[Option<ValueRef<'_>>],
    ) -> Result<Self, Error> {
        let keys = key_count(args, at)?;
        sources(values)?;
        let mut query = Query {
            algebra,
            weights: vec![1.0; keys],
            aggregate: Aggregate::Sum,
            with_scores: false,
        };
        let (mut option, combines) = (at + 1 + keys, algebra != Algebra::Difference);
        while option < args.len() {
            if combines && args.is(option, "WEIGHTS") && option + keys < args.len() {
                let weights = args.from(option + 1).take(keys).map(double::parse);
                let weights: Option<Vec<f64>> = weights.collect();
                query.weights = weights.ok_or(Error::new("ERR weight value is not a float"))?;
                option += keys;
            } else if combines && args.is(option, "AGGREGATE") && option + 1 < args.len() {
                query.aggregate = match args {
                    _ if args.is(option + 1, "SUM") => Aggregate::Sum,
                    _ if args.is(option + 1, "MIN") => Aggregate::Min,
                    _ if args.is(option + 1, "MAX") => Aggregate::Max,
                    _ if args.is(option + 1, "COUNT") => Aggregate::Count,
                    _ => return Err(Error::SYNTAX),
                };
                option += 1;
            } else if at == 1 && args.is(option, "WITHSCORES") {
                query.with_scores = true;
            } else {
                return Err(Error::SYNTAX);
            }
            option += 1;
        }
        Ok(query)
    }

    /// Returns the members of the result with their scores, in order.
    fn compute<'a>(&self, values: &[Option<ValueRef<'a>>]) -> Result<Vec<(&'a [u8], f64)>, Error> {
        let mut sources: Vec<(Source<'a>, f64)> =
            sources(values)?.into_iter().zip(self.weights.iter().copied()).collect();
        if !matches!(self.algebra, Algebra::Difference) {
            // As in Redis, smaller sources come first: the order affects the rounding of sums and the handling of
            // infinities.
            sources.sort_by_key(|(source, _)| source.len());
        }
        let mut found: Vec<(&[u8], f64)> = match self.algebra {
            Algebra::Difference => {
                only_in_first(&sources.iter().map(|(source, _)| *source).collect::<Vec<_>>())
            }
            Algebra::Union => {
                // Growing would hash all members again. Further sources may only repeat the two largest ones.
                let expected = sources.iter().rev().take(2).map(|(source, _)| source.len()).sum();
                let mut scores: HashMap<&[u8], f64> = HashMap::with_capacity(expected);
                for (source, weight) in &sources {
                    for (member, score) in source.iter() {
                        let score = weighted(self.aggregate.share(score), *weight);
                        let add = |old: &mut f64| *old = self.aggregate.of(*old, score);
                        scores.entry(member).and_modify(add).or_insert(score);
                    }
                }
                scores.into_iter().collect()
            }
            Algebra::Intersection => {
                let first = sources[0];
                let mut others =
                    Vec::from_iter(sources[1..].iter().map(|(it, weight)| (it.finder(), *weight)));
                let common = |(member, score): (&'a [u8], f64)| {
                    let mut total = weighted(self.aggregate.share(score), first.1);
                    for (find, weight) in &mut others {
                        // As in Redis, NaN counts as 0 in the first set only.
                        let score = self.aggregate.share(find(member)?) * *weight;
                        total = self.aggregate.of(total, score);
                    }
                    Some((member, total))
                };
                first.0.iter().filter_map(common).collect()
            }
        };
        found.sort_unstable_by(|a, b| {
            a.1.partial_cmp(&b.1).unwrap_or(Ordering::Equal).then_with(|| a.0.cmp(b.0))
        });
        Ok(found)
    }
}

/// Returns the members of the first source that are in none of the others: looks each of them up there, or removes the
/// members of the others from a copy, whichever probably takes less. Redis chooses in the same way.
pub(crate) fn only_in_first<'a>(sources: &[Source<'a>]) -> Vec<(&'a [u8], f64)> {
    let Some((&first, others)) = sources.split_first() else { return Vec::new() };
    let mut others: Vec<_> = others.iter().copied().filter(|other| other.len() > 0).collect();
    if others.len() > FEW {
        // Those of keys that the request names repeatedly.
        let mut seen = HashSet::new();
        others.retain(|other| seen.insert(other.value().as_ref().map(identity)));
    }
    let total: usize = others.iter().map(|other| other.len()).sum();
    // A member that is in another source is found after half of them, on average.
    if first.len() * (1 + others.len()) / 2 <= first.len() + total {
        others.sort_by_key(|other| Reverse(other.len()));
        let mut others = Vec::from_iter(others.into_iter().map(Source::finder));
        let mut is_other = |member: &[u8]| others.iter_mut().any(|find| find(member).is_some());
        return first.iter().filter(|(member, _)| !is_other(member)).collect();
    }
    let mut left: HashSet<&[u8]> = first.iter().map(|(member, _)| member).collect();
    for (member, _) in others.iter().flat_map(|other| other.iter()) {
        if left.remove(member) && left.is_empty() {
            return Vec::new();
        }
    }
    first.iter().filter(|(member, _)| left.contains(member)).collect()
}

fn weighted(score: f64, weight: f64) -> f64 {
    let product = score * weight;
    if product.is_nan() { 0.0 } else { product + 0.0 }
}

fn key_count(args: Args<'_>, at: usize) -> Result<usize, Error> {
    let count = int(args.at(at))?;
    if count < 1 {
        let name = String::from_utf8_lossy(args.at(0)).to_lowercase();
        let text = format!("ERR at least 1 input key is needed for '{name}' command");
        return Err(Error::from(text));
    }
    let count = usize::try_from(count).ok().filter(|&count| count < args.len() - at);
    count.ok_or(Error::SYNTAX)
}

/// A source of members with scores.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    None,
    Zset(ZsetRef<'a>),
    Set(SetRef<'a>),
}

impl<'a> Source<'a> {
    fn len(self) -> usize {
        match self {
            Source::None => 0,
            Source::Zset(zset) => zset.len(),
            Source::Set(set) => set.len(),
        }
    }

    fn value(self) -> Option<ValueRef<'a>> {
        match self {
            Source::None => None,
            Source::Zset(zset) => Some(ValueRef::Collection(Collection::Zset(zset))),
            Source::Set(set) => Some(ValueRef::Collection(Collection::Set(set))),
        }
    }

    fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Source::None => None,
            Source::Zset(zset) => zset.score(member),
            Source::Set(set) => set.contains(member).then_some(1.0),
        }
    }

    /// Returns a function that gives the score of a member. A packed source is searched from its start, so the function makes
    /// an index once it has been called often.
    pub(crate) fn finder(self) -> impl FnMut(&[u8]) -> Option<f64> + use<'a> {
        let is_packed = matches!(
            self,
            Source::Zset(ZsetRef::Packed { .. }) | Source::Set(SetRef::Packed { .. })
        );
        let (mut calls, mut index) = (0, None::<FxHashMap<&'a [u8], f64>>);
        move |member| {
            calls += 1;
            match is_packed && calls > SEARCHES_MAX {
                true => index.get_or_insert_with(|| self.iter().collect()).get(member).copied(),
                false => self.score(member),
            }
        }
    }

    fn iter(self) -> impl Iterator<Item = (&'a [u8], f64)> {
        let (zset, set) = match self {
            Source::None => (None, None),
            Source::Zset(zset) => (Some(zset.iter(0..zset.len())), None),
            Source::Set(set) => (None, Some(set.iter().map(|member| (member, 1.0)))),
        };
        zset.into_iter().flatten().chain(set.into_iter().flatten())
    }
}

fn sources<'a>(values: &[Option<ValueRef<'a>>]) -> Result<Vec<Source<'a>>, Error> {
    let source = |value: &Option<ValueRef<'a>>| match value {
        None => Ok(Source::None),
        Some(ValueRef::Collection(Collection::Zset(zset))) => Ok(Source::Zset(*zset)),
        Some(ValueRef::Collection(Collection::Set(set))) => Ok(Source::Set(*set)),
        Some(_) => Err(Error::WRONG_TYPE),
    };
    values.iter().map(source).collect()
}

fn reply_with(
    algebra: Algebra,
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let query = Query::parse(args, 1, algebra, values)?;
    let found = query.compute(values)?;
    members(reply, found.iter().copied(), found.len(), query.with_scores);
    Ok(())
}

pub(crate) fn zunion(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::COUNTED, union))
}

pub(crate) fn union(
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Union, values, args, reply)
}

pub(crate) fn zinter(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::COUNTED, intersection))
}

pub(crate) fn intersection(
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Intersection, values, args, reply)
}

pub(crate) fn zdiff(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::COUNTED, difference))
}

pub(crate) fn difference(
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Difference, values, args, reply)
}

pub(crate) fn zintercard(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::COUNTED, cardinality))
}

pub(crate) fn cardinality(
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let keys = key_count(args, 1)?;
    let mut sources = sources(&distinct_values(values))?;
    let most = limit(args, 2 + keys)?;
    sources.sort_by_key(|source| source.len());
    let (first, mut others) =
        (sources[0], Vec::from_iter(sources[1..].iter().map(|it| it.finder())));
    let mut is_common = |member: &[u8]| others.iter_mut().all(|find| find(member).is_some());
    let common = first.iter().filter(|(member, _)| is_common(member));
    reply.int(common.take(most).count() as i64);
    Ok(())
}

fn keep(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    algebra: Algebra,
) -> Result<(), Error> {
    let (limits, target, keys) = (limits(cx), args.at(1), key_count(args, 2)?);
    let values = read_together(cx.keyspace, args.from(3).take(keys))?;
    let query = Query::parse(args, 2, algebra, &values)?;
    let kept = Zset::of(query.compute(&values)?, limits);
    let event = match algebra {
        Algebra::Union => "zunionstore",
        Algebra::Intersection => "zinterstore",
        Algebra::Difference => "zdiffstore",
    };
    store(cx, (target, event), kept, reply)
}

pub(crate) fn zunionstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    keep(cx, args, reply, Algebra::Union)
}

pub(crate) fn zinterstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    keep(cx, args, reply, Algebra::Intersection)
}

pub(crate) fn zdiffstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    keep(cx, args, reply, Algebra::Difference)
}
