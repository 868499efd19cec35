//! Determines what becomes of streams: they get in sync, are revoked, or end with a takeover.

use super::super::pairs::Stream;
use super::super::rules::STEP_MS;
use super::super::table::{Member, NodeId, Table};
use super::pairing::new_stream;
use super::plan::free;
use super::{Authority, Peer, Release, TableAuthority};

/// The next change of a stream.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    InSync,
    Revoke,
    /// The owner is lost.
    Promote,
    /// The two tables of a switchover.
    Halt,
    Swap,
}

impl<T: TableAuthority> Authority<T> {
    /// Proposes a table if streams have to change. Returns whether it has. Clients wait for most of these.
    pub(super) fn plan_streams(&mut self, now_ms: u64) -> bool {
        let table = self.decider.table();
        let changes = table.pairs().filter_map(|(number, owner, pair)| {
            let stream = pair.stream.as_ref()?;
            Some((self.change(now_ms, owner.id, stream)?, number, owner.clone(), stream.clone()))
        });
        let changes: Vec<_> = changes.collect();
        if changes.is_empty() {
            return false;
        }
        let mut next = Table { epoch: self.decider.next_epoch(), ..table.clone() };
        let mut lost = Vec::new();
        for (change, number, owner, stream) in changes {
            match change {
                Change::InSync => {
                    next.set_stream(number, Some(Stream { is_in_sync: true, ..stream }))
                }
                Change::Halt => {
                    next.set_stream(number, Some(Stream { is_switching: true, ..stream }))
                }
                Change::Revoke => {
                    self.note_revoked(now_ms, &stream);
                    next.set_stream(number, None);
                }
                Change::Promote | Change::Swap => {
                    self.promote(&mut next, number, &owner, &stream, change == Change::Swap);
                    lost.extend((change == Change::Promote).then_some(owner.id));
                }
            }
        }
        self.propose_table(next, Vec::new(), lost);
        true
    }

    fn change(&self, now_ms: u64, id: NodeId, stream: &Stream) -> Option<Change> {
        let standby = self.up(stream.standby.id, now_ms).filter(|peer| peer.report.is_some());
        let is_restarted = self.is_restarted(id);
        if is_restarted || self.is_lost(id, now_ms) {
            if !self.has_heir(id, now_ms) {
                return is_restarted.then_some(Change::Revoke);
            }
            let is_ended = self.is_ended(id, now_ms) || !self.rules.outlast;
            return (is_ended && standby.is_some()).then_some(Change::Promote);
        }
        // An owner that is down may need its standby soon.
        let owner = self.up(id, now_ms)?;
        let report = owner.report.as_ref()?;
        let is_leaving = standby.is_some_and(|peer| peer.heartbeat.leaving);
        if report.stalled == Some(stream.number) || is_leaving || self.is_void(stream, now_ms) {
            Some(Change::Revoke)
        } else if !stream.is_in_sync {
            let is_current = |number| number == stream.number || !self.rules.number;
            report.caught_up.is_some_and(is_current).then_some(Change::InSync)
        } else if stream.is_switching {
            let has_halted = self.is_in_charge(owner) || !self.rules.halt;
            if standby.is_some() { has_halted.then_some(Change::Swap) } else { None }
        } else {
            // Handovers end first: they would have to be repeated.
            let is_whole =
                || self.decider.table().slots.iter().all(|(_, slot)| slot.owner.is_some());
            (owner.yields(stream) && standby.is_some() && is_whole()).then_some(Change::Halt)
        }
    }

    fn promote(
        &self,
        next: &mut Table,
        number: u16,
        owner: &Member,
        stream: &Stream,
        is_planned: bool,
    ) {
        let Some(standby) = self.peers.get(&stream.standby.id) else { return };
        next.promote(number, standby.member(), is_planned);
        if let Some(former) = self.peers.get(&owner.id).filter(|_| is_planned) {
            let reverse = new_stream(next.epoch, standby, former);
            next.set_stream(number, Some(reverse));
        }
        for (node, is_standby) in [(owner, true), (&stream.standby, false)] {
            let flag = self.peers.get(&node.id).and_then(Peer::has_standby_flag);
            next.keep_role(node, (flag != Some(is_standby)).then_some(is_standby));
        }
    }

