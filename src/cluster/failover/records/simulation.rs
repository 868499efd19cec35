//! Runs a link, a primary and its standby through random histories. Each client reads and increments counters of its own,
//! so every reply is predictable. [`Records`] and [`remedies`] are the real ones.

use super::{Records, Remedy, Unanswered, remedies};
use std::collections::{BTreeMap, VecDeque};

const COUNTERS: usize = 4;
const STEPS: usize = 400;
const SEEDS: u64 = 2000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Atomic,
    Fill,
    Confirm,
    Close,
    Lease,
    Hold,
    Known,
    Order,
    First,
}

#[derive(Clone, Copy)]
struct Request {
    counter: usize,
    writes: bool,
    /// The reply, if each earlier write has run once.
    expected: u8,
}

/// What a node has.
#[derive(Clone, Default)]
struct State {
    counters: [u8; COUNTERS],
    records: BTreeMap<usize, Records>,
}

#[derive(Default)]
struct Connection {
    requests: VecDeque<Request>,
    executed: u64,
    /// Replies that wait for the standby, and those that are on their way.
    held: VecDeque<u8>,
    replies: VecDeque<u8>,
    /// Its process has died, or has closed it.
    is_closed: bool,
}

#[derive(Default)]
struct World {
    removed: Option<Rule>,
    primary: State,
    standby: State,
    /// The last primary, if it is cut off but still runs.
    deposed: Option<State>,
    /// The link whose records the standby does not get.
    unfilled: Option<usize>,
    /// The last one is the current one.
    connections: Vec<Connection>,
    unsent: VecDeque<Request>,
    sent: VecDeque<Request>,
    answered: u64,
    /// By counter: the writes that were asked for, and those that have failed.
    writes: [u8; COUNTERS],
    doubtful: [u8; COUNTERS],
    errors: usize,
    wrong_replies: usize,
}

impl World {
    fn holds(&self, rule: Rule) -> bool {
        self.removed != Some(rule)
    }

    fn link(&self) -> usize {
        self.connections.len() - 1
    }

    fn connect(&mut self) {
        self.connections.push(Connection::default());
        self.primary.records.insert(self.link(), Records::default());
        self.standby.records.insert(self.link(), Records::default());
        self.answered = 0;
    }

    fn send(&mut self) {
        let link = self.link();
        self.connections[link].requests.extend(&self.unsent);
        self.sent.append(&mut self.unsent);
    }

    fn execute(&mut self, link: usize) {
        let connection = &mut self.connections[link];
        let is_open = !connection.is_closed;
        let Some(request) = connection.requests.pop_front_if(|_| is_open) else { return };
        let counter = &mut self.primary.counters[request.counter];
        *counter += u8::from(request.writes);
        connection.executed += 1;
        connection.held.push_back(*counter);
        let (number, reply) = (connection.executed, [*counter]);
        if !self.holds(Rule::Atomic) {
            self.standby = self.primary.clone();
        }
        if let Some(records) = self.primary.records.get_mut(&link).filter(|_| request.writes) {
            records.add(number, &reply);
        }
    }

    fn replicate(&mut self) {
        self.standby = self.primary.clone();
        self.standby.records.extend(self.unfilled.map(|link| (link, Records::default())));
        self.connections.iter_mut().for_each(|it| it.replies.append(&mut it.held));
    }

    fn check(&mut self, request: Request, reply: u8) {
        let least = request.expected.saturating_sub(self.doubtful[request.counter]);
        self.wrong_replies += usize::from(!(least..=request.expected).contains(&reply));
    }

    fn receive(&mut self) {
        let link = self.link();
        if let Some(reply) = self.connections[link].replies.pop_front() {
            let request = self.sent.pop_front().unwrap();
            self.check(request, reply);
            self.answered += 1;
        }
    }

    fn confirm(&mut self) {
        let number = if self.holds(Rule::Confirm) { self.answered } else { u64::MAX };
        self.primary.records.entry(self.link()).and_modify(|records| _ = records.confirm(number));
    }

