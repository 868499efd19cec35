//! A Lua state with its compiled scripts. Each worker has its own.

use super::convert::push_error;
use super::digest::{self, ByName};
use super::driver::{conclude, drive};
use super::guard::{protect, push_handler};
use super::header::Flags;
use super::known::{LastUse, Script, Scripts};
use super::library::{Function, Library};
use super::libs;
use super::loading;
use super::random::Random;
use super::registered;
use super::run::{Host, Name, Run, Scratch, current, with_run};
use super::stack::{Ended, GLOBALS, Kind, Stack};
use crate::resp::{Args, Error, Proto, Reply};
use mlua::{Lua, LuaOptions, StdLib};
use std::collections::HashMap;
use std::ffi::c_int;
use std::sync::Arc;

/// Maximum number of compiled scripts.
const COMPILED_MAX: usize = 1_000;
/// Minimum garbage for a collection between two scripts, which avoids a long pause later. A short script leaves 60 to
/// 250 bytes, but a collection visits the whole state, at least 50 KB.
const GARBAGE_MIN: usize = 64 * 1024;
/// Keys and arguments that take more memory are freed right after their script: the next one may not run for long.
const ARGS_KEPT: usize = 1 << 20;
/// About how much memory Lua needs for an argument, in addition to its bytes.
const ARG_BYTES: usize = 48;
/// Lua instructions between two checks whether to kill a script.
const INSTRUCTIONS: i32 = 10_000;
/// The stack index of the function that handles the errors of scripts.
const HANDLER: i32 = 1;
/// The name of scripts in the locations of errors.
const NAME: &[u8] = b"@user_script";

/// A request that runs a script.
pub(crate) struct Invocation<'a> {
    /// Its arguments.
    pub(crate) args: Args<'a>,
    /// Number of keys, which begin at the fourth argument.
    pub(crate) keys: usize,
    /// The protocol version of the client.
    pub(crate) proto: Proto,
}

/// A compiled script.
#[derive(Clone, Copy)]
pub(crate) struct Compiled {
    /// Reference to its function.
    function: i32,
    name: digest::Name,
    /// Its declared flags.
    pub(crate) flags: Flags,
}

/// Runs the scripts of a worker.
pub(crate) struct Engine {
    stack: Stack,
    /// Reference to the table with the globals of scripts.
    globals: i32,
    /// Reference to the function that calls a script. The one that handles its errors stays on the stack.
    driver: i32,
    compiled: ByName<(Compiled, Arc<LastUse>)>,
    /// How many scripts it has compiled.
    #[cfg(test)]
    compilations: u64,
    /// The functions of each library, by its number.
    loaded: HashMap<u64, HashMap<String, i32>>,
    /// The metatable that selects the visible globals, and the globals for a library that is being loaded.
    shell: i32,
    loading: i32,
    scratch: Scratch,
    /// A script has exhausted the memory, so the next one needs a new state.
    is_spent: bool,
    /// Memory limit in bytes.
    memory: usize,
    /// The next garbage collection starts when this much memory is used. If this is 0, it frees all garbage.
    clean_up_at: usize,
    lua: Lua,
}

