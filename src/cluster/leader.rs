//! The leader: receives all heartbeats, answers them with leases, and decides when the table changes.
//!
//! Its decisions rest on one number per node, [`Peer::lease_end_ms`]: until then, the node may serve any slot that a
//! table has assigned to it so far, except those that it has confirmed to have given up.

mod admissions;
mod copies;
mod departures;
mod detours;
mod file;
mod grants;
mod group;
mod joins;
pub(super) mod matching;
mod moves;
mod pairing;
mod patience;
mod pause;
mod peer;
mod plan;
mod recoveries;
mod spread;
mod status;
mod stop;
mod succession;
mod takeovers;
#[cfg(test)]
mod tests;
mod ticks;

pub(crate) use file::{Controller, Decision, FileController};
pub(crate) use group::{Decider, GroupController};
pub(crate) use peer::Peer;

use super::failover::pairs::Report;
use super::migration::transfers::Transfers;
use super::ports::Ports;
use super::protocol::message::{Grant, Heartbeat, Role};
use super::rules::{
    FORGET_MS, PEERS_MAX, REST_MS, RETRY_MAX_MS, RETRY_MIN_MS, RETURN_MS, Rules, SILENT_MS,
    STEP_MS, TICK_MS,
};
use super::table::{ClusterId, Epoch, Member, NodeId, Table};
use crate::config::Recovery;
use crate::slot::SlotSet;
use moves::Moves;
use pause::Pause;
use plan::{Plan, Release, Situation, plan};
use std::collections::BTreeMap;

/// An action for the driver of the leader.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Answer a member's heartbeat.
    Grant(NodeId, Grant),
    /// Tell a member that there is something new.
    News(NodeId, Epoch),
    /// Report that the leader has stopped: this member knows a table of this epoch, and the file does not.
    Refuse(NodeId, Epoch),
    /// Report that this process was paused for this many milliseconds.
    Paused(u64),
}

/// Senders of unanswered heartbeats, each with the incarnation and the number of the heartbeat.
type Waiting = BTreeMap<NodeId, (u64, u64)>;

/// The state of the leader. All times are by its own clock.
pub(crate) struct Leader<T> {
    decider: T,
    rules: Rules,
    step_slots: u16,
    peers: BTreeMap<NodeId, Peer>,
    /// The table being decided: the slots that primaries have to give up for it, and the lost members that it removes.
    proposal: Option<(Vec<Release>, Vec<NodeId>)>,
    /// The nodes whose streams it changes.
    concerned: Vec<NodeId>,
    releases: Vec<Release>,
    /// The planned next primaries of slots that still have a primary.
    moves: Moves,
    /// Heartbeats to answer after the next confirmation of leadership, and those that wait for the current one.
    waiting: Waiting,
    confirming: Option<(u64, Waiting)>,
    /// When the next confirmation may begin if nothing changes.
    confirm_ms: u64,
    /// The epoch of the table at the start. A member with an older table gets the whole table instead of the changes,
    /// as its own may predate a restored file.
    first: Epoch,
    /// Before this time, the table changes only to give slots that nobody has, and to remove members that leave without
    /// any.
    begin_ms: u64,
    /// No lease is granted before this time, and the table does not change at all.
    lease_from_ms: u64,
    has_begun: bool,
    pause: Pause,
    step_ms: u64,
    /// When a member first reported further copied slots since the last step.
    copied_ms: Option<u64>,
    /// After a failed decision, the time of the next attempt, and the pause after another failure.
    retry_ms: u64,
    retry_pause_ms: u64,
    /// The number of nodes that the first table waits for.
    expected: usize,
    down: Vec<NodeId>,
    refused: Option<(NodeId, Epoch)>,
    /// Whether nodes that want to join can be reached. `None`: not checked.
    ports: Option<Ports>,
    patience: patience::Patience,
    recovery: Recovery,
    pairing: pairing::Pairing,
    /// See [`Leader::shrink`].
    retiring: Option<NodeId>,
    stop: Option<stop::Stop>,
    actions: Vec<Action>,
}

