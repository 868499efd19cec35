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
