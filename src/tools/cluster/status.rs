//! `larder cluster status`.

use super::overview::{ask, node_reports, short, wide_terminal};
use super::rebalance;
use super::voters;
use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::human;
use crate::client::paint::{self, Line, Style};
use crate::client::standbys;
use crate::client::stats::json;
use crate::client::table::{Kind, Table};
use crate::cluster::{Member, MemberState, MemberStatus, Overview, Role, Status, Warning};
use crate::report::{NodeReport, Standbys};
use anyhow::{Context, Result};
use std::io::{self, Write};
use std::process::ExitCode;

/// Minimum and maximum width of the bar that shows how many keys have been copied.
const BAR: (usize, usize) = (8, 24);

/// The exit code of the command if the server does not serve all requests, has no contact with the leader, or too few
/// voters are up to decide.
const NOT_SERVING: u8 = 3;

/// Shows the members of a cluster and ongoing changes. The exit code is 3 if the queried server does not serve
/// requests, cannot reach a node with slots that is up, has no contact with the leader, too few voters are up to
/// decide, or slots wait for a node.
///
/// # Errors
///
/// The server cannot be reached, refuses the login, or is not a member of a cluster.
pub(crate) fn run(options: &Options, as_json: bool) -> Result<ExitCode> {
    let mut is_well = true;
    let done = Connection::open(options).and_then(|mut connection| {
        let body = ask(&mut connection, &["LARDER", "CLUSTER"])?;
        let not_understood = "this version of larder does not understand its reply";
        let overview: Overview = serde_json::from_str(&body).context(not_understood)?;
        let rescue = overview.status.as_ref().and_then(Status::rescue);
        let waits = overview.warnings.iter().any(|warning| warning.kind == Warning::SLOTS_WAIT);
        is_well = overview.service.serves_all()
            && overview.service.leader_heard
            && rescue.is_none()
            && !waits;
        if as_json {
            writeln!(io::stdout(), "{}", json::pretty(&serde_json::from_str(&body)?))?;
        } else {
            show(&mut connection, &overview)?;
            // The defaults go without saying.
            for (name, value, default) in [
                ("atomicity", &overview.atomicity, "strict"),
                ("colocate", &overview.colocate, ""),
                ("colocate-auto", &overview.colocate_auto, "yes"),
            ] {
                if !value.is_empty() && value != default {
                    writeln!(io::stdout(), "{name}: {}", paint::harmless(value))?;
                }
            }
        }
        Ok(true)
    });
    let code = crate::client::exit_code(done)?;
    Ok(if is_well { code } else { ExitCode::from(NOT_SERVING) })
}

fn show(connection: &mut Connection, overview: &Overview) -> Result<()> {
    // The page is useful without the statistics, too.
    let nodes = node_reports(connection);
    let terminal = wide_terminal();
    let mut lines = lines(overview, &nodes, terminal.width);
    lines.extend(overview.standbys.iter().flat_map(|all| standbys::lines(all, terminal.width)));
    let page = paint::text(lines, terminal);
    io::stdout().write_all(page.as_bytes())?;
    Ok(())
}

