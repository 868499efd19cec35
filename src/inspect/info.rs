//! The text of INFO, with the sections and fields that tools read.

use crate::config::Setting;
use crate::extensions::MODULE_VERSION;
use crate::spec::modules;
use crate::state::{Client, Server, SyncPolicy, Topic};
use crate::stats::unix_us;
use crate::stats::{Stats, process};
use crate::store::{Keyspace, Policy, Tier};
use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

/// The sections in their order, and whether `INFO` without an argument shows them. Own sections come last: some tools
/// look for the first occurrence of a field's name.
pub(crate) const SECTIONS: &[(&str, bool)] = &[
    ("server", true),
    ("clients", true),
    ("memory", true),
    ("persistence", true),
    ("stats", true),
    ("replication", true),
    ("cpu", true),
    ("modules", true),
    ("commandstats", false),
    ("errorstats", true),
    ("latencystats", false),
    ("cluster", true),
    ("keyspace", true),
    ("larder", true),
    ("nodes", true),
];

/// The sections for which a coordinator needs data from its nodes.
pub(crate) const SECTIONS_OF_NODES: [&str; 5] =
    ["memory", "persistence", "stats", "keyspace", "nodes"];

/// Returns the sections requested by the arguments of INFO.
pub(crate) fn wanted<'a>(names: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<&'static str> {
    let asked = |word: &str| names.clone().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
    let default = names.clone().next().is_none() || asked("default");
    let all = asked("all") || asked("everything");
    let sections =
        SECTIONS.iter().filter(|(name, shown)| all || asked(name) || (default && *shown));
    sections.map(|(name, _)| *name).collect()
}

/// Returns the sections of `server`, with the keys, memory and files of `node`. A script at a node of `larder server` thus
/// sees the server that its client has connected to. A coordinator adds `# Nodes` when it has asked its nodes.
pub(crate) fn render(
    server: &Server,
    node: &Server,
    keyspace: &Keyspace<'_>,
    sections: &[&str],
) -> String {
    let mut out = String::new();
    for section in sections {
        let mut body = String::new();
        let known = match *section {
            "server" => server_section(server, &mut body),
            "clients" => clients_section(server, &mut body),
            "memory" => memory_section(server, node, keyspace, &mut body),
            "persistence" => persistence_section(node, keyspace, &mut body),
            "stats" => stats_section(server, node, keyspace, &mut body),
            "replication" => super::replication::section(server, &mut body),
            "cpu" => cpu_section(&mut body),
            "modules" => modules().try_for_each(|name| {
                let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
                write!(body, "module:name={name},ver={MODULE_VERSION},{rest}\r\n")
            }),
            "commandstats" => commandstats_section(server, &mut body),
            "errorstats" => errorstats_section(server, &mut body),
            "latencystats" => latencystats_section(server, &mut body),
            "cluster" => {
                writeln!(body, "cluster_enabled:{}\r", u8::from(server.is_cluster()))
            }
            "keyspace" => keyspace_section(keyspace, &mut body),
            "larder" => larder_section(server, &mut body),
            _ => continue,
        };
        // Writing to a string cannot fail.
        if known.is_ok() {
            if !out.is_empty() {
                out.push_str("\r\n");
            }
            let (first, rest) = section.split_at(1);
            let title =
                if *section == "cpu" { "CPU".to_owned() } else { first.to_uppercase() + rest };
            out.push_str(&format!("# {title}\r\n{body}"));
        }
    }
    out
}

/// Adds the section `# Nodes`, from the address and the [`node_line`] of each node.
pub(crate) fn add_nodes<'a>(info: &mut String, nodes: impl IntoIterator<Item = (&'a str, String)>) {
    info.push_str(if info.is_empty() { "# Nodes\r\n" } else { "\r\n# Nodes\r\n" });
    for (number, (addr, line)) in nodes.into_iter().enumerate() {
        info.push_str(&format!("node{number}:addr={addr},{line}\r\n"));
    }
}

/// The figures in the line of a node, each with its name in the node's own INFO.
pub(crate) const NODE_FIGURES: [(&str, &str); 9] = [
    ("memory", "used_memory"),
    ("maxmemory", "maxmemory"),
    ("hits", "keyspace_hits"),
    ("misses", "keyspace_misses"),
    ("evictions", "evicted_keys"),
    ("expirations", "expired_keys"),
    ("ops_per_sec", "instantaneous_ops_per_sec"),
    ("p50_us", "latency_p50_us"),
    ("p99_us", "latency_p99_us"),
];

