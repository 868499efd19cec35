//! The session of a subscriber or a monitor.

use super::Session;
use crate::resp::{Args, Proto};
use crate::spec::{Spec, flag};
use crate::state::auth::access::may_listen;
use crate::state::{Server, Subscriptions, Topic};
use crate::stats::unix_us;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Listening {
    monitor: Option<Box<Monitor>>,
    subscriptions: Option<Box<Subscriptions>>,
}

#[derive(Default)]
struct Monitor {
    /// On a coordinator: the monitor sees the commands of other coordinators' clients until this is dropped.
    relays: Option<oneshot::Sender<()>>,
}

impl Listening {
    /// Returns the memory of the subscriptions, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.subscriptions.as_ref().map_or(0, |own| own.memory())
    }
}

impl Session {
    /// Returns whether it is a monitor (`MONITOR`).
    pub(crate) fn is_monitoring(&self) -> bool {
        self.listening.monitor.is_some()
    }

    /// Makes it a monitor.
    pub(crate) fn start_monitoring(&mut self, server: &Server) {
        self.listening.monitor.get_or_insert_default();
        self.listens = true;
        self.client.note_monitor(true);
        server.monitors.add(&self.client);
        if self.user.is_outdated() {
            // The change came after the check of the request, and may have missed this monitor.
            server.review_clients();
        }
    }

    /// Records that a monitor also sees the commands of other coordinators' clients, until `relays` is dropped.
    pub(crate) fn monitor_others(&mut self, relays: oneshot::Sender<()>) {
        if let Some(monitor) = &mut self.listening.monitor {
            monitor.relays = Some(relays);
        }
    }

    /// Ends monitoring.
    pub(crate) fn stop_monitoring(&mut self, server: &Server) {
        if self.listening.monitor.take().is_some() {
            self.client.note_monitor(false);
            server.monitors.remove(&self.client);
            self.note_listening();
        }
    }

    /// Returns whether it is a RESP2 client with subscriptions, which could not distinguish messages from most replies.
    pub(crate) fn is_only_subscriber(&self) -> bool {
        self.proto == Proto::Resp2 && self.listening.subscriptions.is_some()
    }

    fn note_listening(&mut self) {
        self.listens = self.is_monitoring() || self.listening.subscriptions.is_some();
    }

    /// Adds a subscription, unless it exists.
    pub(crate) fn subscribe(&mut self, server: &Server, topic: Topic, name: &[u8]) {
        if self.listening.subscriptions.get_or_insert_default().add(topic, name) {
            self.keeps_names = true;
            server.channels_of(&self.client, topic, name).add(topic, name, &self.client);
            // A change of its user after the check of the request may have missed this subscription.
            if self.user.is_outdated() && !may_listen(&self.client, topic, name) {
                self.client.kill();
            }
            self.note_subscriptions();
        }
    }

    /// Takes on subscriptions that the server's channels already list for this connection.
    pub(crate) fn inherit_subscriptions(&mut self, subscriptions: &[(Topic, Vec<u8>)]) {
        for (topic, name) in subscriptions {
            self.listening.subscriptions.get_or_insert_default().add(*topic, name);
        }
        self.keeps_names = true;
        self.note_subscriptions();
    }

    /// Ends a subscription, if it exists. See [`crate::state::Channels::end`].
    pub(crate) fn unsubscribe(&mut self, server: &Server, topic: Topic, name: &[u8]) {
        if self.listening.subscriptions.as_mut().is_some_and(|own| own.remove(topic, name)) {
            server.channels_of(&self.client, topic, name).end(topic, name, self.client.id);
            self.note_subscriptions();
        }
    }

    /// Ends all subscriptions.
    pub(crate) fn unsubscribe_all(&mut self, server: &Server) {
        if self.client.connection_state.is_coordinator() {
            server.channels.end_backlog(&self.client);
        }
        for topic in Topic::ALL {
            for name in self.subscribed(topic) {
                server.channels_of(&self.client, topic, &name).remove(topic, &name, self.client.id);
            }
        }
        if self.listening.subscriptions.take().is_some() {
            self.note_subscriptions();
        }
    }

    /// Returns the names of its subscriptions.
    pub(crate) fn subscribed(&self, topic: Topic) -> Vec<Vec<u8>> {
        let names =
            self.listening.subscriptions.as_ref().map(|own| own.names(topic).iter().cloned());
        names.into_iter().flatten().collect()
    }

    /// Returns the number of subscriptions for replies.
    pub(crate) fn subscriptions(&self, topic: Topic) -> usize {
        self.listening.subscriptions.as_ref().map_or(0, |own| own.count(topic))
    }

    fn note_subscriptions(&mut self) {
        let counts = self
            .listening
            .subscriptions
            .as_ref()
            .map(|own| Topic::ALL.map(|topic| own.names(topic).len()));
        self.client.note_subscriptions(counts.unwrap_or_default());
        self.listening.subscriptions.take_if(|own| own.is_empty());
        self.note_listening();
    }
}

impl Server {
    /// Shows an executed command to monitors.
    pub(crate) fn show(&self, session: &Session, spec: &Spec, args: Args<'_>) {
        let monitors = &self.home_of(session).monitors;
        // Another coordinator has shown the request of its client already.
        if monitors.is_empty() || self.is_from_peer(&session.client) {
            return;
        }
        if spec.has(flag::SKIP_MONITOR) && self.store.is_none() {
            // The script has taken a link, and its handler shows the request only to the monitors of its node.
            return self.show_from(&session.client.addr, session.db(), spec, args);
        }
        monitors.show((&session.client, session.db()), spec, args, unix_us);
    }

    /// Shows a command to monitors. `from` is the address of a client that runs a script, or "lua" for the script.
    pub(crate) fn show_from(&self, from: &str, db: u8, spec: &Spec, args: Args<'_>) {
        if !self.monitors.is_empty() {
            self.monitors.show_from((from, db), spec, args, unix_us);
        }
    }
}
