//! The problems at the top of the page: those of the health check, the cluster's status and MEMORY DOCTOR, and what the
//! report shows of nodes and refused clients.

use crate::cluster::{Overview, Table};
use crate::report::{NodeReport, Report};
use redis_protocol::resp2::types::OwnedFrame;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Interval between two MEMORY DOCTORs.
const DOCTOR: Duration = Duration::from_secs(10);
/// Its findings that need an operator. The others pass by themselves.
const LASTING: [&str; 3] = ["Nearly full", "No useful limit", "Big client buffers"];
/// A refusal stays on the page for this long, so that it can be read.
const RECENT: Duration = Duration::from_secs(30);

const NO_MEMORY: &str = "writes were refused for lack of memory: raise `maxmemory`, or choose a `maxmemory-policy` that evicts";
const AT_CEILING: &str =
    "writes of exempt keys were refused at their ceiling: raise `maxmemory`, or delete such keys";
const NO_ROOM: &str =
    "connections were refused: raise `maxclients`, or look for leaked connections in `CLIENT LIST`";

#[derive(Serialize)]
pub(super) struct Problem {
    /// Whether requests fail, or a node is gone.
    is_severe: bool,
    /// What is wrong and, after a colon, what to do.
    text: String,
}

/// What earlier samples have shown.
#[derive(Default)]
pub(super) struct Symptoms {
    examined: Option<Instant>,
    diagnoses: Vec<String>,
    refusals: BTreeMap<&'static str, Instant>,
}

impl Symptoms {
    pub(super) fn wants_doctor(&self) -> bool {
        self.examined.is_none_or(|at| at.elapsed() >= DOCTOR)
    }

    pub(super) fn note_doctor(&mut self, reply: Option<OwnedFrame>) {
        self.examined = Some(Instant::now());
        self.diagnoses = match reply {
            Some(OwnedFrame::BulkString(text)) => diagnoses(&String::from_utf8_lossy(&text)),
            _ => Vec::new(),
        };
    }

    /// Takes a report whose counters are those of an interval.
    pub(super) fn note_interval(&mut self, report: &Report) {
        if report.errors.contains_key("OOM") {
            let text = if report.exempt.is_nearly_full() { AT_CEILING } else { NO_MEMORY };
            self.refusals.insert(text, Instant::now());
        }
        if report.traffic.connections_rejected > 0 {
            self.refusals.insert(NO_ROOM, Instant::now());
        }
    }
}

/// Returns each lasting finding once, with its nodes. A coordinator puts `# ADDRESS` before the text of each node.
fn diagnoses(text: &str) -> Vec<String> {
    let mut found: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    let mut node = None;
    for line in text.lines() {
        node = line.strip_prefix("# ").or(node);
        let finding = line.strip_prefix(" * ").and_then(|item| item.split_once(": "));
        if let Some(finding) = finding.filter(|(title, _)| LASTING.contains(title)) {
            found.entry(finding).or_default().extend(node);
        }
    }
    let sentences = found.into_iter().map(|((title, advice), nodes)| {
        let at = if nodes.is_empty() { "" } else { " at " };
        format!("{title}{at}{}: {advice}", nodes.join(", "))
    });
    sentences.collect()
}