/// Returns the line of a node that has answered, with its [`NODE_FIGURES`].
pub(crate) fn node_line(
    state: &str,
    keys: u64,
    figures: impl IntoIterator<Item = String>,
) -> String {
    let named = NODE_FIGURES.iter().zip(figures).map(|((name, _), it)| format!(",{name}={it}"));
    format!("state={state},keys={keys}{}", String::from_iter(named))
}

/// Returns the address and the line of a node in this process. `memory` replaces the real figure.
pub(crate) fn own_node_line<'a>(
    node: &'a Server,
    keyspace: &Keyspace<'_>,
    memory: Option<u64>,
) -> (&'a str, String) {
    let budget = node.store.as_ref().map(|store| &store.budget);
    let (used, limit) = budget.map_or((0, 0), |it| (it.used() as u64, it.limit()));
    let (shard, latency, [rate, ..]) = (keyspace.stats(), node.stats.latency(), node.stats.rates());
    let memory = memory.unwrap_or(used);
    let counts = [memory, limit, shard.hits, shard.misses, shard.evicted, shard.expired, rate];
    let latencies = [50.0, 99.0].map(|percent| format!("{:.1}", latency.percentile_us(percent)));
    let keys = keyspace.shown_databases().iter().map(|db| db.keys).sum();
    let line = node_line("up", keys, counts.iter().map(u64::to_string).chain(latencies));
    (node.member().map_or("", |it| &it.address), line)
}

/// Returns the sum of a figure over a server and its node, which may be the same.
fn of_both(server: &Server, node: &Server, figure: impl Fn(&Server) -> u64) -> u64 {
    figure(node) + if std::ptr::eq(server, node) { 0 } else { figure(server) }
}

/// Constant fields, as there is no fork.
const NO_FORK: &str = "current_cow_peak:0\r\ncurrent_cow_size_age:0\r\ncurrent_fork_perc:0.00\r\n\
    rdb_last_load_keys_expired:0\r\nrdb_last_cow_size:0\r\naof_last_cow_size:0\r\n\
    module_fork_in_progress:0\r\nmodule_fork_last_cow_size:0\r\n";

type Written = std::fmt::Result;

fn server_section(server: &Server, out: &mut String) -> Written {
    let uptime = server.started.elapsed().as_secs();
    writeln!(out, "redis_version:{}\r", server.config.text_of(Setting::RedisVersion))?;
    writeln!(out, "redis_git_sha1:00000000\r\nredis_git_dirty:0\r")?;
    writeln!(out, "redis_build_id:larder-{}\r", env!("CARGO_PKG_VERSION"))?;
    writeln!(
        out,
        "redis_mode:{}\r\nos:{} {}\r",
        server.mode(),
        std::env::consts::OS,
        std::env::consts::ARCH
    )?;
    writeln!(out, "arch_bits:{}\r\nmonotonic_clock:POSIX clock_gettime\r", usize::BITS)?;
    // Redis also reports this version if another compiler than GCC has built it.
    writeln!(out, "multiplexing_api:epoll\r\natomicvar_api:rust-std\r\ngcc_version:0.0.0\r")?;
    writeln!(out, "process_id:{}\r", std::process::id())?;
    writeln!(
        out,
        "process_supervised:no\r\nrun_id:{}\r\ntcp_port:{}\r",
        server.run_id,
        server.port()
    )?;
    writeln!(out, "server_time_usec:{}\r", unix_us())?;
    writeln!(out, "uptime_in_seconds:{uptime}\r\nuptime_in_days:{}\r", uptime / 86_400)?;
    let hz = server.config.text_of(Setting::Hz);
    // Redis's LRU clock: 24 bits of the time in seconds.
    let clock = (server.now_us() / 1_000_000) & 0x00ff_ffff;
    writeln!(out, "hz:{hz}\r\nconfigured_hz:{hz}\r\nlru_clock:{clock}\r")?;
    let file = crate::config::file::with_path().map(|(_, path)| path.to_string_lossy());
    writeln!(
        out,
        "executable:{}\r\nconfig_file:{}\r",
        process::executable(),
        file.unwrap_or_default()
    )?;
    writeln!(out, "io_threads_active:{}\r", u8::from(server.workers_in_use() > 1))?;
    writeln!(out, "availability_zone:{}\r", server.config.text_of(Setting::Zone))
}

