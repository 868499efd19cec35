//! Subscriptions of a coordinator's clients.
//!
//! The coordinator subscribes to a channel once for all its clients, at the nodes that may publish its messages
//! (`state/channels/home.rs`), and to patterns at every node. It also sends the number of its subscribers, so that PUBLISH
//! counts them. One task does this for all workers, and delivers the messages to the clients.
//!
//! Keyspace notifications (`notify-keyspace-events`) come from the nodes that own the keys, all on the same channels.
//! The coordinator subscribes to such a channel at all nodes, but only the primary of its slot counts the clients.
//!
//! A node of a cluster does the same for clients that are connected to it directly (`node/relay.rs`). It also sends
//! messages that its scripts have published to channels of other nodes. With a fixed list, the coordinator of the script
//! does that (`coordinator/router/publishing.rs`).
//!
//! Subscriptions follow a primary to its standby (`state/channels/backlog.rs`). But messages may be lost when a node
//! without a standby goes down, when a connection breaks and when a slot moves. Then the affected subscribers are
//! disconnected, so that they notice and subscribe again.

mod connection;
mod line;

use super::Router;
use super::publishing::publish;
use super::routes::Routes;
use crate::cluster::{Primary, SlotTable, slot_of};
use crate::feature::Feature;
use crate::server::Server;
use crate::state::{
    Message, Subscription, Topic, Unconfirmed, colocation, home, is_like_events, is_of_each_node,
    is_of_events,
};
use crate::task::spawn_local;
use line::{Confirmation, Line, close};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// Number of messages sent to their nodes after which other tasks run.
const PUBLISHED_PER_TURN: usize = 1000;

