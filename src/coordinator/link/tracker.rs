//! Receives invalidation messages for a client with tracking, which has its own links (`coordinator/commands/tracking.rs`).

use crate::cluster::SlotTable;
use crate::resp::raw::{elements, text};
use crate::resp::{ArgsBuf, Proto};
use crate::state::{Follower, Server, TRACKING_LINK};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// Shared by the links of a client with tracking.
pub(crate) struct Tracker {
    follower: RefCell<Arc<Follower>>,
    /// The CLIENT TRACKING request that each new connection sends.
    request: RefCell<ArgsBuf>,
    /// The client's protocol version at the time of its request.
    pub(crate) proto: Proto,
    /// Broadcasting mode: the client is also notified about keys that it has not read, so it needs links to all nodes.
    pub(crate) broadcasts: bool,
    /// Tracking is set up on all nodes that existed at the time.
    pub(crate) is_complete: Cell<bool>,
}

impl Tracker {
    pub(crate) fn new(follower: Arc<Follower>, proto: Proto) -> Rc<Self> {
        let broadcasts = follower.prefixes.is_some();
        let request = RefCell::new(request(&follower, follower.prefixes.as_ref()));
        let (follower, is_complete) = (RefCell::new(follower), Cell::new(false));

        Rc::new(Tracker { follower, request, proto, broadcasts, is_complete })
    }

    /// Returns the request that a new connection sends to its node.
    pub(crate) fn request(&self, is_local: bool) -> ArgsBuf {
        if is_local {
            return ArgsBuf::build(&[
                b"CLIENT",
                b"TRACKING",
                b"ON",
                b"REDIRECT",
                self.client().to_string().as_bytes(),
            ]);
        }
        self.request.borrow().args().to_owned()
    }

    pub(crate) fn client(&self) -> u64 {
        self.follower.borrow().client.id
    }

    /// Has the local nodes of a table notify the client directly. A standby would repeat what its primary reports.
    pub(crate) fn follow_local_nodes(&self, server: &Server, table: &SlotTable) {
        let Some(follower) = server.tracking.get(self.client()) else { return };
        for node in server.local_nodes() {
            let id = node.member().map(|it| it.id);
            match (0..table.nodes().len()).any(|at| table.node(at).id == id) {
                true => node.tracking.set(follower.clone()),
                false => node.tracking.remove(self.client()),
            }
        }
    }

    /// Adapts to a new CLIENT TRACKING request of the client, if the existing connections suffice. Returns the
    /// additional request that their nodes must get, if any.
    pub(crate) fn renew(&self, new: &Arc<Follower>, proto: Proto) -> Option<Option<ArgsBuf>> {
        let old = self.follower.borrow().clone();
        let is_same = old.skips_own == new.skips_own;
        let more = match (&old.prefixes, &new.prefixes) {
            (None, None) => (!is_same).then(|| request(new, None)),
            (Some(old), Some(prefixes)) if is_same && self.proto == proto => {
                let more: BTreeSet<Vec<u8>> = prefixes.difference(old).cloned().collect();
                (!more.is_empty()).then(|| request(new, Some(&more)))
            }
            _ => return None,
        };
        self.request.replace(request(new, new.prefixes.as_ref()));
        self.follower.replace(new.clone());
        Some(more)
    }

    /// Handles a push message of a node.
    pub(crate) fn take(&self, message: &[u8]) {
        let parts = elements(message).unwrap_or_default();
        let [kind, keys] = parts.as_slice() else { return };
        if text(&message[kind.clone()]) != Some(b"invalidate") {
            return;
        }
        let list = &message[keys.clone()];
        match elements(list) {
            Some(keys) => {
                let keys: Vec<&[u8]> =
                    keys.into_iter().filter_map(|range| text(&list[range])).collect();
                self.invalidate(&keys);
            }
            // Each node reports a flush.
            None => self.invalidate_once(),
        }
    }

    /// Notifies the client that these keys may have changed.
    pub(crate) fn invalidate(&self, keys: &[&[u8]]) {
        self.follower.borrow().invalidate(Some(keys));
    }

    /// Notifies the client that any key may have changed.
    pub(crate) fn invalidate_all(&self) {
        self.invalidate_once();
        if self.follower.borrow().redirect.is_some() {
            // Values that are in flight arrive after this message.
            self.note_request();
        }
    }

    /// Does the same, unless the client has sent no request since the last time.
    fn invalidate_once(&self) {
        let follower = self.follower.borrow();
        // The links outlast CLIENT TRACKING OFF by a moment.
        if follower.client.is_tracking() {
            follower.invalidate_once();
        }
    }

    /// Records that the client sends a request to nodes.
    pub(crate) fn note_request(&self) {
        self.follower.borrow().note_request();
    }

    /// Returns its name among the links to a node.
    pub(crate) fn name(&self) -> String {
        format!("{TRACKING_LINK}{}", self.follower.borrow().client.id)
    }
}

/// Returns the request to nodes. REDIRECT, OPTIN and OPTOUT are not included, as the coordinator implements them
/// itself.
fn request(follower: &Follower, prefixes: Option<&BTreeSet<Vec<u8>>>) -> ArgsBuf {
    let mut words: Vec<&[u8]> = vec![b"CLIENT", b"TRACKING", b"ON"];
    if follower.skips_own {
        words.push(b"NOLOOP");
    }
    if let Some(prefixes) = prefixes {
        words.push(b"BCAST");
        prefixes.iter().for_each(|prefix| words.extend([b"PREFIX", prefix.as_slice()]));
    }
    ArgsBuf::build(&words)
}
