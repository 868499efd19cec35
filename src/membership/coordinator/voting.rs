//! The part of a coordinator that belongs to the Raft group: founds the group, takes over after an election, and
//! replaces voters.

use super::super::metadata::roll::EXPIRED_MS;
use super::super::narration::Narrator;
use super::super::wire::{Answer, Frame, Origin, Request};
use super::Driver;
use super::editing::Editor;
use super::leader::LeaderState;
use crate::cluster::spreading::better_voters;
use crate::cluster::{
    Candidate, Controller, Decider, GroupController, GroupStatus, IDLE_TICK_MS, Leader, NodeId,
    RaftMember, SILENT_MS, STEP_SLOTS, Table, VOTERS, VoterId, VoterOrder, VoterStatus,
    VotersChange, keep_votes, next_change, now_ms, outage,
};
use crate::config::Setting;
use crate::membership::network::connections::{Channel, Connections};
use crate::membership::raft::{Event, Group, Leadership, VoterAddress};

/// Interval between checks of the voters.
const CHECK_INTERVAL_MS: u64 = IDLE_TICK_MS;
/// Pause after a group could not be founded, for instance because the disk is full.
const FOUND_AGAIN_MS: u64 = 10_000;
/// A single voter that has started less than this time ago waits for older leases to expire, like a voter with a file.
const STARTING_MS: u64 = 5000;
/// A voter is replaced after this many times `cluster-node-timeout`: by default two minutes, which a reboot takes.
const DEAD_AFTER_TIMEOUTS: u64 = 8;
/// If another group decides for this long, that is reported.
const OTHERS_MS: u64 = 3000;

/// Returns the next event of the group.
pub(super) async fn next(group: &mut Option<Group>) -> Event {
    match group {
        Some(group) => group.next().await,
        None => std::future::pending().await,
    }
}

impl<N: Connections> Driver<N> {
    /// Returns whether it belongs to a group.
    pub(super) fn is_in_group(&self) -> bool {
        self.own_group() != 0
    }

    /// Returns the group that it belongs to; 0 for none.
    pub(super) fn own_group(&self) -> u64 {
        let is_only_voter = self.decides.as_ref().is_some_and(|decides| decides.is_only_voter);
        self.group.as_ref().filter(|_| !is_only_voter).map_or(0, |group| group.voter().group)
    }

    /// Reports if another group decides than the one whose log is in the data directory: this coordinator can never
    /// vote in it.
    pub(super) fn check_origin(&mut self, now: u64, origin: &Origin) {
        let own = self.own_group();
        if own == 0 || origin.group == own {
            self.others_decide = None;
            self.excluded_ms = origin.excludes(self.cluster.id).then_some(now);
            return self.let_elect(now);
        }
        let (since_ms, is_logged) = self.others_decide.get_or_insert((now, false));
        // A leader that has just founded a group may have sent this grant before.
        if *is_logged || now < *since_ms + OTHERS_MS {
            return;
        }
        *is_logged = true;
        let leader = &origin.address;
        if self.led.is_some() {
            tracing::error!(
                leader,
                "two groups of coordinators decide in this cluster: stop the coordinators of one of them, and start them again \
                 with an empty --data-dir (`larder server`: a new --dir)"
            );
        } else {
            tracing::error!(
                leader,
                "the Raft log in the data directory belongs to another group of coordinators than the one that decides: this coordinator \
                 follows, but never votes. To change that, start it again with an empty --data-dir (`larder server`: a new --dir)"
            );
        }
    }

    /// Keeps this coordinator from starting elections while the leader says that it is not a voter. The log of a former
    /// voter does not always say so. Its elections fail, but raise its term, and then the leader would lose its
    /// leadership when it adds this coordinator again.
    fn let_elect(&self, now: u64) {
        if let Some(group) = &self.group {
            group.let_elect(self.excluded_ms.is_none_or(|at_ms| now >= at_ms + SILENT_MS));
        }
    }

