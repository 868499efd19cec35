//! Subscribers get the messages of all channels in the order of their publication.

use super::*;
use crate::cluster::load::Stop;
use std::sync::atomic::Ordering::Relaxed;

/// So many channels are almost certainly on all machines.
const CHANNELS: usize = 8;
/// It has no spaces, so that it is one word of a request.
const SCRIPT: &str = "redis.call('set',KEYS[1],1)return(redis.call('publish',KEYS[1],ARGV[1]))";

fn channel(number: usize) -> String {
    format!("news:{}", number % CHANNELS)
}

fn publish(number: usize) -> String {
    format!("PUBLISH {} {number}", channel(number))
}

fn subscriber(mut conn: Conn) -> Conn {
    for number in 0..CHANNELS {
        assert_eq!(
            conn.cmd(&format!("SUBSCRIBE {}", channel(number))).items()[0].text(),
            "subscribe"
        );
    }
    conn
}

/// Returns two subscribers at each server: of the channels, and of a pattern.
fn subscribers(servers: &[Server]) -> Vec<Conn> {
    let of_pattern = |server: &Server| {
        let mut conn = server.conn();
        conn.cmd("PSUBSCRIBE news:*");
        conn
    };
    servers.iter().flat_map(|server| [subscriber(server.conn()), of_pattern(server)]).collect()
}

fn heard(conn: &mut Conn, count: usize) -> Vec<usize> {
    (0..count).map(|_| conn.read().items().last().unwrap().text().parse().unwrap()).collect()
}

#[track_caller]
fn assert_in_order(subscribers: &mut [Conn], count: usize) {
    for conn in subscribers {
        let misplaced = heard(conn, count).into_iter().enumerate().find(|(at, it)| at != it);
        assert_eq!(misplaced, None);
    }
}

/// Returns the replies of the commands.
fn exec(conn: &mut Conn, commands: &[String]) -> Vec<Value> {
    conn.send_all(&[&["MULTI".to_owned()], commands, &["EXEC".to_owned()]].concat());
    (0..=commands.len()).for_each(|_| drop(conn.read()));
    conn.read().items().to_vec()
}

#[test]
fn each_way_to_publish_keeps_the_order() {
    const COUNT: usize = 240;
    let site = Site::new();
    let servers = site.three("--backend-timeout-ms 10000");
    let (mut subscribers, mut conns) =
        (subscribers(&servers), servers.each_ref().map(Server::conn));

    // Publishers at all servers take turns, each after the reply to the last one.
    for number in 0..COUNT {
        let (conn, channel) = (&mut conns[number % 3], channel(number));
        let receivers = match number % 5 {
            0 => conn.cmd(&format!("EVAL {SCRIPT} 1 {channel} {number}")),
            1 => exec(conn, &[format!("SET {channel} 1"), publish(number)]).remove(1),
            _ => conn.cmd(&publish(number)),
        };
        assert_eq!(receivers.int(), 6);
    }
    assert_in_order(&mut subscribers, COUNT);

    let all = Vec::from_iter((0..COUNT).map(publish));
    let script = format!(
        "for at = 0, {COUNT} - 1 do redis.call('publish', 'news:' .. at % {CHANNELS}, at) end"
    );
    for conn in &mut conns {
        conn.send_all(&all);
        (0..COUNT).for_each(|_| assert_eq!(conn.read().int(), 6));
        assert_in_order(&mut subscribers, COUNT);
        assert_eq!(exec(conn, &all), vec![Value::Int(6); COUNT]);
        assert_in_order(&mut subscribers, COUNT);
        for key in [&b"a"[..], b"b", b"c"] {
            assert_eq!(conn.args(&[b"EVAL", script.as_bytes(), b"1", key]), Value::Null);
            assert_in_order(&mut subscribers, COUNT);
        }
        for channel in (0..CHANNELS).map(channel) {
            assert_eq!(conn.cmd(&format!("PUBSUB NUMSUB {channel}")).items()[1].int(), 3);
        }
        assert_eq!(conn.cmd("PUBSUB CHANNELS").items().len(), CHANNELS);
    }

    // All subscribers agree on the order of messages that are published at the same time.
    std::thread::scope(|scope| {
        for (at, conn) in conns.iter_mut().enumerate() {
            scope.spawn(move || {
                (at * COUNT..(at + 1) * COUNT).for_each(|it| drop(conn.cmd(&publish(it))))
            });
        }
    });
    let first = heard(&mut subscribers[0], 3 * COUNT);
    assert!(subscribers[1..].iter_mut().all(|conn| heard(conn, 3 * COUNT) == first));
}

#[test]
fn a_script_whose_channel_nobody_hears_stays_at_its_node() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    let committed = |conn: &mut Conn| {
        let stats: Json = serde_json::from_str(&conn.cmd("LARDER STATS JSON").text()).unwrap();
        stats["transactions"]["committed"].as_u64().unwrap_or(0)
    };
    let run = |conn: &mut Conn, receivers| {
        for channel in (0..CHANNELS).map(channel) {
            assert_eq!(conn.cmd(&format!("EVAL {SCRIPT} 1 {channel} 0")).int(), receivers);
        }
    };
    // The first script on a new link is a transaction in any case.
    run(&mut conn, 0);
    let before = committed(&mut conn);
    run(&mut conn, 0);
    assert_eq!(committed(&mut conn), before);
    let _subscriber = subscriber(servers[1].conn());
    run(&mut conn, 1);
    assert!(committed(&mut conn) > before);
}

#[test]
fn no_message_is_lost_when_the_atomicity_changes() {
    let site = Site::new();
    let servers = site.three("--backend-timeout-ms 10000");
    let (mut subscribers, stop) = (subscribers(&servers), Stop::default());
    let (mut conns, is_stopped) = (servers.each_ref().map(Server::conn), stop.flag());
    let publisher = std::thread::spawn(move || {
        let numbers = (0..).take_while(|_| !is_stopped.load(Relaxed));
        numbers.map(|it| assert_eq!(conns[it % 3].cmd(&publish(it)), Value::Int(6))).count()
    });
    for level in ["transactions", "strict", "node", "strict"].repeat(3) {
        assert_eq!(servers[0].conn().cmd(&format!("CONFIG SET atomicity {level}")), ok());
        std::thread::sleep(Duration::from_millis(50));
    }
    drop(stop);
    let count = publisher.join().unwrap();
    for conn in &mut subscribers {
        let mut numbers = heard(conn, count);
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq(0..count));
    }
}
