//! Applies the users of a server to its clients: logins, refusals, and changes that concern open connections.

use super::denials::Refusal;
use crate::acl::{Change, Denial, Digest, Lines, Rules};
use crate::config::Setting;
use crate::resp::{Args, Error};
use crate::state::{Client, Server, Topic, Tracking, User};
use rustix::rand::{GetRandomFlags, getrandom};
use std::sync::{Arc, LazyLock};

/// ACL LOG keeps this much of each name, in bytes.
const LOGGED_BYTES_MAX: usize = 1024;

/// The secret by which the coordinator of `up --fixed` logs in to the nodes in its process, whatever their users are.
pub(crate) static PROCESS_SECRET: LazyLock<Option<Digest>> = LazyLock::new(|| {
    let mut secret = [0; 32];
    (getrandom(&mut secret[..], GetRandomFlags::empty()) == Ok(32)).then_some(secret)
});

/// Returns whether the user of a client may have a subscription.
pub(crate) fn may_listen(client: &Client, topic: Topic, name: &[u8]) -> bool {
    client.user().is_none_or(|user| user.permissions.have_channel(name, topic == Topic::Pattern))
}

impl Server {
    /// Returns `default`, if clients need not log in.
    pub(crate) fn open_user(&self) -> Option<Arc<User>> {
        Some(self.users.default_user()).filter(|user| match user.is_defined() {
            true => user.rules.is_on && user.rules.nopass,
            false => !self.config.has_password(),
        })
    }

    /// Returns whether clients must log in.
    pub(crate) fn has_password(&self) -> bool {
        self.open_user().is_none()
    }

    /// Returns whether a user logs in with any password.
    pub(crate) fn lacks_password(&self, user: &User) -> bool {
        if user.is_defined() { user.rules.nopass } else { !self.config.has_password() }
    }

    /// Returns the rules that a user is defined with, or else those of `default` with `requirepass`.
    pub(crate) fn rules_of(&self, defined: Option<&Rules>) -> Rules {
        defined
            .cloned()
            .unwrap_or_else(|| Rules::unlimited(Vec::from_iter(self.config.password_digest())))
    }

    /// Returns the user that a name and a password log in.
    pub(crate) fn verify(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        self.users.find(name).filter(|user| match user.is_defined() {
            true => user.rules.accepts(password),
            false => self.config.password_matches(password) != Some(false),
        })
    }

    /// Changes the users of this server alone. Returns how many were deleted.
    pub(crate) fn change_users(&self, change: &Change) -> Result<u64, Error> {
        self.edit_users(|users| change.apply(users, self.commands))
    }

    /// Replaces its users by those of a stored text. Afterwards, no request is admitted under the old rules.
    pub(crate) fn install_users(&self, text: &str) -> Result<(), Error> {
        self.install_lines(Lines::parse(text.lines())?).map(drop)
    }

    /// Does the same with stored lines. Returns the earlier ones.
    pub(crate) fn install_lines(&self, lines: Lines) -> Result<Lines, Error> {
        self.edit_users(|users| Ok(std::mem::replace(users, lines)))
    }

    fn edit_users<T>(&self, edit: impl FnOnce(&mut Lines) -> Result<T, Error>) -> Result<T, Error> {
        let mut lines = self.users.lines.lock();
        let mut next = lines.clone();
        let result = edit(&mut next)?;
        if self.users.replace(&mut lines, next)? {
            self.review_clients();
        }
        Ok(result)
    }

    /// Closes the connections of deleted users, and those that would receive what their users may no longer see.
    pub(crate) fn review_clients(&self) {
        let monitor = self.commands.iter().find(|entry| entry.full_name == "monitor");
        for client in self.clients.all() {
            let Some(before) = client.user() else { continue };
            let user = client.update_user(&self.users, None);
            if client.is_monitor()
                && !monitor.is_some_and(|entry| user.permissions.always_allow(entry))
            {
                client.kill();
            }
            // It may have cached keys of whose changes it will not be told.
            if client.is_tracking() && user.limits.is_some() && user.limits != before.limits {
                self.tracking.invalidate_all(Tracking::number(client.id));
            }
        }
        self.waiters.users_changed.notify_waiters();
        for channels in [&self.channels, &self.relayed] {
            channels.close_if(|client, topic, name| !may_listen(client, topic, name));
        }
    }

    /// Checks a request of a client, and logs a refusal with this context.
    #[inline]
    pub(crate) fn authorize(
        &self,
        (user, client): (&User, &Client),
        (id, args): (u16, Args<'_>),
        context: &'static str,
    ) -> Result<(), Error> {
        user.check(id, args)
            .map_err(|denial| self.deny(denial, (user, client), (id, args), context))
    }

    /// Checks a blocked request again, before it is served. Returns `None` if the request must wait for an election,
    /// because only the next leader can confirm the cluster's users.
    pub(crate) fn reauthorize(
        &self,
        client: &Client,
        id: u16,
        args: Args<'_>,
    ) -> Option<Result<(), Error>> {
        if self.metadata.is_in_doubt() && !client.connection_state.is_coordinator() {
            let waits = self.process.is_server()
                && !self.is_stopping()
                && self.expects_renewal(self.metadata.granted_until_ms());
            return (!waits).then_some(Err(crate::state::IN_DOUBT));
        }
        let Some(user) = client.user() else { return Some(Ok(())) };
        Some(self.authorize((&user, client), (id, args), "toplevel"))
    }

    #[cold]
    fn deny(
        &self,
        denial: Denial,
        (user, client): (&User, &Client),
        (id, args): (u16, Args<'_>),
        context: &'static str,
    ) -> Error {
        let entry = &self.commands[usize::from(id)];
        self.log_refusal((&user.name, client), denial.subject(entry, args), context);
        denial.error(entry, args)
    }

    /// Adds an entry to ACL LOG.
    pub(crate) fn log_refusal(
        &self,
        (user, client): (&[u8], &Client),
        (reason, object): (&'static str, &[u8]),
        context: &'static str,
    ) {
        let cut = |text: &[u8]| text[..text.len().min(LOGGED_BYTES_MAX)].to_vec();
        let (now, most) =
            (self.now_us() / 1000, self.config.number_of(Setting::AcllogMaxLen) as usize);
        let refusal = Refusal { reason, context, object: cut(object), user: cut(user) };
        let client = cut(client.describe(now, self.commands).as_bytes());
        // A node refuses the calls of scripts, but the clients of a server read ACL LOG at its coordinator.
        self.own_coordinator().unwrap_or(self).denials.lock().note(refusal, client, now, most);
    }
}
