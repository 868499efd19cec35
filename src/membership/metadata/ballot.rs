//! The authority's part in a change of `colocate`, which `cluster/colocation.rs` describes.

use super::roll::Roll;
use crate::cluster::Table;
use crate::cluster::colocation::{HALT_MS, Proposal, SEARCH_MS, Vote};
use crate::cluster::metadata::Metadata;

/// What to do about the next edit.
pub(crate) enum Step {
    Make,
    Wait,
    /// Store this first.
    Propose(Option<Proposal>),
    Refuse(String),
}

/// Returns the next step towards the `wanted` rules. Grants have carried `current` for `age_ms`. `is_whole`: the
/// nodes that vote have all keys in memory.
pub(crate) fn step(
    (current, age_ms): (&Metadata, u64),
    wanted: &str,
    roll: &Roll,
    (table, is_whole): (&Table, bool),
) -> Step {
    let later = |why: &str| {
        Step::Refuse(format!("TRYAGAIN colocate cannot change now, as {why}; nothing was changed"))
    };
    let proposal = match &current.proposal {
        Some(proposal) if proposal.rules != wanted => return Step::Propose(None),
        None if wanted == current.rules() => return Step::Make,
        _ if table.is_parked() || !is_whole => return later("nodes are stopping or starting"),
        Some(proposal) => proposal,
        None => {
            let (id, rules) = (fastrand::u32(..), wanted.to_owned());
            return Step::Propose(Some(Proposal { id, rules, is_final: false }));
        }
    };
    let votes = roll.votes(current.stamp, table);
    let voter = |vote| votes.iter().find(|(_, its)| *its == vote).map(|(address, _)| address);
    let refusal = |why: &str| {
        Step::Refuse(format!(
            "ERR a rule of colocate can be added or removed only while its prefix is unused, but {why}; nothing was \
             changed"
        ))
    };
    let is_late = age_ms >= if proposal.is_final { HALT_MS } else { SEARCH_MS };
    if voter(Some(Vote::HasKeys)).is_some() {
        refusal("there are such keys: stop their application, and delete them in all databases")
    } else if voter(None).is_some() && !is_late {
        Step::Wait
    } else if voter(Some(Vote::InUse)).is_some() {
        refusal("clients use, watch or wait for such keys or channels: stop them")
    } else if let Some(address) = voter(None).or(voter(Some(Vote::Busy))) {
        later(&format!("the member at {address} is busy or down"))
    } else if proposal.is_final {
        Step::Make
    } else {
        Step::Propose(Some(Proposal { is_final: true, ..proposal.clone() }))
    }
}
