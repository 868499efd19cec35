//! Memory that depends on the data received, and limits for all clients together.

use crate::commands::Cluster;
use crate::limits::{clients::raise_descriptor_limit, resident};
use crate::util::{Conn, EVENTUALLY, Server, Value, request, wait_for};
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

/// Runs a case on a node, and on a coordinator over three nodes.
fn on_both(args: &[&str], case: impl Fn(&Server)) {
    println!("on a node");
    case(&Server::node(args));
    println!("on a coordinator");
    case(&Cluster::start(args).coordinator);
}

/// Returns the resident memory after it has stopped changing.
fn settled(server: &Server) -> u64 {
    let mut last = resident(server);
    loop {
        std::thread::sleep(Duration::from_millis(300));
        let now = resident(server);
        if now.abs_diff(last) < 1 << 20 {
            return now;
        }
        last = now;
    }
}

/// Opens `count` connections that send each of the parts, with a pause in between.
fn send_parts(server: &Server, count: usize, parts: &[&[u8]]) -> Vec<TcpStream> {
    let mut streams: Vec<TcpStream> =
        (0..count).map(|_| TcpStream::connect(&server.addr).unwrap()).collect();
    for part in parts {
        streams.iter_mut().for_each(|stream| stream.write_all(part).unwrap());
        settled(server);
    }
    streams
}

#[test]
fn memory_follows_what_has_come_of_an_announced_value() {
    raise_descriptor_limit();
    on_both(&[], |server| {
        let head = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\n";
        for (count, part) in [(10, 200_000), (300, 70_000)] {
            let before = settled(server);
            let part = vec![b'x'; part];
            let streams = send_parts(server, count, &[head, &part, &part, &part]);
            let (came, grown) = (3 * count * part.len(), settled(server).saturating_sub(before));
            println!("{grown} bytes more for {came}");
            assert!(grown < 2 * came as u64 + (6 << 20), "{grown} bytes more for {came}");
            assert_eq!(server.conn().cmd("PING"), Value::Simple("PONG".into()));
            drop(streams);
        }
    });
}

/// An incomplete request takes as much memory as with redis-server, which needs 22 KB for each.
#[test]
fn half_a_request_costs_what_there_is_of_it() {
    raise_descriptor_limit();
    on_both(&["--requirepass", "x"], |server| {
        let before = settled(server);
        let part = [b'x'; 4096];
        let parts = [&b"*2\r\n$4\r\nAUTH\r\n$16384\r\n"[..], &part, &part, &part, &part[..4000]];
        let streams = send_parts(server, 1000, &parts);
        let grown = settled(server).saturating_sub(before);
        println!("{grown} bytes more");
        assert!(grown < 1000 * 22_100 + (4 << 20), "{grown} bytes more for a thousand clients");
        let mut conn = server.conn();
        assert_eq!(conn.cmd("AUTH x"), Value::Simple("OK".into()));
        let sent = format!(" qbuf={} ", parts.concat().len());
        let list = conn.cmd("CLIENT LIST").text();
        assert_eq!(list.lines().filter(|line| line.contains(&sent)).count(), 1000, "{sent}");
        let held = field(&mut conn, "mem_clients_normal");
        assert!((16_000_000..33_000_000).contains(&held), "{held}");
        drop(streams);
    });
}

/// Waits while the memory of a server grows. Returns the maximum growth.
fn most_grown(server: &Server, before: u64) -> u64 {
    let mut most = 0;
    for _ in 0..20 {
        most = most.max(resident(server).saturating_sub(before));
        std::thread::sleep(Duration::from_millis(100));
    }
    most
}

#[test]
fn large_replies_that_nobody_reads_are_few() {
    let cluster = Cluster::start(&[]);
    let coordinator = &cluster.coordinator;
    let value = vec![b'x'; 12_000_000];
    let ok = Value::Simple("OK".into());
    assert_eq!(coordinator.conn().args(&[b"SET", b"large", &value]), ok);
    assert_eq!(coordinator.conn().args(&[b"SET", b"small", b"x"]), ok);
    let before = settled(coordinator);
    let mut greedy = coordinator.conn();
    greedy.send_raw(&request(&[b"GET", b"large"]).repeat(1000));
    let grown = most_grown(coordinator, before);
    println!("{grown} bytes more");
    // Four replies, twice their size while a buffer grows, and the reply in flight.
    assert!(grown < 150 << 20, "{grown} bytes for 1,000 replies of 12 MB");
    // Clients that read still get their replies.
    let mut conn = coordinator.conn();
    for round in 0..3 {
        let mut batch = request(&[b"GET", b"small"]).repeat(100);
        batch.extend(request(&[b"GET", b"large"]));
        batch.extend(request(&[b"SET", b"small", b"x"]).repeat(100));
        conn.send_raw(&batch);
        assert!((0..100).all(|_| conn.read() == Value::Bulk(b"x".to_vec())), "{round}");
        assert!(conn.read() == Value::Bulk(value.clone()), "{round}");
        assert!((0..100).all(|_| conn.read() == ok), "{round}");
    }
    for reply in 0..5 {
        assert!(greedy.read() == Value::Bulk(value.clone()), "{reply}");
    }
}

/// Returns a numeric field of INFO.
fn field(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO").text();
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).parse().unwrap()
}

fn clients(conn: &mut Conn) -> usize {
    conn.cmd("CLIENT LIST").text().lines().filter(|line| !line.contains("larder-coord")).count()
}