/// Returns the lines of the page.
fn lines(overview: &Overview, nodes: &[NodeReport], width: usize) -> Vec<Line> {
    let (standbys, machines) = (overview.standbys.as_ref(), &overview.machines[..]);
    let mut lines = Vec::new();
    let problem = &overview.service.problem;
    if !problem.is_empty() {
        lines.extend(paint::wrap(Style::Bad, &paint::sentence(&paint::harmless(problem)), width));
    }
    for text in overview.refused_members() {
        lines.extend(paint::wrap(Style::Bad, &paint::harmless(&text), width));
    }
    let group = overview.status.as_ref().and_then(|status| status.group.as_ref());
    for Warning { text, .. } in &overview.warnings {
        // The advice about voters is shown below.
        if !problem.contains(text) && group.is_none_or(|group| group.advice != *text) {
            lines.extend(paint::wrap(
                Style::Bad,
                &format!("Warning: {}", paint::harmless(text)),
                width,
            ));
        }
    }
    let Some(status) = &overview.status else {
        lines.push(headline(overview, &[]));
        if overview.is_coordinator {
            return lines;
        }
        lines.push(Line::default());
        if !overview.nodes.is_empty() {
            lines.extend(of_node(overview).lines(width));
            lines.push(Line::default());
        }
        let mut remark =
            "A node knows only the slot table: ask a coordinator for the members' state."
                .to_owned();
        if let Some(seconds) = overview.service.leader_silent_s.filter(|_| !problem.is_empty()) {
            remark.push_str(&format!(" This is the table of {} ago.", human::age(seconds)));
        }
        lines.extend(paint::wrap(Style::Faint, &remark, width));
        return lines;
    };
    let rescue = status.rescue().unwrap_or_default();
    if !rescue.is_empty() && rescue != *problem {
        lines.extend(paint::wrap(Style::Bad, &paint::sentence(&paint::harmless(&rescue)), width));
    }
    if let Some(reason) = &status.refused {
        lines.extend(paint::wrap(Style::Bad, &paint::harmless(reason), width));
    }
    if let Some(reason) = status.write_problem() {
        lines.extend(paint::wrap(Style::Bad, &paint::sentence(&paint::harmless(&reason)), width));
    }
    lines.push(headline(overview, &status.members));
    // The voters and members of a lone server would tell its user nothing.
    let is_alone = matches!(machines, [only] if only.is_server && only.state == "up");
    if let Some(group) = &status.group {
        let summary = voters::summary(group);
        if !summary.is_empty() && overview.service.leader_heard && !is_alone {
            lines.push(Line::of(Style::Plain, &summary));
        }
        if !group.advice.is_empty() && ![problem, &rescue].contains(&&group.advice) {
            let advice = paint::sentence(&paint::harmless(&group.advice));
            let is_warning = overview.warnings.iter().any(|warning| warning.text == group.advice);
            let style = if is_warning { Style::Bad } else { Style::Plain };
            lines.extend(paint::wrap(style, &advice, width));
        }
    }
    for problem in status.members.iter().filter_map(MemberStatus::join_problem) {
        lines.extend(paint::wrap(Style::Bad, &paint::sentence(&paint::harmless(&problem)), width));
    }
    lines.extend(changes(overview, status, nodes, width));
    for failure in rebalance::failures(status) {
        let text = format!("{failure}. Its slots stay until it can");
        lines.extend(paint::wrap(Style::Bad, &text, width));
    }
    lines.push(Line::default());
    if !machines.is_empty() {
        lines.extend(super::machines::lines(machines, width));
        if let Some(may_fail) = overview.may_fail.as_ref().filter(|_| machines.len() > 1) {
            lines.extend(paint::wrap(Style::Plain, &super::machines::tolerance(may_fail), width));
        }
        if is_alone {
            return lines;
        }
        lines.push(Line::default());
    }
    lines.extend(members(status, nodes, standbys).lines(width));
    lines
}

/// Returns whether each machine runs `larder server`.
fn has_only_servers(overview: &Overview) -> bool {
    !overview.machines.is_empty() && overview.machines.iter().all(|machine| machine.is_server)
}

fn headline(overview: &Overview, members: &[MemberStatus]) -> Line {
    if has_only_servers(overview) {
        let all = overview.machines.len();
        let up = overview.machines.iter().filter(|machine| machine.state == "up").count();
        let text = format!("  {up}/{all} up, table {}", overview.epoch);
        return Line::of(Style::Strong, "Servers").add(Style::Plain, &text);
    }
    let with_slots = overview.nodes.iter().filter(|(_, slots)| *slots > 0).count();
    let nodes = || members.iter().filter(|member| member.role == Role::Node);
    let up = match nodes().count() {
        0 => String::new(),
        all => format!("{}/{all} up, ", nodes().filter(|node| serves(node.state)).count()),
    };
    let text = format!(
        "  {up}{with_slots} node{} with slots, table {}",
        if with_slots == 1 { "" } else { "s" },
        overview.epoch
    );
    let line = Line::of(Style::Strong, "Cluster").add(Style::Plain, &text);
    match overview.has_lease {
        Some(true) => line.add(Style::Graph, "  this node holds a lease"),
        Some(false) => line.add(Style::Bad, "  this node holds no lease: it serves nothing"),
        None => line,
    }
}

/// Returns whether a node in this state holds a lease, or is about to get one.
fn serves(state: MemberState) -> bool {
    matches!(state, MemberState::Up | MemberState::Joining | MemberState::Leaving)
}

