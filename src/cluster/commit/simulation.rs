//! Random histories of one transaction, with the real [`Commit`] in a model of the ledger and the driver.
//!
//! Inquiries are lost, delayed and duplicated. Links break. Nodes freeze, die, restart, hand their keys over, and are
//! removed from the table, even while they run, and admitted again. Standbys lag, are lost, and take over.
//! `LARDER_COMMIT_COUNT` sets the number of histories, and `LARDER_TEST_SEED` the first seed.

use super::{Commit, Epoch, Inquiry, NodeId, Party, Rule, Stage, TAKEN_OUT, holds};
use fastrand::Rng;
use std::collections::VecDeque;

#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Prepare,
    Commit,
    End,
}

#[derive(Default)]
struct Node {
    /// The coordinator's requests that are on their way, and the last one that was confirmed.
    link: VecDeque<Verb>,
    confirmed: Option<Verb>,
    commit: Option<Commit>,
    refuses_to_prepare: bool,
    is_applied: bool,
    /// Whether the transaction is in the keys that it has handed over.
    handed_over: Option<bool>,
    epoch: usize,
    /// The first table without it.
    removed: Option<usize>,
    is_frozen: bool,
    is_dead: bool,
    has_restarted: bool,
    standby: Option<Standby>,
    /// How often a standby has taken over.
    generation: u8,
}

/// What a standby in sync has received.
#[derive(Default)]
struct Standby {
    commit: Option<Vec<u8>>,
    is_applied: bool,
}

impl Node {
    /// Lets the standby catch up.
    fn replicate(&mut self) {
        if let Some(standby) = self.standby.as_mut().filter(|_| !self.has_restarted) {
            let commit = self.commit.as_ref().map(Commit::encode);
            *standby = Standby { commit, is_applied: self.is_applied };
        }
    }

    fn execute(&mut self, others: Vec<Party>) {
        let verb = self.link.pop_front();
        match verb {
            Some(Verb::Prepare) if !self.refuses_to_prepare => {
                (self.commit, self.confirmed) = (Some(Commit::prepare(0, others)), verb);
            }
            Some(Verb::Commit) if self.commit.as_mut().is_some_and(Commit::commit) => {
                self.confirmed = verb;
            }
            Some(Verb::End) => self.commit = None,
            _ => {}
        }
        if verb.is_some() && self.confirmed == verb && holds(Rule::Confirm) {
            self.replicate();
        }
    }

    fn seal(&mut self) {
        self.refuses_to_prepare = true;
        self.commit.iter_mut().for_each(Commit::seal);
    }

    fn review(&mut self) {
        self.is_applied |= self.commit.as_ref().is_some_and(Commit::is_committed);
        self.commit.take_if(|commit| commit.is_settled());
    }

    fn inquire(&mut self, inquiry: Inquiry) -> Option<Inquiry> {
        if inquiry.answer.is_some() {
            self.commit.as_mut()?.answered(&inquiry);
            return None;
        }
        if self.has_restarted && !inquiry.may_deny(Some(inquiry.holder), self.standby.is_some()) {
            return None;
        }
        self.seal();
        let unknown = if self.has_restarted { Stage::Lost } else { Stage::Absent };
        let stage = self.commit.as_mut().map_or(unknown, |commit| commit.asked(&inquiry));
        if holds(Rule::Answer) {
            self.replicate();
        }
        Some(Inquiry { answer: Some(stage), ..inquiry })
    }

    /// The next owner may be behind, too, and accept the keys of a removed node.
    fn hand_over(&mut self) {
        let has_keys = !self.has_restarted && self.removed.is_none_or(|epoch| self.epoch < epoch);
        if has_keys && (self.commit.is_none() || !holds(Rule::Stay)) {
            self.refuses_to_prepare = true;
            self.replicate();
            self.handed_over.get_or_insert(self.is_applied);
        }
    }

    /// Returns whether the transaction is in its keys, unless they are lost.
    fn outcome(&self) -> Option<bool> {
        let survives = self.removed.is_none() && !self.has_restarted;
        self.handed_over.or(survives.then_some(self.is_applied))
    }
}

