//! The registry of connections.

pub(super) mod allowance;
pub(super) mod assignment;
pub(super) mod attend;
pub(super) mod claims;
pub(super) mod client;
mod listed;
pub(super) mod memory;
pub(super) mod monitors;
pub(super) mod pause;
pub(super) mod session;
pub(super) mod tracking;

use crate::resp::Error;
use claims::Claims;
use client::Client;
use memory::{ClientMemory, Share};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// The error for a connection beyond `maxclients` or the limit of file descriptors.
pub(crate) const TOO_MANY_CLIENTS: Error = Error::new("ERR max number of clients reached");

/// The connections of a server.
#[derive(Default)]
pub(crate) struct Clients {
    last_id: Arc<AtomicU64>,
    /// The memory that the server uses for them.
    pub(crate) memory: Arc<ClientMemory>,
    map: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// The slot tables of connected coordinators.
    claims: Claims,
    /// Each running export holds a reference.
    pub(crate) exports: Arc<()>,
    pub(crate) in_transactions: allowance::Held,
}

impl Clients {
    pub(super) fn with_ids(last_id: Arc<AtomicU64>) -> Self {
        Clients { last_id, ..Clients::default() }
    }

    /// Registers a connection.
    pub(crate) fn register(&self, addr: String, laddr: String, now: u64) -> Arc<Client> {
        let id = self.last_id.fetch_add(1, Relaxed) + 1;
        let client = Arc::new(Client::new(id, addr, laddr, now, Share::new(&self.memory)));
        self.map().insert(id, client.clone());
        client
    }

    /// Removes a connection.
    pub(crate) fn remove(&self, client: &Client) {
        self.map().remove(&client.id);
        client.leave();
        client.share.release();
        client.note_owed_since(0);
        self.drop_claim(client);
    }

    /// Returns the number of connections.
    pub(crate) fn len(&self) -> usize {
        self.map().len()
    }

