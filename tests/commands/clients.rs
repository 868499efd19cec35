//! Cases of CLIENT and its subcommands.

use super::{Cx, Role, SYNTAX, Value, array, bulk, cases, simple};
use crate::util::wait_for;
use std::time::{Duration, Instant};

cases!(run_shared: id, names, info, list, kill, kill_many, kill_old, kill_errors, no_evict, no_touch, reply, help);

mod all {
    use super::super::cases;
    use super::{leave_during_a_pause, pause, types};
    cases!(run_private: leave_during_a_pause, pause, types);
}

const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

fn id(cx: &mut Cx) {
    let first = cx.within("CLIENT ID", 1..=i64::MAX);
    cx.int("CLIENT ID", first);
    let second = cx.connect().cmd("client id").int();
    cx.check(second > first, "ids grow", (first, second));
    cx.arity("client|id", &["CLIENT ID x"]);
    cx.arity("client", &["CLIENT"]);
    cx.error("CLIENT NOSUCH", "ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.");
    cx.error("client nosuch a", "ERR unknown subcommand 'nosuch'. Try CLIENT HELP.");
}

fn names(cx: &mut Cx) {
    cx.nil("CLIENT GETNAME");
    cx.ok("CLIENT SETNAME {p}a");
    cx.bulk("CLIENT GETNAME", "{p}a");
    cx.errors(BAD_NAME, &["CLIENT SETNAME \"a b\"", "CLIENT SETNAME \"a\\n\"", "CLIENT SETNAME é"]);
    cx.bulk("CLIENT GETNAME", "{p}a");
    cx.ok("CLIENT SETNAME \"\"");
    cx.nil("CLIENT GETNAME");
    cx.arity("client|setname", &["CLIENT SETNAME", "CLIENT SETNAME a b"]);
    cx.arity("client|getname", &["CLIENT GETNAME a"]);
    // CLIENT SETINFO does not exist in 7.0.
    if super::oracle() {
        return;
    }
    cx.ok("CLIENT SETINFO LIB-NAME redis-py");
    cx.ok("client setinfo lib-ver 5.2.1");
    let info = cx.get("CLIENT INFO").text();
    cx.check(info.contains(" lib-name=redis-py lib-ver=5.2.1"), "CLIENT SETINFO", info);
    cx.ok("CLIENT SETINFO LIB-NAME \"\"");
    cx.error("CLIENT SETINFO FOO x", "ERR Unrecognized option 'FOO'");
    cx.error(
        "CLIENT SETINFO LIB-NAME \"a b\"",
        "ERR LIB-NAME cannot contain spaces, newlines or special characters.",
    );
    cx.error(
        "CLIENT SETINFO lib-ver \"a\\n\"",
        "ERR lib-ver cannot contain spaces, newlines or special characters.",
    );
    cx.arity("client|setinfo", &["CLIENT SETINFO", "CLIENT SETINFO LIB-NAME"]);
}

/// Returns the value of `name=` in a line of CLIENT LIST.
fn field(line: &str, name: &str) -> Option<String> {
    let word = line.split_whitespace().find(|word| word.starts_with(&format!("{name}=")))?;
    Some(word[name.len() + 1..].to_owned())
}

fn info(cx: &mut Cx) {
    cx.ok("CLIENT SETNAME {p}me");
    cx.ok("SELECT 9");
    let reply = cx.get("CLIENT INFO");
    let right = matches!(
        (&reply, cx.proto),
        (Value::Verbatim(format, _), 3) if format == "txt"
    ) || matches!((&reply, cx.proto), (Value::Bulk(_), 2));
    cx.check(right, "CLIENT INFO's type", &reply);
    let line = reply.text();
    let id = cx.get("CLIENT ID").int().to_string();
    cx.check(line.ends_with('\n') && line.lines().count() == 1, "one line", &line);
    for (name, want) in [
        ("id", id),
        ("name", cx.key("{p}me")),
        ("db", "9".to_owned()),
        ("multi", "-1".to_owned()),
        ("sub", "0".to_owned()),
        ("psub", "0".to_owned()),
        ("cmd", "client|info".to_owned()),
        ("user", "default".to_owned()),
        ("resp", cx.proto.to_string()),
        ("flags", "N".to_owned()),
        ("laddr", cx.server.addr.clone()),
    ] {
        let got = field(&line, name);
        cx.check(got.as_ref() == Some(&want), name, (got, want));
    }
    for name in ["age", "idle", "qbuf", "obl", "oll", "omem", "tot-mem"] {
        let got = field(&line, name);
        let number = got.as_ref().is_some_and(|text| text.parse::<u64>().is_ok());
        cx.check(number, name, got);
    }
    cx.arity("client|info", &["CLIENT INFO x"]);
}

