//! Who gets which messages.

use super::*;
use crate::resp::{Output, Proto};
use crate::state::Clients;

#[test]
fn messages_reach_who_has_subscribed() {
    let (channels, clients) = (Channels::new(false), Clients::default());
    let register = || clients.register("a:1".into(), String::new(), 0);
    let (one, other) = (register(), register());
    other.note_proto(Proto::Resp3);
    channels.add(Topic::Channel, b"news", &one);
    channels.add(Topic::Pattern, b"n*", &other);
    channels.add(Topic::Shard, b"news", &other);
    channels.set_audience(Topic::Pattern, b"n*", other.id, 5);
    let starts = |pattern: &[u8], name: &[u8]| name[0] == pattern[0];
    assert_eq!(channels.publish(&Publication::new(b"news", b"hi"), starts), 6);
    assert_eq!(channels.publish(&Publication::new(b"other", b"hi"), starts), 0);
    let taken = |client: &Client| {
        let mut output = Output::default();
        client.take_pushed(&mut output);
        output.take()
    };
    assert_eq!(taken(&one), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n");
    let message = ">4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$2\r\nhi\r\n";
    assert_eq!(taken(&other), message);
    assert_eq!(channels.publish_to_shard(&Publication::new(b"news", &[b'x'; BUFFER_KEPT])), 1);
    assert!(taken(&other).starts_with(b">3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$65536\r\nxxx"));
    assert_eq!(channels.table.lock().encoder.0[0].capacity(), 0);
    channels.remove(Topic::Channel, b"news", one.id);
    assert_eq!(
        (channels.count(Topic::Channel, b"news"), channels.names(Topic::Channel)),
        (0, vec![])
    );
}

#[test]
fn channels_are_found_among_few_and_among_many() {
    let channels = Channels::new(false);
    let client = Clients::default().register(String::new(), String::new(), 0);
    for last in 0..4 * FEW_NAMES as u8 {
        channels.add(Topic::Channel, &[last], &client);
        for name in 0..=last + 1 {
            assert_eq!(
                channels.publish(&Publication::new(&[name], b"hi"), |_, _| false),
                u64::from(name <= last)
            );
        }
    }
}

#[test]
fn any_subscriber_may_leave() {
    let (channels, clients) = (Channels::new(false), Clients::default());
    let all: Vec<_> = (0..4).map(|_| clients.register(String::new(), String::new(), 0)).collect();
    let count = || channels.publish(&Publication::new(b"news", b"hi"), |_, _| false);
    let add = |number: usize| channels.add(Topic::Channel, b"news", &all[number]);
    let remove = |number: usize| channels.remove(Topic::Channel, b"news", all[number].id);
    (0..3).for_each(add);
    assert_eq!(count(), 3);
    [0, 2, 2, 3].into_iter().for_each(remove);
    assert_eq!(count(), 1);
    channels.set_audience(Topic::Channel, b"news", all[1].id, 7);
    add(3);
    assert_eq!((count(), channels.close(Topic::Channel, b"news")), (8, 2));
    [1, 3].into_iter().for_each(remove);
    assert_eq!((count(), channels.len(Topic::Channel)), (0, 0));
}

#[test]
fn a_node_closes_the_subscribers_of_lost_channels() {
    let (channels, clients) = (Channels::new(false), Clients::default());
    let subscribe = |topic, name: &str| {
        let client = clients.register(String::new(), String::new(), 0);
        channels.add(topic, name.as_bytes(), &client);
        client
    };
    let lost = [subscribe(Topic::Shard, "lost"), subscribe(Topic::Shard, "lost too")];
    channels.add(Topic::Shard, b"lost as well", &lost[0]);
    let coordinator = subscribe(Topic::Shard, "lost");
    coordinator.connection_state.note_coordinator(true);
    let others = [
        coordinator,
        subscribe(Topic::Shard, "kept"),
        subscribe(Topic::Channel, "__keyevent@0__:expired"),
        subscribe(Topic::Pattern, "__key*"),
    ];
    assert_eq!(channels.close_unserved(|name| name == b"kept"), 2);
    assert!(lost.iter().all(|client| client.is_killed()));
    assert!(!others.iter().any(|client| client.is_killed()));
}

#[test]
fn clients_of_a_coordinator_get_messages_until_the_end_is_confirmed() {
    let (channels, clients) = (Channels::new(true), Clients::default());
    let all = [(); 2].map(|()| clients.register(String::new(), String::new(), 0));
    let subscriptions = [(Topic::Channel, b"news".to_vec())];
    let publish = || channels.publish(&Publication::new(b"news", b"hi"), |_, _| false);
    let has_any = |client: &Client| {
        client.take_pushed(&mut Output::default());
        publish();
        client.has_pushed()
    };
    all.iter().for_each(|client| channels.add(Topic::Channel, b"news", client));
    for client in &all {
        channels.end(Topic::Channel, b"news", client.id);
        assert!(has_any(client));
    }
    assert_eq!((publish(), channels.names(Topic::Channel)), (0, vec![]));
    // It subscribes again before the end is confirmed.
    channels.add(Topic::Channel, b"news", &all[1]);
    all.iter().for_each(|client| channels.dismiss(&subscriptions, client.id));
    assert!(!has_any(&all[0]) && has_any(&all[1]));
    assert_eq!(publish(), 1);
    channels.remove(Topic::Channel, b"news", all[1].id);
    assert_eq!(channels.len(Topic::Channel), 0);
}

#[test]
fn each_name_counts_once() {
    let mut own = Subscriptions::default();
    assert!(own.add(Topic::Channel, b"b") && own.add(Topic::Pattern, b"b"));
    assert!(!own.add(Topic::Channel, b"b") && own.add(Topic::Shard, b"a"));
    assert_eq!((own.count(Topic::Pattern), own.count(Topic::Shard)), (2, 1));
    assert!(own.remove(Topic::Channel, b"b") && !own.remove(Topic::Channel, b"b"));
    assert!(!own.is_empty());
    assert_eq!(own.memory(), 2 * (NAME_MEMORY + 1));
}

/// The model is a server that publishes one message at a time.
#[test]
fn a_burst_delivers_the_same_as_single_messages() {
    let matches = |pattern: &[u8], name: &[u8]| name[0] == pattern[0];
    let names = [&b"news"[..], b"notes", b"other"];
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (channels, clients) = (Channels::new(false), Clients::default());
        let all = [Proto::Resp2, Proto::Resp3, Proto::Resp2].map(|proto| {
            let client = clients.register(String::new(), String::new(), 0);
            client.note_proto(proto);
            client
        });
        for _ in 0..random.usize(..12) {
            let [topic, name, client] = [(); 3].map(|()| random.usize(..3));
            channels.add(Topic::ALL[topic], names[name], &all[client]);
        }
        let received = || {
            all.each_ref().map(|client| {
                let mut output = Output::default();
                client.take_pushed(&mut output);
                output.take()
            })
        };
        for topic in [Topic::Channel, Topic::Shard] {
            let (mut count, mut bodies) = (0, Vec::new());
            for number in 0..random.u8(1..16) {
                let text = vec![number; random.usize(..20)];
                let message = Publication::new(b"news", &text);
                count = match topic {
                    Topic::Shard => channels.publish_to_shard(&message),
                    _ => channels.publish(&message, matches),
                };
                let mut body = BytesMut::new();
                [&b"news"[..], &text].into_iter().for_each(|part| put_bulk(&mut body, part));
                bodies.push(body);
            }
            let expected = (count, received());
            let bodies: Vec<&[u8]> = bodies.iter().map(|body| &body[..]).collect();
            let count = channels.publish_all((topic, b"news"), &bodies, matches);
            assert_eq!((count, received()), expected, "seed {seed}");
        }
    }
}

