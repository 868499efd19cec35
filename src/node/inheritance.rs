//! What a standby gets from its owner beside the keys: prepared transactions, the outcomes of delegated requests,
//! completion records, scripts and function libraries.

use crate::command::lookup;
use crate::command::scripting::libraries;
use crate::command::scripting::notes::{note_libraries, note_script};
use crate::journal::Damaged;
use crate::script::{Script, digest};
use crate::server::Server;
use crate::state::durability::replication::{Kind, Noted};
use crate::state::fields::split;
use std::sync::{Arc, Weak};

/// Makes them a part of the server's streams.
pub(crate) fn register(server: &Arc<Server>) {
    server.notes.register(Kind::Ledger, Branches(Arc::downgrade(server)));
    server.notes.register(Kind::Waits, Waits);
    server.notes.register(Kind::Libraries, Code);
    server.notes.register(Kind::Completions, Completions);
}

/// Puts what a standby has received into effect, before it serves.
pub(crate) fn take_over(server: &Server) {
    server.ledger.take_over();
    server.waiters.delegated.take_over();
}

/// Forgets what only an owner may act on. A former owner must do so before it stops holding its output.
pub(crate) fn abdicate(server: &Server) {
    server.ledger.abdicate();
    server.ledger.forget_notes();
    server.completions.forget_notes();
    server.waiters.delegated.abdicate();
    server.waiters.delegated.forget_notes();
}

struct Branches(Weak<Server>);

impl Noted<Server> for Branches {
    fn note_all(&self, server: &Server) {
        let own = self.0.clone();
        server.ledger.note_all(Box::new(move |encode: &dyn Fn() -> Vec<u8>| {
            if let Some(server) = own.upgrade().filter(|server| server.replication.is_sending()) {
                server.replication.note(Kind::Ledger, &encode());
            }
        }));
    }

    fn reset(&self, server: &Server) {
        server.ledger.forget_notes();
    }

    fn apply(&self, server: &Server, note: &[u8]) -> Result<(), Damaged> {
        let shift_ms = server.replication.shift_ms();
        server.ledger.apply_note(note, shift_ms, |args| Some(lookup(args).ok()?.id)).ok_or(Damaged)
    }
}

struct Waits;

impl Noted<Server> for Waits {
    fn note_all(&self, server: &Server) {
        server.waiters.delegated.note_all(&server.replication);
    }

    fn reset(&self, server: &Server) {
        server.waiters.delegated.forget_notes();
    }

    fn apply(&self, server: &Server, note: &[u8]) -> Result<(), Damaged> {
        server.waiters.delegated.apply_note(note).ok_or(Damaged)
    }
}

struct Completions;

impl Noted<Server> for Completions {
    fn note_all(&self, server: &Server) {
        server.completions.note_all();
    }

    fn reset(&self, server: &Server) {
        server.completions.forget_notes();
    }

    fn apply(&self, server: &Server, note: &[u8]) -> Result<(), Damaged> {
        server.completions.apply_note(note).ok_or(Damaged)
    }
}

struct Code;

impl Noted<Server> for Code {
    fn note_all(&self, server: &Server) {
        for (script, is_loaded) in server.scripts.all() {
            note_script(server, &script, is_loaded);
        }
        note_libraries(server);
    }

    /// Code belongs to the whole cluster, to which a flush here would spread.
    fn reset(&self, _: &Server) {}

    fn apply(&self, server: &Server, note: &[u8]) -> Result<(), Damaged> {
        match split(note).ok_or(Damaged)?[..] {
            [verb @ (b"load" | b"eval"), text] => {
                let (digest, is_loaded) = (digest(text), verb == b"load");
                if server.scripts.get(&digest, is_loaded).is_none() {
                    let script = Script::new(digest, text).map_err(|_| Damaged)?;
                    server.scripts.add(&Arc::new(script), is_loaded);
                }
            }
            [b"flush"] => server.scripts.flush(),
            [b"library", ref words @ ..] => {
                let notices = libraries::read(words.iter().copied()).map_err(|_| Damaged)?;
                libraries::follow(server, notices);
            }
            _ => return Err(Damaged),
        }
        Ok(())
    }
}
