//! What files and applications for Redis 8 name. The long tier repeats this with Redis 8.8 and Valkey 9.1 in PATH.

use crate::util::{Conn, Server, Value, ok};

#[test]
fn rules_of_users_may_name_all_its_commands() {
    let (redis, node) = (Server::redis(&[]), Server::node(&[]));
    let (from, to) = (&mut redis.conn(), &mut node.conn());
    let mut names: Vec<_> = from.cmd("COMMAND LIST").items().iter().map(Value::text).collect();
    names.extend(from.cmd("ACL CAT").items().iter().map(|name| format!("@{}", name.text())));
    names.extend(
        ["vadd", "ARSET", "json.set", "FT.SEARCH", "bf.add", "ts.add", "@search"]
            .map(str::to_owned),
    );
    names.retain(|name| to.cmd(&format!("ACL SETUSER u +@all -{name}")) != ok());
    assert_eq!(names, [""; 0]);
    assert!(to.cmd("ACL SETUSER u -jsno.set").text().contains("Unknown command"));
}

/// Checks commands, each with its messages, on Larder and on a redis-server that has these classes. A surplus message
/// fails the next step.
fn check(classes: &str, steps: &[(&str, &str)]) {
    let redis = Server::redis(&[]);
    let has_them = redis.conn().cmd("CONFIG SET notify-keyspace-events ocaSTIV") == ok();
    for server in [Server::node(&[]), Server::up(&[])].into_iter().chain(has_them.then_some(redis))
    {
        let (mut conn, mut subscriber) = (server.conn(), server.conn());
        assert_eq!(conn.cmd(&format!("CONFIG SET notify-keyspace-events {classes}")), ok());
        subscriber.cmd("PSUBSCRIBE __*");
        for (line, wanted) in steps {
            assert!(!matches!(conn.cmd(line), Value::Error(_)), "{line}");
            let heard: Vec<_> =
                wanted.split_terminator("; ").map(|_| next(&mut subscriber)).collect();
            assert_eq!(heard.join("; "), *wanted, "{line}");
        }
    }
}

/// Returns the channel, without what all have in common, and the text of the next message.
fn next(subscriber: &mut Conn) -> String {
    let message = subscriber.read();
    let [channel, text] = [2, 3].map(|at| message.items()[at].text());
    format!(
        "{} {text}",
        channel.replace("@0__", "").replace("__keyevent:", "").replace("__subkey", "")
    )
}

/// The keys `a`, `b` and `c` are on three nodes. All messages are about `a`, so they keep their order.
#[test]
fn overwritten_keys_are_notified() {
    let (same, other) = ("overwritten a", "overwritten a; type_changed a");
    check(
        "Eoca",
        &[
            ("SET a 1", ""),
            ("INCR a", ""),
            ("APPEND a 1", ""),
            ("SET a 2 KEEPTTL", same),
            ("MSET a 1 b 2", same),
            ("BITOP NOT a b", same),
            ("SADD c x", ""),
            ("SUNIONSTORE a c", other),
            ("SUNIONSTORE a a", same),
            ("COPY b a REPLACE", other),
            ("ZUNIONSTORE a 1 c", other),
            ("RENAME c a", other),
            ("SET a 1", other),
            ("DEL a b", ""),
            ("PFADD a x", ""),
            ("PFMERGE a b", ""),
            ("RPUSH b x", ""),
            ("RENAME b a", other),
        ],
    );
    check("Eo$", &[("SET a 1", "set a"), ("SET a 2", "overwritten a; set a")]);
}

#[test]
fn events_of_hashes_are_notified_with_their_fields() {
    let all = "space:h hset|1:a,2:bb; event:hset 1:h|1:a,2:bb; spaceitem:h\na hset; spaceitem:h\nbb hset; \
               spaceevent:hset|h 1:a,2:bb";
    check("hSTIV", &[("HSET h a 1 bb 2", all)]);
    check(
        "hS",
        &[
            ("HSET h a 1 b 2 c 3 d 4 e 5", "space:h hset|1:a,1:b,1:c,1:d,1:e"),
            ("HSETNX h a 1", ""),
            ("HINCRBY h a 1", "space:h hincrby|1:a"),
            ("HDEL h e none d", "space:h hdel|1:e,1:d"),
            ("HEXPIRE h 100 FIELDS 3 a none b", "space:h hexpire|1:a,1:b"),
            ("HPERSIST h FIELDS 2 c a", "space:h hpersist|1:a"),
            ("HGETEX h PERSIST FIELDS 2 b c", "space:h hpersist|1:b"),
            ("HGETDEL h FIELDS 2 c none", "space:h hdel|1:c"),
            ("HSETEX h EX 100 FIELDS 1 x 1", "space:h hset|1:x; space:h hexpire|1:x"),
            ("HPEXPIRE h 200 FIELDS 1 x", "space:h hexpire|1:x; space:h hexpired|1:x"),
            ("HEXPIRE h 0 FIELDS 2 a b", "space:h hdel|1:a,1:b"),
        ],
    );
}
