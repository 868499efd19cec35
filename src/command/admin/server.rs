//! Commands for the whole server: DBSIZE, INFO, MEMORY, flushing, shutdown.

use super::saving::can_save;
use crate::command::flushing::Flushing;
use crate::command::options::int;
use crate::command::row::Context;
use crate::command::row::Walk;
use crate::command::walk::{Flush, at_once};
use crate::config::Setting;
use crate::config::file::opens_directory_on_demand;
use crate::extensions::MODULE_VERSION;
use crate::inspect::doctor;
use crate::inspect::info;
use crate::resp::{Args, Error, Reply};
use crate::spec::modules;
use crate::state::{AtStop, Exposure, NodeState, Role};
use crate::stats::process;
use crate::stats::unix_us;
use crate::store::Access;
use crate::store::{Exemptions, Policy};
use std::sync::atomic::Ordering::Relaxed;

pub(crate) fn dbsize(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let db = usize::from(cx.keyspace.db);
    reply.int(cx.keyspace.shown_databases()[db].keys as i64);
    Ok(())
}

fn check_flush(args: Args<'_>) -> Result<(), Error> {
    let known = args.len() == 1 || (args.len() == 2 && (args.is(1, "ASYNC") || args.is(1, "SYNC")));
    if known { Ok(()) } else { Err(Error::SYNTAX) }
}

pub(crate) fn flushall(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_flush(args)?;
    let _flushing = Flushing::note(cx, crate::store::DbSet::MAX)?;
    cx.keyspace.try_flush(None);
    // As in Redis, the reply waits for a snapshot, so that a crash does not bring the keys back.
    let saves = |node: &&NodeState| can_save(node) && !cx.server.save_rules().is_empty();
    if let Some(node) = cx.server.node().filter(saves) {
        node.saves.note_flush();
        node.saves.request_for_output();
        cx.session.exposure.bits |= Exposure::SAVED;
    }
    reply.ok();
    Ok(())
}

/// If other databases contain keys, the memory is freed before the reply, as in Redis, unless ASYNC is given.
pub(crate) fn flushdb_walk(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
) -> Result<Box<dyn Walk>, Error> {
    check_flush(args)?;
    let db = cx.keyspace.db;
    let flushing = Flushing::note(cx, 1 << db)?;
    let waits = !args.is(1, "ASYNC") && !cx.session.execution.in_exec;
    Ok(Box::new(Flush::new(db, waits, flushing)))
}

pub(crate) fn flushdb(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    at_once(flushdb_walk, cx, args, reply)
}

/// Returns whether the client has selected a database whose keys are never evicted.
fn has_exempt_database(cx: &Context<'_, '_>) -> bool {
    let (server, primaries) = (cx.server, cx.server.own_primaries());
    let rules = match server.store.iter().chain(primaries.iter().flat_map(|it| &it.store)).next() {
        Some(store) => store.budget.exemptions(),
        None => {
            let metadata = server.metadata.current();
            let stored = metadata.settings.get(Setting::NoevictDatabases.param().name);
            stored.and_then(|it| Exemptions::new("", &it.value, Policy::AllkeysLru)).map(Into::into)
        }
    };
    rules.is_some_and(|rules| rules.has_database(cx.session.db()))
}

pub(crate) fn info(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut sections = info::wanted(args.from(1));
    let mut own = None;
    if cx.server.is_sentinel() {
        let is_asked = sections.len() > 1 || (1..args.len()).any(|at| args.is(at, "SENTINEL"));
        own = is_asked.then(|| super::super::sentinel::info(cx)).transpose()?;
        sections.retain(|name| ["server", "clients", "cpu"].contains(name));
    }
    let is_restricted = !cx.session.user.permissions.read_all_keys();
    let is_of_nodes = sections.iter().any(|section| info::SECTIONS_OF_NODES.contains(section));
    let in_script = cx.session.execution.in_script;
    let is_for_client = cx.session.is_local() || in_script && cx.session.is_routed();
    let coordinator = cx.server.own_coordinator().filter(|_| is_for_client);
    let server = coordinator.unwrap_or(cx.server);
    let mut text = info::render(server, cx.server, cx.keyspace, &sections);
    if coordinator.is_some() && !in_script && sections.contains(&"nodes") {
        let line = info::own_node_line(cx.server, cx.keyspace, concealed_memory(cx));
        info::add_nodes(&mut text, [line]);
    }
    let is_exempt = has_exempt_database(cx);
    let text = if is_exempt { info::without_eviction(&text) } else { text };
    let text = match (is_restricted && is_of_nodes, cx.server.role) {
        (false, _) => text,
        (true, Role::Node) => info::concealed(&text),
        (true, Role::Coordinator) => info::TO_CONCEAL.to_owned() + &text,
    };
    let gap = if own.is_some() && !text.is_empty() { "\r\n" } else { "" };
    reply.verbatim(&(text + gap + own.as_deref().unwrap_or_default()));
    Ok(())
}

pub(crate) fn memory_usage(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match args.len() {
        3 => {}
        5 if args.is(3, "SAMPLES") => {
            if int(args.at(4))? < 0 {
                return Err(Error::SYNTAX);
            }
        }
        _ => return Err(Error::SYNTAX),
    }
    match cx.keyspace.outline(args.at(2), Access::Measure) {
        Some(view) => reply.int(view.charged as i64),
        None => reply.null(),
    }
    Ok(())
}

