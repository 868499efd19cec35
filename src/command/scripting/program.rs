//! Finds the script or function of a request, so that another thread can run it.

use super::engines::{keep_known, with_functions, with_scripts};
use super::functions;
use super::scripts::{NO_SCRIPT, is_flush, script_keys, script_of};
use crate::command::index::Found;
use crate::command::row::Runs;
use crate::resp::{Args, Error, Reply};
use crate::script::{
    Digest, Flags, Host, Invocation, Libraries, Library, Script, digest, parse_digest,
};
use crate::spec::{Group, flag};
use crate::state::Server;
use std::collections::HashMap;
use std::sync::Arc;

/// What a request runs.
#[derive(Clone)]
pub(crate) enum Program {
    Script(Arc<Script>),
    /// With its index in the library.
    Function(Arc<Library>, usize),
}

impl Program {
    pub(crate) fn flags(&self) -> Flags {
        match self {
            Program::Script(script) => script.flags,
            Program::Function(library, at) => library.functions[*at].flags,
        }
    }

    pub(crate) fn script(&self) -> Option<&Arc<Script>> {
        let Program::Script(script) = self else { return None };
        Some(script)
    }

    /// Returns its name, if it is a function.
    pub(crate) fn function(&self) -> Option<&str> {
        let Program::Function(library, at) = self else { return None };
        Some(&library.functions[*at].name)
    }

    /// Runs it in a Lua state of this thread.
    pub(crate) fn run(
        &self,
        server: &Server,
        call: &Invocation<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        match self {
            Program::Script(script) => with_scripts(server, |engine| {
                let compiled = engine.compile(script)?;
                engine.run(compiled, call, host, reply)
            }),
            Program::Function(library, at) => with_functions(server, |engine| {
                let result = engine.run_function((&**library, *at), call, host, reply);
                let libraries = &server.scripts.libraries;
                if !libraries.all().iter().any(|known| Arc::ptr_eq(known, library)) {
                    keep_known(engine, libraries);
                }
                result
            }),
        }
    }
}

/// The scripts and functions that a transaction sees. The server's own change only after the commit.
#[derive(Default)]
pub(crate) struct Catalog<'a> {
    is_flushed: bool,
    texts: HashMap<Digest, &'a [u8]>,
    /// A copy of the server's libraries, and the requests that have yet to change it.
    libraries: Option<Libraries>,
    edits: Vec<Args<'a>>,
}

impl<'a> Catalog<'a> {
    /// Takes note of a command of the transaction.
    pub(crate) fn follow(&mut self, found: Found, args: Args<'a>) {
        if found.row.group != Group::Scripting {
            return;
        }
        let text = match found.full_name {
            "script|load" => args.get(2),
            _ => args.get(1).filter(|_| self.is_flushed && found.row.run.runs == Some(Runs::Text)),
        };
        self.texts.extend(text.map(|text| (digest(text), text)));
        if found.row.has(flag::FORGETS_SCRIPTS) && is_flush(args) {
            self.is_flushed = true;
            self.texts.clear();
        } else if found.row.has(flag::WRITE) && found.row.run.runs.is_none() {
            self.edits.push(args);
        }
    }

    /// Returns what a request runs, and the number of its keys.
    pub(crate) fn find(
        &mut self,
        server: &Server,
        (found, args): (Found, Args<'_>),
    ) -> Result<(Program, usize), Error> {
        if found.row.run.runs == Some(Runs::Function) {
            let own = &server.scripts.libraries;
            for edit in self.edits.drain(..) {
                functions::rehearse(server, self.libraries.get_or_insert_with(|| own.copy()), edit);
            }
            let (library, at, keys) =
                functions::find(self.libraries.as_ref().unwrap_or(own), args)?;
            return Ok((Program::Function(library, at), keys));
        }
        let keys = script_keys(args)?;
        let compile =
            |text: &[u8]| with_scripts(server, |engine| script_of(server, engine, text, false));
        if found.row.run.runs == Some(Runs::Text) {
            return Ok((Program::Script(compile(args.at(1))?), keys));
        }
        let script = parse_digest(args.at(1)).and_then(|digest| match self.texts.get(&digest) {
            Some(&text) => compile(text).ok(),
            None => server.scripts.get(&digest, false).filter(|_| !self.is_flushed),
        });
        Ok((Program::Script(script.ok_or(NO_SCRIPT)?), keys))
    }
}
