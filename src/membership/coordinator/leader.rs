//! The part of a coordinator that decides on the slot table: stores the decisions of [`Leader`] and notifies the
//! members.

use super::super::narration::Narrator;
use super::super::settings::Settings;
use super::super::tasks::{JoinHandle, spawn_blocking};
use super::super::wire::{Answer, Origin, Request};
use super::Driver;
use super::editing::Editor;
use crate::cluster::metadata::Metadata;
use crate::cluster::status::delays::Suspects;
use crate::cluster::{
    ClusterHandle, Controller, Decider, Epoch, FileController, Grant, HEARTBEAT_MS, Leader,
    LeaderAction, MemberState, NodeId, Roster, SILENT_MS, STEP_SLOTS, Status, Table, VoterId,
    now_ms,
};
use crate::config::Setting;
use crate::membership::network::connections::{Channel, Connections};
use crate::membership::raft::{Group, Leadership};
use crate::server::Server;
use std::collections::BTreeMap;

/// Why the leader of a second cluster refuses to decide.
pub(super) const SECOND: &str = "this coordinator has founded a second cluster, as it has --authority and had an empty \
     --data-dir: most members that --join names belong to the first. Leave those running. Stop this coordinator and \
     the nodes that it shows, empty their --data-dir, and start them again without --authority";

/// What a group sends in place of the start time of a voter that decides alone. It is the earliest time, so a group always
/// wins.
const GROUP: u64 = 0;
/// When no table has been written for this long, a coordinator that decides alone checks whether it could write one.
const CHECK_MS: u64 = 3000;

/// The state of a coordinator that decides on the slot table.
pub(super) struct LeaderState {
    pub(super) leader: Leader<Decider>,
    /// It decides alone, with a file.
    pub(super) is_only_voter: bool,
    /// Its leadership of the group. `None` if it decides alone, or has just founded the group.
    pub(super) leadership: Option<Leadership>,
    pub(super) editor: Editor,
    pub(super) roster: Roster,
    since: u64,
    /// Logs changes of the cluster.
    pub(super) narrator: Narrator,
    /// The members for which slots wait, each with a description.
    pub(super) waits: BTreeMap<NodeId, String>,
    /// The primaries of those that are logged.
    logged_waits: Vec<NodeId>,
    began_ms: u64,
    /// When the register last changed.
    pub(super) register_ms: u64,
    /// The voters that are down, and since when.
    pub(super) missed_voters: BTreeMap<VoterId, u64>,
    /// The members of the Raft group that the coordinators were last told about, and whether each votes.
    pub(super) announced_voters: BTreeMap<VoterId, bool>,
    /// When to check the spread of the primaries next.
    pub(super) spread_ms: u64,
    pub(super) suspects: Suspects,
    /// The channels for the answers to pending heartbeats.
    pub(super) channels: BTreeMap<NodeId, Channel>,
    pub(super) writing: Option<JoinHandle<Result<(), String>>>,
    /// `writing` only checks whether a table could be written.
    is_check: bool,
    /// When to check that next.
    check_ms: u64,
    /// Why no table can be written, if the last attempt failed.
    pub(super) unwritable: Option<String>,
    pub(super) next_ms: u64,
}

impl LeaderState {
    /// Creates the state of a coordinator that decides alone.
    pub(super) fn alone(
        settings: &Settings,
        table: Table,
        metadata: &Metadata,
        now_ms: u64,
    ) -> Self {
        let new = if settings.is_new_cluster { Leader::of_new_cluster } else { Leader::new };
        let mut state = Self::with_file(new, table, metadata, now_ms);
        state.leader.expect(settings.expected_nodes);
        state
    }

    /// Creates the state of a coordinator that founds a cluster while it runs.
    pub(super) fn founding(metadata: &Metadata, now_ms: u64) -> Self {
        Self::with_file(Leader::new, Table::default(), metadata, now_ms)
    }

    fn with_file(
        new: fn(Decider, u16, u64) -> Leader<Decider>,
        table: Table,
        metadata: &Metadata,
        now_ms: u64,
    ) -> Self {
        let narrator = Narrator::new(table.clone());
        let file = Decider::File(FileController::with_table(table, fastrand::u64(..)));
        let leader = new(file, STEP_SLOTS, now_ms);
        let editor = Editor::new(metadata.clone(), now_ms, leader.lease_from_ms());
        let since = crate::server::now_us() / 1000;
        LeaderState {
            is_only_voter: true,
            since,
            ..LeaderState::leading(leader, narrator, editor, None, now_ms)
        }
    }

