//! Limits for clients: their number, idle time and memory. Also, how clients close others.

use super::resident;
use crate::commands::Cluster;
use crate::tools::failed;
use crate::util::{Conn, EVENTUALLY, Server, Value, request, wait_for};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Maximum time for replies that wait for no other client, on a busy machine.
const PROMPT: Duration = Duration::from_secs(5);

/// Runs a case on a server of each role with these arguments.
fn on_both(args: &[&str], case: impl Fn(&Server)) {
    println!("on a node");
    case(&Server::node(args));
    println!("on a coordinator");
    let cluster = Cluster::start(args);
    case(&cluster.coordinator);
}

#[test]
fn maxclients() {
    on_both(&["--maxclients", "3"], |server| {
        let mut conns: Vec<Conn> = (0..3).map(|_| server.conn()).collect();
        for conn in &mut conns {
            assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
        }
        let mut fourth = server.conn();
        assert_eq!(fourth.read(), Value::Error("ERR max number of clients reached".into()));
        assert!(fourth.closed());
        conns.pop();
        wait_for("a free place", || {
            let mut conn = server.conn();
            conn.send("PING");
            conn.read() == Value::Simple("PONG".into())
        });
        let info = conns[0].cmd("INFO stats").text();
        let rejected = info.lines().find_map(|line| line.strip_prefix("rejected_connections:"));
        assert!(rejected.unwrap().parse::<u64>().unwrap() >= 1, "{info}");
        // The limit can also be changed at run time.
        assert_eq!(conns[0].cmd("CONFIG SET maxclients 100"), Value::Simple("OK".into()));
        let more: Vec<Value> = (0..10).map(|_| server.conn().cmd("PING")).collect();
        assert!(!more.iter().any(failed), "{more:?}");
    });
}

#[test]
fn idle_clients_are_closed() {
    on_both(&["--timeout", "1"], |server| {
        let (mut idle, mut busy) = (server.conn(), server.conn());
        assert_eq!(idle.cmd("PING"), Value::Simple("PONG".into()));
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(2600) {
            assert_eq!(busy.cmd("PING"), Value::Simple("PONG".into()));
            std::thread::sleep(Duration::from_millis(200));
        }
        assert!(idle.closed(), "after {:?}", began.elapsed());
        assert_eq!(busy.cmd("CONFIG SET timeout 0"), Value::Simple("OK".into()));
        std::thread::sleep(Duration::from_millis(2200));
        assert_eq!(busy.cmd("PING"), Value::Simple("PONG".into()));
    });
}

/// Neither is a client idle that sends a long request or reads a long reply, however long that takes.
#[test]
fn clients_in_the_middle_of_a_transfer_are_not_closed() {
    let node = Server::node(&["--timeout", "1"]);
    let (mut writer, mut conn) = (node.conn(), node.conn());
    let len = 48 << 20;
    assert_eq!(conn.cmd(&format!("SETRANGE long {} x", len - 1)), Value::Int(len));
    let mut reader = TcpStream::connect(&node.addr).unwrap();
    reader.write_all(&request(&[b"GET", b"long"])).unwrap();
    writer.send_raw(b"*2\r\n$4\r\nECHO\r\n$10000\r\n");
    let (began, mut read, mut sent) = (Instant::now(), 0, 0);
    let mut chunk = vec![0; 256 << 10];
    while began.elapsed() < Duration::from_millis(1900) {
        writer.send_raw(b"x");
        sent += 1;
        read += reader.read(&mut chunk).unwrap();
        std::thread::sleep(Duration::from_millis(20));
    }
    writer.send_raw(&vec![b'x'; 10_000 - sent]);
    writer.send_raw(b"\r\n");
    assert_eq!(writer.read(), Value::Bulk(vec![b'x'; 10_000]));
    let whole = format!("${len}\r\n").len() + len as usize + 2;
    while read < whole {
        let count = reader.read(&mut chunk).unwrap();
        assert!(count > 0, "closed after {read} bytes");
        read += count;
    }
}