/// Returns the allocated bytes, bytes in active pages, and resident bytes: those of the allocator, plus the store's
/// cells, which are mapped separately.
pub(crate) fn allocator(keyspace: &Keyspace<'_>) -> (u64, u64, u64) {
    let (allocated, active, resident) = process::recent_allocator();
    let cells = keyspace.cells();
    let (used, committed) = (cells.used as u64, cells.committed as u64);
    (allocated + used, active + committed, resident + committed)
}

/// Returns the buffer sizes of each client: requests, replies.
fn buffers(server: &Server) -> impl Iterator<Item = (u64, u64)> {
    server.clients.all().into_iter().map(|client| client.buffers())
}

/// Returns the memory for clients in bytes, which `maxmemory` does not include.
pub(crate) fn clients_memory(server: &Server) -> u64 {
    server.clients.all().iter().map(|client| client.memory()).sum()
}

fn clients_section(server: &Server, out: &mut String) -> Written {
    let max = server.config.number_of(Setting::Maxclients);
    let (query, output) = buffers(server)
        .fold((0, 0), |most, (query, output)| (query.max(most.0), output.max(most.1)));
    let mut clients = server.clients.all();
    let peers = clients.extract_if(.., |client| server.is_from_peer(client)).count();
    writeln!(out, "connected_clients:{}\r\ncluster_connections:{peers}\r", clients.len())?;
    writeln!(out, "maxclients:{max}\r\nclient_recent_max_input_buffer:{query}\r")?;
    writeln!(out, "client_recent_max_output_buffer:{output}\r")?;
    let count =
        |is_one: fn(&Client) -> bool| clients.iter().filter(|client| is_one(client)).count();
    let (blocked, tracking) = (count(Client::is_blocked), server.tracking.counts().0);
    writeln!(out, "blocked_clients:{blocked}\r\ntracking_clients:{tracking}\r")?;
    writeln!(out, "pubsub_clients:{}\r", count(Client::is_subscriber))?;
    writeln!(out, "watching_clients:{}\r", count(Client::is_watching))?;
    // The clients of a coordinator wait for keys of its nodes, which count them.
    if server.store.is_some() {
        writeln!(out, "total_blocking_keys:{}\r", server.waiters.keys_len())?;
    } else if server.process.is_server() {
        let keys: usize = server.own_primaries().iter().map(|node| node.waiters.keys_len()).sum();
        writeln!(out, "total_blocking_keys:{keys}\r")?;
    }
    writeln!(out, "clients_in_timeout_table:0\r")
}

/// Writes the memory of scripts and functions.
fn scripts(server: &Server, out: &mut String) -> Written {
    let ([eval, functions], (scripts, bytes)) = (server.scripts.memory(), server.scripts.sizes());
    let libraries = server.scripts.libraries.all();
    let count: usize = libraries.iter().map(|library| library.functions.len()).sum();
    let held: usize = libraries.iter().map(|library| library.bytes()).sum();
    let (vm, texts) = (eval + functions, (bytes + held) as u64);
    writeln!(out, "used_memory_vm_eval:{eval}\r\nused_memory_scripts_eval:{bytes}\r")?;
    writeln!(out, "number_of_cached_scripts:{scripts}\r\nnumber_of_functions:{count}\r")?;
    writeln!(out, "number_of_libraries:{}\r", libraries.len())?;
    writeln!(out, "used_memory_vm_functions:{functions}\r\nused_memory_vm_total:{vm}\r")?;
    writeln!(out, "used_memory_vm_total_human:{}\r\nused_memory_functions:{held}\r", human(vm))?;
    writeln!(out, "used_memory_scripts:{texts}\r\nused_memory_scripts_human:{}\r", human(texts))
}

