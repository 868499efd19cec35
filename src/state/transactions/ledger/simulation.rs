//! Random histories of one transaction, with the real [`Ledger`] of each party in a model of the driver.
//!
//! Inquiries are lost, delayed and duplicated. Links break. Nodes freeze, die, restart, hand their keys over, and are
//! removed from the table, even while they run, and admitted again. They stop with a final snapshot, and return. Standbys
//! lag, are lost, and take over.
//! `LARDER_COMMIT_COUNT` sets the number of histories, and `LARDER_TEST_SEED` the first seed.

use super::{Claim, Ledger, Slots};
use crate::cluster::commit::{Commit, Inquiry, Party, Rule, Stage, TAKEN_OUT, holds};
use crate::cluster::{Epoch, Fence, NodeId};
use crate::config::Config;
use crate::state::clients::client::Client;
use crate::state::leases::LeaseGate;
use crate::store::{Policy, Store};
use fastrand::Rng;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

const TRANSACTION: u64 = 1;
static CONFIG: LazyLock<Config> = LazyLock::new(Config::default);
/// A fence with the transaction's slot, and one without.
static FENCES: LazyLock<[Arc<Fence>; 2]> =
    LazyLock::new(|| [0..1, 1..2].map(|slots| Arc::new(Fence::for_tests(0, slots, 0))));

#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Prepare,
    Commit,
    End,
}

/// The state of a party in one process.
struct State {
    ledger: Ledger,
    /// The transaction is in its keys.
    is_applied: bool,
}

impl State {
    fn new() -> Self {
        // The branches have no keys, so all ledgers can share an empty store.
        static STORE: LazyLock<Arc<Store>> =
            LazyLock::new(|| Store::new(0, Policy::NoEviction).into());
        State { ledger: Ledger::new(STORE.clone()), is_applied: false }
    }

    fn take_notes(&self, notes: &Mutex<Vec<Vec<u8>>>) {
        for note in notes.lock().drain(..) {
            self.ledger.apply_note(&note, 0, |_| None).expect("it is valid");
        }
    }
}

struct Node {
    own: State,
    /// The coordinator's connection, its requests that are on their way, and the last one that was confirmed.
    client: Arc<Client>,
    link: VecDeque<Verb>,
    confirmed: Option<Verb>,
    /// Whether the transaction is in the keys that it has handed over.
    handed_over: Option<bool>,
    epoch: usize,
    /// The first table without it.
    removed: Option<usize>,
    is_frozen: bool,
    is_dead: bool,
    has_restarted: bool,
    /// A standby in sync, and the notes that it has not received.
    standby: Option<State>,
    notes: Arc<Mutex<Vec<Vec<u8>>>>,
    /// Its final snapshot, as the next process has loaded it.
    saved: Option<State>,
    /// How often a standby has taken over.
    generation: u8,
}

impl Node {
    fn new(own: State, has_standby: bool) -> Self {
        let mut node = Node {
            own,
            client: Client::inner(0),
            link: VecDeque::new(),
            confirmed: None,
            handed_over: None,
            epoch: 0,
            removed: None,
            is_frozen: false,
            is_dead: false,
            has_restarted: false,
            standby: None,
            notes: Arc::default(),
            saved: None,
            generation: 0,
        };
        node.standby = has_standby.then(|| node.copy());
        node
    }

    /// Returns what a new stream carries to another process.
    fn copy(&mut self) -> State {
        self.notes = Arc::default();
        let notes = self.notes.clone();
        self.own.ledger.note_all(Box::new(move |encode| notes.lock().push(encode())));
        let copy = State { is_applied: self.own.is_applied, ..State::new() };
        copy.take_notes(&self.notes);
        copy
    }

    /// Lets the standby catch up.
    fn replicate(&mut self) {
        if let Some(standby) =
            self.standby.as_mut().filter(|_| !self.has_restarted && self.saved.is_none())
        {
            standby.take_notes(&self.notes);
            standby.is_applied = self.own.is_applied;
        }
    }

