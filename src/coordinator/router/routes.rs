//! The slot table that a worker uses, and the links to the nodes of the table.

use crate::cluster::{NodeId, Primary, SLOTS, SlotTable};
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::dedicated_pool::DedicatedPool;
use crate::coordinator::link::Link;
use crate::coordinator::link::blocked::BlockedLink;
use crate::coordinator::link::class::Class;
use crate::coordinator::link::participants::ParticipantLink;
use crate::coordinator::link::tracker::Tracker;
use crate::coordinator::plan::Stop;
use crate::resp::{Error, Proto};
use crate::stats::Timestamp;
use std::collections::HashMap;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;

/// A table and its links.
pub(crate) struct Routes {
    table: Arc<SlotTable>,
    links: Vec<Links>,
    /// The next table, while it waits for unsent requests.
    pub(crate) next: Option<Arc<SlotTable>>,
    /// Changes with each table. Routes also change within an epoch.
    pub(super) number: NonZeroU16,
    /// The local node that has all slots, if the table has no other node.
    pub(super) sole: Option<usize>,
}

/// The links to a node: one per protocol version, since replies are forwarded unchanged.
struct Links {
    /// The index of the node among the local ones.
    local: Option<usize>,
    fast: [Rc<Link>; 2],
    reads: [Rc<Link>; 2],
    /// Separate links for slow commands and for large requests and replies, so that they do not delay others.
    slow: [Rc<Link>; 2],
    large: [Rc<Link>; 2],
    /// Notifies about keys that clients are blocked on.
    blocked: Rc<BlockedLink>,
    /// Unused connections for clients that need their own.
    dedicated_pool: Rc<DedicatedPool>,
    /// Carries transactions across nodes.
    parts: Rc<ParticipantLink>,
    /// Carries reads of several nodes, whose replies must not wait behind those that wait for a standby.
    checked_reads: Rc<ParticipantLink>,
    /// What the table says.
    is_in_takeover: bool,
}

impl Links {
    fn all(&self) -> impl Iterator<Item = &Rc<Link>> {
        self.fast.iter().chain(&self.reads).chain(&self.slow).chain(&self.large)
    }

    fn of(&self, class: Class) -> &[Rc<Link>; 2] {
        match class {
            Class::Fast => &self.fast,
            Class::Reads => &self.reads,
            Class::Slow => &self.slow,
            Class::Large => &self.large,
        }
    }

    fn retire(&self) {
        self.all().for_each(|link| link.retire());
        self.blocked.retire();
    }
}

/// Identifies the links to a node. A node that returns with another address gets new ones.
fn key(table: &SlotTable, index: usize) -> (Option<NodeId>, &str) {
    (table.node(index).id, &table.nodes()[index])
}

fn is_on_first_node(table: &SlotTable) -> bool {
    (0..SLOTS as u16).all(|slot| matches!(table.primary(slot), Primary::Node(0)))
}

/// Returns whether the same node has all slots in two tables, with no other table between them.
fn stays_on_one_node(old: &SlotTable, new: &SlotTable) -> bool {
    new.epoch() <= old.epoch() + 1
        && is_on_first_node(old)
        && is_on_first_node(new)
        && key(old, 0) == key(new, 0)
}

impl Routes {
    /// Routes without any nodes.
    pub(crate) fn nothing() -> Self {
        Routes {
            table: Arc::new(SlotTable::nothing()),
            links: Vec::new(),
            next: None,
            number: NonZeroU16::MIN,
            sole: None,
        }
    }

    /// Returns the table.
    pub(crate) fn table(&self) -> &SlotTable {
        &self.table
    }

    /// Returns the table, for use beyond the time that it is current.
    pub(crate) fn shared_table(&self) -> Arc<SlotTable> {
        self.table.clone()
    }