    /// Passes the request of another voter to the group.
    pub(super) fn asked(&mut self, id: NodeId, frame: Frame, channel: Channel) {
        let is_only_voter = self.decides.as_ref().is_some_and(|decides| decides.is_only_voter);
        let is_outdated = self.is_outdated(id);
        match &mut self.group {
            Some(group) if !is_only_voter && !is_outdated => group.asked(id, frame, channel),
            _ => self.network.answer(channel, Answer::Noted),
        }
    }

    pub(super) fn take_group_event(&mut self, event: Event) {
        match event {
            // A release that lacks the feature level could drop parts of the metadata from its log.
            Event::Ask(member, frame)
                if self.network.reaches(member) && !self.is_outdated(member) =>
            {
                self.network.ask(member, Request::Group(frame));
            }
            Event::Ask(_, frame) => {
                if let Some(group) = &mut self.group {
                    group.answered(frame.number, None);
                }
            }
            Event::Answer(channel, answer) => self.network.answer(channel, answer),
            Event::Leads(leadership, Some(table)) => self.take_over(leadership, &table),
            // The next check notices a new leadership.
            Event::Leads(leadership, None) => self.led = self.led.filter(|&led| led != leadership),
            Event::Confirmed(leadership, number, is_sure) => {
                self.decided(leadership, |tables| tables.confirmed(number, is_sure));
            }
            Event::Written(leadership, is_decided) => {
                self.decided(leadership, |tables| tables.written(is_decided));
            }
            Event::Patched(leadership, is_decided) => {
                if self
                    .decides
                    .as_ref()
                    .is_some_and(|decides| decides.leadership == Some(leadership))
                {
                    self.edit_stored(if is_decided {
                        Ok(())
                    } else {
                        Err("the leader has changed".to_owned())
                    });
                }
            }
            Event::Changed => {
                self.check_leader();
                self.announce_voters();
            }
        }
    }

    /// Has all coordinators fetch the status when the Raft group has changed. Otherwise, if this leader died before their
    /// next heartbeats, they would count the wrong voters and give up on the election. And a new voter would still act as
    /// an observer (`network/pacing.rs`), whose knowledge of the nodes is too old for a leader.
    fn announce_voters(&mut self) {
        let Some(decides) = &mut self.decides else { return };
        let Some(members) = self.group.as_ref().and_then(Group::raft_members) else { return };
        let voters = members.iter().map(|it| (it.id, it.is_voter)).collect();
        if std::mem::replace(&mut decides.announced_voters, voters) != decides.announced_voters {
            let epoch = self.follower.table().epoch;
            for id in self.network.coordinators() {
                self.network.ask(id, Request::News(epoch));
            }
            self.publish();
        }
    }

    /// Returns whether the leader's last status has another Raft group than the published view.
    pub(super) fn has_unpublished_voters(&self) -> bool {
        let Some((received, _)) = self.status.as_ref().filter(|_| self.decides.is_none()) else {
            return false;
        };
        let view = self.cluster.view();
        let published = view.status.as_ref().and_then(|status| status.group.as_ref());
        let [received, published] = [received.group.as_ref(), published].map(|group| {
            group.into_iter().flat_map(|it| &it.voters).map(|it| (it.member, it.is_voter))
        });
        received.ne(published)
    }

    /// Handles a result that this leader has requested.
    fn decided(&mut self, leadership: Leadership, note: impl FnOnce(&mut GroupController)) {
        let decides =
            self.decides.as_mut().filter(|decides| decides.leadership == Some(leadership));
        let Some(decides) = decides else { return };
        if let Decider::Group(tables) = decides.leader.decider() {
            note(tables);
        }
        let actions = decides.leader.tick(now_ms());
        self.act(actions);
    }

    /// Checks whether this coordinator is the leader.
    fn check_leader(&mut self) {
        let Some(group) = &self.group else { return };
        let leading = group.leading();
        if leading == self.led {
            return;
        }
        self.led = leading;
        if let Some(leadership) = leading {
            group.lead(leadership);
        }
        if self.decides.as_ref().is_some_and(|decides| decides.leadership.is_some()) {
            tracing::info!("this coordinator is not the leader any more");
            self.step_down();
        }
    }

