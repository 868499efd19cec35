//! What each edit makes of the metadata, and when the leader refuses it.

use super::roll::Roll;
use crate::acl::Change;
use crate::cluster::metadata::{Edit, EditId, Metadata, Receipt, StoredSetting};
use crate::config::{ExemptUse, Setting, asks_for_log, find, format_size};
use crate::feature::{Feature, LEVEL, LEVEL_MIN};
use crate::search::add_definition;
use crate::slot::overlap;
use crate::stats::unix_us;

/// Maximum size of the text of all users. A member that starts gets that text in one message.
const USERS_BYTES_MAX: usize = 4 << 20;
/// Maximum size of the value of a setting.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Number of senders whose last edit is remembered.
pub(crate) const RECEIPTS_MAX: usize = 64;

/// Returns the metadata after an edit, or `None` if it has no effect. `blockers` are the addresses of members that may
/// not support this release's feature level.
///
/// # Errors
/// The reply to the client.
pub(crate) fn edited(
    current: &Metadata,
    (id, edit): (EditId, Edit),
    roll: &Roll,
    blockers: &[String],
) -> Result<Option<Metadata>, String> {
    let (mut next, mut removed) = (current.clone(), 0);
    let version = current.stamp.version.saturating_add(1).max(unix_us() / 1000);
    match edit {
        Edit::Restore(mut copy) => {
            copy.stamp.restores = copy.stamp.restores.max(current.stamp.restores).saturating_add(1);
            return Ok(copy.stamp.supersedes(&current.stamp).then_some(*copy));
        }
        Edit::Upgrade(level) if level <= current.stamp.level => return Ok(None),
        Edit::Upgrade(LEVEL_MIN) => {
            // The version stays. If this leader has lost its metadata, the copy of a member must still supersede it.
            next.stamp.level = LEVEL_MIN;
            return Ok(Some(next));
        }
        Edit::Upgrade(level) if level > LEVEL => {
            return Err("ERR the leader runs an earlier release: upgrade it first".to_owned());
        }
        Edit::Upgrade(_) if !blockers.is_empty() => {
            return Err(format!(
                "ERR these members run an earlier release, or are down: {}. Upgrade or start them first",
                blockers.join(", ")
            ));
        }
        Edit::Upgrade(level) => next.stamp.level = level,
        Edit::Seed(_) if current.users.is_some() => return Ok(None),
        Edit::Seed(text) => _ = change_users(&mut next, &Change::Load(text))?,
        Edit::Users(change) => removed = change_users(&mut next, &change)?,
        Edit::Set(values) => {
            let mut uses: Vec<_> = roll.exempt_uses().collect();
            uses.retain(|_| ExemptUse::outlasts(values.iter().map(|(name, _)| name.as_str())));
            for (name, value) in values {
                if name == Setting::Requirepass.param().name {
                    change_users(&mut next, &Change::password(&value))?;
                    continue;
                }
                check(&name, &value, roll, &uses).map_err(|reason| {
                    format!(
                        "ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
                    )
                })?;
                next.settings.insert(name, StoredSetting { value, version });
            }
        }
        Edit::Flag(name, _) if current.settings.get(&name).is_some_and(|it| it.version > 0) => {
            return Err(format!(
                "ERR CONFIG SET has stored another value, until LARDER UNSET {name}"
            ));
        }
        Edit::Flag(name, mut value) => {
            if let Some((param, stored)) = find(name.as_bytes()).zip(current.settings.get(&name)) {
                value = param.with_flag(&stored.value, &value).map_err(|it| format!("ERR {it}"))?;
            }
            next.settings.insert(name, StoredSetting { value, version: 0 });
        }
        Edit::CreateIndex(index) => {
            add_definition(&mut next.indexes, index).map_err(|error| error.text().into_owned())?;
        }
        Edit::DropIndexes(ids) => next.indexes.retain(|index| !ids.contains(&index.id)),
        Edit::Propose(proposal) => next.proposal = proposal,
        Edit::Automatic(rules) => next.automatic = rules,
        Edit::Unset(names) => {
            removed = names.iter().filter_map(|name| next.settings.remove(name)).count() as u64;
        }
    }
    if current.stamp.version == 0 {
        next.stamp.lineage = fastrand::u64(1..);
    }
    next.stamp.version = version;
    let manual = next.colocate().to_owned();
    next.automatic.retain(|rule| !manual.split_whitespace().any(|it| overlap(it, &rule.prefix)));
    if next.rules() != current.rules() {
        next.rule_changes += 1;
        // A coordinator that was cut off for too long to be asked must not subscribe by the old rules.
        (next.proposal, next.stamp.is_leased) = (None, true);
    }
    if id == EditId::default() {
        return Ok(Some(next));
    }
    next.receipts.retain(|receipt| receipt.id.sender != id.sender);
    next.receipts.insert(0, Receipt { id, removed });
    next.receipts.truncate(RECEIPTS_MAX);
    Ok(Some(next))
}

/// Returns how many users the change has deleted.
fn change_users(metadata: &mut Metadata, change: &Change) -> Result<u64, String> {
    let mut users = metadata.users.clone().unwrap_or_default();
    let changed = change.apply(&mut users, crate::command::entries());
    let deleted = changed.map_err(|error| error.text().into_owned())?;
    // A leader of release 0.4.0 would refuse every change of users that take over 1 MB.
    let is_upgraded = metadata.stamp.level >= Feature::MetadataPatches.level();
    let bytes_max = if is_upgraded { USERS_BYTES_MAX } else { 1 << 20 };
    if users.bytes() > bytes_max {
        let most = format_size(bytes_max as u64);
        return Err(format!(
            "ERR the rules of all users of a cluster may take {most}: nothing was changed"
        ));
    }
    if !users.is_empty() || metadata.users.is_some() {
        (metadata.users, metadata.stamp.is_leased) = (Some(users), true);
    }
    Ok(deleted)
}

/// Checks what the client's coordinator cannot know about a value.
fn check(name: &str, value: &str, roll: &Roll, uses: &[ExemptUse]) -> Result<(), String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("argument must be at most {VALUE_BYTES_MAX} bytes"));
    }
    let lacks_directory = |flag: &str, node: &str| {
        let which =
            if roll.has_several_nodes() { format!(" (node {node})") } else { String::new() };
        format!("this cache keeps nothing on disk without --dir or {flag}{which}")
    };
    if let Some(param) = find(name.as_bytes()) {
        uses.iter().try_for_each(|used| used.check_limit(param, value))?;
        if Setting::Maxdisk.is(param)
            && value != "0"
            && let Some(node) = roll.node_without_disk()
        {
            return Err(lacks_directory("--disk-dir", node));
        }
    }
    let logs = find(name.as_bytes()).is_some_and(|param| asks_for_log(param, value));
    let saves =
        find(name.as_bytes()).is_some_and(|param| Setting::Save.is(param)) && !value.is_empty();
    match roll.node_without_snapshots().filter(|_| saves || logs) {
        Some(node) => Err(lacks_directory("--snapshot-dir", node)),
        None => Ok(()),
    }
}
