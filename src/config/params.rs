//! The table of parameters. One row gives a parameter its flag, variable, help, CONFIG and documentation.

use super::choices::{Atomicity, DebugAccess, NewChannels, NodeAuth, Recovery, SyncPolicy};
use super::param::{Access, BULK_BYTES_MAX, Effect, Kind, Param, REQUEST_BYTES_MAX, Scope};
use super::redis::{NO_PASSPHRASE, REPLICAS, WITHOUT_EFFECT, kept, refused};
use super::row::Trait::{
    self, AddsUp, Exempts, NeedsDisk, OfClients, OfMachine, OfMember, Secret, Uniform,
};
use super::row::{Row, alias, common, config, encoding, fixed, no_flag, row, unchanged, with};
use super::value::{
    backlog_size, disk_size, hz, octal, percentiles, save_rules, shutdown_options, version, zone,
};
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::FieldTtls;
use crate::slot::Rules;
use crate::store::{Exemptions, Policy};

/// Redis's default; the class `slave` only exists for tools that read it.
const OUTPUT_LIMITS: &str = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60";

/// All parameters: those of the table, then those of Redis that have no effect.
pub static PARAMS: [Param; ROWS.len() + WITHOUT_EFFECT.len()] = joined();

/// Joins the lists and sets the indexes.
const fn joined<const N: usize>() -> [Param; N] {
    let mut all = [ROWS[0].param; N];
    let mut at = 0;
    while at < N {
        all[at] = if at < ROWS.len() { ROWS[at].param } else { WITHOUT_EFFECT[at - ROWS.len()] };
        all[at].index = at;
        at += 1;
    }
    all
}

macro_rules! table {
    ($($setting:ident: $row:expr,)*) => {
        /// A row of the table, as an index into [`PARAMS`].
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Setting {
            $($setting,)*
        }

        pub(crate) const SETTINGS: &[Setting] = &[$(Setting::$setting,)*];
        pub(crate) const ROWS: &[Row] = &[$($row,)*];
    };
}

impl Param {
    /// Returns whether its value must not be logged.
    pub(crate) fn is_secret(&self) -> bool {
        matches!(self.kind, Kind::Secret) || self.has(Secret)
    }

    /// Returns whether it applies to clients, whichever server they use.
    pub fn is_of_clients(&self) -> bool {
        self.has(OfClients)
    }

    /// Returns whether it can be among the settings of a cluster. The password is among the users instead.
    pub(crate) fn may_be_stored(&self) -> bool {
        self.is_of_cluster() || self.is_of_clients() && !self.is_secret()
    }

    /// Returns its row of the table, unless it is a parameter of Redis without effect.
    pub(super) fn setting(&self) -> Option<Setting> {
        SETTINGS.get(self.index).copied()
    }

    pub(crate) fn has(&self, wanted: Trait) -> bool {
        ROWS.get(self.index).is_some_and(|row| row.traits.contains(&wanted))
    }

    /// Returns the value that results from a flag if the cluster has `stored` that of an earlier flag. Rules for exempt keys
    /// add up, so that one server with an outdated file cannot expose keys to eviction.
    pub(crate) fn with_flag(&self, stored: &str, flag: &str) -> Result<String, String> {
        if self.has(Trait::Exempts) {
            self.normalize(&format!("{stored} {flag}"))
        } else {
            Ok(flag.to_owned())
        }
    }
}

impl Setting {
    pub(crate) fn param(self) -> &'static Param {
        &PARAMS[self as usize]
    }

    pub(crate) fn is(self, param: &Param) -> bool {
        self as usize == param.index
    }
}

