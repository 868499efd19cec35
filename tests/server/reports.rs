//! MONITOR, SLOWLOG and INFO are those of one Redis, although several members do the work.

use super::{Site, store};
use crate::util::{Conn, Server, Value, ok, wait_for};
use std::collections::BTreeMap;

const INCR: &str = "EVAL \"return redis.call('incr',KEYS[1])\" 1";

fn fields(reply: &Value) -> BTreeMap<String, String> {
    let text = reply.text();
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn number(conn: &mut Conn, name: &str) -> f64 {
    fields(&conn.cmd("INFO"))[name].parse().unwrap()
}

fn calls(conn: &mut Conn, command: &str) -> u64 {
    let line = fields(&conn.cmd("INFO commandstats")).remove(&format!("cmdstat_{command}"));
    line.map_or(0, |line| line.split(['=', ',']).nth(1).unwrap().parse().unwrap())
}

/// Names a client after its address, so that an entry of the slow log shows whether the two belong together.
fn named(server: &Server) -> Conn {
    let mut conn = server.conn();
    let info = conn.cmd("CLIENT INFO").text();
    let addr = info.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    assert_eq!(conn.cmd(&format!("CLIENT SETNAME {addr}")), ok());
    conn
}

/// Returns the entries of the slow log, the oldest first.
fn slow_log(conn: &mut Conn) -> Vec<Vec<Value>> {
    conn.cmd("SLOWLOG GET -1").items().iter().rev().map(|entry| entry.items().to_vec()).collect()
}

#[test]
fn the_slow_log_has_each_command_of_a_client_once() {
    let server = Server::lone(&["--slowlog-log-slower-than", "0"]);
    let mut conn = named(&server);
    let script = format!("{INCR} a");
    let lines = ["SELECT 3", "SET a 1", "KEYS *", "MGET a b", &script, "SCAN 0", "INFO"];
    for line in lines.into_iter().chain(["WATCH a", "MULTI", "GET a", "PING", "EXEC"]) {
        conn.cmd(line);
    }
    let log = slow_log(&mut conn);
    let commands: Vec<_> = log.iter().map(|entry| entry[3].items()[0].text()).collect();
    let want = "CLIENT CLIENT SELECT SET KEYS MGET incr EVAL SCAN INFO WATCH MULTI GET PING";
    assert_eq!(commands.join(" "), want);
    for (id, entry) in (0..).zip(&log).skip(1) {
        assert!(entry[0].int() == id && entry[4] == entry[5], "{entry:?}");
    }
    for line in ["CONFIG SET requirepass secret", "ACL SETUSER app >secret"] {
        assert_eq!(conn.cmd(line), ok());
        let latest = slow_log(&mut conn).pop().unwrap();
        let words: Vec<_> = latest[3].items().iter().map(Value::text).collect();
        assert!(line.starts_with(&words[0]) && !words.concat().contains("secret"), "{words:?}");
    }
}

#[test]
fn the_slow_log_tells_apart_clients_that_share_a_link() {
    let server = Server::lone(&["--slowlog-log-slower-than", "0", "--workers", "1"]);
    let mut clients = [(); 4].map(|()| named(&server));
    let names = clients.each_mut().map(|conn| conn.cmd("CLIENT GETNAME").text());
    for (conn, name) in clients.iter_mut().zip(names) {
        conn.send_all(&vec![format!("MGET {name} other"); 20]);
    }
    for conn in &mut clients {
        (0..20).for_each(|_| drop(conn.read()));
    }
    let log = slow_log(&mut clients[0]);
    let right = log.iter().filter(|entry| entry[3].items().get(1) == Some(&entry[4]));
    assert_eq!(right.count(), 80, "{log:?}");
}

#[test]
fn calls_of_scripts_are_shown_and_counted() {
    let server = Server::lone(&[]);
    let (mut conn, mut monitor) = (server.conn(), server.conn());
    assert_eq!(monitor.cmd("MONITOR"), ok());
    conn.send_all(&[format!("{INCR} a"), format!("{INCR} b"), "INCR a".to_owned()]);
    assert_eq!([(); 3].map(|()| conn.read().int()), [1, 1, 2]);
    let (first, second) = (r#"[0 lua] "incr" "a""#, r#"[0 lua] "incr" "b""#);
    for want in ["EVAL", first, "EVAL", second, "INCR"] {
        let line = monitor.read().text();
        assert!(line.contains(want), "{line} lacks {want}");
    }
    assert_eq!(number(&mut conn, "total_commands_processed"), 6.0);
    assert_eq!([calls(&mut conn, "eval"), calls(&mut conn, "incr")], [2, 3]);
    assert_eq!(conn.cmd("CONFIG RESETSTAT"), ok());
    assert_eq!(calls(&mut conn, "incr"), 0);
}

#[test]
fn info_has_the_fields_of_redis_also_within_a_script() {
    let site = Site::new();
    let server = site.alone("--dir data --appendonly yes --appendfsync always");
    let (mut conn, mut blocked) = (server.conn(), server.conn());
    store(&mut conn, 100);
    blocked.send("BLPOP queue 0");
    wait_for("the key is awaited", || number(&mut conn, "total_blocking_keys") == 1.0);
    wait_for("the log has the keys", || number(&mut conn, "aof_current_size") > 500.0);
    wait_for("all is written", || number(&mut conn, "aof_buffer_length") == 0.0);
    for name in ["aof_base_size", "total_reads_processed", "total_writes_processed"] {
        assert!(number(&mut conn, name) > 0.0, "{name}");
    }
    assert!(number(&mut conn, "mem_fragmentation_ratio") < 100.0);

    let [outside, inside] =
        ["INFO", "EVAL \"return redis.call('info')\" 0"].map(|line| fields(&conn.cmd(line)));
    let redis = Server::redis(&["--appendonly", "yes"]);
    for name in fields(&redis.conn().cmd("INFO")).keys() {
        assert!(outside.contains_key(name) && inside.contains_key(name), "{name}");
    }
    let same = "cluster_enabled redis_mode tcp_port run_id connected_clients maxmemory db0";
    for name in same.split(' ') {
        assert_eq!(inside[name], outside[name], "{name}");
    }
}

#[test]
fn three_servers_together_report_everything_once() {
    let site = Site::new();
    let servers = site.three("--appendonly yes --slowlog-log-slower-than 0");
    let mut conn = named(&servers[0]);
    assert_eq!(conn.cmd("SLOWLOG RESET"), ok());
    for key in 0..30 {
        assert_eq!(conn.cmd(&format!("{INCR} key:{key}")).int(), 1);
    }
    let log = slow_log(&mut conn);
    let commands: Vec<_> = log.iter().map(|entry| entry[3].items()[0].text()).collect();
    let commands: Vec<_> = commands.iter().filter(|name| *name != "SLOWLOG").collect();
    assert_eq!(commands.len(), 60, "{commands:?}");

    // A script with keys on several machines runs at the coordinator.
    let keys: String = (0..30).map(|key| format!(" key:{key}")).collect();
    conn.cmd(&format!("EVAL \"return redis.call('incr',KEYS[1])\" 30{keys}"));
    assert_eq!(servers.iter().map(|it| calls(&mut it.conn(), "incr")).sum::<u64>(), 31);

    let before = number(&mut conn, "aof_current_size");
    store(&mut conn, 1000);
    wait_for("the logs grow", || number(&mut conn, "aof_current_size") > before + 1000.0);
    assert!(number(&mut conn, "aof_base_size") > 0.0);
}

#[test]
fn three_servers_report_the_work_of_each_coordinator() {
    let site = Site::new();
    let servers = site.three("");
    let (mut worker, mut watcher) = (named(&servers[1]), servers[0].conn());
    let keys: String = (0..30).map(|key| format!(" key:{key}")).collect();
    let logged = |watcher: &mut Conn, command: &str| {
        let log = slow_log(watcher).into_iter();
        Vec::from_iter(log.filter(|entry| entry[3].items()[0].text() == command))
    };
    assert_eq!(watcher.cmd("CONFIG SET latency-monitor-threshold 100"), ok());
    let spin = "local function now() local t = redis.call('time') return t[1] + t[2] / 1e6 end \
        local began = now() while now() < began + 0.2 do end";
    let script = format!("EVAL \"{spin}\" 30{keys}");
    for line in [&script, "MULTI", &script, "EXEC"] {
        worker.cmd(line);
    }
    let (entries, name) = (logged(&mut watcher, "EVAL"), worker.cmd("CLIENT GETNAME"));
    assert_eq!(entries.len(), 2, "{entries:?}");
    assert!(entries.iter().all(|it| it[2].int() >= 190_000 && it[4] == name), "{entries:?}");
    let history = watcher.cmd("LATENCY HISTORY command");
    assert!(history.items().iter().any(|sample| sample.items()[1].int() >= 190), "{history:?}");

    assert_eq!(watcher.cmd("CONFIG SET slowlog-log-slower-than 0"), ok());
    worker.cmd(&format!("SUNIONSTORE{keys}"));
    worker.cmd("ECHO here");
    assert_eq!(["SUNIONSTORE", "ECHO"].map(|it| logged(&mut watcher, it).len()), [1, 1]);
    assert_eq!(servers[2].conn().cmd("SLOWLOG RESET"), ok());
    assert!(logged(&mut watcher, "ECHO").is_empty());

    servers.iter().for_each(|server| drop(server.conn().cmd("ECHO there")));
    let histogram = |conn: &mut Conn| conn.cmd("LATENCY HISTOGRAM echo").field("echo");
    for mut conn in [servers[0].conn(), servers[2].conn3()] {
        let echo = histogram(&mut conn).unwrap();
        assert_eq!(echo.field("calls").unwrap().int(), 4);
        assert_eq!(echo.field("histogram_usec").unwrap().pairs().last().unwrap().1.int(), 4);
    }
    assert_eq!(worker.cmd("CLIENT SETNAME redis_exporter"), ok());
    assert_eq!(histogram(&mut worker).unwrap().field("calls").unwrap().int(), 2);
    assert_eq!(watcher.cmd("CONFIG RESETSTAT"), ok());
    assert_eq!(watcher.cmd("LATENCY HISTOGRAM").pairs().len(), 1);
    assert_eq!(calls(&mut worker, "echo"), 0);
}

#[test]
fn refusals_within_scripts_and_transactions_are_reported_as_in_redis() {
    let server = Server::lone(&["--maxmemory-policy", "noeviction"]);
    let mut conn = server.conn();
    let lines = ["SET text x", "ACL SETUSER default resetpass nopass -decr"];
    assert_eq!(lines.map(|line| conn.cmd(line)), [ok(), ok()]);
    conn.cmd("EVAL \"redis.pcall('lpop',KEYS[1]) redis.pcall('decr',KEYS[1])\" 1 text");
    assert_eq!(fields(&conn.cmd("INFO errorstats"))["errorstat_WRONGTYPE"], "count=1");
    assert_eq!(conn.cmd("ACL LOG").items()[0].field("context").unwrap().text(), "lua");

    assert_eq!(["CONFIG SET maxmemory 1", "MULTI"].map(|line| conn.cmd(line)), [ok(), ok()]);
    assert!(conn.cmd("SET a 1").text().starts_with("OOM"));
    assert!(conn.cmd("EXEC").text().starts_with("EXECABORT"));
}
