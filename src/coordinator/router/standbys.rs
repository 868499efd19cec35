//! Chooses the standby that answers the reads for each primary: one of this process, or else one in this coordinator's zone
//! if the primary is in another. Any choice is safe, since a standby answers only what its read lease allows.

use super::Router;
use crate::cluster::{Member, NodeId, now_ms};
use crate::config::Setting;
use crate::coordinator::link::participants::ParticipantLink;
use crate::feature::Feature;
use crate::resp::Error;
use crate::store::Stored;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

/// The choice is made again after this time, since zones and the feature level change without a new table.
const CHOICE_MS: u64 = 1000;
/// A standby that has refused so many batches in a row, or has not answered one, is avoided for a while.
const REFUSALS_MAX: u32 = 16;
const AVOIDED_MS: u64 = 1000;

/// Executes a share of checked reads at a local node.
pub(crate) trait ReadsHere {
    /// Takes the index of the node and whether it is a standby, and the packed reads with the most bytes of their replies.
    /// `values` gets clones of the values instead of replies. Returns `None` if the reads must take a link.
    fn read(
        &self,
        node: (usize, bool),
        request: (&[u8], usize),
        values: Option<&mut Vec<Option<Stored>>>,
    ) -> Option<Result<Bytes, Error>>;
}

/// A standby of another process.
pub(crate) struct Neighbour {
    id: NodeId,
    address: String,
    pub(crate) link: Rc<ParticipantLink>,
    refusals: Cell<u32>,
    avoided_until_ms: Cell<u64>,
}

impl Neighbour {
    /// Records whether the standby has answered any read of a batch.
    pub(crate) fn note_reply(&self, is_useful: bool) {
        self.refusals.update(|count| if is_useful { 0 } else { count + 1 });
        if self.refusals.get() >= REFUSALS_MAX {
            self.avoid();
        }
    }

    pub(crate) fn avoid(&self) {
        self.refusals.set(0);
        self.avoided_until_ms.set(now_ms() + AVOIDED_MS);
    }
}

/// A standby that is nearer than its primary.
#[derive(Clone)]
pub(crate) enum Near {
    /// The local node with this index.
    Local(usize),
    InZone(Rc<Neighbour>),
}

#[derive(Default)]
pub(super) struct Standbys {
    /// By the position of the primary in the table.
    chosen: RefCell<Vec<Option<Near>>>,
    /// When to choose again. `None` if the table has no standbys.
    due_ms: Cell<Option<u64>>,
    here: OnceCell<Box<dyn ReadsHere>>,
}

impl Router {
    pub(crate) fn read_with(&self, here: Box<dyn ReadsHere>) {
        self.standbys.here.get_or_init(|| here);
    }

    /// See [`ReadsHere::read`].
    pub(crate) fn read_here(
        &self,
        node: (usize, bool),
        request: (&[u8], usize),
        values: Option<&mut Vec<Option<Stored>>>,
    ) -> Option<Result<Bytes, Error>> {
        self.standbys.here.get()?.read(node, request, values)
    }

    pub(super) fn choose_standbys(&self) {
        let (routes, server, last) = (self.routes(), &self.server, self.standbys.chosen.take());
        // A node uses its router only to pass requests on.
        let cluster = server.cluster_handle().filter(|_| server.store.is_none());
        let Some(cluster) = cluster.filter(|_| routes.table().has_pairs()) else {
            return self.standbys.due_ms.set(None);
        };
        self.standbys.due_ms.set(Some(now_ms() + CHOICE_MS));
        if !server.metadata.supports(Feature::StandbyReads) {
            return;
        }
        let (local_nodes, zone) = (server.local_nodes(), server.config.text_of(Setting::Zone));
        let local = |standby: &Member| {
            let is_it =
                |id: Option<NodeId>| id == Some(standby.id) && self.standbys.here.get().is_some();
            local_nodes.iter().position(|it| is_it(it.member().map(|it| it.id))).map(Near::Local)
        };
        let is_in_zone = |id| {
            !zone.is_empty() && cluster.register.lock().card(id).is_some_and(|it| it.zone == zone)
        };
        let neighbour = |Member { id, address, .. }: &Member| {
            let is_same = |it: &&Near| matches!(it, Near::InZone(it) if it.id == *id && it.address == *address);
            last.iter().flatten().find(is_same).cloned().unwrap_or_else(|| {
                let link = ParticipantLink::new(self.controls.of(
                    Some(*id),
                    address,
                    &self.settings,
                    server,
                ));
                let (refusals, avoided_until_ms) = Default::default();
                Near::InZone(Rc::new(Neighbour {
                    id: *id,
                    address: address.clone(),
                    link,
                    refusals,
                    avoided_until_ms,
                }))
            })
        };
        let choose = |node: usize| {
            let primary = routes.table().node(node).id.filter(|_| routes.local(node).is_none())?;
            let standbys = || routes.table().standbys(node);
            let in_zone =
                || standbys().find(|it| is_in_zone(it.id)).filter(|_| !is_in_zone(primary));
            standbys().find_map(local).or_else(|| in_zone().map(neighbour))
        };
        self.standbys.chosen.replace((0..routes.table().nodes().len()).map(choose).collect());
    }

    /// Returns the standby that should get the reads for the primary at a position of the table.
    pub(crate) fn near_standby(&self, node: usize) -> Option<Near> {
        let (due_ms, now) = (self.standbys.due_ms.get()?, now_ms());
        if now >= due_ms {
            self.choose_standbys();
        }
        let near = self.standbys.chosen.borrow().get(node)?.clone();
        near.filter(|it| !matches!(it, Near::InZone(it) if now < it.avoided_until_ms.get()))
    }

    /// Returns the index of the local node that has the keys of a primary, and whether that node is a standby.
    pub(crate) fn local_reader(&self, node: usize) -> Option<(usize, bool)> {
        let own = self.routes().local(node);
        own.map(|index| (index, false)).or_else(|| match self.near_standby(node)? {
            Near::Local(index) => Some((index, true)),
            Near::InZone(_) => None,
        })
    }

    /// Returns the index of the local node that is a standby for a slot.
    #[inline]
    pub(crate) fn local_standby(&self, slot: u16) -> Option<usize> {
        let node = self.routes().primary(slot)?;
        if let Some(Some(Near::Local(index))) = self.standbys.chosen.borrow().get(node) {
            Some(*index)
        } else {
            None
        }
    }
}