    /// Stops deciding. The members send their next heartbeats to the new leader.
    pub(super) fn step_down(&mut self) {
        // Operators see the last status until the next leader sends one. If the log has failed, the voters cannot be
        // determined any more.
        let view = self.cluster.view();
        self.status = view.status.clone().map(|mut status| {
            let voters = status.group.iter_mut().flat_map(|group| &mut group.voters);
            voters.for_each(|voter| voter.is_leader = false);
            status.members.iter_mut().for_each(|member| member.is_leader = false);
            (status, view.at_ms)
        });
        // Operators tell the next leader what they want.
        self.pending_orders = Default::default();
        // The next leader connects to the nodes that want to join.
        self.cluster.ports.send_if_modified(|ports| {
            ports.as_mut().is_some_and(|ports| ports.set_nodes(Vec::new()))
        });
        if let Some(decides) = self.decides.take() {
            for channel in decides.channels.into_values() {
                self.network.answer(channel, Answer::Noted);
            }
        }
        if let Some(group) = self.group.as_ref().filter(|_| self.promotion.take().is_some()) {
            group.keep_quiet(false);
        }
        self.publish();
    }

    /// Starts to decide as the leader, from the last committed table.
    fn take_over(&mut self, leadership: Leadership, table: &Table) {
        let Some(group) = self.group.as_ref().filter(|group| group.leading() == Some(leadership))
        else {
            return;
        };
        let now = now_ms();
        if let Some(decides) = &mut self.decides
            && decides.leadership.is_none()
        {
            // This coordinator has just founded the group, so it knows all leases.
            decides.leadership = Some(leadership);
            return self.act(Vec::new());
        }
        let editor = Editor::new(group.metadata(), now, now + EXPIRED_MS);
        let decider = Decider::Group(GroupController::with_table(table.clone(), fastrand::u64(..)));
        let is_starting = group.is_only_voter() && now < self.started_ms + STARTING_MS;
        let leader = if is_starting {
            Leader::new(decider, STEP_SLOTS, now)
        } else {
            Leader::succeed(decider, STEP_SLOTS, now, self.sightings.heartbeats())
        };
        tracing::info!(
            term = leadership.term,
            "this coordinator is the leader: it decides on the slot table"
        );
        // The last leader may not have learned that its last table was committed, and then has not logged it.
        self.losses.inherit(table);
        let known = self.follower.table();
        let is_next = known.epoch + 1 == table.epoch;
        let narrator = Narrator::new(if is_next { known } else { table }.clone());
        let decides = LeaderState::leading(leader, narrator, editor, Some(leadership), now);
        let decides = self.decides.insert(decides);
        let gone = self.sightings.gone();
        let mut actions: Vec<_> =
            gone.into_iter().flat_map(|id| decides.leader.closed(now, id)).collect();
        for (id, leaves_file, is_sudden) in self.sightings.last_words() {
            decides.leader.recall(id, leaves_file, is_sudden);
        }
        decides.configure(&self.server);
        actions.extend(decides.leader.tick(now));
        self.act(actions);
        // One of them may have been started without its directory while there was no leader.
        self.network.coordinators().into_iter().for_each(|id| self.challenge(id));
    }

    /// Does periodic work.
    pub(super) fn check_group(&mut self, now: u64) {
        self.sightings.catch_up(now);
        let Some(group) = &mut self.group else { return };
        group.tick(now);
        if now < self.voters_ms {
            return;
        }
        self.voters_ms = (now + 1).next_multiple_of(CHECK_INTERVAL_MS);
        self.check_founding(now);
        self.check_leader();
        self.let_elect(now);
        self.promote(now);
        if self.decides.as_ref().is_some_and(|decides| decides.is_only_voter) {
            self.found_group(now);
        } else if self.led.is_some() && self.promotion.is_none() {
            self.check_voters(now);
        }
    }

    /// Returns the coordinators that are or can be voters, including this one.
    pub(super) fn candidates(&self, now: u64, raft_members: &[RaftMember]) -> Vec<Candidate> {
        let Some(voter) = self.group.as_ref().map(Group::voter) else { return Vec::new() };
        let voters: Vec<VoterId> = raft_members.iter().map(|raft_member| raft_member.id).collect();
        let mut candidates = self.sightings.candidates(now, voter.group, &voters);
        candidates.push(Candidate {
            id: voter.id,
            member: self.cluster.id,
            address: self.cluster.address.clone(),
            is_up: true,
            is_leaving: self.is_leaving,
            is_removed: voter.is_removed,
        });
        candidates
    }

