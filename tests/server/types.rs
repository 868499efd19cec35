//! Takes every registered type through all that a value can go through. A further type needs only a line in [`TYPES`].

mod copies;

use super::*;

/// Commands for a type. `@` is the key, and `#` a number.
pub(super) struct Type {
    module: &'static str,
    name: &'static str,
    category: &'static str,
    /// Returns a command that creates a value of about so many bytes.
    create: fn(usize) -> String,
    /// Changes the value a little, in another way for each number.
    change: &'static str,
    event: &'static str,
    /// Returns the number of changes.
    count: &'static str,
    is_compressed: bool,
}

pub(super) const TYPES: [Type; 2] = [
    Type {
        module: "ReJSON",
        name: "ReJSON-RL",
        category: "json",
        create: |bytes| {
            let row = |_| {
                format!(r#"{{"customer":{},"state":"delivered","paid":true}}"#, fastrand::u16(..))
            };
            format!(
                r#"JSON.SET @ $ '{{"log":[],"rows":[{}]}}'"#,
                Vec::from_iter((0..bytes / 50).map(row)).join(",")
            )
        },
        change: "JSON.ARRAPPEND @ $.log #",
        event: "json.arrappend",
        count: "JSON.ARRLEN @ .log",
        is_compressed: true,
    },
    Type {
        module: "bf",
        name: "MBbloom--",
        category: "bloom",
        // A smaller filter would take some new items for known ones.
        create: |bytes| format!("BF.RESERVE @ 1e-10 {}", bytes.max(1500) / 6),
        change: "BF.ADD @ #",
        event: "bf.add",
        count: "BF.CARD @",
        is_compressed: false,
    },
];

/// In a cell, outside of one, in pieces, and too large for compression or for one portion.
const SIZES: [usize; 4] = [200, 3000, 40_000, 2_000_000];

impl Type {
    pub(super) fn create(&self, key: &str, bytes: usize) -> String {
        (self.create)(bytes).replace('@', key)
    }

    fn change(&self, key: &str) -> String {
        thread_local!(static NEXT: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });
        self.change.replace('@', key).replace('#', &NEXT.replace(NEXT.get() + 1).to_string())
    }

    fn count(&self, key: &str) -> String {
        self.count.replace('@', key)
    }
}

/// Returns a script that calls commands without quoted arguments, and returns the last reply.
pub(super) fn script(lines: &[String]) -> String {
    let call = |line: &String| format!("last = redis.call('{}') ", line.replace(' ', "','"));
    format!("EVAL \"local last {} return last\" 0", String::from_iter(lines.iter().map(call)))
}

#[track_caller]
pub(super) fn run(conn: &mut Conn, line: &str) -> Value {
    let reply = conn.cmd(line);
    assert!(!matches!(reply, Value::Error(_)), "{line:.100}: {reply:?}");
    reply
}

pub(super) fn info(conn: &mut Conn, name: &str) -> u64 {
    let text = conn.cmd("INFO").text();
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
        .expect(name)
}