/// Keeps the subscriptions at the nodes in line with those of all workers' clients.
pub(crate) async fn follow(router: Rc<Router>, server: Arc<Server>) {
    let mut lines: Vec<Rc<Line>> = Vec::new();
    let mut table = router.routes().shared_table();
    // The messages of scripts whose slots are between two primaries.
    let mut postponed: Vec<Message> = Vec::new();
    loop {
        // It may have changed while messages were sent.
        if Arc::ptr_eq(&table, &router.routes().shared_table()) {
            tokio::select! {
                () = server.relayed.outbox.filled() => {}
                () = router.table_changed() => {}
            }
        }
        // Both may have happened.
        let current = router.routes().shared_table();
        if current.is_awaited() {
            // Another worker, whose clients subscribe, already knows the nodes.
            table = current;
            continue;
        }
        lines.retain(|line| !line.is_over.get());
        let mut messages = Vec::new();
        if !Arc::ptr_eq(&table, &current) {
            messages = std::mem::take(&mut postponed);
            lines.iter().for_each(|line| line.follow(&router.routes()));
            close_moved(&router, &server, &lines, &table);
            table = current;
            // Another node may have to count their clients now.
            let names = server.relayed.names(Topic::Channel).into_iter();
            for name in names.filter(|name| is_of_each_node(name)) {
                follow_one(&router, &server, &mut lines, Topic::Channel, name);
            }
        }
        let news = server.relayed.outbox.take();
        for (topic, name) in news.changed {
            follow_one(&router, &server, &mut lines, topic, name);
        }
        for Unconfirmed { subscriptions, sender } in news.waiting {
            let asked = Rc::new(Confirmation(Some(sender)));
            for subscription in &subscriptions {
                lines.iter().for_each(|line| line.confirm(subscription, &asked));
            }
        }
        // A takeover must not undo the script that has published them.
        let is_settled = match server.node().filter(|_| !news.messages.is_empty()) {
            Some(node) => node.replication.settled().await,
            None => true,
        };
        if is_settled {
            messages.extend(news.messages);
        }
        for (number, message) in messages.into_iter().enumerate() {
            // A newer table may have come meanwhile, but this one keeps the messages of a channel in their order.
            let slot = home::publishing_slot(Topic::Channel, &message.channel);
            if table.primary(slot) == Primary::Unassigned {
                postponed.push(message);
            } else {
                publish(&router, slot, message);
            }
            if (number + 1) % PUBLISHED_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Disconnects the subscribers of channels that have moved to a node without a subscription, or may have been at one
/// since the `last` table: a process that was frozen or cut off skips tables.
fn close_moved(router: &Router, server: &Server, lines: &[Rc<Line>], last: &SlotTable) {
    let routes = router.routes();
    // For a line with a backlog, the node itself knows whether a takeover has lost messages.
    let moves = match lines.iter().all(|line| line.can_resume()) {
        true => routes.table().migrations_since(last),
        false => routes.table().moves_since(last),
    };
    // No node reports keys that expire during a handover.
    let (hides_moves, hides_events) = (moves.are_hidden(), moves.has_new_primaries());
    for topic in Topic::ALL {
        for name in server.relayed.names(topic) {
            let subscription = (topic, name);
            let has = |line: &Rc<Line>| line.has(&subscription);
            // Clients that have just subscribed have missed nothing.
            if !lines.iter().any(has) {
                continue;
            }
            let nodes = sources(&routes, server, &subscription);
            let is_asked = |node| {
                let control = routes.control(node);
                lines.iter().any(|line| line.leads_to(&control) && has(line))
            };
            let mut slots = slots_of(server, topic, &subscription.1).into_iter();
            let has_moved = is_from_all(&subscription) || slots.any(|slot| moves.has_moved(slot));
            let is_hidden = hides_moves || hides_events && is_like_events(&subscription.1);
            if is_hidden && has_moved || nodes.is_empty() || !nodes.into_iter().all(is_asked) {
                close(server, &subscription);
            }
        }
    }
}

fn follow_one(
    router: &Router,
    server: &Arc<Server>,
    lines: &mut Vec<Rc<Line>>,
    topic: Topic,
    name: Vec<u8>,
) {
    let audience = server.relayed.count(topic, &name);
    let subscription = (topic, name);
    if audience == 0 {
        lines.iter().for_each(|line| line.unsubscribe(&subscription));
        return;
    }
    let routes = router.routes();
    let mut nodes = sources(&routes, server, &subscription);
    // Under other rules, messages may come from there before this coordinator knows.
    let hold = colocation::hold().filter(|hold| hold.change.affects(&subscription.1));
    let slots = hold.iter().flat_map(|hold| [&hold.change.old, &hold.change.new]);
    let others = slots.filter_map(|rules| routes.table().home(rules.slot_of(&subscription.1)));
    nodes.extend(others);
    if nodes.is_empty() {
        close(server, &subscription);
    }
    // The slot of the channel may have moved.
    let is_asked = |line: &Rc<Line>| nodes.iter().any(|&node| line.leads_to(&routes.control(node)));
    lines.iter().filter(|line| !is_asked(line)).for_each(|line| line.unsubscribe(&subscription));
    for node in nodes {
        let control = routes.control(node);
        let line = match lines.iter().find(|line| line.leads_to(&control)) {
            Some(line) => line.clone(),
            None => {
                let line = Line::new(routes.table().node(node).number, control, server.clone());
                line.follow(&routes);
                spawn_local(connection::run(line.clone()));
                lines.push(line.clone());
                line
            }
        };
        let has = |slot| routes.table().home(slot) == Some(node);
        let [slot, other] = slots_of(server, topic, &subscription.1);
        // A node of an earlier release would add the subscribers at the home slot to PUBSUB NUMSUB.
        let is_early = has(other) && !server.metadata.supports(Feature::OneOrderOfMessages);
        let counts = has(slot) || !is_of_events(&subscription.1) && !is_early;
        line.subscribe(&subscription, if counts { audience } else { 0 });
    }
}

/// Returns whether all nodes may send messages for a subscription.
fn is_from_all((topic, name): &Subscription) -> bool {
    *topic == Topic::Pattern || (*topic == Topic::Channel && is_of_events(name))
}

/// Returns the two slots whose nodes may publish to a channel. With a fixed list, both are the channel's own.
pub(crate) fn slots_of(server: &Server, topic: Topic, name: &[u8]) -> [u16; 2] {
    if server.cluster_handle().is_some() { home::slots(topic, name) } else { [slot_of(name); 2] }
}

/// Returns the nodes that may send messages for a subscription, or none if a slot of its channel has no node.
fn sources(routes: &Routes, server: &Server, subscription: &Subscription) -> BTreeSet<usize> {
    let ((topic, name), table) = (subscription, routes.table());
    if is_from_all(subscription) {
        return (0..table.nodes().len()).collect();
    }
    let nodes = slots_of(server, *topic, name).into_iter().map(|slot| table.home(slot));
    nodes.collect::<Option<_>>().unwrap_or_default()
}
