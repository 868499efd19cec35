//! The state of a coordinator's client, which `LARDER TXN` carries with each command.

use crate::resp::{Error, Proto};
use crate::store::DATABASES_MAX;

pub(super) struct Mode {
    pub(super) db: u8,
    pub(super) proto: Proto,
    /// CLIENT NO-TOUCH is on.
    pub(super) is_quiet: bool,
}

impl Mode {
    /// Parses a byte for each field.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let &[db, proto, is_quiet] = bytes else { return Err(Error::SYNTAX) };
        let proto = if proto == 3 { Proto::Resp3 } else { Proto::Resp2 };
        Ok(Mode { db: database(db)?, proto, is_quiet: is_quiet != 0 })
    }
}

pub(super) fn database(db: u8) -> Result<u8, Error> {
    (usize::from(db) < DATABASES_MAX).then_some(db).ok_or(Error::DB_INDEX)
}
