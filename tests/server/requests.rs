//! The way of a request through a server: no link to its own node, and no wait for the writes of other keys.

use super::*;
use std::time::Instant;

/// Three servers that have started together own one of these keys each.
const TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];

fn counter(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO everything").text();
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
        .expect(name)
}

/// Repeats some work, and checks that the sockets of a node have carried nothing but heartbeats meanwhile.
#[track_caller]
fn assert_no_messages(node: &mut Conn, what: &str, mut work: impl FnMut()) {
    const ROUNDS: u64 = 100;
    let (before, start) = (counter(node, "total_writes_processed"), Instant::now());
    (0..ROUNDS).for_each(|_| work());
    let messages = counter(node, "total_writes_processed") - before;
    // Work that takes a link costs a message in each round. The messages of other coordinators come in bursts.
    let allowed = ROUNDS / 2 + start.elapsed().as_millis() as u64 / 25;
    assert!(messages <= allowed, "{what}: {messages}");
}

/// Sends pipelines of each kind, whose keys and channels begin with a tag.
fn check_requests(server: &Server, node: &mut Conn, tag: &str, more: &[&str]) {
    let mut conn = server.conn();
    let digest = conn.cmd("SCRIPT LOAD \"return redis.call('incr',KEYS[1])\"").text();
    let library = b"#!lua name=l\nredis.register_function('f', function(k) return redis.call('incr',k[1]) end)";
    assert_eq!(conn.args(&[b"FUNCTION", b"LOAD", library]).text(), "l");
    let pipelines = [
        "SET @s 1;GET @s;EXISTS @s @t;DEL @s",
        "MSET @s 1 @t 2;MGET @s @t;RENAME @s @t",
        "HSET @h f 1;HGETALL @h;SADD @u 1;SUNIONSTORE @v @u @w",
        "RPUSH @l 1;LRANGE @l 0 -1;BLPOP @l 0;BLPOP @l 0.001",
        "WATCH @s;MULTI;INCR @s;INCR @t;EXEC",
        &format!("EVALSHA {digest} 1 @n;EVAL \"return 1\" 1 @n;FCALL f 1 @n"),
        "PUBLISH @channel text",
    ];
    for tracking in ["OFF", "ON NOLOOP"] {
        assert_eq!(conn.cmd(&format!("CLIENT TRACKING {tracking}")), ok());
        for pipeline in pipelines.iter().chain(more) {
            let lines: Vec<_> = pipeline.split(';').map(|line| line.replace('@', tag)).collect();
            assert_no_messages(node, pipeline, || {
                conn.send_all(&lines);
                lines
                    .iter()
                    .for_each(|line| assert!(!matches!(conn.read(), Value::Error(_)), "{line}"));
            });
        }
    }
}

#[test]
fn a_lone_server_sends_itself_no_message() {
    for flags in ["", "--dir data --appendonly yes --notify-keyspace-events KEA"] {
        let site = Site::new();
        let (server, mut node) = (site.alone(flags), site.node(1, 0));
        check_requests(
            &server,
            &mut node,
            "",
            &["DBSIZE;SCAN 0;KEYS *;SORT l BY w*", "SELECT 1;FLUSHDB;SELECT 0"],
        );
        if !flags.is_empty() {
            // A notification shows a change, so it takes the connection that holds it until the log has that.
            continue;
        }

        let [mut writer, mut subscriber, mut cache] = [(); 3].map(|()| server.conn());
        assert_eq!(writer.cmd("CONFIG SET notify-keyspace-events KA"), ok());
        subscriber.cmd("SUBSCRIBE __keyspace@0__:k");
        cache.cmd("HELLO 3");
        assert_eq!(cache.cmd("CLIENT TRACKING ON BCAST"), ok());
        assert_no_messages(&mut node, "notifications", || {
            assert_eq!(writer.cmd("SET k 1"), ok());
            assert_eq!(subscriber.read().items()[2].text(), "set");
            assert_eq!(cache.read().items()[0].text(), "invalidate");
        });
    }
}

/// Returns the machine whose standby is on the first one.
fn protected_by_first(site: &Site) -> usize {
    let host = format!("ip={},", site.host(1));
    (2..=3)
        .find(|&number| site.node(number, 0).cmd("INFO replication").text().contains(&host))
        .unwrap()
}

/// Returns the tag of keys that a node owns.
fn tag_of(node: &mut Conn) -> &'static str {
    TAGS.into_iter().find(|tag| node.cmd(&format!("EXISTS {tag}")) == Value::Int(0)).unwrap()
}

