//! The forms of rows in the table of parameters.

use super::param::{Access, Effect, Kind, Param, Scope};

/// A parameter, and how the help shows its flag.
pub(crate) struct Row {
    pub(crate) param: Param,
    pub(crate) heading: &'static str,
    /// What stands for its value: `DIR`.
    pub(crate) value_name: &'static str,
    /// Whether the short screen shows it.
    pub(crate) is_common: bool,
    pub(crate) traits: &'static [Trait],
}

/// A property that only a few parameters have.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Trait {
    /// All members must have the same value, so only the metadata of a cluster sets it.
    Uniform,
    /// A rule for exempt keys, which would protect nothing if only some members had it. So a coordinator's flag adds to the cluster's rules.
    /// A node outside a cluster has its own value.
    Exempts,
    /// Only a node knows whether it can be set, since it needs a directory.
    NeedsDisk,
    /// It is a list to which a repeated flag or directive adds.
    AddsUp,
    /// It describes a machine or its disk rather than the cache, so a backup leaves it out.
    OfMachine,
    /// It applies to clients, whichever server they use. So a cluster stores it, although each member has its own value.
    OfClients,
    /// It is an address, in which the members of one process differ.
    OfMember,
    /// Its value must not be logged.
    Secret,
}

pub(super) const fn with(traits: &'static [Trait], row: Row) -> Row {
    Row { traits, ..row }
}

pub(super) const fn row(
    heading: &'static str,
    (name, value_name): (&'static str, &'static str),
    (kind, default): (Kind, &'static str),
    (scope, access): (Scope, Access),
    help: &'static str,
) -> Row {
    let effect = Effect::Acts;
    let param = Param { index: 0, name, alias: "", kind, default, scope, access, effect, help };
    Row { param, heading, value_name, is_common: false, traits: &[] }
}

pub(super) const fn common(row: Row) -> Row {
    Row { is_common: true, ..row }
}

pub(super) const fn alias(old: &'static str, row: Row) -> Row {
    Row { param: Param { alias: old, ..row.param }, ..row }
}

pub(super) const fn no_flag(param: Param) -> Row {
    Row { param, heading: "", value_name: "", is_common: false, traits: &[] }
}

/// Returns a parameter that only CONFIG SET changes.
pub(super) const fn config(name: &'static str, kind: Kind, default: &'static str) -> Param {
    row("", (name, ""), (kind, default), (Scope::Server, Access::Config), "").param
}

pub(super) const fn fixed(name: &'static str, kind: Kind, default: &'static str) -> Param {
    Param { access: Access::Fixed, ..config(name, kind, default) }
}

/// Returns a parameter that limits a compact encoding of collections in Redis. Here it only affects OBJECT ENCODING.
pub(super) const fn encoding(
    (name, alias): (&'static str, &'static str),
    default: &'static str,
) -> Param {
    let effect = Effect::None("it only changes the reply of OBJECT ENCODING");
    let kind = Kind::Number { min: 0, max: i64::MAX };
    Param { alias, effect, scope: Scope::Node, ..config(name, kind, default) }
}

/// Returns a parameter that only accepts its current value.
pub(super) const fn unchanged(name: &'static str, kind: Kind, default: &'static str) -> Param {
    let effect = Effect::Refused("a server keeps the address that it was started with");
    Param { effect, ..config(name, kind, default) }
}
