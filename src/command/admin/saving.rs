//! SAVE, BGSAVE, LASTSAVE and BGREWRITEAOF.

use crate::command::row::Context;
use crate::config::Setting;
use crate::config::file::manual_snapshot;
use crate::resp::{Args, Error, Reply};
use crate::state::NodeState;

const NO_DIRECTORY: Error = Error::new(
    "ERR this cache keeps nothing on disk: start its servers with --dir, or its nodes with --snapshot-dir",
);

/// Returns whether a node has a place for a snapshot.
pub(crate) fn can_save(node: &NodeState) -> bool {
    node.saves.has_place() || manual_snapshot().is_some()
}

/// If the node can save, the client waits in `server/saving.rs` instead.
pub(crate) fn save(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(NO_DIRECTORY)
}

pub(crate) fn bgsave(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let may_wait = args.len() == 2 && args.is(1, "SCHEDULE");
    if args.len() > 1 && !may_wait {
        return Err(Error::SYNTAX);
    }
    let saves = &cx.server.node().filter(|node| can_save(node)).ok_or(NO_DIRECTORY)?.saves;
    let is_in_progress = saves.status().is_in_progress();
    if is_in_progress && !may_wait {
        return Err(Error::new("ERR Background save already in progress"));
    }
    saves.request(None);
    reply.simple(match is_in_progress || cx.session.execution.in_exec {
        true => "Background saving scheduled",
        false => "Background saving started",
    });
    Ok(())
}

pub(crate) fn bgrewriteaof(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let node = cx.server.node().filter(|_| cx.server.config.number_of(Setting::Appendonly) != 0);
    let node = node
        .ok_or(Error::new("ERR there is no append-only file to rewrite, as appendonly is off"))?;
    let is_in_progress = node.log.update(|status| {
        status.rewriting_since.is_some()
            || std::mem::replace(&mut status.is_rewrite_requested, true)
    });
    if is_in_progress {
        return Err(Error::new("ERR Background append only file rewriting already in progress"));
    }
    node.log.changed.notify_one();
    reply.simple(match cx.session.execution.in_exec {
        true => "Background append only file rewriting scheduled",
        false => "Background append only file rewriting started",
    });
    Ok(())
}

pub(crate) fn lastsave(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.server.last_save() as i64);
    Ok(())
}