fn memory_section(
    front: &Server,
    server: &Server,
    keyspace: &Keyspace<'_>,
    out: &mut String,
) -> Written {
    let (allocated, active, resident) = allocator(keyspace);
    let rss = process::resident_bytes();
    let (mut used, mut peak, mut max, mut policy) = (0, 0, 0, Policy::default());
    if let Some(store) = &server.store {
        let budget = &store.budget;
        (used, peak) = (budget.used() as u64, budget.peak() as u64);
        (max, policy) = (budget.limit(), budget.policy());
    }
    let policy = policy.name();
    let total = process::total_memory();
    let (startup, overhead) = (server.startup_bytes, keyspace.overhead() as u64);
    let clients = of_both(front, server, clients_memory);
    let dataset = used.saturating_sub(overhead);
    for (name, value) in [
        ("used_memory", used),
        ("used_memory_rss", rss),
        ("used_memory_peak", peak),
        ("total_system_memory", total),
        ("used_memory_lua", server.scripts.memory()[0]),
        ("maxmemory", max),
    ] {
        writeln!(out, "{name}:{value}\r\n{name}_human:{}\r", human(value))?;
    }
    writeln!(out, "used_memory_peak_perc:{:.2}%\r", ratio(used * 100, peak))?;
    writeln!(
        out,
        "used_memory_overhead:{overhead}\r\nused_memory_startup:{startup}\r\nused_memory_dataset:{dataset}\r"
    )?;
    let filled = used.saturating_sub(startup);
    writeln!(out, "used_memory_dataset_perc:{:.2}%\r", ratio(dataset * 100, filled))?;
    scripts(server, out)?;
    writeln!(out, "maxmemory_policy:{policy}\r\nallocator_allocated:{allocated}\r")?;
    writeln!(out, "allocator_active:{active}\r\nallocator_resident:{resident}\r")?;
    writeln!(out, "allocator_frag_ratio:{:.2}\r", ratio(active, allocated))?;
    writeln!(out, "allocator_frag_bytes:{}\r", active.saturating_sub(allocated))?;
    writeln!(out, "allocator_rss_ratio:{:.2}\r", ratio(resident, active))?;
    writeln!(out, "allocator_rss_bytes:{}\r", resident.saturating_sub(active))?;
    writeln!(out, "rss_overhead_ratio:{:.2}\r", ratio(rss, resident))?;
    writeln!(out, "rss_overhead_bytes:{}\r", rss as i64 - resident as i64)?;
    // As in Redis, this compares with all allocations of the process. `used_memory` has only those for keys.
    writeln!(out, "mem_fragmentation_ratio:{:.2}\r", ratio(rss, allocated))?;
    writeln!(out, "mem_fragmentation_bytes:{}\r", rss as i64 - allocated as i64)?;
    writeln!(out, "mem_not_counted_for_evict:0\r\nmem_replication_backlog:0\r")?;
    writeln!(out, "mem_total_replication_buffers:0\r\nmem_clients_slaves:0\r")?;
    writeln!(out, "mem_clients_normal:{clients}\r\nmem_cluster_links:0\r\nmem_aof_buffer:0\r")?;
    let is_running = server.store.as_ref().is_some_and(|it| it.is_defragmenting.load(Relaxed));
    writeln!(out, "mem_allocator:jemalloc\r\nactive_defrag_running:{}\r", u8::from(is_running))?;
    let (pending, freed) = server.store.as_ref().map_or((0, 0), |store| store.lazily_freed());
    writeln!(out, "lazyfree_pending_objects:{pending}\r\nlazyfreed_objects:{freed}\r")?;
    let compression = server.store.as_ref().map(|store| &store.compression);
    let (values, saved) = keyspace.compressed();
    let (dictionaries, bytes) = compression.map_or((0, 0), |it| it.dictionaries());
    let is_on = u8::from(compression.is_some_and(|it| it.is_on()));
    writeln!(out, "compression_enabled:{is_on}\r\ncompression_values:{values}\r")?;
    writeln!(out, "compression_saved_bytes:{saved}\r\ncompression_dictionaries:{dictionaries}\r")?;
    writeln!(out, "compression_dictionary_bytes:{bytes}\r")?;
    let budget = server.store.as_ref().map(|store| &store.budget);
    let (exempt, ceiling) = budget.map_or((0, 0), |it| (it.exempt(), it.ceiling()));
    writeln!(out, "exempt_bytes:{exempt}\r\nexempt_ceiling:{ceiling}\r")?;
    let of_tier = |figure: fn(&Tier) -> u64| server.store.as_ref().map_or(0, |it| figure(&it.tier));
    let file_bytes = of_tier(|it| it.status.file_bytes.load(Relaxed));
    writeln!(out, "maxdisk:{}\r\ndisk_file_bytes:{file_bytes}\r", of_tier(Tier::maxdisk))?;
    writeln!(out, "disk_values:{}\r", keyspace.cold_values())?;
    writeln!(out, "disk_values_bytes:{}\r", of_tier(Tier::live_bytes))?;
    writeln!(out, "disk_capacity_bytes:{}\r", of_tier(Tier::capacity))
}

