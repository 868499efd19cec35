//! The commands. Each is one row of [`COMMANDS`], from which the node, the coordinator, `COMMAND`, the client's help
//! and completion, and the list in `docs/commands.md` are derived. To add a command, add a row, a function and a test.

mod admin;
mod arguments;
mod clients;
mod cluster;
pub(crate) mod cold;
mod columns;
pub(crate) mod confinement;
mod connection;
mod databases;
mod dump;
mod executor;
mod expire;
mod export;
mod flushing;
mod hotkeys;
mod index;
mod introspect;
mod keys;
mod listing;
mod lookup;
mod options;
mod parcel;
mod pubsub;
mod purge;
pub(crate) mod renames;
mod replay;
mod replicas;
mod room;
mod row;
mod scratch;
pub(crate) mod scripting;
mod search;
mod sentinel;
mod slot_scan;
mod table;
mod tracking;
mod transactions;
mod types;
mod users;
mod walk;

pub(crate) use crate::glob::{Pattern as GlobPattern, matches as glob_matches};
pub(crate) use crate::spec::{Apart, Lock, Merge};
pub use crate::spec::{Group, KeyRange, Route, flag};
pub(crate) use admin::config::{
    adopt_setting, changes as config_changes, check_room, is_own as is_own_parameter,
    protects_keys, reconfigure, reconfigure_process,
};
pub(crate) use admin::intake::note_import;
pub(crate) use admin::latency::no_samples;
pub(crate) use admin::leaving::{Memory, needs_leader, remove_node};
pub(crate) use admin::metadata::{Undo, check_features, edit as metadata_edit};
pub(crate) use admin::saving::can_save;
pub(crate) use admin::slowlog::wanted as slowlog_wanted;
#[cfg(test)]
pub(crate) use admin::voters::voter_order;
pub(crate) use clients::{NO_SUCH_CLIENT, names_one_client};
pub(crate) use cluster::{is_used_as_replica, slot_is_moving};
pub(crate) use columns::{Across, Action, Outage, Runner, SearchCommand};
pub(crate) use connection::names_user;
pub(crate) use dump::NO_STREAM_FORMAT;
pub(crate) use executor::Actor;
pub(crate) use export::{Export, Exported, Framing};
pub(crate) use hotkeys::COUNT_FIELD as HOTKEYS_COUNT_FIELD;
pub(crate) use index::Found;
pub(crate) use keys::copy_options;
pub(crate) use listing::MOMENT_LOST;
pub use lookup::entries;
pub(crate) use lookup::{LastCommand, all, lookup};
pub(crate) use lookup::{find, may_block, queued, with_wrong_arity};
pub(crate) use options::REPEATED_BYTES_MAX;
pub(crate) use parcel::parcel_of;
pub(crate) use pubsub::{channel_slot, channel_topic, hand_back};
pub(crate) use purge::PurgeOptions;
pub(crate) use replay::{Missing, Replay};
pub(crate) use replicas::{Copies, NO_LOG, ReplicaWait, is_logging, standby_logs};
pub(crate) use room::{adds_elements, bound_of, freed_bytes, make_room, stored_bytes};
pub use row::Command;
pub(crate) use row::{Burst, Combine, Context, PredictedSession, Runs, Start, Waits, Walk};
pub(crate) use scratch::Scratch;
pub(crate) use scripting::scripts::{
    check_debugging, knows_script, learn_script, may_write, script_keys, script_named, with_node,
    with_text,
};
pub(crate) use sentinel::{Announcer, SWITCH_MASTER};
pub use table::COMMANDS;
pub(crate) use tracking::{redirect_target, watch_link};
pub(crate) use transactions::NO_PARTS;
pub(crate) use types::elements::scan_cursor;
pub(crate) use types::sort::lookup as sort_lookup;
pub(crate) use types::streams::claiming::{CLAIM_POLL, may_claim};
pub(crate) use types::streams::{claimed_after, entry_after, group_name, settle, stream_id};
pub(crate) use users::acl_change;
pub(crate) use users::{configured_users, password_change};
pub(crate) use walk::scan_bytes_max;

