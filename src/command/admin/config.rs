//! CONFIG: the parameters.

mod room;

pub(crate) use room::{check_room, fits, protects_keys};

use crate::command::row::Context;
use crate::command::users::{replace, require_password};
use crate::config::file::{FILE, with_path};
use crate::config::{
    Access, Config, Effect, Kind, PARAMS, Param, Scope, Setting, Trait, find_named,
};
use crate::glob::Pattern;
use crate::logging;
use crate::resp::{Args, Error, Reply};
use crate::state::{NODE_CLIENTS_MIN, Process, Role, Server};
use std::sync::atomic::Ordering::Relaxed;

/// Returns whether a parameter applies to this server. A coordinator asks its nodes for the others.
pub(crate) fn is_own(server: &Server, param: &Param) -> bool {
    match server.role {
        Role::Node => param.scope != Scope::Coordinator,
        // The coordinator of `larder server` times its own commands for SLOWLOG and LATENCY.
        Role::Coordinator
            if Setting::SlowlogLogSlowerThan.is(param)
                || Setting::LatencyMonitorThreshold.is(param) =>
        {
            server.process.is_server()
        }
        // Tools expect a value for these, even if no node is up.
        Role::Coordinator => param.scope != Scope::Node || param.has(Trait::NeedsDisk),
    }
}

pub(crate) fn get(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // The node of a lone server answers for its coordinator too.
    let coordinator = cx.server.own_coordinator().filter(|_| cx.session.is_local());
    let owner =
        |param: &Param| coordinator.filter(|_| !param.is_read_from_nodes()).unwrap_or(cx.server);
    let own = PARAMS.iter().filter(|param| is_own(owner(param), param));
    let names = own.flat_map(|param| param.names().map(move |name| (name, param)));
    let (mut found, mut others) = (Vec::new(), names.enumerate().collect::<Vec<_>>());
    for pattern in args.from(2) {
        // Parses each pattern once, and keeps only one at a time in memory.
        let pattern = Pattern::new(&pattern.to_ascii_lowercase());
        found.extend(others.extract_if(.., |(_, (name, _))| pattern.matches(name.as_bytes())));
    }
    found.sort_unstable_by_key(|(at, _)| *at);
    reply.map(found.len());
    for (_, (name, param)) in found {
        reply.bulk(name.as_bytes());
        reply.bulk(owner(param).value_in_force(param).as_bytes());
    }
    Ok(())
}

fn failed(name: &str, reason: &str) -> Error {
    Error::from(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
}

/// Parses and checks the parameters of CONFIG SET, each with its new value, without changing any.
pub(crate) fn changes<'a>(
    config: &Config,
    args: Args<'a>,
) -> Result<Vec<(&'static Param, &'a str)>, Error> {
    if !args.len().is_multiple_of(2) {
        return Err(Error::SYNTAX);
    }
    // Checks all names before all values, to report the same error as Redis if there are several.
    let mut named: Vec<(&Param, &str, &[u8])> = Vec::new();
    let mut refusal = None;
    for at in (2..args.len()).step_by(2) {
        let given = String::from_utf8_lossy(args.at(at));
        let Some((param, name)) = find_named(args.at(at)) else {
            let text = b"ERR Unknown option or number of arguments for CONFIG SET - '";
            return Err(refusal.unwrap_or_else(|| Error::quoting(&[text, args.at(at), b"'"])));
        };
        let reason = match param.access {
            Access::Start | Access::Fixed => Some("can't set immutable config"),
            Access::Protected => Some("can't set protected config"),
            _ if named.iter().any(|(other, ..)| other.index == param.index) => {
                Some("duplicate parameter")
            }
            _ => None,
        };
        refusal = refusal.or_else(|| reason.map(|reason| failed(&given, reason)));
        named.push((param, name, args.at(at + 1)));
    }
    if let Some(error) = refusal {
        return Err(error);
    }
    let checked = named.into_iter().map(|(param, name, value)| {
        let value = str::from_utf8(value).map_err(|_| failed(name, "argument must be text"))?;
        config.check(param, value).map_err(|reason| failed(name, &reason))?;
        Ok((param, value))
    });
    checked.collect()
}

/// Sets parameters of a member, and makes them take effect. In `larder server`, those that the cluster does not store
/// hold for the whole process, whichever of its ports got the request.
pub(crate) fn reconfigure(server: &Server, mut changes: Vec<(&Param, &str)>) -> Result<(), Error> {
    check_uniform(server, &mut changes)?;
    if server.process.is_server() {
        let own = changes.extract_if(.., |(param, _)| param.is_of_cluster()).collect();
        reconfigure_process(&server.process, &changes)?;
        changes = own;
    }
    apply(server, changes, true)
}

