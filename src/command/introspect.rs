//! COMMAND, and HELP of container commands.

use super::arguments;
use super::options::check_reply;
use super::row::Context;
use crate::acl::categories;
use crate::glob::Pattern;
use crate::resp::{Args, Error, Reply};
use crate::spec::{Entry, KeyRange, Lock, Spec, flag, tip};

/// All commands and subcommands, as clients see them.
type Entries = &'static [Entry];

/// Returns the top-level commands.
fn top_level(entries: Entries) -> impl Iterator<Item = &'static Entry> {
    let mut rest = entries.iter();
    std::iter::from_fn(move || {
        let entry = rest.next()?;
        rest = rest.as_slice().get(entry.subcommands..)?.iter();
        Some(entry)
    })
}

/// Returns a command or a subcommand by its full name, `config|get`, in any case.
fn find_full(entries: Entries, name: &[u8]) -> Option<&'static Entry> {
    entries.iter().find(|entry| entry.full_name.as_bytes().eq_ignore_ascii_case(name))
}

/// Returns the subcommands of a container.
fn subcommands(entries: Entries, entry: &Entry) -> Entries {
    let first = usize::from(entry.id) + 1;
    entries.get(first..first + entry.subcommands).unwrap_or_default()
}

/// Returns the names of a row's flags in COMMAND INFO.
fn flag_names(row: &Spec) -> Vec<&'static str> {
    let named = [
        (flag::WRITE, "write"),
        (flag::READONLY, "readonly"),
        (flag::DENYOOM, "denyoom"),
        (flag::EXTENSION, "module"),
        (flag::SEARCH, "module"),
        (flag::ADMIN, "admin"),
        (flag::PUBSUB, "pubsub"),
        (flag::NO_SCRIPT, "noscript"),
        (flag::BLOCKING, "blocking"),
        (flag::LOADING, "loading"),
        (flag::STALE, "stale"),
        (flag::SKIP_MONITOR, "skip_monitor"),
        (flag::SKIP_SLOWLOG, "skip_slowlog"),
        (flag::FAST, "fast"),
        (flag::NO_AUTH, "no_auth"),
        (flag::OPTIONAL_KEYS, "no_mandatory_keys"),
        (flag::NO_ASYNC_LOADING, "no_async_loading"),
        (flag::NO_MULTI, "no_multi"),
        (flag::ALLOW_BUSY, "allow_busy"),
    ];
    // SORT_RO also reads keys that depend on the elements, so it locks all shards.
    let are_declared = row.lock == Lock::All && !row.keys.is_none();
    let movable = (are_declared || row.keys.are_movable()).then_some("movablekeys");
    named.iter().filter(|(bit, _)| row.has(*bit)).map(|(_, name)| *name).chain(movable).collect()
}

fn describe(entries: Entries, entry: &Entry, reply: &mut Reply<'_>) {
    let row = entry.spec;
    reply.array(10);
    reply.bulk(entry.full_name.as_bytes());
    reply.int(i64::from(row.arity));
    reply.names(flag_names(row).into_iter());
    let (first, last, step) = row.routing_keys().legacy();
    reply.int(i64::from(first));
    reply.int(i64::from(last));
    reply.int(i64::from(step));
    let categories: Vec<String> = categories(entry).iter().map(|name| format!("@{name}")).collect();
    reply.names(categories.iter().map(String::as_str));
    let tips = tip::names(row.flags);
    reply.set(tips.len());
    for tip in tips {
        reply.bulk(tip.as_bytes());
    }
    key_specs(row, reply);
    reply.array(entry.subcommands);
    for subcommand in subcommands(entries, entry) {
        describe(entries, subcommand, reply);
    }
}