impl<T: Controller> Leader<T> {
    /// Creates the leader of a process that has just started or been elected. At most `step_slots` slots of live
    /// members move per [`STEP_MS`].
    pub(crate) fn new(decider: T, step_slots: u16, now_ms: u64) -> Self {
        Self::with_rules(decider, step_slots, now_ms, Rules::ALL)
    }

    /// Creates the leader of a new cluster. Its key has just been generated, so there are no earlier leases to wait
    /// for.
    pub(crate) fn of_new_cluster(decider: T, step_slots: u16, now_ms: u64) -> Self {
        let mut leader = Self::new(decider, step_slots, now_ms);
        (leader.begin_ms, leader.lease_from_ms) = (0, 0);
        leader.peers.values_mut().for_each(|peer| peer.lease_end_ms = 0);
        leader
    }

    pub(super) fn with_rules(decider: T, step_slots: u16, now_ms: u64, rules: Rules) -> Self {
        let begin_ms = if rules.restart { now_ms + RETURN_MS } else { 0 };
        // From then on, members have the usual time to send a heartbeat. Without the rule, they have a few ticks from
        // now.
        let heard_ms =
            if rules.restart { begin_ms } else { now_ms.saturating_sub(SILENT_MS - 4 * TICK_MS) };
        let peer = |member: &Member| {
            let heartbeat = Heartbeat {
                id: member.id,
                incarnation: 0,
                beat: 0,
                role: Role::Node,
                address: member.address.clone(),
                capacity: member.capacity,
                sent_ms: 0,
                epoch: 0,
                seen: 0,
                sweeping: false,
                leaving: false,
                lease_ms: 0,
                copied: None,
                voter: None,
            };
            let mut peer = Peer::new(heartbeat, heard_ms, begin_ms);
            peer.heard_ms = now_ms;
            (member.id, peer)
        };
        let standbys = decider.table().streams().map(|(_, stream)| &stream.standby);
        let peers = decider.table().members.values().chain(standbys).map(peer).collect();
        let moves = Moves::begun(decider.table());
        let mut leader = Leader {
            first: decider.table().epoch,
            decider,
            rules,
            step_slots,
            peers,
            proposal: None,
            concerned: Vec::new(),
            releases: Vec::new(),
            moves,
            waiting: Waiting::new(),
            confirming: None,
            confirm_ms: 0,
            begin_ms,
            lease_from_ms: begin_ms,
            has_begun: false,
            pause: Pause::new(now_ms, begin_ms),
            step_ms: 0,
            copied_ms: None,
            retry_ms: 0,
            retry_pause_ms: RETRY_MIN_MS,
            expected: 0,
            down: Vec::new(),
            refused: None,
            ports: None,
            patience: patience::Patience::default(),
            recovery: Recovery::default(),
            pairing: pairing::Pairing::default(),
            retiring: None,
            stop: None,
            actions: Vec::new(),
        };
        leader.releases = leader.unconfirmed_gifts();
        leader
    }

    /// Delays the first table of a cluster until this many nodes are there, and no longer.
    pub(crate) fn expect(&mut self, nodes: usize) {
        self.expected = nodes;
    }

    /// Returns the controller. The caller must call [`Leader::tick`] after changing its state.
    pub(crate) fn decider(&mut self) -> &mut T {
        &mut self.decider
    }

