//! XNACK, by which a consumer gives pending entries back, and the option CLAIM of XREADGROUP, which takes such entries
//! and idle ones before it reads new ones.

use super::groups::{change_group, no_group};
use super::{ids, put_id_and_fields};
use crate::collections::stream::{GroupMut, Id, Reclaimed, Stream};
use crate::command::options::{int, key, upper};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::state::BlockingRequest;
use std::time::Duration;

/// How often a blocked request with CLAIM looks for entries. No write announces that an entry has become idle.
pub(crate) const CLAIM_POLL: Duration = Duration::from_millis(100);

/// What XNACK does to the delivery count.
#[derive(Clone, Copy)]
enum Recount {
    /// SILENT: the delivery does not count.
    Decrement,
    Keep,
    Set(u64),
}

impl Recount {
    fn of(self, count: u64) -> u64 {
        match self {
            Recount::Decrement => count.saturating_sub(1),
            Recount::Keep => count,
            Recount::Set(count) => count,
        }
    }
}

/// What follows the group in XNACK.
struct Release {
    ids: Vec<Id>,
    recount: Recount,
    force: bool,
}

impl Release {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let mut recount = match upper(args.at(3)).as_slice() {
            b"SILENT" => Recount::Decrement,
            b"FAIL" => Recount::Keep,
            b"FATAL" => Recount::Set(i64::MAX as u64),
            _ => return Err(Error::new("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut listed, mut force, mut at) = (None, false, 4);
        while let Some(option) = args.get(at) {
            at += match (upper(option).as_slice(), args.get(at + 1)) {
                (b"IDS", Some(count)) => {
                    let count = int(count).ok().filter(|it| (1..=i32::MAX.into()).contains(it));
                    let count = count.ok_or(Error::new("ERR numids must be a positive integer"))?;
                    if count as usize > args.len() - at - 2 {
                        return Err(Error::new("ERR number of IDs doesn't match numids"));
                    }
                    listed = Some(args.from(at + 2).take(count as usize));
                    2 + count as usize
                }
                (b"RETRYCOUNT", Some(count)) => {
                    let negative = |_| Error::new("ERR Invalid RETRYCOUNT value, must be >= 0");
                    recount = Recount::Set(u64::try_from(int(count)?).map_err(negative)?);
                    2
                }
                (b"FORCE", _) => {
                    force = true;
                    1
                }
                _ => {
                    return Err(Error::quoting(&[
                        b"ERR Unrecognized XNACK option '",
                        option,
                        b"'",
                    ]));
                }
            };
        }
        let listed = listed.ok_or(Error::new("ERR syntax error, expected IDS keyword"))?;
        let ids = listed.map(|id| ids::id(id, 0)).collect::<Result<_, _>>()?;
        Ok(Release { ids, recount, force })
    }
}

pub(crate) fn xnack(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let name = args.at(2);
    if cx.keyspace.find::<Stream>(key(args))?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key(args), name, ""));
    }
    let Release { ids, recount, force } = Release::parse(args)?;
    change_group(cx, (key(args), name), |group| {
        let release = |id: &Id| group.release(*id, |count| recount.of(count), force);
        let released = ids.into_iter().filter(release).count();
        reply.int(released as i64);
        released > 0
    })
}

/// What XREADGROUP with CLAIM asks of each stream.
#[derive(Clone, Copy)]
pub(super) struct Claiming<'a> {
    pub(super) consumer: &'a [u8],
    pub(super) min_idle: u64,
    /// Maximum number of claimed and new entries together.
    pub(super) count: usize,
    /// NOACK: new entries do not become pending.
    pub(super) acknowledged: bool,
    pub(super) now: u64,
}

impl Claiming<'_> {
    /// Delivers idle entries, then new ones. Returns each with the time for which it was idle, and its deliveries so far.
    pub(super) fn take<'g>(self, group: &mut GroupMut<'g>) -> Vec<Reclaimed<'g>> {
        let Claiming { consumer, min_idle, count, acknowledged, now } = self;
        let mut entries = group.claim_idle(consumer, min_idle, count, now);
        let new = group.read(consumer, count - entries.len(), acknowledged, now);
        entries.extend(new.into_iter().map(|entry| Reclaimed { entry, idle_ms: 0, deliveries: 0 }));
        entries
    }
}

pub(super) fn put_reclaimed(reply: &mut Reply<'_>, entries: &[Reclaimed<'_>]) {
    reply.array(entries.len());
    for it in entries {
        reply.array(4);
        put_id_and_fields(reply, &it.entry);
        reply.int(it.idle_ms as i64);
        reply.int(it.deliveries as i64);
    }
}

/// Returns whether a blocked XREADGROUP with CLAIM may take an idle entry now. Its keys must be locked.
pub(crate) fn may_claim(cx: &mut Context<'_, '_>, request: &BlockingRequest) -> bool {
    let (args, now) = (request.args(), cx.unix_ms());
    let Some((name, min_idle)) = super::group_name(args).zip(super::claimed_after(args)) else {
        return false;
    };
    if cx.keyspace.store().is_some_and(|store| store.budget.is_paused(cx.now())) {
        return false;
    }
    request.numbers().any(|number| {
        let stream = cx.keyspace.find::<Stream>(request.key(number)).ok().flatten();
        let group = stream.and_then(|stream| stream.group(name));
        group.is_some_and(|group| group.may_have_idle(min_idle, now))
    })
}
