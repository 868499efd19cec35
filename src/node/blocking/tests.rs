//! Requests that are told to retry.

use super::*;
use crate::command::{entries, lookup};
use crate::config::Config;
use crate::server::Role;
use crate::store::{Policy, Store};

/// Blocks a client on the keys of a request.
fn block(server: &Arc<Server>, words: &[&[u8]]) -> Waiting {
    let args = ArgsBuf::build(words);
    let found = lookup(args.args()).unwrap();
    let blocked = Arc::new(Request {
        client: server.clients.register(String::new(), String::new(), 0),
        ticket: Arc::default(),
        command: found.id,
        request: found.row.run.wait.unwrap()(args.args()).unwrap().unwrap().request,
        proto: Proto::Resp2,
        reader: None,
    });
    Waiting {
        node: server.node_handle().unwrap(),
        member: None,
        stats: server.stats.worker(0).clone(),
        positions: enqueue(server, &blocked, 0),
        blocked,
        db: 0,
        is_internal: false,
        recipient: Recipient::Client { replies: Weak::new(), place: 0, coordinator: None },
        stand_in: OnceCell::new(),
        ends_at: None,
        first_ns: 0,
        turn: Default::default(),
    }
}

/// Appends an element to a list, and serves those who are blocked on it. Only this key is locked.
fn push(server: &Arc<Server>, key: &[u8]) {
    let args = ArgsBuf::build(&[b"RPUSH", key, b"element"]);
    let found = lookup(args.args()).unwrap();
    let mut session = Session::new(Client::inner(0), server);
    let node = server.node_handle().unwrap();
    let mut keyspace = node.store.lock_keys(0, 0, std::iter::once(key));
    let mut cx = Context::new(server, &mut session, &mut keyspace);
    cx.execute(found, args.args(), &mut Reply::new(&mut Output::default(), Proto::Resp2)).unwrap();
    finish(&node, &mut cx);
}

/// Returns a node, its store, and a key that is in another shard than `list`.
fn node() -> (Arc<Server>, Arc<Store>, [u8; 4]) {
    let store = Arc::new(Store::new(0, Policy::NoEviction));
    let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries());
    let is_apart =
        |key: &[u8; 4]| !store.lock_keys(0, 0, std::iter::once(&b"list"[..])).holds_key(key);
    let target = (0u32..).map(u32::to_be_bytes).find(is_apart).unwrap();
    (server, store, target)
}

/// Otherwise, a request that comes right after the push would take the element.
#[test]
fn the_writer_serves_a_request_whose_target_is_in_another_shard() {
    let (server, store, target) = node();
    let moving = block(&server, &[b"BLMOVE", b"list", &target, b"LEFT", b"LEFT", b"0"]);
    let next = block(&server, &[b"BLPOP", &target, b"0"]);
    push(&server, b"list");
    assert!(!moving.blocked.ticket.is_waiting() && !next.blocked.ticket.is_waiting());
    let mut keyspace = store.lock_all(0, 0);
    assert!(!keyspace.contains(b"list") && !keyspace.contains(&target));
}

/// BLMOVE retries by itself if another worker has locked its target. An element that was pushed right afterwards was
/// left to it once more, so the next client waited although there was an element.
#[test]
fn a_request_that_was_served_leaves_the_next_element_to_others() {
    let (server, store, target) = node();
    let first = block(&server, &[b"BLMOVE", b"list", &target, b"LEFT", b"LEFT", b"0"]);
    let second = block(&server, &[b"BLPOP", b"list", b"0"]);
    let push = |server, key| {
        let _of_another_worker = store.lock_keys(0, 0, std::iter::once(&target[..]));
        push(server, key);
    };
    push(&server, b"list");
    assert!(first.blocked.ticket.is_waiting() && second.blocked.ticket.is_waiting());
    first.try_again();
    assert!(!first.blocked.ticket.is_waiting() && second.blocked.ticket.is_waiting());
    push(&server, b"list");
    assert!(!second.blocked.ticket.is_waiting());
}

#[test]
fn a_new_request_leaves_the_element_to_one_that_retries() {
    let (server, store, target) = node();
    let first = block(&server, &[b"BLMOVE", b"list", &target, b"LEFT", b"LEFT", b"0"]);
    let is_behind = |words: &[&[u8]]| {
        let args = ArgsBuf::build(words);
        let found = lookup(args.args()).unwrap();
        is_behind_retry(&server, &mut store.lock_all(0, 0), found, args.args())
    };
    let of_another_worker = store.lock_keys(0, 0, std::iter::once(&target[..]));
    push(&server, b"list");
    drop(of_another_worker);
    assert!(is_behind(&[b"BLPOP", b"list", b"0"]));
    assert!(!is_behind(&[b"BLPOP", b"list", b"never"]), "it gets its error");
    assert!(!is_behind(&[b"BLPOP", b"other", b"0"]));
    first.blocked.ticket.leave();
    assert!(!is_behind(&[b"BLPOP", b"list", b"0"]));
}
