//! Larder: a cache cluster that speaks the Redis protocol.
//!
//! A **node** keeps keys in an LRU hash table under a memory limit. A **coordinator** is a proxy that shards keys over
//! the nodes by hash slot; to its clients it looks like one Redis. Both are in one binary, and so is a client.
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
//!    (`command/executor.rs`) then runs the handler of the row, `get` in `command/strings.rs`.
//! 5. `Keyspace::get` (`store/keyspace.rs`) finds the entry in the index of its shard and marks it as used. The handler
//!    writes the value to the connection's [`server::Replies`].
//! 6. `Service::may_reply` checks that the lease has not ended meanwhile, and the shards are unlocked.
//!    `Connection::write` (`server/connection/writing.rs`) sends the replies to all requests that were read, with one
//!    system call.
//!
//! ## An MGET through a coordinator
//!
//! 1. Steps 1 to 4 are the same, except that a coordinator has nothing to lock or to prefetch. They lead to
//!    `Coordinator::execute` (`coordinator.rs`).
//! 2. The row of MGET says `Split(ByKey)`, so `Router::plan` (`coordinator/router.rs`) groups the keys by the owner of
//!    their slot and encodes one MGET for each node (`plan::split`).
//! 3. `Caller::reserve` (`coordinator/gather.rs`) reserves a place in the client's replies. `Router::scatter` gives
//!    each part to the worker's link to its node (`Link::send` in `coordinator/link.rs`), which queues it
//!    (`coordinator/queue.rs`).
//! 4. The task of the link (`coordinator/carrier.rs`) sends what all clients have queued, with one system call. The
//!    node executes each MGET like the GET above, except that `Node::lock` locks the shards of its keys.
//! 5. The same task reads the replies, and passes each to its target (`coordinator/deliver.rs`), here `Gather::fill`.
//!    When the last one is there, `joined` (`coordinator/merge.rs`) puts the values into the order of the keys.
//! 6. The merged reply fills the reserved place (`server/replies.rs`), and the client's connection sends it as soon as
//!    the replies before it are complete.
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
//! - [`cli`] and `start`: `up | node | coordinator | cluster | client | stats`, and errors at start.
//! - [`client`]: the interactive client, and statistics in the terminal.
//! - [`metrics`]: what `--metrics` serves over HTTP: metrics for Prometheus, and the report as JSON.
//! - [`membership`]: a thread that finds the other members and exchanges messages with them. The only module that uses
//!   libp2p.
//! - [`node`], [`coordinator`]: the two roles, each a [`server::Service`].
//! - [`server`]: listener, workers, connections, drain.
//! - [`command`]: the table with one row per command ([`command::COMMANDS`]), and the handlers by family.
//! - [`inspect`]: what a server reports about itself: INFO, its report, diagnoses.
//! - [`state`]: state that the workers of a server share, and that of its connections: clients, sessions, leases.
//! - [`cluster`]: slots and their owners, as state machines; [`cluster::ClusterHandle`] connects workers and
//!   membership.
//! - [`report`]: statistics of a server or a cluster as data: aggregated, and written as RESP, JSON or text.
//! - [`stats`]: counters, latency histograms, slow log, clocks.
//! - [`config`]: every parameter, defined once ([`config::PARAMS`]).
//! - [`spec`]: the properties of a command, without its handler.
//! - `logging`: the log, and what is printed at start.
//! - [`dump`]: the format of DUMP and RESTORE.
//! - [`script`]: runs Lua scripts, and keeps those that a server knows. Knows no command.
//! - [`resp`]: bytes to requests, replies to bytes. Knows no command.
//! - [`store`]: the LRU hash table. No I/O, no protocol, no clock.
//! - [`collections`]: lists, sets, hashes, sorted sets and streams as data structures.
//! - `net`: the byte streams below all connections.
//! - [`slot`]: the hash slots of keys.
//! - `short`: compares and copies short byte strings.
//!
//! Handlers get the session and the state of their server. These know a command only by its [`spec::Spec`].
//!
//! # Decisions
//!
//! ## Server
//!
//! - **A worker is a thread with a single-threaded runtime.** Its connections, links and replies use `Rc`, not `Arc`.
//!   Workers share the shards of the store, each behind a mutex, and counters that only their owner writes. All timers
//!   run on a separate thread, so that workers need not check them at every poll.
//! - **A server uses as many workers as the load needs** (`server/balance.rs`). Connections start on the first one,
//!   where requests that arrive together share system calls and locks. When its thread uses a whole core and the
//!   machine has idle CPU, half of its busy connections move to another worker; they return when fewer workers suffice.
//!   A connection moves once it has no pending replies: its socket, session and unexecuted input go to the other worker
//!   (`server/connection/moving.rs`). With 32 workers, the locks of the 16 shards would be contended first, and scripts
//!   would still run one at a time. More than two cores have not been measured.
//! - **A busy worker with many connections polls for input at most every 150 µs** (`server/moderation.rs`). Sleeping
//!   after every few requests, and being woken for the next, costs more CPU time than executing them.
//! - **A command is one row**: name, arity, keys, flags, route, lock, handler, syntax, summary. Node, coordinator,
//!   COMMAND, the client's help and the list in `docs/commands.md` are derived from it. Nothing else compares command
//!   names.
//! - **One executor runs all handlers** (`command/executor.rs`): for requests, EXEC, scripts, blocked clients and
//!   imports. The effects of a command are the keys that it has changed, not a command to replay. While a slot moves,
//!   these keys are sent again, so SPOP and relative expiry times need no rewriting.
//! - **Requests are decoded in batches**, and the data for their lookups is prefetched step by step for the whole
//!   batch, so that cache misses overlap. That includes the elements of a large collection (`node/prefetch.rs`). If all
//!   connections are on one worker, a node also locks the shards of a batch together.
//! - **Short requests of one command that arrive together are timed together**, each at the mean: reading the clock for
//!   each of them would take a tenth of their user time. If they are slow together, the last one represents them in
//!   SLOWLOG. With a `slowlog-log-slower-than` below a millisecond, or with a `latency-monitor-threshold`, each is
//!   timed separately.
//! - **Each connection gets a turn**: after 64 KB of requests, the runtime polls for input of others.
//! - **Replies keep the order of requests.** A request that is forwarded to a node reserves a place in its connection's
//!   queue ([`server::Replies`]), which the reply fills.
//! - **Everything that can grow is bounded** (see [`config`]): requests and values by length; replies that a client
//!   does not read, by not executing its further requests; requests in flight, by `pipeline-max`. Some clients write
//!   all their requests before they read: up to 256 MB are read ahead for them, then they are closed
//!   (`server/connection/reading.rs`).
//! - **Memory is used for received data only**: a value that is merely announced takes none. The buffer for a large one
//!   is allocated when a part has arrived, but it takes memory only as it is written (`server/input.rs`).
//!   `maxmemory-clients` bounds the buffers of all clients together (`state/memory.rs`), and what a coordinator holds
//!   of the replies to one request (`coordinator/carrier.rs`), except that a single string is read completely before it
//!   is refused.
//! - **Pushed messages** (MONITOR, pub/sub, invalidations) are queued on the [`state::Client`] by any worker; its own
//!   connection sends them after the replies that are due, but does not wait for that of a blocking command. A client
//!   that leaves too much unread is closed.
//! - **Unauthenticated clients have limited resources**: small turns (`server/connection/pause.rs`) and delayed replies
//!   to failed logins (`state/logins.rs`). The ports for members and metrics accept a limited number of connections,
//!   of which the oldest silent one is closed for a new one (`server/pending.rs`).
//!
//! ## Store
//!
//! - **Every shard keeps an exact LRU order**, and evicts before it allocates. The other policies use the same lists
//!   (`store/evict.rs`). An access changes the list only a few accesses later, when its neighbours in the list have
//!   been prefetched (`store/order.rs`).
//! - **No operation takes long.** The index grows by linear hashing, one bucket at a time, so no request pays for a
//!   rehash. A SCAN cursor is a position in bit-reversed hash space, which growth does not change. Keys expire by a
//!   timing wheel. Evicting down to a lower limit, compaction and changes of the policy proceed in small steps
//!   ([`store::Store::tick`]). FLUSHDB of one database of several gives it a new tag, and entries with the old one are
//!   removed in steps (`store/tags.rs`). A separate thread frees the keys of FLUSHALL, large values, and long ranges
//!   that were removed from collections (`store/reaper.rs`). Its queue is bounded: a request that finds it full frees a
//!   part itself. The index of a sorted set (`collections/zset/removed.rs`) and the pending entries of a removed stream
//!   consumer (`collections/stream/deliveries.rs`) are freed in steps. They count as used until then; if they are many,
//!   a write that needs room frees a part of them before it evicts anything.
//! - **An entry is one cell of an arena**, named by a 32-bit handle, and contains its links for eviction and expiry.
//!   The index stores the handle and 8 bits of the hash. An item of 48 bytes therefore has an overhead of 25 bytes. As
//!   sizes drift, entries are moved out of sparse memory, a few per operation. Fragmentation that remains, also between
//!   large values, is deducted from the limit.
//! - **Entries are in huge pages** where the system has them. A separate thread clears the next one in advance
//!   (`store/pool.rs`).
//! - **Commands about all keys run in slices** of 0.3 ms (`node/walk.rs`), with one shard locked for less than 0.1 ms
//!   at a time. Later requests of the same client wait. Within EXEC they run as a whole.
//! - **Statistics about keys are sampled** (`store/usage.rs`): one access in 256 for hot keys and counts by prefix; the
//!   accesses to one key in 32, or fewer in a busy store, for the miss-ratio curve. Keys and bytes by prefix are
//!   counted on request (`store/key_sample.rs`). All of this takes about 2 % more instructions per request.
//! - **A member of a cluster stores keys by hash slot** (`store/hash.rs`): all keys of a slot are in one shard, and in
//!   one table of its index (`store/index/groups.rs`). So the node lists, counts, copies and removes the keys of a slot
//!   without visiting others. Those of slots that it has lost are hidden from KEYS, SCAN and DBSIZE until they are
//!   removed (`store/hidden.rs`). If one slot has most of the writes, it gets the memory of idle ones
//!   (`store/tails.rs`).
//! - **Shards record which clients have read a key** (CLIENT TRACKING), by the hash of the key: this takes 18 to
//!   24 bytes per key and client, which count towards the memory limit (`store/tracked.rs`).
//!
//! ## Coordinator
//!
//! - **Four kinds of links lead to a node.** Each worker has a fast one and, once they are needed, a slow and a large
//!   one, for each protocol version. The slow one is for commands that may take long (`flag::SLOW`), the large one for
//!   other requests of 1 MB and more, and for clients that have just received such replies. Requests of one client on
//!   different links wait for each other. The *control* link, one for all workers, only checks whether the node is
//!   alive (`coordinator/control.rs`), so a command may take as long as it needs: another thread replies in place of a
//!   busy worker (`server/heartbeats.rs`).
//! - **A dead node affects only its own keys.** After `backend-timeout-ms` of silence on the control link it counts as
//!   down: requests in flight fail, and new ones fail at once until it is back. A request that was sent is never sent
//!   again.
//! - **A failed request is never executed later** (`state/leases.rs`). A node executes requests of a link only while it
//!   has a lease, which is the coordinator's promise to wait for the reply. The node measures the lease with its own
//!   clock, starting before the coordinator last heard from it. It also closes the previous connection of a link,
//!   unread, before it accepts the next one. This costs a clock reading per batch.
//! - **Requests for a busy node are held back** for up to four polls of the runtime, so that they share system calls on
//!   both sides. Replies to requests that arrived together are sent together: the first ones wait a few milliseconds at
//!   most.
//! - **Few requests of a new client are in flight at first**, since their replies may be large, and more once the
//!   replies turn out to be small (`server/replies.rs`): there must be memory for every reply that was requested.
//! - **Clients with CLIENT TRACKING have links of their own** (`coordinator/tracking.rs`), so that an invalidation
//!   cannot overtake the reply that it is about.
//! - **WATCH uses a connection that no other client has** (`coordinator/lane.rs`): a node ties watched keys to a
//!   connection.
//! - **Blocked clients take no connection to a node** (`coordinator/blocking.rs`): the node notifies the coordinator when
//!   a key has something for one of them, and its request is tried again.
//! - **A coordinator subscribes once for all its clients** (`coordinator/subscriptions.rs`): to a channel at the node
//!   of its slot, and to a pattern at every node. The nodes of a cluster do the same for clients that are connected to
//!   them directly (`node/relay.rs`).
//! - **The reply to a script waits for its messages to channels of other nodes** (`coordinator/publishing.rs`), so a
//!   crash cannot lose a message whose publisher has got a reply.
//! - **Reports of nodes are aggregated as data**: a node sends its [`report::Report`] as JSON, and the sum feeds
//!   `LARDER STATS`, the metrics and `larder stats`. Latencies are histograms, so percentiles of a cluster are those of
//!   all its requests.
//!
//! ## Scripts
//!
//! - **A script locks the shards that it uses** until it ends (`command/caller.rs`): that of its first key at once,
//!   others on first access, since it need not declare its keys. To exclude deadlocks, only one script runs on a node
//!   at a time (`store/keyspace/locks.rs`). Each worker has its own Lua state, in which shared objects are read-only
//!   (`script/guard.rs`).
//! - **The worker of a long script polls its other clients from within the script** (`server/attendant.rs`), because
//!   Lua 5.1 cannot suspend one, and replies `-BUSY`. Requests of other workers stop waiting for its shards
//!   (`store/waits.rs`).
//! - **Coordinators synchronise function libraries through the nodes** (`coordinator/libraries.rs`): each heartbeat
//!   compares them, and both sides adopt the newer version. Removed libraries are remembered (`script/library.rs`).
//! - **A coordinator sends a node the text of a script that it may not know.** If the coordinator does not know it
//!   either, it asks the nodes and the other coordinators (`coordinator/lookups.rs`).
//!
//! ## Cluster
//!
//! - **Decisions are made by state machines** without I/O and clock ([`cluster`]), which [`membership`] runs on a
//!   thread of its own. Simulations run them in virtual time through thousands of random histories with failures of
//!   every kind. Each safety rule is also tested by removing it: then the simulation must find stale reads or lost
//!   writes.
//! - **A worker locks its fence while it executes a batch** ([`cluster::Fences`]). Only a new fence contends for that
//!   lock, so once it is published, no request that started under the old one is still running.
//! - **Slots move without refused requests.** A coordinator's links announce its table in order with the requests.
//!   Requests for a slot between two owners wait at the coordinator (`coordinator/waiting.rs`), and the old owner
//!   serves the slot until all links have announced the table that takes it away.
//! - **SCAN visits a cluster in the order of slots** (`command/slot_scan.rs`), so it continues at the new owner when a
//!   slot moves.
//! - **Keys that have moved are merged into the eviction order by their age** (`store/recency.rs`).
//! - **Neighbouring releases can be mixed.** Members, and coordinators with nodes, exchange the protocol versions that
//!   they support and use the highest common one (`cluster/versions.rs`). Unknown fields are skipped.
//! - **Clusters with the same key do not mix.** Each has a random id, and its members refuse those of others
//!   (`membership/affiliation.rs`).
//! - **No reusable secret is sent to an unverified peer.** Coordinators and nodes prove a shared secret by challenge
//!   and response (`cluster/proof.rs`), and members the cluster key (`membership/preface.rs`).
//!
//! ## `unsafe`
//!
//! Only in small modules: `store/pool.rs` maps memory, `collections/prefetch.rs` prefetches, `store/reclaim.rs` returns
//! free memory to the system, `script/stack.rs` is the C interface of Lua, `script/run.rs` finds the caller's data from
//! its callbacks, and `net.rs` borrows the socket of another task. `tests/memcheck` runs the tests of the store and of
//! scripts under AddressSanitizer.
//!
//! # Invariants
//!
//! - The charge of a shard is the sum of its live cells, large values, buckets, and the memory of its policy;
//!   `used_memory` is the sum over the shards. `store/check.rs` verifies a whole shard, and `store/model.rs` does so
//!   after every step of random operations, next to a simple model.
//! - A cell is either free, or live: in the index, in at most one list and, if it expires, in one slot of the wheel.
//! - Shards are locked in index order, and nobody waits for anything else while holding one. Scripts are the exception:
//!   see above.
//! - A handler that returns an error has written nothing before.
//! - A link expects exactly one reply for each request that it has sent or queued, in that order.
//!
//! # Reading order
//!
//! [`command`] and `command/table.rs`, [`server`] with `server/connection.rs` and `server/dispatch.rs`, [`node`], then
//! `coordinator/plan.rs` and `coordinator/link.rs`. The [`store`] on its own: `store/entry.rs`, then `shard.rs` with
//! its parts (`index.rs`, `arena.rs`, `order.rs`, `evict.rs`, `wheel.rs`), then `keyspace.rs`. [`stats`] with
//! [`report`], then [`metrics`].

pub mod cli;
pub mod client;
pub mod cluster;
pub mod collections;
pub mod command;
pub mod config;
pub mod coordinator;
pub mod dump;
pub mod inspect;
mod logging;
pub mod membership;
pub mod metrics;
mod net;
pub mod node;
pub mod report;
pub mod resp;
pub mod script;
pub mod server;
mod short;
pub mod slot;
pub mod spec;
mod start;
pub mod state;
pub mod stats;
pub mod store;
