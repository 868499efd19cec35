//! The CLIENT commands and MONITOR treat the clients of all servers as those of one Redis.

use super::Site;
use crate::util::{Conn, Server, Value, ok, wait_for};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a request must stay unanswered to count as paused.
const QUIET: Duration = Duration::from_millis(300);

/// Starts three servers that know each other.
fn start(site: &Site) -> [Server; 3] {
    let servers = site.three("");
    let mut conns = servers.each_ref().map(Server::conn);
    for conn in &mut conns {
        wait_for("all are listed", || listed(conn, "").len() == 3);
    }
    servers
}

fn field(line: &str, name: &str) -> String {
    let found = line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    found.unwrap_or_else(|| panic!("no {name} in {line}")).to_owned()
}

fn own(conn: &mut Conn, name: &str) -> String {
    field(&conn.cmd("CLIENT INFO").text(), name)
}

/// Returns the ids in a CLIENT LIST.
fn listed(conn: &mut Conn, filter: &str) -> BTreeSet<String> {
    conn.cmd(&format!("CLIENT LIST {filter}")).text().lines().map(|it| field(it, "id")).collect()
}

fn info(conn: &mut Conn, name: &str) -> usize {
    let text = conn.cmd("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

#[test]
fn ids_are_unique_and_all_clients_are_listed() {
    let site = Site::new();
    let servers = start(&site);
    let mut monitor = servers[0].conn();
    let mut ids = BTreeSet::from([own(&mut monitor, "id")]);
    assert_eq!(monitor.cmd("MONITOR"), ok());
    let mut conns = Vec::from_iter((0..42).map(|it| servers[it % 3].conn()));
    let numbers = Vec::from_iter(conns.iter_mut().map(|conn| conn.cmd("CLIENT ID").int()));
    assert!(numbers.iter().all(|id| (1..10_i64.pow(14)).contains(id)), "{numbers:?}");
    assert!(numbers.iter().zip(&numbers[3..]).all(|(id, next)| id < next), "{numbers:?}");
    ids.extend(numbers.iter().map(i64::to_string));
    assert_eq!(ids.len(), 43);

    // The monitor's connections to the other servers are no clients.
    conns[1].cmd("HELLO 3");
    for conn in &mut conns[..3] {
        wait_for("just the clients are listed", || listed(conn, "") == ids);
        assert!(!conn.cmd("CLIENT LIST").text().contains("coordinator"));
    }
    assert!(matches!(conns[1].cmd("CLIENT LIST"), Value::Verbatim(..)));
    assert_eq!(conns[..3].iter_mut().map(|it| info(it, "connected_clients")).sum::<usize>(), 43);

    let of = |range: std::ops::Range<usize>| numbers[range].iter().map(i64::to_string).collect();
    let filter = format!("ID {} {} {} 1", numbers[3], numbers[4], numbers[5]);
    assert_eq!(listed(&mut conns[0], &filter), of(3..6));
    conns[5].cmd("SUBSCRIBE news");
    assert_eq!(listed(&mut conns[0], "TYPE pubsub"), of(5..6));
    assert_eq!(conns[0].cmd("CLIENT LIST TYPE x").text(), "ERR Unknown client type 'x'");
}

#[test]
fn clients_of_other_servers_are_killed_and_unblocked() {
    let site = Site::new();
    let servers = start(&site);
    let mut admin = servers[0].conn();
    for (form, name, reply) in [
        ("ID", "id", Value::Int(1)),
        ("CLUSTER ID", "id", Value::Int(1)),
        ("ADDR", "addr", Value::Int(1)),
        ("", "addr", ok()),
    ] {
        let mut victim = servers[1].conn();
        let line = format!("CLIENT KILL {form} {}", own(&mut victim, name));
        assert_eq!(admin.cmd(&line), reply, "{line}");
        assert!(victim.closed(), "{line}");
        let nobody = Value::Error("ERR No such client".into());
        assert_eq!(admin.cmd(&line), if reply == ok() { nobody } else { Value::Int(0) });
    }

    assert_eq!(admin.cmd("ACL SETUSER app on >secret +@all ~*"), ok());
    let mut users = servers.each_ref().map(Server::conn);
    users.iter_mut().for_each(|conn| wait_for("a login", || conn.cmd("AUTH app secret") == ok()));
    assert_eq!(listed(&mut admin, "USER app").len(), 3);
    assert_eq!(admin.cmd("CLIENT KILL USER app").int(), 3);
    assert!(users.iter_mut().all(Conn::closed));

    let mut blocked = servers[2].conn();
    let id = own(&mut blocked, "id");
    blocked.send("BLPOP queue 0");
    wait_for("it is unblocked", || admin.cmd(&format!("CLIENT UNBLOCK {id} ERROR")).int() == 1);
    assert!(blocked.read().text().starts_with("UNBLOCKED"));
    assert_eq!(admin.cmd(&format!("CLIENT UNBLOCK {id}")).int(), 0);

    // An EXEC that fails closes nobody.
    assert_eq!(admin.cmd("WATCH key"), ok());
    assert_eq!(blocked.cmd("SET key 1"), ok());
    let mut exec = || {
        admin.send_all(&["MULTI", "INCR key", "CLIENT KILL TYPE normal", "INCR other", "EXEC"]);
        (0..5).map(|_| admin.read()).last().unwrap()
    };
    assert_eq!(exec(), Value::NullArray);
    assert_eq!(blocked.cmd("PING").text(), "PONG");
    assert_eq!(exec(), Value::Array([2, 1, 1].map(Value::Int).into()));
    assert!(blocked.closed());

    let mut last = servers[1].conn();
    last.cmd("PING");
    assert_eq!(admin.cmd("CLIENT KILL TYPE normal SKIPME no").int(), 2);
    assert!(admin.closed() && last.closed());
}

#[test]
fn a_pause_holds_the_clients_of_all_servers() {
    let site = Site::new();
    let servers = start(&site);
    let (mut admin, mut conns) = (servers[0].conn(), servers.each_ref().map(Server::conn));
    for key in 0..30 {
        assert_eq!(admin.cmd(&format!("SET brief:{key} 1 PX 1000")), ok());
    }
    admin.send_all(&["MULTI", "CLIENT PAUSE 600000 WRITE", "EXEC"]);
    assert_eq!([(); 3].map(|()| admin.read())[2], Value::Array(vec![ok()]));
    let expired = info(&mut admin, "expired_keys");
    for conn in &mut conns {
        assert_eq!(conn.cmd("GET key"), Value::Null);
        conn.send("INCR key");
        assert_eq!(conn.try_read(2 * QUIET), None);
    }
    assert_eq!(info(&mut admin, "expired_keys"), expired);
    assert_eq!(servers[1].conn().cmd("CLIENT UNPAUSE"), ok());
    assert_eq!(conns.iter_mut().map(|conn| conn.read().int()).sum::<i64>(), 6);
    wait_for("keys expire again", || admin.cmd("DBSIZE").int() == 1);

    // A pause of all requests holds neither its own reply nor the requests between the servers.
    admin.send_all(&["CLIENT PAUSE 3000", "PING"]);
    assert_eq!(admin.read(), ok());
    for conn in &mut conns {
        conn.send("GET key");
        assert_eq!(conn.try_read(QUIET), None);
    }
    assert!(conns.iter_mut().all(|conn| conn.read().text() == "3"));
    assert_eq!(admin.read().text(), "PONG");
    site.wait_even(&[1, 2, 3]);
}

#[test]
fn invalidations_are_redirected_to_another_server() {
    let site = Site::new();
    let servers = start(&site);
    let [mut reader, mut target, mut writer] = servers.each_ref().map(Server::conn);
    let id = target.cmd("CLIENT ID").int();
    target.cmd("SUBSCRIBE __redis__:invalidate");
    reader.cmd("HELLO 3");
    let unknown = "ERR The client ID you want redirect to does not exist";
    assert_eq!(reader.cmd("CLIENT TRACKING ON REDIRECT 1").text(), unknown);
    let track = format!("CLIENT TRACKING ON REDIRECT {id}");
    assert_eq!(reader.cmd(&track), ok());
    assert_eq!(reader.cmd("CLIENT GETREDIR").int(), id);
    let message = |keys| Value::Array(vec![bulk("message"), bulk("__redis__:invalidate"), keys]);
    for key in (0..30).map(|it| format!("key:{it}")) {
        assert_eq!(reader.cmd(&format!("GET {key}")), Value::Null);
        assert_eq!(writer.cmd(&format!("SET {key} 1")), ok());
        assert_eq!(target.read(), message(Value::Array(vec![bulk(&key)])));
    }

    // A second client shares the connection to the target's server.
    let mut second = servers[0].conn();
    second.send_all(&["MULTI", &format!("{track} BCAST PREFIX redirect"), "EXEC"]);
    assert_eq!([(); 3].map(|()| second.read())[2], Value::Array(vec![ok()]));
    wait_for("the prefix is tracked", || {
        assert_eq!(writer.cmd("SET redirected 1"), ok());
        let mut messages = std::iter::from_fn(|| target.try_read(QUIET));
        messages.any(|it| it == message(Value::Array(vec![bulk("redirected")])))
    });
    let mut there = servers[1].conn();
    wait_for("one connection is left", || info(&mut there, "cluster_connections") == 1);

    assert_eq!(writer.cmd(&format!("CLIENT KILL ID {id}")).int(), 1);
    // A link of the second client that comes up late invalidates all keys, so the reader may get further notices.
    let notice = Value::Push(vec![bulk("tracking-redir-broken"), Value::Int(id)]);
    let reply = |conn: &mut Conn, line: &str| {
        conn.send(line);
        std::iter::repeat_with(|| conn.read()).find(|it| *it != notice).unwrap()
    };
    assert_eq!(reply(&mut reader, "GET key:0"), bulk("1"));
    assert_eq!(writer.cmd("DEL key:0").int(), 1);
    assert_eq!(reader.read(), notice);
    assert!(field(&reply(&mut reader, "CLIENT INFO").text(), "flags").contains('R'));
    assert_eq!(reply(&mut reader, &track).text(), unknown);

    // The connection ends with the last client that needs it.
    let id = there.cmd("CLIENT ID").int();
    assert_eq!(reply(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}")), ok());
    wait_for("the new connection is the only one", || info(&mut there, "cluster_connections") == 1);
    drop(reader);
    wait_for("no connection is left", || info(&mut there, "cluster_connections") == 0);
}

#[test]
fn a_monitor_shows_each_command_of_all_servers_once() {
    let site = Site::new();
    let servers = start(&site);
    let (mut monitor, mut conns) = (servers[0].conn(), servers.each_ref().map(Server::conn));
    assert_eq!(monitor.cmd("MONITOR"), ok());
    for number in 0..30 {
        let conn = &mut conns[number % 3];
        assert_eq!(conn.cmd(&format!("SET key:{number} 1")), ok());
        conn.cmd(&format!("EVAL \"return redis.call('incr',KEYS[1])\" 1 key:{number}"));
    }
    // A script with keys on several servers runs at the coordinator. SCRIPT KILL is passed on to the other servers.
    let keys: String = (0..30).map(|key| format!(" key:{key}")).collect();
    conns[1].cmd(&format!("EVAL \"return redis.call('decr',KEYS[1])\" 30{keys}"));
    conns[2].cmd("SCRIPT KILL");
    let mut lines = Vec::from_iter((0..93).map(|_| monitor.read().text()));
    lines.extend(std::iter::from_fn(|| monitor.try_read(QUIET)).map(|line| line.text()));
    let count = |word: &str| lines.iter().filter(|line| line.contains(word)).count();
    let words = ["\"SET\"", "\"EVAL\"", "lua] \"incr\"", "lua] \"decr\"", "\"KILL\"", ""];
    assert_eq!(words.map(count), [30, 31, 30, 1, 1, 93], "{lines:#?}");
}

#[test]
fn a_silent_or_dead_server_fails_no_command_for_long() {
    let site = Site::new();
    let mut servers = start(&site);
    let silent = site.leader() % 3;
    let (here, third) = ((silent + 1) % 3, (silent + 2) % 3);
    let [mut admin, mut reader, mut target] = [here, here, silent].map(|it| servers[it].conn());
    let id = target.cmd("CLIENT ID").int();
    reader.cmd("HELLO 3");
    target.cmd("HELLO 3");
    assert_eq!(reader.cmd(&format!("CLIENT TRACKING ON REDIRECT {id} BCAST")), ok());

    servers[silent].freeze();
    assert_eq!(listed(&mut admin, "").len(), 2);
    wait_for("the others are reached", || admin.cmd("CLIENT UNPAUSE") == ok());
    wait_for("a write", || admin.cmd("SET key 1") == ok());
    assert_eq!(reader.read(), Value::Push(vec![bulk("tracking-redir-broken"), Value::Int(id)]));
    // The target has missed invalidations.
    servers[silent].thaw();
    while target.read() != Value::Push(vec![bulk("invalidate"), Value::Null]) {}

    // Without a majority, no server is ever known to be down.
    servers[silent].kill();
    servers[third].kill();
    wait_for("the last server answers alone", || {
        let mut conn = servers[here].conn();
        conn.send("CLIENT KILL ID 1");
        let reply = conn.try_read(10 * QUIET);
        reply.is_some_and(|it| !format!("{it:?}").contains("cannot be asked"))
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn servers_in_protected_mode_reach_each_other() {
    // The thread ends on one of the machines.
    let test = std::thread::spawn(|| {
        let site = Site::with_network();
        let flags = "--bind 127.0.0.1";
        let _servers = [1, 2, 3].map(|it| site.machine(it, flags));
        let mut conns = [1, 2, 3].map(|number| {
            site.visit(number);
            let addr = format!("127.0.0.1:{}", super::PORT);
            wait_for("it listens", || Conn::try_tcp(&addr).is_some());
            Conn::tcp(&addr)
        });
        let count = |conn: &mut Conn| conn.cmd("CLIENT LIST").text().lines().count();
        wait_for("all are listed", || count(&mut conns[0]) == 3);
        let mut stranger = Conn::tcp(&site.addr(1));
        assert!(stranger.cmd("PING").text().starts_with("DENIED") && stranger.closed());
    });
    test.join().unwrap();
}