/// Sets parameters on all members of a process to which they apply.
pub(crate) fn reconfigure_process(
    process: &Process<Server>,
    changes: &[(&Param, &str)],
) -> Result<(), Error> {
    let _configuring = process.configuring.lock();
    let coordinator = process.coordinator();
    for member in process.members() {
        let is_inner = member.role == Role::Node && coordinator.is_some();
        let is_kept = |param: &Param, value: &str| {
            param.has(Trait::OfMember)
                || Setting::Maxclients.is(param)
                    && value.parse().is_ok_and(|most: u64| most < NODE_CLIENTS_MIN)
        };
        let mut own = changes.to_vec();
        own.retain(|(param, value)| is_own(&member, param) && !(is_inner && is_kept(param, value)));
        check_uniform(&member, &mut own)?;
        apply(&member, own, true)?;
    }
    if let Some((sentinel, coordinator)) = process.sentinel().zip(coordinator) {
        sentinel
            .config
            .set_number_of(Setting::Maxclients, coordinator.config.number_of(Setting::Maxclients));
    }
    Ok(())
}

/// Refuses changes of the parameters that only the cluster sets, and removes those that change nothing.
fn check_uniform(server: &Server, changes: &mut Vec<(&Param, &str)>) -> Result<(), Error> {
    for (param, value) in changes.extract_if(.., |(param, _)| param.is_uniform()) {
        let reason = match server.cluster_handle() {
            _ if param.normalize(value) == Ok(server.value_in_force(param)) => continue,
            None => "it needs a cluster, not a fixed list or a node on its own",
            Some(_) => "it holds for the whole cluster: set it at a coordinator, outside MULTI",
        };
        return Err(failed(param.name, reason));
    }
    Ok(())
}

/// Applies a parameter that the cluster has set or unset.
pub(crate) fn adopt_setting(server: &Server, param: &Param, value: &str) -> Result<(), Error> {
    apply(server, vec![(param, value)], !is_kept_by_cluster(server))
}

/// Returns whether a cluster keeps users and settings. A copy in the file would outlast their removal.
fn is_kept_by_cluster(server: &Server) -> bool {
    server.cluster_handle().is_some() && !server.metadata.is_transient.load(Relaxed)
}

fn apply(
    server: &Server,
    mut changes: Vec<(&Param, &str)>,
    is_for_file: bool,
) -> Result<(), Error> {
    let config = &server.config;
    let level = config.number_of(Setting::Loglevel);
    // Only the nodes know whether they can save.
    changes.retain(|(param, _)| server.role == Role::Node || !param.has(Trait::NeedsDisk));
    if let Some((param, _)) =
        changes.iter().find(|(param, value)| config.lacks_snapshot_dir(param, value))
    {
        let flag = if Setting::Maxdisk.is(param) { "--disk-dir" } else { "--snapshot-dir" };
        let reason = format!("this cache keeps nothing on disk without --dir or {flag}");
        return Err(failed(param.name, &reason));
    }
    if let Some((param, _)) = changes.iter().find(|(param, _)| param.is_of_tls()) {
        config.reload_tls(&changes).map_err(|reason| failed(param.name, &reason))?;
    }
    if let Some((_, password)) =
        changes.iter().find(|(param, _)| param.index == Setting::Requirepass as usize)
    {
        require_password(server, password)?;
    }
    for (param, value) in changes {
        // `changes` has checked all values, so this cannot fail half-way.
        config.set(param, value).map_err(|reason| failed(param.name, &reason))?;
        if is_for_file {
            note_for_rewrite(server, param, value);
        } else if let Some(file) = FILE.get() {
            file.unsaved.lock().remove(param.name);
        }
    }
    if let Some(store) = &server.store {
        let separator = store.usage.separator();
        config.apply_to(store);
        if store.usage.separator() != separator {
            server.stats.forget_prefixes();
        }
        server.stats.rearm();
    }
    server.stats.set_tracking(config.is_yes(Setting::LatencyTracking));
    if config.number_of(Setting::Loglevel) != level {
        logging::set_level(config.number_of(Setting::Loglevel));
    }
    server.limit_clients();
    server.reconsider_log();
    Ok(())
}

pub(super) fn note_for_rewrite(server: &Server, param: &Param, value: &str) {
    let Some(file) = FILE.get().filter(|_| is_own(server, param)) else { return };
    // The file of `up` has the values of its coordinator, where that has any.
    let is_in_file = file.is_of_node || server.role != Role::Node || param.scope == Scope::Node;
    if is_in_file && !matches!(param.effect, Effect::Refused(_)) {
        let is_hidden = matches!(param.kind, Kind::Secret);
        file.note_change(
            param,
            if is_hidden { value.to_owned() } else { server.config.get(param) },
        );
    }
}

pub(crate) fn rewrite(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (file, _) =
        with_path().ok_or(Error::new("ERR The server is running without a config file"))?;
    let is_main = file.is_of_node || cx.server.role != Role::Node;
    let has_users = is_main
        && !is_kept_by_cluster(cx.server)
        && cx.server.config.text_of(Setting::Aclfile).is_empty();
    file.rewrite(|| has_users.then(|| cx.server.users.text()), replace)
        .map_err(|error| Error::from(format!("ERR Rewriting config file: {error:#}")))?;
    reply.ok();
    Ok(())
}

pub(crate) fn resetstat(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.keyspace.reset_stats();
    cx.server.node().inspect(|node| node.disk_latency.reset());
    cx.server.stats.reset();
    cx.server.transactions.reset();
    cx.server.denials.lock().reset_counts();
    cx.server.clients.memory.reset();
    cx.server.scripts.reset_evicted();
    reply.ok();
    Ok(())
}
