//! The request for a purge, which `server/dispatch/purge.rs` runs, and the voiding of leases with which it begins.

use super::row::Context;
use super::types::elements::scan_cursor;
use crate::glob::Pattern;
use crate::resp::{Args, Error, Reply};
use crate::state::{Server, User};

/// `LARDER PURGE pattern [DRYRUN] [CURSOR cursor]`.
pub(crate) struct PurgeOptions {
    pub(crate) is_dry: bool,
    /// Set if the client asks for one step at a time.
    pub(crate) cursor: Option<u64>,
}

impl PurgeOptions {
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut options, mut words) = (PurgeOptions { is_dry: false, cursor: None }, args.from(3));
        while let Some(word) = words.next() {
            if word.eq_ignore_ascii_case(b"DRYRUN") {
                options.is_dry = true;
            } else if word.eq_ignore_ascii_case(b"CURSOR") {
                options.cursor = Some(scan_cursor(words.next().ok_or(Error::SYNTAX)?)?);
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }
}

/// A purge that is a request of its own does not reach its handler.
pub(super) fn refuse(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(Error::new("ERR LARDER PURGE cannot be a part of another command"))
}

/// `LARDER VOID pattern [rules]`. The rules are those of a coordinator's client.
pub(super) fn void(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 4 {
        return Err(Error::SYNTAX);
    }
    let carried = args.get(3).map(|rules| cx.server.users.carried(rules)).transpose()?;
    let user = carried.as_ref().unwrap_or(&cx.session.user);
    void_leases(cx.server, user, cx.session.db(), args.at(2));
    reply.ok();
    Ok(())
}

/// Voids the leases of the matching keys that a user may UNLINK.
fn void_leases(server: &Server, user: &User, db: u8, pattern: &[u8]) {
    let unlink = server.commands.iter().find(|entry| entry.full_name == "unlink");
    let Some((store, unlink)) = server.store.as_ref().zip(unlink) else { return };
    let pattern = Pattern::new(pattern);
    store.fills.void_if(|of, key| {
        of == db && pattern.matches(key) && user.permissions.allow_write(unlink.id, key)
    });
}
