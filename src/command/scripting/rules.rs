//! What a script may do, whether it runs at a node or at a coordinator.

use crate::resp::{Args, Error};
use crate::script::Flags;
use crate::spec::{Spec, flag};
use crate::state::{Server, Session};
use std::sync::atomic::Ordering::Relaxed;

pub(crate) const ARITY: Error =
    Error::new("ERR Wrong number of args calling Redis command from script");
pub(crate) const UNKNOWN: Error = Error::new("ERR Unknown Redis command called from script");
pub(crate) const NOT_ALLOWED: Error =
    Error::new("ERR This Redis command is not allowed from script");
pub(crate) const KILLED: Error = Error::new("ERR Script killed by user with SCRIPT KILL...");
const READ_ONLY: Error = Error::new("ERR Write commands are not allowed from read-only scripts.");
const WRITES: Error =
    Error::new("ERR Can not execute a script with write flag using *_ro command.");

/// Checks that a command may run a script with these flags. Returns whether the script may only read.
#[inline(always)]
pub(crate) fn check_start(spec: &Spec, flags: Flags) -> Result<bool, Error> {
    let read_only = spec.has(flag::READONLY);
    if read_only && !flags.has(Flags::UNDECLARED) && !flags.has(Flags::NO_WRITES) {
        return Err(WRITES);
    }
    Ok(read_only || flags.has(Flags::NO_WRITES))
}

/// Returns whether a script does not even start while memory is full.
#[inline(always)]
pub(crate) fn needs_room(flags: Flags) -> bool {
    !(flags.has(Flags::UNDECLARED) || flags.has(Flags::ALLOW_OOM) || flags.has(Flags::NO_WRITES))
}

/// Checks that the script of a session may call a command.
#[inline(always)]
pub(crate) fn check_call(
    (server, session): (&Server, &Session),
    (id, spec, args): (u16, &Spec, Args<'_>),
    read_only: bool,
) -> Result<(), Error> {
    // These would change the environment that the script runs in.
    let never = flag::IMMEDIATE | flag::BARRIER | flag::SUBSCRIBED;
    let allows_all = || server.scripts.allows_all.load(Relaxed);
    // Other commands that are refused in transactions lock shards themselves, but the script may already hold these
    // locks.
    let is_denied = spec.has(flag::NO_SCRIPT) && (spec.flags & never != 0 || !allows_all());
    if is_denied || spec.has(flag::NO_MULTI) {
        return Err(NOT_ALLOWED);
    }
    server.authorize((&session.user, &session.client), (id, args), "lua").map_err(acl_failure)?;
    if read_only && spec.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0 {
        return Err(READ_ONLY);
    }
    Ok(())
}

/// Returns what a script gets for a command that its user may not run.
#[cold]
fn acl_failure(error: Error) -> Error {
    Error::from(format!("ERR ACL failure in script:{}", &error.text()[error.code().len()..]))
}