/// A primary and its standby, and a coordinator's connection to the primary.
struct Pair {
    primary: Channels,
    standby: Channels,
    rounds: Arc<Rounds>,
    clients: Clients,
    line: Arc<Client>,
}

impl Pair {
    const ID: u64 = 7;

    fn new() -> Self {
        let ([primary, standby], clients) = ([false; 2].map(Channels::new), Clients::default());
        let line = Pair::connect(&clients);
        assert!(primary.open_backlog(Pair::ID, &line));
        let pair = Pair { primary, standby, rounds: Arc::default(), clients, line };
        pair.send_round();
        pair
    }

    fn connect(clients: &Clients) -> Arc<Client> {
        let client = clients.register("a:1".into(), String::new(), 0);
        client.note_proto(Proto::Resp3);
        client
    }

    fn send_round(&self) {
        self.rounds.close();
        self.primary.end_round(&self.rounds, |note| self.standby.apply_note(note).unwrap());
    }
}

fn pushed(client: &Client) -> Vec<u8> {
    let mut output = Output::default();
    client.take_pushed(&mut output);
    output.take().to_vec()
}

#[test]
fn a_coordinator_resumes_wherever_its_connection_has_ended() {
    let publish = |channels: &Channels, name: u8| {
        channels.publish(&Publication::new(&[name], b"text"), |pattern, name| pattern <= name)
    };
    for seed in 0..200 {
        let (mut random, pair, mut sent) =
            (fastrand::Rng::with_seed(seed), Pair::new(), Vec::new());
        let (primary, mut confirmed) = (&pair.primary, 0);
        for _ in 0..60 {
            let (topic, name) =
                ([Topic::Channel, Topic::Pattern][random.usize(..2)], random.u8(..3));
            match random.u8(..8) {
                0 => primary.add(topic, &[name], &pair.line),
                1 => primary.remove(topic, &[name], pair.line.id),
                2 => primary.set_audience(topic, &[name], pair.line.id, random.u64(..5)),
                3 => pair.send_round(),
                4 => {
                    confirmed = random.usize(confirmed..=sent.len());
                    assert!(primary.confirm_backlog(&pair.line, confirmed as u64));
                }
                _ => _ = publish(primary, name),
            }
            let new = pushed(&pair.line);
            assert!(
                new.is_empty() || !pair.rounds.is_closed(pair.rounds.changed()),
                "output would not wait"
            );
            sent.extend(new);
        }
        pair.send_round();
        pair.standby.take_over(0);
        // The standby counts and keeps what the primary would have sent. Patterns may match in another order.
        let (received, line) = (random.usize(confirmed..=sent.len()), Pair::connect(&pair.clients));
        assert_eq!(publish(&pair.standby, 1), publish(primary, 1));
        let end = (sent.len() + pushed(&pair.line).len()) as u64;
        for outside in [end + 1].into_iter().chain((confirmed as u64).checked_sub(1)) {
            assert!(pair.standby.resume_backlog(Pair::ID, outside, &line).is_none());
        }
        let resumed = pair.standby.resume_backlog(Pair::ID, received as u64, &line).unwrap();
        let missed = pushed(&line);
        assert!(missed.starts_with(&sent[received..]), "seed {seed}");
        assert_eq!([resumed.end, (received + missed.len()) as u64], [end; 2]);
        assert_eq!(
            resumed.subscriptions.len(),
            primary.len(Topic::Channel) + primary.len(Topic::Pattern)
        );
    }
}

#[test]
fn a_standby_forgets_a_closed_connection_but_not_that_of_a_deposed_primary() {
    for is_deposed in [false, true] {
        let pair = Pair::new();
        pair.primary.add(Topic::Channel, b"news", &pair.line);
        pair.send_round();
        if is_deposed {
            pair.primary.abdicate();
        } else {
            pair.primary.end_backlog(&pair.line);
        }
        pair.send_round();
        pair.standby.take_over(0);
        assert_eq!(pair.standby.count(Topic::Channel, b"news"), u64::from(is_deposed));
        pair.standby.sweep(60_000);
        assert_eq!([&pair.primary, &pair.standby].map(|it| it.len(Topic::Channel)), [0; 2]);
    }
}
