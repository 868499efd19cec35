//! A member's side: applies the metadata that grants bring, keeps a copy, and sends the edits of its clients.

use crate::acl::{Change, DEFAULT, Lines, parse_line};
use crate::cluster::metadata::{Edit, EditId, Edited, Metadata, StoredSetting};
use crate::cluster::migration::colocation::{Survey, Vote};
use crate::cluster::{Grant, LEASE_MS, Table, now_ms};
use crate::command::{adopt_setting, is_own_parameter};
use crate::config::file::has_open_default;
use crate::config::{PARAMS, Param, Setting, Trait};
use crate::feature::{LEVEL, LEVEL_MIN};
use crate::membership::disk::DataDir;
use crate::membership::level_check;
use crate::membership::settings::{Kind, Settings};
use crate::membership::tasks::spawn_blocking;
use crate::membership::wire::{Holding, Offer};
use crate::migration::colocation;
use crate::server::{Role, Server};
use crate::state::{Submitted, Topic, home};
use crate::store::Policy;
use anyhow::{Context, Result, anyhow};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// An unanswered edit is repeated after this time, at the next opportunity.
const REPEAT_MS: u64 = 200;
/// Maximum time for an edit. It allows for an election, and for the grants of both leaders to expire.
pub(crate) const EDIT_MS: u64 = 10_000;
/// Maximum number of users that a warning names.
const NAMED_MAX: usize = 20;

/// What a member makes of a grant.
#[derive(PartialEq)]
pub(crate) enum Taken {
    Same,
    /// It has applied other metadata, which a heartbeat should confirm now.
    New,
    /// The grant must be ignored.
    Refused,
    /// The same, and the leader needs this edit, unless the grant was merely delayed.
    Behind(Edit),
}

/// Returns the metadata of a new cluster, with the flags of its founder.
fn first_metadata(server: &Server) -> Metadata {
    let mut metadata = Metadata::default();
    (metadata.stamp.level, metadata.has_safe_defaults) = (LEVEL, true);
    for (name, value) in server.metadata.flags.lock().iter().cloned() {
        metadata.settings.insert(name, StoredSetting { value, version: 0 });
        metadata.stamp.seed = Some(fastrand::u32(..));
    }
    metadata
}

/// The metadata at a member.
pub(crate) struct Replica {
    server: Arc<Server>,
    /// The parameters that settings can override, with their values at the start.
    own_values: Vec<(&'static Param, String)>,
    own_users: Lines,
    /// Whether they have been compared with those of the cluster.
    is_compared: bool,
    /// Such a node has the files of its coordinator.
    is_node_of_up: bool,
    /// Whether the cluster has users, or this member has none to propose.
    is_seeded: bool,
    /// The edit that is being sent, and when to send it next.
    sending: Option<(Submitted, u64)>,
    id: EditId,
    /// What [`Replica::has_news`] has last seen.
    told: (Option<(u64, Vote)>, bool, Option<Vec<String>>),
}

impl Replica {
    /// Creates the state of a member without metadata.
    pub(crate) fn new(server: Arc<Server>) -> Self {
        let params = PARAMS.iter().filter(|it| it.may_be_stored() && is_own_parameter(&server, it));
        let own_values = params.map(|param| (param, server.config.get(param))).collect();
        let own_users = server.users.lines.lock().clone();
        let is_seeded = own_users.is_empty() || server.role == Role::Node;
        let sender = u64::from_str_radix(&server.run_id[..16], 16).unwrap_or_default();
        let id = EditId { sender, number: 0 };
        Replica {
            server,
            own_values,
            own_users,
            is_compared: false,
            is_node_of_up: false,
            is_seeded,
            sending: None,
            id,
            told: (None, false, None),
        }
    }

    /// Applies the stored metadata of a member that starts. `table` is the last one that it has decided on.
    ///
    /// # Errors
    /// The file cannot be read or written, or is not for this release.
    pub(crate) fn open(server: Arc<Server>, settings: &Settings, table: &Table) -> Result<Self> {
        let data = settings.data.as_ref();
        let mut metadata = data.map(DataDir::metadata).transpose()?.unwrap_or_default();
        if settings.kind == Kind::OnlyVoter && table.epoch == 0 && metadata.stamp.level == 0 {
            metadata = first_metadata(&server);
            data.map(|data| data.write_metadata(&metadata)).transpose()?;
        }
        server.metadata.is_transient.store(settings.is_new_cluster && data.is_none(), Relaxed);
        let mut replica = Replica::new(server);
        replica.is_node_of_up = settings.kind == Kind::Node && settings.expected_nodes > 0;
        let is_known = metadata != Metadata::default();
        replica.apply(Arc::new(metadata)).context("metadata.json in --data-dir")?;
        if is_known {
            replica.keep_earlier_policy();
        }
        Ok(replica)
    }

