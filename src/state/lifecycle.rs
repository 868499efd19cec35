//! The phase of a process, from which requests, INFO, `/healthz`, Sentinel and systemd all derive their answers.

use super::durability::saves::AtStop;
use super::process::Process;
use super::{Role, Server};
use crate::cluster::{ClusterHandle, ELECTION_MAX_MS, MemberState, NodeId, now_ms, stop};
use crate::config::Setting;
use crate::config::file::FILE;
use crate::feature::Feature;
use crate::filesystem::deferred;
use crate::resp::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

pub(crate) const LOADING: Error = Error::new("LOADING Redis is loading the dataset in memory");

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Phase {
    /// A server loads its keys, or waits for its cluster. Requests get `-LOADING`.
    Loading,
    Serving,
    /// The nodes of a server save their keys, or hand them over. If a save fails, the server goes back to serving.
    Draining,
    /// The members close their connections.
    Stopped,
}

impl Process<Server> {
    pub(crate) fn coordinator(&self) -> Option<Arc<Server>> {
        self.members().into_iter().find(|member| member.role == Role::Coordinator)
    }

    pub(crate) fn nodes(&self) -> Vec<Arc<Server>> {
        self.members().into_iter().filter(|member| member.role == Role::Node).collect()
    }

    pub(crate) fn node_ids(&self) -> Vec<NodeId> {
        self.nodes().iter().filter_map(|node| Some(node.member()?.id)).collect()
    }

    /// Returns whether this is a server that is meant to keep its keys. Such a server is expected back after a stop, so
    /// it remains a voter, and lets no key be evicted.
    pub(crate) fn has_log_or_standby(&self) -> bool {
        let nodes = self.nodes();
        self.is_server()
            && (nodes.len() > 1 || nodes.iter().any(|node| node.config.is_yes(Setting::Appendonly)))
    }

    pub(crate) fn has_member(&self, id: NodeId) -> bool {
        self.members().iter().any(|member| member.cluster_handle().is_some_and(|it| it.id == id))
    }

    /// Returns whether a message of a member may be handled. One of another process ends being alone. It is ignored
    /// while the slot table exists only in memory, since a crash would make the server forget that member.
    pub(crate) fn admits(&self, id: NodeId) -> bool {
        if (self.is_alone() || deferred::is_active()) && !self.has_member(id) {
            self.set_alone(false);
            return !deferred::is_active();
        }
        true
    }

    /// Returns whether its nodes have directories for snapshots.
    pub(crate) fn saves(&self) -> bool {
        self.nodes().iter().filter_map(|it| it.node()).any(|node| node.saves.directory().is_some())
    }

    pub(crate) fn have_nodes_ended(&self) -> bool {
        self.nodes().iter().all(|node| node.member().is_none_or(|it| it.has_ended()))
    }

    /// Returns whether the cluster has members in other processes, apart from lost ones.
    pub(crate) fn has_others_in(&self, cluster: &ClusterHandle) -> bool {
        let view = cluster.view();
        let members = view.status.iter().flat_map(|status| &status.members);
        let up = members.filter(|member| member.state != MemberState::Down).map(|it| it.id);
        up.chain(view.table.members.values().map(|it| it.id)).any(|id| !self.has_member(id))
    }
}

impl Server {
    /// Returns the `save` rules that apply. Beside a log, these are only rules from a flag, a file or CONFIG SET: the log
    /// has all that a snapshot would have, which would only take room and disk time. But a job that copies `dump.rdb` relies on
    /// the default rules.
    pub(crate) fn save_rules(&self) -> String {
        let rules = self.config.text_of(Setting::Save).to_string();
        let at_start = FILE.get().map(|file| &file.at_start);
        let are_default = at_start.is_some_and(|it| {
            it.has_default_save && !it.has_dump_of_jobs && it.value("save") == rules
        }) && !self.metadata.current().settings.contains_key("save");
        if are_default && self.config.is_yes(Setting::Appendonly) { String::new() } else { rules }
    }

    /// Returns the phase of this member's process. Only `larder server` loads and drains as a whole.
    pub(crate) fn phase(&self) -> Phase {
        let process = &self.process;
        let is_draining =
            |node: &Arc<Server>| node.member().is_some_and(|it| it.is_ending.load(Relaxed));
        let is_saving = |member: &Arc<Server>| {
            let phase = member.cluster_handle().and_then(|cluster| cluster.stop.phase());
            phase.is_some_and(|phase| phase != stop::Phase::Failed)
        };
        if self.is_stopping() {
            Phase::Stopped
        } else if process.is_loading.load(SeqCst) {
            Phase::Loading
        } else if process.is_server()
            && (process.coordinator().iter().any(is_saving)
                || process.nodes().iter().all(is_draining))
        {
            Phase::Draining
        } else {
            Phase::Serving
        }
    }

