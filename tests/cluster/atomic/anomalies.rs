//! Checks that a history of transactions on lists is strictly serializable. Each element is appended only once, so a
//! read shows which transactions came before it, in which order, and which did not. No order may contradict another.

use crate::cluster::history::{Loss, Time};
use std::collections::{HashMap, HashSet, VecDeque};

/// How long the nodes may take to agree on a commit that nobody has confirmed.
const IN_DOUBT: Time = 20_000_000_000;

/// A list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// It is in the slot of this key of a [`Loss`].
    pub tag: usize,
    pub round: usize,
}

#[derive(Clone, Debug)]
pub enum Op {
    Append(Key, u32),
    /// The elements count only if the transaction is known to be committed.
    Read(Key, Vec<u32>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Committed,
    /// An error has said that nothing was executed.
    Refused,
    /// After another error, it has its place in the order before that error, or none.
    Failed,
    /// It may take effect at any later time.
    Unanswered,
}

#[derive(Clone, Debug)]
pub struct Txn {
    pub ops: Vec<Op>,
    pub invoked: Time,
    pub ended: Time,
    pub outcome: Outcome,
    /// How many transactions directly before it in the history were sent ahead of it, in the same pipeline.
    pub ahead: usize,
}

impl Txn {
    /// Returns its reads, each with its position.
    fn reads(&self) -> impl Iterator<Item = (usize, Key, &[u32])> {
        self.ops.iter().enumerate().filter_map(|(at, op)| match op {
            Op::Read(key, list) if self.outcome == Outcome::Committed => {
                Some((at, *key, &list[..]))
            }
            _ => None,
        })
    }
}

fn appends(ops: &[Op]) -> impl Iterator<Item = (Key, u32)> {
    ops.iter().filter_map(|op| match op {
        Op::Append(key, element) => Some((*key, *element)),
        Op::Read(..) => None,
    })
}

/// Returns whether keys with this tag may have been lost between two times.
pub fn may_be_lost(losses: &[Loss], tag: usize, from: Time, to: Time) -> bool {
    losses.iter().any(|loss| loss.ended >= from && loss.began <= to && loss.keys.contains(&tag))
}

/// Why one transaction precedes another.
#[derive(Clone, Copy, Debug)]
enum Order {
    /// Its element comes first in a list.
    WriteWrite,
    /// The other one has read its element.
    WriteRead,
    /// It has not found the element of the other one.
    ReadWrite,
    RealTime,
    /// Its connection has sent it before the other one.
    Pipeline,
}

/// The successors of each transaction, followed by those of points in time.
struct Graph(Vec<Vec<(u32, Order)>>);

impl Graph {
    /// Orders transactions by a chain of their ends, which needs no edge for each pair.
    fn in_real_time(history: &[Txn]) -> Graph {
        let (count, mut graph) = (history.len(), Graph(vec![Vec::new(); 2 * history.len() + 1]));
        let mut ends: Vec<_> =
            (0..count).filter(|&at| history[at].outcome != Outcome::Unanswered).collect();
        ends.sort_by_key(|&at| history[at].ended);
        for (rank, &at) in ends.iter().enumerate() {
            graph.add(at, count + rank + 1, Order::RealTime);
            graph.add(count + rank, count + rank + 1, Order::RealTime);
        }
        for (at, txn) in history.iter().enumerate() {
            let rank = ends.partition_point(|&other| history[other].ended < txn.invoked);
            graph.add(count + rank, at, Order::RealTime);
        }
        graph
    }

    fn add(&mut self, from: usize, to: usize, order: Order) {
        if from != to && self.0[from].iter().all(|edge| edge.0 as usize != to) {
            self.0[from].push((to as u32, order));
        }
    }

    /// Returns a vertex that is on a cycle.
    fn find_cycle(&self) -> Option<usize> {
        let (mut followed, mut is_open) = (vec![0; self.0.len()], vec![false; self.0.len()]);
        for root in 0..self.0.len() {
            let mut path = vec![root];
            while let Some(&at) = path.last() {
                let edge = self.0[at].get(followed[at]);
                followed[at] += 1;
                is_open[at] = edge.is_some();
                match edge.map(|edge| edge.0 as usize) {
                    Some(next) if is_open[next] => return Some(next),
                    Some(next) => path.push(next),
                    None => _ = path.pop(),
                }
            }
        }
        None
    }

