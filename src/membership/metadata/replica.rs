//! A member's side: applies the metadata that grants bring, keeps a copy, and sends the edits of its clients.

use crate::cluster::metadata::{Edit, EditId, Edited, LEVEL, Metadata, Stamp};
use crate::cluster::{Grant, LEASE_MS, Table};
use crate::command::{is_own_parameter, reconfigure};
use crate::config::{Id, PARAMS, Param, SNAPSHOT_DIR};
use crate::membership::disk::DataDir;
use crate::membership::settings::{Kind, Settings};
use crate::membership::tasks::spawn_blocking;
use crate::membership::wire::{Holding, Offer};
use crate::server::{Role, Server};
use crate::state::Submitted;
use anyhow::{Context, Result, anyhow};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// An unanswered edit is repeated after this time, at the next opportunity.
const REPEAT_MS: u64 = 200;
/// Maximum time for an edit. It allows for an election, and for the grants of both leaders to expire.
pub(crate) const EDIT_MS: u64 = 10_000;

/// What a member makes of a grant.
#[derive(PartialEq)]
pub(crate) enum Taken {
    Same,
    /// It has applied other metadata, which a heartbeat should confirm now.
    New,
    /// The grant must be ignored.
    Refused,
    /// The same, and the authority needs this edit, unless the grant was merely delayed.
    Behind(Edit),
}

/// The metadata at a member.
pub(crate) struct Replica {
    server: Arc<Server>,
    /// The parameters that settings can override, with their values at the start.
    own_values: Vec<(&'static Param, String)>,
    own_users: String,
    /// Whether the cluster has users, or this member has none to propose.
    is_seeded: bool,
    /// The edit that is being sent, and when to send it next.
    sending: Option<(Submitted, u64)>,
    id: EditId,
}

impl Replica {
    /// Creates the state of a member without metadata.
    pub(crate) fn new(server: Arc<Server>) -> Self {
        let params = PARAMS.iter().filter(|it| it.is_of_cluster() && is_own_parameter(&server, it));
        let own_values = params.map(|param| (param, server.config.get(param))).collect();
        let own_users = server.users.text();
        let is_seeded = own_users.is_empty() || server.role == Role::Node;
        let sender = u64::from_str_radix(&server.run_id[..16], 16).unwrap_or_default();
        let id = EditId { sender, number: 0 };
        Replica { server, own_values, own_users, is_seeded, sending: None, id }
    }

    /// Applies the stored metadata of a member that starts. `table` is the last one that it has decided on.
    ///
    /// # Errors
    /// The file cannot be read or written, or is not for this release.
    pub(crate) fn open(server: Arc<Server>, settings: &Settings, table: &Table) -> Result<Self> {
        let data = settings.data.as_ref();
        let mut metadata = data.map(DataDir::metadata).transpose()?.unwrap_or_default();
        if settings.kind == Kind::Authority && table.epoch == 0 && metadata.stamp.level == 0 {
            metadata.stamp.level = LEVEL;
            data.map(|data| data.write_metadata(&metadata)).transpose()?;
        }
        let replica = Replica::new(server);
        replica.apply(Arc::new(metadata)).context("metadata.json in --data-dir")?;
        Ok(replica)
    }

    /// Returns what heartbeats say.
    pub(crate) fn holding(&self) -> Holding {
        let can_save = !self.server.config.text_of(SNAPSHOT_DIR).is_empty();
        Holding { supports: LEVEL, stamp: self.server.metadata.current().stamp, can_save }
    }

    /// Handles the metadata of a grant, before anything else of it.
    pub(crate) fn take(
        &mut self,
        grant: &Grant,
        offer: &Offer,
        data: Option<&Arc<DataDir>>,
    ) -> Taken {
        let shared = &self.server.metadata;
        let current = shared.current();
        if current.stamp.supersedes(&offer.stamp) {
            return Taken::Behind(Edit::Restore(Box::new((*current).clone())));
        }
        let is_new = offer.stamp != current.stamp;
        if is_new {
            let next = match &offer.metadata {
                Some(metadata) => Arc::new(metadata.clone()),
                None if offer.stamp == Stamp::default() => Arc::default(),
                None => return Taken::Refused,
            };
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
        if offer.stamp.level > 0 && !self.is_seeded && self.sending.is_none() {
            self.is_seeded = shared.current().users.is_some();
            self.seed();
        }
        shared.renew(grant.sent_ms + LEASE_MS);
        if is_new { Taken::New } else { Taken::Same }
    }

    /// Makes the users with which this coordinator has started those of a cluster that has none.
    fn seed(&self) {
        if self.server.metadata.current().users.is_none() {
            drop(self.server.metadata.submit(Edit::Seed(self.own_users.clone())));
        } else if self.server.users.text() != self.own_users {
            tracing::warn!(
                "the cluster has other users than this coordinator was started with, and keeps them: ACL LOAD replaces \
                 them by those of --aclfile"
            );
        }
    }

    fn apply(&self, next: Arc<Metadata>) -> Result<()> {
        let (last, level) = (self.server.metadata.current(), next.stamp.level);
        anyhow::ensure!(
            level <= LEVEL,
            "the feature level {level} needs a later release of Larder"
        );
        if next.users != last.users {
            self.apply_users(&next, next.stamp.restores != last.stamp.restores)?;
        }
        if next.settings != last.settings {
            self.apply_settings(&last, &next);
        }
        self.server.metadata.publish(next);
        Ok(())
    }

    fn apply_users(&self, next: &Metadata, is_restored: bool) -> Result<()> {
        let (server, mut text) = (&self.server, next.users_text());
        let is_default = |line: &&str| line.starts_with("user default ");
        if !text.lines().any(|line| is_default(&line)) {
            // Like `requirepass`, it holds until the cluster defines `default`.
            text.extend(self.own_users.lines().find(is_default));
        }
        let before = server.users.text();
        server.install_users(&text).map_err(|error| anyhow!("{}", error.text()))?;
        if (is_restored || server.metadata.is_in_doubt()) && server.users.text() != before {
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
        for (param, own) in &self.own_values {
            let setting = next.settings.get(param.name);
            let is_kept = keeps_maxmemory && param.index == Id::Maxmemory as usize;
            if is_kept || setting == last.settings.get(param.name) {
                continue;
            }
            let (name, value) = (param.name, setting.map_or(own, |setting| &setting.value));
            let before = config.get(param);
            match reconfigure(&self.server, vec![(*param, value.as_str())]) {
                Ok(()) if config.get(param) == before => {}
                Ok(()) => {
                    tracing::info!(name, value, before, "the cluster has changed a parameter")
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
            if now_ms < submitted.since_ms + EDIT_MS {
                return (now_ms >= *next_ms).then(|| {
                    *next_ms = now_ms + REPEAT_MS;
                    (self.id, submitted.edit.clone())
                });
            }
            let text = "CLUSTERDOWN the authority has not confirmed the change, which may or may not be stored: it is \
                        down, or of an earlier release. See `larder cluster status`, and repeat the request";
            self.answered(self.id, Err(text.to_owned()));
        }
    }

    /// Handles the result of an edit.
    pub(crate) fn answered(&mut self, id: EditId, result: Edited) {
        if let Some((submitted, _)) = self.sending.take_if(|_| id == self.id)
            && let Err(Err(error)) = submitted.done.send(result)
        {
            tracing::warn!(error, "a change of users or settings has failed");
        }
    }
}
