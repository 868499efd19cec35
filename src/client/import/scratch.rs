//! How the importer uses its scratch store.

use super::target::dumped;
use super::wire::text;
use crate::client::reply::{Received, Reply};
pub(super) use crate::command::Scratch;
use crate::resp::{ArgsBuf, Proto};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;

impl Scratch {
    /// Executes a command in one of the 16 databases.
    pub(super) fn call(&mut self, db: u64, args: &[&[u8]]) -> Result<Reply> {
        let mut received = Received::new();
        received.add(&self.execute(db as u8, Proto::Resp2, ArgsBuf::build(args).args()));
        let reply = received.take()?.context("a command has no reply")?;
        if reply.is_error() {
            bail!("{}", text(&reply));
        }
        Ok(reply)
    }

    /// Removes a key. Returns its payload and its deadline, if it existed.
    pub(super) fn take(&mut self, db: u64, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
        let value =
            dumped(self.call(db, &[b"DUMP", key])?, &self.call(db, &[b"PEXPIRETIME", key])?);
        self.call(db, &[b"DEL", key])?;
        Ok(value)
    }
}
