//! Executes a local node's share of checked reads on the coordinator's worker, without a link.

use super::{Node, participant};
use crate::coordinator::ReadsHere;
use crate::resp::{Error, Output, Proto, Reply};
use crate::server::local::{LocalNode, LocalNodes};
use crate::server::{Client, Session};
use crate::state::colocation;
use crate::stats::Timestamp;
use crate::store::Stored;
use bytes::Bytes;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

pub(super) struct LocalReads {
    nodes: Rc<LocalNodes>,
    worker: usize,
    /// By the index of their nodes.
    readers: OnceCell<Vec<(Node, RefCell<Session>)>>,
}

impl LocalReads {
    pub(super) fn new(nodes: Rc<LocalNodes>, worker: usize) -> Self {
        LocalReads { nodes, worker, readers: OnceCell::new() }
    }
}

impl ReadsHere for LocalReads {
    fn read(
        &self,
        (index, is_standby): (usize, bool),
        request: (&[u8], usize),
        values: Option<&mut Vec<Option<Stored>>>,
    ) -> Option<Result<Bytes, Error>> {
        let new = |LocalNode { handle, .. }: &LocalNode| {
            let session = participant::stand_in(Client::inner(0), &handle.server);
            (Node::bare(handle.clone(), self.worker), RefCell::new(session))
        };
        let (reader, session) =
            &self.readers.get_or_init(|| self.nodes.all().iter().map(new).collect())[index];
        let server = &*reader.node.server;
        // A link can wait, and has an address for monitors.
        let needs_link = reader.store.tier.is_in_use()
            || server.pause.is_known()
            || !server.monitors.is_empty()
            || colocation::hold().is_some()
            || server.scripts.running.is_on()
            || !server.member().is_some_and(|it| it.has_lease() && !it.stop.is_sealed());
        if needs_link && !is_standby {
            return None;
        }
        let (mut output, now) =
            (Output::with_capacity(request.0.len()), server.wall.ms(Timestamp::now()));
        let client = (&mut *session.borrow_mut(), &**server.stats.worker(self.worker), now);
        let done = reader.read(
            client,
            request,
            (is_standby, values),
            &mut Reply::new(&mut output, Proto::Resp2),
        );
        Some(done.map(|()| output.take()))
    }
}
