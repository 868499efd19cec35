//! Parameters of Redis 7.4 for features that Larder does not have. Tools set and read them, so CONFIG supports them,
//! with the types, bounds and errors of Redis. A value that would enable a missing feature is refused with the reason.

use super::param::{Access, Effect, Kind, Param, Scope};
use super::value::{hostname, oom_score_values, title_template};

const INT: i64 = i32::MAX as i64;
const LONG: u64 = i64::MAX as u64;
const COUNT: Kind = Kind::Number { min: 0, max: i64::MAX };
const PORT: Kind = number(0, 65_535);
const PERCENT: Kind = number(1, 99);
const SIZE: Kind = size(0, LONG);

// Why a parameter has no effect.
const AOF: &str = "the append-only file has a format of its own, and is kept in `snapshot-dir`";
const CLUSTER: &str = "the cluster does not use Redis Cluster's own protocol";
const CRASH: &str = "there is no crash report";
const DEFRAG: &str = "a node defragments by itself, in small steps";
const DISK: &str = "snapshots have a format of their own, and are kept in `snapshot-dir`";
const ENCODING: &str = "lists, sets and hashes have layouts of their own here";
const EVICTION: &str = "eviction always makes room before a write";
const LAZY: &str = "large values are always freed in the background";
const LOG: &str = "the log goes to standard error, or to `logfile`";
pub(super) const REPLICAS: &str = "standbys do not use Redis's replication";
const SYSTEM: &str = "left to the operating system";
const TIMERS: &str = "timers drive expiry and maintenance";
const SESSIONS: &str = "a server keeps up to 256 sessions, until it reloads its certificates";

// Why a value is refused.
pub(super) const NO_PASSPHRASE: &str =
    "keys with a passphrase are not supported: remove it with openssl pkey";

const fn number(min: i64, max: i64) -> Kind {
    Kind::Number { min, max }
}

const fn size(min: u64, max: u64) -> Kind {
    Kind::Size { min, max }
}

/// Returns a parameter that CONFIG SET changes without any other effect.
pub(super) const fn kept(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    why: &'static str,
) -> Param {
    Param {
        index: 0,
        name,
        alias: "",
        kind,
        default,
        scope: Scope::Server,
        access: Access::Config,
        effect: Effect::None(why),
        help: "",
    }
}

/// Returns such a parameter of nodes, for the encoding of a type of values.
const fn encoding(name: &'static str, kind: Kind, default: &'static str) -> Param {
    Param { scope: Scope::Node, ..kept(name, kind, default, ENCODING) }
}

/// Returns a parameter that cannot be changed at run time, as in Redis.
const fn fixed(name: &'static str, kind: Kind, default: &'static str, why: &'static str) -> Param {
    Param { access: Access::Fixed, ..kept(name, kind, default, why) }
}

/// Returns a path that only a configuration file can set.
const fn of_file(name: &'static str, default: &'static str, access: Access) -> Param {
    Param { access, effect: Effect::Acts, ..kept(name, Kind::Text, default, "") }
}

/// Returns a parameter that only accepts its current value.
pub(super) const fn refused(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    why: &'static str,
) -> Param {
    Param { effect: Effect::Refused(why), ..kept(name, kind, default, why) }
}

const fn alias(old: &'static str, param: Param) -> Param {
    Param { alias: old, ..param }
}

/// Accepts the locales that order texts byte by byte, as Larder does. Any other would promise another order of SORT ALPHA.
fn bytewise_locale(name: &str) -> Result<String, String> {
    match name.to_ascii_uppercase().as_str() {
        "" | "C" | "POSIX" | "C.UTF-8" | "C.UTF8" => Ok(name.to_owned()),
        _ => Err("texts are compared byte by byte: use the locale C".to_owned()),
    }
}

