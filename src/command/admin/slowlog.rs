//! SLOWLOG: slow commands. A coordinator shows those of its nodes.

use crate::command::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};

/// Default number of entries for SLOWLOG GET.
const COUNT: i64 = 10;

/// Parses the number of entries for SLOWLOG GET; -1 means all.
pub(crate) fn wanted(args: Args<'_>) -> Result<usize, Error> {
    if args.len() > 3 {
        let name = String::from_utf8_lossy(args.at(1)).into_owned();
        let text = "ERR unknown subcommand or wrong number of arguments for";
        return Err(Error::from(format!("{text} '{name}'. Try SLOWLOG HELP.")));
    }
    match args.get(2).map_or(Some(COUNT), parse_int) {
        Some(-1) => Ok(usize::MAX),
        Some(count @ 0..) => Ok(count as usize),
        _ => Err(Error::new("ERR count should be greater than or equal to -1")),
    }
}

pub(crate) fn get(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let entries = cx.server.slowlog.latest(wanted(args)?);
    // A coordinator sorts the entries of all nodes, for which seconds are too coarse.
    let is_link = cx.session.is_coordinator();
    reply.array(entries.len());
    for entry in entries {
        reply.array(6 + usize::from(is_link));
        reply.int(entry.id as i64);
        reply.int((entry.unix_us / 1_000_000) as i64);
        reply.int(entry.us as i64);
        reply.array(entry.args.len());
        entry.args.iter().for_each(|arg| reply.bulk(arg));
        reply.bulk(entry.addr.as_bytes());
        reply.bulk(entry.name.as_bytes());
        if is_link {
            reply.int(entry.unix_us as i64);
        }
    }
    Ok(())
}

pub(crate) fn len(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.server.slowlog.len() as i64);
    Ok(())
}

pub(crate) fn reset(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.slowlog.reset();
    reply.ok();
    Ok(())
}
