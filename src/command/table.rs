//! The table of commands: one row each.

use super::admin::intake;
use super::admin::{config, debug, failover, import, larder, mirror};
use super::admin::{latency, leaving, metadata};
use super::admin::{saving, server, slowlog, stop, voters};
use super::columns::{Across, Action, Check, Outage, Runner, SearchCommand};
use super::index::Index;
use super::row::{About, Command, Run, Runs, all_with, row};
use super::row::{Burst, Combine, Follow, Growth, Handler, Start, Wait};
use super::scripting::{functions, libraries, scripts, trial};
use super::types::streams::{self, claiming, deleting, groups, info, read};
use super::types::strings::{compare, fills, increx, lcs, numbers, set};
use super::types::{bitfield, bits, bloom, json};
use super::types::{blocking, sort};
use super::types::{geo, geo_search, hyperloglog, lists};
use super::types::{hash_expiry, hashes, sets, strings};
use super::types::{zset_algebra, zset_ranges, zsets};
use super::{clients, cluster, connection, expire, hotkeys, introspect, keys};
use super::{databases, dump, export, parcel, purge};
use super::{listing, pubsub};
use super::{replicas, tracking, transactions, users};
use super::{search, sentinel};
use crate::spec::flag::*;
use crate::spec::tip::*;
use crate::spec::{Group, KeyRange, Keys, Lock, Merge, Route, Spec, Touch};
use crate::state::Topic;
use std::sync::LazyLock;

const READ: u64 = READONLY | FAST;
const UPDATE: u64 = WRITE | DENYOOM | FAST;
const ANYTIME: u64 = LOADING | STALE;
const SESSION: u64 = CONNECTION | FAST;
/// Messages reach a coordinator on connections of their own, so a change of subscriptions must not overtake PUBLISH.
const LISTEN: u64 = PUBSUB | SUBSCRIBED | BARRIER;

const fn touch(flags: &'static [&'static str]) -> Touch {
    Touch { flags, option: None }
}

/// The ways in which commands access their keys.
const LOOK: Touch = touch(&["RO"]);
const GET: Touch = touch(&["RO", "access"]);
const ESTIMATE: Touch = touch(&["RW", "access"]);
const ALTER: Touch = touch(&["RW", "update"]);
const MODIFY: Touch = touch(&["RW", "access", "update"]);
const EXTEND: Touch = touch(&["RW", "insert"]);
const MERGE: Touch = touch(&["RW", "access", "insert"]);
const PUT: Touch = touch(&["OW", "update"]);
const ADD: Touch = touch(&["OW", "insert"]);
const REMOVE: Touch = touch(&["RM", "delete"]);
const ERASE: Touch = touch(&["RW", "delete"]);
const SETTLE: Touch = touch(&["RW", "update", "delete"]);
const TAKE: Touch = touch(&["RW", "access", "delete"]);
/// Shard channels are no keys, but clients of Redis Cluster find their nodes in the same way.
const CHANNEL: Touch = touch(&["not_key"]);
const SET: Touch = Touch {
    flags: &["RW", "access", "update", "variable_flags"],
    option: Some((&["GET"], &["RW", "access", "update"], &["OW", "update"])),
};
const REMOVE_IF: Touch = Touch {
    flags: &["RW", "delete", "variable_flags"],
    option: Some((&["IFEQ", "IFNE", "IFDEQ", "IFDNE"], &["RW", "delete"], &["RM", "delete"])),
};
const FIELDS: Touch = Touch {
    flags: &["RW", "access", "update", "variable_flags"],
    option: Some((&["SET", "INCRBY"], &["RW", "access", "update"], &["RO", "access"])),
};

/// Returns a command that accesses its keys in these ways.
const fn on(touches: &'static [Touch], command: Command) -> Command {
    Command { spec: Spec { touches, ..command.spec }, ..command }
}

/// Returns a command that reads streams, also on several nodes.
const fn reading(command: Command, merge: Merge) -> Command {
    let command = Command { run: Run { is_plain: Some(|_| true), ..command.run }, ..command };
    waiting(command.across(Across::ReadStreams(read::each, merge)), read::wait)
}

/// The keys of GEORADIUS and of GEORADIUSBYMEMBER.
const AROUND_POINT: Keys = Keys::new(&[
    KeyRange::At { first: 1, last: 1, step: 1 },
    KeyRange::Option("STORE", 6),
    KeyRange::Option("STOREDIST", 6),
]);
const AROUND_MEMBER: Keys = Keys::new(&[
    KeyRange::At { first: 1, last: 1, step: 1 },
    KeyRange::Option("STORE", 5),
    KeyRange::Option("STOREDIST", 5),
]);

/// Returns a command whose keys are in one slot.
const fn keyed(about: About, group: Group, keys: Keys, handler: Handler) -> Command {
    row(about, group, keys, Route::OneSlot, Lock::Keys, handler)
}

/// Returns a command for one key of a registered type.
const fn of_extension(about: About, handler: Handler) -> Command {
    let command = keyed(about, Group::Generic, Keys::ONE, handler);
    Command { spec: Spec { flags: command.spec.flags | EXTENSION, ..command.spec }, ..command }
}

/// Returns a command that is split by key.
const fn split(about: About, group: Group, keys: Keys, merge: Merge, handler: Handler) -> Command {
    row(about, group, keys, Route::Split(merge), Lock::Keys, handler)
}

/// Returns a command whose reply combines the values of its keys, even from several nodes.
const fn combined(
    about: About,
    group: Group,
    keys: Keys,
    (handler, combine): (Handler, Combine),
) -> Command {
    let command = row(about, group, keys, Route::Combine, Lock::Keys, handler);
    Command { run: Run { combine: Some(combine), ..command.run }, ..command }
}

/// Returns a command that blocks its client if there is nothing to return.
const fn waiting(command: Command, wait: Wait) -> Command {
    Command { run: Run { wait: Some(wait), ..command.run }, ..command }
}

/// Returns a command that begins or ends subscriptions, as its route says.
const fn subscription(about: About, route: Route, topic: Topic, handler: Handler) -> Command {
    row(about, Group::Pubsub, Keys::NONE, route, Lock::None, handler)
        .does(Action::Subscription(topic))
}

/// Returns a command that is executed by the node of its channel.
const fn of_channel(about: About, handler: Handler) -> Command {
    row(about, Group::Pubsub, Keys::NONE, Route::Channel, Lock::None, handler)
}

/// Returns PUBLISH or SPUBLISH.
const fn publishing(about: About, handler: Handler, burst: Burst) -> Command {
    let command = of_channel(about, handler);
    Command { run: Run { burst: Some(burst), ..command.run }, ..command }
}

/// Returns a command about the channels of all nodes.
const fn of_channels(about: About, merge: Merge, handler: Handler) -> Command {
    row(about, Group::Pubsub, Keys::NONE, Route::AllNodes(merge), Lock::None, handler)
}

/// Returns SORT or SORT_RO, which also read keys that depend on the elements.
const fn sorting(about: About, keys: Keys) -> Command {
    let command = row(about, Group::Generic, keys, Route::OneSlot, Lock::All, sort::sort_key);
    let run = Run { is_plain: Some(sort::has_no_patterns), ..command.run };
    checked(Command { run, ..command }, sort::check_slots).across(Across::Sort)
}

/// Returns a command whose options decide whether a coordinator can execute it.
const fn checked(command: Command, check: Check) -> Command {
    Command { run: Run { check_slots: Some(check), ..command.run }, ..command }
}

/// Returns a command that both nodes and coordinators execute locally.
const fn local(about: About, group: Group, handler: Handler) -> Command {
    row(about, group, Keys::NONE, Route::Local, Lock::None, handler)
}

/// Returns a command of search. It sees the client's earlier writes, so it waits for their replies.
const fn of_search(about: About, runner: Runner) -> Command {
    let mut command = local(about, Group::Generic, search::refuse).run_by(runner);
    command.spec.flags |= NO_MULTI | NO_SCRIPT;
    command
}

/// Returns a command about the clients of all coordinators.
const fn of_clients(about: About, group: Group, merge: Merge, handler: Handler) -> Command {
    row(about, group, Keys::NONE, Route::Coordinators(merge), Lock::None, handler)
}

/// Returns a command about the whole keyspace.
const fn whole(about: About, group: Group, route: Route, handler: Handler) -> Command {
    row(about, group, Keys::NONE, route, Lock::All, handler)
}

/// Returns a command that briefly locks one shard after another.
const fn each(about: About, group: Group, route: Route, handler: Handler) -> Command {
    row(about, group, Keys::NONE, route, Lock::Each, handler)
}

/// Returns a command about the whole keyspace that may take long. `start` runs it in steps, `handler` as a whole.
const fn walk(
    about: About,
    group: Group,
    route: Route,
    (start, handler): (Start, Handler),
) -> Command {
    let command = each(about, group, route, handler);
    Command { run: Run { walk: Some(start), ..command.run }, ..command }
}

/// Returns a container of subcommands. Without a subcommand, it runs `handler`.
const fn container(
    about: About,
    group: Group,
    handler: Handler,
    subcommands: &'static [Command],
) -> Command {
    Command { subcommands, ..local(about, group, handler) }
}

/// Returns a command that affects how the next ones of its transaction are planned.
const fn followed(command: Command, follow: Follow) -> Command {
    Command { run: Run { follow: Some(follow), ..command.run }, ..command }
}

/// Returns a command that may write more bytes than its arguments have.
const fn growing(command: Command, growth: Growth) -> Command {
    Command { run: Run { growth: Some(growth), ..command.run }, ..command }
}

/// Returns a command that runs a script. The script may use keys of the node that are not among the arguments.
const fn script(
    name: &'static str,
    more: u64,
    since: &'static str,
    summary: &'static str,
) -> Command {
    let flags = NO_SCRIPT | SKIP_MONITOR | OPTIONAL_KEYS | SLOW | VALUE | STALE | more;
    let syntax = "script numkeys [key [key ...]] [arg [arg ...]]";
    let about = (name, -3, flags, since, syntax, summary);
    let handler: Handler = |cx, args, reply| scripts::eval(cx, args, reply, &INDEX);
    let command =
        row(about, Group::Scripting, Keys::COUNTED_SECOND, Route::OneSlot, Lock::All, handler);
    Command { run: Run { runs: Some(Runs::Text), ..command.run }, ..command }
}

/// Returns a command that calls a function.
const fn function(name: &'static str, more: u64, summary: &'static str) -> Command {
    let command = script(name, more, "7.0.0", summary);
    let handler: Handler = |cx, args, reply| functions::fcall(cx, args, reply, &INDEX);
    let syntax = "function numkeys [key [key ...]] [arg [arg ...]]";
    let run = Run { handler, runs: Some(Runs::Function), ..command.run };
    Command { spec: Spec { syntax, ..command.spec }, run, ..command }
}

/// Returns LARDER AS, which is executed like the script in it.
const fn as_user(summary: &'static str) -> Command {
    const KEYS: Keys = Keys::new(&[KeyRange::Counted(5)]);
    let command = function("as", ADMIN | MAY_REPLICATE, summary);
    let handler: Handler = |cx, args, reply| users::run_as(cx, args, reply, &INDEX);
    let syntax = "user command script numkeys [key [key ...]] [arg [arg ...]]";
    let spec = Spec { arity: -6, keys: KEYS, since: "7.4.0", syntax, ..command.spec };
    Command { spec, run: Run { handler, ..command.run }, ..command }
}

/// Returns LARDER TRY, which is executed like the script in it.
const fn on_trial(summary: &'static str) -> Command {
    const KEYS: Keys = Keys::new(&[KeyRange::Counted(6)]);
    let command = as_user(summary);
    let handler: Handler = |cx, args, reply| trial::run(cx, args, reply, &INDEX);
    let syntax = "<FIRST | NEXT> user command script numkeys [key [key ...]] [arg [arg ...]]";
    let spec = Spec { name: "try", arity: -7, keys: KEYS, syntax, ..command.spec };
    Command { spec, run: Run { handler, ..command.run }, action: Action::TryScript, ..command }
}

/// Changes a command to identify its script by digest. `by_text` is the command that takes the text instead.
const fn named(command: Command, by_text: &'static str) -> Command {
    Command { run: Run { runs: Some(Runs::Digest(by_text)), ..command.run }, ..command }
}

/// Returns a command that manages scripts or functions.
const fn of_scripts(about: About, route: Route, handler: Handler) -> Command {
    row(about, Group::Scripting, Keys::NONE, route, Lock::None, handler)
}

const fn help(group: Group) -> Command {
    local(("help", 2, ANYTIME, "5.0.0", "", "Lists the subcommands."), group, introspect::help)
}

/// The streams of XREAD, and those of XREADGROUP.
const STREAMS: Keys = Keys::new(&[KeyRange::Half("STREAMS", 1)]);
const STREAMS_OF_GROUP: Keys = Keys::new(&[KeyRange::Half("STREAMS", 4)]);

/// Keys that are each followed by a path and a value.
const TRIPLES: Keys = Keys::new(&[KeyRange::At { first: 1, last: -1, step: 3 }]);
const SUBCOMMAND_TRIPLES: Keys = Keys::new(&[KeyRange::At { first: 2, last: -1, step: 3 }]);