fn list(cx: &mut Cx) {
    let mut other = cx.connect();
    let other_id = other.cmd("CLIENT ID").int();
    let name = cx.key("{p}other");
    other.cmd(&format!("CLIENT SETNAME {name}"));
    let id = cx.get("CLIENT ID").int();
    for line in ["CLIENT LIST", "client list type normal"] {
        let text = cx.get(line).text();
        let found: Vec<_> = text.lines().filter(|line| line.contains(&name)).collect();
        cx.check(found.len() == 1, line, &text);
        cx.check(field(found[0], "id") == Some(other_id.to_string()), line, &found);
        cx.check(field(found[0], "cmd").as_deref() == Some("client|setname"), line, &found);
        let own = text.lines().find(|line| field(line, "id") == Some(id.to_string()));
        let own = own.and_then(|line| field(line, "cmd"));
        cx.check(own.as_deref() == Some("client|list"), line, own);
    }
    let text = cx.get(&format!("CLIENT LIST ID {id} {other_id} 999999999")).text();
    let ids: Vec<_> = text.lines().filter_map(|line| field(line, "id")).collect();
    cx.check(ids == [id.to_string(), other_id.to_string()], "CLIENT LIST ID", ids);
    let none = Value::Verbatim("txt".to_owned(), Vec::new());
    cx.expect("CLIENT LIST ID 999999999", none.clone());
    cx.expect("CLIENT LIST ID 0 -1", none.clone());
    cx.expect("CLIENT LIST TYPE replica", none.clone());
    cx.expect("CLIENT LIST TYPE pubsub", none.clone());
    cx.expect("CLIENT LIST TYPE master", none);
    cx.error("CLIENT LIST TYPE nosuch", "ERR Unknown client type 'nosuch'");
    cx.errors("ERR Invalid client ID", &["CLIENT LIST ID abc", "CLIENT LIST ID 1 x"]);
    cx.errors(
        SYNTAX,
        &["CLIENT LIST FOO", "CLIENT LIST TYPE", "CLIENT LIST ID", "CLIENT LIST TYPE normal x"],
    );
    drop(other);
    let me = id.to_string();
    wait_for("a closed connection leaves the list", || {
        let text = cx.conn.cmd(&format!("CLIENT LIST ID {me} {other_id}")).text();
        text.lines().count() == 1
    });
}

/// Opens a connection. Returns it with its address as the server sees it, and its id.
fn victim(cx: &Cx) -> (crate::util::Conn, String, i64) {
    let mut conn = cx.connect();
    let line = conn.cmd("CLIENT INFO").text();
    let addr = field(&line, "addr").expect("an address");
    let id = conn.cmd("CLIENT ID").int();
    (conn, addr, id)
}

fn kill(cx: &mut Cx) {
    let (mut conn, addr, _) = victim(cx);
    cx.ok(&format!("CLIENT KILL {addr}"));
    cx.check(conn.closed(), "CLIENT KILL addr", ());
    cx.error(&format!("CLIENT KILL {addr}"), "ERR No such client");
    let (mut conn, addr, id) = victim(cx);
    cx.int(&format!("CLIENT KILL ADDR {addr} ID {}", id + 1_000_000), 0);
    cx.int(&format!("CLIENT KILL ADDR {addr}"), 1);
    cx.check(conn.closed(), "CLIENT KILL ADDR", ());
    let (mut conn, addr, id) = victim(cx);
    cx.int(&format!("client kill id {id} addr {addr} type normal user default skipme yes"), 1);
    cx.check(conn.closed(), "CLIENT KILL ID", ());
    cx.int(&format!("CLIENT KILL ID {id}"), 0);
    // It is gone for the next request, even if its worker has had no turn since.
    let ((_victim, _, id), mut conn) = (victim(cx), cx.connect());
    conn.send_raw(
        format!("CLIENT KILL ID {id}\r\nCLIENT LIST ID {id}\r\nCLIENT KILL ID {id}\r\n").as_bytes(),
    );
    let replies = (conn.read().int(), conn.read().text(), conn.read().int());
    cx.check(replies == (1, String::new(), 0), "CLIENT KILL in a pipeline", replies);
    // The client itself is skipped unless the request includes it. In that case it still gets the reply.
    let me = cx.get("CLIENT ID").int();
    cx.int(&format!("CLIENT KILL ID {me}"), 0);
    let (mut conn, _, id) = victim(cx);
    let reply = conn.cmd(&format!("CLIENT KILL ID {id} SKIPME no"));
    cx.check(reply == Value::Int(1) && conn.closed(), "CLIENT KILL of oneself", reply);
    let (mut conn, addr, _) = victim(cx);
    let reply = conn.cmd(&format!("CLIENT KILL {addr}"));
    cx.check(reply == super::simple("OK") && conn.closed(), "old CLIENT KILL of oneself", reply);
    for line in ["ID 999999999", "ADDR 1.1.1.1:1", "LADDR 1.1.1.1:1", "TYPE pubsub", "TYPE REPLICA"]
    {
        cx.int(&format!("CLIENT KILL {line}"), 0);
    }
}