    fn fail_over(&mut self, is_from_file: bool) {
        if is_from_file {
            self.standby.records.clear();
        }
        self.deposed = Some(std::mem::replace(&mut self.primary, self.standby.clone()));
        self.connections.iter_mut().for_each(|it| it.is_closed = true);
        self.resume();
    }

    fn resume(&mut self) {
        let link = self.link();
        self.connections[link].is_closed |= self.holds(Rule::Close);
        if self.holds(Rule::Hold) {
            self.replicate();
        }
        let asked = self.deposed.take().filter(|_| !self.holds(Rule::Lease));
        let report = asked.as_ref().unwrap_or(&self.primary).records.get(&link).cloned();
        let report = report.or((!self.holds(Rule::Known)).then(Records::default));
        let sent = std::mem::take(&mut self.sent);
        let describe = |(request, number): (&Request, u64)| Unanswered {
            number: Some(number),
            client: if self.holds(Rule::Order) { request.counter as u64 / 2 } else { number },
            may_write: request.writes,
            slots: Some(vec![request.counter as u16]),
        };
        let unanswered: Vec<_> = sent.iter().zip(self.answered + 1..).map(describe).collect();
        let remedies = remedies(&unanswered, report.as_ref().map(Records::encoded));
        let mut next = if self.holds(Rule::First) { 0 } else { self.unsent.len() };
        for (request, remedy) in sent.into_iter().zip(remedies) {
            match remedy {
                Remedy::Answer(reply) => self.check(request, reply[0]),
                Remedy::SendAgain => {
                    self.unsent.insert(next, request);
                    next += 1;
                }
                Remedy::Fail => {
                    self.errors += 1;
                    self.doubtful[request.counter] += u8::from(request.writes);
                }
            }
        }
        self.connect();
    }
}

/// `is_harsh`: keys may come from a file, and a write may follow an unanswered read of its counter.
fn run(seed: u64, removed: Option<Rule>, is_harsh: bool) -> World {
    let (mut random, mut world) =
        (fastrand::Rng::with_seed(seed), World { removed, ..World::default() });
    world.connect();
    for _ in 0..STEPS {
        match random.u8(..100) {
            0..20 => {
                let counter = random.usize(..COUNTERS);
                let is_read = world
                    .sent
                    .iter()
                    .chain(&world.unsent)
                    .any(|it| it.counter == counter && !it.writes);
                let writes = random.bool() && (is_harsh || !is_read);
                world.writes[counter] += u8::from(writes);
                world.unsent.push_back(Request {
                    counter,
                    writes,
                    expected: world.writes[counter],
                });
            }
            20..30 => world.send(),
            30..52 => world.execute(world.link()),
            52..57 => world.execute(world.link().saturating_sub(1)),
            57..65 => world.replicate(),
            65..88 => world.receive(),
            88..92 => world.confirm(),
            92..94 => {
                world.unfilled = (!world.holds(Rule::Fill)).then(|| world.link());
                world.replicate();
            }
            94..97 => world.resume(),
            _ => world.fail_over(is_harsh && random.u8(..4) == 0),
        }
    }
    world.send();
    while !world.sent.is_empty() {
        world.execute(world.link());
        world.replicate();
        world.receive();
    }
    world
}

#[test]
fn each_request_runs_once_and_none_fails() {
    for seed in 0..SEEDS {
        let world = run(seed, None, false);
        assert_eq!((world.wrong_replies, world.errors), (0, 0), "seed {seed}");
        assert_eq!(world.primary.counters, world.writes, "seed {seed}");
    }
}

#[test]
fn an_unknown_outcome_is_an_error_and_never_a_wrong_reply() {
    let worlds: Vec<_> = (0..SEEDS).map(|seed| run(seed, None, true)).collect();
    assert_eq!(worlds.iter().position(|world| world.wrong_replies > 0), None);
    assert!(worlds.iter().any(|world| world.errors > 0));
}

#[test]
fn each_rule_is_needed() {
    use Rule::*;
    for rule in [Atomic, Fill, Confirm, Close, Lease, Hold, Known, Order, First] {
        assert!((0..SEEDS).any(|seed| run(seed, Some(rule), true).wrong_replies > 0), "{rule:?}");
    }
}
