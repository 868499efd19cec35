//! FUNCTION, FCALL and FCALL_RO.

use super::caller::{ScriptHost, show_first};
use super::engines::{keep_known, with_functions};
use super::notes::note_libraries;
use super::scripts::{check_keys, is_flush, kill_slow};
use crate::command::index::Index;
use crate::command::pubsub::hand_back;
use crate::command::row::Context;
use crate::dump;
use crate::glob::Pattern;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::script::{Flags, Function, Invocation, Libraries, Library, Metadata, digest};
use crate::state::Server;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

const NOT_FOUND: Error = Error::new("ERR Function not found");

/// Calls a function, which may call the commands of `index`.
pub(crate) fn fcall(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    index: &'static Index,
) -> Result<(), Error> {
    let row = index.lookup(args)?.row;
    show_first(cx, row, args);
    let server = cx.server;
    let (library, position, keys) = find(&server.scripts.libraries, args)?;
    with_functions(server, |engine| {
        let Function { name, flags, .. } = &library.functions[position];
        let mut caller = ScriptHost::new(cx, index, (row, args, keys), Some(name), *flags)?;
        let call = Invocation { args, keys, proto: reply.proto };
        let start = reply.out.len();
        let result = engine.run_function((&library, position), &call, &mut caller, reply);
        caller
            .end(result.is_err() && engine.was_counted())
            .inspect_err(|_| reply.out.truncate(start))?;
        if !cx.session.execution.in_exec {
            hand_back(cx.session, reply, start);
        }
        result
    })
}

/// Returns the library of the function that a request calls, the index there, and the number of keys.
#[inline]
pub(super) fn find(
    libraries: &Libraries,
    args: Args<'_>,
) -> Result<(Arc<Library>, usize, usize), Error> {
    let (library, position) = libraries.find(args.at(1)).ok_or(NOT_FOUND)?;
    let keys = parse_int(args.at(2)).ok_or(Error::new("ERR Bad number of keys provided"))?;
    Ok((library, position, check_keys(keys, args)?))
}

/// Applies a subcommand of FUNCTION to a copy of the server's libraries. An invalid one changes nothing.
pub(super) fn rehearse(server: &Server, copy: &Libraries, args: Args<'_>) {
    match &args.at(1).to_ascii_uppercase()[..] {
        b"LOAD" => drop(load_into((server, copy), args)),
        b"RESTORE" => drop(restore_into((server, copy), args)),
        b"DELETE" => _ = copy.remove(args.at(2)),
        b"FLUSH" if is_flush(args) => copy.flush(),
        _ => {}
    }
    drop_unknown(server);
}

/// Drops the libraries that this worker has compiled, but the server does not have.
fn drop_unknown(server: &Server) {
    with_functions(server, |engine| {
        keep_known(engine, &server.scripts.libraries);
        Ok(())
    })
    .ok();
}

/// Loads a library, but does not add it to those of the server.
pub(crate) fn library(server: &Server, code: &[u8]) -> Result<Library, Error> {
    let Metadata { name, start } = Metadata::parse(code)?;
    let number = server.scripts.libraries.next_number();
    let functions = with_functions(server, |engine| engine.load(number, &code[start..]))?;
    let (code, stamp) = (Bytes::copy_from_slice(code), AtomicU64::default());
    Ok(Library { number, name, digest: digest(&code), code, functions, stamp })
}

/// Loads libraries and adds them, all or none: see [`Libraries::add`].
fn add<'a>(
    (server, libraries): (&Server, &Libraries),
    codes: impl IntoIterator<Item = &'a [u8]>,
    replaces: bool,
    flushes: bool,
) -> Result<(), Error> {
    let loaded: Result<Vec<_>, _> = codes.into_iter().map(|code| library(server, code)).collect();
    let added = loaded.and_then(|loaded| libraries.add(loaded, replaces, flushes));
    if added.is_err() {
        // Those that were loaded before the error would stay compiled.
        drop_unknown(server);
    }
    added.inspect(|()| note_libraries(server))
}

/// Checks that a subcommand has at most `most` arguments.
fn check_count(args: Args<'_>, most: usize) -> Result<(), Error> {
    if args.len() <= most {
        return Ok(());
    }
    let text = b"ERR unknown subcommand or wrong number of arguments for '";
    Err(Error::quoting(&[text, args.at(1), b"'. Try FUNCTION HELP."]))
}

/// Returns whether a cluster-aware client's change of a library has reached this node from another primary already.
fn has_spread(cx: &Context<'_, '_>, name: &str, code: Option<&[u8]>) -> bool {
    cx.server.member().is_some()
        && !cx.session.is_routed()
        && cx.server.scripts.libraries.take_followed(name, code)
}

/// Does the same for a library that is to be loaded, and returns its name.
fn spread_library(cx: &Context<'_, '_>, code: &[u8]) -> Option<String> {
    Metadata::parse(code).ok().map(|it| it.name).filter(|name| has_spread(cx, name, Some(code)))
}

/// FUNCTION LOAD.
pub(crate) fn load(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let server: &Server = cx.server;
    let loaded = load_into((server, &server.scripts.libraries), args);
    let name = loaded.or_else(|error| spread_library(cx, args.at(2)).ok_or(error))?;
    reply.bulk(name.as_bytes());
    Ok(())
}