fn is_a_value_like_any_other(server: &Server, of: &Type, bytes: usize) {
    let (conn, other) = (&mut server.conn(), &mut server.conn());
    let keys = ["a", "b", "c", "d", "e"];
    run(conn, "FLUSHALL");
    run(conn, &of.create("first", bytes));
    run(conn, "EXPIRE first 1000");
    let usage = run(conn, "MEMORY USAGE first");
    run(conn, "DEBUG COMPRESS");
    assert_eq!(run(conn, "MEMORY USAGE first"), usage);
    assert_eq!(info(conn, "compression_values"), u64::from(of.is_compressed && bytes < 250_000));
    assert_eq!(run(conn, "TYPE first").text(), of.name);
    assert_eq!(
        run(conn, &format!("SCAN 0 COUNT 99999 TYPE {}", of.name)).items()[1].items().len(),
        1
    );
    let stats: Json = serde_json::from_str(&run(conn, "LARDER STATS JSON").text()).unwrap();
    assert_eq!(stats["types"][0]["type"], of.name);
    assert!(bytes < 1024 || stats["big-keys"][0]["type"] == of.name, "{}", stats["big-keys"]);
    let foreign = TYPES.iter().filter(|it| it.name != of.name).map(|it| it.change("first"));
    let core = [
        "GET @",
        "APPEND @ x",
        "LLEN @",
        "RPUSH @ x",
        "SORT @",
        "SUNION @ a b",
        "PFCOUNT @ a",
        "LMOVE @ a LEFT LEFT",
    ];
    for line in foreign.chain(core.map(|line| line.replace('@', "first"))) {
        assert!(conn.cmd(&line).text().starts_with("WRONGTYPE"), "{line}");
    }
    run(conn, "RENAME first a");
    keys[1..].iter().for_each(|key| assert_eq!(run(conn, &format!("COPY a {key}")).int(), 1));

    // A change reaches those who watch, track or subscribe.
    let (tracker, subscriber) = (&mut server.conn(), &mut server.conn());
    _ = ["HELLO 3", "CLIENT TRACKING ON", &of.count("a")].map(|line| run(tracker, line));
    run(subscriber, "SUBSCRIBE __keyspace@0__:a");
    _ = ["WATCH a", "MULTI", &of.change("a")].map(|line| run(other, line));
    run(conn, &of.change("a"));
    assert_eq!(other.cmd("EXEC"), Value::NullArray);
    assert_eq!(tracker.read().items()[0].text(), "invalidate");
    assert_eq!(subscriber.read().items()[2].text(), of.event);

    run(conn, "MULTI");
    _ = keys.map(|key| run(conn, &of.change(key)));
    run(conn, "EXEC");
    let lines = Vec::from_iter(keys.iter().flat_map(|key| [of.change(key), of.count(key)]));
    assert_eq!(run(conn, &script(&lines)).int(), 2);
    assert_eq!(keys.map(|key| run(conn, &of.count(key)).int()), [3, 2, 2, 2, 2]);
    assert!(keys.iter().all(|key| run(conn, &format!("TTL {key}")).int() > 0));

    let Value::Bulk(payload) = run(conn, "DUMP a") else { panic!("no payload") };
    assert_eq!(conn.args(&[b"RESTORE", b"b", b"0", &payload, b"REPLACE"]), ok());
    assert_eq!(run(conn, &of.count("b")).int(), 3);
    run(conn, &format!("ACL SETUSER app reset on nopass %R~a ~b +@{}", of.category));
    _ = ["AUTH app x", &of.count("a"), &of.change("b")].map(|line| run(other, line));
    for line in [of.change("a"), of.count("c"), "GET b".to_owned()] {
        assert!(other.cmd(&line).text().starts_with("NOPERM"), "{line}");
    }
    run(conn, "PEXPIRE a 1");
    wait_for("the expiry", || run(conn, "DBSIZE").int() == 4);
}

fn all_are_values_like_any_other(server: &Server) {
    let modules = server.conn().cmd("MODULE LIST");
    let registered = modules.items().iter().map(|it| it.field("name").unwrap().text());
    assert!(
        registered.filter(|it| it != "search").eq(TYPES.map(|it| it.module)),
        "each registered type needs a line in TYPES"
    );
    for of in &TYPES {
        SIZES.into_iter().for_each(|bytes| is_a_value_like_any_other(server, of, bytes));
    }
}

const OBSERVED: &str = "--enable-debug-command yes --notify-keyspace-events Kd";

#[test]
fn one_server_treats_them_like_any_value() {
    all_are_values_like_any_other(&Site::new().alone(OBSERVED));
}

#[test]
fn three_servers_treat_them_like_any_value() {
    all_are_values_like_any_other(&Site::new().three(OBSERVED)[0]);
}

#[test]
fn a_full_cache_compresses_evicts_or_refuses() {
    const LIMIT_BYTES: usize = 8 << 20;
    let site = Site::new();
    for (of, bytes) in TYPES.iter().flat_map(|of| [(of, 1500), (of, 40_000)]) {
        let server =
            site.alone(&format!("--maxmemory {LIMIT_BYTES} --maxmemory-policy allkeys-lru"));
        let (conn, mut numbers) = (&mut server.conn(), 0..);
        run(conn, &of.create("hot", bytes));
        let mut changes = 0;
        while info(conn, "evicted_keys") < 100 {
            let lines =
                numbers.by_ref().take(200_000 / bytes).map(|it| of.create(&it.to_string(), bytes));
            lines.chain([of.change("hot")]).for_each(|line| drop(run(conn, &line)));
            changes += 1;
        }
        assert_eq!(run(conn, &of.count("hot")).int(), changes);
        assert!(info(conn, "used_memory") as usize <= LIMIT_BYTES + LIMIT_BYTES / 50);
        let held = run(conn, "DBSIZE").int() as usize * bytes;
        assert!(
            held > if of.is_compressed { LIMIT_BYTES * 2 } else { LIMIT_BYTES / 2 },
            "{}: {held}",
            of.name
        );
        run(conn, "CONFIG SET maxmemory-policy noeviction maxmemory 4mb");
        for line in [of.create("more", bytes), of.change("hot")] {
            assert!(conn.cmd(&line).text().starts_with("OOM"), "{line:.50}");
        }
        assert_eq!(run(conn, &of.count("hot")).int(), changes);
    }
}

#[test]
fn a_small_change_of_a_large_value_is_logged_as_a_command() {
    let (site, flags) =
        (Site::new(), "--dir data --appendonly yes --appendfsync always --compression no");
    let mut server = site.alone(flags);
    let conn = &mut server.conn();
    TYPES.iter().for_each(|of| drop(run(conn, &of.create(of.category, 2_000_000))));
    let before = info(conn, "aof_current_size");
    for number in 0..20 {
        TYPES.iter().for_each(|of| drop(run(conn, &of.change(of.category))));
        run(conn, &format!("JSON.MSET json $.a{number} 1 small $ 1 json $.rows[{number}] 2"));
    }
    assert!((1..20_000).contains(&(info(conn, "aof_current_size") - before)));
    let before = contents(&server);
    server.kill();
    assert!(contents(&site.alone(flags)) == before);
}