fn kill_many(cx: &mut Cx) {
    if cx.proto == 3 {
        return;
    }
    let target = cx.fresh(&[]);
    let mut conn = target.server().conn();
    let mut victims: Vec<_> = (0..5).map(|_| target.server().conn()).collect();
    for victim in &mut victims {
        victim.cmd("PING");
    }
    let killed = conn.cmd("CLIENT KILL TYPE normal").int();
    cx.check(killed == 5, "CLIENT KILL TYPE normal", killed);
    cx.check(victims.iter_mut().all(|victim| victim.closed()), "all closed", ());
    let pong = conn.cmd("PING");
    cx.check(pong == super::simple("PONG"), "the killer lives", pong);
    let mut victim = target.server().conn();
    victim.cmd("PING");
    let line = format!("CLIENT KILL LADDR {} SKIPME yes", target.server().addr);
    let killed = conn.cmd(&line);
    cx.check(killed == Value::Int(1) && victim.closed(), &line, killed);
    let killed = conn.cmd("CLIENT KILL USER default SKIPME no");
    cx.check(killed == Value::Int(1) && conn.closed(), "CLIENT KILL USER", killed);
}

/// MAXAGE does not exist in 7.0.
fn kill_old(cx: &mut Cx) {
    let (mut conn, _, id) = victim(cx);
    let mut age = 0;
    wait_for("the client is a second old", || {
        let line = cx.get(&format!("CLIENT LIST ID {id}")).text();
        age = field(&line, "age").and_then(|age| age.parse().ok()).unwrap_or(0);
        age > 0
    });
    cx.int(&format!("CLIENT KILL ID {id} MAXAGE {}", age + 1000), 0);
    let pong = conn.cmd("PING");
    cx.check(pong == simple("PONG"), "a client that is too young", pong);
    cx.int(&format!("client kill maxage {age} id {id}"), 1);
    cx.check(conn.closed(), "CLIENT KILL MAXAGE", ());
    cx.errors(
        "ERR maxage is not an integer or out of range",
        &["CLIENT KILL MAXAGE abc", "CLIENT KILL MAXAGE 9999999999999999999"],
    );
    cx.errors(
        "ERR maxage should be greater than 0",
        &["CLIENT KILL MAXAGE 0", "CLIENT KILL MAXAGE -1"],
    );
}

fn kill_errors(cx: &mut Cx) {
    cx.arity("client|kill", &["CLIENT KILL"]);
    cx.errors(
        "ERR client-id should be greater than 0",
        &["CLIENT KILL ID abc", "CLIENT KILL ID 0", "CLIENT KILL ID -1"],
    );
    cx.error("CLIENT KILL TYPE nosuch", "ERR Unknown client type 'nosuch'");
    cx.error("CLIENT KILL USER nosuch", "ERR No such user 'nosuch'");
    cx.errors("ERR No such client", &["CLIENT KILL 1.1.1.1:1", "CLIENT KILL ID", "CLIENT KILL x"]);
    cx.errors(
        SYNTAX,
        &[
            "CLIENT KILL SKIPME maybe",
            "CLIENT KILL FOO bar",
            "CLIENT KILL ID 1 ADDR",
            "CLIENT KILL ID 1 x y",
        ],
    );
}

