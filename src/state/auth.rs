//! Users, logins, and the refusals of both.

pub(super) mod access;
pub(super) mod denials;
pub(super) mod logins;
pub(super) mod user;
