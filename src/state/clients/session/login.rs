//! The user of a session, and its logins.

use super::Session;
use crate::resp::Error;
use crate::state::auth::logins::FAILURES_MAX;
use crate::state::{Server, User};
use std::sync::Arc;

/// The error for clients of other machines in protected mode.
pub(crate) const DENIED: Error = Error::new(
    "DENIED this server has no password, so it serves only clients on loopback (protected mode). Give it one with \
     --requirepass, LARDER_REQUIREPASS or CONFIG SET requirepass, or, if everybody who can reach it may use it, start it \
     with --protected-mode no.",
);

#[derive(Default)]
pub(super) struct Login {
    failures: u8,
    /// Only coordinators may use the connection (protected mode): the server has no password, and the client is on another
    /// machine.
    is_restricted: bool,
}

impl Session {
    /// Returns whether the client has logged in, or does not need to.
    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.user.is_authenticated
    }

    pub(super) fn set_user(&mut self, server: &Server, user: &Arc<User>) {
        self.user = self.client.update_user(&server.users, Some(user));
        self.client.connection_state.note_login(self.user.is_authenticated);
    }

    /// Takes the new rules of its user, if they have changed.
    #[inline]
    pub(crate) fn refresh_user(&mut self, server: &Server) {
        if self.user.is_outdated() {
            self.user = self.client.update_user(&server.users, None);
            self.closing |= !self.user.is_authenticated;
        }
    }

    /// Gives up its user, and closes after the replies that it owes. Deleting the user would close it at once.
    pub(crate) fn resign(&mut self, server: &Server) {
        self.user = self.client.update_user(&server.users, Some(&server.users.anonymous));
        self.closing = true;
    }

    /// Logs in a user.
    pub(crate) fn log_in(&mut self, server: &Server, user: &Arc<User>) {
        self.set_user(server, user);
        if self.is_internal() {
            self.member.log_out();
            self.set_db(0);
            self.forget_routes(server);
        }
    }

    /// Handles a failed login.
    pub(crate) fn note_failed_login(&mut self, server: &Server) {
        self.login.failures = self.login.failures.saturating_add(1);
        let delay = server.logins.failed(&self.client.addr, self.login.failures.into()).delay;
        if !delay.is_zero() {
            self.pause(delay);
        }
        if !self.may_log_in() {
            self.closing = true;
        }
    }

    /// Returns whether further logins are allowed: there were not too many failures.
    pub(crate) fn may_log_in(&self) -> bool {
        u32::from(self.login.failures) < FAILURES_MAX
    }

    /// Returns whether only coordinators may use it (protected mode).
    pub(crate) fn is_restricted(&self) -> bool {
        self.login.is_restricted
    }

    /// Restricts it to coordinators (protected mode).
    pub(crate) fn restrict(&mut self, server: &Server) {
        self.login.is_restricted = true;
        self.set_user(server, &server.users.anonymous);
    }
}