/// Returns a summary of ongoing changes. A bar shows how many of the moving keys have been copied, if there is room.
fn changes(overview: &Overview, status: &Status, nodes: &[NodeReport], width: usize) -> Vec<Line> {
    let mut changes = Vec::new();
    for (state, what) in [
        (MemberState::Joining, "joining"),
        (MemberState::Leaving, "leaving"),
        (MemberState::NoLease, "without a lease"),
        (MemberState::NotHeard, "not heard yet"),
        (MemberState::Down, "down"),
    ] {
        let members = status.members.iter().filter(|member| member.state == state);
        let nodes = members.clone().filter(|member| member.role == Role::Node).count();
        match nodes {
            0 => {}
            // The headline then counts nodes, so a bare number does too.
            _ if !has_only_servers(overview) => changes.push(format!("{nodes} {what}")),
            1 => changes.push(format!("1 node {what}")),
            _ => changes.push(format!("{nodes} nodes {what}")),
        }
        match members.count() - nodes {
            0 => {}
            1 => changes.push(format!("1 coordinator {what}")),
            count => changes.push(format!("{count} coordinators {what}")),
        }
    }
    if !overview.service.leader_heard && status.age_ms < 1000 {
        // A leader that has lost its majority still makes its own status.
        changes.push("slots, tables and sizes are only this member's view".to_owned());
    } else if !overview.service.leader_heard {
        changes.push(format!(
            "slots, tables and sizes are those of {} ago, when the leader was last heard",
            human::age(status.age_ms / 1000)
        ));
    } else if status.unowned > 0 && !overview.nodes.is_empty() {
        let unowned = human::thousands(status.unowned.into());
        changes.push(format!("{unowned} slots between two primaries"));
    } else if overview.nodes.is_empty() {
        changes.push("no node has slots".to_owned());
    }
    let copied = status.copied_percent().filter(|_| overview.service.leader_heard);
    if overview.service.leader_heard && status.planned > 0 {
        let load = match rebalance::total_load(status, nodes) {
            (0, _) => String::new(),
            (keys, bytes) => {
                format!(" (about {} keys, {})", human::count(keys), human::bytes(bytes))
            }
        };
        changes.push(format!("{} slots to move{load}", human::thousands(status.planned.into())));
        changes.extend(copied.map(|percent| format!("{percent} % copied")));
    }
    let text =
        if changes.is_empty() { "no changes under way".to_owned() } else { changes.join(", ") };
    let mut lines = paint::wrap(Style::Plain, &text, width);
    if let Some((percent, last)) = copied.zip(lines.last_mut()) {
        let line = std::mem::take(last).add(Style::Plain, "  ");
        let room = width.saturating_sub(line.width()).min(BAR.1);
        let has_room = room >= BAR.0;
        *last = if has_room { line.bar(f64::from(percent) / 100.0, room) } else { line };
    }
    lines
}

/// Returns a row for each member.
fn members(status: &Status, nodes: &[NodeReport], standbys: Option<&Standbys>) -> Table {
    let mut members: Vec<&MemberStatus> = status.members.iter().collect();
    members.sort_by_key(|member| {
        (member.role == Role::Node, &member.address, member.heard_ms.unwrap_or(u64::MAX))
    });
    let mut table = Table::new(&[
        ("member", Kind::Name(8)),
        ("role", Kind::Name(9)),
        ("address", Kind::Name(14)),
        ("state", Kind::Name(9)),
        ("slots", Kind::Number),
        ("keys", Kind::Number),
        ("memory", Kind::Number),
        ("of", Kind::Number),
        ("epoch", Kind::Number),
        ("lease", Kind::Number),
        ("heard", Kind::Number),
    ]);
    for (at, member) in members.iter().enumerate() {
        // The statistics of an address belong to the member that was last heard from there.
        let is_older = members[..at].iter().any(|other| other.address == member.address);
        let is_told = member.state != MemberState::Down && !is_older;
        let body = nodes.iter().find(|node| is_told && node.addr == member.address);
        let body = body.filter(|node| node.answers());
        let is_node = member.role == Role::Node;
        let (state, style) = state(member);
        let of_node = |text: String| if is_node { text } else { String::new() };
        let figure = |text: &dyn Fn(&NodeReport) -> String| body.map(text).unwrap_or_default();
        let lease = match member.lease_ms {
            0 => "none".to_owned(),
            lease_ms => format!("{} ms", human::thousands(lease_ms)),
        };
        table.add(
            style,
            [
                short(member.id),
                (if member.slots == 0 && standbys.is_some_and(|all| all.has(&member.address)) {
                    "standby"
                } else if is_node && member.slots > 0 {
                    "primary"
                } else if is_node {
                    "node"
                } else if member.is_leader {
                    "leader"
                } else {
                    "coordinator"
                })
                .to_owned(),
                paint::harmless(&member.address),
                state,
                of_node(human::thousands(member.slots.into())),
                figure(&|node| human::thousands(node.cache.keys)),
                figure(&|node| human::bytes(node.cache.used_bytes)),
                of_node(human::bytes(member.capacity)),
                member.epoch.to_string(),
                of_node(lease),
                heard(member),
            ],
        );
    }
    table
}

