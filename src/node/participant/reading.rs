//! Executes a node's share of reads that concern several nodes, without locks on slots, and says how long ago their keys
//! have changed. The coordinator uses the replies only if that was before it sent the reads: all values were current at
//! that moment (`coordinator/transaction/batch/reading.rs`).

use super::commands::{Command, Commands, Executor};
use crate::cluster::{Fences, now_ms};
use crate::command::Context;
use crate::node::member::NO_LEASE;
use crate::node::{Node, blocking};
use crate::resp::{Error, Reply};
use crate::server::Call;
use crate::slot::Rules;
use crate::state::NodeHandle;
use crate::state::durability::replication::{Keeper, Outflow};
use crate::state::transactions::ledger::ABORTED;
use crate::state::transactions::packed::{UNREAD, Unpacked};
use crate::store::{Keyspace, slot_in};
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Instant;

/// After so many bytes of replies, further members are left unread. Their clients must first read what they have got.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The standby and the log, as far as replies wait for them.
pub(super) struct Keepers(SmallVec<Arc<Outflow>, 2>);

impl Keepers {
    pub(super) fn of(node: &NodeHandle) -> Self {
        Keepers(Keeper::ALL.into_iter().filter_map(|it| node.replication.awaited(it)).collect())
    }

    /// Returns whether neither a failover nor a crash can take back what was just read of a key.
    pub(super) fn have(&self, hash: u64) -> bool {
        self.0.iter().all(|outflow| outflow.has_key(hash))
    }
}

/// Returns for how many microseconds before `now` the keys of a read that has just run were as it has found them.
fn age_us(
    keepers: &Keepers,
    keyspace: &mut Keyspace<'_>,
    (commands, command): (&Commands<'_>, &Command<'_>),
    now: Instant,
) -> u32 {
    let keys = command.found.row.keys.positions(command.args).map(|at| command.args.at(at));
    let age = |(key, hash)| {
        let since = keyspace.unchanged_since(key, hash).filter(|_| keepers.have(hash));
        since.map_or(0, |since| now.saturating_duration_since(since).as_micros())
    };
    keys.zip(commands.hashes(command)).map(age).fold(u128::from(UNREAD - 1), u128::min) as u32
}

impl Node {
    /// Executes [`Verb::Read`](crate::state::transactions::ledger::verb::Verb::Read).
    pub(super) fn read(
        &self,
        call: &mut Call<'_>,
        fences: &Fences,
        (packed, bytes_max): (&[u8], usize),
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (node, rules) = (&self.node, Rules::generation());
        let unpacked = Unpacked::new(packed).ok_or(Error::SYNTAX)?;
        let commands = Commands::new(&self.store, &unpacked)?;
        if commands.all.iter().any(|it| it.found.row.has_effects()) {
            return Err(Error::SYNTAX);
        }
        let before = fences.current();
        if node.intake.is_on() || !commands.slots().all(|slot| before.slots().has(slot)) {
            return Err(ABORTED);
        }
        let busy = |_| call.server.scripts.running.busy();
        if !self.keeps_ages.get() {
            self.store.request_all(0, call.now).map_err(busy)?.keep_ages();
            self.keeps_ages.set(true);
        }
        let mut keyspace = self.store.request(commands.shards, 0, call.now).map_err(busy)?;
        if rules != Rules::generation() {
            // The keys may be in other shards now.
            return Err(ABORTED);
        }
        let (keepers, now) = (Keepers::of(node), Instant::now());
        let mut cx = Context::new(call.server, call.session, &mut keyspace);
        let mut executor = Executor::new(&self.store, call.stats, bytes_max);
        let (mut ages, mut member) = (Vec::with_capacity(4 * commands.all.len()), 0);
        reply.array(commands.all.len() + 1);
        for (position, command) in commands.all.iter().enumerate() {
            if command.head.member != member && reply.out.len() > REPLY_BYTES_MAX {
                reply.int(0);
                ages.extend(UNREAD.to_le_bytes());
                continue;
            }
            member = command.head.member;
            commands.prefetch(position, cx.keyspace);
            let is_changing =
                commands.hashes(command).any(|it| node.ledger.is_changing(it, slot_in(it)));
            // Such a read is in vain, and must not remove a key that a batch still finds at its own time.
            let horizon = &self.store.budget.horizon;
            cx.keyspace.now = if is_changing { horizon.limit(call.now) } else { call.now };
            executor.execute(&mut cx, (&commands, command), reply);
            let age_us = if is_changing {
                0
            } else {
                age_us(&keepers, cx.keyspace, (&commands, command), now)
            };
            ages.extend(age_us.to_le_bytes());
        }
        reply.bulk(&ages);
        blocking::finish(node, &mut cx);
        // The slots may have another primary, so what was read may be stale.
        let after = fences.current();
        if after.holds(now_ms()) && after.slots() == before.slots() {
            Ok(())
        } else {
            Err(NO_LEASE)
        }
    }
}
