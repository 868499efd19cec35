//! What only earlier releases need: the public views of a cluster, and the parked slots of feature level 1.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

pub(super) mod parked;
pub(crate) mod table;

pub use table::{Runs, Table, View};

use crate::cluster::{
    ClusterHandle, ClusterId, Description, Epoch, Incompatible, Member, NodeId, Status, Versions,
};
use crate::report::ClusterReport;
use serde::{Deserialize, Serialize};

#[deprecated(note = "use `cluster::ClusterHandle`")]
pub type Local = ClusterHandle;
#[deprecated(note = "use `cluster::HEARTBEAT_GAP_MS`")]
pub const HURRY_MS: u64 = crate::cluster::HEARTBEAT_GAP_MS;

#[deprecated(note = "it lacks the newer fields: read `LARDER CLUSTER`")]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Overview {
    pub id: NodeId,
    pub is_coordinator: bool,
    pub service: ClusterReport,
    #[serde(default)]
    pub cluster: Option<ClusterId>,
    pub epoch: Epoch,
    pub nodes: Vec<(Member, u16)>,
    pub down: Vec<NodeId>,
    pub has_lease: Option<bool>,
    pub status: Option<Status>,
    #[serde(default)]
    pub member_protocol: Option<Versions>,
    #[serde(default)]
    pub protocols: Vec<(NodeId, u16)>,
    #[serde(default)]
    pub incompatible: Vec<Incompatible>,
    #[serde(default)]
    pub strangers: Vec<String>,
}

impl Overview {
    pub fn of(cluster: &ClusterHandle) -> Self {
        let all = Description::of(cluster);
        Overview {
            id: all.id,
            is_coordinator: all.is_coordinator,
            service: all.service,
            cluster: all.cluster,
            epoch: all.epoch,
            nodes: all.nodes,
            down: all.down,
            has_lease: all.has_lease,
            status: all.status,
            member_protocol: all.member_protocol,
            protocols: all.protocols,
            incompatible: all.incompatible,
            strangers: all.strangers,
        }
    }
}