/// Returns the memory to show instead of the real figures, if values are compressed and the user may not read all keys. A
/// coordinator may be asking for such a user.
fn concealed_memory(cx: &Context<'_, '_>) -> Option<u64> {
    let is_trusted = cx.session.user.permissions.read_all_keys() && !cx.session.is_coordinator();
    let store = cx.keyspace.store().filter(|_| !is_trusted)?;
    let ((values, saved), (_, dictionaries)) =
        (cx.keyspace.compressed(), store.compression.dictionaries());
    let full = (store.budget.used() as u64 + saved).saturating_sub(dictionaries as u64);
    (values > 0).then(|| info::full_memory(full, store.budget.limit()))
}

pub(crate) fn memory_stats(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (used, peak) = match cx.keyspace.store() {
        Some(store) => (store.budget.used() as u64, store.budget.peak() as u64),
        None => (0, 0),
    };
    let (allocated, active, resident) = info::allocator(cx.keyspace);
    let real = [used, peak, allocated, active, resident, process::resident_bytes()];
    let [used, peak, allocated, active, resident, rss] =
        concealed_memory(cx).map_or(real, |it| [it; 6]);
    let (startup, overhead) = (cx.server.startup_bytes, cx.keyspace.overhead() as u64);
    let clients = info::clients_memory(cx.server);
    let dataset = used.saturating_sub(overhead);
    let keys: u64 = cx.keyspace.databases().iter().map(|db| db.keys).sum();
    let ratio = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
    // A coordinator recomputes these from the sums over its nodes.
    let ratios = [
        ("dataset.percentage", 100.0 * ratio(dataset, used.saturating_sub(startup))),
        ("peak.percentage", 100.0 * ratio(used, peak)),
        ("fragmentation", ratio(rss, allocated.max(used))),
    ];
    let fields = [
        ("peak.allocated", peak),
        ("total.allocated", used),
        ("startup.allocated", startup),
        ("replication.backlog", 0),
        ("clients.slaves", 0),
        ("clients.normal", clients),
        ("aof.buffer", 0),
        ("lua.caches", 0),
        ("functions.caches", 0),
        ("overhead.total", overhead),
        ("keys.count", keys),
        ("keys.bytes-per-key", used.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", dataset),
        ("allocator.allocated", allocated),
        ("allocator.active", active),
        ("allocator.resident", resident),
        ("rss.bytes", rss),
    ];
    reply.map(fields.len() + ratios.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.int(value as i64);
    }
    for (name, value) in ratios {
        reply.bulk(name.as_bytes());
        reply.double(value);
    }
    Ok(())
}

pub(crate) fn memory_doctor(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.verbatim(&doctor::memory(cx.server, cx.keyspace));
    Ok(())
}

pub(crate) fn memory_malloc_stats(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match concealed_memory(cx) {
        Some(_) => reply.verbatim(
            "Values are compressed: ask the node itself, as a user who may read all keys.\n",
        ),
        None => reply.verbatim(&process::allocator_report()),
    }
    Ok(())
}

/// Replies at once: a separate thread does the work.
pub(crate) fn memory_purge(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if let Some(store) = cx.keyspace.store() {
        store.purge();
    }
    reply.ok();
    Ok(())
}

pub(crate) fn module_list(
    _: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.array(modules().count());
    for module in modules() {
        reply.map(4);
        ["name", module, "ver"].iter().for_each(|it| reply.bulk(it.as_bytes()));
        reply.int(MODULE_VERSION);
        ["path", "", "args"].iter().for_each(|it| reply.bulk(it.as_bytes()));
        reply.array(0);
    }
    Ok(())
}

pub(crate) fn time(
    _: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let us = unix_us();
    reply.array(2);
    reply.bulk((us / 1_000_000).to_string().as_bytes());
    reply.bulk((us % 1_000_000).to_string().as_bytes());
    Ok(())
}

pub(crate) fn shutdown(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    _: &mut Reply<'_>,
) -> Result<(), Error> {
    let known = ["SAVE", "NOSAVE", "NOW", "FORCE", "ABORT"];
    let given = |word: &str| (1..args.len()).any(|at| args.is(at, word));
    let abort = given("ABORT");
    if (1..args.len()).any(|at| !known.iter().any(|word| args.is(at, word)))
        || (given("SAVE") && given("NOSAVE"))
        || (abort && args.len() > 2)
    {
        return Err(Error::SYNTAX);
    }
    if abort {
        return Err(Error::new("ERR No shutdown in progress."));
    }
    let is_off = opens_directory_on_demand() && !cx.server.process.saves();
    if given("SAVE") && (is_off || cx.server.config.text_of(Setting::SnapshotDir).is_empty()) {
        return Err(Error::new("ERR this cache keeps nothing on disk; use SHUTDOWN NOSAVE"));
    }
    let busy = cx.server.busy_local_node();
    let running = &busy.as_deref().unwrap_or(cx.server).scripts.running;
    let is_busy = running.is_slow();
    if is_busy && !given("NOSAVE") {
        return Err(running.busy());
    }
    cx.server.set_at_stop(AtStop::of(given));
    cx.server.process.was_asked_to_save.store(true, Relaxed);
    tracing::info!(client = cx.session.client.addr, "SHUTDOWN: stopping");
    // A cluster node hands over its slots first. While a script takes too long, it cannot: the script has locked all
    // keys, and has changed only a part of those that it wants to.
    if !cx.server.stop_with_nodes(given("FORCE")) && (given("NOW") || is_busy || !cx.server.leave())
    {
        cx.server.stop();
    }
    // As in Redis, there is no reply: the connection is closed.
    cx.session.closing = true;
    let process = &cx.server.process;
    let ends_process = process.members().first().is_some_and(|it| std::ptr::eq(&**it, cx.server));
    cx.session.awaits_exit = ends_process && process.saves() && !given("NOSAVE");
    Ok(())
}