#[test]
fn three_servers_execute_requests_for_their_own_keys_themselves() {
    let site = Site::new();
    // The slow script below takes longer than this timeout.
    let mut servers = site.three("--appendonly yes --standby-timeout 1000");
    let mut node = site.node(1, 0);
    let (tag, mut conn) = (tag_of(&mut node), servers[0].conn());
    check_requests(&servers[0], &mut node, tag, &[]);

    // A slow script holds up the workers of its machine, but not the standby there.
    let epoch = |node: &mut Conn| {
        node.cmd("CLUSTER INFO")
            .text()
            .lines()
            .find(|it| it.contains("current_epoch"))
            .unwrap()
            .to_owned()
    };
    let protected = protected_by_first(&site);
    let (before, other) = (epoch(&mut node), tag_of(&mut site.node(protected, 0)));
    let seconds = "redis.call('time')[1]";
    conn.send(&format!("EVAL \"local t={seconds}+3 while {seconds}+0<t do end return 1\" 1 {tag}"));
    let mut writer = servers[protected - 1].conn();
    while conn.try_read(Duration::from_millis(10)).is_none() {
        assert_eq!(writer.cmd(&format!("SET {other}k 1")), ok());
    }
    assert_eq!(epoch(&mut node), before);

    // A blocked client follows its key to another machine.
    let mut writer = servers[1].conn();
    conn.send(&format!("BLPOP {tag}queue 0"));
    wait_for("it waits", || counter(&mut servers[0].conn(), "blocked_clients") == 1);
    let refusal = site.run(&format!("cluster failover @1 {}", site.addr(2))).err;
    let node = format!("name its node, {}:{}", site.host(1), PORT + 11_000);
    assert!(refusal.contains(&node), "{refusal}");
    let demotions = || servers[0].stderr().matches("this node is a standby").count();
    let before = demotions();
    let standby = writer.cmd(&format!("LARDER FAILOVER {}:{}", site.host(1), PORT + 11_000));
    assert!(!matches!(standby, Value::Error(_)), "{standby:?}");
    // The servers soon switch back, so that the status may never show the standby as the owner.
    wait_for("the switchover", || demotions() > before);
    assert_eq!(writer.cmd(&format!("RPUSH {tag}queue job")).int(), 1);
    assert_eq!(conn.read().items()[1].text(), "job");
    assert!(servers[0].terminate().success());
}

/// Sends a write for each tag while syncs hang. Reads of its key must wait, and with `spares_others` no other read.
fn check_reads(site: &Site, server: &Server, tags: &[&str], write: &str, spares_others: bool) {
    let mut conn = server.conn();
    let send = |line: String| {
        let mut conn = server.conn();
        conn.send(&line);
        assert_eq!(conn.try_read(Duration::from_millis(150)), None, "{line} after {write}");
        conn
    };
    // All reads wait for the sync that sets the watermark of a new log. That sync is among those of the first writes.
    for tag in tags.repeat(3) {
        assert_eq!(conn.cmd(&format!("MSET {tag}changed 1 {tag}other 1")), ok());
    }
    // The reads of a busy machine must not overtake the writes.
    let writes = |conn: &mut Conn| counter(conn, "rdb_changes_since_last_save");
    let before = writes(&mut conn);
    fs::write(site.path("slow"), "hang").unwrap();
    let mut waiting: Vec<_> = tags.iter().map(|tag| send(write.replace('@', tag))).collect();
    if tags.len() == 1 {
        wait_for("the write", || writes(&mut conn) > before);
    }
    for tag in tags.iter().filter(|_| spares_others) {
        conn.send_all(&[format!("GET {tag}other"), format!("EXISTS {tag}other {tag}other")]);
        assert_eq!(
            conn.try_read(Duration::from_secs(5)).expect("it waits for another key").text(),
            "1"
        );
        assert_eq!(conn.read().int(), 2);
    }
    for read in ["GET @changed", "MGET @other @changed"] {
        waiting.extend(tags.iter().map(|tag| send(read.replace('@', tag))));
    }
    fs::remove_file(site.path("slow")).unwrap();
    waiting.iter_mut().for_each(|conn| assert!(!matches!(conn.read(), Value::Error(_))));
}

#[test]
fn a_read_waits_only_for_the_sync_of_its_own_keys() {
    let mut site = Site::new();
    site.program = crate::cluster::disks::slow_program(&site.path(""));
    let server = site.alone("--dir data --appendonly yes --appendfsync always");
    for write in ["INCR changed", "DEL changed", "PEXPIRE changed 1", "RENAME changed new"] {
        check_reads(&site, &server, &[""], write, true);
    }
    check_reads(&site, &server, &[""], "FLUSHALL", false);
}