    /// Replaces the file with a group, if there are enough coordinators.
    fn found_group(&mut self, now: u64) {
        let up =
            self.candidates(now, &[]).iter().filter(|one| one.is_up && !one.is_leaving).count();
        let (Some(group), Some(decides), Some(data)) =
            (&mut self.group, &mut self.decides, &self.data)
        else {
            return;
        };
        let is_idle = decides.writing.is_none()
            && self.storing.is_none()
            && decides.leader.refused().is_none();
        let table = match decides.leader.decider() {
            Decider::File(file) if up >= VOTERS && is_idle && file.is_idle() => {
                file.table().clone()
            }
            _ => return,
        };
        if let Err(error) = group.found(data, &table, &decides.editor.metadata) {
            self.voters_ms = now + FOUND_AGAIN_MS;
            return tracing::error!(
                error = format!("{error:#}"),
                "cannot found a group of coordinators: deciding alone, trying again"
            );
        }
        tracing::info!(
            "there are {VOTERS} coordinators: they will decide on the slot table together"
        );
        *decides.leader.decider() =
            Decider::Group(GroupController::with_table(table, fastrand::u64(..)));
        decides.is_only_voter = false;
        decides.unwritable = None;
    }

    /// Returns a voter that this leader has missed for so long that it is to be replaced.
    fn dead_voter(
        &mut self,
        now: u64,
        raft_members: &[RaftMember],
        candidates: &[Candidate],
    ) -> Option<VoterId> {
        let missed = &mut self.decides.as_mut()?.missed_voters;
        let down = raft_members
            .iter()
            .filter(|it| it.is_voter && !candidates.iter().any(|one| one.id == it.id && one.is_up));
        *missed = down.map(|it| (it.id, missed.get(&it.id).copied().unwrap_or(now))).collect();
        let timeout_ms = self.server.config.number_of(Setting::ClusterNodeTimeout);
        let allowed_ms = timeout_ms.max(SILENT_MS).saturating_mul(DEAD_AFTER_TIMEOUTS);
        missed.iter().find(|&(_, since_ms)| now - since_ms >= allowed_ms).map(|(&id, _)| id)
    }

    /// Starts the next change of the voters, if one is needed.
    fn check_voters(&mut self, now: u64) {
        if now >= self.pending_orders.until_ms {
            self.pending_orders = Default::default();
        }
        let group = self.group.as_ref().filter(|group| !group.is_changing());
        let Some(raft_members) = group.and_then(Group::raft_members) else { return };
        let raft_members = self.sightings.locate(raft_members);
        let mut candidates = self.candidates(now, &raft_members);
        if self.server.process.has_log_or_standby() {
            keep_votes(&raft_members, &mut candidates);
        }
        let dead = self.dead_voter(now, &raft_members, &candidates);
        let Some(group) = &mut self.group else { return };
        let own = group.voter().id;
        let wanted = next_change(own, &raft_members, &candidates, &self.pending_orders, || {
            let (view, register) = (self.cluster.view(), self.cluster.register.lock().clone());
            let status = view.status.as_ref()?;
            better_voters(own, &raft_members, &candidates, &register.locations(status), dead)
        });
        let Some(change) = group.unfinished().or(wanted) else {
            return self.pending_orders.forget_done(&raft_members, &candidates);
        };
        let endpoint = |id: VoterId| {
            let candidate = candidates.iter().find(|candidate| candidate.id == id)?;
            Some(VoterAddress { member: candidate.member, address: candidate.address.clone() })
        };
        match change {
            VotersChange::Learn(id) => group.add_learner(id, endpoint(id).unwrap_or_default()),
            VotersChange::Forget(id) => group.remove_learner(id),
            VotersChange::Vote(voters) => {
                if !group.is_blocked() {
                    let addresses = voters.iter().filter_map(|&id| Some(endpoint(id)?.address));
                    let voters = addresses.collect::<Vec<_>>().join(", ");
                    tracing::info!(
                        voters,
                        "changing the coordinators that decide on the slot table"
                    );
                }
                group.set_voters(voters);
            }
            VotersChange::Promote(_) if now < self.promotes_from_ms && !self.is_leaving => {}
            VotersChange::Promote(id) => self.begin_promotion(|voter| voter.id == id),
        }
    }

