//! EVAL and its variants, and SCRIPT.

use super::caller::{ScriptHost, show_first};
use super::engines::with_scripts;
use super::notes::{note_script, note_script_flush};
use crate::command::index::Index;
use crate::command::pubsub::hand_back;
use crate::command::row::{Command, Context, Runs};
use crate::resp::{Args, ArgsBuf, Error, Reply, parse_int};
use crate::script::{Compiled, Engine, Flags, Invocation, Script, digest, parse_digest};
use crate::spec::flag;
use crate::state::{Role, Server, Session};
use std::sync::Arc;

pub(super) const NO_SCRIPT: Error = Error::new("NOSCRIPT No matching script. Please use EVAL.");
const NOT_DEBUGGED: Error = Error::new(
    "ERR the script was not run: SCRIPT DEBUG asked for a debugger, and there is none. Without --ldb or SCRIPT DEBUG \
     it runs, and its writes stay.",
);

/// Returns the script of a request that contains its text.
pub(super) fn script_of(
    server: &Server,
    engine: &mut Engine,
    text: &[u8],
    is_loaded: bool,
) -> Result<Arc<Script>, Error> {
    let digest = digest(text);
    match server.scripts.get(&digest, is_loaded) {
        Some(script) => {
            if is_loaded {
                note_script(server, &script, true);
            }
            Ok(script)
        }
        None => {
            let script = Arc::new(Script::new(digest, text)?);
            engine.compile(&script)?;
            server.scripts.add(&script, is_loaded);
            note_script(server, &script, is_loaded);
            Ok(script)
        }
    }
}

/// Returns the script that a request runs, if this server knows it. Stores the text of a request, so that a coordinator
/// can send it to other nodes later.
pub(crate) fn script_named(server: &Server, runs: Runs, args: Args<'_>) -> Option<Arc<Script>> {
    match runs {
        Runs::Digest(_) => server.scripts.get(&parse_digest(args.at(1))?, false),
        // If the text does not compile, the node reports the error.
        Runs::Text => {
            with_scripts(server, |engine| script_of(server, engine, args.at(1), false)).ok()
        }
        Runs::Function => None,
    }
}

/// Returns whether a server has the script with this digest.
#[inline]
pub(crate) fn knows_script(server: &Server, name: &[u8]) -> bool {
    with_scripts(server, |engine| compiled(server, engine, name, true)).is_ok()
}

/// Adds a script that another server knows; `is_loaded` says whether it was loaded explicitly there. Returns whether it
/// can be compiled here.
pub(crate) fn learn_script(server: &Server, text: &[u8], is_loaded: bool) -> bool {
    with_scripts(server, |engine| script_of(server, engine, text, is_loaded)).is_ok()
}

/// Returns whether a request may change data or publish. A script or function with the flag `no-writes` does not.
pub(crate) fn may_write(server: &Server, row: &Command, args: Args<'_>) -> bool {
    if row.flags & (flag::WRITE | flag::MAY_REPLICATE) == 0 {
        return false;
    }
    let flags = match row.run.runs {
        Some(Runs::Function) => {
            let function = server.scripts.libraries.find(args.at(1));
            function.map(|(library, position)| library.functions[position].flags)
        }
        Some(runs) => script_named(server, runs, args).map(|script| script.flags),
        None => None,
    };
    !flags.is_some_and(|flags| flags.has(Flags::NO_WRITES))
}

/// Returns the request with the script's text instead of its digest, for a node that may not know the script.
pub(crate) fn with_text(runs: Runs, args: Args<'_>, script: &Script) -> Option<ArgsBuf> {
    let Runs::Digest(name) = runs else { return None };
    let words: Vec<&[u8]> =
        [name.as_bytes(), &script.text].into_iter().chain(args.from(2)).collect();
    Some(ArgsBuf::build(&words))
}

/// Returns the script with this text or digest. It is compiled only if this worker has not done so yet.
#[inline]
fn compiled(
    server: &Server,
    engine: &mut Engine,
    name: &[u8],
    by_digest: bool,
) -> Result<Compiled, Error> {
    if !by_digest {
        let script = script_of(server, engine, name, false)?;
        return engine.compile(&script);
    }
    if let Some(script) = engine.known(name, &server.scripts) {
        return Ok(script);
    }
    let digest = parse_digest(name).ok_or(NO_SCRIPT)?;
    engine.compile(&*server.scripts.get(&digest, false).ok_or(NO_SCRIPT)?)
}

/// Runs the script whose text or digest is the first argument. It may call the commands of `index`.
pub(crate) fn eval(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    index: &'static Index,
) -> Result<(), Error> {
    let row = index.lookup(args)?.row;
    let by_digest = row.run.runs != Some(Runs::Text);
    show_first(cx, row, args);
    let keys = script_keys(args)?;
    let server = cx.server;
    with_scripts(server, |engine| {
        let script = compiled(server, engine, args.at(1), by_digest)?;
        let mut caller = ScriptHost::new(cx, index, (row, args, keys), None, script.flags)?;
        let call = Invocation { args, keys, proto: reply.proto };
        let start = reply.out.len();
        let result = engine.run(script, &call, &mut caller, reply);
        caller
            .end(result.is_err() && engine.was_counted())
            .inspect_err(|_| reply.out.truncate(start))?;
        if !cx.session.execution.in_exec {
            hand_back(cx.session, reply, start);
        }
        result
    })
}