fn no_evict(cx: &mut Cx) {
    cx.ok("CLIENT NO-EVICT on");
    let info = cx.get("CLIENT INFO").text();
    cx.check(field(&info, "flags").as_deref() == Some("e"), "flags", &info);
    cx.ok("client no-evict OFF");
    cx.error("CLIENT NO-EVICT maybe", SYNTAX);
    cx.arity("client|no-evict", &["CLIENT NO-EVICT", "CLIENT NO-EVICT on off"]);
}

fn reply(cx: &mut Cx) {
    cx.ok("CLIENT REPLY ON");
    let lines: Vec<String> = [
        "SET {p}a 1",
        "CLIENT REPLY SKIP",
        "INCR {p}a",
        "INCR {p}a",
        "CLIENT REPLY OFF",
        "INCR {p}a",
        "nosuch",
        "MGET {p}a {p}b",
        "CLIENT REPLY SKIP",
        "CLIENT REPLY ON",
        "GET {p}a",
        // A skipped error, a SKIP after a SKIP, and what MULTI queues.
        "CLIENT REPLY SKIP",
        "CLIENT REPLY maybe",
        "CLIENT REPLY SKIP",
        "CLIENT REPLY SKIP",
        "INCR {p}a",
        "CLIENT REPLY OFF",
        "MULTI",
        "INCR {p}a",
        "EXEC",
        "CLIENT REPLY ON",
        "GET {p}a",
    ]
    .map(|line| cx.key(line))
    .to_vec();
    for line in &lines {
        cx.conn.send(line);
    }
    let replies: Vec<Value> = (0..6).map(|_| cx.conn.read()).collect();
    let ok = || super::simple("OK");
    let want = [ok(), Value::Int(3), ok(), bulk("4"), ok(), bulk("6")];
    cx.check(replies == want, "CLIENT REPLY OFF and SKIP", replies);
    cx.expect("PING", super::simple("PONG"));
    cx.error("CLIENT REPLY maybe", SYNTAX);
    cx.arity("client|reply", &["CLIENT REPLY", "CLIENT REPLY ON x"]);
}

fn help(cx: &mut Cx) {
    let help = cx.get("CLIENT HELP");
    let first = help.items()[0].text();
    let want = "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:";
    cx.check(first == want, "CLIENT HELP", help);
    cx.arity("client|help", &["CLIENT HELP x"]);
}

/// Waits until this number of clients is blocked.
fn waits(cx: &mut Cx, count: usize) {
    let line = format!("blocked_clients:{count}\r\n");
    wait_for(&line, || cx.get("INFO clients").text().contains(&line));
}

/// After a pause, the requests of a client that has disconnected are not executed.
fn leave_during_a_pause(cx: &mut Cx) {
    cx.ok("CLIENT PAUSE 600000 WRITE");
    for _ in 0..3 {
        let mut conn = cx.connect();
        conn.send(&cx.key("INCR {t}n"));
        waits(cx, 1);
        conn.send(&cx.key("INCR {t}n"));
        drop(conn);
        waits(cx, 0);
    }
    let mut stays = cx.connect();
    stays.send(&cx.key("INCR {t}n"));
    waits(cx, 1);
    // This is sent while the first request waits.
    stays.send(&cx.key("INCR {t}n"));
    cx.ok("CLIENT UNPAUSE");
    let got = [stays.read(), stays.read()];
    cx.check(got == [Value::Int(1), Value::Int(2)], "INCR after the pause", got);
    cx.int("DEL {t}n", 1);
}