    /// Handles the request of an operator, which all coordinators receive.
    pub(super) fn queue_order(&mut self, order: VoterOrder) {
        if let Some(group) = &mut self.group {
            let is_added = order.added.contains(&self.cluster.id);
            let is_removed = order.removed == Some(self.cluster.id);
            group.is_removed = is_removed || group.is_removed && !is_added;
            if is_added || is_removed {
                // The next leader learns of the order from this heartbeat.
                self.news(0);
            }
        }
        if self.decides.as_ref().is_none_or(|decides| decides.leadership.is_none()) {
            return;
        }
        self.voters_ms = 0;
        self.pending_orders.note(now_ms(), &order);
        self.begin_promotion(|voter| Some(voter.member) == order.promoted);
    }

    /// Updates an old status of the group: which voters are up, according to the heartbeats received here.
    pub(super) fn amend(&self, now: u64, group: &mut GroupStatus) {
        for voter in &mut group.voters {
            let is_own = voter.member == self.cluster.id;
            voter.is_failing = if is_own {
                self.group.as_ref().is_some_and(|group| group.failure().is_some())
            } else {
                self.sightings.is_failing(now, voter.member)
            };
            let is_there = is_own || self.sightings.is_up(now, voter.member);
            voter.is_up = is_there && !voter.is_failing;
            voter.is_leader &= voter.is_up;
        }
        group.advice = group.rescue().unwrap_or_default();
    }

    /// Returns the status of the group for operators.
    pub(super) fn group_status(&self, now: u64) -> Option<GroupStatus> {
        let decides = self.decides.as_ref()?;
        let group = self.group.as_ref()?;
        let raft_members = if decides.is_only_voter { None } else { group.raft_members() };
        let raft_members = self.sightings.locate(raft_members.unwrap_or_default());
        let candidates = self.candidates(now, &raft_members);
        let is_up = |id: VoterId| candidates.iter().any(|one| one.id == id && one.is_up);
        let status = |raft_member: &RaftMember| VoterStatus {
            member: raft_member.member,
            address: raft_member.address.clone(),
            is_leader: raft_member.member == self.cluster.id,
            is_voter: raft_member.is_voter,
            is_up: is_up(raft_member.id),
            is_failing: !is_up(raft_member.id)
                && self.sightings.is_failing(now, raft_member.member),
            lag: raft_member.lag,
        };
        let voters: Vec<VoterStatus> = raft_members.iter().map(status).collect();
        let count = voters.iter().filter(|voter| voter.is_voter).count();
        let others =
            candidates.iter().filter(|one| one.is_up && one.member != self.cluster.id).count();
        let advice = match (self.sightings.stranger(now, self.own_group()), outage(&voters)) {
            (Some(stranger), _) => format!(
                "the coordinator at {stranger} never votes, since its data directory belongs to another group: start it again with an \
                 empty --data-dir (`larder server`: a new --dir)"
            ),
(None, Some(outage)) => outage,
            // A cluster with one coordinator needs no advice.
            (None, None) if count < VOTERS && (1..VOTERS - 1).contains(&others) => {
                "one coordinator decides, and without it nothing is served: add a third coordinator with a --data-dir or a \
                 third `larder server`, and any one of them may fail"
                    .to_owned()
            }
            (None, None) => self.pending_orders.advice(count, &candidates).unwrap_or_default(),
        };
        let term = self.led.map_or(0, |leadership| leadership.term);
        let removed =
            self.pending_orders.excluded(&candidates).iter().map(|one| one.member).collect();
        let mut status = GroupStatus { term, voters, removed, advice };
        if let Some(advice) = status.rescue() {
            status.advice = advice;
        }
        Some(status)
    }
}