    /// Adopts another table. Keeps the links to remaining nodes, and retires the others. Connected links announce the
    /// table before they carry requests that are routed by it. A client with tracking has one link per node, which
    /// connects on demand.
    pub(crate) fn adopt(
        &mut self,
        table: Arc<SlotTable>,
        tracker: Option<&Rc<Tracker>>,
        control: impl Fn(Option<NodeId>, &str) -> Arc<Control>,
        connect: impl Fn(&Arc<Control>, Proto, Class) -> Rc<Link>,
    ) {
        let old = std::mem::replace(&mut self.table, table);
        self.next = None;
        let links = self.links.drain(..).enumerate();
        let mut links: HashMap<_, _> =
            links.map(|(index, links)| (key(&old, index), links)).collect();
        for index in 0..self.table.nodes().len() {
            let former =
                old.position(self.table.node(index).number).map(|former| key(&old, former));
            let key = key(&self.table, index);
            let new = || {
                let control = control(key.0, key.1);
                let of = |class| {
                    [Proto::Resp2, Proto::Resp3].map(|proto| connect(&control, proto, class))
                };
                let fast = of(Class::Fast);
                let [reads, slow, large] =
                    [Class::Reads, Class::Slow, Class::Large].map(|class| match tracker {
                        Some(_) => fast.clone(),
                        None => of(class),
                    });
                let blocked = BlockedLink::new(control.clone());
                let [parts, checked_reads] =
                    [(); 2].map(|()| ParticipantLink::new(control.clone()));
                Links {
                    local: control.local(),
                    fast,
                    reads,
                    slow,
                    large,
                    blocked,
                    dedicated_pool: Rc::default(),
                    parts,
                    checked_reads,
                    is_in_takeover: false,
                }
            };
            let kept = links.remove(&key);
            let former = former.filter(|_| kept.is_none()).and_then(|former| links.get(&former));
            let mut links = kept.unwrap_or_else(new);
            links.is_in_takeover = self.table.is_in_takeover(index);
            for link in links.all() {
                link.has_pairs.set(self.table.has_pairs());
                link.adopt(self.table.epoch(), self.table.node(index).is_down);
                link.follow_pair(self.table.is_protected(index), links.is_in_takeover);
            }
            for (link, former) in links.all().zip(former.into_iter().flat_map(Links::all)) {
                link.inherit(former, self.table.has_failed_over(index));
            }
            // This link also shows whether the node is up; the others connect on demand.
            match tracker {
                None => links.fast[0].ensure_started(),
                Some(tracker) if tracker.broadcasts && links.local.is_none() => {
                    links.fast[usize::from(tracker.proto == Proto::Resp3)].ensure_started();
                }
                Some(_) => {}
            }
            self.links.push(links);
        }
        links.values().for_each(Links::retire);
        self.number = self.number.checked_add(1).unwrap_or(NonZeroU16::MIN);
        self.sole = match &self.links[..] {
            [only] => only.local.filter(|_| is_on_first_node(&self.table)),
            _ => None,
        };
        // No node will report changes of keys that have moved.
        if let Some(tracker) = tracker
            && !old.nodes().is_empty()
            && !stays_on_one_node(&old, &self.table)
        {
            tracker.invalidate_all();
        }
    }

    /// Returns whether requests wait for the connection of a link.
    pub(crate) fn has_unsent(&self) -> bool {
        self.links.iter().flat_map(Links::all).any(|link| link.has_unsent())
    }

    /// Returns the links that wait for replies.
    pub(crate) fn busy_links(&self) -> Vec<Rc<Link>> {
        self.links.iter().flat_map(Links::all).filter(|link| link.has_requests()).cloned().collect()
    }

    /// Ends all links. From then on there are no nodes.
    pub(crate) fn retire(&mut self) {
        self.table = Arc::new(SlotTable::nothing());
        self.links.drain(..).for_each(|links| links.retire());
    }

    /// Returns the current index of a node of another table, if it is still there.
    pub(crate) fn index_of(&self, table: &SlotTable, node: usize) -> Option<usize> {
        let wanted = key(table, node);
        (0..self.links.len()).find(|&index| key(&self.table, index) == wanted)
    }

    /// Returns the node that owns a slot, whether or not requests wait for it.
    pub(crate) fn primary(&self, slot: u16) -> Option<usize> {
        match self.table().primary(slot) {
            Primary::Node(node) => Some(node),
            Primary::Unassigned | Primary::Nobody => None,
        }
    }