/// Requests wait until the pause ends, also if it is ended early.
fn pause(cx: &mut Cx) {
    cx.get("SET {t}a 1");
    cx.ok("CLIENT PAUSE 600000 WRITE");
    let mut others: Vec<_> = (0..4).map(|_| cx.connect()).collect();
    let writes = ["SET {t}a 2", "PFCOUNT {t}none", "PUBLISH {t}news x"];
    for (conn, line) in others.iter_mut().zip(writes) {
        conn.send(&cx.key(line));
    }
    waits(cx, 3);
    cx.bulk("GET {t}a", "1");
    let mut conn = cx.connect();
    let got = conn.args(&[b"EVAL", b"#!lua flags=no-writes\nreturn 1", b"0"]);
    cx.check(got == Value::Int(1), "a script that does not write", got);
    let list = cx.get("CLIENT LIST").text();
    cx.check(list.matches(" flags=b ").count() == 3, "CLIENT LIST", &list);
    // Invalid requests are refused immediately. A transaction only waits if it writes.
    cx.arity("set", &["SET {t}a"]);
    cx.ok("MULTI");
    cx.expect("GET {t}a", simple("QUEUED"));
    cx.expect("EXEC", array([bulk("1")]));
    cx.ok("CLIENT UNPAUSE");
    for (conn, want) in others.iter_mut().zip([simple("OK"), Value::Int(0), Value::Int(0)]) {
        let got = conn.read();
        cx.check(got == want, "CLIENT UNPAUSE", got);
    }
    waits(cx, 0);
    cx.ok("MULTI");
    cx.expect("SET {t}a 3", simple("QUEUED"));
    let began = Instant::now();
    others[0].cmd("CLIENT PAUSE 300 WRITE");
    cx.expect("EXEC", array([simple("OK")]));
    cx.check(began.elapsed() >= Duration::from_millis(200), "EXEC", began.elapsed());
    // All clients wait, including the one that has requested the pause.
    let began = Instant::now();
    cx.ok("CLIENT PAUSE 300");
    cx.expect("PING", simple("PONG"));
    cx.check(began.elapsed() >= Duration::from_millis(200), "PING", began.elapsed());
    // So does a request that arrives together with this one.
    let began = Instant::now();
    cx.conn.send_raw(b"CLIENT PAUSE 300\r\nPING\r\n");
    let got = [cx.conn.read(), cx.conn.read()];
    cx.check(got == [simple("OK"), simple("PONG")], "a pipeline with CLIENT PAUSE", got);
    cx.check(began.elapsed() >= Duration::from_millis(200), "a pipeline", began.elapsed());
    cx.ok("CLIENT PAUSE 0 ALL");
    cx.error("CLIENT PAUSE 1 maybe", "ERR CLIENT PAUSE mode must be WRITE or ALL");
    cx.error("CLIENT PAUSE x", "ERR timeout is not an integer or out of range");
    cx.error("CLIENT PAUSE -1", "ERR timeout is negative");
    cx.error("CLIENT PAUSE 9223372036854775807", "ERR timeout is out of range");
}

/// Subscribers have their own client type.
fn types(cx: &mut Cx) {
    let mut subscriber = cx.connect();
    let id = subscriber.cmd("CLIENT ID").int();
    subscriber.cmd(&cx.key("SUBSCRIBE {t}news"));
    let id = format!("id={id} ");
    let shows = |cx: &mut Cx, line: &str| cx.get(line).text().contains(&id);
    let shown =
        ["NORMAL", "PUBSUB", "REPLICA"].map(|name| shows(cx, &format!("CLIENT LIST TYPE {name}")));
    cx.check(shown == [false, true, false], "CLIENT LIST TYPE", shown);
    cx.int("CLIENT KILL TYPE PUBSUB", 1);
    cx.check(subscriber.closed(), "CLIENT KILL TYPE PUBSUB", ());
}

/// Reads of this client do not affect when keys were last used.
/// CLIENT NO-TOUCH does not exist in 7.0.
fn no_touch(cx: &mut Cx) {
    cx.get("MSET {t}a 1 {t}b 1");
    cx.ok("CLIENT NO-TOUCH ON");
    let line = cx.get("CLIENT INFO").text();
    cx.check(line.contains(" flags=T "), "CLIENT NO-TOUCH", line);
    std::thread::sleep(Duration::from_millis(4100));
    for line in ["GET {t}a", "STRLEN {t}a", "MGET {t}a {t}b"] {
        cx.get(line);
    }
    cx.within("OBJECT IDLETIME {t}a", 4..=100);
    cx.int("TOUCH {t}a", 1);
    cx.within("OBJECT IDLETIME {t}a", 0..=3);
    cx.within("OBJECT IDLETIME {t}b", 4..=100);
    cx.ok("CLIENT NO-TOUCH OFF");
    cx.get("GET {t}b");
    cx.within("OBJECT IDLETIME {t}b", 0..=3);
    cx.error("CLIENT NO-TOUCH maybe", SYNTAX);
    cx.ok("WATCH {t}a {t}b {t}a");
    let line = cx.get("CLIENT INFO").text();
    cx.check(line.contains(" watch=2 "), "WATCH", line);
    if cx.role == Role::Node {
        cx.ok("SET {t}a 1");
        let line = cx.get("CLIENT INFO").text();
        cx.check(line.contains(" flags=d "), "a watched key has changed", line);
    }
    cx.ok("UNWATCH");
}
