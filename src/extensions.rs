//! The types of values that Redis gets from modules: JSON documents and Bloom filters.
//!
//! The store, the journal and the RDB code know such a value only as an [`Extension`], and its type only as an
//! [`ExtensionType`]. So a further type needs a folder here, a line in [`TYPES`], and its commands. Like collections,
//! extensions are plain data: no keys, no protocol, no I/O, no clock.

pub(crate) mod bloom;
mod interface;
pub(crate) mod json;
#[cfg(any(test, fuzzing))]
pub(crate) mod model;

pub(crate) use interface::{
    Assembler, Extension, ExtensionRef, ExtensionType, Field, FieldWriter, LoadError,
};

/// All types, in the order of their numbers.
pub(crate) static TYPES: &[&ExtensionType] = &[&json::TYPE, &bloom::TYPE];

/// The release of Redis whose modules the types follow, as MODULE LIST numbers it. Clients decide by it what to send.
pub(crate) const MODULE_VERSION: i64 = 80800;

/// Returns whether a registered type, or search, replaces the module at a path.
pub(crate) fn replaces_module(path: &str) -> bool {
    const SEARCH_FILES: [&str; 2] = ["redisearch.so", "libsearch.so"];
    let file = path.rsplit('/').next().unwrap_or(path);
    TYPES.iter().any(|it| it.module_files.contains(&file)) || SEARCH_FILES.contains(&file)
}

/// Returns the type with this name in TYPE and in RDB files.
pub(crate) fn named(name: &str) -> Option<&'static ExtensionType> {
    TYPES.iter().copied().find(|it| it.name == name)
}
