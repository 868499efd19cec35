//! Readers and receivers of the journal: lag, expiry, eviction, clocks and damage.

use super::*;
use crate::command::lookup;
use crate::config::Config;
use crate::journal::Reader;
use crate::slot::SlotSet;
use crate::state::Role;
use crate::store::Policy;
use std::time::Duration;

struct Node {
    server: Arc<Server>,
    store: Arc<Store>,
    session: Session,
}

impl Node {
    fn new(store: Store) -> Self {
        let (store, entries) = (Arc::new(store), crate::command::entries());
        let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries);
        Node { session: Session::new(Client::inner(0), &server), server, store }
    }

    fn pair() -> [Self; 2] {
        [(); 2].map(|()| Node::new(Store::by_slot(0, Policy::NoEviction)))
    }

    fn run(&mut self, line: &str) -> String {
        let request = ArgsBuf::build(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let (mut keyspace, mut out) = (self.store.lock_all(0, now_us() / 1000), Output::default());
        let mut cx = Context::new(&self.server, &mut self.session, &mut keyspace);
        let reply = &mut Reply::new(&mut out, Proto::Resp2);
        cx.execute(lookup(request.args()).unwrap(), request.args(), reply).unwrap();
        String::from_utf8_lossy(out.as_bytes()).trim_end().to_owned()
    }

    fn replay(&self) -> Replay {
        Replay::new(&self.server.node_with(&self.store))
    }

    fn filled_reader(&self) -> Reader {
        let mut reader = Reader::new(self.store.clone(), SlotSet::all());
        while reader.fill(now_us() / 1000) {}
        reader
    }
}

fn round(reader: &mut Reader) -> Vec<u8> {
    let mut blocks = Vec::new();
    while reader.read(&mut blocks).unwrap() {}
    blocks
}

#[test]
fn a_walk_under_writes_misses_no_change_and_repeats_none() {
    // With a tag, the walk stops within the table of one slot.
    for (new, prefix) in
        [(Store::new as fn(_, _) -> _, ""), (Store::by_slot, ""), (Store::by_slot, "{t}")]
    {
        let [mut from, mut to] = [(); 2].map(|()| Node::new(new(0, Policy::NoEviction)));
        (0..4000).for_each(|key| drop(from.run(&format!("APPEND {prefix}{key} a"))));
        let (mut reader, mut random) =
            (Reader::new(from.store.clone(), SlotSet::all()), fastrand::Rng::with_seed(1));
        while reader.fill(now_us() / 1000) {
            for _ in 0..60 {
                from.run(&format!("APPEND {prefix}{} b", random.u32(..8000)));
                from.run(&format!("DEL {prefix}{}", random.u32(..24_000)));
            }
        }
        assert_eq!(to.replay().apply(&to.server, &round(&mut reader)), Ok(0));
        for get in (0..8000).map(|key| format!("GET {prefix}{key}")) {
            assert_eq!(from.run(&get), to.run(&get), "{get}");
        }
    }
}

#[test]
fn a_copy_outlives_its_deadline_until_the_journal_has_passed_it() {
    let [mut from, mut to] = Node::pair();
    for line in ["SET kept v EX 100", "SET gone v EX 100", "HSETEX hash EX 100 FIELDS 1 f v"] {
        from.run(line);
    }
    let (mut reader, mut replay) = (from.filled_reader(), to.replay());
    replay.apply(&to.server, &round(&mut reader)).unwrap();
    from.run("PERSIST kept");
    from.run("HPERSIST hash FIELDS 1 f");
    let later = now_us() / 1000 + 200_000;
    while to.store.tick(later, true) {}
    replay.apply(&to.server, &round(&mut reader)).unwrap();
    drop(replay);
    while to.store.tick(later, true) {}
    assert_eq!([to.run("EXISTS kept hash"), to.run("EXISTS gone")], [":2", ":0"]);
}

