//! Gathers the figures for a scrape by Prometheus.
//!
//! `/metrics` describes one member, so a `larder server` would need a scrape for its coordinator and for each of its
//! nodes. [`SERVER`] describes them all in one response, in which sums over all servers count everything once: requests
//! are those of the coordinator, as the nodes see the same ones again, and keys are those of owners, as standbys hold
//! copies of them.

use super::Source;
use super::families::{Figures, Scrape, TableState};
use crate::cluster::SLOTS;
use crate::inspect::replication::is_standby;
use crate::report::{Pair, Standbys, Statistics, Transactions};
use crate::server::{Role, Server};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The path of the metrics of a whole server.
pub(super) const SERVER: &str = "/metrics/server";

/// The sections of a coordinator's report that the metrics need. For none of them do nodes have to count their keys.
const EXPORTED: [&str; 6] = ["server", "cluster", "traffic", "commands", "errors", "nodes"];

impl Source {
    /// Returns the content of `/metrics`.
    pub(super) async fn scrape_member(&self) -> Scrape {
        Scrape { own: self.figures(&self.server).await, nodes: BTreeMap::new() }
    }

    /// Returns the content of [`SERVER`].
    pub(super) async fn scrape_server(&self) -> Scrape {
        let process = &self.server.process;
        let nodes = if process.is_server() { process.nodes() } else { Vec::new() };
        let nodes = nodes.iter().map(|node| async move {
            let address = node.cluster_handle()?.address.clone();
            Some((address, self.figures_without_copies(node).await))
        });
        // During a long script, the timeouts of the members would otherwise add up to more than that of the scrape.
        let (mut own, nodes) =
            tokio::join!(self.figures_without_copies(&self.server), join_all(nodes));
        if own.standbys.is_none() && own.table.is_some() {
            own.standbys = Some(no_standbys(&self.server));
        }
        Scrape { own, nodes: nodes.into_iter().flatten().collect() }
    }

    async fn figures_without_copies(&self, member: &Arc<Server>) -> Figures {
        match member.store.as_ref().filter(|_| is_standby(member)) {
            Some(store) => Figures {
                standby_bytes: Some(store.budget.used() as u64),
                ..self.figures_from(member, None)
            },
            None => self.figures(member).await,
        }
    }

    async fn figures(&self, member: &Arc<Server>) -> Figures {
        let report = match member.role {
            Role::Node => self.node_report(member).await,
            Role::Coordinator => self.report(&EXPORTED).await,
        };
        // If the data of the keys or of the nodes is unavailable, that of the member itself is still useful.
        let report =
            report.inspect_err(|error| tracing::warn!("the metrics are incomplete: {error:#}"));
        self.figures_from(member, report.ok())
    }

    fn figures_from(&self, member: &Server, report: Option<Statistics>) -> Figures {
        let has_keys = report.is_some() && member.role == Role::Node;
        let report = report.unwrap_or_else(|| Statistics::without_keys(member));
        let cluster = member.cluster_handle().filter(|_| member.role != Role::Node);
        Figures {
            warnings: self.warnings(member, &report.nodes),
            report,
            has_keys,
            standby_bytes: None,
            transactions: Transactions::of(member),
            standbys: cluster.and_then(|cluster| cluster.standbys()),
            streams: Some(member.replication.status())
                .filter(|own| own.streams > 0)
                .map(|own| (own.streams, own.stalls)),
            fills: member.store.as_ref().map(|store| store.fills.stats()),
            saves: member.saves.directory().map(|_| member.saves.status()),
            log: member.log.outflow().map(|_| member.log.status()),
            table: table_state(member),
        }
    }
}

/// Describes a cluster that has no standbys. Without these series, its dashboard would look like a failed scrape.
fn no_standbys(coordinator: &Server) -> Standbys {
    let view = coordinator.cluster_handle().map(|cluster| cluster.cluster_view());
    let owners = view.iter().flat_map(|view| view.table.members.values());
    Standbys {
        unprotected_slots: SLOTS as u64,
        pairs: owners
            .map(|owner| Pair { owner: owner.address.clone(), ..Pair::default() })
            .collect(),
        ..Standbys::default()
    }
}

/// Returns what a coordinator of a cluster knows of the slot table. `None` for all other members.
fn table_state(member: &Server) -> Option<TableState> {
    let cluster = member.cluster_handle()?;
    let view = cluster.cluster_view();
    let status = view.status.as_ref()?;
    Some(TableState {
        lost_keys: cluster.imports.lost(),
        is_writable: status.unwritable.is_none(),
        slots_to_move: status.planned,
        copied_percent: status.copied_percent(),
    })
}