/// A client that waits for a reply is not idle, and its idle time restarts after the reply.
#[test]
fn clients_that_wait_are_not_closed() {
    on_both(&["--timeout", "1"], |server| {
        let mut busy = server.conn();
        // Set it on the nodes of a coordinator, too.
        assert_eq!(busy.cmd("CONFIG SET timeout 1"), Value::Simple("OK".into()));
        let mut go_on = |lines: &[&str]| {
            let began = Instant::now();
            while began.elapsed() < Duration::from_secs(2) {
                assert_eq!(busy.cmd("PING"), Value::Simple("PONG".into()));
                std::thread::sleep(Duration::from_millis(200));
            }
            lines.iter().for_each(|line| assert!(!failed(&busy.cmd(line))));
        };
        let mut waiting = ["BLPOP queue 0", "XREAD BLOCK 0 STREAMS stream 0"].map(|line| {
            let mut conn = server.conn();
            conn.send(line);
            conn
        });
        go_on(&["RPUSH queue x", "XADD stream * a 1", "CLIENT PAUSE 1500 WRITE"]);
        for conn in &mut waiting {
            assert!(matches!(conn.read(), Value::Array(_)));
            conn.send("INCR count");
        }
        go_on(&[]);
        for conn in &mut waiting {
            assert!(matches!(conn.read(), Value::Int(_)));
        }
        // The script takes more than two seconds.
        let script =
            b"local s=redis.call('time')[1] while redis.call('time')[1]-s<3 do end return 1";
        let mut conn = server.conn();
        assert_eq!(conn.args(&[b"EVAL", script, b"0"]), Value::Int(1));
        std::thread::sleep(Duration::from_millis(700));
        assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
    });
}

#[test]
fn clients_are_closed_by_others() {
    on_both(&[], |server| {
        let (mut killer, mut victim) = (server.conn(), server.conn());
        let id = victim.cmd("CLIENT ID").int();
        assert_eq!(killer.cmd(&format!("CLIENT KILL ID {id}")), Value::Int(1));
        assert!(victim.closed());
        assert_eq!(killer.cmd(&format!("CLIENT KILL ID {id}")), Value::Int(0));

        let mut victim = server.conn();
        let info = victim.cmd("CLIENT INFO").text();
        let addr = info.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
        let killed = killer.cmd(&format!("CLIENT KILL {addr}"));
        assert_eq!(killed, Value::Simple("OK".into()));
        assert!(victim.closed());

        // Closes all clients except itself, whatever state they are in.
        let mut others: Vec<Conn> = (0..20).map(|_| server.conn()).collect();
        for (number, conn) in others.iter_mut().enumerate() {
            let line = ["PING", "MULTI", "CLIENT ID", "SELECT 3"][number % 4];
            assert!(!failed(&conn.cmd(line)));
        }
        assert!(killer.cmd("CLIENT KILL SKIPME yes").int() >= 20);
        for conn in &mut others {
            assert!(conn.closed());
        }
        assert_eq!(killer.cmd("PING"), Value::Simple("PONG".into()));
    });
}

/// Raises the limit of open descriptors of this process to the permitted maximum.
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
}

#[test]
fn a_thousand_idle_clients() {
    raise_descriptor_limit();
    on_both(&[], |server| {
        let before = resident(server);
        let mut conns: Vec<Conn> = (0..1000).map(|_| server.conn()).collect();
        for (number, conn) in conns.iter_mut().enumerate() {
            let set = conn.cmd(&format!("SET client:{number} x"));
            assert_eq!(set, Value::Simple("OK".into()));
        }
        let mut conn = server.conn();
        let info = conn.cmd("INFO clients").text();
        let connected = info.lines().find_map(|line| line.strip_prefix("connected_clients:"));
        assert_eq!(connected, Some("1001"), "{info}");
        assert_eq!(conn.cmd("CLIENT LIST").text().lines().count(), 1001);
        let grown = resident(server).saturating_sub(before);
        assert!(grown < 64 << 20, "{grown} bytes for a thousand idle clients");
        let began = Instant::now();
        for _ in 0..100 {
            assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
        }
        assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
        for conn in &mut conns {
            assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
        }
        drop(conns);
        wait_for("the server to notice", || conn.cmd("CLIENT LIST").text().lines().count() == 1);
    });
}

