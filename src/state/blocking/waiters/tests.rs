//! Queues of blocked clients.

use super::*;
use crate::collections::{End, List};
use crate::resp::ArgsBuf;
use crate::state::{Clients, Layout};
use crate::store::Policy;
use proptest::{collection::vec, option, prelude::*};

fn request(waiters: &Waiters, key: &[u8], db: u8, need: Need) -> Position {
    let request = Request {
        client: Client::inner(0),
        ticket: Arc::default(),
        command: 0,
        request: BlockingRequest::new(ArgsBuf::build(&[b"BLPOP", key, b"0"]), 1..2, Layout::Plain),
        proto: Proto::Resp2,
        reader: None,
    };
    waiters.add(key, db, need, Waiter::Request(Arc::new(request), 0))
}

fn positions(waiters: &Waiters, key: &[u8]) -> Vec<Position> {
    let next = |last: Option<&Position>| waiters.next(key, last).map(|(position, _)| position);
    std::iter::successors(next(None), |last| next(Some(last))).collect()
}

#[test]
fn waiters_are_found_in_order() {
    let waiters = Waiters::default();
    let (list, group) = (Need::Elements(Kind::List), |name: &[u8]| Need::Group(name.into()));
    let needs =
        [(0, group(b"b")), (0, list.clone()), (0, group(b"a")), (1, list.clone()), (0, list)];
    let [second_group, first, first_group, other_db, second] =
        needs.map(|(db, need)| request(&waiters, b"k", db, need));
    let all = [&first, &second, &first_group, &second_group, &other_db];
    assert!(positions(&waiters, b"k").iter().eq(all));
    let behind =
        |position: &Position| waiters.next(b"k", Some(position)).map(|(position, _)| position);
    assert_eq!(behind(&first.behind_same_interest()).as_ref(), Some(&first_group));
    assert_eq!(behind(&first_group.behind_same_interest()).as_ref(), Some(&second_group));
    waiters.remove(&second);
    waiters.remove(&second);
    assert_eq!(behind(&first).as_ref(), Some(&first_group));
    for position in [first_group, second_group, first, other_db] {
        assert!(!waiters.is_empty());
        waiters.remove(&position);
    }
    assert!(waiters.is_empty() && waiters.keys().is_empty());
}

proptest! {
    /// Waiters come and go at two keys. The model is a list for each key, sorted by database and need.
    #[test]
    fn queues_agree_with_a_model(steps in vec((0..2usize, 0..2u8, 0..3u8, option::of(0..9usize)), 0..60)) {
        let (waiters, keys) = (Waiters::default(), [b"a", b"b"]);
        let mut model: [Vec<Position>; 2] = Default::default();
        for (key, db, group, removed) in steps {
            let list = &mut model[key];
            match removed.filter(|at| *at < list.len()) {
                Some(at) => {
                    let gone = list.remove(at);
                    waiters.remove(&gone);
                    let next = waiters.next(keys[key], Some(&gone)).map(|(position, _)| position);
                    prop_assert_eq!(next.as_ref(), list.get(at));
                }
                None => list.push(request(&waiters, keys[key], db, Need::Group([group].into()))),
            }
            list.sort_by_key(|position| (position.db(), position.need().clone()));
            prop_assert_eq!(&positions(&waiters, keys[key]), &*list);
            prop_assert_eq!(waiters.keys_len(), model.iter().filter(|list| !list.is_empty()).count());
        }
    }
}

/// Coordinators that wait for a list, by their connections and numbers.
struct Coordinators {
    waiters: Waiters,
    store: Store,
    clients: Vec<Arc<Client>>,
}

impl Coordinators {
    fn new(count: usize) -> Self {
        let clients = Clients::default();
        let clients = (0..count).map(|_| clients.register(String::new(), String::new(), 0));
        let store = Store::new(0, Policy::NoEviction);
        Coordinators { waiters: Waiters::default(), store, clients: clients.collect() }
    }

    fn add(&self, client: usize, number: u64) {
        let notice = Notice { client: self.clients[client].clone(), number };
        let need = Need::Notice(Awaited::Elements(Kind::List));
        let position = self.waiters.add(b"k", 0, need, Waiter::Notice(notice));
        self.waiters.offer(&position, self.elements());
    }

    fn elements(&self) -> usize {
        self.store.lock_keys(0, 0, std::iter::once(&b"k"[..])).elements(b"k", Kind::List)
    }

    /// Pushes elements, or pops them.
    fn change(&self, by: isize) {
        let mut keyspace = self.store.lock_keys(0, 0, std::iter::once(&b"k"[..]));
        let change = |list: &mut List| {
            list.push(End::Left, (0..by).map(|_| &b"x"[..]));
            (by..0).for_each(|_| drop(list.pop(End::Left, 1, |_| ())));
        };
        keyspace.update(b"k", change).unwrap();
        let elements = keyspace.elements(b"k", Kind::List);
        if let Some((position, _)) = self.waiters.next(b"k", None) {
            self.waiters.offer(&position, elements);
        }
    }

