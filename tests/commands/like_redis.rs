//! Single commands have the same replies as on a redis-server, which is queried for comparison.

use crate::util::{EVENTUALLY, Server, Value, request, wait_for};

/// Sends the same requests to both servers, and compares the replies.
fn compare(node: &Server, redis: &Server, lines: &[&str]) {
    let (mut ours, mut theirs) = (node.conn(), redis.conn());
    for line in lines {
        assert_eq!(ours.cmd(line), theirs.cmd(line), "{line}");
    }
}

/// Starts both servers without a memory limit, which is redis-server's default.
fn both() -> (Server, Server) {
    (Server::node(&["--maxmemory", "0"]), Server::redis(&[]))
}

/// Sends these bytes. Returns everything that arrives until the server closes the connection.
fn raw(server: &Server, bytes: &[u8]) -> Vec<u8> {
    let mut conn = server.conn();
    conn.send_raw(bytes);
    // While replies are off, redis-server does not close the connection after QUIT.
    conn.send_raw(b"RESET\r\nQUIT\r\n");
    let (replies, is_closed) = conn.drain_raw(EVENTUALLY);
    assert!(is_closed, "{}", replies.escape_ascii());
    replies
}

#[test]
fn reset_is_answered_and_an_empty_request_uses_up_a_skip() {
    let (node, redis) = both();
    let coordinator = Server::coordinator(&[&node], &[]);
    wait_for("the node is up", || coordinator.conn().cmd("DBSIZE") == Value::Int(0));
    for requests in [
        "CLIENT REPLY OFF\r\nRESET\r\nPING\r\n",
        "CLIENT REPLY OFF\r\nMULTI\r\nRESET\r\nPING\r\n",
        "CLIENT REPLY OFF\r\nMULTI\r\nSUBSCRIBE a\r\nDISCARD\r\nCLIENT REPLY ON\r\n",
        "CLIENT REPLY OFF\r\nSUBSCRIBE a\r\nCLIENT REPLY ON\r\nPING\r\n",
        "CLIENT REPLY SKIP\r\nRESET\r\nPING\r\n",
        "CLIENT REPLY SKIP\r\n\r\nPING a\r\nPING b\r\n",
        "CLIENT REPLY SKIP\r\n*0\r\nPING a\r\nPING b\r\n",
        "CLIENT REPLY SKIP\r\n*-1\r\nPING a\r\nPING b\r\n",
        "CLIENT REPLY SKIP\r\nPING a\r\n\r\nPING b\r\n",
        "CLIENT REPLY OFF\r\n\r\nPING a\r\nCLIENT REPLY ON\r\nPING b\r\n",
        "CLIENT REPLY SKIP\r\nCLIENT REPLY ON\r\nPING b\r\n",
        "CLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nPING a\r\nPING b\r\n",
    ] {
        let expected = raw(&redis, requests.as_bytes());
        for server in [&node, &coordinator] {
            let got = raw(server, requests.as_bytes());
            assert_eq!(
                got.escape_ascii().to_string(),
                expected.escape_ascii().to_string(),
                "{requests:?}"
            );
        }
    }
}

#[test]
fn encodings_tell_how_a_value_came_to_be() {
    let (node, redis) = both();
    let mut lines: Vec<String> = Vec::new();
    for value in ["1", "12345", "abc", "01", "x-y-z"] {
        for change in [
            "APPEND k 2",
            "APPEND k \"\"",
            "SETRANGE k 1 5",
            "SETRANGE k 0 \"\"",
            "SETBIT k 7 1",
            "INCR k",
            "INCRBYFLOAT k 1",
            "INCRBYFLOAT k 0.5",
            "GETSET k 7",
            "GETEX k EX 100",
            "GETBIT k 3",
        ] {
            lines.push(format!("SET k {value}"));
            lines.push(change.to_owned());
            for after in [
                "PERSIST k",
                "EXPIRE k 1000",
                "PERSIST k",
                "COPY k copied REPLACE",
                "RENAME k moved",
                "COPY moved k REPLACE",
                "APPEND k y",
                "INCRBYFLOAT moved 1",
                "INCR copied",
            ] {
                lines.push(after.to_owned());
                for key in ["k", "copied", "moved"] {
                    lines.extend([format!("OBJECT ENCODING {key}"), format!("GET {key}")]);
                    // The copy of a counter stays a counter, which counts as shared if it is small.
                    if change != "INCR k" || key == "moved" {
                        lines.push(format!("OBJECT REFCOUNT {key}"));
                    }
                }
            }
        }
    }
    for create in ["APPEND new 12", "SETRANGE new 0 12", "SETBIT new 1 1", "INCRBYFLOAT new 3"] {
        lines.extend(["DEL new", create, "OBJECT ENCODING new", "GET new"].map(str::to_owned));
    }
    let long = "y".repeat(40);
    for more in ["1", "12345", "1234567"] {
        lines.extend([format!("SET new {long}"), format!("APPEND new {more}")]);
        lines.push("OBJECT ENCODING new".to_owned());
    }
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    compare(&node, &redis, &lines);
}