/// Sends a request repeatedly without reading any reply, until the server accepts no more data, closes the connection,
/// or `limit` bytes are sent.
fn never_read(server: &Server, request: &[u8], limit: usize) -> TcpStream {
    let mut stream = TcpStream::connect(&server.addr).unwrap();
    stream.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
    let chunk = request.repeat((64 << 10) / request.len() + 1);
    let (mut sent, mut at) = (0, 0);
    while sent < limit {
        match stream.write(&chunk[at..]) {
            Ok(count) => {
                sent += count;
                at = (at + count) % chunk.len();
            }
            Err(error) => match error.kind() {
                // The server waits until its replies are read, or has closed the connection.
                ErrorKind::WouldBlock | ErrorKind::TimedOut => break,
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => break,
                _ => panic!("{error}"),
            },
        }
    }
    println!("{sent} bytes were taken");
    stream
}

#[test]
fn a_client_that_never_reads_costs_little() {
    on_both(&[], |server| {
        let mut conn = server.conn();
        let value = vec![b'x'; 100_000];
        assert_eq!(conn.args(&[b"SET", b"large", &value]), Value::Simple("OK".into()));
        let requests = [
            request(&[b"GET", b"large"]),
            request(&[b"GET", b"nosuch"]),
            request(&[b"ECHO", &[b'x'; 5000]]),
            b"PING\r\n".to_vec(),
            request(&[b"MGET", b"large", b"nosuch", b"large"]),
            request(&[b"SET", b"k", b"v"]),
        ];
        for request in &requests {
            let what = request.escape_ascii().to_string();
            let before = resident(server);
            let greedy = never_read(server, request, 16 << 20);
            let began = Instant::now();
            assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
            assert_eq!(conn.cmd("STRLEN large"), Value::Int(100_000));
            assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
            let grown = resident(server).saturating_sub(before);
            println!("{grown} bytes more for {what:.60}");
            assert!(grown < 64 << 20, "{grown} bytes more for {what:.60}");
            drop(greedy);
        }
        wait_for("the greedy ones are gone", || {
            conn.cmd("CLIENT LIST").text().lines().count() == 1
        });
    });
}

#[test]
fn the_nodes_of_a_coordinator_are_safe_from_a_client_that_never_reads() {
    let cluster = Cluster::start(&[]);
    let mut conn = cluster.coordinator.conn();
    let value = vec![b'x'; 100_000];
    assert_eq!(conn.args(&[b"SET", b"large", &value]), Value::Simple("OK".into()));
    let before: Vec<u64> = cluster.nodes.iter().map(resident).collect();
    let greedy: Vec<TcpStream> = (0..4)
        .map(|_| never_read(&cluster.coordinator, &request(&[b"GET", b"large"]), 8 << 20))
        .collect();
    for (node, before) in cluster.nodes.iter().zip(before) {
        let grown = resident(node).saturating_sub(before);
        assert!(grown < 200 << 20, "{grown}");
    }
    // The clients share the links to the nodes with all others, and must not delay them.
    for number in 0..100 {
        let began = Instant::now();
        assert_eq!(conn.cmd(&format!("SET key:{number} x")), Value::Simple("OK".into()));
        assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
    }
    assert_eq!(conn.cmd("STRLEN large"), Value::Int(100_000));
    drop(greedy);
}