    fn forgo(&self, client: usize, number: u64) {
        self.waiters.forgo(&self.store, 0, b"k", (self.clients[client].id, number));
    }

    /// Offers elements again, as at this time.
    fn wait_until(&self, time: Instant) {
        self.waiters.offer_again(&self.store, 0, time);
    }

    /// Returns the numbers of the notices that have not been sent yet, in order.
    fn waiting(&self) -> Vec<u64> {
        let number = |waiter: &Waiter| match waiter {
            Waiter::Notice(notice) => Some(notice.number),
            _ => None,
        };
        self.waiters.queues().waiters.values().filter_map(number).collect()
    }
}

#[test]
fn clients_that_have_found_no_element_keep_their_turn() {
    let all = Coordinators::new(1);
    (1..=4).for_each(|number| all.add(0, number));
    for (stolen, again) in [(2, &[2, 1][..]), (1, &[1])] {
        all.change(stolen);
        all.change(-stolen);
        again.iter().for_each(|&number| all.add(0, number));
        assert_eq!(all.waiting(), [1, 2, 3, 4]);
    }
}

#[test]
fn an_element_is_offered_to_one_coordinator() {
    let all = Coordinators::new(2);
    (1..=9).for_each(|number| all.add(number as usize % 2, number));
    all.change(1);
    all.change(1);
    assert_eq!(all.waiting(), [3, 4, 5, 6, 7, 8, 9]);
    // An element was popped. The coordinator does not report that.
    all.change(-1);
    assert_eq!(all.waiting(), [3, 4, 5, 6, 7, 8, 9]);
    all.change(2);
    assert_eq!(all.waiting(), [5, 6, 7, 8, 9]);
    // The client of notice 4 gives up after it was notified, that of notice 6 before.
    all.forgo(0, 4);
    assert_eq!(all.waiting(), [6, 7, 8, 9]);
    all.forgo(0, 6);
    assert_eq!(all.waiting(), [7, 8, 9]);
    // A client that arrives later is not offered elements that others are about to pop.
    all.add(0, 10);
    assert_eq!(all.waiting(), [7, 8, 9, 10]);
    // A notice with the same number replaces the older one, and keeps its turn.
    all.add(1, 7);
    assert_eq!(all.waiting(), [7, 8, 9, 10]);
    all.waiters.remove_client(all.clients[0].id);
    assert_eq!(all.waiting(), [7, 9]);
    all.change(3);
    assert!(all.waiters.is_empty() && all.waiters.keys().is_empty());
    // There is nobody left to whom the remaining elements could be offered.
    all.add(0, 11);
    assert!(all.waiters.is_empty());
}

#[test]
fn nobody_waits_for_a_frozen_coordinator() {
    let all = Coordinators::new(2);
    (1..=100).for_each(|number| all.add(0, number));
    all.add(1, 101);
    let start = Instant::now();
    all.change(1);
    all.wait_until(start);
    assert_eq!(all.waiting().len(), 100, "it has time");
    for left in [99, 97, 93, 85, 69, 37, 0] {
        all.wait_until(Instant::now() + PATIENCE);
        assert_eq!(all.waiting().len(), left);
    }
    all.change(-1);
    assert!(all.waiters.is_empty());
    // An element that was popped in time is not offered again.
    (1..=9).for_each(|number| all.add(0, number));
    all.change(1);
    all.change(-1);
    all.wait_until(Instant::now() + PATIENCE);
    assert_eq!(all.waiting().len(), 8);
    all.change(1);
    assert_eq!(all.waiting().len(), 7);
}

#[test]
fn elements_are_promised_until_they_are_popped() {
    let all = Coordinators::new(1);
    let is_promised = |db| all.waiters.is_promised(b"k", db, Kind::List, all.elements());
    let ends: [(&str, &dyn Fn(u64)); 4] = [
        ("it is popped", &|_| all.change(-1)),
        ("there is another one", &|_| all.change(1)),
        ("its client gives up", &|number| all.forgo(0, number)),
        ("its client is late", &|_| all.wait_until(Instant::now() + PATIENCE)),
    ];
    for (number, (why, end)) in (1..).zip(ends) {
        all.add(0, number);
        all.change(1);
        assert!(all.waiting().is_empty() && is_promised(0) && !is_promised(1), "before {why}");
        end(number);
        assert!(
            !is_promised(0) && all.waiters.is_empty() && all.waiters.keys().is_empty(),
            "{why}"
        );
        all.change(-(all.elements() as isize));
    }
}
