//! Unsent data of a client: replies, and pushed data. If it grows too large, the connection is closed.

use super::Client;
use crate::collections::prefetch::{LINE_BYTES, prefetch_lines};
use crate::config::OutputLimit;
use crate::resp::Output;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum size of unsent pushed data of a client without subscriptions: the output of MONITOR, invalidations.
const PUSHED_BYTES_MAX: u64 = 64 << 20;

impl Client {
    /// Updates the size of its unsent replies. Closes the connection if they exceed the hard limit.
    pub(crate) fn note_owed(&self, bytes: usize, limits: [OutputLimit; 2], now: u64) {
        let limit = self.own_limit(limits);
        self.output_buffer.store(bytes as u64, Relaxed);
        // If all replies have been sent, pushed data is about to be sent.
        let bytes = if bytes == 0 { 0 } else { self.buffers().1 };
        let over = limit.soft > 0 && bytes >= limit.soft;
        let since = match self.owed_since_ms.load(Relaxed) {
            _ if !over => 0,
            0 => now,
            since => since,
        };
        self.note_owed_since(since);
        if limit.hard > 0 && bytes >= limit.hard {
            self.close_for_owing(bytes);
        }
    }

    /// Sets since when its output exceeds the soft limit; 0 if it does not.
    pub(in crate::state) fn note_owed_since(&self, since: u64) {
        let before = self.owed_since_ms.swap(since, Relaxed);
        if (before > 0) != (since > 0) {
            self.share.count_owing(since > 0);
        }
    }

    /// Returns the limit that applies: that of normal clients or that of subscribers.
    fn own_limit(&self, [normal, pubsub]: [OutputLimit; 2]) -> OutputLimit {
        if self.is_subscriber() { pubsub } else { normal }
    }

    /// Closes the connection if its output has exceeded the soft limit for too long.
    pub(crate) fn check_owed(&self, limits: [OutputLimit; 2], now: u64) {
        let limit = self.own_limit(limits);
        let since = self.owed_since_ms.load(Relaxed);
        let bytes = self.buffers().1;
        let over = since > 0 && limit.soft > 0 && bytes >= limit.soft;
        if over && now.saturating_sub(since) > limit.soft_s * 1000 {
            self.close_for_owing(bytes);
        }
    }

    /// Returns the limit for unsent bytes. Once it is reached, [`Client::push`] adds no more.
    fn pushed_max(&self) -> u64 {
        match self.share.messages_max() {
            // It gets only replies that it has asked for, which may hold popped elements.
            _ if self.connection_state.carries_transactions() => u64::MAX,
            _ if !self.is_subscriber() => PUSHED_BYTES_MAX,
            0 => u64::MAX,
            // It passes messages on to many clients, which have limits there.
            limit if self.connection_state.is_coordinator() => limit.max(PUSHED_BYTES_MAX),
            limit => limit,
        }
    }

    /// Returns the number of unsent bytes that the connection has taken and that count towards this limit. As in Redis,
    /// those of a subscriber include its replies. Others may read a reply of any size.
    fn owed(&self) -> u64 {
        let unsent = self.output_buffer.load(Relaxed);
        if self.is_subscriber() { unsent } else { unsent.min(self.taken.load(Relaxed)) }
    }

    /// Pushes data that is not a reply, from any worker. The connection sends it after all pending replies. Closes the
    /// connection if too much is already unsent: the hard limit for subscribers, [`PUSHED_BYTES_MAX`] for others. The
    /// new data itself may have any size. Returns the number of unsent bytes.
    pub(crate) fn push(&self, head: &[u8], rest: &[u8]) -> u64 {
        if self.is_killed() || self.has_left() {
            return 0;
        }
        let (owed, limit) = (self.owed(), self.pushed_max());
        match self.mailbox.push(head, rest, owed, limit, &self.share) {
            Ok((unsent, was_empty)) => {
                self.has_several.store(!was_empty, Relaxed);
                // Otherwise the connection has been woken for earlier data, and will take all of it. One whose client
                // does not read must check the soft limit.
                if was_empty || owed > 0 {
                    self.wake();
                }
                unsent
            }
            Err(owed) => {
                self.close_for_pushed(owed, limit);
                0
            }
        }
    }