#[test]
fn maxmemory_clients_is_set_and_shown_as_redis_does() {
    on_both(&["--maxmemory-clients", "100mb"], |server| {
        let mut conn = server.conn();
        let get = |conn: &mut Conn| conn.cmd("CONFIG GET maxmemory-clients").items()[1].text();
        assert_eq!(get(&mut conn), "104857600");
        for (value, shown) in [("5%", "5%"), ("0%", "0"), ("1mb", "1048576"), ("0", "0")] {
            let set = conn.cmd(&format!("CONFIG SET maxmemory-clients {value}"));
            assert_eq!(set, Value::Simple("OK".into()));
            assert_eq!(get(&mut conn), shown);
        }
        for (value, reason) in [
            ("101%", "percentage argument must be less or equal to 100"),
            ("abc", "argument must be a memory or percent value"),
            ("-1", "argument must be a memory or percent value"),
        ] {
            let text = "ERR CONFIG SET failed (possibly related to argument 'maxmemory-clients')";
            let set = conn.cmd(&format!("CONFIG SET maxmemory-clients {value}"));
            assert_eq!(set, Value::Error(format!("{text} - {reason}")));
        }
    });
    // There is a limit by default, too.
    on_both(&[], |server| {
        let get = server.conn().cmd("CONFIG GET maxmemory-clients").items()[1].text();
        assert!(get.parse::<u64>().unwrap() > 10 << 20, "{get}");
    });
}

/// For each way in which a client can use memory of the server: if the limit for all clients is exceeded, that client
/// is closed, and smaller ones are not.
#[test]
fn the_largest_client_is_closed_first() {
    let large = vec![b'x'; 200_000];
    let part = [b"*2\r\n$3\r\nGET\r\n$100000000\r\n", &large[..]].concat();
    let set = request(&[b"SET", b"k", &large]);
    let queue = [request(&[b"MULTI"]), set.repeat(40)].concat();
    let replies = request(&[b"GET", b"large"]).repeat(400);
    let unexecuted = [&replies[..], &set.repeat(100)].concat();
    on_both(&["--maxmemory-clients", "5mb"], |server| {
        let mut conn = server.conn();
        assert_eq!(conn.args(&[b"SET", b"large", &large]), Value::Simple("OK".into()));
        for (number, (what, bytes)) in [
            ("half a request", [&part[..], &large.repeat(40)].concat()),
            ("queued commands", queue.clone()),
            ("unexecuted requests", unexecuted.clone()),
        ]
        .into_iter()
        .enumerate()
        {
            println!("{what}");
            let small = send_parts(server, 5, &[&part]);
            let mut largest = TcpStream::connect(&server.addr).unwrap();
            largest.set_write_timeout(Some(EVENTUALLY)).unwrap();
            // The connection may be closed while the client is still writing.
            largest.write_all(&bytes).ok();
            wait_for("the largest is closed", || clients(&mut conn) == 6);
            assert_eq!(field(&mut conn, "evicted_clients"), number as u64 + 1, "{what}");
            let held = field(&mut conn, "mem_clients_normal");
            assert!((1_000_000..5 << 20).contains(&held), "{held} for {what}");
            drop(small);
            wait_for("the others are gone", || clients(&mut conn) == 1);
        }
        let log = server.stderr();
        let line = log.lines().find(|line| line.contains("client evicted")).unwrap();
        assert!(line.contains("WARN") && line.contains("limit=5242880"), "{line}");
        assert_eq!(conn.cmd("CONFIG RESETSTAT"), Value::Simple("OK".into()));
        assert_eq!(field(&mut conn, "evicted_clients"), 0);
    });
}

#[test]
fn a_client_that_must_not_be_evicted_stays() {
    on_both(&["--maxmemory-clients", "0"], |server| {
        let mut conn = server.conn();
        let mut spared = server.conn();
        assert_eq!(spared.cmd("CLIENT NO-EVICT ON"), Value::Simple("OK".into()));
        let large = vec![b'x'; 3_000_000];
        let part = [b"*2\r\n$4\r\nECHO\r\n$3000001\r\n", &large[..]].concat();
        spared.send_raw(&part);
        let others = send_parts(server, 2, &[&part]);
        wait_for("all is counted", || field(&mut conn, "mem_clients_normal") > 9_000_000);
        assert_eq!(conn.cmd("CONFIG SET maxmemory-clients 1mb"), Value::Simple("OK".into()));
        wait_for("the others are closed", || clients(&mut conn) == 2);
        spared.send_raw(b"x\r\n");
        assert_eq!(spared.read().text().len(), 3_000_001);
        drop(others);
    });
}

#[test]
fn all_monitors_together_are_bounded() {
    on_both(&["--maxmemory-clients", "0"], |server| {
        let before = settled(server);
        let mut conn = server.conn();
        let mut monitors: Vec<Conn> = (0..20).map(|_| server.conn()).collect();
        for monitor in &mut monitors {
            assert_eq!(monitor.cmd("MONITOR"), Value::Simple("OK".into()));
        }
        let message = vec![b'x'; 1 << 20];
        let mut most = 0;
        for _ in 0..50 {
            assert_eq!(conn.args(&[b"ECHO", &message]).text().len(), message.len());
            most = most.max(resident(server).saturating_sub(before));
        }
        println!("{most} bytes more");
        // At most twice the limit, as a buffer is copied when it grows.
        assert!(most < 560 << 20, "{most} bytes more for 20 monitors");
        let left = clients(&mut conn) - 1;
        assert!((1..20).contains(&left), "{left} monitors are left");
        assert!(server.stderr().contains("limit=268435456"), "{}", server.stderr());
    });
}
