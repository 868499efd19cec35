//! Decides which requests a local node executes without a link (`node/local.rs`).

use super::Router;
use super::dedicated::DedicatedLinks;
use super::scope::{Scope, concerns_all};
use crate::command::{Found, Route, Runner, channel_slot, flag, queued};
use crate::coordinator::plan::{needs_others, one_slot};
use crate::resp::Args;
use crate::server::Queue;
use std::num::NonZeroU16;

/// Where a request is executed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Place {
    /// At the local node with this index.
    Local(usize),
    /// At one node of another process.
    Remote,
    /// At the coordinator or at several nodes, or its slot has no primary now.
    Other,
}

impl Router {
    /// Returns the local node that executes all requests, if there is one.
    #[inline(always)]
    pub(crate) fn sole(&self) -> Option<usize> {
        let routes = self.routes();
        routes.sole.filter(|_| routes.next.is_none() && !self.waiting.has_any())
    }

    /// Returns whether there are primaries, and all belong to this process.
    pub(crate) fn are_all_local(&self) -> bool {
        let routes = self.routes();
        let mut nodes = 0..routes.table().nodes().len();
        !nodes.is_empty() && nodes.all(|node| routes.local(node).is_some())
    }

    #[inline]
    pub(crate) fn table_number(&self) -> NonZeroU16 {
        self.routes().number
    }

    fn place_of_node(&self, node: Option<usize>) -> Place {
        node.map_or(Place::Other, |node| {
            self.routes().local(node).map_or(Place::Remote, Place::Local)
        })
    }

    #[inline]
    pub(crate) fn place_of_slot(&self, slot: u16) -> Place {
        self.place_of_node(self.node_of(&self.routes(), slot).ok())
    }

    pub(crate) fn place(&self, found: Found, args: Args<'_>) -> Place {
        let (row, sole) = (found.row, self.sole().map(Place::Local));
        let by_keys = || self.place_of_node(self.only_node(found, args).ok().flatten());
        match row.route {
            _ if found.runner == Runner::Apply => sole.unwrap_or(Place::Other),
            _ if row.has(flag::ADMIN) => Place::Other,
            Route::Channel => {
                let of_slot = |slot| self.place_of_slot(slot);
                sole.or_else(|| channel_slot(row, args).map(of_slot)).unwrap_or(Place::Other)
            }
            Route::AllNodes(_) | Route::Cursor if concerns_all(found) => {
                sole.unwrap_or(Place::Other)
            }
            Route::Watch => sole.unwrap_or_else(by_keys),
            Route::OneSlot | Route::Split(_) | Route::Combine => {
                let is_whole = || {
                    !needs_others(found, args)
                        && (row.route != Route::OneSlot || one_slot(found, args).is_ok())
                };
                self.sole_for_any_keys().map(Place::Local).unwrap_or_else(|| {
                    match self.scope(found, args) {
                        Ok(Scope::OneNode(node)) => self.place_of_node(Some(node)),
                        Ok(Scope::OneSlot) => by_keys(),
                        Ok(Scope::Unlocked) if is_whole() => by_keys(),
                        _ => Place::Other,
                    }
                })
            }
            _ => Place::Other,
        }
    }

    /// Returns whether all commands of a transaction go to nodes of other processes.
    pub(crate) fn is_remote(&self, queue: &Queue) -> bool {
        let is_plain = |found: Found| found.row.run.runs.is_none();
        queued(queue)
            .all(|(found, args)| is_plain(found) && self.place(found, args) == Place::Remote)
    }

    /// Returns the local node that watches all keys of these dedicated links, unless the table has changed since.
    pub(in crate::coordinator) fn watcher(
        &self,
        dedicated_links: &DedicatedLinks,
    ) -> Option<usize> {
        dedicated_links.local.filter(|_| dedicated_links.epoch == self.routes().table().epoch())
    }

    /// Returns the local node that can execute a whole transaction, with the keys that `dedicated_links` watch.
    pub(in crate::coordinator) fn node_of_queue(
        &self,
        queue: &Queue,
        dedicated_links: Option<&DedicatedLinks>,
    ) -> Option<usize> {
        let sole = self.sole();
        let mut node = if let Some(dedicated_links) = dedicated_links {
            Some(self.watcher(dedicated_links)?)
        } else {
            sole
        };
        for (found, args) in queued(queue) {
            // A node cannot return a script within a transaction, and has other cursors for SCAN.
            if found.row.run.runs.is_some() && sole.is_none() || found.row.route == Route::Cursor {
                return None;
            }
            match self.place(found, args) {
                Place::Local(its) if *node.get_or_insert(its) == its => {}
                _ if found.row.has(flag::ANY_NODE) => {}
                _ => return None,
            }
        }
        node
    }
}