#[test]
fn small_integers_are_shared_unless_the_policy_observes_keys() {
    let (node, redis) = both();
    for (limit, policy) in [
        ("0", "allkeys-lru"),
        ("100mb", "allkeys-lru"),
        ("100mb", "volatile-lfu"),
        ("100mb", "noeviction"),
        ("100mb", "allkeys-random"),
        ("100mb", "volatile-ttl"),
    ] {
        let settings = [
            format!("CONFIG SET maxmemory {limit}"),
            format!("CONFIG SET maxmemory-policy {policy}"),
        ];
        let mut lines: Vec<String> = settings.into();
        for value in ["0", "9999", "10000", "-1", "abc", "007"] {
            lines.extend([format!("SET k {value}"), "OBJECT REFCOUNT k".to_owned()]);
        }
        lines.extend(["SET k 5", "INCR k", "OBJECT REFCOUNT k"].map(str::to_owned));
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        compare(&node, &redis, &lines);
    }
}

#[test]
fn what_is_done_to_keys_is_told() {
    let (node, redis) = both();
    let requests = [
        "append k v",
        "decr k",
        "decrby k 1",
        "get k",
        "getdel k",
        "getex k",
        "getrange k 0 1",
        "getset k v",
        "incr k",
        "incrby k 1",
        "incrbyfloat k 1",
        "mget a b c",
        "mset a 1 b 2",
        "msetnx a 1 b 2",
        "psetex k 1 v",
        "set k v",
        "set k v GET",
        "set k v EX 5 get",
        "set k v NX",
        "setex k 1 v",
        "setnx k v",
        "setrange k 0 v",
        "strlen k",
        "substr k 0 1",
        "bitcount k",
        "getbit k 1",
        "setbit k 1 1",
        "copy a b",
        "copy a b REPLACE",
        "del a b",
        "exists a b",
        "expire k 1",
        "expireat k 1",
        "expiretime k",
        "object encoding k",
        "object freq k",
        "object idletime k",
        "object refcount k",
        "persist k",
        "pexpire k 1",
        "pexpireat k 1",
        "pexpiretime k",
        "pttl k",
        "rename a b",
        "renamenx a b",
        "touch a b",
        "ttl k",
        "type k",
        "unlink a b",
        "memory usage k",
    ];
    let lines = requests.map(|request| format!("COMMAND GETKEYSANDFLAGS {request}"));
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    compare(&node, &redis, &lines);
    // The key specifications are the ninth field of COMMAND INFO.
    let (mut ours, mut theirs) = (node.conn(), redis.conn());
    for request in requests {
        let mut words = request.split(' ');
        let mut name = words.next().unwrap().to_owned();
        if name == "object" || name == "memory" {
            name = format!("{name}|{}", words.next().unwrap());
        }
        let spec = |conn: &mut crate::util::Conn| {
            let Value::Array(found) = conn.cmd(&format!("COMMAND INFO {name}")) else { panic!() };
            let Value::Array(fields) = &found[0] else { panic!("{name}") };
            let Value::Array(specs) = fields[8].clone() else { panic!("{name}") };
            // Ignore the notes, which are texts of Redis.
            specs
                .into_iter()
                .map(|spec| match spec {
                    Value::Array(parts) => {
                        let notes = parts.first() == Some(&Value::Bulk(b"notes".to_vec()));
                        parts[if notes { 2 } else { 0 }..].to_vec()
                    }
                    other => vec![other],
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(spec(&mut ours), spec(&mut theirs), "{name}");
    }
}

#[test]
fn floats_are_added_with_the_digits_of_a_long_double() {
    let (node, redis) = both();
    let mut random = fastrand::Rng::with_seed(16);
    let mut numbers: Vec<String> = [
        "0",
        "-0",
        "1",
        "0.1",
        "-0.3",
        "3.0",
        "1e400",
        "-1e400",
        "1.1e4932",
        "1e4933",
        "1e-4950",
        "1e-5000",
        "0x10",
        "0x1.8p3",
        "-0X.8p-2",
        "0x1p16383",
        "0x1p16384",
        "0xfffffffffffffffff",
        "inf",
        "-inf",
        "nan",
        "infinity",
        "abc",
        "1e",
        "1e+",
        "0x",
        "1 ",
        "+5",
        "++5",
        "5.",
        ".5",
        ".",
        "1e5",
        "1E-5",
        "18446744073709551615",
        "18446744073709551617",
        "9223372036854775807.5",
        "0.000000000000000005",
        "0.000000000000000015",
        "0.1234567890123456789012345678901234567890",
        "99999999999999999999.5",
        "1e17",
        "1e-17",
        "3.14159265358979323846264338327950288",
    ]
    .map(str::to_owned)
    .to_vec();
    for _ in 0..120 {
        let digits: String = (0..random.usize(1..25)).map(|_| random.digit(10)).collect();
        let fraction: String = (0..random.usize(0..25)).map(|_| random.digit(10)).collect();
        let sign = if random.bool() { "-" } else { "" };
        let exponent = match random.u8(0..4) {
            0 => format!("e{}", random.i32(-40..40)),
            1 => format!("e{}", random.i32(-4960..4940)),
            _ => String::new(),
        };
        numbers.push(format!("{sign}{digits}.{fraction}{exponent}"));
    }
    let (mut ours, mut theirs) = (node.conn(), redis.conn());
    for at in 0..numbers.len() * 4 {
        let (first, second) =
            (&numbers[at % numbers.len()], &numbers[random.usize(..numbers.len())]);
        for request in [["SET", "f", first.as_str()], ["INCRBYFLOAT", "f", second.as_str()]] {
            let words: Vec<&[u8]> = request.iter().map(|word| word.as_bytes()).collect();
            let (our, their) = (ours.args(&words), theirs.args(&words));
            assert_eq!(our, their, "{first} + {second}");
        }
        assert_eq!(ours.cmd("GET f"), theirs.cmd("GET f"), "{first} + {second}");
    }
}

#[test]
fn a_coordinator_says_what_redis_says_before_that_keys_lie_apart() {
    let (first, second, redis) = (Server::node(&[]), Server::node(&[]), Server::redis(&[]));
    let coordinator = Server::coordinator(&[&first, &second], &[]);
    wait_for("the nodes are up", || coordinator.conn().cmd("DBSIZE") == Value::Int(0));
    // Each key has its own slot.
    let lines = [
        "COPY w c DB 99",
        "COPY w c DB x",
        "COPY w c NOW",
        "COPY w c DB",
        "COPY nokey x",
        "COPY nokey x REPLACE",
        "RENAME nokey x",
        "RENAMENX nokey x",
        "RENAME nokey",
        "SET w 1",
        "COPY w c DB 99",
        "COPY w c NOW",
    ];
    compare(&coordinator, &redis, &lines);
    let mut conn = coordinator.conn();
    let apart = Value::Error("CROSSSLOT Keys in request don't hash to the same slot".into());
    for line in ["COPY w c", "RENAME w x", "RENAMENX w x"] {
        assert_eq!(conn.cmd(line), apart, "{line}");
    }
    conn.send_raw(&[request(&[b"RENAME", b"nokey", b"x"]), request(&[b"GET", b"w"])].concat());
    assert_eq!(conn.read(), Value::Error("ERR no such key".into()));
    assert_eq!(conn.read(), Value::Bulk(b"1".to_vec()));
}