fn process(at: usize, generation: u8) -> NodeId {
    let mut id = [generation; 20];
    id[0] = at as u8;
    NodeId(id)
}

fn party(at: usize) -> Party {
    Party { node: process(at, 0), run: 0, link: 0 }
}

fn index(node: NodeId) -> usize {
    node.0[0].into()
}

struct World {
    random: Rng,
    nodes: Vec<Node>,
    /// By epoch: the members that stand for the parties.
    tables: Vec<Vec<Option<NodeId>>>,
    /// With the epochs of their senders.
    inquiries: Vec<(usize, Inquiry)>,
    /// What the coordinator has sent last.
    sent: Verb,
}

impl World {
    fn send(&mut self, verb: Verb) {
        self.sent = verb;
        for node in &mut self.nodes {
            if self.random.u8(..10) >= if verb == Verb::Commit { 5 } else { 1 } {
                node.link.push_back(verb);
            }
        }
    }

    fn coordinate(&mut self, at: usize) {
        let others = (0..self.nodes.len()).filter(|&other| other != at).map(party).collect();
        self.nodes[at].execute(others);
        self.nodes[at].review();
        let is_confirmed = self.nodes.iter().all(|node| node.confirmed == Some(self.sent));
        match self.sent {
            Verb::Prepare if is_confirmed => self.send(Verb::Commit),
            Verb::Prepare if self.random.u8(..50) == 0 => self.send(Verb::End),
            Verb::Commit if is_confirmed => self.send(Verb::End),
            _ => {}
        }
    }

    fn ask(&mut self, at: usize) {
        let Node { commit: Some(commit), epoch, generation, .. } = &mut self.nodes[at] else {
            return;
        };
        commit.follow(*epoch as Epoch, |node, _| self.tables[*epoch][index(node)]);
        let questions = commit.questions(1, process(at, *generation));
        self.inquiries.extend(questions.into_iter().map(|question| (*epoch, question)));
        self.nodes[at].review();
    }

    fn deliver(&mut self, (epoch, inquiry): (usize, Inquiry)) {
        let at = index(inquiry.recipient());
        let (node, newest) = (&mut self.nodes[at], self.tables.len() - 1);
        if inquiry.recipient() != process(at, node.generation) {
            // A former owner, which has forgotten the party.
            if inquiry.answer.is_none() && inquiry.may_deny(self.tables[newest][at], false) {
                self.inquiries.push((newest, Inquiry { answer: Some(Stage::Lost), ..inquiry }));
            }
        } else if node.is_frozen {
            self.inquiries.push((epoch, inquiry));
        } else if !node.is_dead && (epoch <= node.epoch || !holds(Rule::Current)) {
            self.inquiries.extend(node.inquire(inquiry).map(|answer| (node.epoch, answer)));
            node.review();
        }
    }

    fn set_member(&mut self, at: usize, is_member: bool) {
        let mut table = self.tables[self.tables.len() - 1].clone();
        let member = is_member.then(|| process(at, self.nodes[at].generation));
        if std::mem::replace(&mut table[at], member) != member {
            self.nodes[at].standby = None;
            self.nodes[at].removed.get_or_insert(self.tables.len());
            self.tables.push(table);
        }
    }

    fn take_over(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(standby) = node.standby.take() else { return };
        *node = Node {
            commit: standby.commit.as_deref().map(|bytes| Commit::decode(bytes).unwrap()),
            is_applied: standby.is_applied,
            standby: self.random.bool().then_some(standby),
            confirmed: node.confirmed,
            handed_over: node.handed_over,
            refuses_to_prepare: true,
            epoch: self.tables.len(),
            generation: node.generation + 1,
            ..Node::default()
        };
        node.review();
        let mut table = self.tables[self.tables.len() - 1].clone();
        table[at] = Some(process(at, node.generation));
        self.tables.push(table);
    }