    /// Returns all connections, oldest first.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.map().values().cloned().collect()
    }

    /// Returns the next `most` connections after one with this id, oldest first.
    pub(crate) fn after(&self, id: u64, most: usize) -> Vec<Arc<Client>> {
        self.map().range(id + 1..).take(most).map(|(_, client)| client.clone()).collect()
    }

    /// Returns the connection with this id.
    pub(crate) fn find(&self, id: u64) -> Option<Arc<Client>> {
        self.map().get(&id).cloned()
    }

    /// Ends all blocked requests.
    pub(crate) fn end_waits(&self) {
        self.all().iter().for_each(|client| client.end_wait());
    }

    /// Wakes every connection, so that it notices the shutdown.
    pub(crate) fn wake_all(&self) {
        self.all().iter().for_each(|client| client.wake());
    }

    /// Registers the hash of a coordinator's slot table.
    ///
    /// # Errors
    /// If another connected coordinator uses a different table: the same key would be stored on two nodes.
    pub(crate) fn claim_table(
        &self,
        client: &Client,
        hash: String,
        name: String,
    ) -> Result<(), Error> {
        self.claims.claim(client.id, hash, name)
    }

    /// Removes a coordinator's claim to a slot table.
    pub(crate) fn drop_claim(&self, client: &Client) {
        self.claims.drop(client.id);
    }

    pub(crate) fn map(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, Arc<Client>>> {
        self.map.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Disconnects the clients that use the most memory, until the others use at most `limit` bytes in total; 0 means
    /// no limit. Spares those with `CLIENT NO-EVICT`.
    pub(crate) fn evict(&self, limit: u64) {
        if limit == 0 || self.memory.total() <= limit {
            return;
        }
        let map = self.map();
        let counted = |client: &Client| client.share.counted();
        let mut clients: Vec<(u64, &Arc<Client>)> = map
            .values()
            .filter(|client| !client.is_killed())
            .map(|client| (counted(client), client))
            .filter(|(bytes, _)| *bytes > 0)
            .collect();
        let mut sum: u64 = clients.iter().map(|(bytes, _)| bytes).sum();
        clients.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, client) in clients {
            if sum <= limit {
                break;
            }
            if client.is_no_evict() {
                continue;
            }
            tracing::warn!(
                client = client.addr,
                bytes,
                limit,
                "client evicted: all clients together hold more than maxmemory-clients"
            );
            client.kill();
            client.share.release();
            self.memory.note_evicted();
            sum -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Role, Server, Session};
    use super::memory::STEP as MEMORY_STEP;
    use super::*;
    use crate::config::Config;
    use crate::resp::Output;

    fn register(clients: &Clients) -> Arc<Client> {
        clients.register(String::new(), String::new(), 0)
    }

    #[test]
    fn the_largest_are_closed_first() {
        let clients = Clients::default();
        let all: Vec<_> = (0..4).map(|_| register(&clients)).collect();
        let total = || clients.memory.total();
        for (client, bytes) in all.iter().zip([100_000, 300_000, 400_000]) {
            assert!(client.note_held(bytes));
        }
        all[3].push(b"+", &[b'x'; 200_000]);
        assert_eq!(total(), 1_000_001);
        clients.evict(0);
        clients.evict(1_000_001);
        let killed = || all.iter().map(|client| client.is_killed()).collect::<Vec<_>>();
        assert_eq!(killed(), [false; 4]);
        all[2].set_no_evict(true);
        clients.evict(700_000);
        assert_eq!(killed(), [false, true, false, true]);
        assert_eq!((total(), clients.memory.evicted()), (500_000, 2));
        clients.evict(450_000);
        assert_eq!(killed(), [true, true, false, true]);
        clients.evict(1);
        assert!(!all[2].is_killed());
        for client in &all {
            clients.remove(client);
        }
        assert_eq!(total(), 0);
    }

    /// This includes the connections on which nodes of a fixed list send messages for many subscribers.
    #[test]
    fn coordinators_are_spared() {
        let server = Server::new(Role::Node, Config::default(), None, 1, crate::command::entries());
        let client = register(&server.clients);
        Session::new(client.clone(), &server).introduce("coordinator");
        client.push(b"+", &[b'x'; 100_000]);
        server.clients.evict(1000);
        assert!(!client.is_killed());
    }

    #[test]
    fn what_is_pushed_to_a_closed_client_does_not_count() {
        let clients = Clients::default();
        let client = register(&clients);
        clients.remove(&client);
        client.push(b"+", b"x");
        assert_eq!(clients.memory.total(), 0);
        // Another worker may have checked before the client was removed.
        client.share.note_pushed(1000);
        drop(client);
        assert_eq!(clients.memory.total(), 0);
    }

    #[test]
    fn those_that_owe_too_much_are_counted() {
        let clients = Clients::default();
        let (one, other) = (register(&clients), register(&clients));
        let owes = || clients.memory.has_owing();
        let note = |client: &Client, bytes| {
            let limit = crate::config::OutputLimit { hard: 0, soft: 100, soft_s: 1 };
            client.note_buffers(0, bytes, 0);
            client.note_owed(bytes, [limit; 2], 1);
        };
        note(&one, 99);
        assert!(!owes());
        [&one, &one, &other].into_iter().for_each(|client| note(client, 100));
        note(&one, 0);
        assert!(owes());
        clients.remove(&other);
        assert!(!owes());
    }

    #[test]
    fn they_are_listed_in_parts() {
        let clients = Clients::default();
        let all: Vec<_> = (0..5).map(|_| register(&clients)).collect();
        clients.remove(&all[2]);
        let after = |id| clients.after(id, 2).iter().map(|client| client.id).collect::<Vec<_>>();
        assert_eq!(
            [after(0), after(2), after(4), after(5)],
            [vec![1, 2], vec![4, 5], vec![5], vec![]]
        );
    }

    #[test]
    fn small_changes_do_not_touch_the_total() {
        let clients = Clients::default();
        let client = register(&clients);
        let total = || clients.memory.total();
        for (held, grown, sum) in [
            (MEMORY_STEP - 1, false, 0),
            (MEMORY_STEP, true, MEMORY_STEP),
            (2 * MEMORY_STEP - 1, false, MEMORY_STEP),
            (1, false, MEMORY_STEP),
            (0, false, 0),
            (10 * MEMORY_STEP, true, 10 * MEMORY_STEP),
            (MEMORY_STEP, false, MEMORY_STEP),
        ] {
            assert_eq!(client.note_held(held), grown, "{held}");
            assert_eq!((total(), client.memory()), (sum, held));
        }
        client.push(b"+", b"x");
        assert_eq!((total(), client.memory()), (MEMORY_STEP, MEMORY_STEP + 2));
        client.push(b"+", &[b'x'; 997]);
        assert_eq!((total(), client.memory()), (MEMORY_STEP + 1000, MEMORY_STEP + 1000));
        client.take_pushed(&mut Output::default());
        assert_eq!((total(), client.memory()), (MEMORY_STEP, MEMORY_STEP));
    }

    #[test]
    fn two_coordinators_with_different_tables_cannot_both_have_a_node() {
        let clients = Clients::default();
        let register = || clients.register(String::new(), String::new(), 0);
        let (one, two, other) = (register(), register(), register());
        clients.claim_table(&one, "a".into(), "first".into()).unwrap();
        clients.claim_table(&two, "a".into(), "second".into()).unwrap();
        let refused = clients.claim_table(&other, "b".into(), "third".into()).unwrap_err();
        assert!(refused.text().contains("coordinator first") && refused.text().contains("third"));
        clients.remove(&one);
        clients.remove(&two);
        clients.claim_table(&other, "b".into(), "third".into()).unwrap();
    }
}