    /// Returns the shortest cycle through such a vertex.
    fn cycle(&self, start: usize) -> Vec<(usize, Order)> {
        let (mut before, mut queue) = (vec![None; self.0.len()], VecDeque::from([start]));
        while let Some(at) = queue.pop_front() {
            for &(next, order) in &self.0[at] {
                if before[next as usize].is_none() {
                    before[next as usize] = Some((at, order));
                    queue.push_back(next as usize);
                }
            }
        }
        let back = |&(at, _): &(usize, Order)| before[at].filter(|_| at != start);
        let mut cycle: Vec<_> = std::iter::successors(before[start], back).collect();
        cycle.reverse();
        cycle
    }
}

/// The transaction that has appended each element of a list.
type Writers = HashMap<u32, usize>;

/// Returns what is wrong with a read in any order of the transactions.
fn check_read(
    history: &[Txn],
    writers: &Writers,
    reader: usize,
    (at, key, list): (usize, Key, &[u32]),
) -> Option<&'static str> {
    let own = appends(&history[reader].ops[..at]).filter(|one| one.0 == key);
    let own: Vec<u32> = own.map(|one| one.1).collect();
    let position =
        |element: u32| appends(&history[writers[&element]].ops).position(|one| one.1 == element);
    let is_swapped = |pair: &[u32]| {
        writers[&pair[0]] == writers[&pair[1]] && position(pair[0]) > position(pair[1])
    };
    if !list.iter().all(|element| writers.contains_key(element)) {
        Some("nobody wrote it")
    } else if list.iter().collect::<HashSet<_>>().len() < list.len() {
        Some("applied twice")
    } else if list.iter().any(|element| history[writers[element]].outcome == Outcome::Refused) {
        Some("aborted read")
    } else if list.windows(2).any(is_swapped) {
        Some("applied out of order")
    } else {
        let others = list.strip_suffix(&own[..]);
        let is_right =
            others.is_some_and(|rest| rest.iter().all(|element| writers[element] != reader));
        (!is_right).then_some("own writes misread")
    }
}

