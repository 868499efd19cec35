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
fn carried_values_reach_a_copy_and_its_own_reader() {
    for seed in 0..12 {
        let [mut from, mut to, mut last] =
            [(); 3].map(|()| Node::new(Store::by_slot(0, Policy::NoEviction)));
        let mut random = fastrand::Rng::with_seed(seed);
        let mut readers = [&from, &to].map(|it| Reader::new(it.store.clone(), SlotSet::all()));
        readers.iter().for_each(|it| it.record_carried(true));
        let (mut replays, mut carried) = ([to.replay(), last.replay()], [0, 0]);
        for step in 0..=3000 {
            let [key, other] = [(); 2].map(|()| format!("k{}", random.u8(..12)));
            let db = random.u8(..2);
            from.run(&format!("SELECT {db}"));
            let exists = from.run(&format!("EXISTS {key}")) == ":1";
            from.run(&match random.u8(..16) {
                // A value of over 4 KB waits as a clone.
                0..3 => format!("SETRANGE {key} {} {step}", [9, 900, 9000][random.usize(..3)]),
                3..6 if exists => format!("RENAME {key} {other}"),
                6 | 7 if key != other => format!("COPY {key} {other} REPLACE"),
                8 => format!("COPY {key} {other} DB {} REPLACE", 1 - db),
                9 => format!("MOVE {key} {}", 1 - db),
                10 => format!("PEXPIREAT {key} {}", 4_000_000_000_000_u64 + step),
                11 => format!("DEL {key}"),
                12 if step % 20 == 0 => "SWAPDB 0 1".to_owned(),
                13 if step % 50 == 0 => "FLUSHDB".to_owned(),
                _ => format!("APPEND {key} x"),
            });
            for (at, node) in [&to, &last].into_iter().enumerate() {
                let mut is_filling = step % 9 == 0 && readers[at].fill(now_us() / 1000);
                while is_filling && seed % 2 == 0 {
                    is_filling = readers[at].fill(now_us() / 1000);
                }
                if step % 25 == 0 {
                    let blocks = round(&mut readers[at]);
                    carried[at] +=
                        Records(&blocks).filter(|it| matches!(it, Ok(Record::Carry(..)))).count();
                    assert_eq!(replays[at].apply(&node.server, &blocks), Ok(0));
                }
            }
        }
        assert!(carried.iter().all(|&count| count > 100), "{carried:?}");
        for (db, key) in (0..2).flat_map(|db| (0..12).map(move |key| (db, key))) {
            let lines =
                [format!("SELECT {db}"), format!("GET k{key}"), format!("PEXPIRETIME k{key}")];
            let all =
                [&mut from, &mut to, &mut last].map(|it| lines.each_ref().map(|line| it.run(line)));
            assert!(all[0] == all[1] && all[0] == all[2], "seed {seed}, {lines:?}");
        }
    }
}

#[test]
fn a_value_that_is_carried_from_an_evicted_copy_replaces_the_old_one() {
    let [mut from, mut to] = Node::pair();
    ["SETRANGE source 900 v", "SET target old"].iter().for_each(|line| drop(from.run(line)));
    let (mut reader, mut replay) = (from.filled_reader(), to.replay());
    reader.record_carried(true);
    replay.apply(&to.server, &round(&mut reader)).unwrap();
    assert_eq!(to.run("DEL source"), ":1");
    from.run("RENAME source target");
    assert_eq!(replay.apply(&to.server, &round(&mut reader)), Ok(0));
    assert_eq!(to.run("EXISTS source target"), ":0");
}

#[test]
fn a_value_for_which_there_was_no_room_is_missing_under_its_new_name() {
    let ([mut from, _], to) =
        (Node::pair(), Node::new(Store::by_slot(1 << 20, Policy::NoEviction)));
    let mut reader = from.filled_reader();
    reader.record_carried(true);
    ["SETRANGE source 2000000 v", "RENAME source target"]
        .iter()
        .for_each(|line| drop(from.run(line)));
    let missing = to.replay().apply_after(&to.server, &round(&mut reader), Missing::new());
    assert_eq!(missing, Ok(Missing::from([(0, b"target".to_vec())])));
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