/// Applies any bytes to a small store as a block of the journal, for the fuzzer.
#[cfg(fuzzing)]
pub fn fuzz_journal(block: &[u8]) {
    use crate::state::{Role, Server};
    use crate::store::{Policy, Store};
    let store = std::sync::Arc::new(Store::new(8 << 20, Policy::AllkeysLru));
    let server = Server::new(Role::Node, Default::default(), Some(store.clone()), 1, entries());
    Replay::new(&server.node_with(&store)).apply(&server, block).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_that_may_be_long_are_known() {
        let is_short = |line: &str| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let args = crate::resp::ArgsBuf::build(&words);
            lookup(args.args()).unwrap().row.is_reply_short(args.args())
        };
        for line in [
            "GET k",
            "GETEX k",
            "SET k v GET",
            "SET k v EX 9 get",
            "GETRANGE k 0 9",
            "MGET k",
            "DBSIZE",
        ] {
            assert!(!is_short(line), "{line}");
        }
        for line in
            ["SET GET GET", "SET k v EX 9", "INCR k", "STRLEN k", "OBJECT ENCODING k", "DEL a b"]
        {
            assert!(is_short(line), "{line}");
        }
    }

    #[test]
    fn rows_are_consistent() {
        let mut names = std::collections::HashSet::new();
        for found in all() {
            let (row, name) = (found.row, found.full_name);
            assert!(names.insert(name), "{name} twice");
            assert_eq!(row.name, row.name.to_lowercase());
            assert!(row.summary.ends_with('.') && !row.since.is_empty(), "{name}");
            let least = usize::from(row.arity.unsigned_abs());
            let args = crate::resp::ArgsBuf::build(&vec![&b"1"[..]; least]);
            let mut positions = row.keys.positions(args.args());
            assert!(positions.all(|at| at < least), "{name}: keys within arity");
            let keyed = matches!(
                row.route,
                Route::OneSlot | Route::Split(_) | Route::Combine | Route::Watch
            );
            assert_eq!(keyed, !row.keys.is_none(), "{name}: keys go with a route by slot");
            let (touches, ranges) = (row.touches.len(), row.keys.ranges.len());
            let has_channels = row.group == Group::Pubsub && touches == 1;
            assert!(touches == ranges || has_channels, "{name}: something is done to each range");
            assert!(!matches!(row.apart, Some(Apart::Refuse { .. })) || ranges == 2, "{name}");
            let combines = row.route == Route::Combine;
            assert_eq!(combines, row.run.combine.is_some(), "{name}: what computes the reply");
            // The keys that SORT reads depend on the elements, and scripts may read any keys.
            let reads_others = row.run.check_slots.is_some() || row.group == Group::Scripting;
            let has_lock = row.lock == Lock::Keys || (reads_others && keyed);
            assert_eq!(has_lock, keyed, "{name}: keys go with their lock");
            if let Route::Split(_) = row.route {
                let range = row.keys.ranges;
                let is_splittable =
                    matches!(range, [KeyRange::At { last: -2 | -1, .. } | KeyRange::Counted(1)]);
                assert!(is_splittable, "{name}: only one range of keys can be split");
            }
            // `Across::Read` would drop the writes of such a command.
            let writes_several = row.has(flag::WRITE)
                && !matches!(row.keys.ranges, [] | [KeyRange::At { last: 1.., .. }]);
            assert!(!writes_several || !matches!(found.across, Across::Read), "{name}: a strategy");
            let access = row.flags & (flag::WRITE | flag::READONLY);
            assert!(access == 0 || access.count_ones() == 1, "{name}: reads or writes");
            assert!(row.has(flag::WRITE) || !row.has(flag::DENYOOM), "{name}");
        }
        assert!(names.len() > 90);
    }
}
