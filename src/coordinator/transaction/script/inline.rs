//! A script on the worker itself. Switching to a thread and back for each call takes longer than a short script does, and
//! its batch holds locks meanwhile. A worker cannot wait within Lua, so this works only while each call is answered
//! at once.

use super::calls::Calls;
use crate::command::lookup;
use crate::command::scripting::program::Program;
use crate::command::scripting::rules::KILLED;
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::{Args, Error, Output, Proto, Reply};
use crate::script::{Host, Invocation};
use bytes::Bytes;
use std::time::{Duration, Instant};

/// The worker's other clients wait for a script so long at most.
const RUN_MAX: Duration = Duration::from_millis(20);

/// Returns the reply to a call.
type Execute<'a, 'c> = &'a mut dyn FnMut(&mut Calls<'c>, Args<'_>, Proto) -> Result<Bytes, Halt>;

struct Inline<'a, 'c> {
    execute: Execute<'a, 'c>,
    calls: &'a mut Calls<'c>,
    began: Instant,
    halt: Option<Halt>,
}

/// Returns the script's reply or error. Fails with [`Halt::NeedsThread`] if it takes long.
pub(super) fn run<'a, 'c>(
    execute: Execute<'a, 'c>,
    calls: &'a mut Calls<'c>,
    program: &Program,
    call: &Invocation<'_>,
) -> Result<Result<Bytes, Error>, Halt> {
    let (server, mut output) = (calls.server.clone(), Output::with_capacity(64));
    let mut host = Inline { execute, calls, began: Instant::now(), halt: None };
    let result = program.run(&server, call, &mut host, &mut Reply::new(&mut output, call.proto));
    host.halt.map_or_else(|| Ok(result.map(|()| output.take())), Err)
}

impl Host for Inline<'_, '_> {
    fn call(&mut self, args: Args<'_>, proto: Proto, reply: &mut Output) -> bool {
        if self.halt.is_none() {
            match (self.execute)(self.calls, args, proto) {
                Ok(answer) => reply.extend_shared(&answer),
                Err(halt) => self.halt = Some(halt),
            }
        }
        if self.halt.is_some() {
            Reply::new(reply, proto).error(&KILLED);
        }
        self.is_killed()
    }

    fn knows(&self, args: Args<'_>) -> bool {
        lookup(args).is_ok()
    }

    fn allows(&self, args: Args<'_>) -> bool {
        lookup(args).is_ok_and(|found| self.calls.user().check(found.id, args).is_ok())
    }

    fn is_killed(&mut self) -> bool {
        if self.began.elapsed() > RUN_MAX {
            self.halt.get_or_insert(Halt::NeedsThread);
        }
        self.halt.is_some()
    }
}
