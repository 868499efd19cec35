//! The table of parameters.

use super::param::{Access, BULK_BYTES_MAX, Effect, Id, Kind, Param, REQUEST_BYTES_MAX, Scope};
use super::redis::WITHOUT_EFFECT;
use super::settings::ROWS;
use super::value::{hz, octal, percentiles};
use crate::store::Policy;

const fn run_time(
    id: Id,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    scope: Scope,
    help: &'static str,
) -> Param {
    let (access, effect) = (Access::RunTime, Effect::Acts);
    Param { index: id as usize, name, alias: "", kind, default, scope, access, effect, help }
}

const fn start(
    id: Id,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    scope: Scope,
    help: &'static str,
) -> Param {
    Param { access: Access::Start, ..run_time(id, name, kind, default, scope, help) }
}

const fn config(id: Id, name: &'static str, kind: Kind, default: &'static str) -> Param {
    Param { access: Access::Config, ..run_time(id, name, kind, default, Scope::Server, "") }
}

const fn fixed(id: Id, name: &'static str, kind: Kind, default: &'static str) -> Param {
    Param { access: Access::Fixed, ..config(id, name, kind, default) }
}

/// Returns a parameter that limits a compact encoding of collections in Redis. Here it only affects OBJECT ENCODING.
const fn encoding(
    id: Id,
    (name, alias): (&'static str, &'static str),
    default: &'static str,
) -> Param {
    let effect = Effect::None("it only changes the reply of OBJECT ENCODING");
    let kind = Kind::Number { min: 0, max: i64::MAX };
    Param { alias, effect, scope: Scope::Node, ..config(id, name, kind, default) }
}

/// Returns a parameter that only accepts its current value.
const fn unchanged(id: Id, name: &'static str, kind: Kind, default: &'static str) -> Param {
    let effect = Effect::Refused("a server keeps the address that it was started with");
    Param { effect, ..config(id, name, kind, default) }
}

/// Who may use dangerous commands. The order matters: see [`DEBUG_YES`] and [`DEBUG_LOCAL`].
const PROTECTION: Kind = Kind::Choice(&["no", "yes", "local"]);
/// `enable-debug-command` is `yes`.
pub const DEBUG_YES: u64 = 1;
/// `enable-debug-command` is `local`.
pub const DEBUG_LOCAL: u64 = 2;

/// Redis's default; the class `slave` only exists for tools that read it.
const OUTPUT_LIMITS: &str = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60";

/// All parameters: those with an [`Id`], in its order, then the others.
pub static PARAMS: [Param; OWN.len() + ROWS.len() + WITHOUT_EFFECT.len()] = joined();

/// Joins the lists and sets the indexes.
const fn joined<const N: usize>() -> [Param; N] {
    let mut all = [OWN[0]; N];
    let mut at = 0;
    while at < N {
        all[at] = match at.checked_sub(OWN.len()) {
            None => OWN[at],
            Some(row) if row < ROWS.len() => ROWS[row].param,
            Some(row) => WITHOUT_EFFECT[row - ROWS.len()],
        };
        assert!(at >= OWN.len() || all[at].index == at, "a row out of the order of Id");
        all[at].index = at;
        at += 1;
    }
    all
}

/// Any parameter, as an index into [`PARAMS`].
#[derive(Clone, Copy)]
pub(crate) struct Setting(pub(super) usize);

pub(crate) const ACLFILE: Setting = Setting::named("aclfile");
pub(crate) const ACLLOG_MAX_LEN: Setting = Setting::named("acllog-max-len");
pub(crate) const ACL_PUBSUB_DEFAULT: Setting = Setting::named("acl-pubsub-default");
pub(crate) const SNAPSHOT_DIR: Setting = Setting::named("snapshot-dir");
pub(crate) const ATOMICITY: Setting = Setting::named("atomicity");
pub(crate) const COLOCATE: Setting = Setting::named("colocate");
pub(crate) const COLOCATE_AUTO: Setting = Setting::named("colocate-auto");
pub(crate) const NODE_TIMEOUT: Setting = Setting::named("cluster-node-timeout");
pub(crate) const SENTINEL_MASTER_NAME: Setting = Setting::named("sentinel-master-name");
pub(crate) const STANDBY: Setting = Setting::named("standby");
pub(crate) const ZONE: Setting = Setting::named("zone");
pub(crate) const APPENDONLY: Setting = Setting::named("appendonly");
pub(crate) const SAVE: Setting = Setting::named("save");
pub(crate) const SHUTDOWN_ON_SIGINT: Setting = Setting::named("shutdown-on-sigint");
pub(crate) const SHUTDOWN_ON_SIGTERM: Setting = Setting::named("shutdown-on-sigterm");