    /// Returns whether the table names an earlier process of an owner in its stream. The new one gets no lease then.
    pub(super) fn is_restarted(&self, id: NodeId) -> bool {
        let stream = self.decider.table().stream_from(id).filter(|_| self.rules.reborn);
        stream.is_some_and(|it| {
            self.peers.get(&id).is_some_and(|peer| peer.is_not(it.owner_incarnation))
        })
    }

    /// Returns whether the process that received a stream is lost.
    fn is_void(&self, stream: &Stream, now_ms: u64) -> bool {
        let peer = self.peers.get(&stream.standby.id);
        self.is_lost(stream.standby.id, now_ms)
            || peer.is_some_and(|peer| peer.is_not(stream.standby_incarnation))
    }

    /// Returns whether a member's standby can take over, now or when it is heard again.
    pub(super) fn has_heir(&self, id: NodeId, now_ms: u64) -> bool {
        let stream = self.decider.table().stream_from(id);
        stream.is_some_and(|it| (it.is_in_sync || !self.rules.sync) && !self.is_void(it, now_ms))
    }

    /// Returns whether the last heartbeat of a member tells what it has done with the slots of its number.
    pub(super) fn is_in_charge(&self, peer: &Peer) -> bool {
        let id = peer.heartbeat.id;
        let since = self.decider.table().pair_of(id).map_or(0, |pair| pair.since);
        peer.report.is_some() && peer.heartbeat.epoch >= since && !self.is_restarted(id)
    }

    /// Returns what slots between two owners wait for: any member that is not in charge yet may have their keys.
    pub(super) fn awaited(&self, lost: &[NodeId]) -> Vec<Release> {
        let (table, mut releases) = (self.decider.table(), self.releases.clone());
        if !table.has_pairs() || !self.rules.inherit {
            return releases;
        }
        for &Member { id: from, .. } in table.members.values().filter(|it| !lost.contains(&it.id)) {
            if !self.peers.get(&from).is_some_and(|peer| self.is_in_charge(peer)) {
                let unowned = table.slots.iter().filter(|(_, slot)| slot.owner.is_none());
                releases.extend(unowned.map(|(slots, slot)| Release {
                    slots,
                    from,
                    epoch: slot.since,
                }));
            }
        }
        releases
    }

    /// Proposes to give slots back whose handover has failed. Returns whether there are any.
    pub(super) fn give_back(&mut self, now_ms: u64, awaited: &[Release], lost: &[NodeId]) -> bool {
        let (table, mut next) = (self.decider.table(), None);
        for (&number, member) in table.members.iter().filter(|(_, it)| !lost.contains(&it.id)) {
            let report = self.peers.get(&member.id).and_then(|peer| peer.report.as_ref());
            let Some(report) = report.filter(|it| self.rules.back && !it.kept.is_empty()) else {
                continue;
            };
            for run in free(table, awaited) {
                let since = table.slots.get(run.start).since;
                let kept = report.kept.iter().filter(|(_, epoch)| *epoch == since);
                let kept = kept.map(|(kept, _)| kept.start.max(run.start)..kept.end.min(run.end));
                for slots in kept.filter(|slots| !slots.is_empty()) {
                    let new = || Table { epoch: self.decider.next_epoch(), ..table.clone() };
                    next.get_or_insert_with(new).set_owner(slots, Some(number));
                }
            }
        }
        let Some(next) = next else { return false };
        // Their keys have to be copied anew.
        (self.step_ms, self.moves.since_ms) = (now_ms + STEP_MS, now_ms);
        self.propose_table(next, Vec::new(), Vec::new());
        true
    }

    /// Lets the nodes that the newest table has promoted take the place of their owners in moves.
    pub(super) fn follow_takeovers(&mut self, now_ms: u64) {
        let table = self.decider.table();
        for (_, heir, pair) in table.pairs() {
            if let Some(takeover) = pair.takeovers.last().filter(|it| it.epoch == table.epoch) {
                self.releases.retain(|release| release.from != takeover.from);
                self.moves.redirect(takeover.from, heir.id);
                self.moves.since_ms = now_ms;
            }
        }
    }
}

/// Returns the nodes of the streams that differ between two tables.
pub(super) fn concerned(last: &Table, next: &Table) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for (one, other) in [(last, next), (next, last)] {
        let changed = one.streams().filter(|&(owner, it)| other.stream_from(owner.id) != Some(it));
        nodes.extend(changed.flat_map(|(owner, stream)| [owner.id, stream.standby.id]));
    }
    nodes
}