impl Engine {
    /// Creates a state for scripts or for library functions, with a memory limit in bytes.
    ///
    /// # Errors
    ///
    /// There is not enough memory.
    pub(crate) fn new(memory: usize, for_functions: bool) -> Result<Self, Error> {
        let failed = |error: mlua::Error| Error::from(format!("ERR cannot run scripts: {error}"));
        let options = LuaOptions::new().catch_rust_panics(true);
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, options).map_err(failed)?;
        libs::install(&lua, memory).map_err(failed)?;
        let stack = Stack::of(&lua).map_err(failed)?;
        let (mut globals, mut driver, mut handler) = (0, 0, 0);
        let ended = stack.protect(&mut |lua| {
            lua.prepare_to_forget();
            push_handler(lua, conclude);
            handler = lua.keep();
            for name in [b"KEYS", b"ARGV"] {
                lua.push_bytes(name);
                lua.push_nil();
            }
            lua.push_function(drive, 4);
            driver = lua.keep();
        });
        let (mut shell, mut loading) = (0, 0);
        let shared = stack.protect(&mut |lua| {
            globals = protect(lua, for_functions);
            lua.push_value(GLOBALS);
            lua.push_metatable(-1);
            shell = lua.keep();
            loading::push_globals(lua);
            loading = lua.keep();
        });
        if (ended, shared) != (Ended::Well, Ended::Well) {
            return Err(Error::new("ERR cannot run scripts: there is not enough memory"));
        }
        lua.set_memory_limit(memory).map_err(failed)?;
        stack.set_hook(interrupt_hook, INSTRUCTIONS, false);
        stack.push_kept(handler);
        let (compiled, scratch) = (ByName::default(), Scratch::default());
        Ok(Engine {
            stack,
            globals,
            driver,
            compiled,
            #[cfg(test)]
            compilations: 0,
            loaded: HashMap::new(),
            shell,
            loading,
            scratch,
            is_spent: false,
            memory,
            clean_up_at: 0,
            lua,
        })
    }

    /// Returns the memory limit, in bytes.
    pub(crate) fn memory_limit(&self) -> usize {
        self.memory
    }

    /// Returns whether the error of the last script has already been counted, by the command that returned it.
    pub(crate) fn was_counted(&self) -> bool {
        self.scratch.is_counted
    }

    /// Returns whether a script has exhausted the memory. Then the next one needs a new state.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_spent
    }

    /// Returns a compiled script by its digest, in hexadecimal and lower case, if the server still knows it.
    pub(crate) fn known(&self, name: &[u8], scripts: &Scripts) -> Option<Compiled> {
        let (compiled, last_use) = self.compiled.get(<&digest::Name>::try_from(name).ok()?)?;
        last_use.note(scripts).then_some(*compiled)
    }

    /// Returns how many scripts it has compiled.
    #[cfg(test)]
    pub(crate) fn compilations(&self) -> u64 {
        self.compilations
    }

    /// Forgets all scripts.
    pub(crate) fn flush(&mut self) {
        for (_, (script, _)) in self.compiled.drain() {
            self.stack.forget(script.function);
        }
    }

    /// Compiles a script, if it has not been yet.
    ///
    /// # Errors
    ///
    /// The script is not valid Lua.
    pub(crate) fn compile(&mut self, script: &Script) -> Result<Compiled, Error> {
        if let Some((compiled, last_use)) = self.compiled.get_mut(&script.name) {
            // The server may have forgotten the script and learned it again.
            if !Arc::ptr_eq(last_use, &script.last_use) {
                *last_use = script.last_use.clone();
            }
            return Ok(*compiled);
        }
        if self.compiled.len() >= COMPILED_MAX {
            self.flush();
        }
        #[cfg(test)]
        {
            self.compilations += 1;
        }
        let (mut function, mut error) = (0, Vec::new());
        let globals = self.globals;
        let ended = self.stack.protect(&mut |lua| match lua.load(script.source(), NAME) {
            Ended::Well => {
                // A script that cannot change the globals need not read them through the proxy that protects them.
                if !lua.may_set_globals() {
                    lua.push_kept(globals);
                    lua.set_globals(-2);
                }
                function = lua.keep();
            }
            _ => error.extend_from_slice(lua.bytes(-1).unwrap_or_default()),
        });
        if ended != Ended::Well {
            self.is_spent = true;
            return Err(OUT_OF_MEMORY);
        }
        if !error.is_empty() {
            let text = b"ERR Error compiling script (new function): ";
            return Err(Error::from_parts(&[text, &error]));
        }
        let compiled = Compiled { function, name: script.name, flags: script.flags };
        self.compiled.insert(script.name, (compiled, script.last_use.clone()));
        Ok(compiled)
    }

    /// Collects garbage if there is much. To be called after each use. Returns the memory used, in bytes.
    pub(crate) fn clean_up(&mut self) -> usize {
        let used = self.lua.used_memory();
        if used > self.clean_up_at { self.collect(used) } else { used }
    }

    #[cold]
    fn collect(&mut self, used: usize) -> usize {
        let most = self.memory / 2;
        let is_finished = if used > most || self.clean_up_at == 0 {
            // Lua 5.1 does not try this by itself before it fails for lack of memory. It may allocate a smaller table
            // of strings, and an error here would end the process, so there is no limit meanwhile.
            self.lua.set_memory_limit(0).ok();
            self.stack.collect_garbage();
            self.lua.set_memory_limit(self.memory).ok();
            self.is_spent |= self.lua.used_memory() > most;
            true
        } else {
            // Little remains between scripts, so that most run without a collection. But the next one must start before
            // the memory is exhausted.
            self.stack.collect_some_garbage((75 * self.memory / used).min(600) as c_int)
        };
        let used = self.lua.used_memory();
        // What is not finished continues soon.
        let garbage = if is_finished { GARBAGE_MIN.max(used / 2) } else { GARBAGE_MIN / 4 };
        self.clean_up_at = most.min(used + garbage);
        used
    }

    /// Runs a script and writes its reply.
    ///
    /// # Errors
    ///
    /// It ended with an error. See also [`Engine::was_counted`].
    pub(crate) fn run(
        &mut self,
        script: Compiled,
        call: &Invocation<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        self.scratch.begin();
        self.run_kept(script.function, Name::Script(script.name), call, host, reply)
    }

    /// Runs a function of a library and writes its reply.
    ///
    /// # Errors
    ///
    /// Its library could not be loaded, or it ended with an error.
    pub(crate) fn run_function(
        &mut self,
        (library, index): (&Library, usize),
        call: &Invocation<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        self.scratch.begin();
        if !self.loaded.contains_key(&library.number) {
            let start = memchr::memchr(b'\n', &library.code).unwrap_or(0);
            self.load(library.number, &library.code[start..])?;
        }
        let name = library.functions[index].name.as_str();
        let known = self.loaded.get(&library.number).and_then(|functions| functions.get(name));
        let function = *known.ok_or(Error::new("ERR Function not found"))?;
        self.run_kept(function, Name::Function(name), call, host, reply)
    }

    /// Loads the code of a library under this number. Returns the functions that it registers.
    ///
    /// # Errors
    ///
    /// It cannot be compiled, has raised an error, or registers no function.
    pub(crate) fn load(&mut self, number: u64, code: &[u8]) -> Result<Vec<Function>, Error> {
        let (shell, loading, globals) = (self.shell, self.loading, self.globals);
        let find_in = |lua: Stack, globals: i32| {
            lua.push_kept(shell);
            lua.push_kept(globals);
            lua.raw_set_field(-2, "__index");
        };
        let (mut error, stack) = (Vec::new(), self.stack);
        registered::begin();
        let ended = stack.protect(&mut |lua| {
            find_in(lua, loading);
            let mut ended = lua.load(code, b"@user_function");
            let mut what = &b"Error compiling function: "[..];
            if ended == Ended::Well {
                ended = lua.protected_call(0, Some(0), 0);
                what = b"Error registering functions: ";
            }
            if ended != Ended::Well {
                error.extend_from_slice(b"ERR ");
                error.extend_from_slice(what);
                if lua.kind(-1) == Kind::Table {
                    lua.raw_field(-1, "err");
                } else if what.starts_with(b"Error registering") {
                    error.extend_from_slice(b"ERR ");
                }
                error.extend_from_slice(lua.bytes(-1).unwrap_or(b"unknown error"));
            }
        });
        let restored = stack.protect(&mut |lua| find_in(lua, globals));
        stack.set_hook(interrupt_hook, INSTRUCTIONS, false);
        let registered = registered::end();
        if (ended, restored) != (Ended::Well, Ended::Well) {
            self.is_spent = true;
            return Err(OUT_OF_MEMORY);
        }
        if error.is_empty() && registered.is_empty() {
            error.extend_from_slice(b"ERR No functions registered");
        }
        if !error.is_empty() {
            registered.iter().for_each(|(_, function)| stack.forget(*function));
            return Err(Error::from_parts(&[&error]));
        }
        let by_name = registered.iter().map(|(function, kept)| (function.name.clone(), *kept));
        self.loaded.insert(number, by_name.collect());
        Ok(registered.into_iter().map(|(function, _)| function).collect())
    }

    /// Drops the libraries for which `is_kept` returns false.
    pub(crate) fn keep_libraries(&mut self, is_kept: impl Fn(u64) -> bool) {
        let stack = self.stack;
        self.loaded.retain(|number, functions| {
            let stays = is_kept(*number);
            if !stays {
                functions.values().for_each(|function| stack.forget(*function));
            }
            stays
        });
    }

    fn run_kept(
        &mut self,
        function: i32,
        name: Name<'_>,
        call: &Invocation<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (stack, driver) = (self.stack, self.driver);
        libs::reset();
        let mut run = Run {
            host,
            args: call.args,
            keys: call.keys,
            globals: self.globals,
            name,
            is_function: matches!(name, Name::Function(_)),
            proto: Proto::Resp2,
            client_proto: call.proto,
            is_killed: false,
            coroutines: 0,
            tuned_collector: false,
            random: Random::default(),
            state: &mut self.scratch,
            reply: &mut *reply.out,
        };
        let ended = with_run(&mut run, || {
            // None of this allocates: a Lua error outside a protected call would abort the process.
            stack.push_kept(driver);
            stack.push_kept(function);
            let ended = stack.protected_call(1, Some(0), HANDLER);
            stack.set_top(HANDLER);
            ended
        });
        if run.is_killed {
            stack.set_hook(interrupt_hook, INSTRUCTIONS, false);
        }
        if run.tuned_collector {
            stack.restart_collector();
        }
        let arguments = call.args.payload_len() + ARG_BYTES * call.args.len();
        if arguments > ARGS_KEPT.min(self.memory / 8) {
            // Without a script, the driver forgets the last keys and arguments.
            stack.push_kept(driver);
            stack.push_kept(self.globals);
            stack.protected_call(1, Some(0), HANDLER);
            stack.set_top(HANDLER);
            self.clean_up_at = 0;
        }
        let scratch = &mut self.scratch;
        scratch.end();
        match ended {
            Ended::Well => {
                if !scratch.result.is_empty() {
                    reply.append(&mut scratch.result);
                }
                Ok(())
            }
            Ended::OutOfMemory => {
                self.is_spent = true;
                Err(OUT_OF_MEMORY)
            }
            Ended::Failed if scratch.error.is_empty() && !scratch.is_returned => {
                Err(Error::new("ERR Error running script: error in error handling"))
            }
            Ended::Failed => Err(Error::from_parts(&[&scratch.error])),
        }
    }
}

const OUT_OF_MEMORY: Error =
    Error::new("ERR Error running script: it needs more memory than script-memory-max allows");

/// Ends a killed script, or a library that takes too long to load. If the code catches the error, the next line raises
/// it again.
extern "C-unwind" fn interrupt_hook(lua: Stack, _: *mut mlua::ffi::lua_Debug) {
    let text = if let Some(run) = current() {
        run.is_killed = run.is_killed || run.host.is_killed();
        if !run.is_killed {
            return;
        }
        "ERR Script killed by user with SCRIPT KILL..."
    } else if registered::is_overdue() {
        "ERR FUNCTION LOAD timeout"
    } else {
        return;
    };
    lua.set_hook(interrupt_hook, 0, true);
    push_error(lua, text.as_bytes());
    lua.raise();
}
