//! A record of what clients did and saw, and its check: no read returns a value that was overwritten or deleted before
//! the read began, and no read misses a key whose write was acknowledged, unless a fault may have cost the key.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Instant;

/// Nanoseconds since an arbitrary moment, see [`now`].
pub type Time = u64;

/// How late a deletion may take effect to which there was no reply. No member is frozen for nearly as long, a
/// coordinator drops a request whose client has left, and a client of the nodes resets its connection when it gives up.
const LATE: Time = 10_000_000_000;

/// Returns the current time on the clock that all records of this process use.
pub fn now() -> Time {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_nanos() as Time
}

/// One request of a client.
#[derive(Clone, Debug)]
pub struct Event {
    pub key: usize,
    pub what: What,
    /// When the request was sent.
    pub invoked: Time,
    /// When its reply arrived, unless that is an error.
    pub returned: Option<Time>,
    /// When an error arrived as reply. The request may have had an effect before that, but not later. A write without
    /// any reply may take effect at any later time.
    pub failed: Option<Time>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum What {
    /// A write of a value that is unique.
    Set(u64),
    Delete,
    /// A read that returned this value.
    Read(u64),
    /// A read that found no key.
    Miss,
}

/// A fault that may have cost these keys, at one moment between `began` and `ended`.
#[derive(Clone, Debug)]
pub struct Loss {
    pub keys: Vec<usize>,
    pub began: Time,
    pub ended: Time,
}

/// A write or a deletion, and the time by which it is known to have taken effect.
struct Change {
    invoked: Time,
    happened: Time,
}

/// An incorrect read: when it began, and a description.
type Wrong = (Time, String);

/// Returns all incorrect reads, in the order of time. `losses` are all faults that may have cost keys.
pub fn check(events: &[Event], losses: &[Loss]) -> Vec<Wrong> {
    let mut by_key: HashMap<usize, Vec<&Event>> = HashMap::new();
    for event in events {
        by_key.entry(event.key).or_default().push(event);
    }
    let check = |(key, events): (&usize, &Vec<&Event>)| {
        let losses = losses.iter().filter(|loss| loss.keys.contains(key));
        let losses = losses.map(|loss| (loss.began, loss.ended)).collect();
        [check_values(events), check_misses(events, losses)].concat()
    };
    let mut wrong: Vec<Wrong> = by_key.iter().flat_map(check).collect();
    wrong.sort_unstable();
    wrong
}

/// Finds reads that missed a key though an acknowledged write must have been there. `removals` are the intervals in
/// which the key may have been lost.
fn check_misses(events: &[&Event], mut removals: Vec<(Time, Time)>) -> Vec<Wrong> {
    let mut writes = Vec::new();
    for event in events {
        match (event.what, event.returned) {
            (What::Set(_), Some(returned)) => writes.push((returned, event.invoked)),
            (What::Delete, returned) => {
                let latest = returned.or(event.failed).unwrap_or(event.invoked + LATE);
                removals.push((event.invoked, latest));
            }
            _ => {}
        }
    }
    // For each write and removal: the latest time in the second place, of it and all before it.
    let with_latest = |pairs: &mut Vec<(Time, Time)>| {
        pairs.sort_unstable();
        let mut latest = 0;
        for pair in pairs {
            latest = latest.max(pair.1);
            pair.1 = latest;
        }
    };
    with_latest(&mut writes);
    with_latest(&mut removals);
    let mut wrong = Vec::new();
    for event in events.iter().filter(|event| event.what == What::Miss) {
        let before = writes.partition_point(|(returned, _)| *returned < event.invoked);
        let Some((_, written)) = before.checked_sub(1).map(|last| writes[last]) else { continue };
        let returned = event.returned.unwrap_or(Time::MAX);
        let begun = removals.partition_point(|(began, _)| *began <= returned);
        if begun == 0 || removals[begun - 1].1 < written {
            let ago = (event.invoked - written) / 1000;
            let why =
                format!("lost: {event:?}; an acknowledged write began {ago} us before the read");
            wrong.push((event.invoked, why));
        }
    }
    wrong
}

/// Finds reads that returned an incorrect value.
fn check_values(events: &[&Event]) -> Vec<Wrong> {
    // If a value was read, its write has taken effect, even if there was no reply to it.
    let mut seen: HashMap<u64, Time> = HashMap::new();
    for event in events {
        if let (What::Read(value), Some(returned)) = (event.what, event.returned) {
            let first = seen.entry(value).or_insert(returned);
            *first = returned.min(*first);
        }
    }
    let (mut changes, mut writes) = (Vec::new(), HashMap::new());
    for event in events {
        let answered = event.returned.unwrap_or(Time::MAX);
        let happened = match event.what {
            // The effect is known from a read of the value, and an error tells the latest time of it.
            What::Set(value) => match seen.get(&value) {
                Some(&seen) => answered.min(seen).min(event.failed.unwrap_or(Time::MAX)),
                None => answered,
            },
            What::Delete => answered,
            What::Read(_) | What::Miss => continue,
        };
        changes.push(Change { invoked: event.invoked, happened });
        if let What::Set(value) = event.what {
            writes.insert(value, (event.invoked, happened));
        }
    }
    changes.sort_by_key(|change| change.invoked);
    // For each change: the earliest time by which it, or one that was sent later, had taken effect.
    let mut firsts = vec![Time::MAX; changes.len() + 1];
    for (number, change) in changes.iter().enumerate().rev() {
        firsts[number] = firsts[number + 1].min(change.happened);
    }
    let mut wrong = Vec::new();
    let mut push = |event: &Event, why: String| wrong.push((event.invoked, why));
    for event in events {
        let What::Read(value) = event.what else { continue };
        let returned = event.returned.unwrap_or(Time::MAX);
        match writes.get(&value) {
            Some(&(invoked, _)) if invoked > returned => {
                push(event, format!("read before it was written: {event:?}"));
            }
            Some(&(_, happened)) => {
                let later = changes.partition_point(|change| change.invoked <= happened);
                if firsts[later] < event.invoked {
                    let since = (event.invoked - firsts[later]) / 1000;
                    let why = format!(
                        "stale: {event:?}; that write had happened at {happened}, one that was sent later had \
                         {since} us before the read began"
                    );
                    push(event, why);
                }
            }
            None => push(event, format!("nobody wrote it: {event:?}")),
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(what: What, invoked: Time, returned: impl Into<Option<Time>>) -> Event {
        Event { key: 0, what, invoked, returned: returned.into(), failed: None }
    }

    fn failure(what: What, invoked: Time, failed: Time) -> Event {
        Event { failed: Some(failed), ..event(what, invoked, None) }
    }

    #[track_caller]
    fn assert_right(events: &[Event]) {
        assert_eq!(check(events, &[]), []);
    }

    #[track_caller]
    fn assert_wrong(events: &[Event], why: &str) {
        let wrong = check(events, &[]);
        assert!(wrong.len() == 1 && wrong[0].1.starts_with(why), "{wrong:?}");
    }

    #[test]
    fn what_may_be_read() {
        use What::{Delete, Read, Set};
        assert_right(&[event(Set(1), 0, 1), event(Read(1), 2, 3)]);
        // A value may be read while it is being written, and while it is being overwritten.
        assert_right(&[event(Set(1), 0, 9), event(Read(1), 1, 2)]);
        assert_right(&[event(Set(1), 0, 1), event(Set(2), 2, 9), event(Read(1), 3, 4)]);
        // The read began before the other write took effect.
        assert_right(&[event(Set(1), 0, 1), event(Set(2), 2, 4), event(Read(1), 3, 9)]);
        // If two writes are concurrent, either may be the last one.
        assert_right(&[event(Set(1), 0, 5), event(Set(2), 1, 4), event(Read(1), 6, 7)]);
        // A write without a reply may take effect late, or never.
        assert_right(&[event(Set(1), 0, None), event(Set(2), 1, 2), event(Read(1), 6, 7)]);
        assert_right(&[event(Set(1), 0, 1), event(Set(2), 2, None), event(Read(1), 6, 7)]);
        assert_right(&[event(Set(1), 0, 1), event(Delete, 2, None), event(Read(1), 6, 7)]);
        // A failed write may have taken effect before the error.
        assert_right(&[failure(Set(1), 0, 3), event(Set(2), 1, 2), event(Read(1), 6, 7)]);
        assert_right(&[event(Set(1), 0, 1), failure(Set(2), 2, 3), event(Read(1), 6, 7)]);
        // The other write is to another key.
        let other = Event { key: 1, ..event(Set(2), 2, 3) };
        assert_right(&[event(Set(1), 0, 1), other, event(Read(1), 6, 7)]);
    }

    #[test]
    fn what_may_not() {
        use What::{Delete, Read, Set};
        assert_wrong(&[event(Read(1), 2, 3)], "nobody wrote it");
        assert_wrong(&[event(Read(1), 2, 3), event(Set(1), 4, 5)], "read before");
        let first = event(Set(1), 0, 1);
        assert_wrong(&[first.clone(), event(Set(2), 2, 3), event(Read(1), 4, 5)], "stale");
        assert_wrong(&[first.clone(), event(Delete, 2, 3), event(Read(1), 4, 5)], "stale");
        // The first write failed, and took effect after a write that was sent later.
        assert_wrong(&[failure(Set(1), 0, 3), event(Set(2), 4, 5), event(Read(1), 6, 7)], "stale");
        // There was no reply to the write, but its value was read.
        let seen = [first, event(Set(2), 2, None), event(Read(2), 3, 4)];
        assert_wrong(&[&seen[..], &[event(Read(1), 5, 6)]].concat(), "stale");
        let seen = [event(Set(1), 0, None), event(Read(1), 1, 2), event(Set(2), 3, 4)];
        assert_wrong(&[&seen[..], &[event(Read(1), 5, 6)]].concat(), "stale");
    }

    #[test]
    fn what_may_be_missing() {
        use What::{Delete, Miss, Set};
        assert_right(&[event(Miss, 0, 1)]);
        // The write is not acknowledged before the read begins, or never.
        assert_right(&[event(Set(1), 0, 3), event(Miss, 2, 4)]);
        assert_right(&[event(Set(1), 0, None), event(Miss, 2, 4)]);
        // A deletion after the write, or at the same time, or one whose effect is unknown.
        assert_right(&[event(Set(1), 0, 1), event(Delete, 2, 3), event(Miss, 4, 5)]);
        assert_right(&[event(Delete, 0, 3), event(Set(1), 1, 4), event(Miss, 5, 6)]);
        assert_right(&[event(Delete, 0, None), event(Set(1), 1, 2), event(Miss, 5, 6)]);
        assert_right(&[failure(Delete, 0, 1), event(Set(1), 1, 2), event(Miss, 5, 6)]);
        // A fault between the write and the read.
        let lost = [event(Set(1), 0, 1), event(Miss, 4, 5)];
        let fault = |key, began, ended| [Loss { keys: vec![key], began, ended }];
        assert_eq!(check(&lost, &fault(0, 2, 3)), []);
        assert_eq!(check(&lost, &fault(1, 2, 3)).len(), 1, "another key was lost");
        assert_eq!(check(&lost, &fault(0, 6, 7)).len(), 1, "it was lost later");
    }

    #[test]
    fn what_may_not_be_missing() {
        use What::{Delete, Miss, Set};
        assert_wrong(&[event(Set(1), 0, 1), event(Miss, 2, 3)], "lost");
        let deleted = [event(Set(1), 0, 1), event(Delete, 2, 3)];
        assert_wrong(&[&deleted[..], &[event(Set(2), 4, 5), event(Miss, 6, 7)]].concat(), "lost");
        assert_wrong(&[failure(Delete, 0, 1), event(Set(1), 2, 3), event(Miss, 4, 5)], "lost");
        let late = event(Miss, LATE + 4, LATE + 5);
        assert_wrong(&[event(Delete, 0, None), event(Set(1), LATE + 1, LATE + 2), late], "lost");
    }
}
