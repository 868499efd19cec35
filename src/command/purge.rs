//! The request for a purge, which `server/dispatch/purge.rs` runs.

use super::row::Context;
use super::types::elements::scan_cursor;
use crate::resp::{Args, Error, Reply};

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