    /// Stores and applies the metadata of a cluster that this coordinator founds while it runs.
    pub(crate) fn found(&mut self, data: &DataDir) -> Result<()> {
        let metadata = first_metadata(&self.server);
        data.write_metadata(&metadata)?;
        self.apply(Arc::new(metadata))
    }

    /// Returns what heartbeats say.
    pub(crate) fn holding(&self) -> Holding {
        let can_save = !self.server.config.text_of(Setting::SnapshotDir).is_empty();
        let (shared, now) = (&self.server.metadata, now_ms());
        let survey = Survey {
            has_aware_clients: shared.aware_clients.are_there(),
            crossing: self.server.transactions.crossing(now),
            idle: colocation::idle(now),
            ..Survey::default()
        };
        Holding {
            supports: LEVEL,
            stamp: shared.current().stamp,
            can_save,
            has_disk_dir: !self.server.config.text_of(Setting::DiskDir).is_empty(),
            exempt_bytes: self
                .server
                .store
                .as_ref()
                .map(|it| it.budget.exempt())
                .filter(|&it| it > 0),
            own_settings: self.own_settings(),
            vote: self.vote(),
            survey,
            unreachable: self
                .server
                .cluster_handle()
                .and_then(|it| it.service.borrow().unreachable_nodes(now)),
            delays: self
                .server
                .cluster_handle()
                .map(|it| it.round_trips.delays(now))
                .unwrap_or_default(),
        }
    }

    /// See [`Holding::own_settings`]. At a separate node, CONFIG SET is usual, and the leader might hear of it too late.
    fn own_settings(&self) -> Option<Vec<String>> {
        let server = &self.server;
        server.process.is_server().then(|| server.metadata.own_settings(&server.config))
    }

    /// Returns the vote of this process on a proposal in the metadata.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.server.metadata.current().proposal.as_ref().and_then(colocation::vote)
    }

    /// Returns whether a heartbeat is due, since the member has another vote, its first cluster-aware client, or other
    /// settings of its own.
    pub(crate) fn has_news(&mut self, vote: Option<Vote>) -> bool {
        let shared = &self.server.metadata;
        let vote = vote.map(|vote| (shared.current().stamp.version, vote));
        let state = (
            vote,
            shared.aware_clients.are_there(),
            self.own_settings().filter(|it| !it.is_empty()),
        );
        std::mem::replace(&mut self.told, state) != self.told
    }

    /// Handles the metadata of a grant, before anything else of it.
    pub(crate) fn take(
        &mut self,
        grant: &Grant,
        offer: &Offer,
        data: Option<&Arc<DataDir>>,
    ) -> Taken {
        let current = self.server.metadata.current();
        if current.stamp.supersedes(&offer.stamp) {
            return Taken::Behind(Edit::Restore(Box::new((*current).clone())));
        }
        if offer.stamp.level < LEVEL_MIN {
            tracing::error!("{}", level_check::refusal(offer.stamp.level));
            self.server.fail();
            return Taken::Refused;
        }
        let is_new = offer.stamp != current.stamp;
        if is_new {
            let next = offer.metadata.clone().or_else(|| current.patched(offer.patch.clone()?));
            let Some(next) = next.map(Arc::new) else { return Taken::Refused };
            if let Err(error) = self.apply(next.clone()) {
                tracing::error!(
                    "stopping, as the metadata of the cluster cannot be applied: {error}"
                );
                self.server.fail();
                return Taken::Refused;
            }
            if let Some(data) = data.cloned() {
                drop(spawn_blocking(move || {
                    if let Err(error) = data.write_metadata(&next) {
                        tracing::warn!("cannot keep a copy of users and settings: {error:#}");
                    }
                }));
            }
        }
        self.keep_earlier_policy();
        let shared = &self.server.metadata;
        if (is_new || !shared.was_granted())
            && let Err(error) = colocation::follow(&self.server, &shared.current())
        {
            tracing::error!(
                error,
                "stopping, as the cluster's rules of colocate cannot be applied"
            );
            self.server.fail();
            return Taken::Refused;
        }
        if !self.is_compared && shared.current().users.is_some() {
            (self.is_compared, self.is_seeded) = (true, true);
            self.compare_users();
        }
        if !self.is_seeded && self.sending.is_none() {
            drop(shared.submit(Edit::Seed(self.own_users.text())));
        }
        shared.renew(grant.sent_ms + LEASE_MS);
        if is_new { Taken::New } else { Taken::Same }
    }