fn key_specs(row: &Spec, reply: &mut Reply<'_>) {
    reply.set(row.touches.len());
    for (range, touch) in row.routing_keys().ranges.iter().zip(row.touches) {
        reply.map(3);
        reply.bulk(b"flags");
        reply.names(touch.flags.iter().copied());
        reply.bulk(b"begin_search");
        match *range {
            KeyRange::At { first, .. } => search(reply, "index", None, &[("index", first)]),
            KeyRange::Counted(at) => search(reply, "index", None, &[("index", at)]),
            KeyRange::Option(word, from) | KeyRange::Half(word, from) => {
                search(reply, "keyword", Some(("keyword", word)), &[("startfrom", from)]);
            }
        }
        reply.bulk(b"find_keys");
        let (last, step, limit) = match *range {
            KeyRange::Counted(_) => {
                let step = row.keys.counted_step as i8;
                let fields = [("keynumidx", 0), ("firstkey", 1), ("keystep", step)];
                search(reply, "keynum", None, &fields);
                continue;
            }
            // Relative to the first key, as in Redis.
            KeyRange::At { first, last, step } => {
                (if last < 0 { last } else { last - first }, step, 0)
            }
            KeyRange::Option(..) => (0, 1, 0),
            KeyRange::Half(..) => (-1, 1, 2),
        };
        search(reply, "range", None, &[("lastkey", last), ("keystep", step), ("limit", limit)]);
    }
}

/// Writes one of the two steps by which clients find keys: its type and its parameters.
fn search(reply: &mut Reply<'_>, kind: &str, word: Option<(&str, &str)>, numbers: &[(&str, i8)]) {
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
    reply.map(usize::from(word.is_some()) + numbers.len());
    if let Some((name, word)) = word {
        reply.bulk(name.as_bytes());
        reply.bulk(word.as_bytes());
    }
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.int(i64::from(*number));
    }
}

pub(super) fn command(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let entries = cx.server.commands;
    reply.array(top_level(entries).count());
    for entry in top_level(entries) {
        describe(entries, entry, reply);
    }
    Ok(())
}

pub(super) fn count(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(top_level(cx.server.commands).count() as i64);
    Ok(())
}

pub(super) fn info(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() == 2 {
        return command(cx, args, reply);
    }
    let (entries, start) = (cx.server.commands, reply.out.len());
    reply.array(args.len() - 2);
    for name in args.from(2) {
        check_reply(reply, start)?;
        match find_full(entries, name) {
            Some(entry) => describe(entries, entry, reply),
            None => reply.null(),
        }
    }
    Ok(())
}

pub(super) fn docs(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let entries = cx.server.commands;
    let found: Vec<&Entry> = if args.len() == 2 {
        top_level(entries).collect()
    } else {
        args.from(2).filter_map(|name| find_full(entries, name)).collect()
    };
    let start = reply.out.len();
    reply.map(found.len());
    for entry in found {
        check_reply(reply, start)?;
        document(entries, entry, reply);
    }
    Ok(())
}

fn document(entries: Entries, entry: &Entry, reply: &mut Reply<'_>) {
    let row = entry.spec;
    reply.bulk(entry.full_name.as_bytes());
    reply.map(4 + usize::from(entry.subcommands > 0));
    let fields = [
        ("summary", row.summary),
        ("since", row.since),
        ("group", row.group_name(entry.full_name)),
    ];
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    // Redis leaves out an empty list, for which redis-cli 7.4 prints `(null)`.
    reply.bulk(b"arguments");
    arguments::write(row.syntax, reply);
    if entry.subcommands > 0 {
        reply.bulk(b"subcommands");
        reply.map(entry.subcommands);
        for subcommand in subcommands(entries, entry) {
            document(entries, subcommand, reply);
        }
    }
}

pub(super) fn list(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let by = args.get(4);
    let keep: Box<dyn Fn(&Entry) -> bool> = match (args.len(), by) {
        (2, _) => Box::new(|_| true),
        (5, Some(_)) if !args.is(2, "FILTERBY") => return Err(Error::SYNTAX),
        (5, Some(_)) if args.is(3, "MODULE") => {
            Box::new(|entry| entry.module().is_some_and(|it| args.is(4, it)))
        }
        (5, Some(category)) if args.is(3, "ACLCAT") => Box::new(move |entry: &Entry| {
            let mut names = categories(entry).into_iter();
            names.any(|name| name.as_bytes().eq_ignore_ascii_case(category))
        }),
        (5, Some(pattern)) if args.is(3, "PATTERN") => {
            let pattern = Pattern::new(&pattern.to_ascii_lowercase());
            Box::new(move |entry| pattern.matches(entry.full_name.as_bytes()))
        }
        _ => return Err(Error::SYNTAX),
    };
    let listed: Vec<&Entry> = cx.server.commands.iter().filter(|entry| keep(entry)).collect();
    reply.array(listed.len());
    for entry in listed {
        reply.bulk(entry.full_name.as_bytes());
    }
    Ok(())
}