/// Requests for a node that accepts none wait at the coordinator. It buffers a limited number of them, and does not
/// read the others.
#[test]
fn large_writes_for_a_frozen_node_do_not_pile_up() {
    let cluster = Cluster::start(&["--backend-timeout-ms", "4000"]);
    let mut conn = cluster.coordinator.conn();
    assert_eq!(conn.cmd("SET key x"), Value::Simple("OK".into()));
    let before = resident(&cluster.coordinator);
    cluster.nodes.iter().for_each(Server::freeze);
    let set = request(&[b"SET", b"key", &[b'x'; 100_000]]);
    let greedy: Vec<TcpStream> =
        (0..4).map(|_| never_read(&cluster.coordinator, &set, 64 << 20)).collect();
    let grown = resident(&cluster.coordinator).saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes for four clients");
    cluster.nodes.iter().for_each(Server::thaw);
    drop(greedy);
}

#[test]
fn a_client_that_owes_too_much_is_closed() {
    on_both(&[], |server| {
        let mut conn = server.conn();
        assert_eq!(conn.args(&[b"SET", b"large", &[b'x'; 300_000]]), Value::Simple("OK".into()));
        let clients = |conn: &mut Conn| conn.cmd("CLIENT LIST").text().lines().count();
        // A hard limit, and a soft limit with a duration of one second. The first client would have about 1 MB of
        // unsent output.
        for (limits, patience) in [("normal 500kb 0 0", 1), ("normal 0 500kb 1", 2)] {
            let set =
                conn.args(&[b"CONFIG", b"SET", b"client-output-buffer-limit", limits.as_bytes()]);
            assert_eq!(set, Value::Simple("OK".into()));
            let began = Instant::now();
            let greedy = never_read(server, &request(&[b"GET", b"large"]), 1 << 20);
            wait_for("the greedy one is closed", || clients(&mut conn) == 1);
            let least = Duration::from_secs(patience - 1);
            assert!(began.elapsed() >= least, "{limits}: {:?}", began.elapsed());
            drop(greedy);
        }
        // A client that reads its replies is not closed.
        let mut reader = server.conn();
        for _ in 0..20 {
            assert_eq!(reader.cmd("GET large").text().len(), 300_000);
        }
        assert_eq!(clients(&mut conn), 2);
        let get = conn.cmd("CONFIG GET client-output-buffer-limit");
        assert!(get.items()[1].text().starts_with("normal 0 512000 1 slave "), "{get:?}");
        for wrong in ["normal 1", "nobody 0 0 0", "normal x 0 0"] {
            let reply =
                conn.args(&[b"CONFIG", b"SET", b"client-output-buffer-limit", wrong.as_bytes()]);
            assert!(matches!(reply, Value::Error(_)), "{wrong}: {reply:?}");
        }
    });
}

/// The unsent output of a monitor is limited, and no other client is delayed.
#[test]
fn a_monitor_that_never_reads_is_closed() {
    on_both(&["--workers", "2"], |server| {
        let (mut conn, mut monitor) = (server.conn(), server.conn());
        assert_eq!(monitor.cmd("MONITOR"), Value::Simple("OK".into()));
        let monitors = |conn: &mut Conn| {
            let list = conn.cmd("CLIENT LIST").text();
            list.lines().filter(|line| line.contains(" flags=O ")).count()
        };
        assert_eq!(monitors(&mut conn), 1);
        let before = resident(server);
        let message = vec![b'x'; 1 << 20];
        let mut sent = 0;
        // The buffers of its socket hold some megabytes, too.
        while monitors(&mut conn) == 1 {
            assert!(sent < 200, "{sent} MB, and still not closed");
            let began = Instant::now();
            let echo = conn.args(&[b"ECHO", &message]);
            assert_eq!(echo.text().len(), message.len());
            assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
            sent += 1;
        }
        assert!(sent >= 60, "closed after {sent} MB");
        wait_for("a warning in the log", || {
            server.stderr().contains("client does not read its push messages")
        });
        // A monitor that reads is not closed.
        let mut monitor = server.conn();
        assert_eq!(monitor.cmd("MONITOR"), Value::Simple("OK".into()));
        for _ in 0..100 {
            assert_eq!(conn.args(&[b"ECHO", &message]).text().len(), message.len());
            assert!(monitor.read().text().ends_with("xxx\""));
        }
        assert_eq!(monitors(&mut conn), 1);
        let grown = resident(server).saturating_sub(before);
        assert!(grown < 100 << 20, "{grown} bytes more");
    });
}