/// Returns the time and the description of an anomaly, if there is any. Only `losses` excuse missing elements.
pub fn find(history: &[Txn], losses: &[Loss]) -> Option<(Time, String)> {
    let mut lists: HashMap<Key, Writers> = HashMap::new();
    for (at, txn) in history.iter().enumerate() {
        for (key, element) in appends(&txn.ops) {
            lists.entry(key).or_default().insert(element, at);
        }
    }
    let reads =
        || history.iter().enumerate().flat_map(|(at, txn)| txn.reads().map(move |read| (at, read)));
    let mut is_committed: Vec<_> =
        history.iter().map(|txn| txn.outcome == Outcome::Committed).collect();
    let mut graph = Graph::in_real_time(history);
    for (reader, read @ (_, key, list)) in reads() {
        let (writers, txn) = (&*lists.entry(key).or_default(), &history[reader]);
        if let Some(what) = check_read(history, writers, reader, read) {
            return Some((txn.invoked, format!("{what}: {key:?} in {txn:?}")));
        }
        let writers: Vec<usize> = list.iter().map(|element| writers[element]).collect();
        writers.windows(2).for_each(|pair| graph.add(pair[0], pair[1], Order::WriteWrite));
        if let Some(&last) = writers.last() {
            graph.add(last, reader, Order::WriteRead);
        }
        for at in writers {
            // The others abort if the only node that has committed is lost.
            let (from, to) = (history[at].invoked, history[at].ended + IN_DOUBT);
            is_committed[at] = is_committed[at] || !may_be_lost(losses, key.tag, from, to);
        }
    }
    for (reader, (_, key, list)) in reads() {
        for (element, &writer) in &lists[&key] {
            if is_committed[writer]
                && !list.contains(element)
                && !may_be_lost(losses, key.tag, history[writer].invoked, history[reader].ended)
            {
                graph.add(reader, writer, Order::ReadWrite);
            }
        }
    }
    for (at, txn) in history.iter().enumerate().filter(|&(at, _)| is_committed[at]) {
        if let Some(earlier) = (at - txn.ahead..at).rfind(|&it| is_committed[it]) {
            graph.add(earlier, at, Order::Pipeline);
        }
    }
    let mut cycle = graph.cycle(graph.find_cycle()?);
    cycle.retain(|&(at, _)| at < history.len());
    let lines: Vec<_> =
        cycle.iter().map(|&(at, order)| format!("{:?} {order:?}", history[at])).collect();
    Some((history[cycle[0].0].ended, format!("cycle:\n{}", lines.join("\n"))))
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Committed, Failed, Refused, Unanswered};
    use super::*;

    /// `a+1` appends 1 to the list a, and `a=12` reads 1 and 2.
    fn txn(ops: &str, invoked: Time, ended: Time, outcome: Outcome) -> Txn {
        let op = |word: &str| {
            let key = Key { tag: usize::from(word.as_bytes()[0] - b'a'), round: 0 };
            let list: Vec<u32> = word.chars().filter_map(|digit| digit.to_digit(10)).collect();
            if word.contains('+') { Op::Append(key, list[0]) } else { Op::Read(key, list) }
        };
        Txn { ops: ops.split(' ').map(op).collect(), invoked, ended, outcome, ahead: 0 }
    }

    fn concurrent(all: &str) -> Vec<Txn> {
        all.split(", ").map(|ops| txn(ops, 0, 9, Committed)).collect()
    }

    /// They begin at 0, 10, 20 and so on. All but the first are committed.
    fn in_turn(first: Outcome, all: &str) -> Vec<Txn> {
        let one = |(at, ops): (Time, &str)| {
            txn(ops, 10 * at, 10 * at + 1, if at == 0 { first } else { Committed })
        };
        (0..).zip(all.split(", ")).map(one).collect()
    }

    #[track_caller]
    fn assert_found(history: &[Txn], what: &str) {
        let found = find(history, &[]);
        assert!(found.as_ref().is_some_and(|it| it.1.contains(what)), "{found:?} in {history:?}");
    }

    #[test]
    fn concurrent_transactions_need_one_order() {
        assert_eq!(find(&concurrent("a=31 b=2, a+1 a=31 b+2, a= a+3 b=, a=3 b="), &[]), None);
        for (history, what) in [
            ("a+1 b+2, a+3 b+4, a=13 b=42", "WriteWrite"),
            ("a+1 b=2, b+2 a=1", "WriteRead"),
            ("a+1 b+2, a=1 b=", "ReadWrite"),
            ("a= b+1, b= a+2", "ReadWrite"),
            ("a+1, b+2, a=1 b=, a= b=2", "ReadWrite"),
            ("a+1, a+2, a=1, a=2", "ReadWrite"),
            ("a+1 a+2, a=1", "ReadWrite"),
            ("a+1 a+2, a=21", "out of order"),
            ("a+1, a=11", "twice"),
            ("a+1, b=1", "nobody"),
            ("a+1 a=", "own writes"),
            ("a=1 a+1", "own writes"),
        ] {
            assert_found(&concurrent(history), what);
        }
    }

    #[test]
    fn the_order_follows_real_time() {
        for history in ["a+1, b=, a=", "a=1, a+1", "a+1, a+2, a=21"] {
            assert_eq!(find(&concurrent(history), &[]), None);
            assert_found(&in_turn(Committed, history), "RealTime");
        }
    }

    #[test]
    fn a_pipeline_keeps_its_order() {
        let pipelined = |all: &str| {
            let mut history = concurrent(all);
            history[1].ahead = 1;
            history
        };
        assert_eq!(find(&pipelined("a+1, b+2, a=1 b="), &[]), None);
        for history in
            ["a+1, a=", "a=1, a+1", "a+1, b+3 a+2, a=21", "a+1, b+2, a= b=2", "b=2, a=, a+1 b+2"]
        {
            assert_eq!(find(&concurrent(history), &[]), None);
            assert_found(&pipelined(history), "Pipeline");
        }
    }

    #[test]
    fn unconfirmed_transactions_take_effect_whole_or_not_at_all() {
        for outcome in [Failed, Unanswered] {
            assert_eq!(find(&in_turn(outcome, "a+1 b+2, a=, b="), &[]), None);
            assert_eq!(find(&in_turn(outcome, "a+1 b+2, a=1, b=2"), &[]), None);
            assert_found(&in_turn(outcome, "a+1 b+2, a=1, b="), "ReadWrite");
        }
        assert_eq!(find(&in_turn(Unanswered, "a+1, a+2, a=21"), &[]), None);
        assert_found(&in_turn(Failed, "a+1, a+2, a=21"), "RealTime");
        assert_found(&in_turn(Refused, "a+1, a=1"), "aborted read");
    }

    #[test]
    fn a_loss_excuses_only_its_keys_at_its_time() {
        let is_excused = |outcome, tag, at| {
            let loss = Loss { keys: vec![tag], began: at, ended: at };
            find(&in_turn(outcome, "a+1 b+2, a=1, b="), &[loss]).is_none()
        };
        assert!(is_excused(Committed, 1, 15) && is_excused(Failed, 0, 15));
        assert!(!is_excused(Committed, 0, 15) && !is_excused(Committed, 1, 25));
        assert!(!is_excused(Failed, 2, 15) && !is_excused(Failed, 0, 2 * IN_DOUBT));
    }
}
