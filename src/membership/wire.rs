//! The messages between members: requests, each with an answer.
//!
//! A message is a map. One of its fields depends on the kind of message, and one names the sender's cluster. Most
//! values are maps, too. So older releases can skip fields and kinds that newer ones add (`cluster/protocol/versions.rs`).

use crate::cluster::commit::Inquiry;
use crate::cluster::metadata::{Edit, EditId, Edited, Metadata, Patch, Stamp};
use crate::cluster::migration::colocation::{Survey, Vote};
use crate::cluster::status::delays::Delay;
use crate::cluster::status::machines::{Card, Register};
use crate::cluster::stop::{self, Readiness};
use crate::cluster::{
    ClusterId, Epoch, Grant, Heartbeat, NodeId, Profile, Status, VoterId, VoterOrder,
};
use libp2p::PeerId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::net::SocketAddr;

/// Maximum length of a RESP address.
const ADDRESS_MAX: usize = 300;

/// A request as it is sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "RequestFields", into = "RequestFields")]
pub(super) struct SentRequest {
    /// The sender's cluster. `None` if it has none yet, or does not know clusters by id.
    pub(super) cluster: Option<ClusterId>,
    /// The settings of a node, with its heartbeats.
    pub(super) profile: Option<Profile>,
    /// The sender's metadata, with its heartbeats.
    pub(super) holding: Option<Holding>,
    pub(super) card: Option<Card>,
    /// With heartbeats: to how many coordinators the sender is connected, counting itself.
    pub(super) coordinators: Option<usize>,
    pub(super) request: Request,
}

/// What a heartbeat says about metadata.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Holding {
    /// The highest feature level of the sender's release.
    pub(super) supports: u16,
    /// What it has applied.
    pub(super) stamp: Stamp,
    /// It has a directory for snapshots, which the setting `save` needs.
    pub(super) can_save: bool,
    /// It has a `disk-dir`. The setting `maxdisk` needs one of the two directories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_disk_dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) vote: Option<Vote>,
    pub(super) survey: Survey,
    /// The number of nodes with slots that are up, but that this coordinator has not reached for a while.
    pub(super) unreachable: Option<u16>,
    /// The nodes that answer this member late.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) delays: Vec<Delay>,
    /// The memory of a node's exempt keys, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) exempt_bytes: Option<u64>,
    /// The stored settings for which the member has another value. `None` stands for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) own_settings: Option<Vec<String>>,
}

/// What a grant says about metadata, and to operators.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Offer {
    pub(super) stamp: Stamp,
    /// `None` if the member has it, or gets a patch.
    pub(super) metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) patch: Option<Patch>,
    /// What an operator should do about the feature level.
    pub(super) advice: Option<String>,
    /// Whom slots wait for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) waits: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) register: Option<Register>,
}

/// A request.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Request {
    /// To a coordinator.
    Heartbeat(Heartbeat),
    /// From the leader: a heartbeat will be answered with a table of this epoch, or with another change.
    News(Epoch),
    /// Between two processes that both act as the leader: whether the sender has decided on a table, and since when
    /// it has been the leader, in milliseconds since 1970.
    Rival(bool, u64),
    /// From a coordinator: give your slots to others, and stop.
    Leave,
    /// From a coordinator, on behalf of an operator: swap roles with your standby.
    Failover,
    /// From a coordinator, on behalf of an operator: retry failed copies of keys to the next primaries of their slots.
    /// `true`: if that fails again, give the slots up without them.
    Rebalance(bool),
    /// From a coordinator to the leader, on behalf of an operator: do not wait for this node any longer.
    Abandon(NodeId),
    /// The same: this machine is gone for good.
    Shrink(String),
    /// Between coordinators: asks whether the receiver has no cluster yet.
    Founding,
    /// Between voters.
    Group(Frame),
    /// From a coordinator to the leader, on behalf of an operator.
    Voters(VoterOrder),
    /// From a coordinator to the leader, on behalf of an operator: stop the whole cluster.
    Stop(stop::Order),
    /// From the leader, repeatedly, while it does that.
    Stopping(stop::Progress),
    /// To all coordinators, repeatedly: the leader is to edit the metadata.
    Edit(EditId, Edit),
    /// From the leader: the result.
    Edited(EditId, Edited),
    /// Between nodes, through the leader, with the epoch of the first sender's table.
    Inquiries(Epoch, Vec<Inquiry>),
    /// Says only to which cluster the sender belongs. Requests that only newer releases know are read as this one.
    Empty,
}

