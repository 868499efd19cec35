//! SAVE, BGSAVE, LASTSAVE and BGREWRITEAOF.

use crate::command::row::Context;
use crate::config::Setting;
use crate::config::file::manual_snapshot;
use crate::resp::{Args, Error, Reply};
use crate::state::Server;

const NO_DIRECTORY: Error = Error::new(
    "ERR this cache keeps nothing on disk: start its servers with --dir, or its nodes with --snapshot-dir",
);

/// Returns whether a server is a node that has a place for a snapshot.
pub(crate) fn can_save(server: &Server) -> bool {
    server.saves.directory().is_some() || server.store.is_some() && manual_snapshot().is_some()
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
    if !can_save(cx.server) {
        return Err(NO_DIRECTORY);
    }
    let saves = &cx.server.saves;
    let is_in_progress = saves.status().is_in_progress();
    if is_in_progress && !may_wait {
        return Err(Error::new("ERR Background save already in progress"));
    }
    saves.request(None);
    reply.simple(match is_in_progress || cx.session.in_exec {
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
    if cx.server.config.number_of(Setting::Appendonly) == 0 {
        return Err(Error::new("ERR there is no log to rewrite, as appendonly is off"));
    }
    let is_in_progress = cx.server.log.update(|status| {
        status.rewriting_since.is_some()
            || std::mem::replace(&mut status.is_rewrite_requested, true)
    });
    if is_in_progress {
        return Err(Error::new("ERR Background append only file rewriting already in progress"));
    }
    cx.server.log.changed.notify_one();
    reply.simple(match cx.session.in_exec {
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