    /// Returns whether the next table takes a slot from its primary.
    #[inline]
    pub(crate) fn is_about_to_move(&self, slot: u16) -> bool {
        self.next.as_ref().is_some_and(|next| {
            next.has_moved(slot, &self.table)
                || next.has_pairs() && next.primary(slot) == Primary::Unassigned
        })
    }

    /// Returns whether requests for a node wait until its standby serves, or it does so again.
    #[inline]
    pub(crate) fn awaits_takeover(&self, node: usize) -> bool {
        self.table.has_pairs()
            && (self.links[node].is_in_takeover || self.links[node].fast[0].is_holding())
    }

    pub(crate) fn awaits_any_takeover(&self) -> bool {
        (0..self.links.len()).any(|node| self.awaits_takeover(node))
    }

    /// Returns the index of a node among the local ones, if it is one.
    #[inline]
    pub(crate) fn local(&self, node: usize) -> Option<usize> {
        self.links[node].local
    }

    /// Returns the control link to a node.
    pub(crate) fn control(&self, node: usize) -> Arc<Control> {
        self.links[node].blocked.control().clone()
    }

    /// Returns the link for clients that are blocked on keys of a node.
    pub(crate) fn blocked_link(&self, node: usize) -> Rc<BlockedLink> {
        self.links[node].blocked.clone()
    }

    /// Returns the unused connections to a node for clients that need their own.
    pub(crate) fn dedicated_pool(&self, node: usize) -> &Rc<DedicatedPool> {
        &self.links[node].dedicated_pool
    }

    /// Returns the link for transactions to a node, which may have left the table.
    pub(crate) fn participant_link(&self, id: NodeId) -> Result<Rc<ParticipantLink>, Stop> {
        Ok(self.links_to(id)?.parts.clone())
    }

    /// Does the same for checked reads.
    pub(crate) fn reading_link(&self, id: NodeId) -> Result<Rc<ParticipantLink>, Stop> {
        Ok(self.links_to(id)?.checked_reads.clone())
    }

    fn links_to(&self, id: NodeId) -> Result<&Links, Stop> {
        let node = (0..self.links.len()).find(|&node| self.table.node(node).id == Some(id));
        match node.ok_or(Stop::Wait)? {
            node if self.awaits_takeover(node) => Err(Stop::Wait),
            node if self.is_up(node) => Ok(&self.links[node]),
            _ => Err(Stop::Fail(Error::CLUSTER_DOWN)),
        }
    }

    /// Returns the link to a node.
    pub(crate) fn link(&self, node: usize, proto: Proto, class: Class) -> &Rc<Link> {
        let [resp2, resp3] = self.links[node].of(class);
        match proto {
            Proto::Resp2 => resp2,
            Proto::Resp3 => resp3,
        }
    }

    /// Returns whether a node is up, as far as is known.
    pub(crate) fn is_up(&self, node: usize) -> bool {
        self.links[node].fast[0].is_up()
    }

    /// Returns whether a node serves requests of a class.
    pub(crate) fn serves(&self, node: usize, class: Class) -> bool {
        self.is_up(node)
            && (class == Class::Fast
                || self.links[node].of(class).iter().all(|link| link.accepts()))
    }

    /// Returns whether a node runs Larder. Assumed until it is known.
    pub(crate) fn is_larder(&self, node: usize) -> bool {
        let links = &self.links[node];
        // Of the links of a single client, some never connect.
        links.fast[0].is_larder() && !links.blocked.control().is_foreign()
    }

    /// Returns the error for a database that a node does not have: a redis-server may have fewer than Larder.
    pub(crate) fn missing_database(&self, node: usize, db: u8) -> Option<Error> {
        self.links[node].all().find_map(|link| link.missing_database(db))
    }

    /// Returns whether a node has recently refused a request for lack of memory.
    pub(crate) fn may_be_full(&self, node: usize, now: Timestamp) -> bool {
        self.links[node].all().any(|link| link.may_be_full(now))
    }

    /// Returns whether there are nodes, and all serve requests of a class.
    pub(crate) fn are_all_up(&self, class: Class) -> bool {
        !self.links.is_empty() && (0..self.links.len()).all(|node| self.serves(node, class))
    }
}