    /// Creates the state of a leader.
    pub(super) fn leading(
        leader: Leader<Decider>,
        narrator: Narrator,
        editor: Editor,
        leadership: Option<Leadership>,
        now_ms: u64,
    ) -> Self {
        LeaderState {
            leader,
            is_only_voter: false,
            leadership,
            editor,
            roster: Roster::default(),
            since: GROUP,
            narrator,
            waits: BTreeMap::new(),
            logged_waits: Vec::new(),
            began_ms: now_ms,
            register_ms: now_ms,
            missed_voters: BTreeMap::new(),
            announced_voters: BTreeMap::new(),
            spread_ms: now_ms,
            suspects: Suspects::default(),
            channels: BTreeMap::new(),
            writing: None,
            is_check: false,
            check_ms: now_ms + CHECK_MS,
            unwritable: None,
            next_ms: now_ms,
        }
    }

    /// Tells the leader the settings in force.
    pub(super) fn configure(&mut self, server: &Server) {
        let config = &server.config;
        self.leader.set_alone(server.process.is_alone());
        self.leader.set_awaits_saves(server.process.has_log_or_standby());
        let resume_ms = config.number_of(Setting::ResumeTimeout) * 1000;
        self.leader.set_timeouts(config.number_of(Setting::ClusterNodeTimeout), resume_ms);
        self.leader.set_recovery(config.choice_of(Setting::Recovery));
    }

    /// Finds out whom slots wait for, and logs when that begins.
    pub(super) fn check_waits(&mut self, now_ms: u64) {
        // After a start, members need a moment to connect.
        let is_due = now_ms >= self.leader.lease_from_ms().max(self.began_ms + SILENT_MS);
        let waits = if is_due { self.leader.waits(now_ms) } else { Vec::new() };
        for (id, text) in waits.iter().filter(|(id, _)| !self.logged_waits.contains(id)) {
            tracing::warn!(node = %id, "{text}");
        }
        self.logged_waits = waits.iter().map(|&(id, _)| id).collect();
        self.waits = self.leader.starts().into_iter().chain(waits).collect();
    }

    /// Has a worker connect to the nodes that want to join, and tells the leader the results so far.
    pub(super) fn check_ports(&mut self, now_ms: u64, cluster: &ClusterHandle) {
        let newcomers = self.leader.newcomers(now_ms);
        cluster.ports.send_if_modified(|ports| {
            ports.as_mut().is_some_and(|ports| ports.set_nodes(newcomers))
        });
        self.leader.set_ports(now_ms, cluster.ports.borrow().clone());
    }
}

impl<N: Connections> Driver<N> {
    /// Executes actions of the leader.
    pub(super) fn act(&mut self, actions: Vec<LeaderAction>) {
        let own = self.cluster.id;
        self.belong();
        // Before anybody learns of a table: this process may be killed at any time.
        self.log_changes();
        for action in actions {
            match action {
                // The member would take this for a running cluster of an earlier release, and exit.
                LeaderAction::Grant(..)
                    if self.decides.as_ref().is_some_and(|it| it.editor.must_raise_level()) => {}
                LeaderAction::Grant(id, grant) if id == own => {
                    if !self.take_offer(own, &grant, &self.offer(own, &grant)) {
                        continue;
                    }
                    self.monitor.granted(now_ms(), own, &self.cluster.address);
                    self.granted(&grant);
                }
                LeaderAction::Grant(id, grant) => self.answer(id, grant),
                LeaderAction::News(id, epoch) if id == own => self.news(epoch),
                LeaderAction::News(id, epoch) => self.network.ask(id, Request::News(epoch)),
                LeaderAction::Refuse(id, epoch) => {
                    self.monitor.note_news();
                    tracing::error!(member = %id, epoch, "{}", refusal(epoch));
                }
                LeaderAction::Paused(paused_ms) => tracing::warn!(
                    paused_ms,
                    "this process did not run for a while: members get time to reconnect before any of them counts as lost"
                ),
            }
        }
        self.write();
        if let Some(decides) = &mut self.decides {
            decides.next_ms = decides.next_ms.min(decides.leader.next_tick_ms(now_ms()));
        }
    }