/// Returns the keys of the request that COMMAND GETKEYS contains from argument 2 on: the index of each among all
/// arguments, and how it is accessed.
fn inner(entries: Entries, args: Args<'_>) -> Result<Vec<(usize, &'static [&'static str])>, Error> {
    let is_named = |entry: &&Entry| entry.spec.name.as_bytes().eq_ignore_ascii_case(args.at(2));
    let unknown = || Error::new("ERR Invalid command specified");
    let found = top_level(entries).find(is_named).ok_or_else(unknown)?;
    let found = match args.get(3) {
        Some(sub) if found.subcommands > 0 => {
            let name = [args.at(2), b"|", sub].concat();
            find_full(entries, &name).ok_or_else(unknown)?
        }
        _ => found,
    };
    let (spec, count) = (found.spec, args.len() - 2);
    if spec.keys.is_none() {
        return Err(Error::new("ERR The command has no key arguments"));
    }
    if !spec.accepts(count) {
        return Err(Error::new("ERR Invalid number of arguments specified for command"));
    }
    let request = args.inner(2);
    let positions = |range: &KeyRange| spec.keys.positions_in(*range, request);
    let touched = spec.keys.ranges.iter().zip(spec.touches);
    let keys: Vec<_> = touched
        .flat_map(|(range, touch)| {
            positions(range).map(move |at| (at + 2, touch.flags_of(spec, request)))
        })
        .collect();
    let is_missing = |range: &KeyRange| {
        matches!(range, KeyRange::Counted(_)) && positions(range).next().is_none()
    };
    let are_missing = keys.is_empty() || spec.keys.ranges.iter().any(is_missing);
    if are_missing && !spec.has(flag::OPTIONAL_KEYS) {
        return Err(Error::new("ERR Invalid arguments specified for command"));
    }
    Ok(keys)
}

pub(super) fn getkeys(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let keys = inner(cx.server.commands, args)?;
    reply.array(keys.len());
    for (at, _) in keys {
        reply.bulk(args.at(at));
    }
    Ok(())
}

pub(super) fn getkeysandflags(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let keys = inner(cx.server.commands, args)?;
    reply.array(keys.len());
    for (at, flags) in keys {
        reply.array(2);
        reply.bulk(args.at(at));
        reply.names(flags.iter().copied());
    }
    Ok(())
}

/// Puts the placeholders of a syntax in brackets, as HELP shows them: `<key>`.
fn bracketed(syntax: &str) -> String {
    let mut out = String::new();
    for piece in syntax.split_inclusive([' ', '[', ']']) {
        let word = piece.trim_end_matches([' ', '[', ']']);
        let stands_for = word.starts_with(|c: char| c.is_ascii_lowercase());
        let (open, close) = if stands_for { ("<", ">") } else { ("", "") };
        out += &format!("{open}{word}{close}{}", &piece[word.len()..]);
    }
    out
}

/// `CONTAINER HELP`.
pub(super) fn help(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let entries = cx.server.commands;
    let is_named = |entry: &&Entry| entry.spec.name.as_bytes().eq_ignore_ascii_case(args.at(0));
    let Some(found) = top_level(entries).find(is_named).filter(|_| args.len() > 1) else {
        return Err(Error::arity(&String::from_utf8_lossy(args.at(0)).to_lowercase()));
    };
    let upper = found.spec.name.to_uppercase();
    let mut lines =
        vec![format!("{upper} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")];
    for Entry { spec: row, .. } in subcommands(entries, found) {
        let syntax = bracketed(row.syntax);
        lines.push(format!("{} {syntax}", row.name.to_uppercase()).trim_end().to_owned());
        lines.push(format!("    {}", row.summary));
    }
    reply.array(lines.len());
    for line in lines {
        reply.simple(&line);
    }
    Ok(())
}
