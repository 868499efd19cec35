//! Random requests for values of all types and sizes get the same replies with a disk tier as with enough memory.

use super::*;
use crate::cluster::load::from_environment;
use fastrand::Rng;

const TYPES: [&str; 8] = ["string", "hash", "list", "set", "zset", "stream", "json", "filter"];
const KEYS_OF_A_TYPE: usize = 120;
const MAXDISK: u64 = 240 << 20;

type Command = Vec<Vec<u8>>;

fn command(words: &[&str]) -> Command {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

fn encoded(command: &Command) -> Vec<u8> {
    request(&Vec::from_iter(command.iter().map(Vec::as_slice)))
}

fn text(random: &mut Rng, len: usize) -> String {
    String::from_iter((0..len).map(|_| random.alphanumeric()))
}

/// Returns a command that adds about so many bytes to a key. `step` is higher each time.
fn addition(random: &mut Rng, (kind, key): (&str, &str), bytes: usize, step: usize) -> Command {
    let count = random.usize(1..=(bytes / 20).clamp(1, 300));
    let mut elements = Vec::from_iter((0..count).map(|_| text(random, bytes / count)));
    type Before = fn(usize) -> Option<String>;
    let (head, before): (&[&str], Before) = match kind {
        "string" => return command(&["APPEND", key, &elements.concat()]),
        "json" => {
            return command(&["JSON.SET", key, "$", &serde_json::to_string(&elements).unwrap()]);
        }
        "filter" => {
            let capacity = bytes.to_string();
            return command(&["BF.INSERT", key, "CAPACITY", &capacity, "ITEMS", &step.to_string()]);
        }
        "hash" => (&["HSET", key, "step", &step.to_string()], |at| Some(format!("f{at}"))),
        "list" => (&["RPUSH", key], |_| None),
        "set" => (&["SADD", key], |_| None),
        "zset" => (&["ZADD", key], |at| Some(at.to_string())),
        _ => (&["XADD", key, &format!("{}-0", step + 1)], |at| Some(format!("f{at}"))),
    };
    let pairs =
        elements.drain(..).enumerate().flat_map(|(at, it)| before(at).into_iter().chain([it]));
    command(head).into_iter().chain(pairs.map(String::into_bytes)).collect()
}

fn size(random: &mut Rng) -> usize {
    match random.u8(..100) {
        0 => random.usize(300_000..1_500_000),
        1..10 => random.usize(10_000..100_000),
        10..60 => random.usize(500..6000),
        _ => random.usize(1..200),
    }
}

fn name(kind: &str, number: usize) -> String {
    format!(
        "{kind}:{number}{}",
        if number.is_multiple_of(20) { "-".repeat(400) } else { String::new() }
    )
}

fn random_command(random: &mut Rng, step: usize) -> Command {
    let kind = TYPES[random.usize(..TYPES.len())];
    let [key, other] = &[(); 2].map(|()| name(kind, random.usize(..KEYS_OF_A_TYPE)));
    let bytes = size(random);
    match (random.u8(..20), kind) {
        (0, _) => command(&["DEL", key]),
        (1, _) => command(&["RENAME", key, other]),
        (2, _) => command(&["EXPIRE", key, "90000"]),
        (3, "hash") => command(&["HEXPIRE", key, "90000", "FIELDS", "1", "f0"]),
        (3, "list") => command(&["LPOP", key]),
        (3, "set") => command(&["SINTERCARD", "2", key, other]),
        (3, "zset") => command(&["ZREMRANGEBYRANK", key, "0", "200"]),
        (3, "stream") => command(&["XTRIM", key, "MAXLEN", "2"]),
        (3..8, "string") => command(&["GETRANGE", key, "-9", "-1"]),
        (4..8, "hash") => command(&["HGET", key, "f0"]),
        (4..8, "list") => command(&["LINDEX", key, "-1"]),
        (4..8, "set") => command(&["SCARD", key]),
        (4..8, "zset") => command(&["ZRANGE", key, "0", "1", "WITHSCORES"]),
        (4..8, "stream") => command(&["XREVRANGE", key, "+", "-", "COUNT", "1"]),
        (3..8, "json") => command(&["JSON.ARRLEN", key, "$"]),
        (3..8, _) => command(&["BF.CARD", key]),
        _ => addition(random, (kind, key), bytes, step),
    }
}

/// Returns some commands as a pipeline, a transaction, or scripts that declare their key or do not.
fn wrapped(random: &mut Rng, commands: Vec<Command>) -> Vec<Command> {
    let script = |(declares, inner): (bool, Command)| {
        let mut words = command(&[
            "EVAL",
            "return redis.pcall(unpack(ARGV))",
            if declares { "1" } else { "0" },
        ]);
        words.extend(declares.then(|| inner[1].clone()).into_iter().chain(inner));
        words
    };
    match random.u8(..3) {
        0 => commands,
        1 => [vec![command(&["MULTI"])], commands, vec![command(&["EXEC"])]].concat(),
        _ => commands.into_iter().map(|it| script((random.bool(), it))).collect(),
    }
}

fn ask(conn: &mut Conn, commands: &[Command]) -> Vec<Value> {
    let (mut sender, bytes) = (conn.sender(), Vec::from_iter(commands.iter().flat_map(encoded)));
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send_raw(&bytes));
        commands.iter().map(|_| conn.read()).collect()
    })
}