/// A coordinator computes SUNION and similar commands from the values of several nodes, but only up to a limited size.
#[test]
fn values_gathered_from_several_nodes_are_bounded() {
    let cluster = Cluster::start(&["--gather-max", "1mb"]);
    let mut conn = cluster.coordinator.conn();
    let mut add = |range: std::ops::Range<u32>| {
        for key in ["a", "b", "c", "d"] {
            let members: Vec<String> = range.clone().map(|n| format!("{key}-{n:06}")).collect();
            let added = conn.cmd(&format!("SADD {key} {}", members.join(" ")));
            assert_eq!(added, Value::Int(members.len() as i64));
        }
        conn.cmd("SUNION a b c d")
    };
    // This is larger than what the worker computes itself.
    assert_eq!(add(0..20_000).items().len(), 80_000);
    let refused = add(20_000..40_000).text();
    assert!(refused.contains("more than gather-max (1048576 bytes)"), "{refused}");
    assert_eq!(conn.cmd("SCARD a"), Value::Int(40_000));
    assert_eq!(conn.cmd("CONFIG SET gather-max 64mb"), Value::Simple("OK".into()));
    assert_eq!(conn.cmd("SUNION a b c d").items().len(), 160_000);
    // A key that is named twice is fetched once, but counts twice.
    conn.cmd("ZADD x 1 m");
    conn.cmd("ZADD y 10 m");
    conn.cmd("ZADD z 100 m");
    for (keys, sum) in [("x y x", "12"), ("y x y", "21"), ("z y x z", "211")] {
        let count = keys.split(' ').count();
        let reply = conn.cmd(&format!("ZUNION {count} {keys} WITHSCORES"));
        assert_eq!(reply.items()[1].text(), sum, "{keys}");
    }
}

#[test]
fn names_count_towards_the_memory_of_clients() {
    on_both(&["--maxmemory-clients", "4mb"], |server| {
        let name = vec![b'x'; 1 << 20];
        let ways: [&[&[u8]]; 3] = [
            &[b"CLIENT", b"SETNAME"],
            &[b"CLIENT", b"SETINFO", b"LIB-NAME"],
            &[b"HELLO", b"2", b"SETNAME"],
        ];
        for words in ways {
            let mut conns: Vec<Conn> = (0..8).map(|_| server.conn()).collect();
            for conn in &mut conns {
                conn.send_raw(&request(&[words, &[&name[..]]].concat()));
                conn.try_read(EVENTUALLY);
            }
            let is_open = |conn: &mut Conn| {
                conn.send("PING");
                conn.try_read(EVENTUALLY).is_some()
            };
            // A name is counted a moment after the reply.
            wait_for("clients are evicted", || {
                conns.retain_mut(is_open);
                conns.len() <= 4
            });
        }
    });
}

/// Previously, its nodes had the same limit, and refused the coordinator's own connections.
#[test]
fn up_serves_as_many_clients_as_it_admits() {
    let up = Server::up(&["--fixed", "--maxclients", "2"]);
    let mut conn = up.conn();
    for line in ["SET a 1", "WATCH a"] {
        assert_eq!(conn.cmd(line).text(), "OK", "{line}");
    }
}

/// Previously, the node closed the link, which all clients of the coordinator share.
#[test]
fn the_limits_of_a_coordinator_apply_to_its_requests() {
    let node = Server::node(&["--proto-max-bulk-len", "1mb", "--client-query-buffer-limit", "1mb"]);
    let coordinator = Server::coordinator(&[&node], &[]);
    assert_eq!(coordinator.conn().args(&[b"SET", b"k", &vec![b'x'; 3 << 20]]).text(), "OK");
}
