//! Larder: a cache cluster that speaks the Redis protocol.
//!
//! `larder server` is one process on each machine (`process.rs`). It consists of members: a coordinator, a node, and
//! perhaps a second node as the standby of another machine. The type [`state::Server`] is one such member.
//!
//! A **node** keeps keys in an LRU hash table under a memory limit. A **coordinator** is a proxy that shards keys over
//! the nodes by hash slot; to its clients it looks like one Redis. Either can also run as a process of its own.
//! `docs/architecture.md` has a picture of a cluster, a glossary, and the design decisions with their reasons.
//!
//! # The path of a request
//!
//! The same six steps for both roles:
//!
//! ```text
//!           client
//!             |  bytes                                            ^  one gathered write
//!             v                                                   |
//!  1  server/connection    reads what has arrived           server/replies    in request order
//!             |                                                   ^
//!  2  resp/decode          frames one request as slices           |
//!             |                                                   |
//!  3  command/lookup       its row and arity; server/dispatch checks login, MULTI
//!             |                                                   |
//!  4  Service::execute ----------------+                          |
//!             | node                   | coordinator              |
//!             v                        v                          |
//!     store: lock the shards    coordinator/plan: row + slots -> parts
//!     of the keys, run the             |                          |
//!     row's handler                    v                          |
//!             |                 coordinator/link: one pipelined   |
//!             |                 connection per node, shared       |
//!             |                        |                          |
//!             v                        v                          |
//!  5  resp/reply           merge: the nodes' replies -> one ------+
//! ```
//!
//! ## A GET at a node
//!
//! 1. `Connection::turn` (`server/connection.rs`) reads from the socket into a buffer that all connections of the
//!    worker share (`server/input.rs`).
//! 2. `Connection::decode_batch` (`server/connection/executing.rs`) frames up to 16 requests ([`resp::Decoder`]), looks
//!    up the row of each command (`command/lookup.rs`), and lets the node hash the key (`Service::route_key`). A request
//!    that begins like the previous one is parsed from its second argument on, and has the same row.
//! 3. `Connection::execute_batch` calls `Service::hold`: the node prefetches what the lookups will read. If one worker
//!    serves all connections, it first locks the shards of all these keys; otherwise each request locks its own.
//! 4. `dispatch` (`server/dispatch.rs`) checks the session: login, MULTI, subscriptions. In a cluster, `Node::execute`
//!    (`node/service.rs`) checks that the node serves the key's slot (`node/member.rs`). `Context::execute`
//!    (`command/executor.rs`) then runs the handler of the row, `get` in `command/types/strings.rs`.
//! 5. `Keyspace::get` (`store/keyspace.rs`) finds the entry in the index of its shard and marks it as used. The handler
//!    writes the value to the connection's [`server::Replies`].
//! 6. `Service::may_reply` checks that the lease has not ended meanwhile, and the shards are unlocked.
//!    `Connection::write` (`server/connection/writing.rs`) sends the replies to all requests that were read, with one
//!    system call.
//!
//! ## A GET at `larder server`
//!
//! The client is connected to the coordinator. If a node of the same process owns the key, the coordinator's worker
//! takes the steps above at that node, with the client's session (`node/local.rs`). So it does for any command, script or
//! transaction whose keys all belong to that node. Other requests take a link, like the MGET below.
//!
//! ## An MGET through a coordinator
//!
//! This is its way with a fixed list or `atomicity transactions`. The next section has its way under `atomicity strict`.
//!
//! 1. Steps 1 to 4 are the same, except that a coordinator has nothing to lock or to prefetch. They lead to
//!    `Coordinator::execute` (`coordinator/commands.rs`).
//! 2. The row of MGET says `Split(ByKey)`, so `Router::plan` (`coordinator/router/planner.rs`) groups the keys by the primary of
//!    their slot and encodes one MGET for each node (`plan::split`).
//! 3. `Caller::reserve` (`coordinator/plan/gather.rs`) reserves a place in the client's replies. `Router::scatter` gives
//!    each part to the worker's link to its node (`Link::send` in `coordinator/link.rs`), which queues it
//!    (`coordinator/link/queue.rs`).
//! 4. The task of the link (`coordinator/link/carrier.rs`) sends what all clients have queued, with one system call. The
//!    node executes each MGET like the GET above, except that `Node::lock` locks the shards of its keys.
//! 5. The same task reads the replies, and passes each to its target (`coordinator/link/deliver.rs`), here `Gather::fill`.
//!    When the last one is there, `joined` (`coordinator/plan/merge.rs`) puts the values into the order of the keys.
//! 6. The merged reply fills the reserved place (`server/replies.rs`), and the client's connection sends it as soon as
//!    the replies before it are complete.
//!
//! ## A pipeline for several nodes
//!
//! 1. `Coordinator::is_spread` (`coordinator/commands/order.rs`) sees that the requests which have arrived together need
//!    several nodes. Each joins the worker's `Scheduler` (`coordinator/router/scheduler.rs`), as an MGET or an MSET does.
//! 2. `Packed::new` (`coordinator/transaction/batch/packing.rs`) packs the commands of all waiting connections, by node.
//! 3. If they only read, each node executes them at once, and says how long ago their keys have changed
//!    (`node/participant/reading.rs`). The coordinator uses the replies if that was before it sent the reads.
//! 4. Otherwise each node keeps its commands, and proposes a number. The commit has the highest one, and the nodes execute
//!    batches in the order of these numbers (`node/participant/numbered.rs`).
//!
//! ## A transaction with locks
//!
//! 1. `Router::scope` (`coordinator/router/scope.rs`) finds that the keys of, say, a RENAME are on two nodes.
//!    `Coordinator::transact` waits for the client's earlier replies, and adds the request to the worker's `Scheduler`
//!    (`coordinator/router/scheduler.rs`). That forms a batch of the requests which share slots or a connection.
//! 2. The batch (`coordinator/transaction/batch.rs`) begins an attempt (`coordinator/transaction/txn.rs`). `Attempt::lock`
//!    asks each node for the slots, by a `Verb` (`state/transactions/ledger/verb.rs`) on a link on which nothing waits. The
//!    node's `Ledger` (`state/transactions/ledger.rs`) grants them, or reports a conflict: then the attempt ends, and the
//!    next one waits for its locks. Small keys are copied in the same round trip.
//! 3. `coordinator/transaction/across.rs` reads the value, and sends a write to each node. These only keep the commands
//!    (`node/participant.rs`); one whose reply is needed now, and has no copies, runs on a draft of its keys.
//! 4. `Attempt::commit` has all nodes promise, and then execute their commands and unlock. If the coordinator is lost in
//!    between, the nodes ask each other for the outcome (`cluster/commit.rs`).
//!
//! ## A write with a standby
//!
//! 1. The primary executes it like the GET above, and its store also notes the change for the journal (`store/journal.rs`).
//! 2. The connection holds its replies back (`server/connection/holding.rs`).
//! 3. The stream's thread (`replication/standby.rs`) reads the changes as records (`journal`), and sends them.
//! 4. The standby applies them (`server/standby.rs`), and confirms how far it has got. That releases the replies
//!    (`state/durability/replication.rs`). If it stays silent, they wait until the leader has dropped it.
//!
//! ## Copies
//!
//! For a command with one key, a coordinator copies the request once, into the output of the link, and its reply once,
//! into the output of the client. Between [`resp`] and the handler nothing is allocated, except for large requests.
//! These are read into buffers of their own, in which a node keeps the values. A coordinator forwards large requests and
//! replies without copying them.
//!
//! # Modules, from top to bottom
//!
//! Each module depends only on those below it. `tests/tidy/rooms.rs` checks that, and that there is no cycle within one.
//!
//! - [`cli`]: the command line, and the meaning of directives. The only module that uses clap.
//! - `process`: plans, starts and stops the members of `server`, `up`, `node` or `coordinator`.
//! - `tools`: the commands for operators: import, export, backup, and `larder cluster`.
//! - [`client`]: connections to a server, the interactive client, and statistics in the terminal.
//! - [`metrics`]: what `--metrics` serves over HTTP: the live page, metrics for Prometheus, and the report as JSON.
//! - [`membership`]: a thread that finds the other members and exchanges messages with them. The only module that uses
//!   libp2p.
//! - `migration`: copies a node's keys to the next primaries of its slots.
//! - `replication`: copies them to its standby.
//! - [`node`], [`coordinator`]: the two roles, each a [`server::Service`].
//! - [`server`]: listener, workers, connections, drain.
//! - `persistence`: a node's keys and functions in a file: a snapshot, a log or a backup.
//! - [`command`]: the table with one row per command ([`command::COMMANDS`]), and the handlers by family.
//! - [`inspect`]: what a server reports about itself: INFO, its report, diagnoses.
//! - [`state`]: state that the workers of a server share, and that of its connections: clients, sessions, leases.
//! - [`cluster`]: slots and their primaries, as state machines; [`cluster::ClusterHandle`] connects workers and
//!   membership.
//! - `journal`: the keys of a store and their changes as a stream of records, for moves and snapshots.
//! - `search`: indexes of hashes and documents, their queries, and the replies to these.
//! - [`report`]: statistics of a server or a cluster as data: aggregated, and written as RESP, JSON or text.
//! - [`stats`]: counters, latency histograms, slow log, clocks.
//! - [`config`]: every parameter, defined once ([`config::PARAMS`]), and files in the syntax of redis.conf.
//! - `acl`: the rules of users, and the check of a request against them.
//! - [`spec`]: the properties of a command, without its handler.
//! - `logging`: the log, and what is printed at start.
//! - [`dump`]: the format of DUMP and RESTORE, and RDB files.
//! - [`script`]: runs Lua scripts, and keeps those that a server knows. Knows no command.
//! - [`resp`]: bytes to requests, replies to bytes. Knows no command.
//! - [`store`]: the LRU hash table. No protocol, no clock, and no I/O except through `disk`.
//! - `disk`: the files that hold cold values, and the threads that read them.
//! - `extensions`: JSON documents and Bloom filters as data structures, and the registry of such types.
//! - [`collections`]: lists, sets, hashes, sorted sets and streams as data structures.
//! - `net`: the byte streams below all connections.
//! - `filesystem`: changes of files and directories that survive a power cut.
//! - `feature`: the feature level from which a cluster has each feature.
//! - `task`: starts tasks of tokio.
//! - [`slot`]: the hash slots of keys.
//! - `glob`: the patterns of keys and channels.
//! - `short`: compares and copies short byte strings.
//!
//! Larder is a program, and has no Rust API. Only what the binary, the tests and the benchmarks import is `pub`.
//!
//! Handlers get the session and the state of their server. These know a command only by its [`spec::Spec`].
//!
//! # Invariants
//!
//! - The charge of a shard is the sum of its live cells, large values, buckets, and the memory of its policy;
//!   `used_memory` is the sum over the shards and the indexes of search. `store/check.rs` verifies a whole shard, and
//!   `store/model.rs` does so after every step of random operations, next to a simple model.
//! - A cell is either free, or live: in the index, in at most one list and, if it expires, in one slot of the wheel.
//! - Shards are locked in index order, and nobody waits for anything else while holding one. Scripts are the exception:
//!   they lock shards on first access, so only one runs on a node at a time.
//! - A handler that returns an error has written nothing before.
//! - A link expects exactly one reply for each request that it has sent or queued, in that order.
//!
//! # Reading order
//!
//! [`command`] and `command/table.rs`, [`server`] with `server/connection.rs` and `server/dispatch.rs`, [`node`], then
//! `coordinator/plan.rs` and `coordinator/link.rs`. The [`store`] on its own: `store/entry.rs`, then `shard.rs` with
//! its parts (`index.rs`, `arena.rs`, `eviction.rs`, `wheel.rs`), then `keyspace.rs`. [`stats`] with
//! [`report`], then [`metrics`].

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "these pages are for developers, who build them with private items"
)]

#[cfg(not(target_os = "linux"))]
compile_error!("Larder runs on Linux only: use a container, a virtual machine or WSL");

mod acl;
pub mod cli;
mod client;
pub mod cluster;
mod collections;
pub mod command;
pub mod config;
mod coordinator;
mod disk;
pub mod dump;
mod extensions;
mod feature;
mod filesystem;
mod glob;
mod inspect;
mod journal;
mod logging;
pub mod membership;
mod metrics;
mod migration;
mod net;
mod node;
mod persistence;
mod process;
mod replication;
mod report;
pub mod resp;
mod script;
mod search;
mod server;
mod short;
pub mod slot;
pub mod spec;
mod state;
pub mod stats;
pub mod store;
mod task;
mod tools;

#[cfg(fuzzing)]
pub use acl::model::check_acl_rules;
#[cfg(fuzzing)]
pub use extensions::model::{check_json, check_stored};
#[cfg(fuzzing)]
pub use search::model::check_search;
#[cfg(fuzzing)]
pub use {config::file::fuzz as fuzz_config, persistence::fuzz as fuzz_snapshot};

/// How long a unit test waits for something that must happen, on a busy machine.
#[cfg(test)]
const EVENTUALLY: std::time::Duration = std::time::Duration::from_secs(60);