    fn execute(&mut self, others: Vec<Party>) {
        let (verb, ledger) = (self.link.pop_front(), &self.own.ledger);
        let is_done = match verb {
            Some(Verb::Prepare) => {
                let claim = Claim {
                    slots: Slots::from_iter([0]),
                    epoch: 0,
                    begins: true,
                    waits: false,
                    is_shared: false,
                };
                ledger.lock((TRANSACTION, &self.client), claim, (&FENCES[0], &CONFIG, 0)).is_ok()
                    && ledger.prepare(TRANSACTION, Commit::prepare(0, others)).is_ok()
            }
            Some(Verb::Commit) => ledger.commit(TRANSACTION).is_ok(),
            Some(Verb::End) => return ledger.end(TRANSACTION),
            None => false,
        };
        if is_done && verb == Some(Verb::Commit) {
            self.apply();
        }
        // Output that waits for a standby is not sent once the node has sealed.
        if is_done && (self.saved.is_none() || self.standby.is_none()) {
            self.confirmed = verb;
            if holds(Rule::Confirm) {
                self.replicate();
            }
        }
    }

    fn apply(&mut self) {
        self.own.is_applied = true;
        self.own.ledger.applied(TRANSACTION);
    }

    fn review(&mut self) {
        while !self.own.ledger.review(&CONFIG).is_empty() {
            self.apply();
        }
    }

    fn inquire(&mut self, inquiry: Inquiry) -> Option<Inquiry> {
        let answer = self.own.ledger.inquire(inquiry)?;
        if holds(Rule::Answer) {
            self.replicate();
        }
        let is_denial = answer.answer == Some(Stage::Lost);
        (!is_denial || answer.may_deny(Some(answer.holder), self.standby.is_some()))
            .then_some(answer)
    }

    /// The next primary may be behind, too, and accept the keys of a removed node.
    fn hand_over(&mut self) {
        let has_keys = !self.has_restarted && self.removed.is_none_or(|epoch| self.epoch < epoch);
        if has_keys && (self.own.ledger.admits(&FENCES[1], true) || !holds(Rule::Stay)) {
            self.replicate();
            self.handed_over.get_or_insert(self.own.is_applied);
        }
    }

    fn save(&mut self) {
        if holds(Rule::Freeze) {
            self.own.ledger.freeze();
        }
        self.saved = Some(self.copy());
    }

    /// Replaces the process by one that has loaded its snapshot. That revokes the stream.
    fn resume(&mut self) {
        if let Some(saved) = self.saved.take() {
            saved.ledger.take_over();
            (self.own, self.standby) = (saved, None);
        }
    }

    /// Returns whether the transaction is in its keys, unless they are lost.
    fn outcome(&self) -> Option<bool> {
        let survives = self.removed.is_none() && !self.has_restarted;
        self.handed_over.or(survives.then_some(self.own.is_applied))
    }
}

fn process(at: usize, generation: u8) -> NodeId {
    let mut id = [generation; 20];
    id[0] = at as u8;
    NodeId(id)
}

fn index(node: NodeId) -> usize {
    node.0[0].into()
}