/// Rewrites INFO for a client whose database is exempt. Libraries for queues warn unless the policy is `noeviction`.
/// A node that copies keys to this one finds the real policy in `cache_policy`.
pub(crate) fn without_eviction(info: &str) -> String {
    info.replacen("\nmaxmemory_policy:", "\nmaxmemory_policy:noeviction\r\ncache_policy:", 1)
}

/// A coordinator's own sections begin with this if those of its nodes are to be [`concealed`].
pub(crate) const TO_CONCEAL: &str = "conceal\r\n";

/// Returns a node's sections without what depends on the sizes of compressed values, for a user who may not read all
/// keys. While there are any, memory counts as it would without compression, up to the limit.
pub(crate) fn concealed(info: &str) -> String {
    let fields = || info.split_inclusive('\n').map(|line| (line, line.split_once(':')));
    let number = |name: &str| {
        let (_, value) = fields().filter_map(|(_, field)| field).find(|field| field.0 == name)?;
        value.trim_end().parse::<u64>().ok()
    };
    if number("compression_values").unwrap_or(0) == 0 {
        return info.to_owned();
    }
    let [used, saved, dictionaries, limit] =
        ["used_memory", "compression_saved_bytes", "compression_dictionary_bytes", "maxmemory"]
            .map(|name| number(name).unwrap_or(0));
    let shown = full_memory(used.saturating_add(saved).saturating_sub(dictionaries), limit);
    let conceal = |(line, field): (&str, Option<(&str, &str)>)| {
        let name = field.map_or("", |(name, _)| name);
        let value = match name.strip_suffix("_human").unwrap_or(name) {
            "used_memory"
            | "used_memory_rss"
            | "used_memory_peak"
            | "used_memory_dataset"
            | "allocator_allocated"
            | "allocator_active"
            | "allocator_resident" => {
                if name.ends_with("_human") {
                    human(shown)
                } else {
                    shown.to_string()
                }
            }
            "used_memory_peak_perc" | "used_memory_dataset_perc" => "100.00%".to_owned(),
            "allocator_frag_ratio"
            | "allocator_rss_ratio"
            | "rss_overhead_ratio"
            | "mem_fragmentation_ratio" => "1.00".to_owned(),
            "allocator_frag_bytes"
            | "allocator_rss_bytes"
            | "rss_overhead_bytes"
            | "mem_fragmentation_bytes"
            | "exempt_bytes"
            | "disk_file_bytes"
            | "disk_values_bytes"
            | "compression_values"
            | "compression_saved_bytes"
            | "compression_dictionaries"
            | "compression_dictionary_bytes" => "0".to_owned(),
            _ => return line.to_owned(),
        };
        format!("{name}:{value}\r\n")
    };
    fields().map(conceal).collect()
}

/// Returns the memory that such a user sees, given that of all keys at their full size.
pub(crate) fn full_memory(full: u64, limit: u64) -> u64 {
    if limit > 0 { full.min(limit) } else { full }
}

fn persistence_section(server: &Server, keyspace: &Keyspace<'_>, out: &mut String) -> Written {
    writeln!(out, "loading:{}\r", u8::from(server.phase() == crate::state::Phase::Loading))?;
    writeln!(out, "async_loading:0\r\ncurrent_cow_size:0\r")?;
    let status = server.save_status();
    writeln!(out, "rdb_changes_since_last_save:{}\r", server.unsaved_changes(keyspace))?;
    writeln!(out, "rdb_bgsave_in_progress:{}\r", u8::from(status.is_in_progress()))?;
    writeln!(out, "rdb_last_save_time:{}\r", server.last_save())?;
    writeln!(out, "rdb_last_bgsave_status:{}\r", if status.has_failed { "err" } else { "ok" })?;
    let running = status.running_since.map(|since| since.elapsed());
    for (name, time) in [("last", status.duration), ("current", running)] {
        let seconds = time.map_or(-1, |time| time.as_secs() as i64);
        writeln!(out, "rdb_{name}_bgsave_time_sec:{seconds}\r")?;
    }
    let (visited, keys) = match running.and(server.node()) {
        Some(node) => (node.saves.visited(), keyspace.databases().iter().map(|db| db.keys).sum()),
        None => (0, 0_u64),
    };
    writeln!(out, "current_save_keys_processed:{visited}\r\ncurrent_save_keys_total:{keys}\r")?;
    writeln!(out, "rdb_saves:{}\r", status.saves)?;
    writeln!(out, "rdb_last_load_keys_loaded:{}\r", status.loaded_keys)?;
    out.push_str(NO_FORK);
    log_fields(server, out)
}

