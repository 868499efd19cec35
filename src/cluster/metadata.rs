//! What the leader stores for all members beside the slot table: the feature level, users, settings and indexes.
//! It has a version of its own, since each new epoch cancels every WATCH.
//!
//! 1. A member sends an [`Edit`] to the leader, which makes the result durable.
//! 2. From then on, every grant brings the result to a member that lacks it, as a [`Patch`] if the member has the state
//!    before. Heartbeats confirm the result.
//! 3. The edit is answered when each member has confirmed it, or its last grant without it has expired.
//!
//! Step 3 binds a member that is cut off only if it stops serving when its grant expires. It does so once the metadata
//! is [leased](Stamp::is_leased), and before its first grant. So the edit that makes it leased has to be confirmed.

use super::migration::colocation::{self, Proposal};
use crate::acl::{Change, Difference, Lines};
use crate::config::Setting;
use crate::report::AutomaticRule;
use crate::search::{Definition, Definitions};
use crate::slot::Rules;
use crate::spec::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a state of the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stamp {
    /// Random from the first edit on. Versions of different lineages are unrelated.
    pub(crate) lineage: u64,
    /// 0 before the first edit. It is at least the time of the edit, so that a restored directory reuses none.
    pub(crate) version: u64,
    /// How often a leader has got it back from a member.
    pub(crate) restores: u64,
    /// The feature level.
    pub(crate) level: u16,
    /// Members serve clients only while they hold a grant. This is never unset.
    pub(crate) is_leased: bool,
    /// Random if the cluster began with settings, which is no edit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) seed: Option<u32>,
}

impl Stamp {
    /// Returns whether `other` lacks edits that this has, and so must not replace it.
    pub(crate) fn supersedes(&self, other: &Stamp) -> bool {
        if self.is_leased != other.is_leased {
            return self.is_leased;
        }
        if self.version == 0 && other.version == 0 {
            return self.seed.is_some() && other.seed.is_none();
        }
        (self.lineage == other.lineage || other.version == 0) && self.version > other.version
    }
}

/// The metadata of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) stamp: Stamp,
    /// The lines of an ACL file. `None` until users are defined: each member then has its own.
    pub(crate) users: Option<Lines>,
    /// By the name of the parameter.
    pub(crate) settings: BTreeMap<String, StoredSetting>,
    /// The last edits of the latest senders. They repeat an edit until it is answered, also to the next leader.
    pub(crate) receipts: Vec<Receipt>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proposal: Option<Proposal>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) automatic: Vec<AutomaticRule>,
    /// How often keys have moved for other rules of `colocate`.
    #[serde(default)]
    pub(crate) rule_changes: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) indexes: Definitions,
    /// The cluster was created after release 0.4.0. An earlier cluster keeps `allkeys-lru` as its default policy, since
    /// its memory or its disk may be full of collections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_safe_defaults: bool,
}

/// The value of a parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredSetting {
    pub(crate) value: String,
    /// When it was set; 0 if by a flag. Setting the same value again overrides what was set at single nodes since.
    pub(crate) version: u64,
}

/// An edit that was made.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) id: EditId,
    /// The number of users or settings that it has removed.
    pub(crate) removed: u64,
}

/// Identifies an edit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EditId {
    /// Random for each process, which sends one edit at a time.
    pub(crate) sender: u64,
    pub(crate) number: u64,
}

/// A request to change the metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Edit {
    Users(Change),
    /// The users with which a coordinator has started. Has no effect if the cluster has some.
    Seed(String),
    /// Names and values of parameters. The value of `requirepass` is an [`crate::acl::password_rule`] for the user `default`.
    Set(Vec<(String, String)>),
    Unset(Vec<String>),
    /// The name and value of a coordinator's flag. It does not replace what CONFIG SET has stored.
    Flag(String, String),
    /// A step of the leader towards other rules of `colocate`.
    Propose(Option<Proposal>),
    /// The leader's own rules of `colocate`.
    Automatic(Vec<AutomaticRule>),
    CreateIndex(Definition),
    /// Removes the indexes that have these ids.
    DropIndexes(Vec<u64>),
    /// Raises the feature level.
    Upgrade(u16),
    /// The copy of a member, for a leader that has lost edits with its directory.
    Restore(Box<Metadata>),
}