/// The serialized form of a request.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct RequestFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    heartbeat: Option<Heartbeat>,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<Profile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    news: Option<News>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rival: Option<Rival>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leave: Option<Leave>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failover: Option<Failover>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rebalance: Option<Rebalance>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abandon: Option<NodeId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    founding: Option<Founding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shrink: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    card: Option<Card>,
    #[serde(skip_serializing_if = "Option::is_none")]
    coordinators: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<Frame>,
    #[serde(skip_serializing_if = "Option::is_none")]
    voters: Option<VoterOrder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<stop::Order>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stopping: Option<stop::Progress>,
    #[serde(skip_serializing_if = "Option::is_none")]
    holding: Option<Holding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edit: Option<(EditId, Edit)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edited: Option<(EditId, Edited)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inquiries: Option<(Epoch, Vec<Inquiry>)>,
}

#[derive(Serialize, Deserialize)]
struct News {
    epoch: Epoch,
}

#[derive(Serialize, Deserialize)]
struct Rival {
    has_table: bool,
    since_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Leave {}

#[derive(Serialize, Deserialize)]
struct Failover {}

#[derive(Serialize, Deserialize)]
struct Founding {}

#[derive(Serialize, Deserialize)]
struct Rebalance {
    force: bool,
}

/// A request between voters. Only `membership/group` interprets the text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Frame {
    /// The answer repeats it.
    pub(super) number: u64,
    pub(super) group: u64,
    pub(super) from: VoterId,
    pub(super) to: VoterId,
    pub(super) text: String,
}

/// The answer to a [`Frame`].
#[derive(Serialize, Deserialize)]
struct Reply {
    number: u64,
    text: String,
}

#[derive(Serialize, Deserialize)]
struct Duplicate {
    address: String,
}

impl From<SentRequest> for RequestFields {
    fn from(
        SentRequest { cluster, profile, holding, card, coordinators, request }: SentRequest,
    ) -> Self {
        let mut fields = RequestFields {
            cluster,
            profile,
            holding,
            card,
            coordinators,
            ..RequestFields::default()
        };
        match request {
            Request::Heartbeat(heartbeat) => fields.heartbeat = Some(heartbeat),
            Request::News(epoch) => fields.news = Some(News { epoch }),
            Request::Rival(has_table, since_ms) => {
                fields.rival = Some(Rival { has_table, since_ms });
            }
            Request::Leave => fields.leave = Some(Leave {}),
            Request::Failover => fields.failover = Some(Failover {}),
            Request::Rebalance(force) => fields.rebalance = Some(Rebalance { force }),
            Request::Abandon(id) => fields.abandon = Some(id),
            Request::Shrink(machine) => fields.shrink = Some(machine),
            Request::Founding => fields.founding = Some(Founding {}),
            Request::Group(frame) => fields.group = Some(frame),
            Request::Voters(order) => fields.voters = Some(order),
            Request::Stop(order) => fields.stop = Some(order),
            Request::Stopping(progress) => fields.stopping = Some(progress),
            Request::Edit(id, edit) => fields.edit = Some((id, edit)),
            Request::Edited(id, result) => fields.edited = Some((id, result)),
            Request::Inquiries(epoch, all) => fields.inquiries = Some((epoch, all)),
            Request::Empty => {}
        }
        fields
    }
}