    /// Returns the cluster for which it decides. `None` before the first table, and in clusters that an
    /// earlier release has founded.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.decider.table().cluster
    }

    /// Returns all known members.
    pub(crate) fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// Returns the number of slots that were taken from their primaries, which have not given them up yet.
    pub(crate) fn releasing(&self) -> usize {
        // After a start, several members may have to give up the same slots.
        let mut slots = SlotSet::default();
        self.releases.iter().for_each(|release| slots.insert(release.slots.clone()));
        slots.len()
    }

    /// Returns the member that knows a table unknown to this leader, and the epoch. The leader has then stopped
    /// granting and deciding, because its file is not the cluster's. An operator has to restore the file, or to restart
    /// all nodes, empty, before the leader.
    pub(crate) fn refused(&self) -> Option<(NodeId, Epoch)> {
        self.refused
    }

    /// Returns whether it has a table that is the cluster's, or was until it refused to go on. If it has granted leases
    /// by this table, its file was up to date, so the unknown table is that of another leader.
    pub(crate) fn has_valid_table(&self) -> bool {
        let (table, from_ms) = (self.decider.table(), self.lease_from_ms);
        // Leases of earlier processes have ended by then.
        let has_granted = |member: &Member| {
            self.peers.get(&member.id).is_some_and(|peer| peer.lease_end_ms > from_ms)
        };
        let is_valid = self.refused.is_none() || table.members.values().any(has_granted);
        table.epoch > 0 && is_valid
    }

    /// Returns the time from which leases are granted.
    pub(crate) fn lease_from_ms(&self) -> u64 {
        self.lease_from_ms
    }

    /// Stops granting and deciding, because another leader has been active for longer.
    pub(crate) fn step_down(&mut self, other: NodeId) {
        self.refused.get_or_insert((other, self.decider.table().epoch));
    }

    /// Must be called at [`Leader::next_tick_ms`], or more often.
    pub(crate) fn tick(&mut self, now_ms: u64) -> Vec<Action> {
        self.catch_up(now_ms);
        if !self.has_begun && now_ms >= self.lease_from_ms && self.refused.is_none() {
            self.has_begun = true;
            self.news_to(|_| true);
        }
        let table = self.decider.table();
        let is_old = |peer: &Peer| now_ms.saturating_sub(peer.quiet_from_ms) >= FORGET_MS;
        let is_named = |id| table.number(id).is_some() || table.stream_to(id).is_some();
        self.peers.retain(|&id, peer| !is_old(peer) || is_named(id));
        self.run(now_ms, true)
    }

    /// Handles a closed connection. The member counts as down, but may serve until its lease ends.
    pub(crate) fn closed(&mut self, now_ms: u64, id: NodeId) -> Vec<Action> {
        self.catch_up(now_ms);
        let has_left = self.has_left(id, now_ms);
        if has_left && self.releases.iter().all(|release| release.from != id) {
            // It has left, after giving up all slots.
            self.peers.remove(&id);
        } else if let Some(peer) = self.peers.get_mut(&id) {
            peer.is_gone = self.pause.is_over(now_ms);
            if std::mem::take(&mut peer.is_connected) {
                peer.absence.is_sudden = peer.is_gone && !peer.is_silent(now_ms);
                peer.absence.closed_ms = now_ms;
            }
        }
        self.run(now_ms, true)
    }

    /// Returns the address of another process that has the sender's id and may still be running. Then the heartbeat
    /// must not be handled.
    pub(crate) fn id_holder(&mut self, now_ms: u64, heartbeat: &Heartbeat) -> Option<String> {
        self.catch_up(now_ms);
        let peer = self.peers.get(&heartbeat.id)?;
        let member = self.decider.table().member(heartbeat.id);
        peer.excludes(now_ms, heartbeat, member).then(|| peer.heartbeat.address.clone())
    }

    /// Records what a node says about its transfers with its next heartbeat.
    pub(crate) fn set_transfers(&mut self, id: NodeId, transfers: Transfers) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.transfers = transfers;
        }
    }

    /// Handles a heartbeat, and the report that came with it.
    pub(crate) fn heard(
        &mut self,
        now_ms: u64,
        heartbeat: Heartbeat,
        report: Report,
    ) -> Vec<Action> {
        self.catch_up(now_ms);
        let newest = heartbeat.epoch.max(heartbeat.seen);
        let known = [heartbeat.epoch, heartbeat.seen].map(|epoch| self.decider.knows(epoch));
        if self.rules.refuse && known.contains(&false) && self.refused.is_none() {
            self.refused = Some((heartbeat.id, newest));
            self.actions.push(Action::Refuse(heartbeat.id, newest));
        }
        let (id, number) = (heartbeat.id, (heartbeat.incarnation, heartbeat.beat));
        // Most heartbeats contain nothing new.
        let was_down = self.peers.get(&id).is_none_or(|peer| peer.is_down(now_ms));
        let copied = |heartbeat: &Heartbeat| heartbeat.copied.as_ref().map_or(0, |it| it.count());
        let before = self.peers.get(&id).map_or(0, |peer| copied(&peer.heartbeat));
        let has_copied = copied(&heartbeat) > before;
        if has_copied {
            self.copied_ms.get_or_insert(now_ms);
        }
        let is_news = |peer: &Peer| {
            peer.heartbeat.epoch != heartbeat.epoch || peer.report.as_ref() != Some(&report)
        };
        let is_news = self.peers.get(&id).is_some_and(is_news);
        let check_ms =
            was_down || is_news || has_copied || heartbeat.leaving || !self.releases.is_empty();
        if self.refused.is_none() && self.record_heartbeat(now_ms, heartbeat) {
            self.waiting.insert(id, number);
            let absence = self.patience.heard(now_ms, report.leaves_file());
            self.peers
                .entry(id)
                .and_modify(|peer| (peer.report, peer.absence) = (Some(report), absence));
        }
        self.run(now_ms, check_ms)
    }

    /// Records a heartbeat. Returns whether to answer it.
    fn record_heartbeat(&mut self, now_ms: u64, heartbeat: Heartbeat) -> bool {
        let count = self.peers.len();
        let Some(peer) = self.peers.get_mut(&heartbeat.id) else {
            if count < PEERS_MAX {
                self.peers.insert(heartbeat.id, Peer::new(heartbeat, now_ms, 0));
            }
            return count < PEERS_MAX;
        };
        if peer.excludes(now_ms, &heartbeat, self.decider.table().member(heartbeat.id)) {
            return false;
        }
        let last = &peer.heartbeat;
        let process = (heartbeat.incarnation, &heartbeat.address);
        if process != (last.incarnation, &last.address) {
            if self.rules.incarnation {
                // It has a table, so it has had a lease in this incarnation, and that of the previous one has expired.
                let is_sure = last.incarnation == 0 && heartbeat.epoch > 0;
                peer.grant_from_ms = if is_sure { 0 } else { peer.lease_end_ms };
            }
        } else if heartbeat.beat <= last.beat {
            return false;
        }
        let is_changed = (&heartbeat.address, heartbeat.capacity) != (&last.address, last.capacity);
        if is_changed || peer.is_down(now_ms) {
            peer.changed_ms = now_ms;
        }
        if heartbeat.incarnation != last.incarnation || peer.is_down(now_ms) {
            peer.returned_ms = Some(now_ms);
        }
        if heartbeat.copied != last.copied {
            peer.copied_ms = now_ms;
        }
        peer.record_heartbeat(now_ms, heartbeat);
        true
    }

    /// Does whatever is due. `check_ms` says whether to check if the table has to change.
    fn run(&mut self, now_ms: u64, mut check_ms: bool) -> Vec<Action> {
        if self.refused.is_some() {
            self.waiting.clear();
            return std::mem::take(&mut self.actions);
        }
        loop {
            if std::mem::take(&mut check_ms) {
                self.mark_down(now_ms);
                self.propose(now_ms);
            }
            self.confirm(now_ms);
            match self.decider.watch() {
                Some(Decision::Decided) => {
                    self.retry_pause_ms = RETRY_MIN_MS;
                    self.follow_takeovers(now_ms);
                    self.decided();
                    check_ms = true;
                }
                Some(Decision::Dropped) => {
                    self.proposal = None;
                    self.retry_ms = now_ms + self.retry_pause_ms;
                    self.retry_pause_ms = (2 * self.retry_pause_ms).min(RETRY_MAX_MS);
                }
                Some(Decision::Confirmed(number)) => self.confirmed(now_ms, number),
                None => return std::mem::take(&mut self.actions),
            }
        }
    }

    /// Returns a member that has been heard, and is up.
    fn up(&self, id: NodeId, now_ms: u64) -> Option<&Peer> {
        self.peers.get(&id).filter(|peer| peer.was_heard() && !peer.is_down(now_ms))
    }

    /// Returns whether a node's lease has certainly expired.
    fn is_ended(&self, id: NodeId, now_ms: u64) -> bool {
        !self.rules.wait || self.peers.get(&id).is_none_or(|peer| now_ms >= peer.lease_end_ms)
    }

    /// Returns whether the last primary has given slots up, or is no member any more. The end of its lease does not
    /// suffice, as it may still have to hand over their keys.
    fn is_over(&self, release: &Release) -> bool {
        self.peers.get(&release.from).is_none_or(|peer| peer.heartbeat.epoch >= release.epoch)
            || self.decider.table().number(release.from).is_none()
    }

    /// Proposes the next table if a change is needed.
    fn propose(&mut self, now_ms: u64) {
        // Leases of the previous leader may still hold.
        let is_new = now_ms < self.begin_ms;
        let is_early = now_ms < self.retry_ms.max(self.lease_from_ms);
        if self.proposal.is_some() || is_early {
            return;
        }
        if self.decider.table().needs_conversion() {
            // The table does not say who may still serve the slots between two primaries.
            if !is_new {
                let next = self.decider.table().converted(self.decider.next_epoch());
                self.propose_table(next, Vec::new(), Vec::new());
            }
            return;
        }
        if self.is_sealing()
            || self.plan_streams(now_ms)
            || self.plan_admissions(now_ms)
            || self.plan_recoveries(now_ms)
            || !self.knows_members(now_ms)
        {
            return;
        }
        let mut releases = std::mem::take(&mut self.releases);
        releases.retain(|release| !self.is_over(release));
        self.releases = releases;
        let table = self.decider.table();
        let members = table.members.values().map(|member| member.id);
        let lost: Vec<NodeId> =
            members.filter(|&id| !is_new && self.is_given_up(id, now_ms)).collect();
        let awaited = self.awaited(&lost);
        if self.give_back(now_ms, &awaited, &lost) {
            return;
        }
        let leaving = self.leaving(now_ms);
        let absent = self.absent(now_ms);
        self.plan_moves(now_ms, &leaving, &absent);
        let table = self.decider.table();
        let unready = self.unready(now_ms, &absent);
        let is_copied = |slot: u16, from: NodeId| {
            let peer = self.peers.get(&from).filter(|_| self.rules.copies);
            let can_receive = self.moves.next_primary(slot).is_none_or(|to| !unready.contains(&to));
            // Its standby must know that it has held the slot. And a switchover goes first.
            let has_served = |peer: &Peer| {
                let slot = table.served(table.slots.get(slot));
                slot.primary.is_some() && peer.heartbeat.epoch >= slot.since
            };
            peer.is_none_or(|peer| {
                can_receive
                    && !absent.contains(&from)
                    && self.moves.is_copied(slot, peer, now_ms)
                    && has_served(peer)
            })
        };
        // Clients wait in each step, so members that finish copying at about the same time lose their slots together.
        let is_joint = self.copied_ms.is_none_or(|since| now_ms >= since + STEP_MS)
            || !self.moves.is_copying(table, is_copied);
        // A step waits for the handovers of the last step. If it waited for suspended ones too, one absent member would
        // keep all others from joining and leaving.
        let suspended = table.suspended_slots(&self.down);
        let is_handing_over = awaited.iter().any(|release| !suspended.has(release.slots.start));
        let may_step = !is_new && is_joint && now_ms >= self.step_ms && !is_handing_over;
        let may_step = may_step && (leaving.is_empty() || !self.expects_node(now_ms));
        let situation = Situation {
            table,
            epoch: self.decider.next_epoch(),
            lost: &lost,
            leaving: &leaving,
            absent: &absent,
            joining: if is_new { Vec::new() } else { self.joining(now_ms, &leaving) },
            releases: &awaited,
            step: if may_step { self.step_slots } else { 0 },
            moves: &self.moves,
            is_copied: &is_copied,
        };
        let Some(Plan { mut table, releases, gives }) = plan(situation) else {
            if !is_new && let Some(next) = self.paired(now_ms) {
                self.propose_table(next, Vec::new(), Vec::new());
            }
            return;
        };
        if !releases.is_empty() {
            (self.step_ms, self.copied_ms) = (now_ms + STEP_MS, None);
        } else if gives {
            self.step_ms = self.step_ms.max(now_ms + REST_MS);
        }
        self.record_losses(&lost, &mut table);
        self.propose_table(table, releases, lost);
    }

    /// Returns the members that can neither give nor take slots now, but keep theirs.
    fn absent(&self, now_ms: u64) -> Vec<NodeId> {
        let members = self.decider.table().members.values().map(|member| member.id);
        members.filter(|&id| !self.is_present(id, now_ms)).collect()
    }

    /// Returns the members that cannot be handed slots now.
    fn unready(&self, now_ms: u64, absent: &[NodeId]) -> Vec<NodeId> {
        let table = self.decider.table();
        let is_ready = |peer: &Peer| {
            // Without its tenure, it could not save the keys.
            peer.can_receive(now_ms) && self.is_in_charge(peer)
        };
        let is_unready =
            |id: &NodeId| absent.contains(id) || self.peers.get(id).is_some_and(|it| !is_ready(it));
        table.members.values().map(|member| member.id).filter(is_unready).collect()
    }

    /// Returns a copy of the table, with the next epoch.
    fn next_table(&self) -> Table {
        Table { epoch: self.decider.next_epoch(), ..self.decider.table().clone() }
    }

    fn propose_table(&mut self, mut next: Table, releases: Vec<Release>, lost: Vec<NodeId>) {
        next.forget_offers(self.decider.table());
        self.complete(&mut next);
        self.concerned = takeovers::concerned(self.decider.table(), &next);
        if self.decider.submit(self.decider.table().epoch, next).is_ok() {
            self.proposal = Some((releases, lost));
        }
    }

    /// Plans where slots will go, and informs their primaries of changes, so that they copy the keys first.
    fn plan_moves(&mut self, now_ms: u64, leaving: &[NodeId], absent: &[NodeId]) {
        let table = self.decider.table();
        let moves = match self.does_any_stay(now_ms) {
            true => detours::replan(&self.moves, table, (leaving, absent), &self.peers),
            false => Moves::begun(table),
        };
        let concerned = moves.changed(&self.moves, table);
        self.moves = moves;
        if self.moves.is_empty() {
            // The slots that were copied may stay.
            self.copied_ms = None;
        }
        if !concerned.is_empty() {
            self.moves.since_ms = now_ms;
            self.news_to(|peer| concerned.contains(&peer.heartbeat.id));
        }
    }

    /// Handles a decided table: informs the members that gain or lose slots, and all coordinators.
    fn decided(&mut self) {
        let Some((releases, _)) = self.proposal.take() else { return };
        self.retiring = self.retiring();
        let table = self.decider.table();
        let changed = table.slots.iter().filter(|(_, slot)| slot.since == table.epoch);
        let primaries = changed.filter_map(|(_, slot)| Some(table.members.get(&slot.primary?)?.id));
        let mut concerned = std::mem::take(&mut self.concerned);
        concerned.extend(primaries.chain(releases.iter().map(|release| release.from)));
        // All nodes redirect clients, and some may be copying keys to the former primary.
        let is_takeover = table.pairs().any(|(_, _, pair)| pair.since == table.epoch);
        self.releases.extend(releases);
        self.news_to(|peer| {
            let Heartbeat { id, role, leaving, .. } = peer.heartbeat;
            role == Role::Coordinator || leaving || is_takeover || concerned.contains(&id)
        });
    }

    fn news_to(&mut self, is_concerned: impl Fn(&Peer) -> bool) {
        let epoch = self.decider.table().epoch;
        let concerned = self.peers.values().filter(|peer| peer.is_connected && is_concerned(peer));
        self.actions.extend(concerned.map(|peer| Action::News(peer.heartbeat.id, epoch)));
    }

    /// Informs coordinators when the set of unavailable members changes.
    fn mark_down(&mut self, now_ms: u64) {
        let table = self.decider.table();
        let mut down = self.absent(now_ms);
        // Requests would wait for their takeover.
        let heirs = table.streams().filter(|(primary, it)| {
            down.contains(&primary.id) && !self.may_soon_take_over(it, now_ms)
        });
        down.extend(heirs.map(|(_, stream)| stream.standby.id).collect::<Vec<_>>());
        if down != self.down {
            self.down = down;
            self.news_to(|peer| peer.heartbeat.role == Role::Coordinator);
        }
    }
}
