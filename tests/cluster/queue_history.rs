//! A record of what producers and consumers of queues did and saw, and its check: no element is delivered twice. An
//! element may only be lost if its node died, or if a request without a reply may have taken it.

use super::history::Time;
use std::collections::{HashMap, HashSet};

/// For this long after its client has given up, a request may still take an element, because its coordinator may have
/// been frozen.
const LATE: Time = 15_000_000_000;

/// What is known about the execution of a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fate {
    Done,
    /// The request was refused, and has changed nothing.
    Refused,
    /// There was no reply, or an error that says that the request may have been executed.
    Unknown,
}

/// An element that a producer added to a queue. Each element is unique.
#[derive(Clone, Debug)]
pub struct Push {
    pub queue: usize,
    pub element: u64,
    pub invoked: Time,
    pub fate: Fate,
}

/// A request of a consumer.
#[derive(Clone, Debug)]
pub struct Pop {
    pub queues: Vec<usize>,
    pub ended: Time,
    /// The queue and the element that it returned, if any.
    pub given: Option<(usize, u64)>,
    /// Whether it moves the element to another list.
    pub moves: bool,
    pub fate: Fate,
}

/// Queues whose elements may be lost, because their node died during this time.
#[derive(Clone, Debug)]
pub struct Death {
    pub queues: HashSet<usize>,
    pub began: Time,
    pub ended: Time,
}

/// An element that was moved to another list on its node, but was missing there later.
#[derive(Clone, Debug)]
pub struct Missed {
    pub queue: usize,
    pub element: u64,
    pub moved: Time,
    pub missed: Time,
}

#[derive(Default)]
pub struct Queues {
    pub pushes: Vec<Push>,
    pub pops: Vec<Pop>,
    pub missed: Vec<Missed>,
    pub deaths: Vec<Death>,
    /// The remaining elements of the queues at the end.
    pub left: Vec<(usize, u64)>,
    /// The remaining elements of the lists to which consumers move elements.
    pub moved: Vec<(usize, u64)>,
}

impl Queues {
    /// Adds the record of another client.
    pub fn add(&mut self, other: Queues) {
        self.pushes.extend(other.pushes);
        self.pops.extend(other.pops);
        self.missed.extend(other.missed);
    }

    /// Returns a description of each error.
    pub fn check(&self) -> Vec<String> {
        let pushed: HashMap<u64, &Push> =
            self.pushes.iter().map(|push| (push.element, push)).collect();
        let mut wrong = Vec::new();
        let (mut given, mut left) = (HashSet::new(), HashSet::new());
        let all_given = self.pops.iter().filter_map(|pop| pop.given);
        let places = [("delivered", all_given.collect()), ("left", self.left.clone())];
        for (place, elements) in &places {
            for &(queue, element) in elements {
                match pushed.get(&element) {
                    None => wrong.push(format!("{place}, but nobody pushed it: {element}")),
                    Some(push) if push.queue != queue => {
                        wrong.push(format!("{place} in queue {queue}: {push:?}"));
                    }
                    Some(push) if push.fate == Fate::Refused => {
                        wrong.push(format!("{place}, though refused: {push:?}"));
                    }
                    _ => {}
                }
                if !given.insert(element) {
                    wrong.push(format!("{place}, and delivered or left elsewhere: {element}"));
                }
            }
        }
        let popped = self.pops.iter().filter(|pop| !pop.moves).filter_map(|pop| pop.given);
        let popped: HashSet<u64> = popped.map(|(_, element)| element).collect();
        let queued: HashSet<&(usize, u64)> = self.left.iter().collect();
        for &(queue, element) in &self.moved {
            let is_elsewhere = queued.contains(&(queue, element)) || popped.contains(&element);
            if !left.insert(element) || is_elsewhere {
                wrong.push(format!("moved, and delivered or left elsewhere: {element}"));
            }
        }
        for missed in &self.missed {
            let explains = |death: &Death| {
                death.queues.contains(&missed.queue)
                    && death.began <= missed.missed
                    && death.ended >= missed.moved
            };
            if !self.deaths.iter().any(explains) {
                let Missed { queue, element, .. } = missed;
                wrong.push(format!("lost after it was moved: {element} of queue {queue}"));
            }
        }
        let is_there = |push: &Push| given.contains(&push.element) || left.contains(&push.element);
        let may_be_dead = |push: &Push| {
            let mut deaths = self.deaths.iter();
            deaths.any(|death| death.queues.contains(&push.queue) && push.invoked <= death.ended)
        };
        let lost = self
            .pushes
            .iter()
            .filter(|push| push.fate == Fate::Done && !is_there(push) && !may_be_dead(push));
        wrong.extend(self.unexplained(&lost.collect::<Vec<_>>()));
        wrong
    }