    /// Logs changes of the cluster, if there is a new table.
    fn log_changes(&mut self) {
        let Some(LeaderState { leader, narrator, .. }) = &mut self.decides else { return };
        let table = leader.decider().table();
        self.losses.note(table);
        if narrator.is_new(table) {
            narrator.note(table.clone());
        }
    }

    fn answer(&mut self, id: NodeId, grant: Grant) {
        let Some(decides) = &mut self.decides else { return };
        let Some(channel) = decides.channels.remove(&id) else { return };
        let wants_file = decides.leader.wants_copy(id, now_ms());
        // The status is for operators, who ask coordinators. Only these get grants without a lease.
        let status = (grant.lease_ms == 0).then(|| self.status_now()).flatten();
        let term = self.led.map_or(0, |leadership| leadership.term);
        let group = self.own_group();
        let offer = self.offer(id, &grant);
        let origin = Origin {
            address: self.cluster.address.clone(),
            status,
            group,
            term,
            offer,
            wants_file,
        };
        self.network.answer(channel, Answer::Grant(Box::new(grant), Box::new(origin)));
    }

    /// Returns the status of the cluster as the leader sees it. On other coordinators, this is the last status that
    /// it sent, updated with the heartbeats received here since.
    pub(super) fn status_now(&mut self) -> Option<Status> {
        let (now, own) = (now_ms(), self.cluster.id);
        let group = self.group_status(now);
        let Some(decides) = &mut self.decides else {
            let (status, at_ms) = self.status.as_ref()?;
            let mut status = status.aged(now.saturating_sub(*at_ms), own);
            // A heartbeat was not answered. Operators may see this status until the next one is due.
            if status.age_ms >= SILENT_MS - HEARTBEAT_MS {
                self.monitor.amend(now, own, &mut status);
                status.group.iter_mut().for_each(|group| self.amend(now, group));
                if status.group.as_ref().is_some_and(|group| group.term > 0) {
                    // Another voter takes the place of a leader that is down, if there is a majority.
                    let members = status.members.iter_mut();
                    members.for_each(|one| one.is_leader &= one.state != MemberState::Down);
                }
            }
            if let Some(reason) = self.group.as_ref().and_then(Group::failure) {
                status.unwritable = Some(reason.to_owned());
            }
            return Some(status);
        };
        let mut status = decides.leader.status(now, own);
        status.unwritable.clone_from(&decides.unwritable);
        status.group = group;
        if let Some((id, epoch)) = decides.leader.refused() {
            status.refused = Some(match self.founding.is_second {
                true => SECOND.to_owned(),
                false => format!("{} (member {id})", refusal(epoch)),
            });
            // The leader does not accept heartbeats any more.
            self.monitor.amend(now, own, &mut status);
        }
        let forget_ms = self.server.config.number_of(Setting::ForgetNodeAfter).saturating_mul(1000);
        let table = decides.leader.decider().table();
        decides.roster.fill_in(now, table, forget_ms, &mut status);
        Some(status)
    }

    /// Starts to write the next table, or to check whether one could be written, and to confirm the leadership, if
    /// necessary.
    fn write(&mut self) {
        let Some(decides) = &mut self.decides else { return };
        match decides.leader.decider() {
            Decider::File(_) if decides.writing.is_some() => {}
            Decider::File(file) => {
                let next = file.next_to_write().cloned();
                let is_check = next.is_none();
                if is_check && (self.data.is_none() || now_ms() < decides.check_ms) {
                    return;
                }
                let (table, data) =
                    (next.unwrap_or_else(|| file.table().clone()), self.data.clone());
                decides.is_check = is_check;
                decides.writing = Some(spawn_blocking(move || {
                    let written = match data {
                        Some(data) if is_check => data.check_table(&table),
                        Some(data) => data.store_table(&table),
                        // Without a data directory, the cluster ends with this process and needs no file.
                        None => Ok(()),
                    };
                    written.map_err(|error| format!("{error:#}"))
                }));
            }
            Decider::Group(tables) => {
                let (Some(leadership), Some(group)) = (decides.leadership, &self.group) else {
                    return;
                };
                if self.promotion.as_ref().is_some_and(|promotion| promotion.is_quiet(now_ms())) {
                    return;
                }
                if let Some((expected, update)) = tables.take_unwritten() {
                    group.propose(leadership, expected, update);
                }
                if let Some(number) = tables.take_confirmation() {
                    group.confirm(leadership, number);
                }
            }
        }
    }

