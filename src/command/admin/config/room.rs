//! Refuses settings under which the keys would not fit.

use super::{changes, failed};
use crate::command::row::Context;
use crate::config::{Config, ExemptUse, Param, Setting, format_size, parse_size};
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use crate::store::{Exemptions, Keyspace, Policy, Tier, ceiling_of};
use std::sync::atomic::Ordering::Relaxed;

/// The settings that decide which keys may be evicted.
const PROTECTING: [Setting; 3] =
    [Setting::MaxmemoryPolicy, Setting::NoevictPrefixes, Setting::NoevictDatabases];

/// Returns whether a parameter may make values return from disk.
pub(crate) fn protects_keys(param: &Param) -> bool {
    PROTECTING.iter().any(|it| it.is(param))
}

/// `LARDER FITS parameter value [parameter value ...]`.
pub(crate) fn fits(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_room(cx.server, &changes(&cx.server.config, args)?, Some(cx.keyspace))?;
    reply.ok();
    Ok(())
}

/// Checks some changes against the keys of this node, or of this server's primaries. `locked` has the shards that the
/// caller holds.
pub(crate) fn check_room(
    server: &Server,
    changes: &[(&Param, &str)],
    mut locked: Option<&mut Keyspace<'_>>,
) -> Result<(), Error> {
    let primaries = server.own_primaries();
    for node in primaries.iter().map(|node| &**node).chain([server]) {
        let Some(store) = &node.store else { continue };
        if ExemptUse::outlasts(changes.iter().map(|(param, _)| param.name)) {
            let used = ExemptUse { bytes: store.budget.exempt(), limit: store.budget.limit() };
            for (param, value) in changes {
                used.check_limit(param, value).map_err(|reason| failed(param.name, &reason))?;
            }
        }
        check_maxdisk(&store.tier, changes)?;
        if store.tier.live_bytes() > 0 {
            let is_own =
                |it: &&mut Keyspace<'_>| it.store().is_some_and(|it| std::ptr::eq(it, &**store));
            match locked.as_deref_mut().filter(is_own) {
                Some(keyspace) => check_protected(&node.config, keyspace, changes)?,
                None => check_protected(&node.config, &mut store.lock_none(0, 0), changes)?,
            }
        }
    }
    Ok(())
}

fn check_maxdisk(tier: &Tier, changes: &[(&Param, &str)]) -> Result<(), Error> {
    let Some((param, value)) = changes.iter().find(|(param, _)| Setting::Maxdisk.is(param)) else {
        return Ok(());
    };
    let maxdisk = parse_size(value).unwrap_or(0);
    match tier.unusable.get() {
        Some(reason) if maxdisk > 0 => Err(failed(param.name, reason)),
        _ if maxdisk < tier.maxdisk() && tier.stranded.load(Relaxed) > 0 => Err(failed(
            param.name,
            "values that must not be evicted are on disk, and have no room in memory: raise maxmemory first",
        )),
        _ => Ok(()),
    }
}

/// Refuses a policy or a rule that protects more values on disk than fit into memory, where they would have to stay.
fn check_protected(
    config: &Config,
    keyspace: &mut Keyspace<'_>,
    changes: &[(&Param, &str)],
) -> Result<(), Error> {
    let Some((param, _)) = changes.iter().find(|(param, _)| protects_keys(param)) else {
        return Ok(());
    };
    let next = Config::default();
    for setting in PROTECTING.into_iter().chain([Setting::Maxmemory]) {
        let (param, current) = (setting.param(), config.get(setting.param()));
        let changed = changes.iter().find(|(param, _)| setting.is(param));
        next.set(param, changed.map_or(&current, |(_, value)| value))
            .map_err(|it| failed(param.name, &it))?;
    }
    let (policy, limit) =
        (next.choice_of::<Policy>(PROTECTING[0]), next.number_of(Setting::Maxmemory));
    let rules = Exemptions::new(&next.text_of(PROTECTING[1]), &next.text_of(PROTECTING[2]), policy);
    match keyspace.bytes_to_protect(policy, rules.as_ref()) {
        Some(bytes) if limit > 0 && bytes > ceiling_of(limit) => Err(failed(
            param.name,
            &format!(
                "the keys that could then not be evicted have values on disk, and need a maxmemory of {} to stay in \
                 memory: raise maxmemory, or delete some of those keys",
                format_size((bytes / 7 * 8).next_multiple_of(1 << 20))
            ),
        )),
        _ => Ok(()),
    }
}
