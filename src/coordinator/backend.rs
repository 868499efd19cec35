//! What all connections to a node share: login, handshake, and whether the node is up.

mod closing;
pub(super) mod control;
pub(super) mod dedicated_pool;
pub(super) mod dial;
pub(super) mod handshake;
pub(super) mod joining;
mod lag;
pub(super) mod libraries;
pub(super) mod login;
pub(super) mod settings;
pub(super) mod side;
