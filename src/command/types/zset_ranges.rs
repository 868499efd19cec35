//! Ranges of sorted sets, by rank, by score and by member.

use super::zsets::{in_order, limits, members};
use crate::collections::zset::{LexEnd, ScoreEnd};
use crate::collections::{Data, Zset, ZsetRef};
use crate::command::options::{elements, int, key, put_result};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Classes, Effect};
use std::ops::Range;

/// The kind of a range.
#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

/// The ends of a range.
enum Ends<'a> {
    Ranks(i64, i64),
    Scores(ScoreEnd, ScoreEnd),
    Members(LexEnd<'a>, LexEnd<'a>),
}

impl<'a> Ends<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, Error> {
        const NO_SCORE: Error = Error::new("ERR min or max is not a float");
        const NO_MEMBER: Error = Error::new("ERR min or max not valid string range item");
        let score = |text| ScoreEnd::parse(text).ok_or(NO_SCORE);
        let member = |text| LexEnd::parse(text).ok_or(NO_MEMBER);
        Ok(match by {
            By::Rank => Ends::Ranks(int(min)?, int(max)?),
            By::Score => Ends::Scores(score(min)?, score(max)?),
            By::Member => Ends::Members(member(min)?, member(max)?),
        })
    }

    /// Returns the ranks of the members in the range. Ranks count from the greatest member if `reverse` is set.
    fn ranks(&self, zset: ZsetRef<'_>, reverse: bool) -> Range<usize> {
        match *self {
            Ends::Scores(min, max) => zset.by_score(min, max),
            Ends::Members(min, max) => zset.by_lex(min, max),
            Ends::Ranks(start, end) => {
                let (len, ranks) = (zset.len(), elements(start, end, zset.len()));
                if reverse { len - ranks.end..len - ranks.start } else { ranks }
            }
        }
    }
}

/// The parsed arguments of a request.
struct Query<'a> {
    ends: Ends<'a>,
    reverse: bool,
    with_scores: bool,
    /// The number of members to skip, and the maximum number to return; if negative, all.
    limit: Option<(i64, i64)>,
}

impl<'a> Query<'a> {
    /// Parses the ends at `at` and the options after them. `by` and `reverse` are set if the command implies them.
    fn parse(
        args: Args<'a>,
        at: usize,
        (mut by, mut reverse): (Option<By>, Option<bool>),
    ) -> Result<Self, Error> {
        let is_stored = at > 2;
        let (mut with_scores, mut limit, mut option) = (false, None, at + 2);
        while option < args.len() {
            if !is_stored && args.is(option, "WITHSCORES") {
                with_scores = true;
            } else if args.is(option, "LIMIT") && option + 2 < args.len() {
                limit = Some((int(args.at(option + 1))?, int(args.at(option + 2))?));
                option += 2;
            } else if reverse.is_none() && args.is(option, "REV") {
                reverse = Some(true);
            } else if by.is_none() && args.is(option, "BYLEX") {
                by = Some(By::Member);
            } else if by.is_none() && args.is(option, "BYSCORE") {
                by = Some(By::Score);
            } else {
                return Err(Error::SYNTAX);
            }
            option += 1;
        }
        let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
        if limit.is_some_and(|(_, count)| count != -1) && by == By::Rank {
            return Err(Error::new(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Member {
            return Err(Error::new(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        // Redis ignores "LIMIT offset -1" if members are selected by rank.
        let limit = limit.filter(|_| by != By::Rank);
        let swapped = reverse && by != By::Rank;
        let (min, max) = if swapped { (at + 1, at) } else { (at, at + 1) };
        let ends = Ends::parse(by, args.at(min), args.at(max))?;
        Ok(Query { ends, reverse, with_scores, limit })
    }

    /// Returns the ranks of the selected members.
    fn ranks(&self, zset: ZsetRef<'_>) -> Range<usize> {
        let ranks = self.ends.ranks(zset, self.reverse);
        let Some((offset, count)) = self.limit else { return ranks };
        let Ok(offset) = usize::try_from(offset) else { return 0..0 };
        let offset = offset.min(ranks.len());
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(ranks.len() - offset);
        if self.reverse {
            let end = ranks.end - offset;
            end - count..end
        } else {
            let start = ranks.start + offset;
            start..start + count
        }
    }
}

fn reply_with(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    given: (Option<By>, Option<bool>),
) -> Result<(), Error> {
    let query = Query::parse(args, 2, given)?;
    let Some(zset) = cx.keyspace.read::<Zset>(key(args))? else {
        reply.array(0);
        return Ok(());
    };
    let ranks = query.ranks(zset);
    let count = ranks.len();
    members(reply, in_order(zset, ranks, query.reverse), count, query.with_scores);
    Ok(())
}

pub(crate) fn zrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (None, None))
}

pub(crate) fn zrevrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (Some(By::Rank), Some(true)))
}

pub(crate) fn zrangebyscore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (Some(By::Score), Some(false)))
}

pub(crate) fn zrevrangebyscore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (Some(By::Score), Some(true)))
}

pub(crate) fn zrangebylex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (Some(By::Member), Some(false)))
}

pub(crate) fn zrevrangebylex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(cx, args, reply, (Some(By::Member), Some(true)))
}

pub(crate) fn zrangestore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let query = Query::parse(args, 3, (None, None))?;
    let (limits, target) = (limits(cx), args.at(1));
    let source = cx.keyspace.read::<Zset>(args.at(2))?;
    let kept = Zset::of(source.into_iter().flat_map(|it| it.iter(query.ranks(it))), limits);
    store(cx, (target, "zrangestore"), kept, reply)
}

/// Stores a sorted set in a key, replacing any value. Publishes `event` and replies with the
/// length.
pub(crate) fn store(
    cx: &mut Context<'_, '_>,
    (target, event): (&[u8], &str),
    zset: Zset,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let len = zset.as_ref().len();
    if len > 0 {
        put_result(cx, target, zset.into_object())?;
        cx.keyspace.notify(Classes::ZSET, event, target);
    } else if cx.keyspace.remove(target) {
        cx.keyspace.notify(Classes::GENERIC, "del", target);
    }
    reply.int(len as i64);
    Ok(())
}

fn count(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    by: By,
) -> Result<(), Error> {
    let ends = Ends::parse(by, args.at(2), args.at(3))?;
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    reply.int(zset.map_or(0, |zset| ends.ranks(zset, false).len()) as i64);
    Ok(())
}

pub(crate) fn zcount(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    count(cx, args, reply, By::Score)
}

pub(crate) fn zlexcount(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    count(cx, args, reply, By::Member)
}

fn remove(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    by: By,
) -> Result<(), Error> {
    let ends = Ends::parse(by, args.at(2), args.at(3))?;
    let removed = cx.keyspace.try_update_existing(key(args), |zset: &mut Zset| {
        let ranks = ends.ranks(zset.as_ref(), false);
        let count = ranks.len();
        zset.remove_range(ranks);
        (count, Effect::of(count > 0))
    })?;
    if removed.is_some_and(|removed| removed > 0) {
        let event = match by {
            By::Rank => "zremrangebyrank",
            By::Score => "zremrangebyscore",
            By::Member => "zremrangebylex",
        };
        cx.keyspace.notify_removed(Classes::ZSET, event, key(args));
    }
    reply.int(removed.unwrap_or(0) as i64);
    Ok(())
}

pub(crate) fn zremrangebyrank(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    remove(cx, args, reply, By::Rank)
}

pub(crate) fn zremrangebyscore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    remove(cx, args, reply, By::Score)
}

pub(crate) fn zremrangebylex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    remove(cx, args, reply, By::Member)
}
