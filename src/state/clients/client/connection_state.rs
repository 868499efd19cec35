//! Data about a connection for the attendant, which may have to reply in its place (`server/attendant.rs`).

use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The permissions of a client, and whether its connection is busy.
#[derive(Default)]
pub(crate) struct ConnectionState {
    logged_in: AtomicBool,
    coordinator: AtomicBool,
    transactions: AtomicBool,
    partial: AtomicBool,
    surplus: AtomicBool,
    at_work: AtomicBool,
    reserved: AtomicBool,
    holding: AtomicBool,
    socket: Mutex<()>,
    has_begun: AtomicBool,
    begun: Mutex<Vec<u8>>,
}

impl ConnectionState {
    /// Locks the socket. A coordinator's connection does so during its turns, because another thread may reply to its
    /// heartbeats at any time (`server/heartbeats.rs`).
    pub(crate) fn lock_socket(&self) -> MutexGuard<'_, ()> {
        self.socket.lock()
    }

    /// Locks the socket, unless it is locked.
    pub(crate) fn try_lock_socket(&self) -> Option<MutexGuard<'_, ()>> {
        self.socket.try_lock()
    }

    /// Leaves all input that was read from the socket but not executed, for whoever reads next. Between two turns, the
    /// connection does so with the beginning of a short request, and the attendant with that of a long one.
    pub(crate) fn stash_partial(&self, input: Vec<u8>) {
        *self.begun.lock() = input;
        self.has_begun.store(true, Release);
    }

    /// Returns whether input was left.
    #[inline]
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Acquire)
    }

    /// Takes the input that was left. It is empty if its requests have been answered.
    #[inline]
    pub(crate) fn take_partial(&self) -> Option<Vec<u8>> {
        self.has_begun().then(|| {
            self.has_begun.store(false, Relaxed);
            std::mem::take(&mut *self.begun.lock())
        })
    }

    /// Sets whether it is logged in.
    pub(crate) fn note_login(&self, logged_in: bool) {
        self.logged_in.store(logged_in, Relaxed);
    }

    /// Returns whether it is logged in.
    pub(crate) fn is_logged_in(&self) -> bool {
        self.logged_in.load(Relaxed)
    }

    /// Sets whether it is a coordinator.
    pub(crate) fn note_coordinator(&self, is_coordinator: bool) {
        self.coordinator.store(is_coordinator, Relaxed);
    }

    /// Returns whether it is a coordinator, by proof or by its own statement.
    pub(crate) fn is_coordinator(&self) -> bool {
        self.coordinator.load(Relaxed)
    }

    /// Records that it is a coordinator's link for transactions.
    pub(crate) fn note_transactions(&self) {
        self.transactions.store(true, Relaxed);
    }

    pub(crate) fn carries_transactions(&self) -> bool {
        self.transactions.load(Relaxed)
    }

    /// Records whether its input ends within a request or a MULTI, so that more is about to arrive.
    #[inline]
    pub(crate) fn note_partial(&self, is_partial: bool) {
        self.partial.store(is_partial, Relaxed);
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.partial.load(Relaxed)
    }

    /// Records that there is no room for it as a client: this server is full, or a node that it needs.
    pub(crate) fn note_surplus(&self) {
        self.surplus.store(true, Release);
    }

    /// Returns whether there is no room for it as a client.
    pub(crate) fn is_surplus(&self) -> bool {
        self.surplus.load(Acquire)
    }

    /// Sets whether its connection is in a turn or about to begin one, or has a command that runs in steps.
    pub(crate) fn note_work(&self, at_work: bool) {
        self.at_work.store(at_work, Relaxed);
    }

    /// Sets whether some of its output waits for the standby.
    pub(crate) fn note_holding(&self, holding: bool) {
        self.holding.store(holding, Relaxed);
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.holding.load(Relaxed)
    }

    /// Sets whether only its connection may reply: it is executing requests, or the client has turned replies off.
    #[inline]
    pub(crate) fn reserve(&self, reserved: bool) {
        self.reserved.store(reserved, Relaxed);
    }

    /// Returns whether its connection is busy even if its buffers are empty, or nobody else may reply.
    pub(crate) fn is_at_work(&self) -> bool {
        self.at_work.load(Relaxed) || self.reserved.load(Relaxed)
    }
}