/// The result of an edit: [`Receipt::removed`], or the error for the client.
pub(crate) type Edited = Result<u64, String>;

/// The difference between two states, for the log of voters, for grants and for files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Patch {
    pub(crate) base: Stamp,
    /// The new state, without the users that it shares with the old one.
    next: Metadata,
    /// The old lines of the users that were changed or removed.
    removed: Lines,
}

impl Patch {
    /// Returns the size of its users, settings and indexes.
    pub(crate) fn bytes(&self) -> usize {
        let settings = self.next.settings.values().map(|setting| setting.value.len());
        let users = self.next.users.iter().chain([&self.removed]).map(Lines::bytes);
        users.chain(settings).chain(self.next.indexes.iter().map(Definition::bytes)).sum()
    }
}

impl Metadata {
    /// Returns the value of `colocate`.
    pub(crate) fn colocate(&self) -> &str {
        self.settings.get(colocation::NAME).map_or("", |setting| setting.value.as_str())
    }

    /// Returns those rules, and the automatic ones.
    pub(crate) fn rules(&self) -> Result<Rules, String> {
        let automatic: Vec<_> = self.automatic.iter().map(|rule| rule.prefix.as_str()).collect();
        Rules::new(self.colocate(), &automatic.join(" "), self.rule_changes)
    }

    /// Returns the users as the text of an ACL file.
    pub(crate) fn users_text(&self) -> String {
        self.users.as_ref().map(Lines::text).unwrap_or_default()
    }

    /// Returns whether an edit would change nothing, and so need not be stored. `is_in_force` says whether all members run
    /// with the stored value of a setting.
    pub(crate) fn has_result_of(
        &self,
        edit: &Edit,
        commands: &[Entry],
        is_in_force: impl Fn(&str) -> bool,
    ) -> bool {
        let has_users_of = |change: &Change| {
            let mut next = self.users.clone();
            next.as_mut().is_some_and(|it| change.apply(it, commands).is_ok()) && next == self.users
        };
        let has_setting = |(name, value): &(String, String)| match self.settings.get(name) {
            // Unlike a value of CONFIG SET, that of a flag gives way to the next flag.
            Some(stored) => stored.version > 0 && stored.value == *value && is_in_force(name),
            None if name == Setting::Requirepass.param().name => {
                has_users_of(&Change::password(value))
            }
            None => false,
        };
        match edit {
            Edit::Users(change) => has_users_of(change),
            Edit::Set(values) => values.iter().all(has_setting),
            Edit::Unset(names) => !names.iter().any(|name| self.settings.contains_key(name)),
            _ => false,
        }
    }

    pub(crate) fn patch_since(&self, base: &Metadata) -> Patch {
        let mut patch = Patch { base: base.stamp, next: self.clone(), removed: Lines::default() };
        if let (Some(new), Some(old)) = (&self.users, &base.users) {
            let added = patch.next.users.insert(Lines::default());
            for Difference { name, before, after } in new.since(old) {
                patch.removed.set(name, before);
                added.set(name, after);
            }
        }
        patch
    }

    /// Returns `None` if the patch is for another state.
    pub(crate) fn patched(&self, Patch { base, mut next, removed }: Patch) -> Option<Metadata> {
        if let (Some(users), Some(old)) = (&mut next.users, &self.users) {
            let added = std::mem::replace(users, old.clone());
            removed.iter().for_each(|(name, _)| _ = users.set(name, None));
            added.iter().for_each(|(name, line)| _ = users.set(name, Some(line)));
        }
        (base == self.stamp).then_some(next)
    }
}
