//! A private store on which the handlers of a node run, for commands whose keys no single node has.

use super::lookup::{entries, lookup};
use super::row::Context;
use crate::config::Config;
use crate::resp::{Args, Output, Proto, Reply};
use crate::state::{Role, Server, Session};
use crate::store::{Policy, Store, Stored};
use bytes::Bytes;
use std::sync::Arc;

pub(crate) struct Scratch {
    pub(crate) store: Arc<Store>,
    pub(crate) server: Arc<Server>,
    session: Session,
    /// The time for commands, in milliseconds since 1970.
    pub(crate) now: u64,
}

impl Default for Scratch {
    fn default() -> Self {
        let store = Arc::new(Store::new(0, Policy::NoEviction));
        let config = Config::default();
        config.set_number_of(crate::config::Setting::Databases, crate::store::DATABASES_MAX as u64);
        let server = Server::new(Role::Node, config, Some(store.clone()), 1, entries());
        let session =
            Session::new(server.clients.register(String::new(), String::new(), 0), &server);
        Scratch { store, server, session, now: 0 }
    }
}

impl Scratch {
    /// Executes a command that only reads on these values, and leaves none of them behind. No value counts as expired.
    pub(crate) fn read<'k>(
        &mut self,
        values: impl Iterator<Item = (&'k [u8], Stored)>,
        proto: Proto,
        args: Args<'_>,
    ) -> Bytes {
        let store = self.store.clone();
        let lock = |key| store.lock_keys(0, 0, std::iter::once(key));
        let put = |(key, value)| {
            lock(key).put_back(key, value);
            key
        };
        let keys = Vec::from_iter(values.map(put));
        self.now = 0;
        let reply = self.execute(0, proto, args);
        keys.into_iter().for_each(|key| drop(lock(key).take_out(key)));
        reply
    }

    /// Executes a command. Returns its reply, which may be an error.
    pub(crate) fn execute(&mut self, db: u8, proto: Proto, args: Args<'_>) -> Bytes {
        let mut output = Output::with_capacity(64);
        let mut reply = Reply::new(&mut output, proto);
        self.session.set_db(db);
        let done = lookup(args).and_then(|found| {
            let keys = found.row.keys.positions(args).map(|at| args.at(at));
            let mut keyspace = match found.row.lock.is_whole() {
                true => self.store.lock_all(db, self.now),
                false => self.store.lock_keys(db, self.now, keys),
            };
            let mut cx = Context::new(&self.server, &mut self.session, &mut keyspace);
            cx.execute(found, args, &mut reply)
        });
        if let Err(error) = done {
            reply.error(&error);
        }
        output.take()
    }
}