/// Ordered by name.
#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[Param] = &[
    kept("active-defrag-cycle-max", PERCENT, "25", DEFRAG),
    kept("active-defrag-cycle-min", PERCENT, "1", DEFRAG),
    kept("active-defrag-ignore-bytes", size(1, LONG), "104857600", DEFRAG),
    kept("active-defrag-max-scan-fields", number(1, i64::MAX), "1000", DEFRAG),
    kept("active-defrag-threshold-lower", number(0, 1000), "10", DEFRAG),
    kept("active-defrag-threshold-upper", number(0, 1000), "100", DEFRAG),
    kept("active-expire-effort", number(1, 10), "1", TIMERS),
    kept("activedefrag", Kind::Bool, "no", DEFRAG),
    kept("activerehashing", Kind::Bool, "yes", "the index grows a bucket at a time"),
    fixed("always-show-logo", Kind::Bool, "no", LOG),
    refused("aof-disable-auto-gc", Kind::Bool, "no", "a rewrite replaces the append-only file"),
    alias("aof_rewrite_cpulist", fixed("aof-rewrite-cpulist", Kind::Text, "", AOF)),
    kept("aof-rewrite-incremental-fsync", Kind::Bool, "yes", AOF),
    kept("aof-timestamp-enabled", Kind::Bool, "no", AOF),
    kept("aof-use-rdb-preamble", Kind::Bool, "yes", AOF),
    of_file("appenddirname", "appendonlydir", Access::Fixed),
    of_file("appendfilename", "appendonly.aof", Access::Fixed),
    alias("bgsave_cpulist", fixed("bgsave-cpulist", Kind::Text, "", SYSTEM)),
    refused("bind-source-addr", Kind::Text, "", "the system chooses the source address"),
    alias("bio_cpulist", fixed("bio-cpulist", Kind::Text, "", SYSTEM)),
    kept("cluster-allow-pubsubshard-when-down", Kind::Bool, "yes", CLUSTER),
    refused("cluster-allow-reads-when-down", Kind::Bool, "no", "a node without a lease serves nothing"),
    kept("cluster-allow-replica-migration", Kind::Bool, "yes", REPLICAS),
    kept("cluster-announce-bus-port", PORT, "0", CLUSTER),
    kept("cluster-announce-hostname", Kind::Form(hostname), "", CLUSTER),
    kept("cluster-announce-human-nodename", Kind::Text, "", CLUSTER),
    kept("cluster-announce-ip", Kind::Text, "", CLUSTER),
    kept("cluster-announce-port", PORT, "0", CLUSTER),
    kept("cluster-announce-tls-port", PORT, "0", CLUSTER),
    fixed("cluster-config-file", Kind::Text, "nodes.conf", CLUSTER),
    kept("cluster-link-sendbuf-limit", size(0, u64::MAX), "0", CLUSTER),
    kept("cluster-migration-barrier", number(0, INT), "1", REPLICAS),
    fixed("cluster-port", PORT, "0", CLUSTER),
    kept("cluster-preferred-endpoint-type", Kind::Choice(&["ip", "hostname", "unknown-endpoint"]), "ip", CLUSTER),
    alias("cluster-slave-no-failover", kept("cluster-replica-no-failover", Kind::Bool, "no", REPLICAS)),
    alias("cluster-slave-validity-factor", kept("cluster-replica-validity-factor", number(0, INT), "10", REPLICAS)),
    refused("cluster-require-full-coverage", Kind::Bool, "no", "slots that have a node are served, even if others have none"),
    kept("crash-log-enabled", Kind::Bool, "yes", CRASH),
    kept("crash-memcheck-enabled", Kind::Bool, "yes", CRASH),
    fixed("daemonize", Kind::Bool, "no", "it acts only under the name redis-server or valkey-server"),
    of_file("dbfilename", "dump.rdb", Access::Protected),
    of_file("dir", "", Access::Protected),
    fixed("disable-thp", Kind::Bool, "no", "entries are in huge pages if the system has them"),
    kept("dynamic-hz", Kind::Bool, "yes", TIMERS),
    fixed("enable-module-command", Kind::Choice(&["no", "yes", "local"]), "no", "there are no modules"),
    fixed("enable-protected-configs", Kind::Choice(&["no", "yes", "local"]), "no", "protected parameters never change"),
    refused("hide-user-data-from-log", Kind::Bool, "no", "the log may name keys and their prefixes"),
    kept("ignore-warnings", Kind::Text, "", SYSTEM),
    fixed("io-threads-do-reads", Kind::Bool, "yes", "each worker reads for its own clients"),
    kept("jemalloc-bg-thread", Kind::Bool, "yes", LAZY),
    kept("lazyfree-lazy-eviction", Kind::Bool, "no", LAZY),
    kept("lazyfree-lazy-expire", Kind::Bool, "no", LAZY),
    kept("lazyfree-lazy-server-del", Kind::Bool, "no", LAZY),
    kept("lazyfree-lazy-user-del", Kind::Bool, "no", LAZY),
    kept("lazyfree-lazy-user-flush", Kind::Bool, "no", LAZY),
    encoding("list-compress-depth", number(0, INT), "0"),
    alias("list-max-ziplist-size", encoding("list-max-listpack-size", number(-INT - 1, INT), "-2")),
    kept("locale-collate", Kind::Form(bytewise_locale), "", "texts are compared byte by byte"),
    of_file("logfile", "", Access::Fixed),
    kept("max-new-connections-per-cycle", number(1, 1000), "10", "connections are accepted as they come"),
    kept("max-new-tls-connections-per-cycle", number(1, 1000), "1", "handshakes have a thread of their own"),
    kept("maxmemory-eviction-tenacity", number(0, 100), "10", EVICTION),
    alias("min-slaves-max-lag", kept("min-replicas-max-lag", number(0, INT), "10", REPLICAS)),
    kept("no-appendfsync-on-rewrite", Kind::Bool, "no", AOF),
    kept("oom-score-adj", Kind::Choice(&["no", "yes", "relative", "absolute"]), "no", SYSTEM),
    kept("oom-score-adj-values", Kind::Form(oom_score_values), "0 200 800", SYSTEM),
    of_file("pidfile", "", Access::Fixed),
    kept("proc-title-template", Kind::Form(title_template), "{title} {listen-addr} {server-mode}", SYSTEM),
    refused("propagation-error-behavior", Kind::Choice(&["ignore", "panic", "panic-on-replicas"]), "ignore", "a standby does not stop at a write that fails"),
    kept("rdb-del-sync-files", Kind::Bool, "no", DISK),
    kept("rdb-save-incremental-fsync", Kind::Bool, "yes", DISK),
    fixed("rdbchecksum", Kind::Bool, "yes", DISK),
    kept("rdbcompression", Kind::Bool, "yes", DISK),
    kept("repl-backlog-ttl", COUNT, "3600", REPLICAS),
    kept("repl-disable-tcp-nodelay", Kind::Bool, "no", REPLICAS),
    kept("repl-diskless-load", Kind::Choice(&["disabled", "on-empty-db", "swapdb"]), "disabled", REPLICAS),
    kept("repl-diskless-sync", Kind::Bool, "yes", REPLICAS),
    kept("repl-diskless-sync-delay", number(0, INT), "5", REPLICAS),
    kept("repl-diskless-sync-max-replicas", number(0, INT), "0", REPLICAS),
    alias("repl-ping-slave-period", kept("repl-ping-replica-period", number(1, INT), "10", REPLICAS)),
    kept("repl-timeout", number(1, INT), "60", REPLICAS),
    alias("slave-announce-ip", kept("replica-announce-ip", Kind::Text, "", REPLICAS)),
    alias("slave-announce-port", kept("replica-announce-port", PORT, "0", REPLICAS)),
    kept("replica-announced", Kind::Bool, "yes", REPLICAS),
    kept("replica-ignore-disk-write-errors", Kind::Bool, "no", REPLICAS),
    alias("slave-ignore-maxmemory", kept("replica-ignore-maxmemory", Kind::Bool, "yes", REPLICAS)),
    alias("slave-lazy-flush", kept("replica-lazy-flush", Kind::Bool, "no", REPLICAS)),
    alias("slave-priority", kept("replica-priority", number(0, INT), "100", REPLICAS)),
    alias("slave-read-only", kept("replica-read-only", Kind::Bool, "yes", REPLICAS)),
    alias("slave-serve-stale-data", kept("replica-serve-stale-data", Kind::Bool, "yes", REPLICAS)),
    alias("slaveof", fixed("replicaof", Kind::Text, "", REPLICAS)),
    kept("sanitize-dump-payload", Kind::Choice(&["no", "yes", "clients"]), "no", "payloads are always checked"),
    alias("server_cpulist", fixed("server-cpulist", Kind::Text, "", SYSTEM)),
    encoding("set-max-listpack-entries", COUNT, "128"),
    encoding("set-max-listpack-value", SIZE, "64"),
    fixed("set-proc-title", Kind::Bool, "no", SYSTEM),
    kept("shutdown-timeout", number(0, INT), "10", REPLICAS),
    fixed("socket-mark-id", number(0, INT), "0", SYSTEM),
    fixed("supervised", Kind::Choice(&["upstart", "systemd", "auto", "no"]), "no", SYSTEM),
    fixed("syslog-enabled", Kind::Bool, "no", LOG),
    fixed("syslog-facility", Kind::Text, "local0", LOG),
    fixed("syslog-ident", Kind::Text, "redis", LOG),
    kept("tls-dh-params-file", Kind::Text, "", "keys are exchanged by elliptic curves only"),
    kept("tls-session-cache-size", number(0, INT), "20480", SESSIONS),
];
