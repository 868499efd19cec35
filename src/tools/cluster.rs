//! The subcommands of `larder cluster`.

pub(crate) mod failover;
pub(crate) mod leave;
pub(crate) mod losses;
pub(crate) mod machines;
pub(crate) mod members;
pub(crate) mod overview;
pub(crate) mod rebalance;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod upgrade;
pub(crate) mod voters;
