//! The journal gives an exact copy of a store, also with the commands that the differential tests cannot compare with
//! Redis: random ones, those that depend on the time or on the layout, and newer ones.

use crate::util::{Conn, Server, Value, wait_for};
use std::time::{SystemTime, UNIX_EPOCH};

/// `#` is 0 or 1, `%` a number below 300, and `@` a time in the future.
const COMMANDS: &[&str] = &[
    "SPOP set#",
    "SPOP set# 7",
    "SADD set# % % % m% m% m%",
    "SMOVE set# set# m%",
    "SUNIONSTORE set# set# set#",
    "RPUSH list# % % % %",
    "LMOVE list# list# LEFT RIGHT",
    "RPOPLPUSH list# list#",
    "BRPOP none list# 0.001",
    "LMPOP 2 list# list# LEFT COUNT 3",
    "ZADD zset# % a% % b% % c%",
    "BZPOPMAX none zset# 0.001",
    "ZMPOP 2 zset# zset# MIN COUNT 2",
    "ZREMRANGEBYSCORE zset# % %",
    "HINCRBY hash# m% %",
    "HPEXPIRE hash# 1# FIELDS 3 m% m% m%",
    "HPEXPIREAT hash# @ LT FIELDS 2 m% m%",
    "HGETEX hash# PXAT @ FIELDS 2 m% m%",
    "HSETEX hash# FXX PXAT @ FIELDS 1 m% %",
    "HPERSIST hash# FIELDS 3 m% m% m%",
    "HSETEX hash# FIELDS 2 m% % PX % PXAT @",
    "HSETEX hash# FIELDS 1 m% % KEEPTTL FXX",
    "HGETEX hash# FIELDS 2 m% m% PERSIST",
    "HPEXPIREAT hash# @ FIELDS 2 m% m% XX",
    "INCREX number# BYINT % UBOUND 2000 SATURATE PXAT @ ENX",
    "INCREX number# BYFLOAT -%.5 LBOUND 0 PERSIST",
    "ZUNIONSTORE zset# 2 zset# set# AGGREGATE COUNT",
    "XNACK stream# g FAIL IDS 3 %-1 %-1 #-1 FORCE",
    "XNACK stream# g SILENT IDS 2 %-1 1#-1",
    "XREADGROUP GROUP g c# COUNT 2 CLAIM # STREAMS stream# stream# > >",
    "XGROUP DELCONSUMER stream# g c#",
    "HGETDEL hash# FIELDS 1 m%",
    "XADD stream# * f %",
    "XADD stream# MAXLEN ~ 1% * f %",
    "XADD stream# ACKED MAXLEN ~ % LIMIT 20 * f %",
    "XTRIM stream# MINID ~ % LIMIT 30",
    "XTRIM stream# MAXLEN ~ % LIMIT 20 DELREF",
    "XDEL stream# %-1 %-1",
    "XREADGROUP GROUP g c# COUNT 9 STREAMS stream# stream# > >",
    "XREADGROUP GROUP g c# COUNT 2 NOACK STREAMS stream# stream# 0 >",
    "XAUTOCLAIM stream# g c% 2 0 COUNT 3",
    "XACKDEL stream# g IDS 2 %-1 %-1",
    "APPEND text# %",
    "SETBIT text# %0% #",
    "GETEX text# PXAT @",
    "PERSIST text#",
    "PEXPIREAT stream# @",
    "SET short# 1 PX 1",
    "APPEND short# 1",
    "PFADD log# % %",
    "PFCOUNT log#",
    "COPY list# list# DB # REPLACE",
    "EVAL \"redis.call('RPUSH', 'list#', redis.call('SPOP', 'set#'))\" 0",
];
const RARE: &[&str] =
    &["SWAPDB 0 1", "FLUSHDB", "FLUSHALL", "RENAME zset# zset#", "MOVE hash# #", "SELECT #"];

const FILL: &str = "for k = 0, 1 do \
    redis.call('DEL', 'stream' .. k, 'list' .. k, 'text' .. k) \
    redis.call('XGROUP', 'CREATE', 'stream' .. k, 'g', 0, 'MKSTREAM') \
    for i = 1, 10 + k * 600 do \
        redis.call('SADD', 'set' .. k, 'm' .. i) redis.call('RPUSH', 'list' .. k, 'element' .. i) \
        redis.call('ZADD', 'zset' .. k, i, 'm' .. i) redis.call('HSET', 'hash' .. k, 'm' .. i, i) \
        redis.call('XADD', 'stream' .. k, i .. '-1', 'f', i) redis.call('SET', 'key' .. i, i) \
    end end";

fn mirror(conn: &mut Conn, steps: u32, history: &[String]) {
    let reply = conn.cmd(&format!("DEBUG MIRROR {steps}"));
    assert_eq!(reply, Value::Simple("OK".to_owned()), "{history:#?}");
}

#[test]
fn a_copy_equals_its_store() {
    let node = Server::node(&["--enable-debug-command", "yes"]);
    let seed = std::env::var("LARDER_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut conn, mut random) = (node.conn(), fastrand::Rng::with_seed(seed));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    conn.cmd("CONFIG SET stream-node-max-entries 7");
    for _ in 0..30 {
        assert_eq!(conn.args(&[b"EVAL", FILL.as_bytes(), b"0"]), Value::Null);
        mirror(&mut conn, if random.bool() { 1000 } else { random.u32(1..20) }, &[]);
        let mut history = Vec::new();
        for _ in 0..150 {
            let patterns = if random.u8(..100) == 0 { RARE } else { COMMANDS };
            let pattern = random.choice(patterns).unwrap();
            let expand = |letter: char| match letter {
                '#' => random.u8(..2).to_string(),
                '%' => random.u32(1..300).to_string(),
                '@' => (now + random.u64(1 << 20..1 << 21)).to_string(),
                _ => letter.to_string(),
            };
            let line: String = pattern.chars().map(expand).collect();
            let reply = conn.cmd(&line);
            assert!(!format!("{reply:?}").contains("syntax"), "{line}");
            history.push(line);
        }
        mirror(&mut conn, 0, &history);
    }
}

#[test]
fn what_blocked_clients_pop_is_copied() {
    let node = Server::node(&["--enable-debug-command", "yes"]);
    let (mut conn, mut blocked) = (node.conn(), node.conn());
    conn.cmd("RPUSH target a");
    mirror(&mut conn, 1000, &[]);
    blocked.send("BLMOVE source target LEFT LEFT 0");
    let is_blocked = || conn.cmd("INFO clients").text().contains("blocked_clients:1");
    wait_for("a blocked client", is_blocked);
    conn.cmd("RPUSH source b c");
    blocked.read();
    assert_eq!(conn.cmd("LLEN target"), Value::Int(2));
    mirror(&mut conn, 0, &[]);
}
