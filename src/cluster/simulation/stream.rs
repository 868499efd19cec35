//! A node's driver in a world with standbys: its stream, held output, and handovers that are confirmed.

use super::super::{Epoch, SlotSet};
use super::node::{Copies, Reply, Request, Taken};
use super::world::{Event, Packet, World};
use crate::cluster::failover::pairs::{Duty, HeldSlots};
use std::collections::{BTreeMap, VecDeque};

/// How long a primary waits for its standby, for that to be filled, and for a next primary.
const STALL_US: u64 = 250_000;
const FILL_US: u64 = 2_000_000;
const HANDOVER_US: u64 = 600_000;

/// A message between nodes.
#[derive(Clone, Debug)]
pub(super) enum Data {
    /// A stream, a round of it, and the primary's state and position after that round.
    Round(u64, u64, Box<(BTreeMap<usize, usize>, Copies, HeldSlots)>, u64),
    Ack(u64, u64),
    /// With the epoch that has admitted the next primary.
    Import {
        taken: Taken,
        copies: Copies,
        admission: Epoch,
        forbids_eviction: bool,
    },
    Imported(Taken),
}

/// What waits for the standby.
#[derive(Clone, Debug)]
pub(super) enum Output {
    Reply(Request, Reply),
    Imported(usize, Taken),
    Settle(Epoch),
}

#[derive(Default)]
struct Sender {
    round: u64,
    acked: u64,
    /// When the first round is complete.
    filled_us: u64,
    /// The round with which the standby has everything that was not held. `None` while no output is.
    holds_from: Option<u64>,
    held: VecDeque<(u64, Output)>,
    /// The last round that has changed each key; `None` stands for all.
    changed: BTreeMap<Option<usize>, u64>,
    progress_us: u64,
}

/// The state of the driver.
#[derive(Default)]
pub(super) struct Replication {
    duty: Option<Duty>,
    sender: Sender,
    pub(super) received: u64,
    /// The time of the last write.
    pub(super) position: u64,
    pub(super) held_slots: HeldSlots,
    /// The slots that are being handed over, those of them that are not confirmed, and when to give up.
    pub(super) handover: Option<(Taken, Taken, u64)>,
}

impl World {
    fn replication(&mut self, process: usize) -> &mut Replication {
        &mut self.node(process).replication
    }

    fn send_data(&mut self, from: usize, to: usize, data: Data) {
        self.send(from, to, Packet::Data(from, data));
    }

    /// Begins what the node's table asks of it.
    pub(super) fn follow_duty(&mut self, process: usize) {
        let node = self.node(process);
        let duty = node.lease.duty();
        let last = node.replication.duty.replace(duty.clone());
        if last.as_ref() == Some(&duty) {
            return;
        }
        let host = self.processes[process].host;
        self.trace(|| format!("host {host}: {duty:?}").chars().take(60).collect());
        let node = self.node(process);
        let had_copy = node.replication.received > 0;
        let mut held = std::mem::take(&mut node.replication.sender).held;
        let is_primary = matches!(duty, Duty::Serve | Duty::Send { .. });
        if !is_primary && matches!(last, Some(Duty::Send { .. })) {
            (node.leaving, node.copies, node.replication.handover) = Default::default();
            held.retain(|(_, it)| !self.config.pairs.discard || matches!(it, Output::Settle(_)));
        }
        if is_primary && last == Some(Duty::Idle) {
            self.note_empty(process);
        }
        match duty {
            Duty::Send { .. } => {
                let filled_us = self.now + self.rng.u64(0..=self.config.pairs.fill_us);
                self.replication(process).sender = Sender {
                    round: 1,
                    filled_us,
                    progress_us: filled_us + FILL_US,
                    ..Sender::default()
                };
            }
            Duty::Receive { ref from, .. } => {
                let node = self.node(process);
                node.lease.set_followed(Some(from.id));
                if !had_copy {
                    (node.store, node.copies) = Default::default();
                }
                node.leaving.clear();
                node.replication = Replication { duty: Some(duty), ..Replication::default() };
            }
            Duty::Load => {
                let us = 1 << self.rng.u32(10..21);
                self.after(us, Event::Loaded { process });
            }
            Duty::Discard(_) => {
                self.retire_snapshot(process);
                let node = self.node(process);
                (node.store, node.copies, node.replication.held_slots) = Default::default();
                self.with_lease(process, |lease, now_ms| lease.renounce(now_ms));
            }
            Duty::Promote { .. } => {
                self.retire_snapshot(process);
                self.node(process).lease.set_followed(None);
                let held_slots = std::mem::take(&mut self.replication(process).held_slots);
                self.with_lease(process, |lease, now_ms| lease.promote(now_ms, held_slots));
                // It has no transfers.
                let taken = std::mem::take(&mut self.node(process).leaving);
                self.end_handover(process, &taken, &taken);
            }
            Duty::Idle | Duty::Serve => {}
        }
        for (_, output) in held {
            self.after(0, Event::Release { process, output });
        }
        self.pass_ambush(process);
    }