impl Setting {
    /// Finds a parameter, for a constant: an unknown name does not compile.
    pub(crate) const fn named(name: &str) -> Self {
        let mut at = 0;
        while !PARAMS[at].name.eq_ignore_ascii_case(name) {
            at += 1;
        }
        Setting(at)
    }

    pub(crate) fn param(self) -> &'static Param {
        &PARAMS[self.0]
    }

    pub(crate) fn is(self, param: &Param) -> bool {
        self.0 == param.index
    }
}

impl From<Id> for Setting {
    #[inline(always)]
    fn from(id: Id) -> Self {
        Setting(id as usize)
    }
}

#[rustfmt::skip]
const OWN: &[Param] = &[
    run_time(Id::Maxmemory, "maxmemory", Kind::Size { min: 0, max: u64::MAX }, "0", Scope::Node,
        "Memory for keys and values: 256mb, 4gb; 0 is no limit\nDefault: 60 % of the cgroup's limit, or without one 25 % of the memory available at start; with `up` 256mb for each node. Entries, the index and large values count. Buffers of clients come on top, see --maxmemory-clients."),
    run_time(Id::MaxmemoryPolicy, "maxmemory-policy", Kind::Choice(Policy::NAMES), "allkeys-lru", Scope::Node,
        "Eviction policy when memory is full\nAs in Redis: allkeys- and volatile- with lru, lfu, lrm (least recently modified) or random, volatile-ttl, noeviction; and allkeys-s3fifo, which resists scans. volatile-* evict only keys with a TTL; with noeviction, writes fail with -OOM."),
    run_time(Id::MaxmemorySamples, "maxmemory-samples", Kind::Number { min: 1, max: 64 }, "10", Scope::Node,
        "Number of keys that the LFU policies and volatile-ttl compare for each eviction\nAt most 64. The other policies need no samples."),
    run_time(Id::LfuLogFactor, "lfu-log-factor", Kind::Number { min: 0, max: i32::MAX as i64 }, "10", Scope::Node,
        "How slowly the LFU counter of a key grows"),
    run_time(Id::LfuDecayTime, "lfu-decay-time", Kind::Number { min: 0, max: i32::MAX as i64 }, "1", Scope::Node,
        "Minutes without use that lower an LFU counter by one; 0 disables this"),
    run_time(Id::Requirepass, "requirepass", Kind::Secret, "", Scope::Server,
        "Password that clients must give with AUTH or HELLO\nOther users of the machine can see the command line: prefer --requirepass-file or the environment."),
    run_time(Id::ProtectedMode, "protected-mode", Kind::Bool, "yes", Scope::Server,
        "Without a password, refuse clients of other machines"),
    run_time(Id::Maxclients, "maxclients", Kind::Number { min: 1, max: u32::MAX as i64 }, "10000", Scope::Server,
        "Maximum number of clients"),
    run_time(Id::Timeout, "timeout", Kind::Number { min: 0, max: i32::MAX as i64 }, "0", Scope::Server,
        "Close clients that have been idle for this many seconds; 0 disables this\nSubscribers, monitors and clients that are blocked or wait for a reply stay connected."),
    run_time(Id::TcpKeepalive, "tcp-keepalive", Kind::Number { min: 0, max: i32::MAX as i64 }, "300", Scope::Server,
        "Seconds between TCP keepalive probes; 0 disables them\nA change applies to new connections."),
    start(Id::TcpBacklog, "tcp-backlog", Kind::Number { min: 1, max: 65_535 }, "511", Scope::Server,
        "Maximum number of connections that wait to be accepted"),
    start(Id::Workers, "workers", Kind::Number { min: 0, max: 256 }, "0", Scope::Server,
        "Maximum number of worker threads\nA server uses as few of them as the load needs. Default: one for each core; with `up` one for each server."),
    start(Id::WorkersMin, "workers-min", Kind::Number { min: 1, max: 256 }, "1", Scope::Server,
        "Number of worker threads that are always used\nAt most `workers`. With more than one, a burst need not wait for connections to spread, but each request takes more CPU time."),
    run_time(Id::PollIntervalUs, "poll-interval-us", Kind::Number { min: 0, max: 1000 }, "150", Scope::Server,
        "How long a busy worker may collect requests; 0 disables this\nIn microseconds. With many active connections, a worker polls for input at most once in this time. That saves CPU time, but a request may wait this much longer, at a coordinator twice. A worker with little load or few connections never waits."),
    start(Id::Unixsocket, "unixsocket", Kind::Text, "", Scope::Server,
        "Also listen on a Unix socket at this path"),
    start(Id::Unixsocketperm, "unixsocketperm", Kind::Form(octal), "0", Scope::Server,
        "Permissions of the Unix socket, in octal; 0 leaves them to the umask"),
    start(Id::Metrics, "metrics", Kind::Text, "", Scope::Server,
        "Serve the live page and metrics for Prometheus on this address\nThe page is at /. These paths need no password: /metrics, /stats.json, /healthz, /dashboard.json. With `up` this is the coordinator's address, and the nodes use the following ports. By default, `up` serves the page on 127.0.0.1:8379, where its login also covers /metrics and /stats.json; `no` turns that off."),
    start(Id::Join, "join", Kind::Text, "", Scope::Server,
        "Join a cluster through the --cluster-addr of any member\nSeveral addresses can be given, separated by commas; one that answers is enough. Coordinators that all have the same list of them all found a cluster together. Without --join and with an empty --data-dir, a coordinator founds one alone."),
    start(Id::ClusterKeyFile, "cluster-key-file", Kind::Text, "", Scope::Server,
        "File with the cluster's key: makes this server a member\n`larder cluster keygen` makes the key. All members need the same one."),
    start(Id::ClusterAddr, "cluster-addr", Kind::Text, "", Scope::Server,
        "Where to listen for other members\nDefault: the host of ADDR, and its port + 10000."),
    start(Id::ClusterAnnounce, "cluster-announce", Kind::Text, "", Scope::Server,
        "Address at which members and clients reach this server\nDefault: ADDR. Required when ADDR is 0.0.0.0 or [::]."),
    start(Id::DataDir, "data-dir", Kind::Text, "", Scope::Server,
        "Directory for a member's identity and slot table\nIt never holds keys. Required for the first coordinator, and for those that are to decide with it. Each member needs a directory of its own."),
    start(Id::NodeAuth, "node-auth", Kind::Choice(&["any", "proof"]), "any", Scope::Coordinator,
        "How to log in to nodes of a fixed list: any or proof\n`any` sends the password to nodes that cannot prove that they know it, such as redis-servers, unless a node at that address has proved it before. `proof` never sends the password."),
    run_time(Id::BackendTimeoutMs, "backend-timeout-ms", Kind::Number { min: 1, max: 3_600_000 }, "1000", Scope::Coordinator,
        "Silence after which a node counts as down\nIn milliseconds, 50 at least. Requests in flight to that node then fail. A slow command does not count as silence. Requests for a slot that is being moved wait at most this long, too, and so do those that reach a coordinator before it knows the slot table. In a cluster with standbys, they may wait for 6 s."),
    run_time(Id::ConnectTimeoutMs, "connect-timeout-ms", Kind::Number { min: 1, max: 3_600_000 }, "500", Scope::Coordinator,
        "Longest time to connect to a node, handshake included"),
    run_time(Id::ProtoMaxBulkLen, "proto-max-bulk-len", Kind::Size { min: 1 << 20, max: BULK_BYTES_MAX }, "512mb", Scope::Shared,
        "Largest argument and largest value\nMust be the same on coordinators and nodes."),
    run_time(Id::ClientQueryBufferLimit, "client-query-buffer-limit", Kind::Size { min: 1 << 20, max: REQUEST_BYTES_MAX }, "1gb", Scope::Server,
        "Largest request; a client that sends a larger one is closed"),
    run_time(Id::ClientOutputBufferLimit, "client-output-buffer-limit", Kind::OutputLimits, OUTPUT_LIMITS, Scope::Server,
        "Close clients that do not read their replies\nWritten as in Redis: `normal HARD SOFT SECONDS` closes a client at once above HARD bytes, or after SECONDS above SOFT; 0 is no limit. In any case a client with 1 MB of unread replies gets no further requests executed; up to 256 MB of requests are read ahead, then it is closed. What MONITOR and client-side caching send to a client may grow to 64 MB."),
    run_time(Id::MaxmemoryClients, "maxmemory-clients", Kind::SizeOrPercent, "0", Scope::Server,
        "Memory for the buffers of all clients together; 0 is no limit\nA size (256mb), or a percentage (5%) of maxmemory; where maxmemory is 0, and on a coordinator, of the memory that the process may use. Default: 20 % of the cgroup's limit, or of the memory available at start; the servers of `up` share it. Requests, replies and queued commands count; above the limit, the clients with the largest buffers are closed."),
    run_time(Id::PipelineMax, "pipeline-max", Kind::Number { min: 1, max: 1_000_000 }, "1024", Scope::Coordinator,
        "Requests of one client that may be in flight at nodes\nFurther requests of that client stay unread meanwhile."),
    run_time(Id::GatherMax, "gather-max", Kind::Size { min: 1 << 10, max: 1 << 30 }, "64mb", Scope::Coordinator,
        "Largest size of the values that one command gathers from several nodes\nFor SINTER, ZUNIONSTORE, BITOP, PFCOUNT, SORT and similar commands: the coordinator fetches the values and computes the result. A command that needs more gets an error. Keys in one slot (with a {tag}) need no gathering."),
    run_time(Id::ForgetNodeAfter, "forget-node-after", Kind::Number { min: 0, max: 31_536_000 }, "900", Scope::Coordinator,
        "How many seconds to show a lost node as down\nIts slots move to other nodes in any case. It is forgotten earlier when it comes back, when another node takes its address, or when it was shut down. The authority's value counts for the whole cluster."),
    run_time(Id::DrainTimeout, "drain-timeout", Kind::Number { min: 0, max: 86_400 }, "0", Scope::Node,
        "How long a node that stops may copy its keys to other nodes\nIn seconds. Default: until it has made no progress for 40 seconds. Slots whose keys are not copied by then move without them."),
    start(Id::ClusterMode, "cluster-mode", Kind::Bool, "no", Scope::Coordinator,
        "Look like a Redis Cluster of one node that has all slots: yes or no\nFor applications whose client speaks to Redis Cluster only. Clients are told the address that they have connected to, or --cluster-announce."),
    fixed(Id::Databases, "databases", Kind::Number { min: 1, max: i32::MAX as i64 }, "16"),
    unchanged(Id::Port, "port", Kind::Number { min: 0, max: 65_535 }, "0"),
    unchanged(Id::Bind, "bind", Kind::Text, ""),
    fixed(Id::IoThreads, "io-threads", Kind::Number { min: 1, max: 256 }, "1"),
    fixed(Id::ClusterEnabled, "cluster-enabled", Kind::Bool, "no"),
    config(Id::Loglevel, "loglevel", Kind::Choice(crate::logging::LEVELS), "notice"),
    config(Id::LatencyTrackingInfoPercentiles, "latency-tracking-info-percentiles", Kind::Form(percentiles), "50 99 99.9"),
    Param { effect: Effect::None("timers drive expiry and maintenance"), ..config(Id::Hz, "hz", Kind::Form(hz), "10") },
    encoding(Id::HashMaxListpackEntries, ("hash-max-listpack-entries", "hash-max-ziplist-entries"), "512"),
    Param { kind: Kind::Size { min: 0, max: i64::MAX as u64 }, ..encoding(Id::HashMaxListpackValue, ("hash-max-listpack-value", "hash-max-ziplist-value"), "64") },
    encoding(Id::SetMaxIntsetEntries, ("set-max-intset-entries", ""), "512"),
    encoding(Id::ZsetMaxListpackEntries, ("zset-max-listpack-entries", "zset-max-ziplist-entries"), "128"),
    Param { kind: Kind::Size { min: 0, max: i64::MAX as u64 }, ..encoding(Id::ZsetMaxListpackValue, ("zset-max-listpack-value", "zset-max-ziplist-value"), "64") },
    Param { scope: Scope::Node, ..config(Id::StreamNodeMaxBytes, "stream-node-max-bytes", Kind::Size { min: 0, max: i64::MAX as u64 }, "4096") },
    Param { scope: Scope::Node, ..config(Id::StreamNodeMaxEntries, "stream-node-max-entries", Kind::Number { min: 0, max: i64::MAX }, "100") },
    Param { scope: Scope::Node, ..config(Id::HllSparseMaxBytes, "hll-sparse-max-bytes", Kind::Size { min: 0, max: i64::MAX as u64 }, "3000") },
    run_time(Id::SlowlogLogSlowerThan, "slowlog-log-slower-than", Kind::Number { min: -1, max: i64::MAX }, "10000", Scope::Node,
        "Microseconds from which SLOWLOG keeps a command; 0 all, -1 none\nBelow 1000, each command is timed by itself; otherwise short commands of one kind that arrive together are timed together."),
    run_time(Id::SlowlogMaxLen, "slowlog-max-len", Kind::Number { min: 0, max: i64::MAX }, "128", Scope::Node,
        "Maximum number of commands that SLOWLOG keeps"),
    run_time(Id::LatencyMonitorThreshold, "latency-monitor-threshold", Kind::Number { min: 0, max: i64::MAX }, "0", Scope::Node,
        "Milliseconds from which LATENCY keeps an event; 0 disables this"),
    run_time(Id::LatencyTracking, "latency-tracking", Kind::Bool, "yes", Scope::Server,
        "Keep latency histograms for each command"),
    run_time(Id::StatsSampleEvery, "stats-sample-every", Kind::Number { min: 0, max: 1_000_000 }, "256", Scope::Node,
        "Sample one access in this many for statistics; 1 samples all, 0 none\nFor hot keys and for the statistics by prefix. Each sample counts as that many accesses."),
    run_time(Id::StatsCurve, "stats-curve", Kind::Bool, "yes", Scope::Node,
        "Keep the miss-ratio curve\nIt estimates the hit ratio for other memory sizes."),
    run_time(Id::StatsSeparator, "stats-separator", Kind::Separator, ":", Scope::Node,
        "Separator after the prefix of a key, for statistics by prefix; 1 to 7 bytes"),
    start(Id::EnableDebugCommand, "enable-debug-command", PROTECTION, "no", Scope::Server,
        "Who may use DEBUG: no (nobody), yes (everybody) or local\n`local` is clients of this machine. A coordinator decides for its clients, and for the nodes of its cluster. Nodes of a fixed list decide for themselves, and see the coordinator as the client."),
    Param { alias: "lua-time-limit", ..run_time(Id::BusyReplyThreshold, "busy-reply-threshold", Kind::Number { min: 0, max: i64::MAX }, "5000", Scope::Shared,
        "Milliseconds that a script may run before other clients get -BUSY\nThey can then end it with SCRIPT KILL. With 0, they wait until it ends.") },
    run_time(Id::ScriptMemoryMax, "script-memory-max", Kind::Size { min: 1 << 20, max: 1 << 40 }, "256mb", Scope::Shared,
        "Memory that the scripts of one worker may use\nA script that needs more ends with an error, and so does one with a larger result."),
    run_time(Id::NotifyKeyspaceEvents, "notify-keyspace-events", Kind::Events, "", Scope::Node,
        "Classes of keyspace notifications to publish, such as KEA; none if empty\nAs in Redis: K publishes to __keyspace@DB__:KEY, E to __keyevent@DB__:EVENT. The other letters are classes of events: g generic, $ strings, l lists, s sets, h hashes, z sorted sets, t streams, x expired, e evicted, A all of these; n new keys, m misses, o overwritten keys, c changed types. As in Redis 8.8, S, T, I and V publish the fields of hashes to the __subkey channels."),
    Param { scope: Scope::Node, ..config(Id::TrackingTableMaxKeys, "tracking-table-max-keys", Kind::Number { min: 0, max: i64::MAX }, "1000000") },
];