    /// Returns whether nodes keep completion records, by which requests outlast a failover.
    pub(crate) fn hides_failovers(&self) -> bool {
        self.cluster_handle().is_some_and(|it| it.routes.borrow().has_pairs())
    }

    /// Refuses what the plural `subject` names while the cluster may have members that lack the feature.
    pub(crate) fn check_feature(&self, feature: Feature, subject: &str) -> Result<(), Error> {
        if self.metadata.supports(feature) || self.cluster_handle().is_none() {
            return Ok(());
        }
        Err(Error::from(format!(
            "ERR {subject} need feature level {}: when all members run this release, run `larder cluster upgrade`",
            feature.level()
        )))
    }

    /// Returns whether no election or takeover is to be expected, so that requests would wait in vain.
    pub(crate) fn lacks_quorum(&self) -> bool {
        let coordinator = self.local_coordinator().map_or(self, Arc::as_ref);
        coordinator.cluster_handle().is_some_and(|it| it.lacks_quorum.load(Relaxed))
    }

    /// Returns whether requests may wait for a node that is down. If they did while their clients are dismissed, they
    /// could run after the requests that these clients have sent to other servers.
    pub(crate) fn lets_requests_wait(&self) -> bool {
        !self.lacks_quorum()
            && self.cluster_handle().is_none_or(|it| !it.is_dismissing.load(Relaxed))
    }

    /// Returns whether a new leader may soon renew a lease that has ended at this time.
    pub(crate) fn expects_renewal(&self, until_ms: u64) -> bool {
        until_ms > 0 && now_ms().saturating_sub(until_ms) < ELECTION_MAX_MS && !self.lacks_quorum()
    }

    /// Returns why even the connected clients of this `larder server` should go elsewhere, if so. An election or a takeover
    /// is no reason, since requests outlast these.
    pub(crate) fn why_out_of_service(&self) -> Option<&'static str> {
        let cluster = self
            .cluster_handle()
            .filter(|_| self.process.is_server() && !self.process.is_alone())?;
        if cluster.lacks_quorum.load(Relaxed) {
            return Some("this server reaches no leader with a majority of the voters");
        }
        cluster
            .is_withdrawn
            .load(Relaxed)
            .then_some("this server cannot reach nodes that other servers reach")
    }

    /// Returns why new clients should go elsewhere, if so.
    pub(crate) fn why_unavailable(&self) -> Option<String> {
        let report = self.cluster_handle().map(|cluster| cluster.service_report());
        let problem = report.filter(|report| !report.serving).map(|report| report.problem);
        problem.or_else(|| self.why_out_of_service().map(str::to_owned)).or_else(|| {
            match self.phase() {
                Phase::Loading => Some("this server is loading its keys".to_owned()),
                Phase::Serving => None,
                Phase::Draining | Phase::Stopped => Some("this server is stopping".to_owned()),
            }
        })
    }

    /// Returns whether the keys are out of reach, since the server loads them or, being alone, saves them for its stop.
    /// Clients would otherwise get `-CLUSTERDOWN`, which those of a single Redis do not survive.
    #[inline]
    pub(crate) fn withholds_keys(&self) -> bool {
        (self.process.is_loading.load(SeqCst) || self.process.is_closing())
            && !self.is_sentinel()
            && self.phase() != Phase::Serving
    }

    pub(crate) fn at_stop(&self) -> AtStop {
        *self.at_stop.lock()
    }

    /// Records the option of a stop. A later stop without one does not take it back.
    pub(crate) fn set_at_stop(&self, at_stop: AtStop) {
        if at_stop != AtStop::Default {
            *self.at_stop.lock() = at_stop;
        }
    }

    /// Begins to save the nodes of `server` or `up`, or to hand their keys to other processes, after which all members
    /// stop. Returns false if this is not the coordinator of such nodes, or nothing is to be kept.
    pub(crate) fn stop_with_nodes(&self, is_forced: bool) -> bool {
        let process = &self.process;
        let has_nodes = self.role == Role::Coordinator && !process.nodes().is_empty();
        let Some(cluster) = self.cluster_handle().filter(|_| has_nodes) else { return false };
        if deferred::abandon() {
            self.set_at_stop(AtStop::NoSave);
        }
        let has_others = process.has_others_in(cluster);
        let keeps = (process.saves() || has_others) && self.at_stop() != AtStop::NoSave;
        if keeps {
            process.is_closing.store(process.is_server() && !has_others, SeqCst);
            cluster.stop.order(is_forced, true);
            if process.is_closing() {
                self.clients.end_waits();
            }
        }
        keeps
    }
}