    /// Ends a round after a change.
    pub(super) fn journal(&mut self, process: usize) {
        self.journal_key(process, None);
    }

    /// Returns whether the standby has all changes of a key.
    pub(super) fn is_confirmed(&mut self, process: usize, key: usize) -> bool {
        let Sender { changed, acked, .. } = &self.replication(process).sender;
        [None, Some(key)].iter().all(|key| changed.get(key) <= Some(acked))
    }

    pub(super) fn journal_key(&mut self, process: usize, key: Option<usize>) {
        self.log_change(process);
        let now = self.now;
        let sender = &mut self.replication(process).sender;
        if sender.acked == sender.round {
            sender.progress_us = now;
        }
        sender.round += 1;
        sender.changed.insert(key, sender.round);
        self.send_round(process);
    }

    fn send_round(&mut self, process: usize) {
        let now = self.now;
        let node = self.node(process);
        let Some(Duty::Send { stream, to }) = &node.replication.duty else { return };
        let Sender { round, acked, filled_us, .. } = node.replication.sender;
        if now < filled_us || acked == round || node.sealed.is_some() {
            return;
        }
        let state = Box::new((node.store.clone(), node.copies.clone(), node.lease.held_slots()));
        let (data, id) = (Data::Round(*stream, round, state, node.replication.position), to.id);
        if let Some(to) = self.current[self.host(id)] {
            // Until then it is in the primary's buffer, and is lost with that.
            let lag_us = self.rng.u64(0..=self.config.pairs.lag_us);
            self.after(lag_us, Event::Send { process, to, data });
        }
    }

    /// Repeats the last round, and gives up on those that do not answer.
    pub(super) fn check_streams(&mut self, process: usize) {
        let (now, is_patient) = (self.now, self.config.pairs.revoke);
        self.send_round(process);
        if let Some((taken, failed, _)) =
            self.replication(process).handover.take_if(|it| now >= it.2)
        {
            self.end_handover(process, &taken, &failed);
        }
        let Replication { duty: Some(Duty::Send { stream, .. }), sender, .. } =
            self.replication(process)
        else {
            return;
        };
        if sender.acked < sender.round && now >= sender.progress_us + STALL_US {
            let stream = *stream;
            if !is_patient {
                self.release_until(process, u64::MAX);
            }
            self.with_lease(process, |lease, now_ms| lease.stalled(now_ms, stream));
        }
    }

    /// Releases output once the standby has all changes so far, or at once if the rule for that is removed.
    pub(super) fn hold(&mut self, process: usize, has_rule: bool, output: Output) {
        let sender = &mut self.replication(process).sender;
        if has_rule && sender.holds_from.is_some() && sender.acked < sender.round {
            sender.held.push_back((sender.round, output));
        } else {
            self.release(process, output);
        }
    }

    fn release_until(&mut self, process: usize, round: u64) {
        let held = &mut self.replication(process).sender.held;
        let count = held.partition_point(|it| it.0 <= round);
        for (_, output) in held.drain(..count).collect::<Vec<_>>() {
            self.release(process, output);
        }
    }

    pub(super) fn release(&mut self, process: usize, output: Output) {
        match output {
            Output::Reply(request, reply) => self.reply(process, &request, reply),
            Output::Imported(to, taken) => {
                self.send_data(process, to, Data::Imported(taken));
                self.pass_ambush(process);
            }
            Output::Settle(epoch) => self.settle(process, epoch),
        }
    }