fn state(member: &MemberStatus) -> (String, Style) {
    let (text, style) = match member.state {
        MemberState::Up => ("up", Style::Plain),
        MemberState::Joining if member.closed_port.is_some() => ("unreachable", Style::Bad),
        MemberState::Joining => ("joining", Style::Graph),
        MemberState::Leaving => ("leaving", Style::Graph),
        MemberState::NotHeard => ("not heard yet", Style::Graph),
        MemberState::NoLease => ("no lease", Style::Bad),
        MemberState::Down => {
            let seconds = member.heard_ms.map_or(0, |heard_ms| heard_ms / 1000);
            let since = (seconds > 0).then(|| human::age(seconds));
            let text = since.map_or_else(|| "down".to_owned(), |since| format!("down {since}"));
            return (text, Style::Bad);
        }
    };
    (text.to_owned(), style)
}

/// Returns the time since a member was last heard from.
fn heard(member: &MemberStatus) -> String {
    match member.heard_ms {
        None => "never".to_owned(),
        Some(heard_ms @ 0..10_000) => format!("{} ms", human::thousands(heard_ms)),
        Some(heard_ms) => human::age(heard_ms / 1000),
    }
}

/// Returns the members that a node knows of.
fn of_node(overview: &Overview) -> Table {
    let mut table = Table::new(&[
        ("member", Kind::Name(8)),
        ("address", Kind::Name(14)),
        ("slots", Kind::Number),
        ("maxmemory", Kind::Number),
    ]);
    for (Member { id, address, capacity }, slots) in &overview.nodes {
        table.add(
            Style::Plain,
            [
                short(*id),
                paint::harmless(address),
                human::thousands((*slots).into()),
                human::bytes(*capacity),
            ],
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::NodeId;
    use crate::cluster::{ClusterHandle, Secret};

    #[test]
    fn a_bar_shows_how_many_keys_have_been_copied() {
        let address = "10.0.0.1:5000".to_owned();
        let node = MemberStatus {
            id: NodeId([1; 20]),
            role: Role::Node,
            address: address.clone(),
            is_leader: false,
            state: MemberState::Up,
            epoch: 7,
            capacity: 1 << 30,
            slots: 16384,
            heard_ms: Some(0),
            lease_ms: 1000,
            is_connected: true,
            is_leaving: false,
            copied_percent: Some(50),
            copy_failure: None,
            lost_slots: 0,
            cannot_vote: false,
            share: Some(8192),
            closed_port: None,
        };
        let mut report = NodeReport { addr: address.clone(), up: true, ..NodeReport::default() };
        (report.cache.keys, report.cache.used_bytes) = (2400, 10 << 20);
        let (local, _) = ClusterHandle::new(NodeId([9; 20]), address, Secret::of(b"key"), None);
        let mut overview = Overview::of(&local);
        overview.service.leader_heard = true;
        overview
            .nodes
            .push((Member { id: node.id, address: node.address.clone(), capacity: 1 }, 1));
        let mut status = Status { members: vec![node], planned: 8192, ..Status::default() };
        let page = |overview: &Overview, status: &Status, width| {
            let lines = changes(overview, status, std::slice::from_ref(&report), width);
            lines.iter().map(|line| line.paint(false) + "\n").collect::<String>()
        };
        let text = "8,192 slots to move (about 1,200 keys, 5MB), 50 % copied";
        let bar = "████████████░░░░░░░░░░░░";
        assert_eq!(page(&overview, &status, 200), format!("{text}  {bar}\n"));
        assert_eq!(page(&overview, &status, 68), format!("{text}  █████░░░░░\n"));
        assert_eq!(page(&overview, &status, 60), format!("{text}\n"), "there is no room");
        // What nodes have copied does not matter while no slot has to move, or nobody knows.
        status.planned = 0;
        assert_eq!(page(&overview, &status, 200), "no changes under way\n");
        status.planned = 8192;
        overview.service.leader_heard = false;
        assert!(!page(&overview, &status, 200).contains('█'));
    }

    #[test]
    fn a_node_that_knows_no_others_shows_no_table() {
        let own =
            ClusterHandle::new(NodeId([9; 20]), "h:1".to_owned(), Secret::of(b"key"), Some(1));
        let page = lines(&Overview::of(&own.0), &[], 80);
        let page: Vec<String> = page.iter().map(|line| line.paint(false)).collect();
        assert!(page.iter().any(|line| line.starts_with("A node knows only")), "{page:?}");
        assert!(!page.windows(2).any(|pair| pair == ["", ""]), "{page:?}");
    }
}