table! {
    Maxmemory: with(&[OfMachine], common(row("Memory", ("maxmemory", "SIZE"), (Kind::Size { min: 0, max: u64::MAX }, "0"), (Scope::Node, Access::RunTime),
        "Memory for keys and values: 256mb, 4gb; 0 is no limit\nDefault: 25 % of the machine's memory, or 20 % with two standbys. In a container with a limit, 60 % of the limit, 30 % with one standby, or 20 % with two. For `larder node`, only the memory available at start counts; with `up`, each node has 256mb. Entries, the index and large values count. Buffers of clients come on top, see --maxmemory-clients."))),
    MaxmemoryPolicy: common(row("Memory", ("maxmemory-policy", "NAME"), (Kind::Choice(Policy::NAMES), "volatile-strings-lru"), (Scope::Node, Access::RunTime),
        "Eviction policy when memory is full\nvolatile-strings-lru evicts keys with a TTL and plain strings, but no queues or counters. allkeys-s3fifo resists scans. As in Redis, there are allkeys- and volatile- with lru, lfu, lrm (least recently modified) or random, and volatile-ttl; these volatile- policies evict only keys with a TTL. With noeviction, writes fail with -OOM. Under the name redis-server, the default is noeviction. It is allkeys-lru for a node outside a cluster, and in a cluster that release 0.4.0 or an earlier one has created.")),
    MaxmemorySamples: row("Memory", ("maxmemory-samples", "NUMBER"), (Kind::Number { min: 1, max: 64 }, "10"), (Scope::Node, Access::RunTime),
        "Number of keys that the LFU policies and volatile-ttl compare for each eviction\nAt most 64. The other policies need no samples."),
    LfuLogFactor: row("Memory", ("lfu-log-factor", "NUMBER"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "10"), (Scope::Node, Access::RunTime),
        "How slowly the LFU counter of a key grows"),
    LfuDecayTime: row("Memory", ("lfu-decay-time", "NUMBER"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "1"), (Scope::Node, Access::RunTime),
        "Minutes without use that lower an LFU counter by one; 0 disables this"),
    Requirepass: with(&[Secret, OfClients], row("Security", ("requirepass", "PASSWORD"), (Kind::Secret, ""), (Scope::Server, Access::RunTime),
        "Password that clients must give with AUTH or HELLO\nOther users of the machine can see the command line: prefer --requirepass-file or the environment.")),
    ProtectedMode: common(row("Security", ("protected-mode", "yes|no"), (Kind::Bool, "yes"), (Scope::Server, Access::RunTime),
        "Without a password, refuse clients of other machines")),
    Maxclients: common(row("Network", ("maxclients", "NUMBER"), (Kind::Number { min: 1, max: u32::MAX as i64 }, "10000"), (Scope::Server, Access::RunTime),
        "Maximum number of clients")),
    Timeout: with(&[OfClients], row("Network", ("timeout", "SECONDS"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "0"), (Scope::Server, Access::RunTime),
        "Close clients that have been idle for this many seconds; 0 disables this\nSubscribers, monitors and clients that are blocked or wait for a reply stay connected.")),
    TcpKeepalive: with(&[OfClients], row("Network", ("tcp-keepalive", "SECONDS"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "300"), (Scope::Server, Access::RunTime),
        "Seconds between TCP keepalive probes; 0 disables them\nA change applies to new connections.")),
    TcpBacklog: row("Network", ("tcp-backlog", "NUMBER"), (Kind::Number { min: 1, max: 65_535 }, "511"), (Scope::Server, Access::Start),
        "Maximum number of connections that wait to be accepted"),
    Workers: common(row("Network", ("workers", "NUMBER"), (Kind::Number { min: 0, max: 256 }, "0"), (Scope::Server, Access::Start),
        "Maximum number of worker threads\nA server uses as few of them as the load needs. Default: one for each core; with `up --fixed` one for each server.")),
    WorkersMin: row("Network", ("workers-min", "NUMBER"), (Kind::Number { min: 1, max: 256 }, "1"), (Scope::Server, Access::Start),
        "Number of worker threads that are always used\nAt most `workers`. With more than one, a burst need not wait for connections to spread, but each request takes more CPU time."),
    PollIntervalUs: row("Network", ("poll-interval-us", "NUMBER"), (Kind::Number { min: 0, max: 1000 }, "150"), (Scope::Server, Access::RunTime),
        "How long a busy worker may collect requests; 0 disables this\nIn microseconds. With many active connections, a worker polls for input at most once in this time. That saves CPU time, but a request may wait this much longer, at a coordinator twice. A worker with little load or few connections never waits."),
    Unixsocket: common(row("Network", ("unixsocket", "PATH"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Also listen on a Unix socket at this path")),
    Unixsocketperm: row("Network", ("unixsocketperm", "MODE"), (Kind::Form(octal), "0"), (Scope::Server, Access::Start),
        "Permissions of the Unix socket, in octal; 0 leaves them to the umask"),
    Metrics: common(row("Monitoring", ("metrics", "HOST:PORT"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Serve the live page and metrics for Prometheus on this address\nThe page is at /. The other paths are /metrics/server, /metrics, /stats.json, /healthz and /dashboard.json; see --protect-stats-json for their login. Without this flag, `server` and `up` serve the page on 127.0.0.1:8379, where its login also covers the metrics and /stats.json; `no` turns that off. The nodes of `up` use the ports that follow this one.")),
    Join: common(row("Cluster", ("join", "HOST:PORT"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Join a cluster through the --cluster-addr of any member\nSeveral addresses can be given, separated by commas; one that answers is enough. Coordinators that all have the same list of them all found a cluster together. Without --join and with an empty --data-dir, a coordinator founds one alone.")),
    ClusterKeyFile: common(row("Cluster", ("cluster-key-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "File with the cluster's key: makes this server a member\n`larder cluster keygen` makes the key. All members need the same one.")),
    ClusterAddr: common(row("Cluster", ("cluster-addr", "HOST:PORT"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Where to listen for other members\nDefault: the address for clients, with its port + 10000.")),
    ClusterAnnounce: common(row("Cluster", ("cluster-announce", "HOST:PORT"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Address at which members and clients reach this server\nDefault: the address for clients. A separate node or coordinator needs this flag if it listens on 0.0.0.0 or [::].")),
    DataDir: common(row("Cluster", ("data-dir", "DIR"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "Directory for a member's identity and slot table\nIt never holds keys. Required for the first coordinator, and for those that are to decide with it. Each member needs a directory of its own.")),
    NodeAuth: row("Nodes behind a coordinator", ("node-auth", "NAME"), (Kind::Choice(NodeAuth::NAMES), "any"), (Scope::Coordinator, Access::Start),
        "How to log in to nodes of a fixed list: any or proof\n`any` sends the password to nodes that cannot prove that they know it, such as redis-servers, unless a node at that address has proved it before. `proof` never sends the password."),
    BackendTimeoutMs: common(row("Nodes behind a coordinator", ("backend-timeout-ms", "MS"), (Kind::Number { min: 1, max: 3_600_000 }, "1000"), (Scope::Coordinator, Access::RunTime),
        "Silence after which a node counts as down\nIn milliseconds, 50 at least. Requests in flight to that node then fail, unless it has a standby in sync. A slow command does not count as silence. Requests for a slot that is being moved wait at most this long, too, and so do those that reach a coordinator before it knows the slot table. In a cluster with standbys, they may wait for 6 s.")),
    ConnectTimeoutMs: row("Nodes behind a coordinator", ("connect-timeout-ms", "MS"), (Kind::Number { min: 1, max: 3_600_000 }, "500"), (Scope::Coordinator, Access::RunTime),
        "Longest time to connect to a node, handshake included"),
    ProtoMaxBulkLen: row("Limits of a request", ("proto-max-bulk-len", "SIZE"), (Kind::Size { min: 1 << 20, max: BULK_BYTES_MAX }, "512mb"), (Scope::Shared, Access::RunTime),
        "Largest argument and largest value\nMust be the same on coordinators and nodes."),
    ClientQueryBufferLimit: with(&[OfClients], row("Limits of a request", ("client-query-buffer-limit", "SIZE"), (Kind::Size { min: 1 << 20, max: REQUEST_BYTES_MAX }, "1gb"), (Scope::Server, Access::RunTime),
        "Largest request; a client that sends a larger one is closed")),
    ClientOutputBufferLimit: with(&[OfClients], row("Limits of a request", ("client-output-buffer-limit", "LIMITS"), (Kind::OutputLimits, OUTPUT_LIMITS), (Scope::Server, Access::RunTime),
        "Close clients that do not read their replies\nWritten as in Redis: `normal HARD SOFT SECONDS` closes a client at once above HARD bytes, or after SECONDS above SOFT; 0 is no limit. In any case a client with 1 MB of unread replies gets no further requests executed; up to 256 MB of requests are read ahead, then it is closed. What MONITOR and client-side caching send to a client may grow to 64 MB.")),
    MaxmemoryClients: row("Memory", ("maxmemory-clients", "SIZE"), (Kind::SizeOrPercent, "0"), (Scope::Server, Access::RunTime),
        "Memory for the buffers of all clients together; 0 is no limit\nA size (256mb), or a percentage (5%) of maxmemory; where maxmemory is 0, and on a coordinator, of the memory that the process may use. Default: 20 % of the cgroup's limit, or of the memory available at start; the coordinator and the nodes of one process share that. Requests, replies and queued commands count; above the limit, the clients with the largest buffers are closed."),
    PipelineMax: row("Nodes behind a coordinator", ("pipeline-max", "NUMBER"), (Kind::Number { min: 1, max: 1_000_000 }, "1024"), (Scope::Coordinator, Access::RunTime),
        "Requests of one client that may be in flight at nodes\nFurther requests of that client stay unread meanwhile."),
    GatherMax: with(&[OfClients], row("Nodes behind a coordinator", ("gather-max", "SIZE"), (Kind::Size { min: 1 << 10, max: 1 << 30 }, "64mb"), (Scope::Coordinator, Access::RunTime),
        "Largest size of the values that one command gathers from several nodes\nFor SINTER, ZUNIONSTORE, BITOP, PFCOUNT, SORT and similar commands: the coordinator fetches what it needs of the values and computes the result. A command that needs more gets an error. Keys in one slot (with a {tag}) need no gathering.")),
    ForgetNodeAfter: row("Cluster", ("forget-node-after", "SECONDS"), (Kind::Number { min: 0, max: 31_536_000 }, "900"), (Scope::Coordinator, Access::RunTime),
        "How many seconds to show a lost node as down\nIts slots move to other nodes in any case. It is forgotten earlier when it comes back, when another node takes its address, or when it was shut down. The leader's value counts for the whole cluster."),
    DrainTimeout: row("Cluster", ("drain-timeout", "SECONDS"), (Kind::Number { min: 0, max: 86_400 }, "0"), (Scope::Node, Access::RunTime),
        "How long a node that stops may copy its keys to other nodes\nIn seconds. Default: until it has made no progress for 40 seconds. The keys that are not copied by then are lost, unless the node stops because of a signal and can save them."),
    ClusterMode: row("Cluster", ("cluster-mode", "yes|no"), (Kind::Bool, "no"), (Scope::Coordinator, Access::Start),
        "Look like a Redis Cluster with one shard that has all slots: yes or no\nFor applications whose client speaks to Redis Cluster only. Clients are told the address that they have connected to, or --cluster-announce."),
    Databases: no_flag(fixed("databases", Kind::Number { min: 1, max: i32::MAX as i64 }, "16")),
    Port: with(&[OfMember], no_flag(unchanged("port", Kind::Number { min: 0, max: 65_535 }, "0"))),
    Bind: with(&[OfMember], no_flag(unchanged("bind", Kind::Text, ""))),
    IoThreads: no_flag(fixed("io-threads", Kind::Number { min: 1, max: 256 }, "1")),
    ClusterEnabled: no_flag(fixed("cluster-enabled", Kind::Bool, "no")),
    Loglevel: no_flag(config("loglevel", Kind::Choice(crate::logging::LEVELS), "notice")),
    LatencyTrackingInfoPercentiles: with(&[OfClients], no_flag(config("latency-tracking-info-percentiles", Kind::Form(percentiles), "50 99 99.9"))),
    Hz: no_flag(Param { effect: Effect::None("timers drive expiry and maintenance"), ..config("hz", Kind::Form(hz), "10") }),
    HashMaxListpackEntries: no_flag(encoding(("hash-max-listpack-entries", "hash-max-ziplist-entries"), "512")),
    HashMaxListpackValue: no_flag(Param { kind: Kind::Size { min: 0, max: i64::MAX as u64 }, ..encoding(("hash-max-listpack-value", "hash-max-ziplist-value"), "64") }),
    SetMaxIntsetEntries: no_flag(encoding(("set-max-intset-entries", ""), "512")),
    ZsetMaxListpackEntries: no_flag(encoding(("zset-max-listpack-entries", "zset-max-ziplist-entries"), "128")),
    ZsetMaxListpackValue: no_flag(Param { kind: Kind::Size { min: 0, max: i64::MAX as u64 }, ..encoding(("zset-max-listpack-value", "zset-max-ziplist-value"), "64") }),
    StreamNodeMaxBytes: no_flag(Param { scope: Scope::Node, ..config("stream-node-max-bytes", Kind::Size { min: 0, max: i64::MAX as u64 }, "4096") }),
    StreamNodeMaxEntries: no_flag(Param { scope: Scope::Node, ..config("stream-node-max-entries", Kind::Number { min: 0, max: i64::MAX }, "100") }),
    HllSparseMaxBytes: no_flag(Param { scope: Scope::Node, ..config("hll-sparse-max-bytes", Kind::Size { min: 0, max: i64::MAX as u64 }, "3000") }),
    SlowlogLogSlowerThan: row("Monitoring", ("slowlog-log-slower-than", "NUMBER"), (Kind::Number { min: -1, max: i64::MAX }, "10000"), (Scope::Node, Access::RunTime),
        "Microseconds from which SLOWLOG keeps a command; 0 all, -1 none\nBelow 1000, each command is timed by itself; otherwise short commands of one kind that arrive together are timed together."),
    SlowlogMaxLen: row("Monitoring", ("slowlog-max-len", "NUMBER"), (Kind::Number { min: 0, max: i64::MAX }, "128"), (Scope::Node, Access::RunTime),
        "Maximum number of commands that SLOWLOG keeps"),
    LatencyMonitorThreshold: row("Monitoring", ("latency-monitor-threshold", "NUMBER"), (Kind::Number { min: 0, max: i64::MAX }, "0"), (Scope::Node, Access::RunTime),
        "Milliseconds from which LATENCY keeps an event; 0 disables this"),
    LatencyTracking: with(&[OfClients], row("Monitoring", ("latency-tracking", "yes|no"), (Kind::Bool, "yes"), (Scope::Server, Access::RunTime),
        "Keep latency histograms for each command")),
    StatsSampleEvery: row("Monitoring", ("stats-sample-every", "NUMBER"), (Kind::Number { min: 0, max: 1_000_000 }, "256"), (Scope::Node, Access::RunTime),
        "Sample one access in this many for statistics; 1 samples all, 0 none\nFor hot keys and for the statistics by prefix. Each sample counts as that many accesses."),
    StatsCurve: row("Monitoring", ("stats-curve", "yes|no"), (Kind::Bool, "yes"), (Scope::Node, Access::RunTime),
        "Keep the miss-ratio curve\nIt estimates the hit ratio for other memory sizes."),
    StatsSeparator: row("Monitoring", ("stats-separator", "TEXT"), (Kind::Separator, ":"), (Scope::Node, Access::RunTime),
        "Separator after the prefix of a key, for statistics by prefix; 1 to 7 bytes"),
    EnableDebugCommand: row("Security", ("enable-debug-command", "NAME"), (Kind::Choice(DebugAccess::NAMES), "no"), (Scope::Server, Access::Start),
        "Who may use DEBUG: no (nobody), yes (everybody) or local\n`local` is clients of this machine. A coordinator decides for its clients, and for the nodes of its cluster. Nodes of a fixed list decide for themselves, and see the coordinator as the client."),
    BusyReplyThreshold: alias("lua-time-limit", row("Scripts", ("busy-reply-threshold", "NUMBER"), (Kind::Number { min: 0, max: i64::MAX }, "5000"), (Scope::Shared, Access::RunTime),
        "Milliseconds that a script may run before other clients get -BUSY\nThey can then end it with SCRIPT KILL. With 0, they wait until it ends.")),
    ScriptMemoryMax: row("Scripts", ("script-memory-max", "SIZE"), (Kind::Size { min: 1 << 20, max: 1 << 40 }, "256mb"), (Scope::Shared, Access::RunTime),
        "Memory that the scripts of one worker may use\nA script that needs more ends with an error, and so does one with a larger result."),
    NotifyKeyspaceEvents: row("Monitoring", ("notify-keyspace-events", "CLASSES"), (Kind::Events, ""), (Scope::Node, Access::RunTime),
        "Classes of keyspace notifications to publish, such as KEA; none if empty\nAs in Redis: K publishes to __keyspace@DB__:KEY, E to __keyevent@DB__:EVENT. The other letters are classes of events: g generic, $ strings, l lists, s sets, h hashes, z sorted sets, t streams, d documents and filters, x expired, e evicted, A all of these; n new keys, m misses, o overwritten keys, c changed types. As in Redis 8.8, S, T, I and V publish the fields of hashes to the __subkey channels."),
    TrackingTableMaxKeys: no_flag(Param { scope: Scope::Node, ..config("tracking-table-max-keys", Kind::Number { min: 0, max: i64::MAX }, "1000000") }),
    StopWhenSafe: with(&[OfMachine], row("Cluster", ("stop-when-safe", "yes|no"), (Kind::Bool, "no"), (Scope::Coordinator, Access::RunTime),
        "After SIGTERM, a server serves on until the cluster can do without it: yes or no\nFor tools that restart one server although another is down, as Kubernetes does. The server stops all the same if all running servers are told to, if it cannot serve for 10 seconds, or at a second signal.")),
    Aclfile: row("Security", ("aclfile", "FILE"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "File with users, in lines such as `user app on >password ~app:* +@all`\nACL LOAD reads it again, and ACL SAVE replaces it. Unless the file defines the user `default`, that user has the password of --requirepass."),
    AcllogMaxLen: with(&[OfClients], row("Security", ("acllog-max-len", "N"), (Kind::Number { min: 0, max: i64::MAX }, "128"), (Scope::Server, Access::RunTime),
        "Maximum number of entries that ACL LOG keeps")),
    AclPubsubDefault: with(&[OfClients], row("Security", ("acl-pubsub-default", "RULE"), (Kind::Choice(NewChannels::NAMES), "resetchannels"), (Scope::Server, Access::RunTime),
        "Channels of a new user: allchannels, or resetchannels for none")),
    Compression: row("Memory", ("compression", "yes|no"), (Kind::Bool, "yes"), (Scope::Node, Access::RunTime),
        "Compress cold values when memory runs short, before keys are evicted or writes refused; and snapshots\nWith no, values that are compressed already stay so until they are used and there is room."),
    SnapshotDir: common(row("Memory", ("snapshot-dir", "DIR"), (Kind::Text, ""), (Scope::Node, Access::Start),
        "Directory for snapshots: keys survive an orderly restart\n`larder server` uses --dir for this. The directory is created if necessary. Each separate node needs its own; `up` makes a subdirectory for each of its nodes.")),
    Save: with(&[NeedsDisk, OfMachine], row("Memory", ("save", "RULES"), (Kind::Form(save_rules), ""), (Scope::Node, Access::RunTime),
        "When to save a snapshot: pairs of seconds and changes, such as \"3600 1 60 10000\"\nA server has the rules of Redis by default, and \"\" turns its snapshots off. A separate node needs --snapshot-dir.")),
    StopWritesOnBgsaveError: with(&[OfMachine], row("Memory", ("stop-writes-on-bgsave-error", "yes|no"), (Kind::Bool, "yes"), (Scope::Node, Access::RunTime),
        "Refuse writes while the last save has failed\nIt applies to a node with save rules. Writes get -MISCONF until a save succeeds, since a restart would lose them.")),
    Appendonly: with(&[NeedsDisk, OfMachine], row("Memory", ("appendonly", "yes|no"), (Kind::Bool, "no"), (Scope::Node, Access::RunTime),
        "Keep an append-only file (AOF)\nKeys then survive a power cut. The file is kept in the same directory as snapshots.")),
    Appendfsync: with(&[OfMachine], row("Memory", ("appendfsync", "WHEN"), (Kind::Choice(SyncPolicy::NAMES), "everysec"), (Scope::Node, Access::RunTime),
        "When the AOF is synced: always, everysec or no\nWith always, replies wait for the disk, and a power cut loses nothing. With everysec, it loses the writes of two seconds at most. With no, the system decides.")),
    AutoAofRewritePercentage: with(&[OfMachine], row("Memory", ("auto-aof-rewrite-percentage", "PERCENT"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "100"), (Scope::Node, Access::RunTime),
        "By how much the AOF may grow before it is rewritten; 0 is without limit")),
    AutoAofRewriteMinSize: with(&[OfMachine], row("Memory", ("auto-aof-rewrite-min-size", "SIZE"), (Kind::Size { min: 0, max: i64::MAX as u64 }, "67108864"), (Scope::Node, Access::RunTime),
        "A smaller AOF is not rewritten automatically")),
    NoevictPrefixes: with(&[Exempts, AddsUp], row("Memory", ("noevict-prefixes", "PREFIXES"), (Kind::Form(Exemptions::normalize_prefixes), ""), (Scope::Node, Access::RunTime),
        "Never evict the keys with these prefixes: \"bull: session:\"\nRepeat the flag, or separate up to 64 prefixes by spaces. It holds in all databases, and for the whole cluster. TTLs still apply. Exempt keys may take seven eighths of maxmemory; then writes that grow them get -OOM.")),
    NoevictDatabases: with(&[Exempts, AddsUp], row("Memory", ("noevict-databases", "NUMBERS"), (Kind::Form(Exemptions::normalize_databases), ""), (Scope::Node, Access::RunTime),
        "Never evict the keys of these databases: \"1 2\"\nAs --noevict-prefixes. For a connection that has selected such a database, INFO shows maxmemory_policy:noeviction.")),
    Maxdisk: with(&[NeedsDisk, OfMachine], row("Memory", ("maxdisk", "SIZE"), (Kind::Form(disk_size), "0"), (Scope::Node, Access::RunTime),
        "Disk space for cold values, which go there instead of being evicted: 100gb; 0 is none\nKeys stay in memory. The files are in --dir, or in --disk-dir. Each standby takes as much again. Values fill at most two thirds of this size, which must be at least 16mb.")),
    DiskDir: with(&[OfMachine], row("Memory", ("disk-dir", "DIR"), (Kind::Text, ""), (Scope::Node, Access::Start),
        "Directory for the files of --maxdisk, if not --dir\nBest on a local SSD. The files need not outlast the process. Each server needs a directory of its own.")),
    DiskWritesPerDay: with(&[OfMachine], row("Memory", ("disk-writes-per-day", "SIZE"), (Kind::Size { min: 0, max: i64::MAX as u64 }, "0"), (Scope::Node, Access::RunTime),
        "How much --maxdisk may write to the drive in a day; beyond that, keys are evicted\nWith 0, ten times maxdisk, but at least 100gb. A standby writes about as much again.")),
    DiskAtOnce: with(&[OfMachine], row("Memory", ("disk-at-once", "yes|no"), (Kind::Bool, "no"), (Scope::Node, Access::RunTime),
        "For tests: with --maxdisk, each value goes to disk at once, and each command reads it from there")),
    RedisVersion: row("Network", ("redis-version", "VERSION"), (Kind::Form(version), crate::resp::REDIS_VERSION), (Scope::Shared, Access::RunTime),
        "The version of Redis that INFO, HELLO and -v report\nFor applications that refuse an older server although their commands work. It changes no behaviour."),
    Atomicity: with(&[Uniform], row("Cluster", ("atomicity", "LEVEL"), (Kind::Choice(Atomicity::NAMES), "strict"), (Scope::Shared, Access::RunTime),
        "What is atomic across nodes: node, transactions or strict\nWith strict, all commands are atomic and keep their order, as in one Redis. With transactions, only EXEC, scripts, and commands with several keys other than MGET, MSET, DEL, UNLINK, EXISTS, TOUCH and JSON.MGET are atomic. With node nothing is, as in a fixed list. At a coordinator, it holds for the whole cluster. Below feature level 5, the default is transactions.")),
    Colocate: with(&[Uniform, AddsUp], row("Cluster", ("colocate", "PREFIX"), (Kind::Form(Rules::normalize), ""), (Scope::Shared, Access::RunTime),
        "Keep the keys and channels with this prefix on one node, such as bull:\nRepeat it, or separate up to 64 prefixes by spaces. At a coordinator, it holds for the whole cluster. Keys move when a prefix is added or removed, and their clients wait meanwhile.")),
    ColocateAuto: with(&[Uniform], row("Cluster", ("colocate-auto", "yes|no"), (Kind::Bool, "yes"), (Scope::Shared, Access::RunTime),
        "Keep a small prefix on one node when its transactions keep crossing nodes\nThe automatic rule is removed when the prefix grows, or a cluster-aware client uses the nodes. At a coordinator, it holds for the whole cluster.")),
    MinReplicasToWrite: with(&[OfMachine], alias("min-slaves-to-write", row("Cluster", ("min-replicas-to-write", "N"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "0"), (Scope::Node, Access::RunTime),
        "How many standbys a node needs in sync to accept writes\nA node has at most two standbys, so a number above 2 refuses all writes."))),
    Standby: common(row("Cluster", ("standby", "yes|no"), (Kind::Bool, "no"), (Scope::Node, Access::Start),
        "Mirror another node, and take over if it fails\nFor `larder node`: a server has --replicas instead. Needs --join, and as much --maxmemory as that node. The cluster chooses the node, and remembers when the two have changed roles.")),
    Zone: alias("availability-zone", row("Cluster", ("zone", "NAME"), (Kind::Form(zone), ""), (Scope::Server, Access::RunTime),
        "Name for the servers that may fail together, such as eu-west-1a\nA node gets its standby from another zone if there is one, and otherwise from another host. The voters are spread in the same way. Clients see it as Valkey's `availability-zone`, which is its other name.")),
    StandbyTimeout: row("Cluster", ("standby-timeout", "MS"), (Kind::Number { min: 50, max: 60_000 }, "250"), (Scope::Node, Access::RunTime),
        "How many milliseconds a node's replies wait for a standby that makes no progress\nThen the node continues without the standby, until the standby has caught up. A higher value keeps a standby in sync through longer pauses, and makes clients wait for as long."),
    ReplBacklogSize: row("Cluster", ("repl-backlog-size", "SIZE"), (Kind::Form(backlog_size), "33554432"), (Scope::Node, Access::RunTime),
        "Memory for the changes that a dropped standby lacks\nIf the changes fit, the standby catches up from them; otherwise it needs a full sync. The memory is used only while a standby is dropped, and is not a part of --maxmemory."),
    ClusterNodeTimeout: row("Cluster", ("cluster-node-timeout", "MS"), (Kind::Number { min: 0, max: i64::MAX }, "15000"), (Scope::Shared, Access::RunTime),
        "How many milliseconds the slots of a silent node wait for it\nThey are not served meanwhile, and then start empty on other nodes. A standby in sync takes over without this wait, and a node whose port refuses connections is not waited for. A voter that has been down for eight times as long is replaced."),
    ResumeTimeout: row("Cluster", ("resume-timeout", "SECONDS"), (Kind::Number { min: 0, max: 31_536_000 }, "60"), (Scope::Shared, Access::RunTime),
        "How many seconds the slots of a stopped node wait for it and its snapshot\nThey are not served meanwhile, and then start empty on other nodes. The time starts anew with each node that returns. A node with an AOF, and a stopped server with a standby, are awaited without limit."),
    Recovery: row("Cluster", ("recovery", "CHOICE"), (Kind::Choice(Recovery::NAMES), "latest"), (Scope::Shared, Access::RunTime),
        "What the slots of a cluster start with if no exact copy of their keys is left: exact, latest or auto\nWith exact they start empty, so an overwritten value never returns. With latest they get the newest AOF, snapshot or dropped standby, which may lack the last writes. auto is latest for nodes with --appendonly, and exact for others."),
    SentinelMasterName: row("Cluster", ("sentinel-master-name", "NAMES"), (Kind::Text, "mymaster"), (Scope::Coordinator, Access::RunTime),
        "Names, separated by spaces, under which clients of Redis Sentinel find a coordinator\nGive all servers the same list. Different names lead to different servers. With an empty list, SENTINEL is refused."),
    SentinelPort: row("Cluster", ("sentinel-port", "PORT"), (Kind::Number { min: 0, max: 65_535 }, "0"), (Scope::Coordinator, Access::Start),
        "Also listen on this port as a Sentinel; 0 is none\nIt is usually 26379, and serves no keys. It has TLS if clients have no plain port, or with --tls-cluster."),
    SentinelPasswordFile: row("Security", ("sentinel-password-file", "FILE"), (Kind::Text, ""), (Scope::Coordinator, Access::Start),
        "File with the password for --sentinel-port\nWithout it, anybody can ask there for the addresses of the coordinators."),
    ShutdownOnSigint: row("Memory", ("shutdown-on-sigint", "OPTIONS"), (Kind::Form(shutdown_options), "default"), (Scope::Server, Access::RunTime),
        "With nosave, Ctrl-C writes no final snapshot\nThe options now and force have no effect."),
    ShutdownOnSigterm: row("Memory", ("shutdown-on-sigterm", "OPTIONS"), (Kind::Form(shutdown_options), "default"), (Scope::Server, Access::RunTime),
        "With nosave, SIGTERM writes no final snapshot\nThe options now and force have no effect."),
    ExportFieldTtls: with(&[OfClients], row("Memory", ("export-field-ttls", "CHOICE"), (Kind::Choice(&FieldTtls::NAMES), "refuse"), (Scope::Server, Access::RunTime),
        "How hash fields with a TTL are exported: redis, valkey, drop or refuse\nRedis and Valkey have no common format for them. It applies to `redis-cli --rdb`, and to `larder export` without --field-ttls.")),
    ExportStreamFormat: row("Memory", ("export-stream-format", "CHOICE"), (Kind::Choice(&StreamFormat::NAMES), "refuse"), (Scope::Shared, Access::RunTime),
        "For whom streams with fields of a few rare lengths are exported: old, new or refuse\nRedis 8.8 and Valkey 9.1 read only the new format of these, earlier versions only the old one. It applies to `redis-cli --rdb`, to `larder export` without --stream-format, and to DUMP."),
    TlsPort: with(&[OfMember], row("TLS", ("tls-port", "PORT"), (Kind::Number { min: 0, max: 65_535 }, "0"), (Scope::Server, Access::RunTime),
        "Port for connections with TLS; 0 is none\nWith it, --port 0 turns the plain port off. A change needs a restart.")),
    TlsCertFile: row("TLS", ("tls-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Certificate of this server, followed by its chain\nAll files of TLS are read again when they change."),
    TlsKeyFile: row("TLS", ("tls-key-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Private key of that certificate, without a passphrase"),
    TlsCaCertFile: row("TLS", ("tls-ca-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "The CAs whose certificates are accepted from clients and other servers"),
    TlsCaCertDir: row("TLS", ("tls-ca-cert-dir", "DIR"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "A directory of such CAs, indexed by `openssl rehash`"),
    TlsAuthClients: row("TLS", ("tls-auth-clients", "WHEN"), (Kind::Choice(&["no", "yes", "optional"]), "yes"), (Scope::Server, Access::RunTime),
        "Whether clients need a certificate: yes, no or optional"),
    TlsCluster: row("TLS", ("tls-cluster", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Connect to nodes and other members by TLS\nA member then announces its TLS port. Must be the same on all members. A change needs a restart."),
    TlsVerifyNames: row("TLS", ("tls-verify-names", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Require that the certificates of other servers name their hosts"),
    TlsClientCertFile: row("TLS", ("tls-client-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Certificate for connecting to other servers, instead of --tls-cert-file"),
    TlsClientKeyFile: row("TLS", ("tls-client-key-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Private key of --tls-client-cert-file"),
    ProtectStatsJson: row("Monitoring", ("protect-stats-json", "yes|no"), (Kind::Bool, "yes"), (Scope::Server, Access::Start),
        "Show names and prefixes of keys over HTTP only after a login\nThe login is that of the live page, so a server without a password needs none. Without a login, /stats.json is refused, and the metrics leave out the series that name keys or prefixes."),
    TlsMetrics: row("TLS", ("tls-metrics", "MODE"), (Kind::Choice(&["no", "yes", "mutual"]), "no"), (Scope::Server, Access::Start),
        "Serve --metrics by HTTPS: no, yes or mutual\nWith mutual, its clients need a certificate."),
    TlsProtocols: row("TLS", ("tls-protocols", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Versions to permit: TLSv1.2, TLSv1.3; both if empty"),
    TlsCiphers: row("TLS", ("tls-ciphers", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Cipher suites to permit for TLS 1.2, by OpenSSL's names; all if empty"),
    TlsCiphersuites: row("TLS", ("tls-ciphersuites", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Cipher suites to permit for TLS 1.3; all if empty"),
    TlsPreferServerCiphers: row("TLS", ("tls-prefer-server-ciphers", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Choose the cipher suite by the server's order, not the client's"),
    TlsSessionCaching: row("TLS", ("tls-session-caching", "yes|no"), (Kind::Bool, "yes"), (Scope::Server, Access::RunTime),
        "Let clients resume recent sessions"),
    TlsReplication: no_flag(config("tls-replication", Kind::Bool, "no")),
    TlsSessionCacheTimeout: no_flag(config("tls-session-cache-timeout", Kind::Number { min: 0, max: i32::MAX as i64 }, "300")),
    AofLoadTruncated: no_flag(config("aof-load-truncated", Kind::Bool, "yes")),
    Masterauth: with(&[Secret], no_flag(kept("masterauth", Kind::Text, "", REPLICAS))),
    Masteruser: with(&[Secret], no_flag(kept("masteruser", Kind::Text, "", REPLICAS))),
    TlsClientKeyFilePass: with(&[Secret], no_flag(refused("tls-client-key-file-pass", Kind::Text, "", NO_PASSPHRASE))),
    TlsKeyFilePass: with(&[Secret], no_flag(refused("tls-key-file-pass", Kind::Text, "", NO_PASSPHRASE))),
}