    /// Gives a node that names no policy the default of the release that has created its cluster.
    fn keep_earlier_policy(&mut self) {
        let (shared, param) = (&self.server.metadata, Setting::MaxmemoryPolicy.param());
        let (metadata, policy) = (shared.current(), Policy::AllkeysLru.name());
        if metadata.has_safe_defaults || !shared.has_default_policy.swap(false, Relaxed) {
            return;
        }
        let own = self.own_values.iter_mut().filter(|(own, _)| own.index == param.index);
        own.for_each(|(_, value)| policy.clone_into(value));
        if !metadata.settings.contains_key(param.name)
            && let Err(error) = adopt_setting(&self.server, param, policy)
        {
            tracing::warn!(error = %error.text(), "cannot keep the policy {policy}");
        }
    }

    /// Warns if the cluster's users are not those of this member's files.
    fn compare_users(&self) {
        let in_force = self.server.users.text();
        let precedence = self.server.process.precedence.get();
        if precedence.is_some_and(|it| !it.user_changes(&in_force).is_empty()) {
            return;
        }
        let own = self.own_users.text();
        let [own, in_force] = [&own, &in_force].map(|text| text.lines().collect::<BTreeSet<_>>());
        if own.is_empty() || own == in_force || self.is_node_of_up {
            return;
        }
        // Its own come first, as the list may be cut.
        let lines = own.difference(&in_force).chain(in_force.difference(&own));
        let names: BTreeSet<_> =
            lines.clone().take(NAMED_MAX).filter_map(|line| line.split(' ').nth(1)).collect();
        let more = (lines.count() > NAMED_MAX).then_some("...");
        let has_file = !self.server.config.text_of(Setting::Aclfile).is_empty();
        let load =
            if has_file { ", or replace them with those of --aclfile by ACL LOAD" } else { "" };
        tracing::warn!(
            differing = names.into_iter().chain(more).collect::<Vec<_>>().join(" "),
            "the cluster has other users than this {} is configured with, and keeps them: change them by ACL SETUSER \
             and ACL DELUSER{load}",
            self.server.role.name()
        );
    }

    /// Returns whether this is a node whose own files turn `default` off.
    fn stays_closed(&self) -> bool {
        let own = self.own_users.get(DEFAULT).and_then(|line| parse_line(line).ok());
        self.server.role == Role::Node
            && !self.is_node_of_up
            && own.is_some_and(|(_, rules)| !rules.is_on)
    }

    fn apply(&mut self, next: Arc<Metadata>) -> Result<()> {
        let (last, level) = (self.server.metadata.current(), next.stamp.level);
        anyhow::ensure!(
            level <= LEVEL,
            "the feature level {level} needs a later release of Larder"
        );
        if next.users != last.users {
            if last.users.is_none() {
                // A reload may have changed them since the start.
                self.own_users = self.server.users.lines.lock().clone();
            }
            if self.server.process.is_alone() {
                // Its files have become the stored users. A `default` that is removed from these must not come back.
                self.own_users = Lines::default();
            }
            self.apply_users(&next, next.stamp.restores != last.stamp.restores)?;
        }
        if next.settings != last.settings {
            self.apply_settings(&last, &next);
        }
        if next.indexes != last.indexes {
            let installed = self.server.search.install(&next.indexes, self.server.store.as_ref());
            installed.map_err(|error| anyhow!("an index: {}", error.text()))?;
        }
        self.server.metadata.publish(next);
        home::set_in_use(self.server.has_one_order());
        if level != last.stamp.level {
            // The node of the home slot may have to count the subscribers now.
            let relayed = &self.server.relayed;
            for name in relayed.names(Topic::Channel) {
                relayed.outbox.note_change((Topic::Channel, name));
            }
        }
        Ok(())
    }

    fn apply_users(&self, next: &Metadata, is_restored: bool) -> Result<()> {
        let (server, mut users) = (&self.server, next.users.clone().unwrap_or_default());
        if users.get(DEFAULT).is_none() {
            // Like `requirepass`, it holds until the cluster defines `default`.
            users.set(DEFAULT, self.own_users.get(DEFAULT));
        } else if self.stays_closed() && users.get(DEFAULT).is_some_and(has_open_default) {
            tracing::warn!(
                "the cluster's user default needs no password, but stays off here, as this node is configured"
            );
            let off = Change::set(DEFAULT, [&b"off"[..]].into_iter(), false, None);
            off.apply(&mut users, server.commands).map_err(|error| anyhow!("{}", error.text()))?;
        }
        let installed = server.install_lines(users.clone());
        let before = installed.map_err(|error| anyhow!("{}", error.text()))?;
        if (is_restored || server.metadata.is_in_doubt()) && users != before {
            // They may have logged in by rules that had already been replaced.
            for client in server.clients.all() {
                if !client.is_inner() && !client.connection_state.is_coordinator() {
                    client.kill();
                }
            }
        }
        Ok(())
    }

