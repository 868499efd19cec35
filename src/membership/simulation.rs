//! A simulator for a group of coordinators: random histories in virtual time.
//!
//! It runs the real coordinators, with openraft, their driver and their files, and the real leases of the nodes.
//! Scheduling, clocks and the network are simulated, on one thread. A history depends only on its seed:
//! `LARDER_GROUP_SEED=7 cargo test --lib coordinators_decide_as_one -- --nocapture` runs a single one and prints its
//! log. `LARDER_GROUP_COUNT=10000` sets the number of histories, as in the long tier.
//!
//! Coordinators are killed, frozen, cut off, stopped in order, promoted and slowed down. One may lose its directory, or
//! start with an older copy of it. Nodes restart, freeze and offer more memory, so that slots move; one has a standby.
//! Meanwhile:
//!
//! - no two nodes may serve the same slot;
//! - no node may have an overwritten value in a slot that it serves, although keys move with their slots;
//! - no node may be given up while its process runs, unless `cluster-node-timeout` has passed;
//! - no table may be used before a majority of the voters has it, be forgotten, or differ between members;
//! - no leader may grant a lease for a heartbeat that was sent after the next leader's first grant;
//! - no log may be used that was lost or is an older copy.
//!
//! Soon after the last fault, all slots must be served.
//!
//! `operator.rs` and `recovery.rs` change the voters, among up to seven coordinators. The same variables apply to them.

mod audit;
mod executor;
mod fault;
mod hangs;
mod histories;
mod keys;
mod losses;
mod network;
mod operator;
mod recovery;
mod standbys;
pub(super) mod tasks;
mod terms;
mod world;

pub(super) use network::Back;
