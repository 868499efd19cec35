//! The leader's part in a change of `colocate`, which `cluster/migration/colocation.rs` describes.

use super::roll::Roll;
use crate::cluster::Table;
use crate::cluster::metadata::Metadata;
use crate::cluster::migration::colocation::planner::{SMALL, is_small};
use crate::cluster::migration::colocation::{HALT_MS, Proposal, SEARCH_MS, Stage, Survey, Vote};
use crate::config::format_size;
use crate::slot::Rules;
use crate::store::Bulk;

/// What to do about the next edit.
pub(crate) enum Step {
    Make,
    Wait,
    /// Store this first.
    Propose(Option<Proposal>),
    Refuse(Refusal),
}

/// Why the rules stay as they are.
#[derive(Clone)]
pub(crate) enum Refusal {
    /// For now.
    Later(String),
    TooLarge(String),
}

impl Refusal {
    /// Returns the reply to a client.
    pub(crate) fn error(&self) -> String {
        match self {
            Refusal::Later(why) => {
                format!("TRYAGAIN colocate cannot change now, as {why}; nothing was changed")
            }
            Refusal::TooLarge(why) => format!(
                "ERR colocate cannot change, as {why}: raise maxmemory, delete keys or choose a longer prefix; nothing \
                 was changed"
            ),
        }
    }
}

/// The state of the cluster during a change.
pub(crate) struct Ballot<'a> {
    pub(crate) now_ms: u64,
    /// The stored metadata, and for how long grants have carried it.
    pub(crate) current: &'a Metadata,
    pub(crate) age_ms: u64,
    pub(crate) roll: &'a Roll,
    pub(crate) table: &'a Table,
    /// The nodes that vote have all keys in memory.
    pub(crate) is_whole: bool,
}

fn later(why: &str) -> Step {
    Step::Refuse(Refusal::Later(why.to_owned()))
}

impl Ballot<'_> {
    /// Returns the next step towards the rules of some metadata.
    pub(crate) fn step(&self, wanted: &Metadata) -> Step {
        let Ballot { current, table, .. } = *self;
        let rules = wanted.rules().unwrap_or_default().to_string();
        // The prefix for which the planner asks.
        let added = wanted.automatic.iter().find(|rule| !current.automatic.contains(rule));
        let added = added.map(|rule| rule.prefix.as_str());
        let (proposal, stage) = match &current.proposal {
            Some(it) if it.rules != rules || it.stage.is_none() => return Step::Propose(None),
            None if wanted.rule_changes == current.rule_changes => return Step::Make,
            _ if !self.is_whole => {
                return later("nodes are stopping or starting");
            }
            Some(proposal) if proposal.epoch != table.epoch => {
                return later("the slot table has just changed");
            }
            Some(proposal) => (proposal, proposal.stage),
            None => {
                let (id, keys_max) = (fastrand::u32(..), added.map(|_| SMALL.keys));
                let (stage, epoch) = (Some(Stage::Search), table.epoch);
                let proposal = Proposal { id, rules, stage, epoch, keys_max };
                return Step::Propose(Some(proposal));
            }
        };
        if added.is_some() && self.roll.surveys(self.now_ms).any(|it| it.has_aware_clients) {
            return later("a cluster-aware client uses the nodes");
        }
        let votes = self.roll.votes(self.now_ms, current.stamp, table);
        let voter = |vote| votes.iter().find(|(_, its)| *its == vote).map(|(address, _)| address);
        let is_late = self.age_ms >= if stage == Some(Stage::Search) { SEARCH_MS } else { HALT_MS };
        let next = |stage| Step::Propose(Some(Proposal { stage: Some(stage), ..proposal.clone() }));
        if let Some(address) = voter(Some(Vote::TooLarge)) {
            return Step::Refuse(Refusal::TooLarge(format!(
                "the keys of the node at {address} do not fit on their next one"
            )));
        }
        if let Some(address) = voter(Some(Vote::Busy)).or(voter(None).filter(|_| is_late)) {
            return later(&format!(
                "the member at {address} is down, or busy with a move, an export or a transaction"
            ));
        }
        match stage {
            _ if votes.iter().any(|(_, vote)| *vote != Some(Vote::Agreed)) => Step::Wait,
            Some(Stage::Search) => self.check_sizes(added).map_or(next(Stage::Drain), Step::Refuse),
            Some(Stage::Drain) => next(Stage::Copy),
            _ => Step::Make,
        }
    }

    /// Checks what the nodes have found against the memory of its next primaries.
    fn check_sizes(&self, added: Option<&str>) -> Option<Refusal> {
        let members = self.table.members.iter();
        let nodes: Vec<(u16, &str, &Survey)> = members
            .filter_map(|(&number, it)| Some((number, &*it.address, self.roll.survey_of(it.id)?)))
            .collect();
        nodes.iter().find_map(|&(number, address, node)| {
            let (mut all, mut arriving) = (Bulk::default(), Bulk::default());
            for &(source, _, survey) in &nodes {
                for &(_, bulk) in survey.found.iter().filter(|(target, _)| *target == number) {
                    all += bulk;
                    arriving += if source == number { Bulk::default() } else { bulk };
                }
            }
            let owns = |prefix: &&str| {
                self.table.slots.get(Rules::slot_of_prefix(prefix)).primary == Some(number)
            };
            let is_too_large = node.room.is_some_and(|room| arriving.bytes > room)
                || node.bytes_max > 0 && arriving.keys > 0 && all.bytes > node.bytes_max
                || added.filter(owns).is_some_and(|prefix| !is_small(prefix, all, node));
            let (keys, size) = (all.keys, format_size(all.bytes));
            is_too_large.then(|| {
                Refusal::TooLarge(format!(
                    "{keys} keys of {size} do not fit on the node at {address}"
                ))
            })
        })
    }
}
