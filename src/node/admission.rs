//! The checks between the fence and the handler of a request. A node's connections and the direct path share them, and
//! [`run`] takes only a request that has passed.

use super::blocking;
use crate::command::{Context, Found, flag, stored_bytes};
use crate::config::Setting;
use crate::resp::{Args, Error, ErrorCode, Reply};
use crate::state::{Server, Session};
use crate::stats::Event;
use crate::store::Keyspace;

/// A request that has passed all checks.
pub(super) struct Admitted<'a>(Found, Args<'a>);

/// Why a request does not run now.
pub(super) enum Obstacle<'a> {
    Unwritable(Error),
    NoRoom(Error),
    /// Transactions have locks. The request may run if they are not of its slots.
    Locks(Admitted<'a>),
}

/// Refuses a write that the node could not keep.
#[inline(always)]
pub(super) fn check_write(server: &Server, session: &Session, found: Found) -> Result<(), Error> {
    if !found.row.has(flag::WRITE) {
        return Ok(());
    }
    match server.check_writable() {
        Err(error) if !session.is_import() || error.kind() == ErrorCode::Misconf => Err(error),
        _ => Ok(()),
    }
}

/// Checks a request whose shards are locked. `make_room` evicts for it.
#[inline(always)]
pub(super) fn admit<'a, 'k>(
    (server, session): (&Server, &Session),
    keyspace: &mut Keyspace<'k>,
    (found, args): (Found, Args<'a>),
    make_room: impl FnOnce(&mut Keyspace<'k>) -> Result<(), Error>,
) -> Result<Admitted<'a>, Obstacle<'a>> {
    check_write(server, session, found).map_err(Obstacle::Unwritable)?;
    if found.row.has(flag::DENYOOM) && !keyspace.has_room(stored_bytes(found.row, args)) {
        server.timed(Event::EvictionCycle, || make_room(keyspace)).map_err(Obstacle::NoRoom)?;
    }
    // Last, since the shards must stay locked from here on.
    let admitted = Admitted(found, args);
    if server.ledger.is_in_use() { Err(Obstacle::Locks(admitted)) } else { Ok(admitted) }
}

/// Returns whether a node needs its own connection for a request: to delay, show or order it.
#[inline(always)]
pub(super) fn needs_connection(server: &Server) -> bool {
    server.intake.is_on()
        || server.pause.is_known()
        || !server.monitors.is_empty()
        // The client's next write, at another node, would often be notified first.
        || server.config.number_of(Setting::NotifyKeyspaceEvents) != 0
}

/// Runs the handler of a request, and serves or notifies the clients that it concerns.
#[inline(always)]
pub(super) fn run(
    (server, session): (&Server, &mut Session),
    keyspace: &mut Keyspace<'_>,
    Admitted(found, args): Admitted<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut cx = Context::new(server, session, keyspace);
    let result = cx.execute(found, args, reply);
    blocking::finish(&mut cx);
    result
}