/// Returns the payload of each key, in the order of the keys.
fn contents(server: &Server) -> Vec<Value> {
    let conn = &mut server.conn();
    let mut keys = Vec::from_iter(run(conn, "KEYS *").items().iter().map(Value::text));
    keys.sort();
    keys.iter().map(|key| run(conn, &format!("DUMP {key}"))).collect()
}

#[test]
fn three_servers_keep_them_through_moves_failures_and_backups() {
    const FLAGS: &str = "--appendonly yes";
    let site = Site::new();
    let mut servers = Vec::from(site.three(FLAGS));
    let conn = &mut servers[0].conn();
    let keys =
        || TYPES.iter().flat_map(|of| (0..24).map(move |it| (of, format!("{}:{it}", of.category))));
    keys()
        .zip(SIZES.iter().cycle())
        .for_each(|((of, key), &bytes)| drop(run(conn, &of.create(&key, bytes))));
    let (is_running, stopped) = std::sync::mpsc::sync_channel::<()>(0);
    let mut writer = servers[0].conn();
    let writer = std::thread::spawn(move || {
        let rounds = std::iter::repeat_with(|| {
            keys().for_each(|(of, key)| drop(run(&mut writer, &of.change(&key))))
        });
        let pause = || stopped.recv_timeout(Duration::from_millis(10));
        1 + rounds
            .take_while(|()| pause() == Err(std::sync::mpsc::RecvTimeoutError::Timeout))
            .count()
    });
    servers.push(site.machine(4, FLAGS).ready());
    site.wait_even(&[1, 2, 3, 4]);
    servers[1].kill();
    keys().for_each(|(of, key)| drop(run(conn, &of.count(&key))));
    servers[1] = site.machine(2, FLAGS).ready();
    site.wait_even(&[1, 2, 3, 4]);
    drop(is_running);
    let rounds = writer.join().unwrap() as i64;
    keys().for_each(|(of, key)| assert_eq!(run(conn, &of.count(&key)).int(), rounds, "{key}"));

    let (expected, addr) = (contents(&servers[0]), site.addr(1));
    site.run(&format!("backup all.backup {addr}")).ok();
    let exported = site.run(&format!("export {addr} all.rdb"));
    assert!(exported.code == Some(0) && exported.err.contains("Bloom filters: 48"), "{exported:?}");
    site.run(&format!("cluster stop {addr}")).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let servers = [1, 2, 3, 4].map(|it| site.machine(it, FLAGS)).map(Starting::ready);
    site.wait_even(&[1, 2, 3, 4]);
    assert!(contents(&servers[0]) == expected, "after a restart");
    for line in ["restore all.backup", "import all.rdb"] {
        run(&mut servers[0].conn(), "FLUSHALL");
        site.run(&format!("{line} {addr}")).ok();
        assert!(contents(&servers[0]) == expected, "{line}");
    }
}

#[test]
fn three_servers_set_documents_atomically() {
    let site = Site::new();
    let servers = site.three("");
    let conn = &mut servers[0].conn();
    let set = |path: &str, value: &str| {
        (0..9).fold("JSON.MSET".to_owned(), |line, key| format!("{line} {key} {path} {value}"))
    };
    let read = |conn: &mut Conn| {
        let [.., all] =
            ["MULTI", "JSON.MGET 0 1 2 3 4 5 6 7 8 [0]", "EXEC"].map(|line| run(conn, line));
        let mut values = Vec::from_iter(all.items()[0].items().iter().map(Value::text));
        values.dedup();
        values
    };
    _ = [&set("$", "[0]"), "SET text 1"].map(|line| run(conn, line));
    for bad in ["text $ 1", "missing $.a 1", "8 $[5] 1", "z $ {", "z $[ 1", "z $"] {
        assert!(
            matches!(conn.cmd(&format!("{} {bad}", set("$[0]", "1"))), Value::Error(_)),
            "{bad}"
        );
        assert_eq!(read(conn), ["0"], "{bad}");
    }
    // The second command needs what the first has set.
    run(conn, &script(&[set("$", "[[0]]"), set("$[0][0]", "1")]));
    assert_eq!(read(conn), ["[1]"]);
    std::thread::scope(|scope| {
        for (number, mut writer) in servers.iter().map(Server::conn).enumerate() {
            scope.spawn(move || {
                (0..50).for_each(|it| {
                    drop(run(&mut writer, &set("$[0]", &(3 * it + number).to_string())))
                })
            });
        }
        (0..50).for_each(|_| assert_eq!(read(conn).len(), 1));
    });
}