fn compare(conn: &mut Conn, random: &mut Rng) {
    let other = Site::new();
    let model = other.alone(r#"--save "" --maxmemory 2gb"#);
    let model = &mut model.conn();
    let mut check = |commands: &[Command]| {
        let [got, wanted] = [&mut *conn, &mut *model].map(|conn| ask(conn, commands));
        for (command, (got, wanted)) in commands.iter().zip(got.iter().zip(&wanted)) {
            let shown = |value: &Value| format!("{:.300}", format!("{value:?}"));
            assert!(
                got == wanted,
                "{}: {} for {}",
                command[0].escape_ascii(),
                shown(got),
                shown(wanted)
            );
        }
    };
    check(&[command(&["FT.CREATE", "steps", "PREFIX", "1", "hash:", "SCHEMA", "step", "NUMERIC"])]);
    let mut step = 0;
    while step < 9000 {
        let count = [1, 10, 60, 600][random.usize(..4)];
        let commands =
            Vec::from_iter((step..step + count).map(|step| random_command(random, step)));
        check(&wrapped(random, commands));
        step += count;
    }
    let contents = |(kind, key): (&str, String)| match kind {
        "string" => command(&["GET", &key]),
        "hash" => command(&["HMGET", &key, "step", "f0", "f7", "f200"]),
        "list" => command(&["LRANGE", &key, "0", "-1"]),
        "set" => command(&["SORT_RO", &key, "ALPHA"]),
        "zset" => command(&["ZRANGE", &key, "0", "-1", "WITHSCORES"]),
        "stream" => command(&["XRANGE", &key, "-", "+"]),
        "json" => command(&["JSON.GET", &key]),
        _ => command(&["BF.INFO", &key]),
    };
    for kind in TYPES {
        check(&Vec::from_iter(
            (0..KEYS_OF_A_TYPE).map(|number| contents((kind, name(kind, number)))),
        ));
    }
    check(&[
        command(&["DBSIZE"]),
        command(&["FT.SEARCH", "steps", "*", "SORTBY", "step", "NOCONTENT", "TIMEOUT", "0"]),
    ]);
    assert_eq!(info(conn, "evicted_keys"), 0);
    assert!(info(conn, "disk_values") > 300, "{}", stats(conn));
}

/// Writes three times what the disk holds. The newest keys must be left, and fill the disk.
fn overfill(conn: &mut Conn, random: &mut Rng) {
    run(conn, "CONFIG SET maxdisk 30mb");
    let (capacity, mut written) = (info(conn, "disk_capacity_bytes"), Vec::new());
    let mut total = 0;
    while total < 3 * capacity {
        let (kind, bytes) = (TYPES[random.usize(..TYPES.len() - 1)], size(random).min(200_000));
        let key = format!("{kind}:new:{}", written.len());
        ask(conn, &[addition(random, (kind, &key), bytes, 0)]);
        total += bytes as u64;
        written.push((key, total));
    }
    wait_for("the evictions", || info(conn, "disk_values_bytes") <= capacity);
    let exist =
        pipe(conn, 0..written.len(), |at| format!("EXISTS {}\r\n", written[at].0).into_bytes());
    for ((key, until), exists) in written.iter().zip(exist) {
        let behind = total - until;
        assert!(
            exists.int() == 1 || behind > capacity * 3 / 4,
            "{key} is gone, {behind} bytes before the end"
        );
        assert!(
            exists.int() == 0 || behind < capacity * 5 / 2,
            "{key} is left, {behind} bytes before the end"
        );
    }
    assert!(info(conn, "disk_values_bytes") > capacity / 10 * 9);
    assert!(info(conn, "used_memory") <= info(conn, "maxmemory"));
}

#[test]
fn a_server_keeps_all_keys_until_its_disk_is_full_and_then_the_newest() {
    let (site, random) =
        (Site::on_disk(), &mut Rng::with_seed(from_environment("LARDER_TEST_SEED", 1)));
    let server = site.alone(&format!("--dir d --maxmemory 8mb --maxdisk {MAXDISK} {ALL_KEYS}"));
    compare(&mut server.conn(), random);
    overfill(&mut server.conn(), random);
}

#[test]
fn three_servers_keep_all_keys_until_their_disks_are_full_and_then_the_newest() {
    let (site, random) =
        (Site::on_disk(), &mut Rng::with_seed(from_environment("LARDER_TEST_SEED", 1)));
    let servers = site.three(&format!("--maxmemory 6mb --maxdisk {MAXDISK} {ALL_KEYS}"));
    compare(&mut servers[0].conn(), random);
    overfill(&mut servers[0].conn(), random);
}