#[test]
fn three_servers_let_reads_pass_the_writes_of_other_keys() {
    let (mut site, flags) = (Site::new(), "--appendonly yes --appendfsync always");
    let others = [2, 3].map(|number| site.machine(number, flags));
    site.program = crate::cluster::disks::slow_program(&site.path(""));
    let first = site.machine(1, flags).ready();
    let others = others.map(Starting::ready);
    site.wait_even(&[1, 2, 3]);
    // The first owner waits for its log, and another for its standby, which is on the first machine.
    let tags = [1, protected_by_first(&site)].map(|number| tag_of(&mut site.node(number, 0)));
    for server in others.iter().chain([&first]) {
        check_reads(&site, server, &tags, "INCR @changed", true);
    }
}

/// Begins a script that runs some code, and never ends.
fn begin_endless(server: &Server, key: &str, code: &str) -> Conn {
    let mut conn = server.conn();
    assert_eq!(conn.cmd(&format!("SET {key} whole")), ok());
    conn.send(&format!("EVAL \"{code} while true do end\" 1 {key}"));
    wait_for("-BUSY", || server.conn().cmd(&format!("GET {key}")).text().starts_with("BUSY"));
    conn
}

#[test]
fn a_script_that_holds_up_a_stop_can_be_killed() {
    let site = Site::new();
    let mut server = site.alone("--dir data --busy-reply-threshold 50");
    let _script = begin_endless(&server, "k", "");
    server.signal("TERM");
    wait_for("the stop", || server.conn().cmd("PING").text().starts_with("LOADING"));
    assert_eq!(server.conn().cmd("SCRIPT KILL"), ok());
    assert!(server.wait_exit().success(), "{}", server.stderr());
    assert_eq!(site.alone("--dir data").conn().cmd("GET k").text(), "whole");
}

#[test]
fn three_servers_keep_no_part_of_a_script_that_a_shutdown_ends() {
    let site = Site::new();
    let mut servers = site.three("--busy-reply-threshold 50");
    let key = tag_of(&mut site.node(1, 0));
    let _script = begin_endless(&servers[0], key, "redis.call('set',KEYS[1],'half')");
    let mut operator = servers[0].conn();
    operator.send("SHUTDOWN NOSAVE");
    servers[0].wait_exit();
    let get = || servers[1].conn().cmd(&format!("GET {key}"));
    wait_for("the takeover", || !matches!(get(), Value::Error(_)));
    assert_eq!(get().text(), "whole");
}

/// Sends transactions that write before and after 1.1 GB of replies, to one key and then to a key of each server. The client
/// does not get such a reply, but all writes must be executed.
fn assert_huge_transactions_run_whole(server: &Server) {
    use std::io::Write;
    let mut conn = server.conn();
    assert_eq!(conn.cmd("SETRANGE {a}large 9999999 x").int(), 10_000_000);
    for (round, tags) in [&TAGS[..1], &TAGS[..]].into_iter().enumerate() {
        let writes = String::from_iter(tags.iter().map(|tag| format!("INCR {tag}{round}\r\n")));
        let script = format!("EVAL \"redis.call('incr', KEYS[1])\" 1 {{a}}{round}\r\n");
        let reads = "GET {a}large\r\n".repeat(110);
        let mut client = std::net::TcpStream::connect(&server.addr).unwrap();
        write!(client, "MULTI\r\n{writes}{reads}{writes}{script}EXEC\r\n").unwrap();
        wait_for("the transaction", || conn.cmd(&format!("EXISTS {{a}}{round}")).int() == 1);
        for tag in tags {
            let expected = if *tag == "{a}" { "3" } else { "2" };
            assert_eq!(conn.cmd(&format!("GET {tag}{round}")).text(), expected, "{tag}{round}");
        }
    }
}

#[test]
fn a_transaction_with_a_huge_reply_runs_whole_on_a_lone_server() {
    let site = Site::new();
    assert_huge_transactions_run_whole(&site.alone("--dir d --maxmemory-clients 100mb"));
}

#[test]
fn a_transaction_with_a_huge_reply_runs_whole_on_three_servers() {
    let site = Site::new();
    let servers = site.three("--maxmemory-clients 100mb");
    for server in &servers {
        assert_eq!(server.conn().cmd("FLUSHALL"), ok());
        assert_huge_transactions_run_whole(server);
    }
}