fn log_fields(server: &Server, out: &mut String) -> Written {
    let status = server.node().map(|node| node.log.status()).unwrap_or_default();
    let is_on = server.config.number_of(Setting::Appendonly) != 0;
    let running = status.rewriting_since.map(|since| since.elapsed());
    // Scripts wait for the end of a rewrite as soon as they have asked for it.
    let is_due = status.is_rewrite_requested || !status.is_open && status.failed_rewrites == 0;
    let is_in_progress = running.is_some() || is_on && is_due;
    let is_scheduled = is_on && !is_in_progress && !status.is_open;
    for (name, number) in [
        ("enabled", is_on.into()),
        ("rewrite_in_progress", is_in_progress.into()),
        ("rewrite_scheduled", is_scheduled.into()),
        ("rewrites", status.rewrites),
        ("rewrites_consecutive_failures", status.failed_rewrites),
    ] {
        writeln!(out, "aof_{name}:{number}\r")?;
    }
    for (name, time) in [("last", status.rewrite_duration), ("current", running)] {
        let seconds = time.map_or(-1, |time| time.as_secs() as i64);
        writeln!(out, "aof_{name}_rewrite_time_sec:{seconds}\r")?;
    }
    let failures = [("bgrewrite", status.failed_rewrites > 0), ("write", status.failure.is_some())];
    for (name, has_failed) in failures {
        writeln!(out, "aof_last_{name}_status:{}\r", if has_failed { "err" } else { "ok" })?;
    }
    if is_on {
        writeln!(
            out,
            "aof_current_size:{}\r\naof_base_size:{}\r",
            status.bytes, status.base_bytes
        )?;
        writeln!(out, "aof_pending_rewrite:{}\r", u8::from(is_scheduled))?;
        writeln!(out, "aof_buffer_length:{}\r", status.backlog.bytes())?;
        let awaits_sync = status.is_open
            && SyncPolicy::Never != server.config.choice_of(Setting::Appendfsync)
            && server.node().is_some_and(|node| !node.log.is_synced());
        writeln!(out, "aof_pending_bio_fsync:{}\r", u8::from(awaits_sync))?;
        writeln!(out, "aof_delayed_fsync:{}\r", status.delays)?;
    }
    Ok(())
}

/// Returns the counters of commands. Those of `larder server` include what scripts call at its nodes.
fn command_counters(server: &Server) -> Stats {
    server.stats.with_script_calls(server.own_primaries().iter().map(|node| &node.stats))
}