    /// Handles the result of writing the table, or of checking that. Reports a failure, and its end, only once.
    pub(super) fn written(&mut self, outcome: Result<(), String>) {
        let Some(decides) = &mut self.decides else { return };
        decides.writing = None;
        decides.check_ms = now_ms() + CHECK_MS;
        // A table that was proposed during a check is not written yet.
        if !decides.is_check
            && let Decider::File(file) = decides.leader.decider()
        {
            file.written(outcome.is_ok());
        }
        decides.next_ms = 0;
        let is_writable = outcome.is_ok();
        let was_writable = decides.unwritable.is_none();
        match &outcome {
            Err(error) if was_writable => tracing::error!(
                error,
                "the slot table cannot be written: until it can, no slot moves, and the slots of lost nodes are not served; \
                 trying again"
            ),
            Ok(()) if !was_writable => tracing::info!("the slot table can be written again"),
            _ => {}
        }
        decides.unwritable = outcome.err();
        self.tick();
        if is_writable != was_writable {
            self.publish();
        }
    }

    /// Returns whether it has a valid table, and since when it decides. `None` if it does not decide alone.
    fn rank(&self) -> Option<(bool, u64)> {
        let decides = self.decides.as_ref().filter(|decides| decides.is_only_voter)?;
        // A node of the other leader may have made this one refuse to go on. That does not change who is older.
        Some((decides.leader.has_valid_table(), decides.since))
    }

    /// Tells a process that claims to decide alone that this one decides, either alone or as a leader. Other voters do
    /// not say so, because their group may have been abandoned.
    pub(super) fn challenge(&mut self, id: NodeId) {
        let leads = self.decides.as_ref().is_some_and(|decides| decides.leadership.is_some());
        let rank = if leads { Some((true, GROUP)) } else { self.rank() };
        if let Some((has_table, since)) = rank.filter(|_| self.network.is_leader(id)) {
            self.network.ask(id, Request::Rival(has_table, since));
        }
    }

    /// Resolves the conflict of two leaders, which would assign the same slot to two nodes. The one without a table
    /// stops; if both have one, the younger one stops.
    pub(super) fn rival(&mut self, id: NodeId, has_table: bool, since: u64) {
        let own = self.cluster.id;
        if self.is_in_group() {
            if since != GROUP {
                self.challenge(id);
            }
            return;
        }
        let Some((have, mine)) = self.rank() else { return };
        let refuses =
            self.decides.as_ref().is_some_and(|decides| decides.leader.refused().is_some());
        if since == GROUP && (!have || refuses) && self.group.is_some() {
            // This coordinator is new or has lost its directory, or members already follow the group.
            tracing::warn!(
                member = %id,
                "the cluster has voters: following their leader"
            );
            return self.step_down();
        }
        if (!have, mine, own) < (!has_table, since, id) {
            return self.network.ask(id, Request::Rival(have, mine));
        }
        if let Some(decides) = &mut self.decides {
            decides.leader.step_down(id);
        }
        tracing::error!(
            member = %id,
            "another coordinator is the leader already: stopping. Start this one with --join, without --authority and \
             with another --data-dir (`larder server`: with --join and a new --dir)"
        );
        self.server.fail();
    }
}

/// Explains why the leader no longer decides anything.
fn refusal(epoch: Epoch) -> String {
    format!(
        "members know a slot table of epoch {epoch} that this coordinator never decided on: its data directory is empty or out \
         of date. If other coordinators decide, leave them running, and start this one with --join, an empty --data-dir \
         and no --authority (`larder server`: --join and a new --dir). If none does, restore the newest directory; \
         if that is lost, stop all nodes and coordinators, and start this one first"
    )
}

/// Waits until the table is written. Returns the result.
pub(super) async fn written(decides: &mut Option<LeaderState>) -> Result<(), String> {
    match decides.as_mut().and_then(|decides| decides.writing.as_mut()) {
        Some(writing) => writing.await.unwrap_or_else(|error| Err(error.to_string())),
        None => std::future::pending().await,
    }
}
