//! Sends scripts to nodes. If a node may not know the script of a digest, it gets the text instead. Scripts that this
//! coordinator does not know either are looked up first (`coordinator/commands/lookups.rs`).

use crate::cluster::NodeId;
use crate::command::scripting::libraries;
use crate::command::{Found, Runs, with_text};
use crate::coordinator::link::Link;
use crate::coordinator::link::deliver::Target;
use crate::coordinator::plan::Envelope;
use crate::net::Stream;
use crate::resp::{Args, ArgsBuf};
use crate::script::{Digest, Script};
use crate::server::Server;
use crate::stats::Timestamp;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

/// The scripts that a worker is looking up.
#[derive(Default)]
pub(crate) struct Lookups {
    /// The end of a lookup drops its sender.
    pub(crate) under_way: RefCell<HashMap<Digest, watch::Sender<()>>>,
    /// A connection to each other coordinator that was asked. One lookup at a time uses them, so that many unknown
    /// scripts do not cause many connections.
    pub(crate) coordinators: Mutex<HashMap<NodeId, Stream>>,
}

/// Prepares a link for a request that runs a script or function; `is_larder` says whether the node runs Larder.
/// `script` is the script, if it is known here. Returns the request to send instead, if it must be replaced.
pub(crate) fn prepare(
    server: &Server,
    (link, is_larder): (&Rc<Link>, bool),
    (found, args): (Found, Args<'_>),
    script: Option<Arc<Script>>,
) -> Option<ArgsBuf> {
    let runs = found.row.run.runs?;
    if runs == Runs::Function {
        send_libraries(server, (link, is_larder), args);
        return None;
    }
    let script = script?;
    if link.sent_scripts().add(script.digest, server.scripts.flushes()) {
        return None;
    }
    // A node forgets scripts that were sent by EVAL only when there are many others.
    if server.scripts.is_loaded(&script.digest) {
        send_unanswered(link, &ArgsBuf::build(&[b"SCRIPT", b"LOAD", &script.text]));
    }
    with_text(runs, args, &script)
}

/// Sends the libraries that a node may not have, before a request that calls a function: the node may have joined or
/// restarted after they were loaded. `args` is that request.
pub(crate) fn send_libraries(
    server: &Server,
    (link, is_larder): (&Rc<Link>, bool),
    args: Args<'_>,
) {
    if is_larder {
        let changes = server.scripts.libraries.changes();
        if std::mem::replace(&mut link.sent_scripts().libraries, changes) != changes {
            send_unanswered(link, &libraries::notices_request(server));
        }
    } else if let Some((library, _)) = server.scripts.libraries.find(args.at(1))
        && link.sent_scripts().add_library(library.number)
    {
        // A redis-server does not know which version is newer. Without REPLACE it keeps the one that it has, which
        // another coordinator may have loaded.
        send_unanswered(link, &ArgsBuf::build(&[b"FUNCTION", b"LOAD", &library.code]));
    }
}

/// Sends a request and ignores the reply.
fn send_unanswered(link: &Rc<Link>, request: &ArgsBuf) {
    link.send(Envelope::single(0), Timestamp::now(), Target::Discard, |out| {
        request.args().encode_into(out.buffer());
    });
}
