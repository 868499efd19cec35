//! Scripts that begin at a node and are undone there.

use super::{exec, three_nodes};
use crate::util::{Conn, Server, Value, ok, request};
use std::thread::scope;

/// Encodes EVAL, with one declared key and further arguments.
pub fn script(text: &str, key: &str, more: &[&str]) -> Vec<u8> {
    let words = [&["EVAL", text, "1", key], more].concat();
    request(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())
}

fn eval(conn: &mut Conn, text: &str, key: &str, more: &[&str]) -> Value {
    conn.send_raw(&script(text, key, more));
    conn.read()
}

/// Turns commands, separated by semicolons, into Lua.
fn calls(commands: &str) -> String {
    let call = |line: &str| format!("redis.call('{}') ", line.trim().replace(' ', "','"));
    commands.split(';').map(call).collect()
}

#[test]
fn writes_before_a_foreign_key_happen_once() {
    let ((up, keys), lone) = (three_nodes(&[], 1), Server::node(&[]));
    let (near, far) = (&keys[0][0], &keys[1][0]);
    let tagged = |text: &str| text.replace('#', &format!("{{{near}}}"));
    let setup = calls(
        "SET #n 5 PXAT 99999999999999; SET #gone x; SET #moved x; SADD #set a b; SETRANGE #long 100000 x;
         XADD #x 1-1 a b; XGROUP CREATE #x g 0; PFADD #p a",
    ) + "for i = 1, 2000 do redis.call('RPUSH', '#l', i) redis.call('HSET', '#h', i, i) \
         redis.call('ZADD', '#z', i, i) end";
    let writes = calls(
        "INCR #n; PERSIST #n; INCR #n; GETDEL #gone; MOVE #moved 3; COPY #n #copy DB 4; SREM #set a b; LPOP #l 3;
         LMOVE #l #new LEFT LEFT; HINCRBY #h 7 1; ZPOPMIN #z; RENAME #z #y; XADD #x 2-1 c d; PFADD #p b;
         XREADGROUP GROUP g c COUNT 1 STREAMS #x >; APPEND #long tail; SETBIT #long 9 1; SETBIT #long 9 1;
         GETRANGE #long 5 9; SETRANGE #long 5 abc; BITFIELD #long INCRBY u16 803 9 GET u8 0 INCRBY i8 900000 1;
         BITCOUNT #long; EXPIRE #long 900 NX; APPEND #long more; SELECT 2; INCR #n",
    );
    let text = format!(
        "local all = {{}} local function note(...) all[#all + 1] = redis.call(...) end {} \
         for i = 1, 80 do note('INCR', '{{{near}}}' .. i % 40) end note('INCR', ARGV[1]) return all",
        tagged(&writes).replace("redis.call", "note")
    );
    let [ours, expected] = [&up, &lone].map(|server| {
        let mut conn = server.conn();
        assert_eq!(eval(&mut conn, &tagged(&setup), near, &[]), Value::Null);
        (eval(&mut conn, &text, near, &[far]).items().to_vec(), conn.cmd("DBSIZE"))
    });
    assert_eq!(ours, expected);
}

#[test]
fn a_script_can_neither_catch_nor_feign_its_return() {
    let (up, keys) = three_nodes(&[], 1);
    let (mut conn, near, far) = (up.conn(), &keys[0][0], &keys[1][0]);
    let endings = [
        "return redis.pcall('INCR', ARGV[1])",
        "return select(2, pcall(redis.call, 'INCR', ARGV[1]))",
        "while true do local ok, n = pcall(redis.call, 'INCR', ARGV[1]) if ok then return n end end",
        "return coroutine.wrap(function() return redis.call('INCR', ARGV[1]) end)()",
    ];
    for (ending, count) in endings.into_iter().zip(1..) {
        let text = format!("redis.call('INCR', KEYS[1]) {ending}");
        assert_eq!(eval(&mut conn, &text, near, &[far]).int(), count, "{ending}");
    }
    let text = "redis.call('INCR', KEYS[1]) return {err = 'ERR the script is undone'}";
    assert!(matches!(eval(&mut conn, text, near, &[]), Value::Error(_)));
    assert_eq!(conn.cmd(&format!("GET {near}")).text(), "5");
}

