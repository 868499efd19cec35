//! The parameters that take effect and have no [`Id`](super::Id), which is public and so cannot grow. One row gives a
//! parameter its flag, variable, help, CONFIG and documentation. Code reads it through a `Setting`.

use super::param::{Access, Effect, Kind, Param, Scope};
use super::value::{backlog_size, save_rules, shutdown_options, zone};
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::FieldTtls;
use crate::slot::Rules;

/// A parameter, and how the help shows its flag.
pub(crate) struct Row {
    pub(crate) param: Param,
    pub(crate) heading: &'static str,
    /// What stands for its value: `DIR`.
    pub(crate) value_name: &'static str,
    /// Whether the short screen shows it.
    pub(crate) is_common: bool,
}

const fn row(
    heading: &'static str,
    (name, value_name): (&'static str, &'static str),
    (kind, default): (Kind, &'static str),
    (scope, access): (Scope, Access),
    help: &'static str,
) -> Row {
    let effect = Effect::Acts;
    let param = Param { index: 0, name, alias: "", kind, default, scope, access, effect, help };
    Row { param, heading, value_name, is_common: false }
}

const fn common(row: Row) -> Row {
    Row { is_common: true, ..row }
}

const fn alias(old: &'static str, row: Row) -> Row {
    Row { param: Param { alias: old, ..row.param }, ..row }
}

#[rustfmt::skip]
pub(crate) const ROWS: &[Row] = &[
    row("Security", ("aclfile", "FILE"), (Kind::Text, ""), (Scope::Server, Access::Start),
        "File with users, in lines such as `user app on >password ~app:* +@all`\nACL LOAD reads it again, and ACL SAVE replaces it. Unless it defines the user `default`, that has the password of --requirepass."),
    row("Security", ("acllog-max-len", "N"), (Kind::Number { min: 0, max: i64::MAX }, "128"), (Scope::Server, Access::RunTime),
        "Maximum number of entries that ACL LOG keeps"),
    row("Security", ("acl-pubsub-default", "RULE"), (Kind::Choice(&["allchannels", "resetchannels"]), "resetchannels"), (Scope::Server, Access::RunTime),
        "Channels of a new user: allchannels, or resetchannels for none"),
    common(row("Memory", ("snapshot-dir", "DIR"), (Kind::Text, ""), (Scope::Node, Access::Start),
        "Directory for snapshots: keys survive an orderly restart\nIt is created if necessary. Each node needs one of its own; `up` makes one inside for each of its nodes. Without it, no key is written to disk.")),
    row("Memory", ("save", "RULES"), (Kind::Form(save_rules), ""), (Scope::Node, Access::RunTime),
        "When to save a snapshot: pairs of seconds and changes, such as \"3600 1 60 10000\"\nNeeds --snapshot-dir. A node outside a cluster that starts with rules loads its latest snapshot after a crash, which brings back values that were overwritten since."),
    row("Memory", ("appendonly", "yes|no"), (Kind::Bool, "no"), (Scope::Node, Access::RunTime),
        "Log all changes, so that keys survive a power cut\nNeeds --dir or --snapshot-dir."),
    row("Memory", ("appendfsync", "WHEN"), (Kind::Choice(&["everysec", "always", "no"]), "everysec"), (Scope::Node, Access::RunTime),
        "When the log is synced: always, everysec or no\nWith always, replies wait for the disk, and a power cut loses nothing. With everysec, it loses the writes of two seconds at most. With no, the system decides."),
    row("Memory", ("auto-aof-rewrite-percentage", "PERCENT"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "100"), (Scope::Node, Access::RunTime),
        "By how much the log may grow before it is rewritten; 0 is without limit"),
    row("Memory", ("auto-aof-rewrite-min-size", "SIZE"), (Kind::Size { min: 0, max: i64::MAX as u64 }, "67108864"), (Scope::Node, Access::RunTime),
        "A smaller log is not rewritten automatically"),
    row("Cluster", ("atomicity", "LEVEL"), (Kind::Choice(&["node", "transactions", "strict"]), "transactions"), (Scope::Shared, Access::RunTime),
        "What is atomic across nodes: node, transactions or strict\nWith transactions: EXEC, scripts, and commands with several keys except MGET, MSET, DEL, UNLINK, EXISTS and TOUCH. With strict also those, and pipelined writes keep their order. With node nothing, as in a fixed list. At a coordinator, it holds for the whole cluster."),
    row("Cluster", ("colocate", "PREFIX"), (Kind::Form(Rules::normalize), ""), (Scope::Shared, Access::RunTime),
        "Keep the keys and channels with this prefix on one node, such as bull:\nRepeat it, or separate up to 64 prefixes by spaces. At a coordinator, it holds for the whole cluster. Keys move when a prefix is added or removed, and their clients wait meanwhile."),
    row("Cluster", ("colocate-auto", "yes|no"), (Kind::Bool, "yes"), (Scope::Shared, Access::RunTime),
        "Keep a small prefix on one node when its transactions keep crossing nodes\nIts rule goes when the prefix grows, or a cluster-aware client uses the nodes. At a coordinator, it holds for the whole cluster."),
    alias("min-slaves-to-write", row("Cluster", ("min-replicas-to-write", "N"), (Kind::Number { min: 0, max: i32::MAX as i64 }, "0"), (Scope::Node, Access::RunTime),
        "With 1, a node refuses writes while it has no standby in sync\nA node has at most one standby, so a higher number refuses all writes.")),
    common(row("Cluster", ("standby", "yes|no"), (Kind::Bool, "no"), (Scope::Node, Access::Start),
        "Mirror another node, and take over if it fails\nNeeds --join, and as much --maxmemory as that node. The cluster chooses the node, and remembers when the two have changed roles.")),
    row("Cluster", ("zone", "NAME"), (Kind::Form(zone), ""), (Scope::Node, Access::Start),
        "Name for the nodes that may fail together, such as eu-west-1a\nA node gets its standby from another zone if there is one, and otherwise from another host. Needs --join."),
    row("Cluster", ("standby-timeout", "MS"), (Kind::Number { min: 50, max: 60_000 }, "250"), (Scope::Node, Access::RunTime),
        "How many milliseconds a node's replies wait for a standby that makes no progress\nThen it goes on without a standby, until that has caught up. A higher value keeps a standby in sync through longer pauses, and makes clients wait for as long."),
    row("Cluster", ("repl-backlog-size", "SIZE"), (Kind::Form(backlog_size), "33554432"), (Scope::Node, Access::RunTime),
        "Memory for the changes that a dropped standby lacks\nWhile they fit, it catches up from them; otherwise it is filled anew. The memory is used only meanwhile, and is not a part of --maxmemory."),
    row("Cluster", ("cluster-node-timeout", "MS"), (Kind::Number { min: 0, max: i64::MAX }, "15000"), (Scope::Shared, Access::RunTime),
        "How many milliseconds the slots of a silent node wait for it\nThey are not served meanwhile, and then start empty on other nodes. A standby in sync takes over without this wait, and a node whose port refuses connections is not waited for."),
    row("Cluster", ("resume-timeout", "SECONDS"), (Kind::Number { min: 0, max: 31_536_000 }, "60"), (Scope::Shared, Access::RunTime),
        "How many seconds the slots of a stopped node wait for it and its snapshot\nThey are not served meanwhile, and then start empty on other nodes. The time starts anew with each node that returns. A node with a log is awaited without limit."),
    row("Cluster", ("recovery", "CHOICE"), (Kind::Choice(&["auto", "exact", "latest"]), "auto"), (Scope::Shared, Access::RunTime),
        "What the slots of a cluster start with if no exact copy of their keys is left: exact, latest or auto\nWith exact they start empty, so an overwritten value never returns. With latest they get the newest log, snapshot or dropped standby, which may lack the last writes. auto is latest for nodes with --appendonly, and exact for others."),
    row("Cluster", ("sentinel-master-name", "NAMES"), (Kind::Text, "mymaster"), (Scope::Coordinator, Access::RunTime),
        "Names, separated by spaces, under which clients of Redis Sentinel find a coordinator\nGive all the same. Different names get different coordinators. Without any, it refuses SENTINEL."),
    row("Cluster", ("sentinel-port", "PORT"), (Kind::Number { min: 0, max: 65_535 }, "0"), (Scope::Coordinator, Access::Start),
        "Also listen on this port as a Sentinel; 0 is none\nIt is usually 26379, and serves no keys. It has TLS if clients have no plain port, or with --tls-cluster."),
    row("Security", ("sentinel-password-file", "FILE"), (Kind::Text, ""), (Scope::Coordinator, Access::Start),
        "File with the password for --sentinel-port\nWithout it, anybody can ask there for the addresses of the coordinators."),
    row("Memory", ("shutdown-on-sigint", "OPTIONS"), (Kind::Form(shutdown_options), "default"), (Scope::Server, Access::RunTime),
        "With nosave, Ctrl-C writes no final snapshot\nThe options now and force have no effect."),
    row("Memory", ("shutdown-on-sigterm", "OPTIONS"), (Kind::Form(shutdown_options), "default"), (Scope::Server, Access::RunTime),
        "With nosave, SIGTERM writes no final snapshot\nThe options now and force have no effect."),
    row("Memory", ("export-field-ttls", "CHOICE"), (Kind::Choice(&FieldTtls::NAMES), "refuse"), (Scope::Server, Access::RunTime),
        "How hash fields with a TTL are exported: redis, valkey, drop or refuse\nRedis and Valkey have no common format for them. It applies to `redis-cli --rdb`, and to `larder export` without --field-ttls."),
    row("Memory", ("export-stream-format", "CHOICE"), (Kind::Choice(&StreamFormat::NAMES), "refuse"), (Scope::Shared, Access::RunTime),
        "For whom streams with fields of a few rare lengths are exported: old, new or refuse\nRedis 8.8 and Valkey 9.1 read only the new format of these, earlier versions only the old one. It applies to `redis-cli --rdb`, to `larder export` without --stream-format, and to DUMP, which writes the old one instead of refusing."),
    row("TLS", ("tls-port", "PORT"), (Kind::Number { min: 0, max: 65_535 }, "0"), (Scope::Server, Access::RunTime),
        "Port for connections with TLS; 0 is none\nWith it, --port 0 turns the plain port off. A change needs a restart."),
    row("TLS", ("tls-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Certificate of this server, followed by its chain\nAll files of TLS are read again when they change."),
    row("TLS", ("tls-key-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Private key of that certificate, without a passphrase"),
    row("TLS", ("tls-ca-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "The CAs whose certificates are accepted from clients and other servers"),
    row("TLS", ("tls-ca-cert-dir", "DIR"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "A directory of such CAs, indexed by `openssl rehash`"),
    row("TLS", ("tls-auth-clients", "WHEN"), (Kind::Choice(&["no", "yes", "optional"]), "yes"), (Scope::Server, Access::RunTime),
        "Whether clients need a certificate: yes, no or optional"),
    row("TLS", ("tls-cluster", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Connect to nodes and other members by TLS\nA member then announces its TLS port. Must be the same on all members. A change needs a restart."),
    row("TLS", ("tls-verify-names", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Require that the certificates of other servers name their hosts"),
    row("TLS", ("tls-client-cert-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Certificate for connecting to other servers, instead of --tls-cert-file"),
    row("TLS", ("tls-client-key-file", "FILE"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Private key of --tls-client-cert-file"),
    row("TLS", ("tls-metrics", "MODE"), (Kind::Choice(&["no", "yes", "mutual"]), "no"), (Scope::Server, Access::Start),
        "Serve --metrics by HTTPS: no, yes or mutual\nWith mutual, its clients need a certificate."),
    row("TLS", ("tls-protocols", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Versions to permit: TLSv1.2, TLSv1.3; both if empty"),
    row("TLS", ("tls-ciphers", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Cipher suites to permit for TLS 1.2, by OpenSSL's names; all if empty"),
    row("TLS", ("tls-ciphersuites", "LIST"), (Kind::Text, ""), (Scope::Server, Access::RunTime),
        "Cipher suites to permit for TLS 1.3; all if empty"),
    row("TLS", ("tls-prefer-server-ciphers", "yes|no"), (Kind::Bool, "no"), (Scope::Server, Access::RunTime),
        "Choose the cipher suite by the server's order, not the client's"),
    row("TLS", ("tls-session-caching", "yes|no"), (Kind::Bool, "yes"), (Scope::Server, Access::RunTime),
        "Let clients resume recent sessions"),
];
