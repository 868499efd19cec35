//! Holds requests back while the rules of `colocate` change, and those of cluster-aware clients while automatic rules
//! would surprise them.

use super::metadata::retry_soon;
use crate::cluster::now_ms;
use crate::command::{Found, Group, Route, Runner, flag};
use crate::resp::{Args, Error};
use crate::slot::{RuleChange, Rules};
use crate::state::colocation::{self, Hold};
use crate::state::{Role, Server, Session};
use std::sync::Arc;

/// For how long after its arrival a cluster-aware client waits for the end of automatic rules.
const REMOVAL_MS: u64 = 5000;

const UNDECIDED: Error = Error::new(
    "CLUSTERDOWN the leader has not decided on a change of colocate; nothing was executed",
);
const NOT_REMOVED: Error = Error::new(
    "TRYAGAIN the rules of colocate-auto are being removed for cluster-aware clients; nothing was executed",
);

/// What the requests of a batch may have to wait for. It must be taken before their slots are computed.
pub(super) struct Waits {
    hold: Option<Arc<Hold>>,
    rules: Arc<Rules>,
}

/// Returns whether a client may compute slots by itself, and would meet automatic rules if it did.
#[inline]
fn may_be_aware(server: &Server, session: &Session) -> bool {
    !session.is_internal() && (server.role == Role::Node || server.is_cluster())
}

/// Returns the keys and channels of a request.
fn names<'a>(found: Found, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let count = match found.row.route {
        Route::Channel => 1,
        Route::Subscribe => usize::MAX,
        _ => 0,
    };
    found.row.keys.positions(args).map(move |at| args.at(at)).chain(args.from(1).take(count))
}

/// Returns whether a request lists the keys of a slot.
fn asks_by_slot(found: Found) -> bool {
    found.row.group == Group::Cluster && matches!(found.row.route, Route::AllNodes(_))
}

/// Returns whether a request may use a name that a change affects.
fn concerns(change: &RuleChange, found: Found, args: Args<'_>) -> bool {
    let row = found.row;
    // Scripts, SORT and DEBUG may use keys that they do not name.
    let may_use_any = row.lock.is_whole() && !row.keys.is_none() || row.has(flag::PROTECTED);
    let is_of_all = row.lock.is_whole() && row.flags & (flag::READONLY | flag::WRITE) != 0;
    may_use_any
        || is_of_all
        || asks_by_slot(found)
        || found.runner == Runner::Export
        || matches!(row.route, Route::Transaction | Route::Watch)
        || names(found, args).any(|name| change.affects(name))
}

impl Waits {
    #[inline(always)]
    pub(super) fn of(server: &Server, session: &Session) -> Option<Self> {
        colocation::may_wait(|| may_be_aware(server, session))
            .then(|| Waits { hold: colocation::hold(), rules: Rules::in_force() })
    }

    /// Returns whether a request waits, and if so, has it retried.
    pub(super) fn postpone(
        &self,
        server: &Server,
        session: &Session,
        (found, args): (Found, Args<'_>),
    ) -> Result<bool, Error> {
        if self.is_held(session, found, args) {
            if !server.metadata.is_granted() {
                return Err(UNDECIDED);
            }
        } else if may_be_aware(server, session) && self.would_surprise(server, found, args) {
            let now = now_ms();
            server.metadata.note_aware_client(now);
            if now >= server.metadata.aware_clients.since_ms() + REMOVAL_MS {
                // A key is then served or redirected, as under any rule.
                return if asks_by_slot(found) { Err(NOT_REMOVED) } else { Ok(false) };
            }
        } else {
            return Ok(false);
        }
        retry_soon(session);
        Ok(true)
    }

    fn is_held(&self, session: &Session, found: Found, args: Args<'_>) -> bool {
        let Some(hold) = &self.hold else { return false };
        // A coordinator subscribes at the next primary before the decision.
        let is_exempt =
            session.is_internal() && (!hold.is_frozen || found.row.route == Route::Subscribe);
        !is_exempt && concerns(&hold.change, found, args)
    }

    /// Returns whether the reply to a request could show an automatic rule.
    fn would_surprise(&self, server: &Server, found: Found, args: Args<'_>) -> bool {
        let row = found.row;
        // Any node passes on the messages of other channels.
        let has_slots = row.group != Group::Pubsub || !row.spec.routing_keys().is_none();
        let is_ruled = |name| self.rules.automatic_for(name).is_some();
        let is_direct = server.role == Role::Node
            && (row.lists_keys() || has_slots && names(found, args).any(is_ruled));
        self.rules.automatic().next().is_some() && (is_direct || asks_by_slot(found))
    }
}
