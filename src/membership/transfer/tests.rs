//! When slots can be handed over, and how often large values are encoded.

use super::*;
use crate::cluster::Secret;
use crate::config::{Config, Id};
use crate::net::Stream;
use crate::server::Role;
use crate::store::{Expiry, Policy};
use std::io::Write;
use std::net::TcpListener;

#[test]
fn slots_are_ready_when_their_last_changes_take_no_time() {
    let (mut rest, begin) = (Backlog::default(), Instant::now());
    let mut is_ready = |lag_ms, at_ms| {
        rest.is_ready(Duration::from_millis(lag_ms), begin + Duration::from_millis(at_ms))
    };
    assert!(is_ready(20, 0) && !is_ready(150, 10) && !is_ready(150, 2000));
    assert!(is_ready(20, 2900) && !is_ready(150, 3000), "it is about the time without a break");
    // Slots whose changes remain slow must move eventually, unless clients would wait too long.
    assert!(is_ready(150, 6000) && !is_ready(4000, 9000));
}

#[test]
fn slots_are_not_ready_while_there_is_no_memory_for_a_key() {
    let (mut rest, now) = (Backlog::default(), Instant::now());
    for (is_full, at_ms) in [(true, 0), (true, 2900), (false, 2950), (true, 3000)] {
        rest.note_room(is_full, now + Duration::from_millis(at_ms)).unwrap();
        let is_ready = rest.is_ready(Duration::ZERO, now);
        assert_eq!((is_ready, rest.obstacle(Duration::ZERO).is_some()), (!is_full, is_full));
    }
    rest.note_room(true, now + Duration::from_secs(6)).unwrap_err();
}

#[tokio::test(flavor = "current_thread")]
async fn a_value_that_is_too_large_to_be_sent_is_not_encoded_at_every_change() {
    let (store, config) = (Arc::new(Store::new(0, Policy::AllkeysLru)), Config::default());
    config.set_number(Id::ProtoMaxBulkLen, 1);
    let mut keyspace = store.lock_keys(0, now_ms(), std::iter::once(&b"key"[..]));
    keyspace.put(b"key", b"value"[..].into(), Expiry::Never).unwrap();
    drop(keyspace);
    let entries = crate::command::entries();
    let server = Server::new(Role::Node, config, Some(store.clone()), 1, entries);
    let (own, secret) = (NodeId([1; 20]), Secret::of(b"key"));
    let (cluster, _) = ClusterHandle::new(own, "h:1".to_owned(), secret, Some(1));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = Stream::connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
    let (mut peer, _) = listener.accept().unwrap();
    // The reply to DEL.
    peer.write_all(b":0\r\n").unwrap();
    let mut target = Target::new(stream, &server, &Arc::default(), &Arc::default());
    let mut transfer = Transfer {
        server,
        cluster,
        store,
        to: NodeId([2; 20]),
        addr: "h:2".to_owned(),
        slots: SlotSet::all(),
        must_fit: Arc::default(),
        taken: mpsc::channel(1).1,
        progress: watch::Sender::default(),
        steps: Arc::default(),
        news: Arc::default(),
        backlog: Backlog::default(),
    };
    let (begin, changes) = (Instant::now(), transfer.server.changes.follow(SlotSet::all()));
    transfer.server.changes.note(0, b"key");
    transfer.send_changes(&changes, &mut target, None).await.unwrap();
    let Backlog { hot, too_long, .. } = &mut transfer.backlog;
    assert_eq!(too_long.len(), 1);
    assert!(hot.puts_off(&(0, b"key".to_vec()), begin, false), "encoding locks the shard");
    assert_eq!(hot.lag(begin), Duration::ZERO, "nobody waits until it is sent");
}