#[test]
fn a_script_sees_all_keys_whatever_its_node_has() {
    for nodes in ["1", "3"] {
        let up = Server::up(&["--nodes", nodes]);
        let mut conn = up.conn();
        let fill = calls("MSET w1 3 w2 2 w3 1 w4 0; RPUSH l 1 2 3 4");
        let fill = format!("#!lua flags=no-cluster\n{fill}");
        assert_eq!(eval(&mut conn, &fill, "l", &[]), Value::Null);
        let sort = "return table.concat(redis.call('SORT', 'l', 'BY', 'w*'))";
        assert_eq!(eval(&mut conn, sort, "l", &[]).text(), "4321");
        assert_eq!(exec(&mut conn, &format!("EVAL \"{sort}\" 0")).items()[0].text(), "4321");
        assert_eq!(conn.cmd("EVAL \"return #redis.call('KEYS', 'w*')\" 0").int(), 4);
        assert_eq!(conn.cmd("EVAL \"return redis.call('FLUSHDB')\" 0"), ok());
        assert_eq!(conn.cmd("DBSIZE").int(), 0);
    }
}

#[test]
fn events_and_messages_arrive_once() {
    let (up, keys) = three_nodes(&[], 2);
    let (mut conn, mut listener, near) = (up.conn(), up.conn(), &keys[0][0]);
    assert_eq!(conn.cmd("CONFIG SET notify-keyspace-events KAn"), ok());
    listener.cmd(&format!("PSUBSCRIBE *{near}"));
    let text = "redis.call('INCR', KEYS[1]) local n = redis.call('PUBLISH', KEYS[1], 'hi') \
                redis.call('DEL', KEYS[1]) redis.call('GET', ARGV[1]) return n";
    for other in [&keys[0][1], &keys[1][0]] {
        assert_eq!(eval(&mut conn, text, near, &[other]).int(), 1);
        conn.cmd(&format!("PUBLISH {near} end"));
        let mut heard = [(); 5].map(|()| listener.read().items()[3].text());
        heard[..4].sort();
        assert_eq!(heard, ["del", "hi", "incrby", "new", "end"]);
    }
}

#[test]
fn only_writes_that_stand_break_a_watch() {
    let (up, keys) = three_nodes(&[], 2);
    let (mut conn, mut watcher, near) = (up.conn(), up.conn(), &keys[0][0]);
    let text = "redis.call('INCR', KEYS[1]) redis.call('GET', ARGV[1])";
    for other in [&keys[0][1], &keys[1][0]] {
        assert_eq!(watcher.cmd(&format!("WATCH {near}")), ok());
        eval(&mut conn, text, near, &[other]);
        assert_eq!(exec(&mut watcher, &format!("GET {near}")), Value::NullArray);
    }
    // Its second run is killed, and so writes nothing either.
    assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 50"), ok());
    assert_eq!(watcher.cmd(&format!("WATCH {near}")), ok());
    conn.send_raw(&script(&format!("{text} while true do end"), near, &[&keys[1][0]]));
    let mut killer = up.conn();
    crate::util::wait_for("the kill", || killer.cmd("SCRIPT KILL") == ok());
    assert!(matches!(conn.read(), Value::Error(_)));
    assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 5000"), ok());
    assert_eq!(exec(&mut watcher, &format!("GET {near}")).items()[0].text(), "2");
}

#[test]
fn the_rules_of_a_user_hold_at_both_places() {
    let (up, keys) = three_nodes(&[], 2);
    let (mut conn, near, far) = (up.conn(), &keys[0][0], &keys[1][0]);
    assert_eq!(conn.cmd(&format!("ACL SETUSER u on >p +@all ~{near} ~{far}")), ok());
    assert_eq!(conn.cmd("AUTH u p"), ok());
    let text = "redis.call('GET', ARGV[1]) return redis.call('INCR', ARGV[2])";
    for first in [near, far] {
        assert_eq!(eval(&mut conn, text, near, &[first, first]).int(), 1);
        let refused = eval(&mut conn, text, near, &[first, &keys[0][1]]);
        assert!(matches!(&refused, Value::Error(text) if text.contains("ACL")), "{refused:?}");
    }
}