/// Returns the number of keys of a request that runs a script.
///
/// # Errors
///
/// The request states no valid number.
pub(crate) fn script_keys(args: Args<'_>) -> Result<usize, Error> {
    check_keys(parse_int(args.at(2)).ok_or(Error::NOT_INTEGER)?, args)
}

/// Checks the number of keys that a request states.
pub(crate) fn check_keys(keys: i64, args: Args<'_>) -> Result<usize, Error> {
    if keys > args.len() as i64 - 3 {
        return Err(Error::new("ERR Number of keys can't be greater than number of args"));
    }
    usize::try_from(keys).map_err(|_| Error::new("ERR Number of keys can't be negative"))
}

/// SCRIPT LOAD.
pub(crate) fn load(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let script = with_scripts(cx.server, |engine| script_of(cx.server, engine, args.at(2), true))?;
    reply.bulk(script.name());
    Ok(())
}

/// SCRIPT EXISTS.
pub(crate) fn exists(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.array(args.len() - 2);
    for name in args.from(2) {
        let is_known = parse_digest(name).is_some_and(|digest| cx.server.scripts.contains(&digest));
        reply.int(is_known.into());
    }
    Ok(())
}

/// `LARDER SCRIPT sha1`: replies with the text of a script and whether it was loaded explicitly, or with null if this
/// server does not know it.
pub(crate) fn text(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let digest = parse_digest(args.at(2));
    match digest.and_then(|digest| cx.server.scripts.get(&digest, false)) {
        Some(script) => {
            reply.array(2);
            reply.bulk(&script.text);
            reply.int(cx.server.scripts.is_loaded(&script.digest).into());
        }
        None => reply.null(),
    }
    Ok(())
}

/// Returns whether SCRIPT FLUSH or FUNCTION FLUSH has valid arguments.
pub(super) fn is_flush(args: Args<'_>) -> bool {
    args.len() == 2 + usize::from(args.is(2, "SYNC") || args.is(2, "ASYNC"))
}

/// SCRIPT FLUSH.
pub(crate) fn flush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !is_flush(args) {
        return Err(Error::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    cx.server.scripts.flush();
    note_script_flush(cx.server);
    reply.ok();
    Ok(())
}

/// Completes an error that recommends SHUTDOWN. A client of a coordinator must send it to this node, as the coordinator
/// would stop itself.
pub(crate) fn with_node(error: Error, session: &Session) -> Error {
    if !session.is_coordinator() || !error.text().contains("SHUTDOWN NOSAVE") {
        return error;
    }
    let (text, node) = (error.text(), &session.client.laddr);
    Error::from(format!("{text} Send SHUTDOWN to the node, {node}, not to the coordinator."))
}

/// Kills the scripts, or the functions, that take too long at this member.
pub(super) fn kill_slow(cx: &Context<'_, '_>, is_function: bool) -> Result<(), Error> {
    cx.server.scripts.kill(is_function).map_err(|error| match cx.server.role {
        Role::Node => with_node(error, cx.session),
        Role::Coordinator => error,
    })
}

/// SCRIPT KILL.
pub(crate) fn kill(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    kill_slow(cx, false)?;
    reply.ok();
    Ok(())
}

/// SCRIPT DEBUG.
pub(crate) fn debug(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let wanted = wants_debugger(args).ok_or(Error::new("ERR Use SCRIPT DEBUG YES/SYNC/NO"))?;
    cx.session.execution.expects_debugger = wanted;
    if wanted {
        return Err(Error::new("ERR there is no debugger for scripts"));
    }
    reply.ok();
    Ok(())
}

/// Parses the argument of SCRIPT DEBUG.
fn wants_debugger(args: Args<'_>) -> Option<bool> {
    let wanted = args.is(2, "YES") || args.is(2, "SYNC");
    (wanted || args.is(2, "NO")).then_some(wanted)
}

/// Checks a request before it is executed or queued.
///
/// # Errors
///
/// It is the first script after SCRIPT DEBUG YES or SYNC. `redis-cli --ldb` ignores the reply to that, and tells its
/// user that the script's writes will be rolled back.
pub(crate) fn check_debugging(
    session: &mut Session,
    row: &Command,
    args: Args<'_>,
) -> Result<(), Error> {
    if row.has(flag::DEBUGS_SCRIPTS) {
        // In a transaction, its handler would be too late for the scripts that are queued next.
        session.execution.expects_debugger =
            wants_debugger(args).unwrap_or(session.execution.expects_debugger);
    } else if row.run.runs.is_some() && std::mem::take(&mut session.execution.expects_debugger) {
        return Err(NOT_DEBUGGED);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::state::Role;

    /// BullMQ sends 40 KB by EVAL on each of its connections.
    #[test]
    fn a_text_that_many_clients_send_is_compiled_once() {
        let server = Server::new(Role::Node, Config::default(), None, 1, crate::command::entries());
        let text = format!("local n = 0 {} return n", "n = n + 1 ".repeat(4_000));
        let name = digest(text.as_bytes()).map(|byte| format!("{byte:02x}")).concat();
        with_scripts(&server, |engine| {
            for _ in 0..1_000 {
                compiled(&server, engine, text.as_bytes(), false)?;
                compiled(&server, engine, name.as_bytes(), true)?;
            }
            assert_eq!(engine.compilations(), 1);
            compiled(&server, engine, b"return 1", false)?;
            assert_eq!(engine.compilations(), 2);
            Ok(())
        })
        .unwrap();
    }
}