impl From<RequestFields> for SentRequest {
    fn from(mut fields: RequestFields) -> Self {
        let (cluster, profile, holding) = (fields.cluster, fields.profile.take(), fields.holding);
        let (card, coordinators) = (fields.card.take(), fields.coordinators);
        let request = match fields {
            RequestFields { heartbeat: Some(heartbeat), .. } => Request::Heartbeat(heartbeat),
            RequestFields { news: Some(News { epoch }), .. } => Request::News(epoch),
            RequestFields { rival: Some(Rival { has_table, since_ms }), .. } => {
                Request::Rival(has_table, since_ms)
            }
            RequestFields { leave: Some(Leave {}), .. } => Request::Leave,
            RequestFields { failover: Some(Failover {}), .. } => Request::Failover,
            RequestFields { rebalance: Some(Rebalance { force }), .. } => Request::Rebalance(force),
            RequestFields { abandon: Some(id), .. } => Request::Abandon(id),
            RequestFields { shrink: Some(machine), .. } => Request::Shrink(machine),
            RequestFields { founding: Some(Founding {}), .. } => Request::Founding,
            RequestFields { group: Some(frame), .. } => Request::Group(frame),
            RequestFields { voters: Some(order), .. } => Request::Voters(order),
            RequestFields { stop: Some(order), .. } => Request::Stop(order),
            RequestFields { stopping: Some(progress), .. } => Request::Stopping(progress),
            RequestFields { edit: Some((id, edit)), .. } => Request::Edit(id, edit),
            RequestFields { edited: Some((id, result)), .. } => Request::Edited(id, result),
            RequestFields { inquiries: Some((epoch, all)), .. } => Request::Inquiries(epoch, all),
            _ => Request::Empty,
        };
        SentRequest { cluster, profile, holding, card, coordinators, request }
    }
}

/// An answer as it is sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "AnswerFields", into = "AnswerFields")]
pub(super) struct SentAnswer {
    /// As in [`SentRequest`].
    pub(super) cluster: Option<ClusterId>,
    pub(super) answer: Answer,
    /// The sender needs the receiver's heartbeats only now and then (`network/pacing.rs`).
    pub(super) is_observer: bool,
    /// The coordinators to which the sender is connected, if the receiver has counted fewer.
    pub(super) referrals: Vec<Referral>,
}

/// Where a coordinator listens for members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Referral {
    /// Its name in libp2p.
    pub(super) peer: Vec<u8>,
    pub(super) addresses: Vec<SocketAddr>,
}

/// An answer.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Answer {
    /// From the leader, to a heartbeat.
    Grant(Box<Grant>, Box<Origin>),
    /// Between voters: the number of the frame, and the text, which is empty if the voter is not ready.
    Group(u64, String),
    /// From the leader, to a heartbeat: another process with the sender's id is running at this address. From any
    /// coordinator, with the sender's own address: the coordinator announces that address, too.
    Duplicate(String),
    /// To [`Request::Stopping`].
    Readiness(Readiness),
    /// To [`Request::Founding`], if so: the addresses that its `--join` names.
    Unfounded(Vec<String>),
    /// The request was received.
    Noted,
}

/// The serialized form of an answer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct AnswerFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<Box<Grant>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<Box<Origin>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<Reply>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duplicate: Option<Duplicate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness: Option<Readiness>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unfounded: Option<Vec<String>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_observer: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    referrals: Vec<Referral>,
}

impl From<SentAnswer> for AnswerFields {
    fn from(SentAnswer { cluster, answer, is_observer, referrals }: SentAnswer) -> Self {
        let mut fields =
            AnswerFields { cluster, is_observer, referrals, ..AnswerFields::default() };
        match answer {
            Answer::Grant(grant, origin) => {
                (fields.grant, fields.origin) = (Some(grant), Some(origin));
            }
            Answer::Group(number, text) => fields.group = Some(Reply { number, text }),
            Answer::Duplicate(address) => fields.duplicate = Some(Duplicate { address }),
            Answer::Readiness(readiness) => fields.readiness = Some(readiness),
            Answer::Unfounded(list) => fields.unfounded = Some(list),
            Answer::Noted => {}
        }
        fields
    }
}

