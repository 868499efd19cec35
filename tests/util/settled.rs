//! The definition of a settled cluster, by what its members reply to `LARDER CLUSTER`.
//!
//! - The expected owners have all slots. No slot is to move, no node is joining, and none is down.
//! - The expected voters are up and have a leader, and the expected standbys are in sync.
//! - The members agree on the table, the feature level, the leader and the standbys.
//! - Each coordinator reads keys of all nodes. A member serves keys only after a grant has brought it the users and
//!   settings, and a node only after it has emptied the slots that it has got.
//!
//! A node may still be freeing the keys of slots that it has lost: it hides them, and does not report them.

use super::{Conn, EVENTUALLY, Server, Value, wait_ok};
use serde_json::Value as Json;

const SLOTS: u64 = 16384;

/// What a cluster has once it has settled.
#[derive(Clone, Copy, Debug)]
pub struct Settled {
    pub owners: usize,
    /// Whether the numbers of their slots differ by one at most.
    pub has_equal_shares: bool,
    /// The least number of voters that are up. 0 if the cluster need not have a group.
    pub voters: usize,
    /// The least number of standbys that are in sync.
    pub standbys: usize,
}

impl Settled {
    /// Expects owners with equal shares, and neither voters nor standbys.
    pub fn owners(owners: usize) -> Settled {
        Settled { owners, has_equal_shares: true, voters: 0, standbys: 0 }
    }

    /// Expects machines of `larder server`, each with a coordinator and an owner. Their memory may differ.
    pub fn machines(count: usize) -> Settled {
        Settled { has_equal_shares: false, ..Settled::owners(count) }.with_coordinators(count)
    }

    /// Also expects the group that this number of coordinators form by themselves.
    pub fn with_coordinators(self, count: usize) -> Settled {
        Settled { voters: if count >= 3 { 3 } else { 0 }, ..self }
    }

    pub fn with_standbys(self, standbys: usize) -> Settled {
        Settled { standbys, ..self }
    }

    /// Waits until the cluster has settled at these members, of which the first is a coordinator.
    #[track_caller]
    pub fn wait<'a>(self, members: impl IntoIterator<Item = &'a Server>) {
        let members = Vec::from_iter(members);
        let addresses = Vec::from_iter(members.iter().map(|member| member.addr.clone()));
        wait_ok(|| self.check(&addresses).map_err(|why| format!("{why}\n{}", members[0].stderr())));
    }

    /// Asks the members at these addresses once. Returns their overviews, or what has not settled.
    pub fn check(self, addresses: &[String]) -> Result<Vec<Json>, String> {
        let mut overviews: Vec<Json> = Vec::new();
        for addr in addresses {
            let overview = ask_overview(addr)?;
            let flaw = self.flaw(&overview).or_else(|| disagreement(overviews.first()?, &overview));
            if let Some(flaw) = flaw {
                return Err(format!("not {self:?} at {addr}, because of {flaw}: {overview:#}"));
            }
            overviews.push(overview);
        }
        let coordinators = addresses.iter().zip(&overviews).filter(|(_, it)| is_coordinator(it));
        for (addr, _) in coordinators {
            read_all_nodes(addr)?;
        }
        Ok(overviews)
    }

    /// Names what has not settled according to one overview. Nodes know only the table.
    pub fn flaw(self, overview: &Json) -> Option<&'static str> {
        let shares = Vec::from_iter(list(&overview["nodes"]).filter_map(|node| node[1].as_u64()));
        let is_equal =
            shares.iter().all(|one| shares.iter().all(|other| one.abs_diff(*other) <= 1));
        let mut conditions = vec![
            ("the owners", shares.len() == self.owners && shares.iter().sum::<u64>() == SLOTS),
            ("the shares", is_equal || !self.has_equal_shares),
            ("the standbys", pairs(overview).len() >= self.standbys),
        ];
        if is_coordinator(overview) {
            let status = &overview["status"];
            // An earlier release may lack a field.
            let is_zero = |name: &str| status[name].as_u64().unwrap_or(0) == 0;
            let has_voters = voters(overview).count() >= self.voters && leader(overview).is_some();
            conditions.extend([
                (
                    "the authority",
                    status.is_object() && overview["service"]["authority_heard"] != false,
                ),
                ("nodes that are down", list(&overview["down"]).count() == 0),
                ("nodes that join", is_zero("joining")),
                ("slots that move", ["planned", "releasing", "unowned"].into_iter().all(is_zero)),
                ("the voters", self.voters == 0 || has_voters),
            ]);
        }
        conditions.into_iter().find(|(_, holds)| !holds).map(|(name, _)| name)
    }
}

/// Names something on which two members differ. What either does not report is no difference.
fn disagreement(one: &Json, other: &Json) -> Option<&'static str> {
    let differ =
        |name: &str| one[name].as_u64().zip(other[name].as_u64()).is_some_and(|(a, b)| a != b);
    let differences = [
        ("another table", differ("epoch")),
        ("another feature level", differ("feature_level")),
        ("another leader", leader(one).zip(leader(other)).is_some_and(|(a, b)| a != b)),
        ("other standbys", pairs(one) != pairs(other)),
    ];
    differences.into_iter().find(|(_, differs)| *differs).map(|(name, _)| name)
}

fn list(json: &Json) -> impl Iterator<Item = &Json> {
    json.as_array().into_iter().flatten()
}

fn is_coordinator(overview: &Json) -> bool {
    overview["is_coordinator"] == true
}

/// Returns the voters that are up.
fn voters(overview: &Json) -> impl Iterator<Item = &Json> {
    let all = list(&overview["status"]["group"]["voters"]);
    all.filter(|voter| voter["is_voter"] == true && voter["is_up"] == true)
}

fn leader(overview: &Json) -> Option<&Json> {
    voters(overview).find(|voter| voter["is_leader"] == true).map(|voter| &voter["address"])
}

/// Returns the addresses of each owner and its standby in sync.
fn pairs(overview: &Json) -> Vec<[&Json; 2]> {
    let in_sync = list(&overview["standbys"]["pairs"]).filter(|pair| pair["state"] == "in-sync");
    in_sync.map(|pair| [&pair["owner"], &pair["standby"]]).collect()
}

/// Returns the reply to `LARDER CLUSTER` at an address, or why there is none.
pub fn ask_overview(addr: &str) -> Result<Json, String> {
    let reply = ask(addr, "LARDER CLUSTER")?;
    serde_json::from_str(&reply.text()).map_err(|error| format!("{addr}: {error}: {reply:?}"))
}

fn read_all_nodes(addr: &str) -> Result<Value, String> {
    let keys: String = (0..200).map(|number| format!(" probe:{number}")).collect();
    ask(addr, &format!("EXISTS{keys}"))
}

/// Takes a new connection for each request, since a member closes its connections when it learns of new users.
fn ask(addr: &str, line: &str) -> Result<Value, String> {
    let mut conn = Conn::try_tcp(addr).ok_or_else(|| format!("no connection to {addr}"))?;
    conn.send(line);
    match conn.try_read(EVENTUALLY) {
        reply @ (None | Some(Value::Error(_))) => Err(format!("{line:.20} at {addr}: {reply:?}")),
        Some(reply) => Ok(reply),
    }
}