    /// Prepares for [`Client::push`] without reading anything: fetches the client itself.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_lines(std::ptr::from_ref(self).addr(), size_of::<Self>().div_ceil(LINE_BYTES));
    }

    /// The next step after [`Client::prefetch`]: fetches the end of its pushed data.
    #[inline]
    pub(crate) fn prefetch_pushed(&self) {
        self.mailbox.prefetch();
    }

    /// Closes the connection because the unsent pushed data, of this client or of all monitors together, is too large.
    pub(crate) fn close_for_pushed(&self, owed: u64, limit: u64) {
        self.mailbox.clear(&self.share);
        tracing::warn!(
            client = self.addr,
            owed,
            limit,
            "client does not read its push messages: connection closed"
        );
        self.share.note_closed(true);
        self.kill();
    }

    /// Returns whether there is unsent pushed data.
    pub(crate) fn has_pushed(&self) -> bool {
        self.share.pushed() > 0
    }

    /// Returns whether a message was added to unsent ones since the last call, and they have less than `bytes` together.
    pub(crate) fn take_more_pushed(&self, bytes: u64) -> bool {
        let has_more = self.has_several.load(Relaxed) && self.share.pushed() < bytes;
        self.has_several.store(false, Relaxed);
        has_more
    }

    /// Appends the pushed data to the output.
    pub(crate) fn take_pushed(&self, out: &mut Output) {
        let bytes = self.mailbox.take(&self.share);
        let is_sent = self.output_buffer.load(Relaxed) == 0;
        let earlier = if is_sent { 0 } else { self.taken.load(Relaxed) };
        self.taken.store(earlier + bytes.len() as u64, Relaxed);
        out.extend_owned(bytes);
    }

    fn close_for_owing(&self, bytes: u64) {
        if !self.is_killed() {
            tracing::warn!(
                client = self.addr,
                bytes,
                "client does not read its replies: closed by client-output-buffer-limit"
            );
            self.share.note_closed(true);
            self.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Clients;
    use crate::state::clients::client::NO_COMMAND;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;
    use std::task::Wake;

    #[test]
    fn what_is_pushed_is_bounded_and_seen() {
        let clients = Clients::default();
        let register = || clients.register(String::new(), String::new(), 0);
        let client = register();
        let long = vec![b'x'; PUSHED_BYTES_MAX as usize];
        client.note(0, NO_COMMAND, -1, 0);
        client.note_buffers(0, 5, 0);
        client.push(b"+", &long);
        assert!(!client.is_killed(), "there was no unsent data before");
        client.take_pushed(&mut Output::default());
        client.push(b"+", &long);
        assert!(!client.is_killed(), "the previous data was taken");
        client.push(b"+", b"x");
        assert!(client.is_killed());
        assert_eq!(client.buffers(), (0, 5));
        let (hard, soft) = (register(), register());
        for client in [&hard, &soft] {
            client.push(b"+", &[b'x'; 98]);
            assert!(
                client.describe(0, &[]).contains(" obl=99 oll=0 omem=99 "),
                "{}",
                client.describe(0, &[])
            );
        }
        hard.note_owed(1, [OutputLimit { hard: 100, soft: 0, soft_s: 0 }; 2], 1);
        assert!(hard.is_killed());
        let limit = OutputLimit { hard: 0, soft: 100, soft_s: 1 };
        soft.note_owed(1, [limit; 2], 1);
        soft.check_owed([limit; 2], 1002);
        assert!(soft.is_killed());
    }

    #[test]
    fn a_connection_is_woken_once_unless_its_client_does_not_read() {
        struct Wakes(AtomicU64);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Relaxed);
            }
        }
        let client = Clients::default().register(String::new(), String::new(), 0);
        let wakes = Arc::new(Wakes(AtomicU64::new(0)));
        client.set_waker(&wakes.clone().into());
        client.note_subscriptions([1, 0, 0]);
        let push = || {
            client.push(b"+", b"x");
            wakes.0.swap(0, Relaxed)
        };
        assert_eq!([push(), push()], [1, 0]);
        client.take_pushed(&mut Output::default());
        assert_eq!([push(), push()], [1, 0]);
        client.note_buffers(0, 5, 0);
        assert_eq!(push(), 1);
    }

    #[test]
    fn a_large_reply_does_not_count_as_pushed() {
        let clients = Clients::default();
        let [reader, monitor] = [(); 2].map(|()| clients.register(String::new(), String::new(), 0));
        let unsent = PUSHED_BYTES_MAX as usize;
        for (client, pushed) in [(&reader, 1), (&monitor, unsent)] {
            client.push(b"+", &vec![b'x'; pushed]);
            client.take_pushed(&mut Output::default());
            // Neither reads what it is sent. For the reader, that is mostly a reply.
            client.note_buffers(0, unsent + 1, 0);
            client.push(b"+", b"x");
        }
        assert!(!reader.is_killed() && monitor.is_killed());
    }

    #[test]
    fn messages_are_bounded_by_the_limit_of_subscribers() {
        let clients = Clients::default();
        let subscriber = || {
            let client = clients.register(String::new(), String::new(), 0);
            client.note_subscriptions([1, 0, 0]);
            client
        };
        let (free, coordinator, limited) = (subscriber(), subscriber(), subscriber());
        coordinator.connection_state.note_coordinator(true);
        let long = vec![b'x'; PUSHED_BYTES_MAX as usize];
        free.push(b"", &long);
        free.push(b"", b"x");
        assert!(!free.is_killed(), "there is no limit");
        free.take_pushed(&mut Output::default());
        clients.memory.set_messages_max(100);
        for client in [&free, &coordinator, &limited] {
            client.push(b"", &[b'x'; 100]);
            client.push(b"", b"x");
        }
        let killed = [&free, &coordinator, &limited].map(|client| client.is_killed());
        assert_eq!(killed, [true, false, true]);
    }
}