impl From<AnswerFields> for SentAnswer {
    fn from(mut fields: AnswerFields) -> Self {
        let referrals = std::mem::take(&mut fields.referrals);
        let (cluster, is_observer) = (fields.cluster, fields.is_observer);
        let answer = match fields {
            AnswerFields { grant: Some(grant), origin: Some(origin), .. } => {
                Answer::Grant(grant, origin)
            }
            AnswerFields { group: Some(Reply { number, text }), .. } => Answer::Group(number, text),
            AnswerFields { duplicate: Some(Duplicate { address }), .. } => {
                Answer::Duplicate(address)
            }
            AnswerFields { readiness: Some(readiness), .. } => Answer::Readiness(readiness),
            AnswerFields { unfounded: Some(list), .. } => Answer::Unfounded(list),
            // This includes answers that only newer releases know.
            _ => Answer::Noted,
        };
        SentAnswer { cluster, answer, is_observer, referrals }
    }
}

/// The leader that sent a grant, and its view of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The leader's address for RESP.
    pub(super) address: String,
    /// Its view of the cluster, for coordinators.
    pub(super) status: Option<Status>,
    /// The group that it leads, and its term; 0 if it decides alone.
    #[serde(default)]
    pub(super) group: u64,
    #[serde(default)]
    pub(super) term: u64,
    #[serde(default)]
    pub(super) offer: Offer,
    /// The node is to load its file even if that is not exact.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) wants_file: bool,
}

impl Origin {
    /// Returns whether this is the leader of a group, and a coordinator is not one of its voters.
    pub(super) fn excludes(&self, coordinator: NodeId) -> bool {
        let group = self.status.as_ref().and_then(|status| status.group.as_ref());
        let voters = group.iter().flat_map(|group| &group.voters).filter(|one| one.is_voter);
        let ids: Vec<NodeId> = voters.map(|voter| voter.member).collect();
        !ids.is_empty() && !ids.contains(&coordinator)
    }

    /// Returns whether a node accepts this leader while it holds a lease from another one. `last` is the identifier,
    /// group and term of that one. A node must not accept two leaders that do not know of each other. The next
    /// leader of the same group has a later term, and knows what the last one granted.
    pub(super) fn is_accepted(&self, from: NodeId, last: Option<(NodeId, u64, u64)>) -> bool {
        last.is_none_or(|(leader, group, term)| {
            // A group can replace a voter that decides alone.
            leader == from || [0, self.group].contains(&group) && self.term > term
        })
    }
}

/// Returns the identifier of a member: the first 160 bits of the SHA-256 digest of its libp2p name, which is its public
/// key.
pub(super) fn node_id(peer: &PeerId) -> NodeId {
    let digest = Sha256::digest(peer.to_bytes());
    let mut id = [0; 20];
    id.copy_from_slice(&digest[..20]);
    NodeId(id)
}