/// Returns the name of the library.
fn load_into((server, libraries): (&Server, &Libraries), args: Args<'_>) -> Result<String, Error> {
    let last = args.len() - 1;
    for at in 2..last {
        if !args.is(at, "REPLACE") {
            return Err(Error::quoting(&[b"ERR Unknown option given: ", args.at(at)]));
        }
    }
    let code = args.at(last);
    let Metadata { name, .. } = Metadata::parse(code)?;
    if last == 2 && libraries.all().iter().any(|library| library.name == name) {
        return Err(Error::from(format!("ERR Library '{name}' already exists")));
    }
    add((server, libraries), [code], last > 2, false)?;
    Ok(name)
}

/// FUNCTION DELETE.
pub(crate) fn delete(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let name = String::from_utf8_lossy(args.at(2));
    if !cx.server.scripts.libraries.remove(args.at(2)) && !has_spread(cx, &name, None) {
        return Err(Error::new("ERR Library not found"));
    }
    note_libraries(cx.server);
    reply.ok();
    Ok(())
}

/// FUNCTION FLUSH.
pub(crate) fn flush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_count(args, 3)?;
    if !is_flush(args) {
        return Err(Error::new("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    cx.server.scripts.libraries.flush();
    note_libraries(cx.server);
    reply.ok();
    Ok(())
}

/// FUNCTION KILL.
pub(crate) fn kill(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    kill_slow(cx, true)?;
    reply.ok();
    Ok(())
}

/// FUNCTION LIST.
pub(crate) fn list(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut with_code, mut pattern, mut at) = (false, None, 2);
    while at < args.len() {
        if !with_code && args.is(at, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && args.is(at, "LIBRARYNAME") {
            at += 1;
            let given =
                args.get(at).ok_or(Error::new("ERR library name argument was not given"))?;
            pattern = Some(Pattern::new(&given.to_ascii_lowercase()));
        } else {
            return Err(Error::quoting(&[b"ERR Unknown argument ", args.at(at)]));
        }
        at += 1;
    }
    let all = cx.server.scripts.libraries.all();
    let is_wanted = |library: &Library| {
        let name = library.name.to_ascii_lowercase();
        pattern.as_ref().is_none_or(|pattern| pattern.matches(name.as_bytes()))
    };
    let wanted: Vec<_> = all.iter().filter(|library| is_wanted(library)).collect();
    reply.array(wanted.len());
    for library in wanted {
        reply.map(3 + usize::from(with_code));
        reply.bulk(b"library_name");
        reply.bulk(library.name.as_bytes());
        reply.bulk(b"engine");
        reply.bulk(b"LUA");
        reply.bulk(b"functions");
        reply.array(library.functions.len());
        for function in &library.functions {
            describe(function, reply);
        }
        if with_code {
            reply.bulk(b"library_code");
            reply.bulk(&library.code);
        }
    }
    Ok(())
}

fn describe(function: &Function, reply: &mut Reply<'_>) {
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(function.name.as_bytes());
    reply.bulk(b"description");
    match &function.description {
        Some(description) => reply.bulk(description),
        None => reply.null(),
    }
    reply.bulk(b"flags");
    let named = Flags::NAMED.iter().filter(|(_, flag)| function.flags.has(*flag));
    reply.names(named.map(|(name, _)| *name).collect::<Vec<_>>().into_iter());
}

/// FUNCTION STATS.
pub(crate) fn stats(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let slow = cx.server.scripts.pool.slow().into_iter().next();
    let running = slow.as_deref().unwrap_or(&cx.server.scripts.running).function()?;
    reply.map(2);
    reply.bulk(b"running_script");
    match running {
        None => reply.null(),
        Some(running) => {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(running.name.as_bytes());
            reply.bulk(b"command");
            reply.array(running.command.len());
            running.command.iter().for_each(|arg| reply.bulk(arg));
            reply.bulk(b"duration_ms");
            reply.int(running.begun.map_or(0, |begun| begun.elapsed().as_millis() as i64));
        }
    }
    let all = cx.server.scripts.libraries.all();
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.int(all.len() as i64);
    reply.bulk(b"functions_count");
    reply.int(all.iter().map(|library| library.functions.len()).sum::<usize>() as i64);
    Ok(())
}

/// FUNCTION DUMP.
pub(crate) fn dump(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let all = cx.server.scripts.libraries.all();
    reply.bulk(&dump::encode_libraries(all.iter().map(|library| &library.code[..])));
    Ok(())
}

/// FUNCTION RESTORE.
pub(crate) fn restore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let server: &Server = cx.server;
    if let Err(error) = restore_into((server, &server.scripts.libraries), args) {
        // Libraries that are restored together also spread together.
        let codes = dump::decode_libraries(args.at(2)).unwrap_or_default();
        let appends = args.len() == 3 || args.len() == 4 && args.is(3, "APPEND");
        if !appends || codes.is_empty() || !codes.iter().all(|it| spread_library(cx, it).is_some())
        {
            return Err(error);
        }
    }
    reply.ok();
    Ok(())
}

fn restore_into(target: (&Server, &Libraries), args: Args<'_>) -> Result<(), Error> {
    check_count(args, 4)?;
    let given = |policy: &str| args.is(3, policy);
    if args.len() > 3 && !["APPEND", "REPLACE", "FLUSH"].into_iter().any(given) {
        let text =
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
        return Err(Error::new(text));
    }
    let codes = dump::decode_libraries(args.at(2)).map_err(|error| match error {
        dump::Unreadable::Footer => Error::new("ERR DUMP payload version or checksum are wrong"),
        _ => Error::new("ERR failed loading the given functions payload"),
    })?;
    add(target, codes.iter().map(|code| &code[..]), given("REPLACE"), given("FLUSH"))
}