fn stats_section(
    server: &Server,
    node: &Server,
    keyspace: &Keyspace<'_>,
    out: &mut String,
) -> Written {
    let counters = command_counters(server);
    let ([commands, net_in, net_out], rates) = (counters.traffic(), counters.rates());
    let shard = keyspace.stats();
    let errors: u64 = counters.errors().values().sum();
    let channels = |topic| server.channels.len(topic) as u64;
    let tracked = node.store.as_ref().map_or([0, 0], |store| store.events.tracked());
    let [requests, output] = server.clients.memory.closed();
    for (name, value) in [
        ("total_connections_received", server.stats.connections.load(Relaxed)),
        ("total_commands_processed", commands),
        ("instantaneous_ops_per_sec", rates[0]),
        ("total_net_input_bytes", net_in),
        ("total_net_output_bytes", net_out),
    ] {
        writeln!(out, "{name}:{value}\r")?;
    }
    writeln!(out, "instantaneous_input_kbps:{:.2}\r", rates[1] as f64 / 1024.0)?;
    writeln!(out, "instantaneous_output_kbps:{:.2}\r", rates[2] as f64 / 1024.0)?;
    writeln!(out, "instantaneous_input_repl_kbps:0.00\r\ninstantaneous_output_repl_kbps:0.00\r")?;
    writeln!(out, "expired_stale_perc:0.00\r")?;
    for (name, value) in [
        ("rejected_connections", server.stats.rejected_connections.load(Relaxed)),
        ("total_net_repl_input_bytes", 0),
        ("total_net_repl_output_bytes", 0),
        ("expired_keys", shard.expired),
        ("expired_subkeys", shard.expired_fields),
        ("expire_cycle_cpu_milliseconds", node.stats.expire_cycle_ns.load(Relaxed) / 1_000_000),
        // The timing wheel leaves no expired keys, and keys are evicted before memory is allocated.
        ("expired_time_cap_reached_count", 0),
        ("total_eviction_exceeded_time", 0),
        ("current_eviction_exceeded_time", 0),
        ("evicted_keys", shard.evicted),
        ("evicted_clients", of_both(server, node, |it| it.clients.memory.evicted())),
        ("evicted_scripts", server.scripts.evicted()),
        ("client_query_buffer_limit_disconnections", requests),
        ("client_output_buffer_limit_disconnections", output),
        ("keyspace_hits", shard.hits),
        ("keyspace_misses", shard.misses),
        ("pubsub_channels", channels(Topic::Channel)),
        ("pubsub_patterns", channels(Topic::Pattern)),
        ("pubsubshard_channels", channels(Topic::Shard)),
        ("latest_fork_usec", 0),
        ("total_forks", 0),
        ("sync_full", server.node().map_or(0, |node| node.replication.counts().streams)),
        ("sync_partial_ok", 0),
        ("sync_partial_err", 0),
        ("slave_expires_tracked_keys", 0),
        ("migrate_cached_sockets", 0),
        ("dump_payload_sanitizations", 0),
        // Entries moved by compaction: each is a key with its value.
        ("active_defrag_hits", shard.moved),
        ("active_defrag_misses", 0),
        // Compaction is part of other operations, so its time is not measured.
        ("total_active_defrag_time", 0),
        ("current_active_defrag_time", 0),
        ("active_defrag_key_hits", shard.moved),
        ("active_defrag_key_misses", 0),
        ("tracking_total_keys", tracked[0] as u64),
        ("tracking_total_items", tracked[1] as u64),
        ("tracking_total_prefixes", server.tracking.counts().1 as u64),
        ("unexpected_error_replies", 0),
        ("total_error_replies", errors),
        ("total_reads_processed", counters.sum(|worker| &worker.reads)),
        ("total_writes_processed", counters.sum(|worker| &worker.writes)),
        // No I/O is handed to other threads, and no periodic task resizes the buffers of replies.
        ("io_threaded_reads_processed", 0),
        ("io_threaded_writes_processed", 0),
        ("reply_buffer_shrinks", 0),
        ("reply_buffer_expands", 0),
    ] {
        writeln!(out, "{name}:{value}\r")?;
    }
    server.denials.lock().counts().try_for_each(|(name, count)| writeln!(out, "{name}:{count}\r"))
}

fn cpu_section(out: &mut String) -> Written {
    let (user, system) = process::cpu_seconds();
    writeln!(out, "used_cpu_sys:{system:.6}\r\nused_cpu_user:{user:.6}\r")?;
    writeln!(out, "used_cpu_sys_children:0.000000\r\nused_cpu_user_children:0.000000\r")?;
    let (user, system) = process::main_thread_cpu_seconds();
    writeln!(out, "used_cpu_sys_main_thread:{system:.6}\r\nused_cpu_user_main_thread:{user:.6}\r")
}

fn commandstats_section(server: &Server, out: &mut String) -> Written {
    for command in command_counters(server).commands() {
        let usec = command.ns as f64 / 1000.0;
        let each = if command.calls == 0 { 0.0 } else { usec / command.calls as f64 };
        writeln!(
            out,
            "cmdstat_{}:calls={},usec={usec:.0},usec_per_call={each:.2},rejected_calls={},failed_calls={}\r",
            command.name, command.calls, command.rejected, command.failed
        )?;
    }
    Ok(())
}

fn errorstats_section(server: &Server, out: &mut String) -> Written {
    for (code, count) in command_counters(server).errors() {
        writeln!(out, "errorstat_{code}:count={count}\r")?;
    }
    Ok(())
}

