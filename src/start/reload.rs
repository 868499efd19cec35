//! SIGHUP: applies what has changed in the configuration file, or nothing if it has a mistake.
//!
//! Only changes count, so that a signal does not undo CONFIG SET requirepass, for instance.

use super::file::Loaded;
use super::memory;
use crate::acl::{self, DEFAULT};
use crate::command::{is_own_parameter, reconfigure};
use crate::config::{Access, Effect, Kind, Param, Setting, find};
use crate::config_file::{File, Location, Saved, with_path};
use crate::server::{Role, Running, Server};
use anyhow::{Error, Result, anyhow, ensure};
use std::collections::BTreeSet;

/// Reads the file again.
pub(crate) type Reread<'a> = &'a dyn Fn(&Location) -> Result<Loaded>;

type Change<'a> = (&'static Param, &'a str);

pub(super) fn reload(reread: Reread<'_>, main: &Running, others: &[Running]) {
    let Some((file, _)) = with_path() else { return };
    let servers: Vec<&Server> = [main].into_iter().chain(others).map(|one| &*one.server).collect();
    let mut saved = file.saved.lock();
    let reloaded = reread(&file.location).and_then(|new| apply(file, &mut saved, &new, &servers));
    if let Err(error) = reloaded {
        tracing::error!("the configuration stays as it was: {error:#}");
    }
}

fn apply(file: &File, saved: &mut Saved, loaded: &Loaded, servers: &[&Server]) -> Result<()> {
    let mut new = Saved { values: loaded.values()?, users: loaded.users()? };
    let (main, overridden) = (servers[0], &loaded.content.overridden);
    ensure!(
        decides_login(&new)
            || !decides_login(saved)
            || !main.has_password()
            || overridden.contains("requirepass"),
        "the file no longer has a password: if that is meant, write `requirepass \"\"`, or restart"
    );
    let cluster = main.metadata.current();
    let (mut changes, mut at_restart, mut of_cluster) = (Vec::new(), Vec::new(), Vec::new());
    let names: BTreeSet<String> = saved.values.keys().chain(new.values.keys()).cloned().collect();
    for name in names.iter().map(String::as_str) {
        let (before, value) = (saved.values.get(name), new.values.get(name));
        if value == before || value.is_none() && overridden.contains(name) {
            continue;
        }
        let can_change = |param: &&Param| {
            matches!(param.access, Access::RunTime | Access::Config)
                && !param.is_uniform()
                && !matches!(param.effect, Effect::Refused(_))
                && !value.is_some_and(|value| main.config.lacks_snapshot_dir(param, value))
        };
        match find(name.as_bytes()).filter(can_change) {
            Some(param) if !cluster.settings.contains_key(name) => {
                changes.push((param, complete(param, value, loaded)));
                continue;
            }
            Some(_) => of_cluster.push(name),
            None => at_restart.push(name),
        }
        // It still differs at the next signal.
        match before {
            Some(before) => new.values.insert(name.to_owned(), before.clone()),
            None => new.values.remove(name),
        };
    }
    let has_acl_file =
        at_restart.contains(&"aclfile") || !main.config.text_of(Setting::Aclfile).is_empty();
    if new.users != saved.users && (has_acl_file || cluster.users.is_some()) {
        ensure!(
            !changes
                .iter()
                .any(|(param, value)| matches!(param.kind, Kind::Secret) && value.is_empty()),
            "the users cannot change now, so requirepass cannot be removed"
        );
        if has_acl_file { &mut at_restart } else { &mut of_cluster }.push("user");
        new.users.clone_from(&saved.users);
    }
    let changes: Vec<Change<'_>> =
        changes.iter().map(|(param, value)| (*param, value.as_str())).collect();
    for (param, value) in &changes {
        main.config.check(param, value).map_err(|reason| anyhow!("{}: {reason}", param.name))?;
    }
    // The last step that can fail.
    main.config.reload_tls(&changes).map_err(Error::msg)?;
    let users = (new.users != saved.users).then_some(new.users.as_str());
    for server in servers {
        change(server, &changes, users, !file.is_of_node && server.role == Role::Node)?;
    }
    let changed: Vec<_> =
        changes.iter().map(|(param, _)| param.name).chain(users.map(|_| "user")).collect();
    file.unsaved.lock().retain(|name, _| !changed.contains(&name.as_str()));
    *saved = new;
    if !at_restart.is_empty() {
        tracing::warn!("these changes need a restart: {}", at_restart.join(", "));
    }
    if !of_cluster.is_empty() {
        let has_users = of_cluster.contains(&"user");
        let hint = if has_users { "; change its users by ACL SETUSER and ACL DELUSER" } else { "" };
        let names = of_cluster.join(", ");
        tracing::warn!("the cluster's values win over these changes: {names}{hint}");
    }
    tracing::info!(changed = changed.join(" "), "configuration reloaded");
    Ok(())
}

/// Returns whether a file says who may log in as `default`. One that is half written may not.
fn decides_login(file: &Saved) -> bool {
    file.values.contains_key("requirepass")
        || acl::by_name(&file.users).is_ok_and(|users| users.contains_key(DEFAULT))
}

/// Returns the value that a parameter would have after a start.
fn complete(param: &Param, value: Option<&String>, loaded: &Loaded) -> String {
    let is = |id: Setting| param.index == id as usize;
    match value {
        Some(value) if is(Setting::ClientOutputBufferLimit) => format!("{} {value}", param.default),
        Some(value) => value.clone(),
        None if is(Setting::Maxmemory) => memory::default_for_keys(&loaded.matches).0.to_string(),
        None if is(Setting::MaxmemoryClients) => {
            memory::default_for_clients(&loaded.matches).to_string()
        }
        None => param.default.to_owned(),
    }
}

/// Applies checked changes to one server.
fn change(
    server: &Server,
    changes: &[Change<'_>],
    users: Option<&str>,
    is_node_of_up: bool,
) -> Result<()> {
    let (mut own, mut password) = (Vec::new(), None);
    for &(param, value) in changes {
        // The coordinator may need more connections to a node than it has clients.
        let is_kept = is_node_of_up
            && param.index == Setting::Maxclients as usize
            && value
                .parse()
                .is_ok_and(|most: u64| most < server.config.number_of(Setting::Maxclients));
        if matches!(param.kind, Kind::Secret) {
            password = Some(value);
        } else if is_own_parameter(server, param) && !is_kept {
            own.push((param, value));
        }
    }
    reconfigure(server, own).map_err(|error| anyhow!("{}", error.text()))?;
    let require = |password: Option<&str>| match password {
        Some(text) => server.config.set(Setting::Requirepass.param(), text).map_err(Error::msg),
        None => Ok(()),
    };
    // In this order, the server is never open while a password replaces `user default`, or the reverse.
    require(password.filter(|password| !password.is_empty()))?;
    if let Some(users) = users {
        server.install_users(users).map_err(|error| anyhow!("{}", error.text()))?;
    }
    require(password)
}
