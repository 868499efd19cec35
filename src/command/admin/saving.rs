//! SAVE, BGSAVE and LASTSAVE.

use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

const NO_DIRECTORY: Error =
    Error::new("ERR this cache keeps nothing on disk: start its nodes with --snapshot-dir");

/// With a directory, the client waits in `server/saving.rs` instead.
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
    let saves = &cx.server.saves;
    saves.directory().ok_or(NO_DIRECTORY)?;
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

pub(crate) fn lastsave(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.server.last_save() as i64);
    Ok(())
}