/// Returns whether a heartbeat can be from this peer.
pub(super) fn is_credible(peer: &PeerId, heartbeat: &Heartbeat) -> bool {
    heartbeat.id == node_id(peer)
        && heartbeat.incarnation > 0
        && heartbeat.address.len() <= ADDRESS_MAX
        && (crate::config::port_of(&heartbeat.address).is_some_and(|port| port > 0)
            || heartbeat.address.parse().is_ok_and(crate::net::in_process::is_private))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Role, Table};
    use serde_json::{Value, from_value, json, to_value};

    fn heartbeat() -> Heartbeat {
        Heartbeat {
            id: NodeId([7; 20]),
            incarnation: 3,
            beat: 4,
            role: Role::Node,
            address: "h:1".to_owned(),
            capacity: 5,
            sent_ms: 6,
            epoch: 7,
            seen: 8,
            sweeping: false,
            leaving: true,
            lease_ms: 9,
            copied: None,
            voter: None,
        }
    }

    /// Adds a field to a map and to all maps in it.
    fn add_field(value: &mut Value) {
        match value {
            Value::Object(map) => {
                // Maps with numbers as keys and ranges do not allow other fields.
                let is_open = !map.is_empty()
                    && map.keys().all(|key| key.parse::<u64>().is_err() && key != "end");
                map.values_mut().for_each(add_field);
                if is_open {
                    map.insert("later".to_owned(), json!({ "deep": [1, "two"] }));
                }
            }
            Value::Array(values) => values.iter_mut().for_each(add_field),
            _ => {}
        }
    }

    #[test]
    fn fields_that_a_newer_release_adds_are_skipped() {
        for request in [
            Request::Heartbeat(heartbeat()),
            Request::News(3),
            Request::Rival(true, 9),
            Request::Leave,
            Request::Rebalance(true),
            Request::Stop(stop::Order { number: 1, is_forced: true }),
            Request::Stopping(stop::Progress::new(stop::Order { number: 1, is_forced: true })),
            Request::Group(Frame { number: 1, group: 2, from: 3, to: 4, text: "{}".to_owned() }),
            Request::Voters(VoterOrder { removed: Some(NodeId([1; 20])), ..VoterOrder::default() }),
            Request::Empty,
        ] {
            let policy = "noeviction".to_owned();
            let profile = Some(Profile { policy, has_password: true, ..Profile::default() });
            let sent = SentRequest {
                coordinators: Some(3),
                cluster: Some(ClusterId(7)),
                profile,
                holding: Some(Holding::default()),
                card: Some(Card::default()),
                request,
            };
            let mut value = to_value(&sent).unwrap();
            add_field(&mut value);
            assert_eq!(from_value::<SentRequest>(value.clone()).unwrap(), sent, "{value}");
        }
        let update = Some(Table::default().update_since(0));
        let grant = Grant {
            incarnation: 1,
            sent_ms: 2,
            lease_ms: 3,
            epoch: 4,
            update,
            down: vec![NodeId([1; 20])],
            left: false,
            moves: Vec::new(),
        };
        let origin = Origin {
            wants_file: false,
            address: "h:2".to_owned(),
            status: Some(Status::default()),
            group: 6,
            term: 5,
            offer: Offer::default(),
        };
        let group = Answer::Group(3, "text".to_owned());
        let grant = Answer::Grant(Box::new(grant), Box::new(origin));
        for answer in [grant, group, Answer::Duplicate("h:1".to_owned()), Answer::Noted] {
            let sent = SentAnswer {
                is_observer: true,
                referrals: vec![Referral {
                    peer: vec![1, 2],
                    addresses: vec![([127, 0, 0, 1], 9).into()],
                }],
                cluster: Some(ClusterId(7)),
                answer,
            };
            let mut value = to_value(&sent).unwrap();
            add_field(&mut value);
            assert_eq!(from_value::<SentAnswer>(value.clone()).unwrap(), sent, "{value}");
        }
    }

    #[test]
    fn kinds_of_messages_that_a_newer_release_adds_have_no_effect() {
        let value = json!({ "question": { "deep": [1, 2] } });
        let (request, answer) = (Request::Empty, Answer::Noted);
        assert_eq!(
            from_value::<SentRequest>(value.clone()).unwrap(),
            SentRequest {
                coordinators: None,
                cluster: None,
                profile: None,
                holding: None,
                card: None,
                request
            }
        );
        assert_eq!(
            from_value::<SentAnswer>(value).unwrap(),
            SentAnswer { is_observer: false, referrals: Vec::new(), cluster: None, answer }
        );
    }
}