#[test]
fn an_evicted_copy_does_not_return_as_a_fragment() {
    let [mut from, mut to] = Node::pair();
    from.run("HSET hash a 1");
    let (mut reader, mut replay) = (from.filled_reader(), to.replay());
    replay.apply(&to.server, &round(&mut reader)).unwrap();
    assert_eq!(to.run("DEL hash"), ":1");
    from.run("HSET hash b 2");
    replay.apply(&to.server, &round(&mut reader)).unwrap();
    assert_eq!(to.run("EXISTS hash"), ":0");
}

#[test]
fn deadlines_are_shifted_and_ids_are_not() {
    for shift_ms in [-90_000, 90_000] {
        let ([mut from, mut to], at) = (Node::pair(), now_us() / 1000 + 1_000_000);
        from.run(&format!("HSETEX hash PXAT {at} FIELDS 1 old v"));
        from.run("XADD stream 1-1 f v");
        let mut reader = from.filled_reader();
        from.run(&format!("HSETEX hash PXAT {at} FIELDS 1 new v"));
        from.run(&format!("PEXPIREAT stream {at}"));
        from.run("XADD stream * f v");
        let receiver = Receiver::new(to.store.clone(), shift_ms);
        Replay { receiver, ..to.replay() }.apply(&to.server, &round(&mut reader)).unwrap();
        let at = at as i64 + shift_ms;
        assert_eq!(to.run("HPEXPIRETIME hash FIELDS 2 old new"), format!("*2\r\n:{at}\r\n:{at}"));
        assert_eq!(to.run("PEXPIRETIME stream"), format!(":{at}"));
        assert_eq!(to.run("XRANGE stream - +"), from.run("XRANGE stream - +"));
    }
}

#[test]
fn of_a_large_value_that_is_overwritten_only_the_last_one_waits() {
    let [mut from, mut to] = Node::pair();
    let mut reader = from.filled_reader();
    for _ in 0..20 {
        for line in ["DEL key", "SETRANGE key 100000 v", "APPEND key v", "SWAPDB 0 1"] {
            from.run(line);
        }
    }
    let blocks = round(&mut reader);
    assert!(blocks.len() < 210_000, "one for each database");
    assert_eq!(to.replay().apply(&to.server, &blocks), Ok(0));
    assert_eq!(to.run("STRLEN key"), ":100002");
}

#[test]
fn a_reader_that_lags_slows_writers_and_is_given_up_at_last() {
    let [mut from, _] = Node::pair();
    let (mut reader, line) =
        (from.filled_reader(), format!("SETRANGE key 0 {}", "v".repeat(1 << 20)));
    let mut write = |_| {
        from.run(&line);
        from.session.take_pause()
    };
    let pauses: Vec<_> = (0..270).map(&mut write).collect();
    assert_eq!(
        [pauses[3], pauses[250], pauses[269]],
        [None, Some(Duration::from_millis(200)), None]
    );
    reader.read(&mut Vec::new()).unwrap_err();
}

#[test]
fn damaged_records_cause_no_panic() {
    let [mut from, _] = Node::pair();
    let mut reader = from.filled_reader();
    for line in [
        "SET s v EX 9",
        "ZADD z 1 a",
        "ZADD z 2 b",
        "XADD x * f v",
        "XADD x * f v",
        "SWAPDB 0 1",
        "HSET h f v",
        "DEL h",
    ] {
        from.run(line);
    }
    let (blocks, mut random) = (round(&mut reader), fastrand::Rng::with_seed(1));
    let to = Node::new(Store::new(8 << 20, Policy::AllkeysLru));
    let mut is_refused = |_: &u32| {
        let mut blocks = blocks.clone();
        let at = random.usize(..blocks.len());
        blocks[at] = random.u8(..);
        to.replay().apply(&to.server, &blocks).is_err()
    };
    assert!((0..5000).filter(&mut is_refused).count() > 1000);
}