struct World {
    random: Rng,
    nodes: Vec<Node>,
    parties: Vec<Party>,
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
        let others = (0..self.nodes.len())
            .filter(|&other| other != at)
            .map(|other| self.parties[other])
            .collect();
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
        let Node { ref own, epoch, generation, .. } = self.nodes[at];
        let successor = |node, _| self.tables[epoch][index(node)];
        let questions = own.ledger.questions(process(at, generation), epoch as Epoch, successor);
        self.inquiries.extend(questions.into_iter().map(|question| (epoch, question)));
        self.nodes[at].review();
    }

    fn deliver(&mut self, (epoch, inquiry): (usize, Inquiry)) {
        let at = index(inquiry.recipient());
        let (node, newest) = (&mut self.nodes[at], self.tables.len() - 1);
        if inquiry.recipient() != process(at, node.generation) {
            // A former primary, which has forgotten the party.
            if inquiry.answer.is_none() && inquiry.may_deny(self.tables[newest][at], false) {
                self.inquiries.push((newest, Inquiry { answer: Some(Stage::Lost), ..inquiry }));
            }
        } else if node.is_frozen || node.saved.is_some() {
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
            self.nodes[at].resume();
            self.nodes[at].standby = None;
            self.nodes[at].removed.get_or_insert(self.tables.len());
            self.tables.push(table);
        }
    }

    fn take_over(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(standby) = node.standby.take() else { return };
        standby.ledger.take_over();
        *node = Node {
            confirmed: node.confirmed,
            handed_over: node.handed_over,
            epoch: self.tables.len(),
            generation: node.generation + 1,
            ..Node::new(standby, self.random.bool())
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
                (node.own, node.saved) = (State::new(), None);
                (node.has_restarted, node.is_dead) = (true, self.random.bool());
            }
            117..123 => node.is_frozen = self.random.u8(..4) == 0,
            _ if node.is_frozen || node.is_dead => {}
            160..165 => self.coordinate(at),
            165..180 if node.saved.is_some() => node.resume(),
            _ if node.saved.is_some() => {}
            165..168 if !node.has_restarted => node.save(),
            123..128 => node.hand_over(),
            128..145 => node.epoch = self.tables.len() - 1,
            145..160 => {
                node.client.kill();
                node.review();
            }
            _ => self.ask(at),
        }
    }

    /// The coordinator is gone, and nothing else fails any more.
    fn heal(&mut self) {
        let all = 0..self.nodes.len();
        for at in all.clone() {
            self.nodes[at].resume();
            if self.nodes[at].has_restarted {
                self.take_over(at);
            }
            self.set_member(at, !self.nodes[at].is_dead);
        }
        for node in &mut self.nodes {
            (node.is_frozen, node.epoch) = (false, self.tables.len() - 1);
            node.client.kill();
            node.review();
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
    let nodes: Vec<Node> = (0..count).map(|_| Node::new(State::new(), random.bool())).collect();
    let party = |(at, node): (usize, &Node)| {
        let run = node.own.ledger.open(node.client.clone(), LeaseGate::for_tests());
        Party { node: process(at, 0), run, link: node.client.id }
    };
    let parties: Vec<Party> = nodes.iter().enumerate().map(party).collect();
    let tables = vec![parties.iter().map(|party| Some(party.node)).collect()];
    let mut world =
        World { random, nodes, parties, tables, inquiries: Vec::new(), sent: Verb::Prepare };
    world.send(Verb::Prepare);
    (0..world.random.usize(..3 * count)).for_each(|at| world.coordinate(at % count));
    (0..world.random.usize(..150)).for_each(|_| world.step());
    world.heal();
    let has = |outcome| world.nodes.iter().any(|node| node.outcome() == Some(outcome));
    if has(true) && has(false) {
        return Err(PARTIAL);
    }
    if world.nodes.iter().any(|node| !node.own.ledger.is_empty()) {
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
    // To save time, the search begins at a seed that is known to show it.
    let rules = [
        (Seal, 1042),
        (All, 69),
        (Ignore, 11),
        (Round, 1175),
        (Remember, 94),
        (Stay, 27),
        (Current, 8089),
        (Confirm, 22),
        (Answer, 2028),
        (Succeed, 36),
        (Deny, 101),
        (Inherit, 11),
        (Freeze, 184_389),
    ];
    for (rule, first) in rules {
        TAKEN_OUT.set(Some(rule));
        let seed = (first..first + 3_000_000).find(|&seed| history(seed) == Err(PARTIAL));
        TAKEN_OUT.set(None);
        println!("{rule:?}: {seed:?}");
        assert!(seed.is_some(), "no history needs {rule:?}");
    }
}
