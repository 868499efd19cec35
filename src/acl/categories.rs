//! What the names in rules such as `+@read` and `-config|set` stand for.

use crate::extensions::TYPES;
use crate::spec::{Entry, Group, Lock, SEARCH_MODULE, flag};

/// The categories, in Redis's order.
#[rustfmt::skip]
const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// Returns those categories, one for each registered type, and that of search.
pub(crate) fn all_categories() -> Vec<&'static str> {
    CATEGORIES
        .into_iter()
        .chain(TYPES.iter().map(|it| it.category))
        .chain([SEARCH_MODULE])
        .collect()
}

/// Categories of Redis and Valkey that rules may name although they are empty here, so that their files load.
pub(super) const FOREIGN: [&str; 6] = ["array", "cms", "cuckoo", "tdigest", "timeseries", "topk"];

/// Returns the commands of a category. The subcommands of DEBUG and LARDER have the categories of these: `+@read` must
/// not allow any of them.
pub(crate) fn members<'a>(commands: &'a [Entry], category: &str) -> Vec<&'a Entry> {
    let mut container = None;
    let is_member = |entry: &&'a Entry| {
        if entry.full_name == entry.spec.name {
            container = Some(*entry).filter(|entry| entry.spec.has(flag::ADMIN));
        }
        categories(container.unwrap_or(entry)).contains(&category)
    };
    commands.iter().filter(is_member).collect()
}

/// Returns the ACL categories of a command, without the `@`, in Redis's order.
pub(crate) fn categories(entry: &Entry) -> Vec<&'static str> {
    let row = entry.spec;
    if let Some(category) = entry.extension().map(|it| it.category).or(entry.module()) {
        // As in Redis, these are not `slow`: a user with `-@slow` may use them.
        let named = [
            (
                row.has(flag::READONLY) || entry.extension().is_some() && !row.has(flag::WRITE),
                "read",
            ),
            (row.has(flag::WRITE), "write"),
            (row.has(flag::ACL_ADMIN), "admin"),
            (row.has(flag::FAST), "fast"),
            (row.has(flag::DANGEROUS), "dangerous"),
            (true, category),
        ];
        return named.into_iter().filter(|(holds, _)| *holds).map(|(_, name)| name).collect();
    }
    // A container does nothing itself.
    let is_of = |group| row.group == group && entry.subcommands == 0;
    let sorts = is_of(Group::Generic) && row.lock == Lock::All;
    let is_generic = is_of(Group::Generic) && !sorts && !row.has(flag::CONNECTION);
    let is_of_all_keys = row.keys.is_none() && row.flags & (flag::WRITE | flag::READONLY) != 0;
    let is_admin = row.has(flag::ADMIN) || row.has(flag::ACL_ADMIN);
    let named = [
        (is_generic || (is_of(Group::Server) && is_of_all_keys), "keyspace"),
        (row.has(flag::READONLY) && !is_of(Group::Scripting) && !row.has(flag::FILLS), "read"),
        // Whoever takes a lease holds up others until the key is written.
        (row.has(flag::WRITE) || row.has(flag::FILLS), "write"),
        (is_of(Group::Set) || sorts, "set"),
        (is_of(Group::SortedSet) || sorts, "sortedset"),
        (is_of(Group::List) || sorts, "list"),
        (is_of(Group::Hash), "hash"),
        (is_of(Group::String), "string"),
        (is_of(Group::Bitmap), "bitmap"),
        (is_of(Group::HyperLogLog), "hyperloglog"),
        (is_of(Group::Geo), "geo"),
        (is_of(Group::Stream), "stream"),
        (row.has(flag::PUBSUB), "pubsub"),
        (is_admin, "admin"),
        (row.has(flag::FAST), "fast"),
        (!row.has(flag::FAST), "slow"),
        (row.has(flag::BLOCKING), "blocking"),
        (row.has(flag::DANGEROUS) || is_admin, "dangerous"),
        (row.has(flag::CONNECTION) || is_of(Group::Connection), "connection"),
        (is_of(Group::Transactions), "transaction"),
        (is_of(Group::Scripting), "scripting"),
    ];
    named.into_iter().filter(|(holds, _)| *holds).map(|(_, name)| name).collect()
}
