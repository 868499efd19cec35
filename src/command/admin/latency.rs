//! LATENCY: slow events over time, and histograms of the latency of commands. A coordinator shows the events of its
//! nodes, but the histograms of coordinators (`coordinator/commands/statistics.rs`), which are what clients experience.

use crate::command::options::check_reply;
use crate::command::row::Context;
use crate::inspect::doctor;
use crate::resp::{Args, Error, Reply};

pub(crate) fn doctor(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.verbatim(&doctor::latency(cx.server, cx.unix_ms() / 1000));
    Ok(())
}

/// Returns the error for an event without samples.
pub(crate) fn no_samples(event: &[u8]) -> Error {
    Error::quoting(&[b"ERR No samples available for event '", event, b"'"])
}

pub(crate) fn graph(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let event = args.at(2);
    let series = cx.server.events.find(event).ok_or_else(|| no_samples(event))?;
    reply.verbatim(&series.graph(&String::from_utf8_lossy(event), cx.unix_ms() / 1000));
    Ok(())
}

pub(crate) fn history(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let series = cx.server.events.find(args.at(2)).unwrap_or_default();
    reply.array(series.samples.len());
    for sample in series.samples {
        reply.array(2);
        reply.int(sample.unix_s as i64);
        reply.int(sample.ms as i64);
    }
    Ok(())
}

pub(crate) fn latest(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let latest = cx.server.events.latest();
    reply.array(latest.len());
    for (event, series) in latest {
        let (unix_s, ms) = series.samples.back().map_or((0, 0), |last| (last.unix_s, last.ms));
        reply.array(4);
        reply.bulk(event.name().as_bytes());
        reply.int(unix_s as i64);
        reply.int(ms as i64);
        reply.int(series.max_ms as i64);
    }
    Ok(())
}

pub(crate) fn reset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let names = args.from(2);
    let gone = cx.server.events.reset(|event| {
        args.len() == 2 || names.clone().any(|name| name == event.name().as_bytes())
    });
    reply.int(gone as i64);
    Ok(())
}

/// The name of a container selects all its subcommands. Unknown names are ignored.
pub(crate) fn histogram(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let is_asked = |name: &str, asked: &[u8]| {
        let (start, rest) = name.as_bytes().split_at_checked(asked.len()).unwrap_or((b"", b"-"));
        matches!(rest, [] | [b'|', ..]) && start.eq_ignore_ascii_case(asked)
    };
    let is_wanted = |name: &str| args.len() == 2 || args.from(2).any(|it| is_asked(name, it));
    let mut all = cx.server.stats.commands_named(is_wanted);
    all.retain(|command| command.latency.count() > 0);
    let shown: Vec<_> = match args.len() {
        2 => all.iter().collect(),
        _ => args
            .from(2)
            .flat_map(|asked| all.iter().filter(move |command| is_asked(command.name, asked)))
            .collect(),
    };
    let start = reply.out.len();
    reply.map(shown.len());
    for command in shown {
        check_reply(reply, start)?;
        reply.bulk(command.name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.int(command.latency.count() as i64);
        reply.bulk(b"histogram_usec");
        let counts = command.latency.by_doubling_us();
        reply.map(counts.len());
        for (us, count) in counts {
            reply.int(us as i64);
            reply.int(count as i64);
        }
    }
    Ok(())
}
