//! The requests that read and edit the metadata of a cluster: users, settings and the feature level.

use super::NO_MEMBER;
use super::config::{changes, check_room, note_for_rewrite, reconfigure};
use crate::acl::password_rule;
use crate::cluster::metadata::Edit;
use crate::command::is_logging;
use crate::command::row::Context;
use crate::command::users::password_change;
use crate::config::{Kind, Param, Setting, asks_for_log, find};
use crate::feature::{Feature, LEVEL};
use crate::resp::{Args, Error, Reply};
use crate::state::{Role, Server};
use crate::store::Policy;

/// The parameters of this server alone in a CONFIG SET that the cluster may still refuse.
#[derive(Default)]
pub(crate) struct Undo {
    /// The earlier values of those that are set already.
    earlier: Vec<(&'static Param, String)>,
    /// Passwords are set last, since their earlier values are not known.
    secrets: Vec<(&'static Param, String)>,
}

impl Undo {
    fn keep(&mut self, server: &Server, changes: &[(&'static Param, &str)]) {
        self.earlier.extend(changes.iter().map(|&(it, _)| (it, server.value_in_force(it))));
    }

    /// Sets the passwords if the cluster has stored the edit, and sets the other parameters back if not.
    pub(crate) fn finish(&self, server: &Server, is_stored: bool) {
        let changes = if is_stored { &self.secrets } else { &self.earlier };
        let changes = Vec::from_iter(changes.iter().map(|(param, value)| (*param, value.as_str())));
        if !changes.is_empty()
            && let Err(error) = reconfigure(server, changes)
        {
            tracing::warn!(error = %error.text(), "cannot finish or undo a part of a CONFIG SET");
        }
    }
}

/// Returns the edit for a request with `Runner::EditSettings` at a member, or `None` if it is executed as outside a cluster.
/// Parameters of this server alone are set at once, and added to `undo`.
pub(crate) fn edit(
    server: &Server,
    args: Args<'_>,
    undo: &mut Undo,
) -> Result<Option<Edit>, Error> {
    if args.is(1, "UPGRADE") {
        return Ok(Some(Edit::Upgrade(LEVEL)));
    }
    if args.is(1, "UNSET") {
        let name = |given: &[u8]| match find(given).filter(|param| param.may_be_stored()) {
            Some(param) => Ok(param.name.to_owned()),
            None => Err(Error::from(format!(
                "ERR '{}' is not a parameter that a cluster stores: see LARDER SETTINGS",
                given[..given.len().min(128)].escape_ascii()
            ))),
        };
        return Ok(Some(Edit::Unset(args.from(2).map(name).collect::<Result<_, _>>()?)));
    }
    let mut changes = changes(&server.config, args)?;
    check_room(server, &changes, None)?;
    check_features(server, &changes)?;
    let is_stored = stored_by(server);
    let edit = edit_of(server, &changes, &is_stored);
    if edit.is_none()
        && let Some(at) = changes.iter().position(|(param, _)| Setting::Requirepass.is(param))
        && let Some(coordinator) =
            server.process.coordinator().filter(|_| server.process.is_alone())
        && server.users.default_user().is_defined()
    {
        // As in Redis, the password of a lone server replaces those of the user `default`, which is stored.
        let (param, password) = changes.remove(at);
        undo.keep(server, &changes);
        reconfigure(server, changes)?;
        coordinator.config.set(param, password)?;
        note_for_rewrite(&coordinator, param, password);
        return Ok(Some(Edit::Users(password_change(password))));
    }
    if edit.is_some() {
        changes.retain(|(param, _)| !is_stored(param));
        // If ACL defines the user `default`, the password is refused at once.
        let is_late = |param: &Param| {
            matches!(param.kind, Kind::Secret)
                && !(Setting::Requirepass.is(param) && server.users.default_user().is_defined())
        };
        let secrets = changes.extract_if(.., |(param, _)| is_late(param));
        undo.secrets.extend(secrets.map(|(param, value)| (param, value.to_owned())));
        undo.keep(server, &changes);
        reconfigure(server, changes)?;
    }
    Ok(edit)
}

/// Refuses settings that need a higher feature level. A leader of an earlier release would store them unchecked, and its
/// nodes would ignore them.
pub(crate) fn check_features(server: &Server, changes: &[(&Param, &str)]) -> Result<(), Error> {
    for &(param, value) in changes {
        if Setting::MaxmemoryPolicy.is(param)
            && value.eq_ignore_ascii_case(Policy::VolatileStringsLru.name())
        {
            server.check_feature(Feature::LastingKeys, "keys that are exempt by their type")?;
        }
    }
    Ok(())
}

/// Returns the test whether the cluster stores a parameter that CONFIG SET changes at this member.
fn stored_by(server: &Server) -> impl Fn(&Param) -> bool + use<> {
    let is_coordinator = server.role == Role::Coordinator && server.cluster_handle().is_some();
    // A lone server has all clients itself, and forgets these parameters at a restart, as Redis does.
    let has_shared_clients = server.metadata.supports(Feature::ClusterWideCommands)
        && !server.process.is_alone()
        && (is_coordinator || server.process.is_server());
    move |param| {
        is_coordinator && param.is_of_cluster() || has_shared_clients && param.is_of_clients()
    }
}

/// Returns the edit that stores the values of a CONFIG SET, if the cluster is to store any.
fn edit_of(
    server: &Server,
    changes: &[(&Param, &str)],
    is_stored: impl Fn(&Param) -> bool,
) -> Option<Edit> {
    let stored = changes.iter().filter(|(param, _)| is_stored(param));
    // Applications turn saving off when they connect. That must not override the nodes' flags for good.
    let ends_saving = |(param, value): &(&Param, &str)| {
        let is_idle =
            Setting::Appendonly.is(param) && !asks_for_log(param, value) && !is_logging(server);
        (Setting::Save.is(param) && value.is_empty() || is_idle)
            && !server.metadata.current().settings.contains_key(param.name)
    };
    let values = stored.clone().map(|&(param, value)| {
        let normal = match param.kind {
            Kind::Secret => Some(password_rule(value)),
            // The classes that the value leaves out keep their limits.
            Kind::OutputLimits => {
                param.normalize(&format!("{} {value}", server.config.get(param))).ok()
            }
            _ => param.is_uniform().then(|| param.normalize(value).ok()).flatten(),
        };
        (param.name.to_owned(), normal.unwrap_or_else(|| value.to_owned()))
    });
    (!stored.clone().all(ends_saving)).then(|| Edit::Set(values.collect()))
}

/// CONFIG SET, unless [`edit`] has taken it.
pub(crate) fn config_set(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut changes = changes(&cx.server.config, args)?;
    check_features(cx.server, &changes)?;
    check_room(cx.server, &changes, Some(cx.keyspace))?;
    let is_stored = stored_by(cx.server);
    let edit = edit_of(cx.server, &changes, &is_stored);
    changes.retain(|(param, _)| !(Setting::Requirepass.is(param) && is_stored(param)));
    reconfigure(cx.server, changes)?;
    // The leader must learn of a node's own value, or it would skip the next edit that sets the stored value again.
    cx.server.metadata.news.notify_one();
    reply.ok();
    // This is part of a transaction, which has reached the nodes, and cannot wait for the leader.
    drop(edit.map(|edit| cx.server.metadata.submit(edit)));
    Ok(())
}

/// `LARDER SETTINGS`.
pub(crate) fn settings(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.cluster_handle().ok_or(NO_MEMBER)?;
    let metadata = cx.server.metadata.current();
    reply.map(metadata.settings.len());
    for (name, setting) in &metadata.settings {
        reply.bulk(name.as_bytes());
        reply.bulk(setting.value.as_bytes());
    }
    Ok(())
}

/// `LARDER UNSET` and `LARDER UPGRADE` outside a cluster.
pub(crate) fn no_member(
    _: &mut Context<'_, '_>,
    _: Args<'_>,
    _: &mut Reply<'_>,
) -> Result<(), Error> {
    Err(NO_MEMBER)
}
