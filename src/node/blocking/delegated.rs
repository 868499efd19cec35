//! The verbs of `LARDER TXN id` for blocked clients of coordinators. None of them waits, so one connection carries the
//! requests of many clients (`coordinator/link/delegation.rs`).
//!
//! An outcome is the reply as a string, which is empty if the request was not served. It is pushed with the id; of a long
//! one, only the length.

use super::{Recipient, Waiting, enqueue};
use crate::collections::Kind;
use crate::command::{NO_PARTS, flag, lookup};
use crate::node::Node;
use crate::resp::{Args, Error, Reply};
use crate::server::Call;
use crate::state::Stock;
use crate::state::transactions::ledger::verb::ClientMode;
use crate::state::{Request, Ticket};
use crate::store::Busy;
use crate::task::spawn_local;
use bytes::Bytes;
use std::cell::OnceCell;
use std::sync::Arc;

impl Node {
    /// Executes CANCEL.
    pub(in crate::node) fn cancel_for(&self, call: &mut Call<'_>, id: u64, reply: &mut Reply<'_>) {
        call.session.forget_routes(call.server);
        match call.server.waiters.delegated.claim(id, &call.session.client) {
            Some((_, Some(outcome))) => reply.bulk(&outcome),
            Some((ticket, None)) => {
                ticket.leave();
                reply.ok();
            }
            None => reply.int(0),
        }
    }

    /// Executes FORGET.
    pub(in crate::node) fn forget_for(&self, call: &mut Call<'_>, id: u64) {
        call.session.forget_routes(call.server);
        call.server.waiters.delegated.forget(&self.node.replication, id);
    }

    /// Executes BLOCK.
    pub(in crate::node) fn block_for(
        &self,
        call: &mut Call<'_>,
        id: u64,
        ClientMode { db, proto, is_quiet, .. }: ClientMode,
        command: Args<'_>,
    ) -> Result<(), Error> {
        // Slots need not wait for this link: a request that the fence refuses goes back to its coordinator.
        call.session.forget_routes(call.server);
        let found = lookup(command)?;
        let wait = found.row.run.wait.ok_or(Error::SYNTAX)?;
        let blocked = Arc::new(Request {
            client: call.session.client.clone(),
            ticket: Arc::new(Ticket::delegated(id, call.session.gate().ok_or(NO_PARTS)?, is_quiet)),
            command: found.id,
            request: wait(command)?.ok_or(Error::SYNTAX)?.request,
            proto,
            reader: None,
        });
        call.server.waiters.delegated.add(id, blocked.client.clone(), blocked.ticket.clone());
        if found.row.has(flag::WRITE) {
            call.server.waiters.delegated.note(&self.node.replication, id, Bytes::new());
        }
        // The retry finds what was written since the first attempt.
        blocked.ticket.call();
        let waiting = Waiting {
            node: self.node.clone(),
            member: self.member.clone(),
            stats: call.stats.clone(),
            positions: enqueue(call.server, &blocked, db),
            blocked,
            db,
            is_internal: true,
            recipient: Recipient::Coordinator(id),
            stand_in: OnceCell::new(),
            turn: Default::default(),
            ends_at: None,
            first_ns: 0,
        };
        spawn_local(async move { waiting.finish().await });
        Ok(())
    }

    /// Executes PROBE or COUNT.
    pub(in crate::node) fn stock(
        &self,
        now: u64,
        (db, key): (u8, &[u8]),
        kind: Kind,
    ) -> Result<Stock, Error> {
        let locked = self.store.request_keys(db, now, std::iter::once(key));
        let mut keyspace = locked.map_err(|Busy| self.node.server.scripts.running.busy())?;
        Ok(match keyspace.elements(key, kind) {
            0 => Stock { is_other: keyspace.contains(key), ..Stock::default() },
            elements => {
                let promised = self.node.server.waiters.promised(key, db, kind).min(elements);
                Stock { is_other: false, elements, promised }
            }
        })
    }
}
