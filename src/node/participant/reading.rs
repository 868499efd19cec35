//! Executes a node's share of reads that concern several nodes, without locks on slots, and says how long ago their keys
//! have changed. The coordinator uses the replies only if that was before it sent the reads: all values were current at
//! that moment (`coordinator/transaction/batch/reading.rs`). A standby does the same for the keys that it may read.

use super::commands::{Command, Commands, Executor};
use crate::cluster::now_ms;
use crate::command::{Context, NO_PARTS};
use crate::node::member::NO_LEASE;
use crate::node::{Node, blocking};
use crate::resp::{Error, Reply};
use crate::server::Session;
use crate::slot::Rules;
use crate::state::NodeHandle;
use crate::state::durability::replication::{Keeper, Outflow, Readable};
use crate::state::transactions::ledger::ABORTED;
use crate::state::transactions::packed::{Head, REFUSED, UNREAD, Unpacked};
use crate::stats::WorkerStats;
use crate::store::{Access, Counting, Keyspace, Outline, Stored, slot_in};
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

/// The role of the node that executes the reads.
enum Part {
    Primary(Keepers),
    /// `None` while it has no lease.
    Standby(Option<Arc<Readable>>),
}

impl Command<'_> {
    fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.found.row.keys.positions(self.args).map(|at| self.args.at(at))
    }
}

impl Node {
    /// Returns for how many microseconds before `now` the keys of a read that has just run were as it has found them.
    fn age_us(
        &self,
        (part, keyspace): (&Part, &mut Keyspace<'_>),
        (commands, command): (&Commands<'_>, &Command<'_>),
        now: Instant,
    ) -> u32 {
        let since = |(key, hash)| {
            let is_confirmed = !matches!(part, Part::Primary(keepers) if !keepers.have(hash));
            keyspace.unchanged_since(key, hash).filter(|_| is_confirmed).unwrap_or(now)
        };
        let last_change = command.names().zip(commands.hashes(command)).map(since).max();
        let age =
            |at| now.saturating_duration_since(self.node.replication.effect_of(at)).as_micros();
        last_change.map_or(u128::MAX, age).min(u128::from(REFUSED - 1)) as u32
    }

    /// Executes [`Verb::Read`](crate::state::transactions::ledger::verb::Verb::Read), at a `time` of this node's clock.
    /// With `values`, a command is not executed. Instead, a clone of the value of its first key is added there.
    pub(in crate::node) fn read(
        &self,
        (session, stats, time): (&mut Session, &WorkerStats, u64),
        (packed, bytes_max): (&[u8], usize),
        (is_for_standby, mut values): (bool, Option<&mut Vec<Option<Stored>>>),
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (node, server, rules) = (&self.node, &*self.node.server, Rules::generation());
        let fences = server.member().and_then(|it| it.fences.as_ref()).ok_or(NO_PARTS)?;
        let unpacked = Unpacked::new(packed).ok_or(Error::SYNTAX)?;
        let commands = Commands::new(&self.store, &unpacked)?;
        if commands.all.iter().any(|it| it.found.row.has_effects()) {
            return Err(Error::SYNTAX);
        }
        let before = fences.current();
        let is_served =
            || !node.intake.is_on() && commands.slots().all(|it| before.slots().has(it));
        if !(if is_for_standby { node.replication.is_standby() } else { is_served() }) {
            return Err(ABORTED);
        }
        if !is_for_standby && !before.holds(now_ms()) {
            // The reads would be counted, and then once more when they are repeated.
            return Err(NO_LEASE);
        }
        let busy = |_| server.scripts.running.busy();
        if !self.keeps_ages.get() {
            self.store.request_all(0, time).map_err(busy)?.keep_ages();
            self.keeps_ages.set(true);
        }
        let mut keyspace = self.store.request(commands.shards, 0, time).map_err(busy)?;
        if rules != Rules::generation() {
            // The keys may be in other shards now.
            return Err(ABORTED);
        }
        let mut executor = Executor::new(&self.store, stats, bytes_max);
        let part = match is_for_standby {
            true => Part::Standby(node.replication.readable()),
            false => Part::Primary(Keepers::of(node)),
        };
        executor.counting = if is_for_standby { Counting::AtPrimary } else { Counting::Here };
        let (now, mut cx) = (Instant::now(), Context::new(server, session, &mut keyspace));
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
            let mut is_changing = false;
            if let Part::Standby(readable) = &part {
                if !admits(readable.as_deref(), cx.keyspace, command, time) {
                    reply.int(0);
                    ages.extend(REFUSED.to_le_bytes());
                    continue;
                }
            } else {
                is_changing =
                    commands.hashes(command).any(|it| node.ledger.is_changing(it, slot_in(it)));
                // Such a read is in vain, and must not remove a key that a batch still finds at its own time.
                cx.keyspace.now =
                    if is_changing { self.store.budget.horizon.limit(time) } else { time };
            }
            match values.as_deref_mut() {
                Some(values) => {
                    let key = command.names().next().ok_or(Error::SYNTAX)?;
                    let found = count_read(cx.keyspace, command.head, key, executor.counting);
                    values.push(found.map(Stored::of));
                    reply.int(0);
                }
                None => _ = executor.execute(&mut cx, (&commands, command), reply),
            }
            let age_us = match is_changing {
                true => 0,
                false => self.age_us((&part, cx.keyspace), (&commands, command), now),
            };
            ages.extend(age_us.to_le_bytes());
        }
        reply.bulk(&ages);
        blocking::finish(node, &mut cx);
        // The slots may have another primary, so what was read may be stale.
        let after = fences.current();
        let has_slots = after.holds(now_ms()) && after.slots() == before.slots();
        if is_for_standby || has_slots { Ok(()) } else { Err(NO_LEASE) }
    }
}

/// Returns whether a standby may execute a read. If not, its keys count as read all the same, since the other nodes have
/// counted their share, and the repetition of the request will count nowhere.
fn admits(
    readable: Option<&Readable>,
    keyspace: &mut Keyspace<'_>,
    command: &Command<'_>,
    time: u64,
) -> bool {
    keyspace.clear_key();
    keyspace.db = command.head.db;
    let is_admitted = readable
        .filter(|_| command.found.row.suits_standbys(command.args))
        .is_some_and(|readable| {
            keyspace.now = readable.now(time);
            command.names().all(|key| readable.admits(keyspace, key))
        });
    if !is_admitted {
        // No key has expired at the time 1, so none is removed.
        keyspace.now = 1;
        for key in command.names() {
            count_read(keyspace, command.head, key, Counting::AtPrimary);
        }
    }
    is_admitted
}

/// Counts a read of a key. Returns the key's value as it is stored.
fn count_read<'k>(
    keyspace: &'k mut Keyspace<'_>,
    head: &Head,
    key: &[u8],
    counting: Counting,
) -> Option<Outline<'k>> {
    (keyspace.db, keyspace.is_quiet) = (head.db, head.is_quiet);
    keyspace.counting = if head.is_repeated { Counting::Nowhere } else { counting };
    keyspace.outline(key, Access::Read)
}
