//! What nodes and coordinators have in common: the listener, workers, connections, and the drain at shutdown. Each role
//! is a [`Service`], which executes the requests that have passed the checks.

mod acceptor;
mod admission;
mod attendant;
mod backlog;
mod balance;
mod coalesce;
mod colocation;
mod connection;
mod cores;
mod defragment;
pub(crate) mod descriptors;
mod dispatch;
pub(crate) mod export;
pub(crate) mod failure;
mod handle;
mod heartbeats;
mod input;
mod listener;
pub(crate) mod local;
mod metadata;
mod moderation;
mod pending;
mod purge;
pub(crate) mod replicas;
mod replies;
mod saving;
mod standby;
mod threads;
mod timers;
mod tls;
mod turn;
mod upkeep;
mod workers;

pub(crate) use dispatch::wait::Wait;
pub(crate) use dispatch::{BATCH_MAX, Call, Outcome, Service};
pub(crate) use handle::LoopbackConnector;
pub(crate) use input::Usage;
pub(crate) use input::for_keeping;
pub(crate) use listener::Listeners;
pub(crate) use listener::{bind_tcp, bind_unix, resolve};
pub(crate) use metadata::retry_soon;
pub(crate) use pending::{Pending, PendingLimits, Registration};
pub(crate) use replies::Replies;
pub(crate) use standby::inlet::CLOSED as STANDBY_HAS_CLOSED;
pub(crate) use threads::start_on;
pub(crate) use threads::{Running, start};
pub(crate) use timers::{sleep, sleep_to_multiple, sleep_until, spawn_punctual, timeout};
pub(crate) use tls::log_failed_handshake;
pub(crate) use turn::Turn;
pub(crate) use workers::Workers;

pub(crate) use crate::config::canonical;
pub(crate) use crate::state::DENIED;
pub(crate) use crate::state::{Client, LeaseGate, Queue, ReplyMode, Role, Server, Session};
pub(crate) use crate::stats::now_us;
