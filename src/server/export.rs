//! Sends all keys to a client as an RDB file, for SYNC and `LARDER EXPORT`, or as a backup (`backup`).
//!
//! The connection leaves its worker for a thread of its own, which blocks while the client does not read. Each node
//! contributes its keys as they were at one moment, which is the same for all (`share`, `keys`). A coordinator passes on
//! their records (`feed`, `coordinator/commands/export.rs`).

mod backup;
pub(crate) mod feed;
mod file;
mod keys;
pub(super) mod outlet;
mod share;

pub(crate) use share::{Remote, Sources};

use crate::command::{Export, Framing};
use crate::net::Stream;
use crate::resp::{Args, Error};
use crate::state::{Server, Session};
use anyhow::Result;
use file::File;
use keys::OwnKeys;
use outlet::Outlet;
use std::sync::Arc;

/// Maximum number of simultaneous exports of a server.
const EXPORTS_MAX: usize = 8;

/// An export that has been accepted.
pub(crate) struct Job {
    export: Export,
    /// Where a coordinator gets the keys.
    nodes: Option<Box<dyn Sources>>,
    _counted: Arc<()>,
}

impl Job {
    /// # Errors
    /// The request is invalid, or too many exports are running.
    pub(super) fn new(
        server: &Server,
        session: &Session,
        args: Args<'_>,
        nodes: Option<Box<dyn Sources>>,
    ) -> Result<Self, Error> {
        let export = Export::parse(server, session, args)?;
        let counted = server.clients.exports.clone();
        if Arc::strong_count(&counted) > 1 + EXPORTS_MAX {
            return Err(
                format!("ERR {EXPORTS_MAX} exports are running; wait for one to end").into()
            );
        }
        Ok(Job { export, nodes, _counted: counted })
    }

    /// Takes over a connection whose replies are all sent.
    pub(super) fn start(self, server: Arc<Server>, stream: Stream, session: Session) {
        let client = session.client.clone();
        let owner = Owner { server, session: Some(session) };
        let address = client.addr.clone();
        let started = stream.unregister().and_then(|socket| {
            let outlet = Outlet::new(socket, owner.server.clone(), client.clone())?;
            std::thread::Builder::new().name("export".to_owned()).spawn(move || {
                if let Err(error) = self.run(&owner.server, outlet) {
                    tracing::warn!(client = client.addr, "export failed: {error:#}");
                }
                drop(owner);
            })
        });
        if let Err(error) = started {
            tracing::warn!(client = address, %error, "cannot start an export");
        }
    }

    fn run(self, server: &Arc<Server>, outlet: Outlet) -> Result<()> {
        let Export { framing, is_backup, dialect, .. } = self.export;
        match (framing, is_backup) {
            (Framing::Feed, true) => share::serve(server, outlet, &backup::open),
            (Framing::Feed, false) => {
                share::serve(server, outlet, &|share| OwnKeys::open(share, dialect))
            }
            (_, true) => backup::run(server, outlet, self.nodes.as_deref())?,
            (_, false) => File::new(outlet, self.export).send(server, self.nodes.as_deref())?,
        }
        Ok(())
    }
}

/// Keeps the client in the lists of the server until its export ends, in whichever way.
struct Owner {
    server: Arc<Server>,
    session: Option<Session>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            session.end(&self.server);
        }
    }
}