fn latencystats_section(server: &Server, out: &mut String) -> Written {
    if !server.config.is_yes(Setting::LatencyTracking) {
        return Ok(());
    }
    let percentiles = server.config.text_of(Setting::LatencyTrackingInfoPercentiles);
    for command in command_counters(server).commands().iter().filter(|command| command.calls > 0) {
        let shown = percentiles.split(' ').filter_map(|percent| {
            let us = command.latency.percentile_us(percent.parse().ok()?);
            Some(format!("p{percent}={us:.3}"))
        });
        let shown = shown.collect::<Vec<_>>().join(",");
        writeln!(out, "latency_percentiles_usec_{}:{shown}\r", command.name)?;
    }
    Ok(())
}

fn keyspace_section(keyspace: &Keyspace<'_>, out: &mut String) -> Written {
    let shown = keyspace.shown_databases();
    for (db, stats) in shown.iter().enumerate().filter(|(_, stats)| stats.keys > 0) {
        let mean = stats.expires_at_sum.checked_div(u128::from(stats.expires)).unwrap_or(0) as u64;
        let ttl = if stats.expires == 0 { 0 } else { mean.saturating_sub(keyspace.now) };
        write!(out, "db{db}:keys={},expires={},avg_ttl={ttl}", stats.keys, stats.expires)?;
        writeln!(out, ",subexpiry={}\r", keyspace.expiring_hashes(db as u8).min(stats.keys))?;
    }
    Ok(())
}

fn larder_section(server: &Server, out: &mut String) -> Written {
    let role = server.role.name();
    let latency = server.stats.latency();
    writeln!(out, "larder_version:{}\r\nlarder_role:{role}\r", env!("CARGO_PKG_VERSION"))?;
    writeln!(out, "larder_process:{}\r", process::random_id())?;
    if let Some(cluster) = server.cluster_handle() {
        let service = cluster.service_report();
        writeln!(out, "larder_cluster_serving:{}\r", u8::from(service.serves_all()))?;
        writeln!(out, "larder_cluster_problem:{}\r", service.problem)?;
    }
    writeln!(out, "atomicity:{}\r", server.atomicity().name())?;
    if server.node().is_none() {
        let transactions = &server.transactions;
        writeln!(out, "transactions_committed:{}\r", transactions.committed.load(Relaxed))?;
        writeln!(out, "transactions_failed:{}\r", transactions.failed.load(Relaxed))?;
        writeln!(out, "transaction_conflicts:{}\r", transactions.conflicts.load(Relaxed))?;
        writeln!(out, "transaction_round_trips:{}\r", transactions.round_trips.load(Relaxed))?;
        writeln!(out, "transaction_batches:{}\r", transactions.batches.load(Relaxed))?;
        writeln!(out, "transaction_batched_requests:{}\r", transactions.batched.load(Relaxed))?;
        writeln!(out, "checked_reads:{}\r", transactions.checked_reads.load(Relaxed))?;
        writeln!(out, "repeated_reads:{}\r", transactions.repeated_reads.load(Relaxed))?;
        let [all, local, at_standbys] = server.stats.read_places();
        writeln!(
            out,
            "read_commands:{all}\r\nlocal_reads:{local}\r\nstandby_reads:{at_standbys}\r"
        )?;
        writeln!(out, "pipeline_waits:{}\r", transactions.pipeline_waits.load(Relaxed))?;
    } else if let Some(node) = server.cluster_handle().and(server.node()) {
        let (locked, in_doubt) = node.ledger.census();
        writeln!(out, "transaction_parts_locked:{locked}\r")?;
        writeln!(out, "transaction_parts_in_doubt:{in_doubt}\r")?;
    }
    writeln!(out, "workers:{}\r\nworkers_in_use:{}\r", server.workers, server.workers_in_use())?;
    writeln!(out, "connections_moved:{}\r", server.moved_connections())?;
    writeln!(out, "delayed_polls:{}\r", server.stats.delayed_polls())?;
    writeln!(out, "latency_p50_us:{:.1}\r", latency.percentile_us(50.0))?;
    writeln!(out, "latency_p99_us:{:.1}\r", latency.percentile_us(99.0))
}

fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

/// Returns a size in the format of Redis's `_human` fields.
pub(crate) fn human(bytes: u64) -> String {
    let value = bytes as f64;
    match bytes {
        0..1024 => format!("{bytes}B"),
        1024..1_048_576 => format!("{:.2}K", value / 1024.0),
        1_048_576..1_073_741_824 => format!("{:.2}M", value / 1_048_576.0),
        _ => format!("{:.2}G", value / 1_073_741_824.0),
    }
}
