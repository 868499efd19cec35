//! Chooses the planner (`coordinator/plan.rs`) for a request, and checks its plan against the state of the links.

use super::Router;
use super::routes::Routes;
use super::scope::Scope;
use crate::cluster::{now_ms, slot_of};
use crate::command::{Action, Found, Group, Merge, Route, channel_topic, config_changes, flag};
use crate::config::Setting;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::merge::{Join, ListedNode};
use crate::coordinator::plan::{self, Part, Planned, Stop, latency};
use crate::resp::{Args, Error};
use crate::state::home;
use crate::stats::unix_us;

impl Router {
    /// Plans a request for links of a class, without executing anything.
    pub(crate) fn plan(
        &self,
        class: Class,
        found: Found,
        db: u8,
        args: Args<'_>,
    ) -> Result<Planned, Stop> {
        let routes = self.routes();
        let table = routes.table();
        let node_of = |slot| self.node_of(&routes, slot);
        let any = found.row.route == Route::AllNodes(Merge::AnyOk);
        let all = !any && matches!(found.row.route, Route::AllNodes(_) | Route::Cursor);
        let needs_all = match found.row.route {
            Route::LocalAndNodes(merge) => plan::needs_all(merge, args),
            _ => all,
        };
        let is_for_nodes = all || matches!(found.row.route, Route::LocalAndNodes(_));
        let writes_all = is_for_nodes && found.row.has(flag::WRITE);
        // Requests about all keys must not overtake those that wait for a slot.
        if all && self.waiting.has_any() || (any || needs_all || writes_all) && table.is_awaited() {
            return Err(Stop::Wait);
        }
        if needs_all && routes.awaits_any_takeover() {
            return Err(Stop::Wait);
        }
        // No node shows the keys of a slot that is between two primaries.
        if all && plan::reads_all_keys(found) && table.has_unassigned() {
            return Err(Stop::Wait);
        }
        // A snapshot would undo a flush or a change of functions, even if no node is up to refuse it.
        if writes_all && table.awaits_all() {
            return Err(if table.has_unassigned() {
                Stop::Wait
            } else {
                Stop::Fail(Error::CLUSTER_DOWN)
            });
        }
        let has_one_node = || self.server.process.is_server() && table.nodes().len() == 1;
        let planned = match found.row.route {
            Route::Local
            | Route::Coordinators(_)
            | Route::Leader
            | Route::Transaction
            | Route::Watch
            | Route::Subscribe
            | Route::Unsubscribe
            | Route::Track => {
                return Ok(Planned::Local);
            }
            Route::Channel => {
                let node = node_of(home::publishing_slot(channel_topic(found.row), args.at(1)))?;
                Planned::Parts(vec![Part::whole(node, db, args)], Join::Whole)
            }
            Route::OneSlot => match plan::one_slot(found, args) {
                Ok(slot) => {
                    Planned::Parts(vec![Part::whole(node_of(slot)?, db, args)], Join::Whole)
                }
                Err(error) => match self.scope(found, args)? {
                    Scope::OneNode(node) if error == Error::CROSS_SLOT => {
                        Planned::Parts(vec![Part::whole(node, db, args)], Join::Whole)
                    }
                    _ => plan::apart(node_of, db, found, args, error)?,
                },
            },
            Route::Split(merge) => {
                plan::split(table.nodes().len(), node_of, db, found, args, merge)?
            }
            Route::Combine => {
                let bytes_max = self.server.config.number_of(Setting::GatherMax);
                // Links of a single client may not know it.
                let is_larder = |node: usize| routes.control(node).is_larder();
                plan::combine(node_of, is_larder, bytes_max, db, found, args)?
            }
            // This server refuses it if it does not act as a cluster.
            Route::AllNodes(_)
                if found.row.group == Group::Cluster && !self.server.is_cluster() =>
            {
                return Ok(Planned::Local);
            }
            // A lone server replies like one Redis, without the address of its node.
            Route::AllNodes(Merge::Texts | Merge::LatencyLatest) if has_one_node() => {
                Planned::Parts(vec![Part::whole(0, db, args)], Join::Whole)
            }
            Route::AllNodes(merge) if latency::has(merge) => {
                latency::plan(table.nodes(), db, args, merge, unix_us() / 1_000_000)
            }
            Route::AllNodes(Merge::AnyOk) => {
                let up = (0..table.nodes().len()).filter(|&node| routes.is_up(node));
                let parts: Vec<Part> = up.map(|node| Part::whole(node, 0, args)).collect();
                if parts.is_empty() {
                    return Err(Stop::Fail(Error::CLUSTER_DOWN));
                }
                Planned::Parts(parts, Join::Merge { merge: Merge::AnyOk, keys: 0 })
            }
            Route::AllNodes(_) if found.action == Action::HotKeys => {
                let parts = (0..table.nodes().len()).map(|node| Part::whole(node, db, args));
                Planned::Parts(parts.collect(), Join::HotKeys)
            }
            Route::AllNodes(merge) => plan::all_nodes(table, has_one_node(), db, args, merge)?,
            Route::Cursor => plan::cursor(table, node_of, db, args)?,
            Route::LocalAndNodes(merge) => {
                // Otherwise, the change would be applied only partly.
                if needs_all && !routes.are_all_up(class) {
                    return Err(Stop::Fail(Error::CLUSTER_DOWN));
                }
                if merge == Merge::ConfigSet {
                    config_changes(&self.server.config, args)?;
                }
                let up = (0..table.nodes().len()).filter(|&node| routes.is_up(node)).collect();
                let is_larder = |node: usize| routes.is_larder(node);
                let known = plan::Nodes { table, up, down: self.down_nodes(&routes) };
                // These commands do not depend on the database, so use one that every node has.
                plan::local_and_nodes(&known, is_larder, 0, args, merge)?
            }
        };
        if all && !routes.are_all_up(Class::Fast) {
            return Err(Stop::Fail(Error::CLUSTER_DOWN));
        }
        check_nodes(&routes, class, &planned)?;
        Ok(planned)
    }