    fn apply_settings(&self, last: &Metadata, next: &Metadata) {
        let (shared, config) = (&self.server.metadata, &self.server.config);
        // Its machine may have less memory than those for which the setting was made.
        let keeps_maxmemory = shared.has_own_maxmemory.load(Relaxed) && !shared.was_granted();
        // The rules for exempt keys come first, or a lower limit in the same edit could evict such keys.
        let (rules, others): (Vec<_>, Vec<_>) =
            self.own_values.iter().partition(|(param, _)| param.has(Trait::Exempts));
        for (param, own) in rules.into_iter().chain(others) {
            let setting = next.settings.get(param.name);
            let is_kept = keeps_maxmemory && param.index == Setting::Maxmemory as usize;
            if setting == last.settings.get(param.name) {
                continue;
            }
            let note = |adopted: Option<String>| match setting {
                Some(_) => _ = shared.adopted.lock().insert(param.index, adopted),
                None => _ = shared.adopted.lock().remove(&param.index),
            };
            if is_kept {
                note(None);
                continue;
            }
            // The stored rule of an earlier flag must not cancel this node's newer flag while files load.
            let is_of_flag = |it: &&StoredSetting| it.version == 0 && param.has(Trait::Exempts);
            let both =
                setting.filter(is_of_flag).and_then(|it| param.with_flag(&it.value, own).ok());
            // Files are loaded before the cluster has stored such a value.
            let precedence = self.server.process.precedence.get().filter(|_| !shared.was_granted());
            let prevailing =
                precedence.zip(setting).and_then(|(own, it)| own.setting(param, &it.value));
            let (name, value) = (param.name, setting.map_or(own, |setting| &setting.value));
            let of_own = prevailing.as_ref().or(both.as_ref());
            let (value, before) = (of_own.unwrap_or(value), config.get(param));
            let adopted = adopt_setting(&self.server, param, value);
            note((of_own.is_none() && adopted.is_ok()).then(|| config.get(param)));
            match adopted {
                Ok(()) if config.get(param) == before => {}
                Ok(()) => {
                    tracing::info!(name, value, before, "a stored setting has taken effect")
                }
                Err(error) => {
                    tracing::warn!(name, value, error = %error.text(), "ignored a setting of the cluster")
                }
            }
        }
    }

    /// Returns an edit to send to all coordinators now.
    pub(crate) fn due_edit(&mut self, now_ms: u64) -> Option<(EditId, Edit)> {
        loop {
            if self.sending.is_none() {
                self.sending = Some((self.server.metadata.take_submitted()?, 0));
                self.id.number += 1;
            }
            let (submitted, next_ms) = self.sending.as_mut()?;
            let shared = &self.server.metadata;
            if shared.is_granted() && shared.current().proposal.is_some() {
                // Keys move for as long as they need.
                submitted.since_ms = now_ms;
            }
            if now_ms < submitted.since_ms + EDIT_MS {
                return (now_ms >= *next_ms).then(|| {
                    *next_ms = now_ms + REPEAT_MS;
                    (self.id, submitted.edit.clone())
                });
            }
            let text = "CLUSTERDOWN the leader has not confirmed the change, which may or may not be stored: it may be \
                        down. See `larder cluster status`, and repeat the request";
            self.answered(self.id, Err(text.to_owned()));
        }
    }

    /// Handles the result of an edit.
    pub(crate) fn answered(&mut self, id: EditId, result: Edited) {
        let Some((submitted, _)) = self.sending.take_if(|_| id == self.id) else { return };
        self.server.metadata.has_failed.store(result.is_err(), Relaxed);
        if let (Ok(_), Edit::Users(Change::Load(users))) = (&result, submitted.edit) {
            let process = self.server.process.clone();
            drop(spawn_blocking(move || {
                process.precedence.get().inspect(|it| it.record_users(&users));
            }));
        }
        if let Err(Err(error)) = submitted.done.send(result) {
            tracing::warn!(error, "a change of users or settings has failed");
        }
    }
}
