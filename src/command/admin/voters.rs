//! `LARDER VOTERS`: changes the coordinators that decide on the slot table, and their leader.

use super::NO_MEMBER;
use crate::cluster::{
    GroupStatus, MemberState, MemberStatus, NodeId, Order, Role, VOTERS, VOTERS_MAX, View,
    VoterOrder,
};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

/// `LARDER VOTERS ADD|REMOVE|PROMOTE coordinator`, by its address or an id prefix.
pub(crate) fn change(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let cluster = cx.server.cluster_handle().ok_or(NO_MEMBER)?;
    let names = String::from_utf8_lossy(args.at(3));
    let view = cluster.view();
    if view.status.is_none() && cluster.fences.is_none() {
        let problem = cluster.service_report().problem;
        let text = format!("ERR this coordinator does not know the voters yet: {problem}");
        return Err(Error::from(text));
    }
    let order = voter_order(&view, args.at(2), &names)?;
    if !cluster.order(Order::Voters(order)) {
        return Err(Error::new("ERR too many requests are already waiting for this member"));
    }
    reply.ok();
    Ok(())
}

/// Parses and checks the request.
pub(crate) fn voter_order(view: &View, action: &[u8], names: &str) -> Result<VoterOrder, Error> {
    let status = view
        .status
        .as_ref()
        .ok_or(Error::new("ERR a node does not know the voters: ask a coordinator"))?;
    let group = status.group.as_ref().filter(|group| group.term > 0).ok_or(Error::new(
        "ERR there are no voters: one coordinator decides alone until there are three with a data directory",
    ))?;
    if let Some(rescue) = group.rescue() {
        return Err(Error::from(format!("ERR {rescue}")));
    }
    let is_voter =
        |id: NodeId| group.voters.iter().any(|voter| voter.is_voter && voter.member == id);
    let find = |name: &str| find(&status.members, group, name);
    // How many other coordinators could vote, if these were added.
    let spares = |added: &[NodeId]| {
        let is_wanted = |id| !is_voter(id) && (added.contains(&id) || !group.removed.contains(&id));
        let up = status
            .members
            .iter()
            .filter(|one| one.role == Role::Coordinator && one.state == MemberState::Up);
        up.filter(|one| !one.cannot_vote && is_wanted(one.id)).count()
    };
    let count = group.voters.iter().filter(|voter| voter.is_voter).count();
    if action.eq_ignore_ascii_case(b"ADD") {
        let mut members: Vec<NodeId> = names.split(',').map(find).collect::<Result<_, _>>()?;
        members.sort();
        members.dedup();
        let named = || status.members.iter().filter(|one| members.contains(&one.id));
        if members.iter().any(|&id| is_voter(id)) {
            return Err(Error::new("ERR that coordinator is a voter already"));
        }
        if named().any(|one| one.state == MemberState::Down) {
            return Err(Error::new("ERR that coordinator is down"));
        }
        if let Some(MemberStatus { address, .. }) = named().find(|one| one.cannot_vote) {
            let text =
                format!("ERR the coordinator at {address} has no --data-dir that it can use");
            return Err(Error::from(text));
        }
        check_room(group, members.len())?;
        if count + spares(&members) < VOTERS {
            return Err(Error::new(
                "ERR two voters tolerate no more failures than one: name two coordinators, or start a third with a data directory",
            ));
        }
        Ok(VoterOrder { added: members, ..VoterOrder::default() })
    } else if action.eq_ignore_ascii_case(b"REMOVE") {
        let id = find(names)?;
        if !is_voter(id) {
            return Err(NO_VOTER);
        }
        if count == 1 && spares(&[]) == 0 {
            return Err(Error::new(
                "ERR that is the only voter, and no coordinator can replace it: start or add others first",
            ));
        }
        Ok(VoterOrder { removed: Some(id), ..VoterOrder::default() })
    } else if action.eq_ignore_ascii_case(b"PROMOTE") {
        let id = find(names)?;
        let voter = group.voters.iter().find(|voter| voter.is_voter && voter.member == id);
        match voter {
            None => Err(NO_VOTER),
            Some(voter) if voter.is_leader => {
                Err(Error::new("ERR that coordinator is the leader already"))
            }
            Some(voter) if !voter.is_up => Err(Error::new("ERR that coordinator is down")),
            Some(_) => Ok(VoterOrder { promoted: Some(id), ..VoterOrder::default() }),
        }
    } else {
        Err(Error::SYNTAX)
    }
}

/// Checks whether this many coordinators can become voters, in addition to others or in place of those that are down.
fn check_room(group: &GroupStatus, added: usize) -> Result<(), Error> {
    let voters = || group.voters.iter().filter(|voter| voter.is_voter);
    let (count, down) = (voters().count(), voters().filter(|voter| !voter.is_up).count());
    let has_room =
        added <= down || count + added <= VOTERS || (added == down + 2 && count < VOTERS_MAX);
    if has_room {
        Ok(())
    } else if down > 0 {
        // Only some of them could be added. Much later, another would replace a voter that is down only for a moment.
        let text =
            "each coordinator that you name replaces one: name fewer, or start the voters first";
        Err(Error::from(format!("ERR {down} of {count} voters are down, and {text}")))
    } else if count >= VOTERS_MAX {
        Err(Error::new("ERR all voters are up, and there cannot be more: remove a voter first"))
    } else if added > 2 {
        Err(Error::new("ERR at most two voters can be added at a time"))
    } else {
        Err(Error::new(
            "ERR all voters are up, and an even number of voters tolerates no more failures: name two coordinators, or remove a voter first",
        ))
    }
}

const NO_VOTER: Error = Error::new("ERR that coordinator is not a voter");

/// Finds a coordinator by its address or an id prefix.
fn find(members: &[MemberStatus], group: &GroupStatus, wanted: &str) -> Result<NodeId, Error> {
    let coordinators = members.iter().filter(|member| member.role == Role::Coordinator);
    let known = coordinators.map(|member| (member.id, &member.address));
    let voters = group.voters.iter().map(|voter| (voter.member, &voter.address));
    let mut found: Vec<NodeId> = known
        .chain(voters)
        .filter(|(id, address)| id.is_meant(address, wanted))
        .map(|(id, _)| id)
        .collect();
    found.sort();
    found.dedup();
    match found[..] {
        [id] => Ok(id),
        [] => Err(Error::new("ERR no coordinator matches this address or id")),
        _ => Err(Error::new("ERR several coordinators match this id")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::VoterStatus;

    #[test]
    fn a_voter_can_take_the_place_of_one_that_is_down() {
        let voter = |is_up| VoterStatus {
            member: NodeId::default(),
            address: String::new(),
            is_leader: false,
            is_voter: true,
            is_up,
            is_failing: false,
            lag: None,
        };
        let has_room = |up, down, added| {
            let voters = [vec![voter(true); up], vec![voter(false); down]].concat();
            check_room(&GroupStatus { voters, ..GroupStatus::default() }, added).is_ok()
        };
        for (up, down, added, wanted) in [
            (1, 0, 1, true),
            (1, 0, 2, true),
            (1, 0, 3, false),
            (3, 0, 1, false),
            (3, 0, 2, true),
            (2, 1, 1, true),
            (4, 1, 1, true),
            (5, 0, 2, false),
            (4, 1, 2, false),
            (2, 1, 2, false),
            (3, 2, 2, true),
        ] {
            assert_eq!(has_room(up, down, added), wanted, "{up} up, {down} down, {added} added");
        }
    }
}