/// Every command, by group.
#[rustfmt::skip]
pub static COMMANDS: &[Command] = &[
    on(&[EXTEND], keyed(("append", 3, UPDATE | IN_PLACE, "2.0.0", "key value", "Appends to a string, creating it if needed."), Group::String, Keys::ONE, strings::append)),
    on(&[MODIFY], keyed(("decr", 2, UPDATE | IN_PLACE, "1.0.0", "key", "Decrements an integer by one; a missing key counts as 0."), Group::String, Keys::ONE, numbers::decr)),
    on(&[MODIFY], keyed(("decrby", 3, UPDATE | IN_PLACE, "1.0.0", "key decrement", "Decrements an integer by a number."), Group::String, Keys::ONE, numbers::decrby)),
    on(&[REMOVE_IF], keyed(("delex", -2, WRITE | FAST, "8.4.0", "key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]", "Deletes a key if its value or digest meets a condition."), Group::String, Keys::ONE, compare::delex)),
    on(&[REMOVE], keyed(("delifeq", 3, WRITE | FAST, "9.0.0", "key value", "Deletes a key if it has this value; Valkey's form of DELEX."), Group::String, Keys::ONE, compare::delifeq)),
    on(&[GET], keyed(("digest", 2, READ, "8.4.0", "key", "Returns the XXH3 hash of a string, for the conditions of SET and DELEX."), Group::String, Keys::ONE, compare::digest)),
    on(&[GET], keyed(("get", 2, READ | VALUE, "1.0.0", "key", "Returns the value of a key."), Group::String, Keys::ONE, strings::get)),
    on(&[TAKE], keyed(("getdel", 2, WRITE | FAST | VALUE, "6.2.0", "key", "Returns the value of a key and deletes it."), Group::String, Keys::ONE, strings::getdel)),
    on(&[MODIFY], keyed(("getex", -2, WRITE | FAST | VALUE, "6.2.0", "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]", "Returns the value of a key and changes its TTL."), Group::String, Keys::ONE, set::getex)),
    on(&[GET], keyed(("getrange", 4, READONLY | VALUE, "2.4.0", "key start end", "Returns a part of a string."), Group::String, Keys::ONE, strings::getrange)),
    on(&[MODIFY], keyed(("getset", 3, UPDATE | VALUE, "1.0.0", "key value", "Sets a key and returns its old value."), Group::String, Keys::ONE, set::getset)),
    on(&[MODIFY], keyed(("incr", 2, UPDATE | IN_PLACE, "1.0.0", "key", "Increments an integer by one; a missing key counts as 0."), Group::String, Keys::ONE, numbers::incr)),
    on(&[MODIFY], keyed(("incrby", 3, UPDATE | IN_PLACE, "1.0.0", "key increment", "Increments an integer by a number."), Group::String, Keys::ONE, numbers::incrby)),
    on(&[MODIFY], keyed(("incrbyfloat", 3, UPDATE | IN_PLACE, "2.6.0", "key increment", "Increments a floating-point number."), Group::String, Keys::ONE, numbers::incrbyfloat)),
    on(&[MODIFY], keyed(("increx", -2, UPDATE | IN_PLACE, "8.8.0", "key [BYFLOAT increment | BYINT increment] [LBOUND lowerbound] [UBOUND upperbound] [SATURATE] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]", "Increments a number within bounds, and sets its TTL; returns the number and the applied increment."), Group::String, Keys::ONE, increx::increx)),
    on(&[GET], keyed(("lcs", -3, READONLY | VALUE | SLOW, "7.0.0", "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]", "Finds the longest common subsequence of two strings."), Group::String, Keys::PAIR, lcs::lcs)),
    on(&[ALTER], keyed(("leasedrop", 3, WRITE | FAST | FILLS | NO_SCRIPT, "7.4.0", "key token", "Gives up a lease of LEASEGET, so that another client gets it."), Group::String, Keys::ONE, fills::leasedrop)),
    waiting(on(&[MODIFY], keyed(("leaseget", -3, READONLY | BLOCKING | VALUE | FILLS | NO_SCRIPT | ANY_OUTPUT, "7.4.0", "key lease-milliseconds [BLOCK milliseconds] [REFRESH milliseconds]", "Returns the value of a key, and a token to the one client that has to compute it."), Group::String, Keys::ONE, fills::leaseget)), fills::wait),
    on(&[PUT], keyed(("leaseset", -4, WRITE | DENYOOM | BRIEF | FILLS | NO_SCRIPT, "7.4.0", "key token value [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds]", "Sets a key if the lease of LEASEGET still holds."), Group::String, Keys::ONE, fills::leaseset)).does(Action::Fill),
    on(&[GET], split(("mget", -2, READ | BY_KEY, "1.0.0", "key [key ...]", "Returns the values of several keys."), Group::String, Keys::ALL, Merge::ByKey, strings::mget)),
    on(&[PUT], split(("mset", -3, WRITE | DENYOOM | BY_KEY | ALL_OK, "1.0.1", "key value [key value ...]", "Sets several keys; not atomic across nodes."), Group::String, Keys::PAIRS, Merge::AllOk, set::mset)).across(Across::SetPairs),
    on(&[PUT], checked(split(("msetex", -4, WRITE | DENYOOM | BY_KEY | ALL_OK, "8.4.0", "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]", "Sets several keys with one TTL."), Group::String, Keys::COUNTED_PAIRS, Merge::AllOk, set::msetex), set::check_msetex)).across(Across::SetPairs),
    on(&[ADD], keyed(("msetnx", -3, WRITE | DENYOOM, "1.0.1", "key value [key value ...]", "Sets several keys if none of them exists."), Group::String, Keys::PAIRS, set::msetnx)).across(Across::SetPairs),
    on(&[PUT], keyed(("psetex", 4, WRITE | DENYOOM | BRIEF, "2.6.0", "key milliseconds value", "Sets a key with a TTL in milliseconds."), Group::String, Keys::ONE, set::psetex)),
    on(&[SET], keyed(("set", -3, WRITE | DENYOOM | BRIEF, "1.0.0", "key value [NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]", "Sets a key, replacing any value."), Group::String, Keys::ONE, set::set)),
    on(&[PUT], keyed(("setex", 4, WRITE | DENYOOM | BRIEF, "2.0.0", "key seconds value", "Sets a key with a TTL in seconds."), Group::String, Keys::ONE, set::setex)),
    on(&[ADD], keyed(("setnx", 3, UPDATE, "1.0.0", "key value", "Sets a key if it does not exist."), Group::String, Keys::ONE, set::setnx)),
    on(&[ALTER], growing(keyed(("setrange", 4, WRITE | DENYOOM | IN_PLACE, "2.2.0", "key offset value", "Overwrites a part of a string, padding it with zeros."), Group::String, Keys::ONE, strings::setrange), strings::setrange_growth)),
    on(&[LOOK], keyed(("strlen", 2, READ | NO_VALUE, "2.2.0", "key", "Returns the length of a string in bytes."), Group::String, Keys::ONE, strings::strlen)),
    on(&[GET], keyed(("substr", 4, READONLY | VALUE, "1.0.0", "key start end", "Returns a part of a string; the old name of GETRANGE."), Group::String, Keys::ONE, strings::getrange)),

    on(&[GET], keyed(("bitcount", -2, READONLY | SLOW, "2.6.0", "key [start end [BYTE | BIT]]", "Counts the bits that are set in a string."), Group::Bitmap, Keys::ONE, bits::bitcount)),
    on(&[FIELDS], growing(keyed(("bitfield", -2, WRITE | DENYOOM | VALUE | IN_PLACE, "3.2.0", "key [GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET encoding offset value | INCRBY encoding offset increment> ...]", "Reads and changes integers of any width within a string."), Group::Bitmap, Keys::ONE, bitfield::bitfield), bitfield::bitfield_growth)),
    on(&[GET], keyed(("bitfield_ro", -2, READ | VALUE, "6.0.0", "key [GET encoding offset [GET encoding offset ...]]", "Reads integers of any width within a string."), Group::Bitmap, Keys::ONE, bitfield::bitfield_ro)),
    on(&[PUT, GET], growing(keyed(("bitop", -4, WRITE | DENYOOM | SLOW, "2.6.0", "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]", "Stores the result of a bitwise operation on strings."), Group::Bitmap, Keys::SECOND_AND_REST, bits::bitop), bits::bitop_growth)).across(Across::Store { event: "$:set" }),
    on(&[GET], keyed(("bitpos", -3, READONLY | SLOW, "2.8.7", "key bit [start [end [BYTE | BIT]]]", "Finds the first bit of a string that is set or clear."), Group::Bitmap, Keys::ONE, bits::bitpos)),
    on(&[GET], keyed(("getbit", 3, READ, "2.2.0", "key offset", "Returns a bit of a string."), Group::Bitmap, Keys::ONE, bits::getbit)),
    on(&[MODIFY], growing(keyed(("setbit", 4, WRITE | DENYOOM | IN_PLACE, "2.2.0", "key offset value", "Sets or clears a bit of a string and returns the old one."), Group::Bitmap, Keys::ONE, bits::setbit), bits::setbit_growth)),

    waiting(on(&[TAKE, EXTEND], keyed(("blmove", 6, WRITE | DENYOOM | BLOCKING | VALUE, "6.2.0", "source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout", "Moves an element from one list to another; blocks until there is one."), Group::List, Keys::TWO, blocking::blmove)), blocking::wait_for_source).across(Across::MoveElement),
    waiting(on(&[TAKE], keyed(("blmpop", -5, WRITE | BLOCKING | VALUE, "7.0.0", "timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]", "Removes elements from the first list that is not empty, and returns them; blocks until there is one."), Group::List, Keys::COUNTED_SECOND, blocking::blmpop)), blocking::wait_for_lists).across(Across::PopFirst),
    waiting(on(&[TAKE], keyed(("blpop", -3, WRITE | BLOCKING | VALUE, "2.0.0", "key [key ...] timeout", "Removes the first element of the first list that is not empty; blocks until there is one."), Group::List, Keys::ALL_BUT_LAST, blocking::blpop)), blocking::wait_for_any).across(Across::PopFirst),
    waiting(on(&[TAKE], keyed(("brpop", -3, WRITE | BLOCKING | VALUE, "2.0.0", "key [key ...] timeout", "Removes the last element of the first list that is not empty; blocks until there is one."), Group::List, Keys::ALL_BUT_LAST, blocking::brpop)), blocking::wait_for_any).across(Across::PopFirst),
    waiting(on(&[TAKE, EXTEND], keyed(("brpoplpush", 4, WRITE | DENYOOM | BLOCKING | VALUE, "2.2.0", "source destination timeout", "Moves the last element of a list to the beginning of another; blocks until there is one."), Group::List, Keys::TWO, blocking::brpoplpush)), blocking::wait_for_source).across(Across::MoveElement),
    on(&[GET], keyed(("lindex", 3, READONLY | VALUE, "1.0.0", "key index", "Returns an element of a list by its index."), Group::List, Keys::ONE, lists::lindex)),
    on(&[EXTEND], keyed(("linsert", 5, WRITE | DENYOOM, "2.2.0", "key <BEFORE | AFTER> pivot element", "Inserts an element before or after another one."), Group::List, Keys::ONE, lists::linsert)),
    on(&[LOOK], keyed(("llen", 2, READ, "1.0.0", "key", "Returns the length of a list."), Group::List, Keys::ONE, lists::llen)),
    on(&[TAKE, EXTEND], keyed(("lmove", 5, WRITE | DENYOOM | VALUE, "6.2.0", "source destination <LEFT | RIGHT> <LEFT | RIGHT>", "Moves an element from one list to another."), Group::List, Keys::TWO, lists::lmove)).across(Across::MoveElement),
    on(&[TAKE], keyed(("lmpop", -4, WRITE | VALUE, "7.0.0", "numkeys key [key ...] <LEFT | RIGHT> [COUNT count]", "Removes elements from the first list that is not empty, and returns them."), Group::List, Keys::COUNTED, lists::lmpop)).across(Across::PopFirst),
    on(&[TAKE], keyed(("lpop", -2, WRITE | FAST | VALUE, "1.0.0", "key [count]", "Removes the first elements of a list and returns them."), Group::List, Keys::ONE, lists::lpop)),
    on(&[GET], keyed(("lpos", -3, READONLY | VALUE, "6.0.6", "key element [RANK rank] [COUNT num-matches] [MAXLEN len]", "Returns the index of an element of a list."), Group::List, Keys::ONE, lists::lpos)),
    on(&[EXTEND], keyed(("lpush", -3, UPDATE, "1.0.0", "key element [element ...]", "Adds elements at the beginning of a list, creating it if needed."), Group::List, Keys::ONE, lists::lpush)),
    on(&[EXTEND], keyed(("lpushx", -3, UPDATE, "2.2.0", "key element [element ...]", "Adds elements at the beginning of a list if it exists."), Group::List, Keys::ONE, lists::lpushx)),
    on(&[GET], keyed(("lrange", 4, READONLY | VALUE, "1.0.0", "key start stop", "Returns a range of elements of a list."), Group::List, Keys::ONE, lists::lrange)),
    on(&[ERASE], keyed(("lrem", 4, WRITE, "1.0.0", "key count element", "Removes elements that equal the given one."), Group::List, Keys::ONE, lists::lrem)),
    on(&[ALTER], keyed(("lset", 4, WRITE | DENYOOM, "1.0.0", "key index element", "Replaces an element of a list by its index."), Group::List, Keys::ONE, lists::lset)),
    on(&[ERASE], keyed(("ltrim", 4, WRITE, "1.0.0", "key start stop", "Keeps a range of elements of a list and removes the others."), Group::List, Keys::ONE, lists::ltrim)),
    on(&[TAKE], keyed(("rpop", -2, WRITE | FAST | VALUE, "1.0.0", "key [count]", "Removes the last elements of a list and returns them."), Group::List, Keys::ONE, lists::rpop)),
    on(&[TAKE, EXTEND], keyed(("rpoplpush", 3, WRITE | DENYOOM | VALUE, "1.2.0", "source destination", "Moves the last element of a list to the beginning of another."), Group::List, Keys::TWO, lists::rpoplpush)).across(Across::MoveElement),
    on(&[EXTEND], keyed(("rpush", -3, UPDATE, "1.0.0", "key element [element ...]", "Adds elements at the end of a list, creating it if needed."), Group::List, Keys::ONE, lists::rpush)),
    on(&[EXTEND], keyed(("rpushx", -3, UPDATE, "2.2.0", "key element [element ...]", "Adds elements at the end of a list if it exists."), Group::List, Keys::ONE, lists::rpushx)),

    on(&[ERASE], keyed(("hdel", -3, WRITE | FAST, "2.0.0", "key field [field ...]", "Deletes fields of a hash."), Group::Hash, Keys::ONE, hashes::hdel)),
    on(&[LOOK], keyed(("hexists", 3, READ, "2.0.0", "key field", "Returns whether a field of a hash exists."), Group::Hash, Keys::ONE, hashes::hexists)),
    on(&[ALTER], keyed(("hexpire", -6, WRITE | FAST, "7.4.0", "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]", "Sets the TTL of fields, in seconds."), Group::Hash, Keys::ONE, hash_expiry::hexpire)),
    on(&[ALTER], keyed(("hexpireat", -6, WRITE | FAST, "7.4.0", "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]", "Sets the expiry time of fields, in seconds since 1970."), Group::Hash, Keys::ONE, hash_expiry::hexpireat)),
    on(&[GET], keyed(("hexpiretime", -5, READ, "7.4.0", "key FIELDS numfields field [field ...]", "Returns the expiry times of fields, in seconds since 1970."), Group::Hash, Keys::ONE, hash_expiry::hexpiretime)),
    on(&[GET], keyed(("hget", 3, READ | VALUE, "2.0.0", "key field", "Returns the value of a field of a hash."), Group::Hash, Keys::ONE, hashes::hget)),
    on(&[GET], keyed(("hgetall", 2, READONLY | VALUE | ANY_ORDER, "2.0.0", "key", "Returns all fields of a hash with their values."), Group::Hash, Keys::ONE, hashes::hgetall)),
    on(&[TAKE], keyed(("hgetdel", -5, WRITE | FAST | VALUE, "8.0.0", "key FIELDS numfields field [field ...]", "Returns the values of fields and deletes them."), Group::Hash, Keys::ONE, hash_expiry::hgetdel)),
    on(&[MODIFY], keyed(("hgetex", -5, WRITE | FAST | VALUE, "8.0.0", "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] FIELDS numfields field [field ...]", "Returns the values of fields and changes their TTL."), Group::Hash, Keys::ONE, hash_expiry::hgetex)),
    on(&[MODIFY], keyed(("hincrby", 4, UPDATE, "2.0.0", "key field increment", "Increments an integer in a field; a missing one counts as 0."), Group::Hash, Keys::ONE, hashes::hincrby)),
    on(&[MODIFY], keyed(("hincrbyfloat", 4, UPDATE, "2.6.0", "key field increment", "Increments a floating-point number in a field."), Group::Hash, Keys::ONE, hashes::hincrbyfloat)),
    on(&[GET], keyed(("hkeys", 2, READONLY | VALUE | ANY_ORDER, "2.0.0", "key", "Returns the names of all fields of a hash."), Group::Hash, Keys::ONE, hashes::hkeys)).does(Action::ShowsLayout),
    on(&[LOOK], keyed(("hlen", 2, READ, "2.0.0", "key", "Counts the fields of a hash."), Group::Hash, Keys::ONE, hashes::hlen)),
    on(&[GET], keyed(("hmget", -3, READ | VALUE, "2.0.0", "key field [field ...]", "Returns the values of fields."), Group::Hash, Keys::ONE, hashes::hmget)),
    on(&[ALTER], keyed(("hmset", -4, UPDATE, "2.0.0", "key field value [field value ...]", "Sets fields of a hash; the old form of HSET."), Group::Hash, Keys::ONE, hashes::hmset)),
    on(&[ALTER], keyed(("hpersist", -5, WRITE | FAST, "7.4.0", "key FIELDS numfields field [field ...]", "Removes the TTL of fields."), Group::Hash, Keys::ONE, hash_expiry::hpersist)),
    on(&[ALTER], keyed(("hpexpire", -6, WRITE | FAST, "7.4.0", "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]", "Sets the TTL of fields, in milliseconds."), Group::Hash, Keys::ONE, hash_expiry::hpexpire)),
    on(&[ALTER], keyed(("hpexpireat", -6, WRITE | FAST, "7.4.0", "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]", "Sets the expiry time of fields, in milliseconds since 1970."), Group::Hash, Keys::ONE, hash_expiry::hpexpireat)),
    on(&[GET], keyed(("hpexpiretime", -5, READ, "7.4.0", "key FIELDS numfields field [field ...]", "Returns the expiry times of fields, in milliseconds since 1970."), Group::Hash, Keys::ONE, hash_expiry::hpexpiretime)),
    on(&[GET], keyed(("hpttl", -5, READ | ANY_OUTPUT | BY_TIME, "7.4.0", "key FIELDS numfields field [field ...]", "Returns the remaining TTL of fields, in milliseconds."), Group::Hash, Keys::ONE, hash_expiry::hpttl)),
    on(&[GET], keyed(("hrandfield", -2, READONLY | VALUE | ANY_OUTPUT, "6.2.0", "key [count [WITHVALUES]]", "Returns random fields of a hash."), Group::Hash, Keys::ONE, hashes::hrandfield)),
    on(&[GET], keyed(("hscan", -3, READONLY | VALUE | ANY_OUTPUT, "2.8.0", "key cursor [MATCH pattern] [COUNT count] [NOVALUES]", "Iterates over the fields of a hash in steps."), Group::Hash, Keys::ONE, hashes::hscan)).does(Action::ShowsLayout),
    on(&[ALTER], keyed(("hset", -4, UPDATE, "2.0.0", "key field value [field value ...]", "Sets fields of a hash, creating it if needed."), Group::Hash, Keys::ONE, hashes::hset)),
    on(&[ALTER], keyed(("hsetex", -6, UPDATE, "8.0.0", "key [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]", "Sets fields with a TTL."), Group::Hash, Keys::ONE, hash_expiry::hsetex)),
    on(&[EXTEND], keyed(("hsetnx", 4, UPDATE, "2.0.0", "key field value", "Sets a field of a hash if it does not exist."), Group::Hash, Keys::ONE, hashes::hsetnx)),
    on(&[LOOK], keyed(("hstrlen", 3, READ, "3.2.0", "key field", "Returns the length of the value of a field."), Group::Hash, Keys::ONE, hashes::hstrlen)),
    on(&[GET], keyed(("httl", -5, READ | ANY_OUTPUT | BY_TIME, "7.4.0", "key FIELDS numfields field [field ...]", "Returns the remaining TTL of fields, in seconds."), Group::Hash, Keys::ONE, hash_expiry::httl)),
    on(&[GET], keyed(("hvals", 2, READONLY | VALUE | ANY_ORDER, "2.0.0", "key", "Returns the values of all fields of a hash."), Group::Hash, Keys::ONE, hashes::hvals)).does(Action::ShowsLayout),

    on(&[EXTEND], keyed(("sadd", -3, UPDATE, "1.0.0", "key member [member ...]", "Adds members to a set, creating it if needed."), Group::Set, Keys::ONE, sets::sadd)),
    on(&[LOOK], keyed(("scard", 2, READ, "1.0.0", "key", "Counts the members of a set."), Group::Set, Keys::ONE, sets::scard)),
    on(&[GET], combined(("sdiff", -2, READONLY | SLOW | ANY_ORDER, "1.0.0", "key [key ...]", "Returns the members of the first set that no other one has."), Group::Set, Keys::ALL, (sets::sdiff, sets::difference))).does(Action::Subtract),
    on(&[PUT, GET], keyed(("sdiffstore", -3, WRITE | DENYOOM | SLOW, "1.0.0", "destination key [key ...]", "Stores the difference of sets in a key."), Group::Set, Keys::FIRST_AND_REST, sets::sdiffstore)).across(Across::Store { event: "s:sdiffstore" }).does(Action::Subtract),
    on(&[GET], combined(("sinter", -2, READONLY | SLOW | ANY_ORDER, "1.0.0", "key [key ...]", "Returns the members that all sets have."), Group::Set, Keys::ALL, (sets::sinter, sets::intersection))).does(Action::Intersect),
    on(&[GET], combined(("sintercard", -3, READONLY | SLOW, "7.0.0", "numkeys key [key ...] [LIMIT limit]", "Counts the members that all sets have."), Group::Set, Keys::COUNTED, (sets::sintercard, sets::cardinality))).does(Action::CountCommon),
    on(&[PUT, GET], keyed(("sinterstore", -3, WRITE | DENYOOM | SLOW, "1.0.0", "destination key [key ...]", "Stores the intersection of sets in a key."), Group::Set, Keys::FIRST_AND_REST, sets::sinterstore)).across(Across::Store { event: "s:sinterstore" }).does(Action::Intersect),
    on(&[LOOK], keyed(("sismember", 3, READ, "1.0.0", "key member", "Returns whether a set has a member."), Group::Set, Keys::ONE, sets::sismember)),
    on(&[GET], keyed(("smembers", 2, READONLY | VALUE | ANY_ORDER, "1.0.0", "key", "Returns all members of a set."), Group::Set, Keys::ONE, sets::smembers)),
    on(&[GET], keyed(("smismember", -3, READ | VALUE, "6.2.0", "key member [member ...]", "Returns whether a set has each of several members."), Group::Set, Keys::ONE, sets::smismember)),
    on(&[TAKE, EXTEND], keyed(("smove", 4, WRITE | FAST, "1.0.0", "source destination member", "Moves a member from one set to another."), Group::Set, Keys::TWO, sets::smove)).across(Across::MoveElement),
    on(&[TAKE], keyed(("spop", -2, WRITE | FAST | VALUE | ANY_OUTPUT, "1.0.0", "key [count]", "Removes random members of a set and returns them."), Group::Set, Keys::ONE, sets::spop)).does(Action::RandomPop),
    on(&[GET], keyed(("srandmember", -2, READONLY | VALUE | ANY_OUTPUT, "1.0.0", "key [count]", "Returns random members of a set."), Group::Set, Keys::ONE, sets::srandmember)),
    on(&[ERASE], keyed(("srem", -3, WRITE | FAST, "1.0.0", "key member [member ...]", "Removes members of a set."), Group::Set, Keys::ONE, sets::srem)),
    on(&[GET], keyed(("sscan", -3, READONLY | VALUE | ANY_OUTPUT, "2.8.0", "key cursor [MATCH pattern] [COUNT count]", "Iterates over the members of a set in steps."), Group::Set, Keys::ONE, sets::sscan)).does(Action::ShowsLayout),
    on(&[GET], combined(("sunion", -2, READONLY | SLOW | ANY_ORDER, "1.0.0", "key [key ...]", "Returns the members that any of the sets has."), Group::Set, Keys::ALL, (sets::sunion, sets::union))),
    on(&[PUT, GET], keyed(("sunionstore", -3, WRITE | DENYOOM | SLOW, "1.0.0", "destination key [key ...]", "Stores the union of sets in a key."), Group::Set, Keys::FIRST_AND_REST, sets::sunionstore)).across(Across::Store { event: "s:sunionstore" }),

    waiting(on(&[TAKE], keyed(("bzmpop", -5, WRITE | BLOCKING | VALUE, "7.0.0", "timeout numkeys key [key ...] <MIN | MAX> [COUNT count]", "Removes members from the first sorted set that is not empty, and returns them; blocks until there is one."), Group::SortedSet, Keys::COUNTED_SECOND, blocking::bzmpop)), blocking::wait_for_zsets).across(Across::PopFirst),
    waiting(on(&[TAKE], keyed(("bzpopmax", -3, WRITE | FAST | BLOCKING | VALUE, "5.0.0", "key [key ...] timeout", "Removes the member with the highest score from the first sorted set that is not empty; blocks until there is one."), Group::SortedSet, Keys::ALL_BUT_LAST, blocking::bzpopmax)), blocking::wait_for_any).across(Across::PopFirst),
    waiting(on(&[TAKE], keyed(("bzpopmin", -3, WRITE | FAST | BLOCKING | VALUE, "5.0.0", "key [key ...] timeout", "Removes the member with the lowest score from the first sorted set that is not empty; blocks until there is one."), Group::SortedSet, Keys::ALL_BUT_LAST, blocking::bzpopmin)), blocking::wait_for_any).across(Across::PopFirst),
    on(&[ALTER], keyed(("zadd", -4, UPDATE | VALUE, "1.2.0", "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]", "Adds members to a sorted set, or changes their scores."), Group::SortedSet, Keys::ONE, zsets::zadd)),
    on(&[LOOK], keyed(("zcard", 2, READ, "1.2.0", "key", "Counts the members of a sorted set."), Group::SortedSet, Keys::ONE, zsets::zcard)),
    on(&[GET], keyed(("zcount", 4, READ, "2.0.0", "key min max", "Counts the members with scores in a range."), Group::SortedSet, Keys::ONE, zset_ranges::zcount)),
    on(&[GET], combined(("zdiff", -3, READONLY | SLOW, "6.2.0", "numkeys key [key ...] [WITHSCORES]", "Returns the members of the first sorted set that no other one has."), Group::SortedSet, Keys::COUNTED, (zset_algebra::zdiff, zset_algebra::difference))).does(Action::Subtract),
    on(&[PUT, GET], keyed(("zdiffstore", -4, WRITE | DENYOOM | SLOW, "6.2.0", "destination numkeys key [key ...]", "Stores the difference of sorted sets in a key."), Group::SortedSet, Keys::FIRST_AND_COUNTED, zset_algebra::zdiffstore)).across(Across::Store { event: "z:zdiffstore" }).does(Action::Subtract),
    on(&[MODIFY], keyed(("zincrby", 4, UPDATE | VALUE, "1.2.0", "key increment member", "Adds to the score of a member."), Group::SortedSet, Keys::ONE, zsets::zincrby)),
    on(&[GET], combined(("zinter", -3, READONLY | SLOW, "6.2.0", "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]", "Returns the members that all sorted sets have."), Group::SortedSet, Keys::COUNTED, (zset_algebra::zinter, zset_algebra::intersection))).does(Action::Intersect),
    on(&[GET], combined(("zintercard", -3, READONLY | SLOW, "7.0.0", "numkeys key [key ...] [LIMIT limit]", "Counts the members that all sorted sets have."), Group::SortedSet, Keys::COUNTED, (zset_algebra::zintercard, zset_algebra::cardinality))).does(Action::CountCommon),
    on(&[PUT, GET], keyed(("zinterstore", -4, WRITE | DENYOOM | SLOW, "2.0.0", "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]", "Stores the intersection of sorted sets in a key."), Group::SortedSet, Keys::FIRST_AND_COUNTED, zset_algebra::zinterstore)).across(Across::Store { event: "z:zinterstore" }).does(Action::Intersect),
    on(&[GET], keyed(("zlexcount", 4, READ, "2.8.9", "key min max", "Counts the members in a lexicographical range."), Group::SortedSet, Keys::ONE, zset_ranges::zlexcount)),
    on(&[TAKE], keyed(("zmpop", -4, WRITE | VALUE, "7.0.0", "numkeys key [key ...] <MIN | MAX> [COUNT count]", "Removes members from the first sorted set that is not empty, and returns them."), Group::SortedSet, Keys::COUNTED, zsets::zmpop)).across(Across::PopFirst),
    on(&[GET], keyed(("zmscore", -3, READ | VALUE, "6.2.0", "key member [member ...]", "Returns the scores of members."), Group::SortedSet, Keys::ONE, zsets::zmscore)),
    on(&[TAKE], keyed(("zpopmax", -2, WRITE | FAST | VALUE, "5.0.0", "key [count]", "Removes the members with the highest scores and returns them."), Group::SortedSet, Keys::ONE, zsets::zpopmax)),
    on(&[TAKE], keyed(("zpopmin", -2, WRITE | FAST | VALUE, "5.0.0", "key [count]", "Removes the members with the lowest scores and returns them."), Group::SortedSet, Keys::ONE, zsets::zpopmin)),
    on(&[GET], keyed(("zrandmember", -2, READONLY | VALUE | ANY_OUTPUT, "6.2.0", "key [count [WITHSCORES]]", "Returns random members of a sorted set."), Group::SortedSet, Keys::ONE, zsets::zrandmember)),
    on(&[GET], keyed(("zrange", -4, READONLY | VALUE, "1.2.0", "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", "Returns a range of members by rank, score or name."), Group::SortedSet, Keys::ONE, zset_ranges::zrange)),
    on(&[GET], keyed(("zrangebylex", -4, READONLY | VALUE, "2.8.9", "key min max [LIMIT offset count]", "Returns the members in a lexicographical range."), Group::SortedSet, Keys::ONE, zset_ranges::zrangebylex)),
    on(&[GET], keyed(("zrangebyscore", -4, READONLY | VALUE, "1.0.5", "key min max [WITHSCORES] [LIMIT offset count]", "Returns the members with scores in a range."), Group::SortedSet, Keys::ONE, zset_ranges::zrangebyscore)),
    on(&[PUT, GET], keyed(("zrangestore", -5, WRITE | DENYOOM | SLOW, "6.2.0", "dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]", "Stores a range of members in a key."), Group::SortedSet, Keys::TWO, zset_ranges::zrangestore)).across(Across::Store { event: "z:zrangestore" }),
    on(&[GET], keyed(("zrank", -3, READ | VALUE, "2.0.0", "key member [WITHSCORE]", "Returns the rank of a member, the lowest score first."), Group::SortedSet, Keys::ONE, zsets::zrank)),
    on(&[ERASE], keyed(("zrem", -3, WRITE | FAST, "1.2.0", "key member [member ...]", "Removes members of a sorted set."), Group::SortedSet, Keys::ONE, zsets::zrem)),
    on(&[ERASE], keyed(("zremrangebylex", 4, WRITE, "2.8.9", "key min max", "Removes the members in a lexicographical range."), Group::SortedSet, Keys::ONE, zset_ranges::zremrangebylex)),
    on(&[ERASE], keyed(("zremrangebyrank", 4, WRITE, "2.0.0", "key start stop", "Removes the members in a range of ranks."), Group::SortedSet, Keys::ONE, zset_ranges::zremrangebyrank)),
    on(&[ERASE], keyed(("zremrangebyscore", 4, WRITE, "1.2.0", "key min max", "Removes the members with scores in a range."), Group::SortedSet, Keys::ONE, zset_ranges::zremrangebyscore)),
    on(&[GET], keyed(("zrevrange", -4, READONLY | VALUE, "1.2.0", "key start stop [WITHSCORES]", "Returns a range of members by rank, the highest score first."), Group::SortedSet, Keys::ONE, zset_ranges::zrevrange)),
    on(&[GET], keyed(("zrevrangebylex", -4, READONLY | VALUE, "2.8.9", "key max min [LIMIT offset count]", "Returns the members in a lexicographical range, the last one first."), Group::SortedSet, Keys::ONE, zset_ranges::zrevrangebylex)),
    on(&[GET], keyed(("zrevrangebyscore", -4, READONLY | VALUE, "2.2.0", "key max min [WITHSCORES] [LIMIT offset count]", "Returns the members with scores in a range, the highest first."), Group::SortedSet, Keys::ONE, zset_ranges::zrevrangebyscore)),
    on(&[GET], keyed(("zrevrank", -3, READ | VALUE, "2.0.0", "key member [WITHSCORE]", "Returns the rank of a member, the highest score first."), Group::SortedSet, Keys::ONE, zsets::zrevrank)),
    on(&[GET], keyed(("zscan", -3, READONLY | VALUE | ANY_OUTPUT, "2.8.0", "key cursor [MATCH pattern] [COUNT count]", "Iterates over the members of a sorted set in steps."), Group::SortedSet, Keys::ONE, zsets::zscan)).does(Action::ShowsLayout),
    on(&[GET], keyed(("zscore", 3, READ | VALUE, "1.2.0", "key member", "Returns the score of a member."), Group::SortedSet, Keys::ONE, zsets::zscore)),
    on(&[GET], combined(("zunion", -3, READONLY | SLOW, "6.2.0", "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]", "Returns the members that any of the sorted sets has."), Group::SortedSet, Keys::COUNTED, (zset_algebra::zunion, zset_algebra::union))),
    on(&[PUT, GET], keyed(("zunionstore", -4, WRITE | DENYOOM | SLOW, "2.0.0", "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]", "Stores the union of sorted sets in a key."), Group::SortedSet, Keys::FIRST_AND_COUNTED, zset_algebra::zunionstore)).across(Across::Store { event: "z:zunionstore" }),

    on(&[ALTER], keyed(("xack", -4, WRITE | FAST, "5.0.0", "key group id [id ...]", "Acknowledges entries that were delivered to a group; returns how many were pending."), Group::Stream, Keys::ONE, groups::xack)),
    on(&[SETTLE], keyed(("xackdel", -6, WRITE | FAST | VALUE, "8.2.0", "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]", "Acknowledges entries for a group, and deletes them."), Group::Stream, Keys::ONE, deleting::xackdel)),
    on(&[ALTER], keyed(("xadd", -5, UPDATE | TRIMS | ANY_OUTPUT, "5.0.0", "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> field value [field value ...]", "Adds an entry to a stream and returns its id."), Group::Stream, Keys::ONE, streams::xadd)),
    on(&[ERASE], keyed(("xautoclaim", -6, WRITE | FAST | VALUE | ANY_OUTPUT, "6.2.0", "key group consumer min-idle-time start [COUNT count] [JUSTID]", "Transfers idle pending entries to a consumer, starting at an id."), Group::Stream, Keys::ONE, groups::xautoclaim)),
    on(&[ALTER], keyed(("xclaim", -6, WRITE | FAST | VALUE | ANY_OUTPUT, "5.0.0", "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]", "Transfers pending entries to a consumer."), Group::Stream, Keys::ONE, groups::xclaim)).does(Action::Claim),
    on(&[ERASE], keyed(("xdel", -3, WRITE | FAST, "5.0.0", "key id [id ...]", "Deletes entries of a stream; returns how many were there."), Group::Stream, Keys::ONE, streams::xdel)),
    on(&[ERASE], keyed(("xdelex", -5, WRITE | FAST | VALUE, "8.2.0", "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]", "Deletes entries of a stream with regard to its consumer groups."), Group::Stream, Keys::ONE, deleting::xdelex)),
    container(("xgroup", -2, 0, "5.0.0", "subcommand", "Manages the consumer groups of a stream."), Group::Stream, introspect::help, &[
        on(&[EXTEND], keyed(("create", -5, WRITE | DENYOOM, "5.0.0", "key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]", "Creates a consumer group."), Group::Stream, Keys::SUBCOMMAND, groups::create)),
        on(&[EXTEND], keyed(("createconsumer", 5, WRITE | DENYOOM, "6.2.0", "key group consumer", "Creates a consumer in a group."), Group::Stream, Keys::SUBCOMMAND, groups::createconsumer)),
        on(&[ERASE], keyed(("delconsumer", 5, WRITE, "5.0.0", "key group consumer", "Deletes a consumer; returns how many entries it had pending."), Group::Stream, Keys::SUBCOMMAND, groups::delconsumer)),
        on(&[ERASE], keyed(("destroy", 4, WRITE, "5.0.0", "key group", "Deletes a consumer group."), Group::Stream, Keys::SUBCOMMAND, groups::destroy)),
        help(Group::Stream),
        on(&[ALTER], keyed(("setid", -5, WRITE, "5.0.0", "key group <id | $> [ENTRIESREAD entries-read]", "Sets the last id that counts as delivered to a group."), Group::Stream, Keys::SUBCOMMAND, groups::setid)),
    ]),
    container(("xinfo", -2, 0, "5.0.0", "subcommand", "Describes a stream."), Group::Stream, introspect::help, &[
        on(&[GET], keyed(("consumers", 4, READONLY | VALUE | ANY_OUTPUT, "5.0.0", "key group", "Lists the consumers of a group."), Group::Stream, Keys::SUBCOMMAND, info::consumers)),
        on(&[GET], keyed(("groups", 3, READONLY | VALUE, "5.0.0", "key", "Lists the consumer groups of a stream."), Group::Stream, Keys::SUBCOMMAND, info::groups)),
        help(Group::Stream),
        on(&[GET], keyed(("stream", -3, READONLY | VALUE, "5.0.0", "key [FULL [COUNT count]]", "Describes a stream, with its groups and entries if asked to."), Group::Stream, Keys::SUBCOMMAND, info::stream)),
    ]),
    on(&[LOOK], keyed(("xlen", 2, READ, "5.0.0", "key", "Returns the number of entries of a stream."), Group::Stream, Keys::ONE, streams::xlen)),
    on(&[ALTER], keyed(("xnack", -7, WRITE | FAST, "8.8.0", "key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]", "Releases pending entries, so that any consumer of the group can claim them at once."), Group::Stream, Keys::ONE, claiming::xnack)),
    on(&[GET], keyed(("xpending", -3, READONLY | VALUE | ANY_OUTPUT, "5.0.0", "key group [[IDLE min-idle-time] start end count [consumer]]", "Describes the entries of a group that are not acknowledged, or lists them."), Group::Stream, Keys::ONE, groups::xpending)),
    on(&[GET], keyed(("xrange", -4, READONLY | VALUE, "5.0.0", "key start end [COUNT count]", "Returns the entries of a range of ids."), Group::Stream, Keys::ONE, streams::xrange)),
    reading(on(&[GET], keyed(("xread", -4, READONLY | BLOCKING | VALUE, "5.0.0", "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]", "Returns the entries of streams after the given ids."), Group::Stream, STREAMS, read::xread)), Merge::Streams),
    reading(on(&[GET], keyed(("xreadgroup", -7, WRITE | BLOCKING | VALUE, "5.0.0", "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]", "Delivers entries of streams to a consumer of a group."), Group::Stream, STREAMS_OF_GROUP, read::xreadgroup)), Merge::Deliveries),
    on(&[GET], keyed(("xrevrange", -4, READONLY | VALUE, "5.0.0", "key end start [COUNT count]", "Returns the entries of a range of ids, the last one first."), Group::Stream, Keys::ONE, streams::xrevrange)),
    on(&[ALTER], keyed(("xsetid", -3, UPDATE, "5.0.0", "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]", "Sets the last id of a stream."), Group::Stream, Keys::ONE, streams::xsetid)),
    on(&[ERASE], keyed(("xtrim", -4, WRITE | ANY_OUTPUT, "5.0.0", "key <MAXLEN | MINID> [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]", "Deletes the first entries of a stream."), Group::Stream, Keys::ONE, streams::xtrim)),

    on(&[ALTER], keyed(("geoadd", -5, WRITE | DENYOOM, "3.2.0", "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]", "Adds locations to a sorted set, or moves them."), Group::Geo, Keys::ONE, geo::geoadd)),
    on(&[GET], keyed(("geodist", -4, READONLY | VALUE, "3.2.0", "key member1 member2 [M | KM | FT | MI]", "Returns the distance between two locations."), Group::Geo, Keys::ONE, geo::geodist)),
    on(&[GET], keyed(("geohash", -2, READONLY | VALUE, "3.2.0", "key [member [member ...]]", "Returns locations as geohashes of 11 characters."), Group::Geo, Keys::ONE, geo::geohash)),
    on(&[GET], keyed(("geopos", -2, READONLY | VALUE, "3.2.0", "key [member [member ...]]", "Returns the longitude and latitude of locations."), Group::Geo, Keys::ONE, geo::geopos)),
    on(&[GET, PUT, PUT], keyed(("georadius", -6, WRITE | DENYOOM | VALUE | SLOW, "3.2.0", "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE key] [STOREDIST key]", "Finds the locations around a point; the old form of GEOSEARCH and GEOSEARCHSTORE."), Group::Geo, AROUND_POINT, geo_search::georadius)).across(Across::Store { event: "z:georadiusstore" }),
    on(&[GET], keyed(("georadius_ro", -6, READONLY | VALUE | SLOW, "3.2.10", "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]", "Finds the locations around a point; the old form of GEOSEARCH."), Group::Geo, Keys::ONE, geo_search::georadius_ro)),
    on(&[GET, PUT, PUT], keyed(("georadiusbymember", -5, WRITE | DENYOOM | VALUE | SLOW, "3.2.0", "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE key] [STOREDIST key]", "Finds the locations around another one; the old form of GEOSEARCH and GEOSEARCHSTORE."), Group::Geo, AROUND_MEMBER, geo_search::georadiusbymember)).across(Across::Store { event: "z:georadiusstore" }),
    on(&[GET], keyed(("georadiusbymember_ro", -5, READONLY | VALUE | SLOW, "3.2.10", "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]", "Finds the locations around another one; the old form of GEOSEARCH."), Group::Geo, Keys::ONE, geo_search::georadiusbymember_ro)),
    on(&[GET], keyed(("geosearch", -7, READONLY | VALUE | SLOW, "6.2.0", "key <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>> [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]", "Finds the locations within a circle or rectangle."), Group::Geo, Keys::ONE, geo_search::geosearch)),
    on(&[PUT, GET], keyed(("geosearchstore", -8, WRITE | DENYOOM | SLOW, "6.2.0", "destination source <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>> [ASC | DESC] [COUNT count [ANY]] [STOREDIST]", "Stores the locations within a circle or rectangle in a key."), Group::Geo, Keys::TWO, geo_search::geosearchstore)).across(Across::Store { event: "z:geosearchstore" }),

    on(&[EXTEND], keyed(("pfadd", -2, UPDATE, "2.8.9", "key [element [element ...]]", "Adds elements to a HyperLogLog, creating it if needed."), Group::HyperLogLog, Keys::ONE, hyperloglog::pfadd)),
    on(&[ESTIMATE], combined(("pfcount", -2, READONLY | MAY_REPLICATE, "2.8.9", "key [key ...]", "Estimates the cardinality of the union of HyperLogLogs."), Group::HyperLogLog, Keys::ALL, (hyperloglog::pfcount, hyperloglog::count))),
    on(&[ESTIMATE], keyed(("pfdebug", 3, WRITE | DENYOOM | ADMIN | VALUE, "2.8.9", "<DECODE | ENCODING | GETREG | TODENSE> key", "Shows the registers of a HyperLogLog."), Group::HyperLogLog, Keys::SUBCOMMAND, hyperloglog::pfdebug)),
    on(&[MERGE, GET], keyed(("pfmerge", -2, WRITE | DENYOOM, "2.8.9", "destkey [sourcekey [sourcekey ...]]", "Merges HyperLogLogs into another one."), Group::HyperLogLog, Keys::FIRST_AND_REST, hyperloglog::pfmerge)).across(Across::Store { event: "$:pfadd" }),
    local(("pfselftest", 1, ADMIN, "2.8.9", "", "Checks the estimates of HyperLogLogs."), Group::HyperLogLog, hyperloglog::pfselftest),

    on(&[EXTEND], growing(of_extension(("json.arrappend", -4, WRITE | DENYOOM | VALUE, "8.0.0", "key path value [value ...]", "Appends values to arrays."), json::change::arrappend), json::set::growth)),
    on(&[GET], of_extension(("json.arrindex", -4, READONLY | VALUE, "8.0.0", "key path value [start [stop]]", "Returns the first position of a value in arrays."), json::inspect::arrindex)),
    on(&[EXTEND], growing(of_extension(("json.arrinsert", -5, WRITE | DENYOOM | VALUE, "8.0.0", "key path index value [value ...]", "Inserts values into arrays, before an index."), json::change::arrinsert), json::set::growth)),
    on(&[GET], of_extension(("json.arrlen", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns the lengths of arrays."), json::inspect::arrlen)),
    on(&[TAKE], of_extension(("json.arrpop", -2, WRITE | VALUE, "8.0.0", "key [path [index]]", "Removes and returns an element of arrays, by default the last."), json::change::arrpop)),
    on(&[ERASE], of_extension(("json.arrtrim", 5, WRITE | VALUE, "8.0.0", "key path start stop", "Keeps only a range of the elements of arrays."), json::change::arrtrim)),
    on(&[ERASE], of_extension(("json.clear", -2, WRITE, "8.0.0", "key [path]", "Empties arrays and objects, and sets numbers to 0."), json::change::clear)),
    container(("json.debug", -2, EXTENSION, "8.0.0", "subcommand", "Describes how documents are stored."), Group::Generic, introspect::help, &[
        local(("help", 2, EXTENSION | ANYTIME, "8.0.0", "", "Lists the subcommands."), Group::Generic, introspect::help),
        on(&[GET], keyed(("memory", -3, EXTENSION | READONLY | VALUE, "8.0.0", "key [path]", "Returns the lengths of values as JSON, which is about the memory that they take."), Group::Generic, Keys::SUBCOMMAND, json::inspect::memory)),
    ]),
    on(&[ERASE], of_extension(("json.del", -2, WRITE, "8.0.0", "key [path]", "Removes values, by default the whole document."), json::change::del)),
    on(&[ERASE], of_extension(("json.forget", -2, WRITE, "8.0.0", "key [path]", "The same as JSON.DEL."), json::change::del)),
    on(&[GET], of_extension(("json.get", -2, READONLY | VALUE, "8.0.0", "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]", "Returns a document, or the values at paths, as JSON."), json::get::get)),
    on(&[ALTER], growing(of_extension(("json.merge", -4, WRITE | DENYOOM, "8.0.0", "key path value", "Applies a merge patch: its members replace those of the document, and null removes one."), json::set::merge), json::set::growth)),
    on(&[GET], split(("json.mget", -3, EXTENSION | READONLY, "8.0.0", "key [key ...] path", "Returns the values at a path in several documents."), Group::Generic, Keys::ALL_BUT_LAST, Merge::ByKey, json::get::mget)),
    on(&[ALTER], growing(keyed(("json.mset", -4, EXTENSION | WRITE | DENYOOM, "8.0.0", "key path value [key path value ...]", "Sets values in several documents: all of them, or none."), Group::Generic, TRIPLES, json::set::mset), json::set::mset_growth)).across(Across::SetDocuments),
    on(&[MODIFY], of_extension(("json.numincrby", 4, WRITE | VALUE, "8.0.0", "key path value", "Adds to numbers."), json::change::numincrby)),
    on(&[MODIFY], of_extension(("json.nummultby", 4, WRITE | VALUE, "8.0.0", "key path value", "Multiplies numbers."), json::change::nummultby)),
    on(&[MODIFY], of_extension(("json.numpowby", 4, WRITE | VALUE, "8.0.0", "key path value", "Raises numbers to a power."), json::change::numpowby)),
    on(&[GET], of_extension(("json.objkeys", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns the names of the members of objects."), json::inspect::objkeys)),
    on(&[GET], of_extension(("json.objlen", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns the numbers of members of objects."), json::inspect::objlen)),
    on(&[GET], of_extension(("json.resp", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns values as nested arrays instead of JSON."), json::get::resp)),
    on(&[ALTER], growing(of_extension(("json.set", -4, WRITE | DENYOOM, "8.0.0", "key path value [NX | XX] [FPHA <BF16 | FP16 | FP32 | FP64>]", "Sets a document, or the values at a path; the TTL stays."), json::set::set), json::set::growth)),
    on(&[EXTEND], growing(of_extension(("json.strappend", -3, WRITE | DENYOOM | VALUE, "8.0.0", "key [path] value", "Appends to strings."), json::change::strappend), json::set::growth)),
    on(&[GET], of_extension(("json.strlen", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns the lengths of strings, in bytes."), json::inspect::strlen)),
    on(&[MODIFY], of_extension(("json.toggle", 3, WRITE | VALUE, "8.0.0", "key path", "Negates booleans."), json::change::toggle)),
    on(&[GET], of_extension(("json.type", -2, READONLY | VALUE, "8.0.0", "key [path]", "Returns the types of values."), json::inspect::type_of)),

    on(&[EXTEND], growing(of_extension(("bf.add", 3, WRITE | DENYOOM | BRIEF, "8.0.0", "key item", "Adds an item to a Bloom filter, creating it if needed."), bloom::add), bloom::add_growth)),
    on(&[GET], of_extension(("bf.card", 2, READ, "8.0.0", "key", "Returns the number of items that were added to a Bloom filter."), bloom::card)),
    on(&[GET], of_extension(("bf.debug", 2, READONLY | VALUE, "8.0.0", "key", "Describes the layers of a Bloom filter."), bloom::debug)),
    on(&[GET], of_extension(("bf.exists", 3, READONLY | BRIEF, "8.0.0", "key item", "Returns whether a Bloom filter may have an item."), bloom::exists)),
    on(&[GET], of_extension(("bf.info", -2, READ, "8.0.0", "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]", "Returns the capacity, size and number of items of a Bloom filter."), bloom::info)),
    on(&[EXTEND], growing(of_extension(("bf.insert", -4, WRITE | DENYOOM | VALUE, "8.0.0", "key [CAPACITY capacity] [ERROR error-rate] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]", "Adds items to a Bloom filter, creating it with these options if needed."), bloom::insert), bloom::insert_growth)),
    on(&[ALTER], growing(of_extension(("bf.loadchunk", 4, WRITE | DENYOOM, "8.0.0", "key iterator data", "Restores a part of a Bloom filter that BF.SCANDUMP has returned."), bloom::loadchunk), bloom::loadchunk_growth)),
    on(&[EXTEND], growing(of_extension(("bf.madd", -3, WRITE | DENYOOM | VALUE, "8.0.0", "key item [item ...]", "Adds items to a Bloom filter, creating it if needed."), bloom::madd), bloom::add_growth)),
    on(&[GET], of_extension(("bf.mexists", -3, READONLY | VALUE, "8.0.0", "key item [item ...]", "Returns for each item whether a Bloom filter may have it."), bloom::mexists)),
    on(&[EXTEND], growing(of_extension(("bf.reserve", -4, UPDATE, "8.0.0", "key error-rate capacity [EXPANSION expansion] [NONSCALING]", "Creates a Bloom filter for a number of items."), bloom::reserve), bloom::reserve_growth)),
    on(&[GET], of_extension(("bf.scandump", 3, READONLY | VALUE, "8.0.0", "key iterator", "Returns the next part of a Bloom filter, beginning with the iterator 0."), bloom::scandump)),

    of_search(("ft._list", 1, ACL_ADMIN, "8.0.0", "", "Lists the search indexes."), Runner::Search(SearchCommand::List)),
    of_search(("ft.aggregate", -3, READONLY, "8.0.0", "index query [argument [argument ...]]", "Groups, filters and sorts the matches of a query."), Runner::Search(SearchCommand::Query)),
    of_search(("ft.create", -2, MAY_REPLICATE, "8.0.0", "index [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] SCHEMA field type [field type ...]", "Creates a search index of hashes or JSON documents."), Runner::Search(SearchCommand::Create)),
    of_search(("ft.dropindex", -2, WRITE | DANGEROUS, "8.0.0", "index [DD]", "Removes a search index, and with DD also its keys."), Runner::Search(SearchCommand::Drop)),
    of_search(("ft.info", 2, 0, "8.0.0", "index", "Returns the definition and the size of a search index."), Runner::Search(SearchCommand::Info)),
    of_search(("ft.search", -3, READONLY, "8.0.0", "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [RETURN count field [field ...]] [SORTBY field [ASC | DESC]] [LIMIT offset num] [PARAMS count name value [name value ...]] [TIMEOUT milliseconds] [DIALECT dialect]", "Finds keys by their tags, numbers, words, places and vectors."), Runner::Search(SearchCommand::Query)),

    on(&[GET, PUT], growing(keyed(("copy", -3, WRITE | NAMES_DB | DENYOOM, "6.2.0", "source destination [DB destination-db] [REPLACE]", "Copies a value to another key."), Group::Generic, Keys::TWO, keys::copy), keys::copy_growth)).across(Across::Copy(keys::check_copy)),
    on(&[REMOVE], split(("del", -2, WRITE | BY_KEY | AGG_SUM, "1.0.0", "key [key ...]", "Deletes keys."), Group::Generic, Keys::ALL, Merge::Sum, keys::del)).across(Across::Delete),
    on(&[GET], keyed(("dump", 2, READONLY | VALUE | ANY_OUTPUT, "2.6.0", "key", "Returns a value in the format of Redis's snapshots, for RESTORE."), Group::Generic, Keys::ONE, dump::dump)),
    on(&[LOOK], split(("exists", -2, READ | BY_KEY | AGG_SUM | NO_VALUE, "1.0.0", "key [key ...]", "Counts how many of the keys exist."), Group::Generic, Keys::ALL, Merge::Sum, keys::exists)),
    on(&[ALTER], keyed(("expire", -3, WRITE | FAST | NO_VALUE, "1.0.0", "key seconds [NX | XX | GT | LT]", "Sets the TTL of a key, in seconds."), Group::Generic, Keys::ONE, expire::expire)),
    on(&[ALTER], keyed(("expireat", -3, WRITE | FAST | NO_VALUE, "1.2.0", "key unix-time-seconds [NX | XX | GT | LT]", "Sets the expiry time of a key, in seconds since 1970."), Group::Generic, Keys::ONE, expire::expireat)),
    on(&[GET], keyed(("expiretime", 2, READ | NO_VALUE, "7.0.0", "key", "Returns the expiry time of a key, in seconds since 1970."), Group::Generic, Keys::ONE, expire::expiretime)),
    walk(("keys", 2, READONLY | DANGEROUS | SLOW | TO_SHARDS | ANY_ORDER, "1.0.0", "pattern", "Lists all keys that match a pattern; SCAN does it in steps."), Group::Generic, Route::AllNodes(Merge::Concat), (listing::keys_walk, keys::keys)).does(Action::ListKeys),
    on(&[MODIFY], keyed(("move", 3, WRITE | NAMES_DB | FAST, "1.0.0", "key db", "Moves a key to another database."), Group::Generic, Keys::ONE, databases::move_key)),
    container(("object", -2, 0, "2.2.3", "subcommand", "Describes the value of a key."), Group::Generic, introspect::help, &[
        on(&[LOOK], keyed(("encoding", 3, READONLY | ANY_OUTPUT, "2.2.3", "key", "Returns how a value is stored."), Group::Generic, Keys::SUBCOMMAND, keys::object_encoding)).does(Action::ShowsLayout),
        on(&[LOOK], keyed(("freq", 3, READONLY | ANY_OUTPUT | NO_VALUE, "4.0.0", "key", "Returns how often a key is used, under an LFU policy."), Group::Generic, Keys::SUBCOMMAND, keys::object_freq)).does(Action::ShowsLayout),
        help(Group::Generic),
        on(&[LOOK], keyed(("idletime", 3, READONLY | ANY_OUTPUT | NO_VALUE, "2.2.3", "key", "Returns the seconds since a key was last used."), Group::Generic, Keys::SUBCOMMAND, keys::object_idletime)).does(Action::ShowsLayout),
        on(&[LOOK], keyed(("refcount", 3, READONLY | ANY_OUTPUT, "2.2.3", "key", "Returns the references to a value: 1, or as Redis for small integers."), Group::Generic, Keys::SUBCOMMAND, keys::object_refcount)).does(Action::ShowsLayout),
    ]),
    on(&[ALTER], keyed(("persist", 2, WRITE | FAST | NO_VALUE, "2.2.0", "key", "Removes the TTL of a key."), Group::Generic, Keys::ONE, expire::persist)).does(Action::Persist),
    on(&[ALTER], keyed(("pexpire", -3, WRITE | FAST | NO_VALUE, "2.6.0", "key milliseconds [NX | XX | GT | LT]", "Sets the TTL of a key, in milliseconds."), Group::Generic, Keys::ONE, expire::pexpire)),
    on(&[ALTER], keyed(("pexpireat", -3, WRITE | FAST | NO_VALUE, "2.6.0", "key unix-time-milliseconds [NX | XX | GT | LT]", "Sets the expiry time of a key, in milliseconds since 1970."), Group::Generic, Keys::ONE, expire::pexpireat)),
    on(&[GET], keyed(("pexpiretime", 2, READ | NO_VALUE, "7.0.0", "key", "Returns the expiry time of a key, in milliseconds since 1970."), Group::Generic, Keys::ONE, expire::pexpiretime)),
    on(&[GET], keyed(("pttl", 2, READ | ANY_OUTPUT | BY_TIME | NO_VALUE, "2.6.0", "key", "Returns the remaining TTL of a key, in milliseconds."), Group::Generic, Keys::ONE, expire::pttl)),
    walk(("randomkey", 1, READONLY | SLOW | ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "1.0.0", "", "Returns a random key."), Group::Generic, Route::AllNodes(Merge::RandomKey), (keys::randomkey_walk, keys::randomkey)).does(Action::RandomKey),
    on(&[TAKE, PUT], keyed(("rename", 3, WRITE, "1.0.0", "key newkey", "Renames a key."), Group::Generic, Keys::TWO, keys::rename)).across(Across::Rename { replaces: true }),
    on(&[TAKE, ADD], keyed(("renamenx", 3, WRITE | FAST, "1.0.0", "key newkey", "Renames a key if the new name is free."), Group::Generic, Keys::TWO, keys::renamenx)).across(Across::Rename { replaces: false }),
    on(&[PUT], keyed(("restore", -4, WRITE | DENYOOM | DANGEROUS, "2.6.0", "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]", "Sets a key to a value that DUMP has returned."), Group::Generic, Keys::ONE, dump::restore)),
    walk(("scan", -2, READONLY | SLOW | ANY_OUTPUT | BY_CURSOR | AGG_SPECIAL, "2.8.0", "cursor [MATCH pattern] [COUNT count] [TYPE type]", "Iterates over the keys in steps; returns every key that exists throughout."), Group::Generic, Route::Cursor, (keys::scan_walk, keys::scan)).does(Action::ScanSlots),
    on(&[GET, PUT], sorting(("sort", -2, WRITE | DENYOOM | DANGEROUS | SLOW | VALUE, "1.0.0", "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA] [STORE destination]", "Sorts the elements of a list, a set or a sorted set, and returns or stores them."), Keys::FIRST_AND_STORE)),
    on(&[GET], sorting(("sort_ro", -2, READONLY | DANGEROUS | SLOW | VALUE, "7.0.0", "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]", "Sorts the elements of a list, a set or a sorted set, and returns them."), Keys::FIRST)),
    on(&[LOOK], split(("touch", -2, READ | BY_KEY | AGG_SUM | NO_VALUE, "3.2.1", "key [key ...]", "Marks keys as used; returns how many of them exist."), Group::Generic, Keys::ALL, Merge::Sum, keys::touch)),
    on(&[GET], keyed(("ttl", 2, READ | ANY_OUTPUT | BY_TIME | NO_VALUE, "1.0.0", "key", "Returns the remaining TTL of a key, in seconds."), Group::Generic, Keys::ONE, expire::ttl)),
    on(&[LOOK], keyed(("type", 2, READ | NO_VALUE, "1.0.0", "key", "Returns the type of a value."), Group::Generic, Keys::ONE, keys::key_type)),
    on(&[REMOVE], split(("unlink", -2, WRITE | FAST | BY_KEY | AGG_SUM, "4.0.0", "key [key ...]", "Deletes keys; their memory is freed in the background."), Group::Generic, Keys::ALL, Merge::Sum, keys::del)).across(Across::Delete),
    local(("wait", 3, CONNECTION | BLOCKING | TO_SHARDS | AGG_MIN, "3.0.0", "numreplicas timeout", "Waits until a standby has the earlier writes of this connection. Returns 1 if so, otherwise 0."), Group::Generic, replicas::wait).run_by(Runner::Wait),
    local(("waitaof", 4, CONNECTION | BLOCKING | TO_SHARDS | AGG_MIN, "7.2.0", "numlocal numreplicas timeout", "Waits until the append-only files of primaries and standbys are synced, and returns how many are."), Group::Generic, replicas::wait).run_by(Runner::Wait),

    local(("auth", -2, SESSION | NO_AUTH | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "1.0.0", "[username] password", "Authenticates the connection."), Group::Connection, connection::auth),
    container(("client", -2, KEEPS_CACHING, "2.4.0", "subcommand", "Shows and controls client connections."), Group::Connection, introspect::help, &all_with(KEEPS_CACHING, [
        local(("caching", 3, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME, "6.0.0", "YES | NO", "Sets whether the keys of the next command are tracked."), Group::Connection, tracking::caching).does(Action::Caching),
        local(("getname", 2, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME, "2.6.9", "", "Returns the name of the connection."), Group::Connection, clients::getname),
        local(("getredir", 2, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME, "6.0.0", "", "Returns the id of the client that receives the invalidation messages."), Group::Connection, tracking::getredir),
        help(Group::Connection),
        local(("id", 2, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME, "5.0.0", "", "Returns the id of the connection."), Group::Connection, clients::id).in_outage(Outage::Works),
        local(("info", 2, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME | ANY_OUTPUT, "6.2.0", "", "Describes the connection."), Group::Connection, clients::info),
        of_clients(("kill", -3, ADMIN | CONNECTION | DANGEROUS | NO_SCRIPT | ANYTIME, "2.4.0", "ip:port | [CLUSTER] [ID client-id | TYPE <NORMAL | MASTER | REPLICA | PUBSUB> | USER username | ADDR ip:port | LADDR ip:port | SKIPME yes/no | MAXAGE seconds ...]", "Closes connections, on all servers."), Group::Connection, Merge::Sum, clients::kill),
        of_clients(("list", -2, ADMIN | CONNECTION | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.4.0", "[CLUSTER] [TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]] [USER username]", "Lists the connections of all servers; with CLUSTER, each with its server."), Group::Connection, Merge::Texts, clients::list),
        local(("no-evict", 3, ADMIN | CONNECTION | NO_SCRIPT | ANYTIME, "7.0.0", "ON | OFF", "Keeps the connection from being closed by maxmemory-clients."), Group::Connection, clients::no_evict),
        local(("no-touch", 3, CONNECTION | BRIEF | NO_SCRIPT | SHARED | ANYTIME, "7.2.0", "ON | OFF", "Keeps the commands of the connection from counting as uses of their keys."), Group::Connection, clients::no_touch),
        of_clients(("pause", -3, ADMIN | CONNECTION | DANGEROUS | NO_SCRIPT | ANYTIME, "3.0.0", "timeout [WRITE | ALL]", "Suspends the requests of all clients, or only writes, for a number of milliseconds."), Group::Connection, Merge::AllOk, clients::pause),
        local(("reply", 3, CONNECTION | BRIEF | UNMUTED | NO_SCRIPT | ANYTIME, "3.2.0", "ON | OFF | SKIP", "Turns the replies of the connection on or off."), Group::Connection, clients::reply),
        local(("setinfo", 4, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME | TO_NODES | ALL_OK, "7.2.0", "LIB-NAME libname | LIB-VER libver", "Names the client library."), Group::Connection, clients::setinfo).in_outage(Outage::Works),
        local(("setname", 3, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME | TO_NODES | ALL_OK, "2.6.9", "connection-name", "Names the connection."), Group::Connection, clients::setname).in_outage(Outage::Works),
        row(("tracking", -3, CONNECTION | NO_SCRIPT | ANYTIME, "6.0.0", "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]", "Enables invalidation messages for keys that the connection has read, or that have given prefixes."), Group::Connection, Keys::NONE, Route::Track, Lock::None, tracking::tracking),
        local(("trackinginfo", 2, CONNECTION | BRIEF | NO_SCRIPT | ANYTIME, "6.2.0", "", "Returns the tracking options of the connection."), Group::Connection, tracking::trackinginfo),
        of_clients(("unblock", -3, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME, "5.0.0", "client-id [TIMEOUT | ERROR]", "Unblocks a client that is blocked on a key."), Group::Connection, Merge::Sum, clients::unblock),
        of_clients(("unpause", 2, ADMIN | CONNECTION | DANGEROUS | NO_SCRIPT | ANYTIME, "6.2.0", "", "Ends what CLIENT PAUSE began."), Group::Connection, Merge::AllOk, clients::unpause),
    ])),
    local(("echo", 2, SESSION | ANYTIME | ANY_NODE, "1.0.0", "message", "Returns its argument."), Group::Connection, connection::echo),
    followed(local(("hello", -1, SESSION | NO_AUTH | BARRIER | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "6.0.0", "[protover [AUTH username password] [SETNAME clientname]]", "Chooses the protocol version; authenticates."), Group::Connection, connection::hello), connection::follow_hello),
    local(("ping", -1, SESSION | SUBSCRIBED | TO_SHARDS | ALL_OK | ANY_NODE, "1.0.0", "[message]", "Returns PONG, or its argument."), Group::Connection, connection::ping).does(Action::Ping).in_outage(Outage::WorksWithoutLeader),
    local(("quit", -1, SESSION | SUBSCRIBED | NO_AUTH | IMMEDIATE | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "1.0.0", "", "Closes the connection."), Group::Connection, connection::quit),
    local(("reset", 1, SESSION | SUBSCRIBED | NO_AUTH | IMMEDIATE | BARRIER | UNMUTED | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "6.2.0", "", "Resets the connection to its initial state."), Group::Connection, connection::reset),
    followed(local(("select", 2, SESSION | SHARED | ANYTIME | ANY_NODE, "1.0.0", "index", "Chooses a database: one of 16, unless `databases` gives more."), Group::Connection, connection::select), connection::follow_select).in_outage(Outage::Works),

    container(("acl", -2, 0, "6.0.0", "subcommand", "Manages users and their permissions."), Group::Server, introspect::help, &[
        local(("cat", -2, NO_SCRIPT | ANYTIME, "6.0.0", "[category]", "Lists the categories, or the commands of one."), Group::Server, users::cat),
        local(("deluser", -3, ADMIN | SECRET | TO_NODES | ALL_OK | NO_SCRIPT | ANYTIME, "6.0.0", "username [username ...]", "Deletes users, and closes their connections."), Group::Server, users::change).run_by(Runner::EditUsers),
        local(("dryrun", -4, ADMIN | SECRET | NO_SCRIPT | ANYTIME, "7.0.0", "username command [arg [arg ...]]", "Tells whether a user may send a request, without executing it."), Group::Server, |cx, args, reply| users::dryrun(cx, args, reply, &INDEX)),
        local(("genpass", -2, NO_SCRIPT | ANYTIME, "6.0.0", "[bits]", "Returns a random password."), Group::Server, users::genpass),
        local(("getuser", 3, ADMIN | SECRET | NO_SCRIPT | ANYTIME, "6.0.0", "username", "Returns the rules of a user."), Group::Server, users::getuser),
        help(Group::Server),
        local(("list", 2, ADMIN | NO_SCRIPT | ANYTIME, "6.0.0", "", "Returns the rules of all users."), Group::Server, users::list),
        local(("load", 2, ADMIN | NO_SCRIPT | ANYTIME, "6.0.0", "", "Replaces all users by those of the ACL file."), Group::Server, users::change).run_by(Runner::EditUsers),
        local(("log", -2, ADMIN | NO_SCRIPT | ANYTIME, "6.0.0", "[count | RESET]", "Lists the requests and logins that this server has refused lately."), Group::Server, users::log),
        local(("save", 2, ADMIN | TO_NODES | ALL_OK | NO_SCRIPT | ANYTIME, "6.0.0", "", "Writes the users to the ACL file."), Group::Server, users::save),
        local(("setuser", -3, ADMIN | SECRET | TO_NODES | ALL_OK | NO_SCRIPT | ANYTIME, "6.0.0", "username [rule [rule ...]]", "Creates a user, or changes its rules."), Group::Server, users::change).run_by(Runner::EditUsers),
        local(("users", 2, ADMIN | NO_SCRIPT | ANYTIME, "6.0.0", "", "Lists the names of the users."), Group::Server, users::names),
        local(("whoami", 2, NO_SCRIPT | ANYTIME, "6.0.0", "", "Returns the user of the connection."), Group::Server, connection::acl_whoami),
    ]),
    container(("command", -1, CONNECTION | ANYTIME | ANY_ORDER, "2.8.13", "[subcommand]", "Describes the commands."), Group::Server, introspect::command, &[
        local(("count", 2, CONNECTION | ANYTIME, "2.8.13", "", "Counts the commands."), Group::Server, introspect::count),
        local(("docs", -2, CONNECTION | ANYTIME | ANY_ORDER, "7.0.0", "[command-name [command-name ...]]", "Documents commands."), Group::Server, introspect::docs).in_outage(Outage::Works),
        local(("getkeys", -3, CONNECTION | ANYTIME, "2.8.13", "command [arg [arg ...]]", "Finds the keys in a request."), Group::Server, introspect::getkeys),
        local(("getkeysandflags", -3, CONNECTION | ANYTIME, "7.0.0", "command [arg [arg ...]]", "Finds the keys in a request and what is done with them."), Group::Server, introspect::getkeysandflags),
        local(("help", 2, CONNECTION | ANYTIME, "5.0.0", "", "Lists the subcommands."), Group::Server, introspect::help),
        local(("info", -2, CONNECTION | ANYTIME | ANY_ORDER, "2.8.13", "[command-name [command-name ...]]", "Describes commands."), Group::Server, introspect::info),
        local(("list", -2, CONNECTION | ANYTIME | ANY_ORDER, "7.0.0", "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]", "Lists the commands."), Group::Server, introspect::list),
    ]).in_outage(Outage::Works),
    container(("config", -2, 0, "2.0.0", "subcommand", "Reads and changes parameters."), Group::Server, introspect::help, &[
        row(("get", -3, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME, "2.0.0", "parameter [parameter ...]", "Returns parameters that match patterns."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::ConfigGet), Lock::None, config::get),
        help(Group::Server),
        row(("resetstat", 2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | TO_NODES | ALL_OK, "2.0.0", "", "Resets the statistics."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::AllOk), Lock::Each, config::resetstat),
        local(("rewrite", 2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | TO_NODES | ALL_OK, "2.8.0", "", "Writes the parameters and users that have changed to the configuration file."), Group::Server, config::rewrite),
        row(("set", -4, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | TO_NODES | ALL_OK, "2.0.0", "parameter value [parameter value ...]", "Changes parameters at run time."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::ConfigSet), Lock::None, metadata::config_set).run_by(Runner::EditSettings).in_outage(Outage::WorksWithoutKeys),
    ]),
    whole(("dbsize", 1, READ | TO_SHARDS | AGG_SUM, "1.0.0", "", "Counts the keys of the database."), Group::Server, Route::AllNodes(Merge::Sum), server::dbsize).does(Action::CountKeys),
    container(("debug", -2, ADMIN | DANGEROUS | LOOSE | PROTECTED | NO_SCRIPT | ANYTIME, "1.0.0", "subcommand", "Commands for tests."), Group::Server, introspect::help, &[
        whole(("compress", 2, ADMIN | PROTECTED | SLOW | NO_SCRIPT, "1.0.0", "", "Compresses all values at once with a new dictionary, even those that grow."), Group::Server, Route::AllNodes(Merge::AllOk), debug::compress),
        on(&[GET], keyed(("digest-value", -3, READONLY | ADMIN | PROTECTED | NO_SCRIPT, "5.0.0", "key [key ...]", "Returns a digest of each value, the same for equal values."), Group::Server, Keys::SUBCOMMAND_ALL, debug::digest_value)),
        local(("help", 2, PROTECTED, "5.0.0", "", "Lists the subcommands."), Group::Server, introspect::help),
        on(&[LOOK], keyed(("object", 3, READONLY | ADMIN | PROTECTED | NO_SCRIPT, "1.0.0", "key", "Describes how a value is stored."), Group::Server, Keys::SUBCOMMAND, debug::object)),
        row(("mirror", 3, ADMIN | PROTECTED | SLOW | NO_MULTI | NO_SCRIPT, "1.0.0", "steps", "Checks a copy of the store that was made by its journal, and begins another one unless steps is 0."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::Each, |cx, args, reply| mirror::mirror(&INDEX, cx, args, reply)),
        local(("move-clients", 2, ADMIN | PROTECTED | NO_SCRIPT, "1.0.0", "", "Moves every connection to another worker."), Group::Server, debug::move_clients),
        local(("protocol", 3, ADMIN | PROTECTED | NO_SCRIPT, "6.0.0", "STRING | INTEGER | DOUBLE | NULL | ARRAY | SET | MAP | ATTRIB | PUSH | VERBATIM | TRUE | FALSE", "Returns a value of the given type."), Group::Server, debug::protocol),
        local(("quicklist-packed-threshold", 3, ADMIN | PROTECTED | NO_SCRIPT, "7.0.0", "size", "Accepted without effect: lists have a layout of their own."), Group::Server, debug::accept),
        local(("reload", -2, ADMIN | PROTECTED | NO_SCRIPT, "2.6.0", "[NOSAVE] [NOFLUSH] [MERGE]", "Accepted without effect: snapshots are only loaded at the start."), Group::Server, debug::accept),
        whole(("set-active-expire", 3, ADMIN | PROTECTED | NO_SCRIPT, "2.6.0", "0 | 1", "Turns off the freeing of expired keys that nobody reads."), Group::Server, Route::AllNodes(Merge::AllOk), debug::set_active_expire),
        row(("set-disable-deny-scripts", 3, ADMIN | PROTECTED | NO_SCRIPT, "7.0.0", "0 | 1", "Lets scripts call commands that are refused otherwise."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::AllOk), Lock::None, debug::set_disable_deny_scripts),
        whole(("sleep", 3, ADMIN | PROTECTED | SLOW | NO_SCRIPT, "1.0.0", "seconds", "Blocks the server for a while."), Group::Server, Route::AllNodes(Merge::AllOk), debug::sleep),
    ]),
    whole(("flushall", -1, WRITE | DANGEROUS | SLOW | TO_SHARDS | ALL_OK, "1.0.0", "[ASYNC | SYNC]", "Deletes all keys."), Group::Server, Route::AllNodes(Merge::AllOk), server::flushall).run_by(Runner::Flush).does(Action::FlushAll),
    walk(("flushdb", -1, WRITE | DANGEROUS | SLOW | TO_SHARDS | ALL_OK, "1.0.0", "[ASYNC | SYNC]", "Deletes all keys of the database."), Group::Server, Route::AllNodes(Merge::AllOk), (server::flushdb_walk, server::flushdb)).run_by(Runner::Flush).does(Action::FlushDb),
    container(("hotkeys", -2, 0, "8.6.0", "subcommand", "Records which keys take the most time and bytes; through a coordinator on all nodes."), Group::Server, introspect::help, &[
        row(("get", 2, ADMIN | DANGEROUS | NO_SCRIPT | ANY_OUTPUT | BY_CURSOR | AGG_SPECIAL, "8.6.0", "", "Returns the totals and the hottest keys of the current or last recording."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, hotkeys::get).does(Action::HotKeys),
        help(Group::Server),
        row(("reset", 2, ADMIN | DANGEROUS | NO_SCRIPT | BY_CURSOR, "8.6.0", "", "Discards the last recording."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, hotkeys::reset),
        row(("start", -2, ADMIN | DANGEROUS | NO_SCRIPT | BY_CURSOR, "8.6.0", "METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio]", "Starts a recording."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, hotkeys::start),
        row(("stop", 2, ADMIN | DANGEROUS | NO_SCRIPT | BY_CURSOR, "8.6.0", "", "Ends the recording, and keeps its results."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, hotkeys::stop).does(Action::HotKeys),
    ]),
    row(("info", -1, DANGEROUS | ANYTIME | ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "1.0.0", "[section [section ...]]", "Returns statistics and state."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::Info), Lock::Each, server::info).in_outage(Outage::Works),
    container(("latency", -2, 0, "2.8.13", "subcommand", "Shows what took longer than `latency-monitor-threshold`; through a coordinator of all nodes, each event named event@node."), Group::Server, introspect::help, &[
        row(("doctor", 2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SPECIAL, "2.8.13", "", "Explains latency events and suggests remedies."), Group::Server, Keys::NONE, Route::AllNodes(Merge::Texts), Lock::None, latency::doctor),
        row(("graph", 3, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SPECIAL, "2.8.13", "event", "Draws the samples of an event (through a coordinator also of event@node)."), Group::Server, Keys::NONE, Route::AllNodes(Merge::LatencyGraph), Lock::None, latency::graph),
        help(Group::Server),
        local(("histogram", -2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SPECIAL, "7.0.0", "[command [command ...]]", "Returns latency histograms of commands, as the clients of all servers see them."), Group::Server, latency::histogram),
        row(("history", 3, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SPECIAL, "2.8.13", "event", "Returns the samples of an event (through a coordinator also of event@node)."), Group::Server, Keys::NONE, Route::AllNodes(Merge::LatencyHistory), Lock::None, latency::history),
        row(("latest", 2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SPECIAL, "2.8.13", "", "Returns the latest sample of each event, and the longest one."), Group::Server, Keys::NONE, Route::AllNodes(Merge::LatencyLatest), Lock::None, latency::latest),
        row(("reset", -2, ADMIN | DANGEROUS | NO_SCRIPT | ANYTIME | TO_NODES | AGG_SUM, "2.8.13", "[event [event ...]]", "Removes the samples of events, or all of them."), Group::Server, Keys::NONE, Route::AllNodes(Merge::LatencyReset), Lock::None, latency::reset),
    ]),
    container(("memory", -2, 0, "4.0.0", "subcommand", "Shows what memory is used for."), Group::Server, introspect::help, &[
        each(("doctor", 2, ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "4.0.0", "", "Diagnoses problems of memory."), Group::Server, Route::AllNodes(Merge::Texts), server::memory_doctor),
        help(Group::Server),
        row(("malloc-stats", 2, ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "4.0.0", "", "Returns the statistics of the allocator."), Group::Server, Keys::NONE, Route::AllNodes(Merge::Texts), Lock::None, server::memory_malloc_stats),
        row(("purge", 2, TO_SHARDS | ALL_OK, "4.0.0", "", "Makes the allocator return free memory to the system."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, server::memory_purge),
        each(("stats", 2, ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "4.0.0", "", "Returns what memory is used for."), Group::Server, Route::AllNodes(Merge::Fields), server::memory_stats),
        on(&[LOOK], keyed(("usage", -3, READONLY | NO_VALUE, "4.0.0", "key [SAMPLES count]", "Returns the bytes that a key takes."), Group::Server, Keys::SUBCOMMAND, server::memory_usage)).does(Action::ShowsLayout),
    ]),
    container(("module", -2, 0, "4.0.0", "subcommand", "Modules: none can be loaded."), Group::Server, introspect::help, &[
        help(Group::Server),
        local(("list", 2, ADMIN | NO_SCRIPT | ANY_ORDER, "4.0.0", "", "Lists the modules of Redis whose commands are built in."), Group::Server, server::module_list),
    ]),
    local(("sync", 1, ADMIN | READS_ALL | NO_ASYNC_LOADING | NO_MULTI | NO_SCRIPT, "1.0.0", "", "Sends all keys as an RDB file, for `redis-cli --rdb`. Refuses replicas."), Group::Server, export::refuse).run_by(Runner::Export),
    local(("psync", -3, ADMIN | READS_ALL | NO_ASYNC_LOADING | NO_MULTI | NO_SCRIPT, "2.8.0", "replicationid offset", "Refuses a replica, since changes are not sent."), Group::Server, export::refuse),
    local(("replconf", -1, ADMIN | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "3.0.0", "[option value [option value ...]]", "Sets options for SYNC."), Group::Server, export::replconf),
    of_clients(("monitor", -1, ADMIN | READS_ALL | NO_SCRIPT | ANYTIME, "1.0.0", "[CLUSTER]", "Streams the commands of the clients of all servers as they are executed."), Group::Server, Merge::Own, connection::monitor),
    local(("replicaof", 3, ADMIN | NO_ASYNC_LOADING | NO_SCRIPT | STALE, "5.0.0", "NO ONE", "Confirms that the server is a master. Following another server is refused."), Group::Server, replicas::replicaof),
    local(("slaveof", 3, ADMIN | NO_ASYNC_LOADING | NO_SCRIPT | STALE, "1.0.0", "NO ONE", "The old name of REPLICAOF."), Group::Server, replicas::replicaof),
    local(("role", 1, FAST | ACL_ADMIN | NO_SCRIPT | ANYTIME, "2.8.12", "", "Returns the replication role: a master with its standby, or a standby with its primary."), Group::Server, replicas::role).in_outage(Outage::Works),
    row(("save", 1, ADMIN | NO_ASYNC_LOADING | DANGEROUS | NO_MULTI | NO_SCRIPT, "1.0.0", "", "Saves a snapshot and waits for it, while other clients are served."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, saving::save).run_by(Runner::Save),
    row(("bgsave", -1, ADMIN | NO_ASYNC_LOADING | DANGEROUS | NO_SCRIPT, "1.0.0", "[SCHEDULE]", "Saves a snapshot in the background."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, saving::bgsave),
    row(("bgrewriteaof", 1, ADMIN | NO_ASYNC_LOADING | DANGEROUS | NO_SCRIPT, "1.0.0", "", "Rewrites the append-only file in the background."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, saving::bgrewriteaof),
    row(("lastsave", 1, FAST | ACL_ADMIN | DANGEROUS | ANYTIME | ANY_OUTPUT, "1.0.0", "", "Returns the Unix time of the latest snapshot, or else of the start."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, saving::lastsave),
    local(("shutdown", -1, ADMIN | NO_MULTI | DANGEROUS | BARRIER | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "1.0.0", "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]", "Stops the server after pending replies have been sent."), Group::Server, server::shutdown).in_outage(Outage::WorksWithoutKeys),
    container(("sentinel", -2, 0, "2.8.4", "subcommand", "Finds a coordinator that serves, for clients of Redis Sentinel."), Group::Server, introspect::help, &[
        // In an outage, this reply and those about masters send a client to the next coordinator. An error would not.
        local(("get-master-addr-by-name", 3, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.8.4", "name", "Returns the host and port of the master, or null if this coordinator does not serve."), Group::Server, sentinel::master_address).in_outage(Outage::Works),
        help(Group::Server),
        local(("master", 3, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.8.4", "name", "Describes the master; fails if this coordinator does not serve."), Group::Server, sentinel::master).in_outage(Outage::Works),
        local(("masters", 2, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.8.4", "", "Describes the master of each name in `sentinel-master-name`."), Group::Server, sentinel::masters).in_outage(Outage::Works),
        local(("myid", 2, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "6.2.0", "", "Returns the id of this coordinator."), Group::Server, sentinel::myid),
        local(("replicas", 3, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "5.0.0", "name", "Lists the replicas: none."), Group::Server, sentinel::replicas),
        local(("sentinels", 3, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.8.4", "name", "Lists the other coordinators that are up."), Group::Server, sentinel::sentinels),
        local(("slaves", 3, NO_SCRIPT | ANYTIME | ANY_OUTPUT, "2.8.0", "name", "The same as SENTINEL REPLICAS."), Group::Server, sentinel::replicas),
    ]),
    container(("slowlog", -2, 0, "2.2.12", "subcommand", "Shows commands that took longer than `slowlog-log-slower-than`; through a coordinator those of all nodes."), Group::Server, introspect::help, &[
        row(("get", -2, ADMIN | DANGEROUS | ANYTIME | ANY_OUTPUT | TO_NODES, "2.2.12", "[count]", "Returns the latest entries: id, time, microseconds, arguments, client, and its name (through a coordinator: name@node)."), Group::Server, Keys::NONE, Route::AllNodes(Merge::Slowlog), Lock::None, slowlog::get),
        help(Group::Server),
        row(("len", 2, ADMIN | DANGEROUS | ANYTIME | ANY_OUTPUT | TO_NODES | AGG_SUM, "2.2.12", "", "Counts the entries."), Group::Server, Keys::NONE, Route::AllNodes(Merge::SlowlogLen), Lock::None, slowlog::len),
        row(("reset", 2, ADMIN | DANGEROUS | ANYTIME | TO_NODES | ALL_OK, "2.2.12", "", "Removes all entries."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, slowlog::reset),
    ]),
    whole(("swapdb", 3, WRITE | FAST | DANGEROUS, "4.0.0", "index1 index2", "Exchanges the keys of two databases."), Group::Server, Route::AllNodes(Merge::AllOk), databases::swapdb).does(Action::SwapDbs),
    local(("time", 1, FAST | ANYTIME | ANY_OUTPUT | ANY_NODE, "2.6.0", "", "Returns the time, as seconds and microseconds."), Group::Server, server::time),

    subscription(("psubscribe", -2, LISTEN | PATTERNS | NO_SCRIPT | ANYTIME, "2.0.0", "pattern [pattern ...]", "Subscribes to the channels that match patterns."), Route::Subscribe, Topic::Pattern, pubsub::psubscribe),
    publishing(("publish", 3, PUBSUB | FAST | MAY_REPLICATE | ANYTIME, "2.0.0", "channel message", "Sends a message to the subscribers of a channel, and returns their number."), pubsub::publish, pubsub::publish_all),
    container(("pubsub", -2, 0, "2.8.0", "subcommand", "Shows what clients have subscribed to."), Group::Pubsub, introspect::help, &[
        of_channels(("channels", -2, PUBSUB | ANYTIME, "2.8.0", "[pattern]", "Lists the channels that have subscribers."), Merge::Distinct, pubsub::channels),
        help(Group::Pubsub),
        of_channel(("numpat", 2, PUBSUB | ANYTIME, "2.8.0", "", "Counts the patterns that have subscribers."), pubsub::numpat),
        of_channels(("numsub", -2, PUBSUB | ANYTIME, "2.8.0", "[channel [channel ...]]", "Counts the subscribers of channels."), Merge::Counts, pubsub::numsub),
        of_channels(("shardchannels", -2, PUBSUB | ANYTIME, "7.0.0", "[pattern]", "Lists the shard channels that have subscribers."), Merge::Concat, pubsub::shardchannels),
        of_channels(("shardnumsub", -2, PUBSUB | ANYTIME, "7.0.0", "[shardchannel [shardchannel ...]]", "Counts the subscribers of shard channels."), Merge::Counts, pubsub::shardnumsub),
    ]),
    subscription(("punsubscribe", -1, LISTEN | NO_SCRIPT | ANYTIME, "2.0.0", "[pattern [pattern ...]]", "Unsubscribes from the given patterns, or from all."), Route::Unsubscribe, Topic::Pattern, pubsub::punsubscribe),
    on(&[CHANNEL], publishing(("spublish", 3, PUBSUB | FAST | MAY_REPLICATE | ANYTIME, "7.0.0", "shardchannel message", "Sends a message to the subscribers of a shard channel, and returns their number."), pubsub::spublish, pubsub::spublish_all)),
    on(&[CHANNEL], subscription(("ssubscribe", -2, LISTEN | NO_SCRIPT | ANYTIME, "7.0.0", "shardchannel [shardchannel ...]", "Subscribes to shard channels."), Route::Subscribe, Topic::Shard, pubsub::ssubscribe)),
    subscription(("subscribe", -2, LISTEN | NO_SCRIPT | ANYTIME, "2.0.0", "channel [channel ...]", "Subscribes to channels."), Route::Subscribe, Topic::Channel, pubsub::subscribe),
    on(&[CHANNEL], subscription(("sunsubscribe", -1, LISTEN | NO_SCRIPT | ANYTIME, "7.0.0", "[shardchannel [shardchannel ...]]", "Unsubscribes from the given shard channels, or from all."), Route::Unsubscribe, Topic::Shard, pubsub::sunsubscribe)),
    subscription(("unsubscribe", -1, LISTEN | NO_SCRIPT | ANYTIME, "2.0.0", "[channel [channel ...]]", "Unsubscribes from the given channels, or from all."), Route::Unsubscribe, Topic::Channel, pubsub::unsubscribe),

    local(("discard", 1, FAST | IMMEDIATE | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "2.0.0", "", "Discards the queued commands."), Group::Transactions, transactions::discard).in_outage(Outage::Works),
    row(("exec", 1, IMMEDIATE | SKIP_SLOWLOG | NO_SCRIPT | ANYTIME, "1.2.0", "", "Executes the queued commands; atomic on each node."), Group::Transactions, Keys::NONE, Route::Transaction, Lock::Queue, transactions::exec),
    // If an outage refused MULTI and then ended, the commands behind MULTI would be executed one by one.
    local(("multi", 1, FAST | IMMEDIATE | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "1.2.0", "", "Queues the commands that follow."), Group::Transactions, transactions::multi).does(Action::Multi).in_outage(Outage::Works),
    local(("unwatch", 1, FAST | NO_SCRIPT | ALLOW_BUSY | ANYTIME | ANY_NODE, "2.2.0", "", "Forgets the watched keys."), Group::Transactions, transactions::unwatch),
    on(&[LOOK], row(("watch", -2, FAST | IMMEDIATE | NO_SCRIPT | ALLOW_BUSY | ANYTIME | NO_VALUE, "2.2.0", "key [key ...]", "Watches keys: the next EXEC executes nothing if one of them has changed."), Group::Transactions, Keys::ALL, Route::Watch, Lock::Keys, transactions::watch)),

    on(&[MODIFY], script("eval", MAY_REPLICATE, "2.6.0", "Runs a script in Lua.")),
    on(&[GET], script("eval_ro", READONLY, "7.0.0", "Runs a read-only Lua script.")),
    named(on(&[MODIFY], script("evalsha", MAY_REPLICATE, "2.6.0", "Runs a cached script, named by its SHA-1 digest.")), "EVAL"),
    named(on(&[GET], script("evalsha_ro", READONLY, "7.0.0", "Runs a cached read-only script.")), "EVAL_RO"),
    on(&[MODIFY], function("fcall", MAY_REPLICATE, "Calls a function of a library.")),
    on(&[GET], function("fcall_ro", READONLY, "Calls a read-only function of a library.")),
    container(("function", -2, 0, "7.0.0", "subcommand", "Manages the libraries of functions."), Group::Scripting, introspect::help, &[
        of_scripts(("delete", 3, WRITE | NO_SCRIPT | TO_SHARDS | ALL_OK, "7.0.0", "library-name", "Deletes a library."), Route::LocalAndNodes(Merge::Own), functions::delete),
        local(("dump", 2, NO_SCRIPT | READS_FUNCTIONS, "7.0.0", "", "Returns all libraries in the format of Redis's snapshots, for RESTORE."), Group::Scripting, functions::dump),
        of_scripts(("flush", -2, WRITE | NO_SCRIPT | TO_SHARDS | ALL_OK, "7.0.0", "[ASYNC | SYNC]", "Deletes all libraries."), Route::LocalAndNodes(Merge::Own), functions::flush),
        help(Group::Scripting),
        of_scripts(("kill", 2, NO_SCRIPT | ALLOW_BUSY | TO_SHARDS | ONE_OK, "7.0.0", "", "Ends the function that is running, unless it has written."), Route::AllNodes(Merge::AnyOk), functions::kill).in_outage(Outage::WorksWithoutKeys),
        local(("list", -2, NO_SCRIPT | ANY_ORDER | READS_FUNCTIONS, "7.0.0", "[LIBRARYNAME library-name-pattern] [WITHCODE]", "Lists the libraries and their functions."), Group::Scripting, functions::list),
        of_scripts(("load", -3, WRITE | DENYOOM | NO_SCRIPT | TO_SHARDS | ALL_OK, "7.0.0", "[REPLACE] function-code", "Adds a library, and returns its name."), Route::LocalAndNodes(Merge::Own), functions::load),
        of_scripts(("restore", -3, WRITE | DENYOOM | NO_SCRIPT | TO_SHARDS | ALL_OK, "7.0.0", "serialized-value [FLUSH | APPEND | REPLACE]", "Adds the libraries that DUMP has returned."), Route::LocalAndNodes(Merge::Own), functions::restore),
        of_scripts(("stats", 2, NO_SCRIPT | ALLOW_BUSY | ANY_OUTPUT | TO_SHARDS | AGG_SPECIAL, "7.0.0", "", "Returns which function is running, and how many there are."), Route::LocalAndNodes(Merge::Running), functions::stats),
    ]),
    container(("script", -2, 0, "2.6.0", "subcommand", "Manages the script cache."), Group::Scripting, introspect::help, &[
        local(("debug", 3, NO_SCRIPT | DEBUGS_SCRIPTS, "3.2.0", "YES | SYNC | NO", "Accepts NO. There is no debugger: YES and SYNC are refused, and so is the next script."), Group::Scripting, scripts::debug),
        of_scripts(("exists", -3, NO_SCRIPT | TO_SHARDS | AGG_AND, "2.6.0", "sha1 [sha1 ...]", "Returns whether each script is in the script cache."), Route::LocalAndNodes(Merge::Known), scripts::exists),
        of_scripts(("flush", -2, NO_SCRIPT | FORGETS_SCRIPTS | TO_NODES | ALL_OK, "2.6.0", "[ASYNC | SYNC]", "Forgets all scripts."), Route::LocalAndNodes(Merge::Own), scripts::flush),
        help(Group::Scripting),
        of_scripts(("kill", 2, NO_SCRIPT | ALLOW_BUSY | TO_SHARDS | ONE_OK, "2.6.0", "", "Ends the script that is running, unless it has written."), Route::AllNodes(Merge::AnyOk), scripts::kill).in_outage(Outage::WorksWithoutKeys),
        of_scripts(("load", 3, NO_SCRIPT | STALE | TO_NODES | ALL_OK, "2.6.0", "script", "Adds a script to the script cache, and returns its SHA-1 digest."), Route::LocalAndNodes(Merge::Own), scripts::load),
    ]),

    local(("asking", 1, SESSION, "3.0.0", "", "Accepted without effect on a cluster's nodes: slots move without ASK redirects."), Group::Cluster, cluster::accept),
    container(("cluster", -2, 0, "3.0.0", "subcommand", "Describes the cluster, for cluster-aware clients."), Group::Cluster, cluster::help, &[
        local(("count-failure-reports", 3, ADMIN | ANYTIME | ANY_OUTPUT, "3.0.0", "node-id", "Returns 0: nodes do not report failures of other nodes."), Group::Cluster, cluster::count_failure_reports),
        row(("countkeysinslot", 3, NO_MULTI | STALE, "3.0.0", "slot", "Counts the keys of a slot that this node has."), Group::Cluster, Keys::NONE, Route::AllNodes(Merge::Sum), Lock::Each, cluster::count_keys),
        row(("getkeysinslot", 4, NO_MULTI | STALE | ANY_OUTPUT, "3.0.0", "slot count", "Returns keys of a slot that this node has."), Group::Cluster, Keys::NONE, Route::AllNodes(Merge::Concat), Lock::Each, cluster::get_keys),
        local(("help", 2, ANYTIME, "5.0.0", "", "Lists the subcommands."), Group::Cluster, cluster::help),
        local(("info", 2, ANYTIME | ANY_OUTPUT, "3.0.0", "", "Returns the state of the cluster as this node sees it."), Group::Cluster, cluster::info).in_outage(Outage::Works),
        local(("keyslot", 3, ANYTIME, "3.0.0", "key", "Returns the slot of a key."), Group::Cluster, cluster::keyslot),
        local(("links", 2, ANYTIME | ANY_OUTPUT, "7.0.0", "", "Lists the connections to other members."), Group::Cluster, cluster::links),
        local(("myid", 2, ANYTIME, "3.0.0", "", "Returns the id of this node."), Group::Cluster, cluster::myid).in_outage(Outage::Works),
        local(("myshardid", 2, ANYTIME | ANY_OUTPUT, "7.2.0", "", "Returns the id of this node's shard, which a primary and its standby share."), Group::Cluster, cluster::myshardid),
        local(("nodes", 2, ANYTIME | ANY_OUTPUT, "3.0.0", "", "Lists the nodes and their slots, one line each."), Group::Cluster, cluster::nodes).in_outage(Outage::Works),
        local(("replicas", 3, ADMIN | ANYTIME | ANY_OUTPUT, "5.0.0", "node-id", "Describes the standby of a node."), Group::Cluster, cluster::replicas),
        local(("shards", 2, ANYTIME | ANY_OUTPUT, "7.0.0", "", "Lists the nodes and their slots."), Group::Cluster, cluster::shards).in_outage(Outage::Works),
        local(("slots", 2, ANYTIME | ANY_OUTPUT, "3.0.0", "", "Lists the ranges of slots and their nodes."), Group::Cluster, cluster::slots).in_outage(Outage::Works),
    ]),
    container(("larder", -2, ADMIN | OF_LARDER, "7.4.0", "subcommand", "Larder's own commands."), Group::Cluster, introspect::help, &all_with(OF_LARDER, [
        local(("alive", 5, ADMIN | NO_MULTI | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "coordinator heard patience-ms", "Extends the lease of a coordinator, which promises to wait for the replies to its requests until then; returns a clock reading."), Group::Cluster, larder::alive),
        on(&[MODIFY], keyed(("apply", -7, ADMIN | MAY_REPLICATE | VALUE | NO_MULTI | NO_SCRIPT, "7.4.0", "key token time command arg [arg ...]", "Executes a command of an import on this key, as of a time in Unix milliseconds."), Group::Generic, Keys::SUBCOMMAND, intake::apply)).run_by(Runner::Apply),
        on(&[MODIFY], as_user("Runs a script or function of a coordinator's client under the rules of its user.")),
        local(("audience", 5, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "<CHANNEL | PATTERN | SHARD> name clients", "Sets the number of clients for which a coordinator has subscribed to a channel or pattern; PUBLISH counts them."), Group::Cluster, pubsub::audience),
        local(("backlog", -3, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "id [offset]", "Has a node keep a coordinator's messages until that confirms their offset, or resumes them there after a failover."), Group::Cluster, pubsub::backlog),
        local(("await", -6, ADMIN | NO_MULTI | NO_SCRIPT | LOCKING, "7.4.0", "number db <list key | zset key | entry key id | group key name>", "Requests the message `+READY number` as soon as a key has something for a client that is blocked at a coordinator."), Group::Cluster, larder::await_key),
        local(("challenge", 6, ADMIN | SESSION | NO_AUTH | NO_MULTI | NO_SCRIPT, "7.4.0", "versions coordinator node nonce", "Starts the mutual authentication of a coordinator and a node by a shared secret, which is not sent."), Group::Cluster, larder::challenge),
        local(("closed", 3, ADMIN | NO_MULTI | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "coordinator", "Returns the generations of a coordinator's tracking links that the node has closed lately."), Group::Cluster, larder::closed),
        local(("cluster", 2, ADMIN | OPERATES | NO_SCRIPT, "7.4.0", "", "Returns the state of the cluster as this member knows it, as JSON."), Group::Cluster, larder::cluster).in_outage(Outage::Works),
        local(("copied", 2, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "", "Replies like FLUSHED, once the standby and the append-only files have the keys that this connection has copied."), Group::Cluster, import::copied),
        local(("digest", 3, ADMIN | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "latest", "Returns a checksum of the function libraries, the time of the latest change, and how often the scripts were flushed, for a coordinator that compares them with its own."), Group::Cluster, libraries::compare),
        on(&[GET], keyed(("dump", 4, ADMIN | READONLY | VALUE, "7.4.0", "key bytes", "Like DUMP, but refuses a value that takes more bytes of memory than this."), Group::Generic, Keys::SUBCOMMAND, dump::dump_limited)),
        local(("epoch", 3, ADMIN | FAST | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "epoch", "Announces the epoch of the slot table by which a coordinator routes the requests that follow."), Group::Cluster, larder::epoch),
        local(("export", -2, ADMIN | READS_ALL | NO_MULTI | NO_SCRIPT, "7.4.0", "[REFUSE | REDIS | VALKEY | DROP | BACKUP] [FEED [MOMENT]] [STREAMS <REFUSE | OLD | NEW>]", "Sends all keys as an RDB file, in parts and with the progress, for `larder export`; or as the file of `larder backup`. Then closes the connection."), Group::Cluster, export::refuse).run_by(Runner::Export),
        local(("failover", 3, ADMIN | OPERATES | NO_MULTI | NO_SCRIPT, "7.4.0", "node", "Asks a node, given by its address or an id prefix, to change roles with its standby. Returns the id of the standby."), Group::Cluster, failover::failover),
        local(("flushed", 2, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "", "Returns a bit set of the databases that were flushed or swapped after this connection copied keys to them."), Group::Cluster, import::flushed),
        local(("forgo", 4, ADMIN | NO_MULTI | NO_SCRIPT | LOCKING, "7.4.0", "number key", "Cancels an AWAIT."), Group::Cluster, larder::forgo_key),
        help(Group::Cluster),
        local(("fits", -4, ADMIN | NO_MULTI | NO_SCRIPT | LOCKING, "7.4.0", "parameter value [parameter value ...]", "Fails if the keys of this node would not fit under these settings. Coordinators send it before a CONFIG SET."), Group::Server, config::fits),
        local(("import", -4, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "first last [first last ...]", "Prepares this node to receive the keys of slots that it will own next; TRYAGAIN until it is ready."), Group::Cluster, import::begin),
        local(("imported", -5, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "epoch first last [first last ...]", "Reports that all keys of slots have been copied: those that the previous primary had when the table of this epoch took the slots from it."), Group::Cluster, import::end),
        local(("invalidate", -3, ADMIN | NO_MULTI | NO_SCRIPT | ALLOW_BUSY | ANYTIME, "7.4.0", "client-id [ALL | KEYS key [key ...]]", "Passes an invalidation to a client of this coordinator that a client of another one redirects to."), Group::Cluster, tracking::invalidate),
        local(("journal", -5, ADMIN | NO_MULTI | NO_SCRIPT | LOCKING, "7.4.0", "version shift records [COMPRESSED|NOEVICT]", "Applies keys and changes that another node copies here before this node owns their slots."), Group::Cluster, |cx, args, reply| import::journal(&INDEX, cx, args, reply)),
        row(("intake", -4, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "token <BEGIN lease-ms time | RENEW time | FLUSH | FLUSHED | END>", "Makes an importer the only writer of all nodes, and suspends eviction and expiry, while it renews its lease."), Group::Server, Keys::NONE, Route::AllNodes(Merge::Concat), Lock::None, intake::intake),
        local(("keys", 4, ADMIN | NO_MULTI | NO_SCRIPT | LOCKING, "7.4.0", "database copies", "Stores strings that another node copies here before this node owns their slots."), Group::Cluster, import::keys),
        row(("leave", -3, ADMIN | OPERATES | NO_MULTI | NO_SCRIPT, "7.4.0", "node [FORCE]", "Removes a node, given by its address or an id prefix: it hands its slots and keys over and stops. Refused if keys would be lost, unless FORCE is given."), Group::Cluster, Keys::NONE, Route::Leader, Lock::None, leaving::leave),
        local(("libraries", -2, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "[time name code [time name code ...]]", "Sends the function libraries that a coordinator knows, and returns those of the node. Libraries without code were removed."), Group::Scripting, libraries::exchange),
        local(("link", 5, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "coordinator link generation", "Assigns a coordinator's connection to a link. Older connections of the link are closed, and their unread requests are not executed."), Group::Cluster, larder::link),
        walk(("list", 4, ADMIN | READONLY | NO_MULTI | NO_SCRIPT | SLOW, "7.4.0", "id pattern", "Like KEYS, but lists the keys that the node had at the MOMENT with this id."), Group::Server, Route::AllNodes(Merge::Concat), (listing::list_walk, listing::refuse)),
        local(("lost", 3, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "keys", "Reports how many keys of slots are lost because this node had no memory for their copies."), Group::Cluster, import::lost),
        whole(("moment", 3, ADMIN | READONLY | NO_SCRIPT, "7.4.0", "id", "Has a node keep the names that its keys have now, for LIST. Coordinators send it for KEYS, while all slots are locked."), Group::Server, Route::AllNodes(Merge::Sum), listing::moment),
        // Without WRITE, the journal records the value instead of the last piece.
        on(&[PUT], keyed(("piece", -6, ADMIN | MAY_REPLICATE | NO_MULTI | NO_SCRIPT, "7.4.0", "key number bytes <MORE | PART | LAST deadline idle-seconds>", "Takes a piece of a large value during an import, and stores the value after the last one."), Group::Generic, Keys::SUBCOMMAND, intake::piece)).does(Action::PutPiece),
        on(&[GET], keyed(("check-json", -5, ADMIN | READONLY | NO_SCRIPT, "7.4.0", "key path value [key path value ...]", "Checks a node's share of a JSON.MSET across nodes, and changes nothing."), Group::Generic, SUBCOMMAND_TRIPLES, json::set::check_mset)),
        of_search(("search", -5, ADMIN | READONLY, "7.4.0", "question command index [argument [argument ...]]", "Returns a node's share of a search, for its coordinator."), Runner::SearchAtNode),
        on(&[GET], keyed(("compute", -5, ADMIN | READONLY | VALUE | NO_SCRIPT | ANY_OUTPUT, "7.4.0", "key command argument [argument ...]", "Executes a part of a command across nodes on a key that is too large to travel, and changes nothing."), Group::Generic, Keys::SUBCOMMAND, |cx, args, reply| parcel::compute(&INDEX, cx, args, reply))),
        on(&[GET], keyed(("fetch", -5, ADMIN | READONLY | VALUE | NO_SCRIPT, "7.4.0", "key bytes <KEY | RESIDENT | VALUE | TYPE | STRING | LEFT | RIGHT | FIELD field | MEMBER member>", "Returns what a coordinator needs of a key for a command across nodes, unless it takes more bytes than this."), Group::Generic, Keys::SUBCOMMAND, parcel::fetch)).does(Action::FetchValue),
        on(&[PUT], growing(keyed(("put", 4, ADMIN | WRITE | DENYOOM | NO_SCRIPT, "7.4.0", "key parcel", "Sets a key to a value that FETCH has returned, with its TTL."), Group::Generic, Keys::SUBCOMMAND, parcel::put), parcel::put_growth)).does(Action::PutValue),
        local(("protected", -3, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "epoch [SYNC | LOG | STANDBY-LOG]", "Counts the slots of that table which this node serves with a standby in sync, or with append-only files. Coordinators send it for WAIT and WAITAOF."), Group::Cluster, replicas::protected),
        local(("prove", 3, ADMIN | SESSION | NO_AUTH | NO_MULTI | NO_SCRIPT, "7.4.0", "proof", "Completes the mutual authentication: takes the coordinator's proof and returns the node's."), Group::Cluster, larder::prove),
        local(("purge", -3, ADMIN | OPERATES | WRITE | DANGEROUS | NO_MULTI | NO_SCRIPT, "7.4.0", "pattern [DRYRUN] [CURSOR cursor]", "Deletes the keys that match a pattern, on all nodes and without blocking them; returns their number."), Group::Server, purge::refuse).run_by(Runner::Purge),
        local(("rebalance", -2, ADMIN | OPERATES | NO_SCRIPT, "7.4.0", "[FORCE]", "Makes nodes retry at once to copy keys that could not be copied to the next primaries of their slots. With FORCE, slots move without keys that still cannot be copied."), Group::Cluster, larder::rebalance),
        walk(("renew", 3, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "database", "Removes the keys that this connection has copied to a database, before it copies them again."), Group::Cluster, Route::Local, (import::renew_walk, import::renew)),
        walk(("scan", -3, ADMIN | READONLY | NO_SCRIPT | WRAPS_REQUEST, "7.4.0", "cursor [MATCH pattern] [COUNT count] [TYPE type]", "Like SCAN, but in the order of slots, up to the first one that another node serves."), Group::Cluster, Route::Local, (keys::slot_scan_walk, keys::slot_scan)).does(Action::ScanSlots),
        local(("script", 3, ADMIN | NO_MULTI | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "sha1", "Returns the text of a script, and 1 if it was loaded by SCRIPT LOAD, for a coordinator that does not know it."), Group::Cluster, scripts::text),
        local(("settings", 2, ADMIN | DANGEROUS | OPERATES | NO_SCRIPT, "7.4.0", "", "Returns the parameters that the cluster stores for its members."), Group::Cluster, metadata::settings),
        local(("slots", 4, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "first last", "Sets the slots that a coordinator with a fixed list of nodes assigns to this node: its scripts may use no others here."), Group::Cluster, larder::slots),
        row(("stats", -2, ADMIN | OPERATES | NO_MULTI | NO_SCRIPT, "7.4.0", "[JSON | TEXT] [section [section ...]]", "Returns statistics of a server or cluster: traffic, hits, commands, prefixes, hot keys and more."), Group::Server, Keys::NONE, Route::LocalAndNodes(Merge::Report), Lock::None, larder::stats).in_outage(Outage::WorksUntilGranted),
        on(&[MODIFY], on_trial("Runs a script or function of a coordinator's client, and undoes it if it needs other nodes.")),
        local(("stream", -5, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "number version shift [reversed-number [first-number least-rounds most-rounds]]", "Turns the connection into the stream by which a primary keeps this standby in sync."), Group::Cluster, |_, _, _| Err(import::NO_MEMBER)).run_by(Runner::Replicate),
        local(("txn", -4, ADMIN | NO_MULTI | NO_SCRIPT, "7.4.0", "id verb [argument [argument ...]]", "Executes a step of a coordinator's transaction across nodes."), Group::Server, transactions::take_part).run_by(Runner::TxnStep),
        local(("stop", -2, ADMIN | OPERATES | DANGEROUS | NO_MULTI | NO_SCRIPT, "7.4.0", "[FORCE | STATUS]", "Makes all nodes save their keys, and all members stop. Called off if keys would be lost, unless FORCE is given. STATUS returns the progress as JSON."), Group::Cluster, stop::stop),
        local(("table", 3, ADMIN | NO_SCRIPT, "7.4.0", "hash", "Announces the hash of a coordinator's slot table; a node refuses a second, different one."), Group::Cluster, larder::table),
        local(("unlink", 4, ADMIN | NO_MULTI | NO_SCRIPT | ALLOW_BUSY, "7.4.0", "coordinator link", "Closes the connection of a coordinator's link. Its unread requests are not executed."), Group::Cluster, larder::unlink),
        local(("unset", -3, ADMIN | DANGEROUS | OPERATES | NO_MULTI | NO_SCRIPT, "7.4.0", "parameter [parameter ...]", "Removes parameters that the cluster stores: members return to the values with which they were started."), Group::Cluster, metadata::no_member).run_by(Runner::EditSettings),
        local(("upgrade", 2, ADMIN | DANGEROUS | OPERATES | NO_MULTI | NO_SCRIPT, "7.4.0", "", "Raises the feature level of the cluster to that of this release. Earlier releases are then refused."), Group::Cluster, metadata::no_member).run_by(Runner::EditSettings),
        row(("void", -3, ADMIN | NO_MULTI | NO_SCRIPT | SLOW, "7.4.0", "pattern [rules]", "Voids the leases of the keys that a purge could delete, even of missing ones."), Group::Server, Keys::NONE, Route::AllNodes(Merge::AllOk), Lock::None, purge::void),
        local(("voters", 4, ADMIN | OPERATES | NO_SCRIPT, "7.4.0", "<ADD | REMOVE | PROMOTE> coordinator", "Changes the coordinators that decide on the slot table, or their leader. ADD accepts two, separated by a comma, to make five voters."), Group::Cluster, voters::change),
    ])),
    local(("readonly", 1, SESSION | ANYTIME, "3.0.0", "", "Makes a standby pass the reads of this connection on to its primary."), Group::Cluster, cluster::set_readonly),
    local(("readwrite", 1, SESSION | ANYTIME, "3.0.0", "", "Undoes READONLY."), Group::Cluster, cluster::set_readonly),
];

/// The index of [`COMMANDS`].
pub(super) static INDEX: LazyLock<Index> = LazyLock::new(|| Index::new(COMMANDS));