    /// Returns the node of a request's keys, unless they are on several.
    pub(crate) fn only_node(&self, found: Found, args: Args<'_>) -> Result<Option<usize>, Stop> {
        let routes = self.routes();
        let mut slots = found.row.keys.positions(args).map(|at| slot_of(args.at(at)));
        let first = self.node_of(&routes, slots.next().unwrap_or(0))?;
        for slot in slots {
            if self.node_of(&routes, slot)? != first {
                return Ok(None);
            }
        }
        Ok(Some(first))
    }

    /// Returns the nodes that are down, according to the leader or to the links.
    fn down_nodes(&self, routes: &Routes) -> Vec<ListedNode> {
        let mut down: Vec<ListedNode> = Vec::new();
        if let Some(cluster) = self.server.cluster_handle() {
            down.extend(cluster.view().down_nodes(now_ms()).into_iter().map(|(addr, ms)| {
                ListedNode {
                    addr: addr.to_owned(),
                    down_s: ms.unwrap_or(0) / 1000,
                    problem: String::new(),
                }
            }));
        }
        for (position, addr) in routes.table().nodes().iter().enumerate() {
            let Some(problem) = routes.control(position).down() else { continue };
            match down.iter_mut().find(|node| node.addr == *addr) {
                Some(node) => node.problem = problem.to_string(),
                None => down.push(ListedNode {
                    addr: addr.clone(),
                    down_s: 0,
                    problem: problem.to_string(),
                }),
            }
        }
        down
    }
}

/// Checks the nodes of a plan before anything is sent, so that a command that cannot succeed changes nothing.
fn check_nodes(routes: &Routes, class: Class, planned: &Planned) -> Result<(), Error> {
    let Planned::Parts(parts, join) = planned else { return Ok(()) };
    if !join.tolerates_down_nodes() && !parts.iter().all(|part| routes.serves(part.node, class)) {
        return Err(Error::CLUSTER_DOWN);
    }
    let missing = parts.iter().find_map(|part| routes.missing_database(part.node, part.highest_db));
    missing.map_or(Ok(()), Err)
}