#[test]
fn scripts_wait_for_locked_slots_that_they_have_not_declared() {
    let (up, keys) = three_nodes(&[], 2);
    let (runs, shared, far) = (&keys[0][0], &keys[0][1], &keys[1][0]);
    let local = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])";
    // It would overwrite an increment that ignores its lock.
    let across = "redis.call('INCR', KEYS[1]) local n = (redis.call('GET', ARGV[1]) or 0) + 1 \
                  redis.call('GET', KEYS[1]) redis.call('SET', ARGV[1], n) return n";
    let count = scope(|scope| {
        let slow = scope.spawn({
            let mut conn = up.conn();
            move || (0..100).for_each(|_| _ = eval(&mut conn, across, far, &[shared]).int())
        });
        let (mut conns, mut count) = ([up.conn(), Conn::tcp(&up.nodes[0])], 0);
        while count == 0 || !slow.is_finished() {
            for conn in &mut conns {
                conn.send_raw(&script(local, runs, &[shared]).repeat(2));
                assert!(conn.read().int() < conn.read().int());
                count += 2;
            }
        }
        count
    });
    let totals = [runs, shared].map(|key| up.conn().cmd(&format!("INCRBY {key} 0")).int());
    assert_eq!(totals, [count, count + 100]);
}

#[test]
fn random_writes_to_large_values_are_undone_exactly() {
    let ((up, keys), lone) =
        (three_nodes(&["--enable-debug-command", "yes"], 1), Server::node(&[]));
    let (near, far) = (&keys[0][0], &keys[1][0]);
    let (mut conns, mut random) = ([up.conn(), lone.conn()], fastrand::Rng::with_seed(1));
    let mut compare = |text: &str| {
        let text = text.replace('@', &format!("{{{near}}}"));
        let [ours, expected] = conns.each_mut().map(|conn| eval(conn, &text, near, &[far]));
        assert_eq!(ours.items(), expected.items(), "{text}");
    };
    let fill = calls("RPUSH @l ?; RPUSH @m ?; HSET @h ? ?; ZADD @z ? ?; SADD @s ?; APPEND @b ?");
    compare(&format!("for i = 1, 1500 do {} end return {{}}", fill.replace("'?'", "i")));
    let writes = "LPUSH @l ? ?; RPUSH @l ?; LPOP @l; RPOP @m; LPOP @m 2; RPOPLPUSH @l @m; RPOPLPUSH @l @l;
        RPOPLPUSH @l @h; LMOVE @m @l LEFT RIGHT; LMOVE @l @m RIGHT RIGHT; HSET @h ? ? ? ?; HSET @h ? ? ?; HDEL @h ? ?;
        HSETNX @h ? ?; HINCRBY @h ? ?; ZADD @z ? ? ? ?; ZADD @z CH ? ?; ZADD @z XX INCR ? ?; ZINCRBY @z ? ?; ZREM @z ? ?;
        ZPOPMIN @z; ZPOPMAX @z 3; ZPOPMAX @z 0; ZREMRANGEBYSCORE @z 90 (140; ZREMRANGEBYRANK @z 5 6; SADD @s ? ?;
        SREM @s ? ?; APPEND @b ?; SETBIT @b ? 1; SETBIT @b ?0 0; SETRANGE @b ?0 ?; BITFIELD @b INCRBY u9 #? 5;
        EXPIRE @z 9000 NX; PERSIST @z";
    let writes: Vec<&str> = writes.split(';').collect();
    let reads =
        "GET @b; LRANGE @l 0 -1; LRANGE @m 0 -1; ZRANGE @z 0 -1 WITHSCORES; SORT @s; HLEN @h";
    let replies = |commands: &str| calls(commands).replace(".call", ".pcall").replace(' ', ",");
    // A reader of the journal must end up with the same values.
    assert_eq!(up.conn().cmd("DEBUG MIRROR 100000"), ok());
    for _ in 0..40 {
        let mut some = [(); 8].map(|()| writes[random.usize(..writes.len())]).join(";");
        while some.contains('?') {
            some = some.replacen('?', &random.u16(1..2500).to_string(), 1);
        }
        compare(&format!("return {{{} redis.call('INCR', ARGV[1])}}", replies(&some)));
    }
    compare(&format!("return {{{}}}", replies(reads)));
    assert_eq!(up.conn().cmd("DEBUG MIRROR 0"), ok());
}
