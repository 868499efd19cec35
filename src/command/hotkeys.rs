//! HOTKEYS: records which keys cost the most. A coordinator sends it to all nodes, and merges their reports.

use super::index::Found;
use super::options::{int, upper};
use super::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::state::hotkeys::{Cost, Plan, Recording};
use crate::stats::Timestamp;
use crate::store::usage::{HotKeys, Key};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The field of a report that only coordinators get: the number of keys to keep when they merge reports.
pub(crate) const COUNT_FIELD: &str = "count";

/// Runs the handler of a command while a recording is active.
#[cold]
pub(super) fn run_measured(
    cx: &mut Context<'_, '_>,
    found: Found,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // As in Redis, a script counts as one command. Most commands without keys come from other members, not from clients.
    let counts = !cx.session.execution.in_script
        && !cx.session.is_import()
        && found.row.keys.first(args).is_some();
    let (started, before) = (Timestamp::now(), reply.out.len());
    let result = (found.row.run.handler)(cx, args, reply);
    if counts && let Some(store) = &cx.server.store {
        let bytes = request_bytes(args) + reply.out.len().saturating_sub(before);
        let cost = Cost { ns: Timestamp::now().ns_since(started), bytes: bytes as u64 };
        // Reports have no place for databases.
        let key = |at: usize| Key { db: 0, name: args.at(at), hash: store.hash(args.at(at)) };
        cx.server.hotkeys.record(cost, found.row.keys.positions(args).map(key));
    }
    result
}

/// Returns the size of a request in RESP.
fn request_bytes(args: Args<'_>) -> usize {
    let header = |len: usize| 4 + len.checked_ilog10().unwrap_or(0) as usize;
    header(args.len()) + args.from(0).map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}

fn number(arg: &[u8], range: RangeInclusive<i64>, invalid: &'static str) -> Result<u64, Error> {
    let number = int(arg).ok().filter(|number| range.contains(number));
    number.map(|number| number as u64).ok_or(Error::new(invalid))
}

fn parse(args: Args<'_>) -> Result<Plan, Error> {
    if args.len() < 4 || !args.is(2, "METRICS") {
        return Err(Error::new("ERR METRICS parameter is required"));
    }
    let metrics = number(args.at(3), 1..=2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    if 4 + metrics > args.len() {
        return Err(Error::new("ERR METRICS count does not match number of metric types provided"));
    }
    let has = |name: &str| match (4..4 + metrics).filter(|&at| args.is(at, name)).count() {
        2 => Err(Error::from(format!("ERR METRICS {name} defined more than once!"))),
        times => Ok(times > 0),
    };
    let mut plan =
        Plan { by_time: has("CPU")?, by_bytes: has("NET")?, count: 10, duration: None, sample: 1 };
    if !plan.by_time && !plan.by_bytes {
        return Err(Error::new("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut words = args.from(4 + metrics);
    while let Some(option) = words.next() {
        let value = words.next().ok_or(Error::SYNTAX)?;
        match upper(option).as_slice() {
            b"COUNT" => {
                plan.count = number(value, 1..=64, "ERR COUNT must be between 1 and 64")? as usize
            }
            b"DURATION" => {
                let seconds =
                    number(value, 1..=1_000_000, "ERR DURATION must be between 1 and 1000000")?;
                plan.duration = Some(Duration::from_secs(seconds));
            }
            b"SAMPLE" => {
                plan.sample =
                    number(value, 1..=i32::MAX.into(), "ERR SAMPLE ratio must be positive")?
            }
            b"SLOTS" => {
                return Err(Error::new(
                    "ERR SLOTS is not supported: HOTKEYS records the keys of all slots",
                ));
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(plan)
}

pub(crate) fn start(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let recorder = &cx.server.hotkeys;
    let is_active = recorder.lock().as_ref().is_some_and(Recording::is_active);
    if is_active || !recorder.replace(Some(parse(args)?)) {
        return Err(Error::new("ERR hotkey tracking session already in progress"));
    }
    reply.ok();
    Ok(())
}

pub(crate) fn stop(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.server.hotkeys.stop() {
        reply.ok();
    } else {
        reply.null();
    }
    Ok(())
}

pub(crate) fn reset(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !cx.server.hotkeys.replace(None) {
        return Err(Error::new("ERR hotkey tracking session in progress, stop tracking first"));
    }
    reply.ok();
    Ok(())
}

pub(crate) fn get(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let recording = cx.server.hotkeys.lock();
    let Some(it) = recording.as_ref() else {
        reply.null();
        return Ok(());
    };
    let (plan, span, is_link) = (it.plan, it.span(), cx.session.is_coordinator());
    let put = |reply: &mut Reply<'_>, name: &str, value: u64| {
        reply.bulk(name.as_bytes());
        reply.int(value as i64);
    };
    reply.array(1);
    reply.map(
        7 + 3 * usize::from(plan.by_time) + 2 * usize::from(plan.by_bytes) + usize::from(is_link),
    );
    put(reply, "tracking-active", it.is_active().into());
    put(reply, "sample-ratio", plan.sample);
    reply.bulk(b"selected-slots");
    reply.array(1);
    reply.array(2);
    reply.int(0);
    reply.int(16_383);
    put(reply, "all-commands-all-slots-us", it.total.ns / 1000);
    put(reply, "net-bytes-all-commands-all-slots", it.total.bytes);
    put(reply, "collection-start-time-unix-ms", it.started_unix_ms);
    put(reply, "collection-duration-ms", span.elapsed.as_millis() as u64);
    if plan.by_time {
        put(reply, "total-cpu-time-user-ms", (span.user_s * 1000.0) as u64);
        put(reply, "total-cpu-time-sys-ms", (span.system_s * 1000.0) as u64);
    }
    if plan.by_bytes {
        put(reply, "total-net-bytes", it.total.bytes);
    }
    if plan.by_time {
        put_ranking(reply, "by-cpu-time-us", &it.by_ns, plan.count, 1000);
    }
    if plan.by_bytes {
        put_ranking(reply, "by-net-bytes", &it.by_bytes, plan.count, 1);
    }
    if is_link {
        put(reply, COUNT_FIELD, plan.count as u64);
    }
    Ok(())
}

/// Replies with the first `count` keys and their amounts in turns, in multiples of `unit`.
fn put_ranking(reply: &mut Reply<'_>, name: &str, keys: &HotKeys, count: usize, unit: u64) {
    let mut ranking = keys.ranking();
    ranking.truncate(count);
    reply.bulk(name.as_bytes());
    reply.array(2 * ranking.len());
    for hot in ranking {
        reply.bulk(&hot.key);
        reply.int(hot.uses.div_ceil(unit) as i64);
    }
}