    fn step(&mut self) {
        let at = self.random.usize(..self.nodes.len());
        let node = &mut self.nodes[at];
        match self.random.u8(..if node.standby.is_some() { 215 } else { 200 }) {
            200..210 => self.take_over(at),
            210..214 => node.replicate(),
            214 => node.standby = None,
            0..110 if !self.inquiries.is_empty() => {
                // Mostly a recent one, so that others become very late.
                let oldest = if self.random.u8(..4) == 0 { 0 } else { self.inquiries.len() - 1 };
                let message =
                    self.inquiries.remove(self.random.usize(oldest..self.inquiries.len()));
                match self.random.u8(..10) {
                    0 => {}
                    1 => self.inquiries.extend([message.clone(), message]),
                    2..5 => self.inquiries.insert(0, message),
                    _ => self.deliver(message),
                }
            }
            110..114 => self.set_member(at, false),
            114 => self.set_member(at, true),
            115..117 => {
                (node.commit, node.is_dead) = (None, self.random.bool());
                (node.has_restarted, node.refuses_to_prepare) = (true, true);
            }
            117..123 => node.is_frozen = self.random.u8(..4) == 0,
            _ if node.is_frozen || node.is_dead => {}
            123..128 => node.hand_over(),
            128..145 => node.epoch = self.tables.len() - 1,
            145..160 => node.seal(),
            160..165 => self.coordinate(at),
            _ => self.ask(at),
        }
    }

    /// The coordinator is gone, and nothing else fails any more.
    fn heal(&mut self) {
        let all = 0..self.nodes.len();
        for at in all.clone() {
            if self.nodes[at].has_restarted {
                self.take_over(at);
            }
            self.set_member(at, !self.nodes[at].is_dead);
        }
        for node in &mut self.nodes {
            (node.is_frozen, node.epoch) = (false, self.tables.len() - 1);
            node.seal();
        }
        for at in all.cycle().take(4 * self.nodes.len()) {
            self.ask(at);
            while let Some(message) = self.inquiries.pop() {
                self.deliver(message);
            }
        }
    }
}

/// Returns whether the transaction has taken effect.
fn history(seed: u64) -> Result<bool, &'static str> {
    let mut random = Rng::with_seed(seed);
    let count = random.usize(2..=4);
    let node = |_| Node { standby: random.bool().then(Standby::default), ..Node::default() };
    let nodes = (0..count).map(node).collect();
    let tables = vec![(0..count).map(|at| Some(party(at).node)).collect()];
    let mut world = World { random, nodes, tables, inquiries: Vec::new(), sent: Verb::Prepare };
    world.send(Verb::Prepare);
    (0..world.random.usize(..3 * count)).for_each(|at| world.coordinate(at % count));
    (0..world.random.usize(..150)).for_each(|_| world.step());
    world.heal();
    let has = |outcome| world.nodes.iter().any(|node| node.outcome() == Some(outcome));
    if has(true) && has(false) {
        return Err(PARTIAL);
    }
    if world.nodes.iter().any(|node| node.commit.is_some()) {
        return Err("a part is left behind");
    }
    Ok(has(true))
}

const PARTIAL: &str = "it is applied in part";

#[test]
fn survivors_agree_and_keep_no_lock() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("LARDER_TEST_SEED").unwrap_or(0);
    let count = number("LARDER_COMMIT_COUNT").unwrap_or(50_000);
    let commits =
        |&seed: &u64| history(seed).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    let committed = (0..count).map(|at| first.wrapping_add(at)).filter(commits).count() as u64;
    assert!(committed >= count / 20, "only {committed} histories commit");
}

#[test]
fn every_rule_is_needed() {
    use Rule::*;
    for rule in
        [Seal, All, Ignore, Round, Remember, Stay, Current, Confirm, Answer, Succeed, Deny, Inherit]
    {
        TAKEN_OUT.set(Some(rule));
        let seed = (0..3_000_000).find(|&seed| history(seed) == Err(PARTIAL));
        TAKEN_OUT.set(None);
        println!("{rule:?}: {seed:?}");
        assert!(seed.is_some(), "no history needs {rule:?}");
    }
}