    /// Returns the lost elements that no request can have taken, as each request takes at most one.
    fn unexplained(&self, lost: &[&Push]) -> Vec<String> {
        let open: Vec<&Pop> = self.pops.iter().filter(|pop| pop.fate == Fate::Unknown).collect();
        let may_take = |pop: &Pop, push: &Push| {
            pop.queues.contains(&push.queue) && push.invoked <= pop.ended + LATE
        };
        let mut taken: Vec<Option<usize>> = vec![None; open.len()];
        let mut unexplained = Vec::new();
        for number in 0..lost.len() {
            let mut tried = vec![false; open.len()];
            if !assign(number, &|pop, push| may_take(open[pop], lost[push]), &mut taken, &mut tried)
            {
                unexplained.push(format!("lost: {:?}", lost[number]));
            }
        }
        unexplained
    }
}

/// Finds a request that may have taken a lost element. Reassigns other elements to other requests if necessary.
fn assign(
    push: usize,
    may_take: &impl Fn(usize, usize) -> bool,
    taken: &mut [Option<usize>],
    tried: &mut [bool],
) -> bool {
    for pop in 0..taken.len() {
        if tried[pop] || !may_take(pop, push) {
            continue;
        }
        tried[pop] = true;
        if taken[pop].is_none_or(|other| assign(other, may_take, taken, tried)) {
            taken[pop] = Some(push);
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::Fate::{Done, Refused, Unknown};
    use super::*;

    fn push(queue: usize, element: u64, fate: Fate) -> Push {
        Push { queue, element, invoked: element, fate }
    }

    fn pop(queues: &[usize], given: Option<(usize, u64)>, fate: Fate) -> Pop {
        Pop { queues: queues.to_vec(), ended: 100, given, moves: false, fate }
    }

    #[track_caller]
    fn assert_wrong(queues: &Queues, why: &[&str]) {
        let wrong = queues.check();
        let fits = wrong.iter().zip(why).all(|(wrong, why)| wrong.starts_with(why));
        assert!(fits && wrong.len() == why.len(), "{wrong:#?}");
    }

    #[test]
    fn each_element_is_delivered_once() {
        let pushes = vec![push(0, 1, Done), push(1, 2, Unknown), push(0, 3, Refused)];
        let right = Queues {
            pops: vec![pop(&[0, 1], Some((0, 1)), Done), pop(&[0], None, Done)],
            left: vec![(1, 2)],
            pushes,
            ..Queues::default()
        };
        assert_wrong(&right, &[]);
        let twice = Queues { left: vec![(1, 2), (0, 1)], ..right };
        assert_wrong(&twice, &["left, and delivered"]);
        let strange = vec![(0, 3), (0, 2), (0, 4)];
        let strange = Queues { left: strange, ..twice };
        assert_wrong(&strange, &["left, though refused", "left in queue 0", "left, but nobody"]);
        let mut moved = Queues { left: vec![(1, 2)], moved: vec![(1, 2), (0, 1)], ..strange };
        assert_wrong(&moved, &["moved, and delivered"; 2]);
        moved.pops[0].moves = true;
        assert_wrong(&moved, &["moved, and delivered"]);
    }

    #[test]
    fn what_is_lost_is_explained() {
        let pushes = vec![push(0, 1, Done), push(1, 2, Done), push(1, 3, Unknown)];
        let mut queues = Queues { pushes, ..Queues::default() };
        assert_wrong(&queues, &["lost: Push { queue: 0", "lost: Push { queue: 1"]);
        // A request takes one element, and the first one may have taken either.
        queues.pops = vec![pop(&[0, 1], None, Unknown)];
        assert_wrong(&queues, &["lost: Push { queue: 1"]);
        queues.pops.push(pop(&[0], None, Unknown));
        assert_wrong(&queues, &[]);
        queues.pops[1].fate = Refused;
        assert_wrong(&queues, &["lost: Push { queue: 1"]);
        let death = |ended| Death { queues: [1].into(), began: 0, ended };
        queues.deaths = vec![death(2)];
        assert_wrong(&queues, &[]);
        // The element was added after the queue had moved to another node.
        queues.deaths = vec![death(1)];
        assert_wrong(&queues, &["lost: Push { queue: 1"]);
        queues.missed = vec![Missed { queue: 1, element: 9, moved: 2, missed: 3 }];
        assert_wrong(&queues, &["lost after it was moved", "lost: Push { queue: 1"]);
        queues.deaths = vec![death(2)];
        assert_wrong(&queues, &[]);
    }
}