    pub(super) fn take_data(&mut self, process: usize, from: usize, data: Data) {
        let now = self.now;
        let node = self.node(process);
        match (data, node.lease.duty()) {
            _ if node.sealed.is_some() => {}
            (Data::Round(number, round, state, position), Duty::Receive { stream, .. })
                if number == stream =>
            {
                if round > node.replication.received {
                    node.replication.received = round;
                    (node.store, node.copies, node.replication.held_slots) = *state;
                    node.replication.position = position;
                    self.log_change(process);
                }
                self.send_data(process, from, Data::Ack(stream, round));
            }
            (Data::Ack(number, round), Duty::Send { stream, .. }) if number == stream => {
                let sender = &mut node.replication.sender;
                if round > sender.acked {
                    (sender.acked, sender.progress_us) = (round, now);
                }
                if round >= *sender.holds_from.get_or_insert(sender.round) {
                    self.with_lease(process, |lease, now_ms| lease.caught_up(now_ms, stream));
                }
                self.release_until(process, round);
            }
            (
                Data::Import { taken, copies, admission, forbids_eviction },
                Duty::Serve | Duty::Send { .. },
            ) => {
                let is_replaced = node.lease.table().epoch < admission;
                let closed = node.lease.closed_to_imports();
                if is_replaced && self.config.pairs.addressed {
                    return;
                }
                if taken.iter().all(|(run, _)| {
                    closed.iter().all(|it| it.end <= run.start || run.end <= it.start)
                }) && self.make_room(process, &taken, forbids_eviction)
                {
                    if is_replaced {
                        // No table lets this process serve the keys, which their primary is about to remove.
                        self.needless.push((now, self.processes[from].host));
                    }
                    let incarnation = self.processes[process].incarnation;
                    self.trace(|| format!("{incarnation} imports {taken:?}"));
                    self.take_copies(
                        process,
                        copies.into_iter().map(|(key, it)| (key, it.0, it.1)).collect(),
                    );
                    self.journal(process);
                    self.hold(process, self.config.pairs.receipt, Output::Imported(from, taken));
                }
            }
            (Data::Imported(done), _) => {
                let handover = &mut node.replication.handover;
                handover.iter_mut().for_each(|(_, open, _)| open.retain(|run| !done.contains(run)));
                if let Some((taken, failed, _)) = handover.take_if(|(_, open, _)| open.is_empty()) {
                    self.end_handover(process, &taken, &failed);
                }
            }
            _ => {}
        }
    }

    /// Returns whether a node accepts the keys of further slots. If it is full, it evicts a key for them.
    fn make_room(&mut self, process: usize, taken: &Taken, forbids_eviction: bool) -> bool {
        let mut slots = self.node(process).lease.retained();
        taken.iter().for_each(|(run, _)| slots.insert(run.clone()));
        if self.config.room_slots.is_some_and(|room| slots.len() > room) {
            if forbids_eviction && self.config.refuse {
                return false;
            }
            self.node(process).store.pop_first();
        }
        true
    }

    /// Begins to hand over the slots that were taken from a node. Returns whether a handover is under way.
    pub(super) fn hand_over(&mut self, process: usize) -> bool {
        let deadline = self.now + HANDOVER_US;
        let node = self.node(process);
        if node.replication.handover.is_some() || node.leaving.is_empty() {
            return node.replication.handover.is_some();
        }
        let taken = std::mem::take(&mut node.leaving);
        node.replication.handover = Some((taken.clone(), taken.clone(), deadline));
        for run in taken {
            let table = self.node(process).lease.table();
            let next =
                table.slots.get(run.0.start).next.and_then(|it| Some(table.members.get(&it)?.id));
            let admission = next.map_or(0, |id| table.admission_of(id));

            next.into_iter().for_each(|id| self.reinstate_early(self.host(id)));
            if let Some(to) = next.and_then(|id| self.current[self.host(id)]) {
                let taken = vec![run];
                let copies = self.copies_of(process, &taken);
                let forbids_eviction = self.node(process).forbids_eviction;
                self.send_data(
                    process,
                    to,
                    Data::Import { taken, copies, admission, forbids_eviction },
                );
            }
        }
        self.pass_ambush(process);
        true
    }

    fn copies_of(&mut self, process: usize, taken: &Taken) -> Copies {
        let slots = self.slots.clone();
        let store = &self.node(process).store;
        let copy = |(key, slot): (usize, &u16)| {
            let (_, epoch) = taken.iter().find(|(run, _)| run.contains(slot))?;
            Some((key, (*epoch, store.get(&key).copied())))
        };
        slots.iter().enumerate().filter_map(copy).collect()
    }

    fn end_handover(&mut self, process: usize, taken: &Taken, failed: &Taken) {
        let (gone, kept) = (self.copies_of(process, taken), self.copies_of(process, failed));
        let (node, mut slots) = (self.node(process), SlotSet::default());
        failed.iter().for_each(|(run, _)| slots.insert(run.clone()));
        node.lease.handed_over(taken, &slots);
        node.store.retain(|key, _| !gone.contains_key(key));
        node.copies.extend(kept);
        self.journal(process);
        self.maybe_settle(process);
        self.pass_ambush(process);
    }
}