/// Returns all problems, the severe ones first. The first argument is the result of the health check.
pub(super) fn list(
    (is_healthy, findings): (bool, Vec<String>),
    full: &Report,
    cluster: Option<&Overview>,
    table: Option<&Table>,
    symptoms: &Symptoms,
) -> Vec<Problem> {
    let mut all: Vec<Problem> = Vec::new();
    let mut add = |is_severe: bool, text: String| {
        if !all.iter().any(|known| known.text.contains(&text)) {
            all.push(Problem { is_severe, text });
        }
    };
    let is_cut_off = cluster.is_some_and(|it| !it.service.leader_heard);
    for (at, mut text) in findings.into_iter().enumerate() {
        if at == 0 && is_cut_off {
            text.push_str(". Check that the coordinators run, and that their ports for members can be reached");
        }
        add(at == 0 && !is_healthy, text);
    }
    // Without the leader no node holds a lease, which is one problem.
    for node in full.nodes.iter().filter(|node| !(is_cut_off && node.answers())) {
        if let Some(text) = of_node(node, cluster.zip(table)) {
            add(!node.up, text);
        }
    }
    for (text, _) in symptoms.refusals.iter().filter(|(_, at)| at.elapsed() < RECENT) {
        add(true, (*text).to_owned());
    }
    if let Some(cluster) = cluster {
        cluster.refused_members().for_each(|text| add(false, text));
    }
    if let Some(status) = cluster.and_then(|cluster| cluster.status.as_ref()) {
        status.refused.iter().for_each(|text| add(true, text.clone()));
        for member in &status.members {
            if let Some(why) = &member.copy_failure {
                add(false, format!("slots cannot move from {}: {why}", member.address));
            }
        }
    }
    for parts in full.transactions.iter().flat_map(|it| &it.parts).filter(|it| it.in_doubt > 0) {
        let advice =
            "their keys stay locked until it reaches the other nodes, so check the network";
        add(false, format!("transactions are in doubt at {}: {advice}", parts.node));
    }
    for index in full.indexes.iter().filter(|it| it.lacks_memory) {
        add(
            false,
            format!(
                "the index {:?} cannot be built for lack of memory: raise maxmemory",
                index.name
            ),
        );
    }
    full.exempt.problems().for_each(|text| add(false, text));
    if !full.disk.problem.is_empty() {
        add(false, full.disk.problem.clone());
    }
    symptoms.diagnoses.iter().for_each(|text| add(false, text.clone()));
    all.sort_by_key(|problem| !problem.is_severe);
    all
}

fn of_node(node: &NodeReport, cluster: Option<(&Overview, &Table)>) -> Option<String> {
    let addr = &node.addr;
    if node.up {
        return (!node.has_figures()).then(|| {
            format!(
                "hits, memory and keys leave out the node at {addr}: it is a redis-server, or busy with a script, which \
                 `SCRIPT KILL` ends"
            )
        });
    }
    if node.answers() {
        return Some(format!(
            "the node at {addr} holds no lease, so it serves nothing: check that it can reach the leader"
        ));
    }
    let replaced = cluster.filter(|(cluster, _)| {
        let mut primaries = cluster.nodes.iter().filter(|(_, slots)| *slots > 0).peekable();
        primaries.peek().is_some() && primaries.all(|(primary, _)| primary.address != *addr)
    });
    let effect = match replaced {
        Some((cluster, table)) => fate_of_keys(addr, cluster, table),
        None => "requests for its keys fail".to_owned(),
    };
    let why = if node.problem.is_empty() { String::new() } else { format!(" ({})", node.problem) };
    Some(format!("the node at {addr} is down: {effect}{why}. See its log, and start it again"))
}

/// Describes what became of the keys of a node that is down. The table remembers only the latest events.
fn fate_of_keys(addr: &str, cluster: &Overview, table: &Table) -> String {
    let members = || cluster.status.iter().flat_map(|status| &status.members);
    let takeovers = table.members.iter().filter_map(|(&number, heir)| {
        let takeover = table.takeovers(number).last()?;
        let is_its = members().any(|it| it.id == takeover.from && it.address == addr);
        is_its.then(|| (takeover.epoch, format!("its standby at {} has taken over", heir.address)))
    });
    let losses = table.losses.iter().filter(|loss| loss.address == addr && loss.slots > 0);
    let losses = losses
        .map(|loss| (loss.epoch, "other nodes serve all slots, and its keys are lost".to_owned()));
    match takeovers.chain(losses).max_by_key(|(epoch, _)| *epoch) {
        Some((_, text)) => text,
        None => "other nodes serve all slots, without its keys unless a standby has taken over"
            .to_owned(),
    }
}
