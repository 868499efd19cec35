//! A store within the importer, on which the handlers of a node run.

use super::target::dumped;
use super::wire::text;
use crate::client::reply::{Received, Reply};
use crate::command::{Context, entries, lookup};
use crate::config::Config;
use crate::resp::{self, ArgsBuf, Output, Proto};
use crate::state::{Role, Server, Session};
use crate::store::{Policy, Store};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use std::sync::Arc;

pub(super) struct Scratch {
    pub(super) store: Arc<Store>,
    pub(super) server: Arc<Server>,
    session: Session,
    /// The time for commands, in milliseconds since 1970.
    pub(super) now: u64,
}

impl Default for Scratch {
    fn default() -> Self {
        let store = Arc::new(Store::new(0, Policy::NoEviction));
        let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries());
        let session =
            Session::new(server.clients.register(String::new(), String::new(), 0), &server);
        Scratch { store, server, session, now: 0 }
    }
}

impl Scratch {
    /// Executes a command in one of the 16 databases.
    pub(super) fn call(&mut self, db: u64, args: &[&[u8]]) -> Result<Reply> {
        let (args, mut output) = (ArgsBuf::build(args), Output::default());
        let mut reply = resp::Reply::new(&mut output, Proto::Resp2);
        self.session.set_db(db as u8);
        let mut keyspace = self.store.lock_all(db as u8, self.now);
        let mut cx = Context::new(&self.server, &mut self.session, &mut keyspace);
        if let Err(error) =
            lookup(args.args()).and_then(|found| cx.execute(found, args.args(), &mut reply))
        {
            reply.error(&error);
        }
        let mut received = Received::new();
        received.add(&output.take());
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
