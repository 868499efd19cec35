//! Requests that depend on the metadata of a cluster: those that edit it, and all while it is in doubt. The same
//! checks hold requests back while a server loads its keys.

use super::replies::Replies;
use super::timers::sleep;
use crate::acl::Change;
use crate::cluster::metadata::Edit;
use crate::cluster::{LEASE_MS, MARGIN_MS};
use crate::command::{self, Found, Outage, Route, Runner, Undo, flag};
use crate::filesystem::deferred;
use crate::resp::{Args, Error, Output, Reply};
use crate::state::{IN_DOUBT, LOADING, Phase, Role, Server, Session};
use crate::stats::WorkerStats;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// For how long after its start a coordinator expects its first grant. A node may have to wait twice as long.
const FIRST_GRANT: Duration = Duration::from_millis(LEASE_MS + MARGIN_MS);
/// Interval at which requests are retried meanwhile.
const RETRY: Duration = Duration::from_millis(10);

/// Returns whether the requests of a client may have to wait or be refused: the server withholds its keys, or the client
/// may have other rights than this member knows. Must be called after the requests were read.
#[inline]
pub(super) fn is_in_doubt(server: &Server, session: &Session) -> bool {
    let is_client = || !(session.is_internal() || session.client.is_inner());
    // A client that has logged in while there was doubt is killed before the doubt ends.
    server.metadata.is_guarded()
        && is_client()
        && (server.metadata.is_in_doubt() || session.client.is_killed())
        || server.withholds_keys() && is_client()
}

/// Returns whether a command works while the server withholds its keys. An operator may need it to end that.
fn works_without_keys(found: Found) -> bool {
    let row = found.row;
    matches!(found.outage, Outage::WorksWithoutKeys | Outage::WorksUntilGranted)
        || row.route == Route::Leader
        || matches!(row.route, Route::Local | Route::Coordinators(_))
            && row.flags & (flag::LOADING | flag::OPERATES) != 0
            && !row.has(flag::READS_ALL)
}

/// Returns whether a command only sets up a connection, or helps to find out what is wrong.
fn is_diagnostic(server: &Server, found: Found) -> bool {
    match found.outage {
        Outage::Works | Outage::WorksWithoutLeader => true,
        Outage::WorksUntilGranted => !server.metadata.was_granted(),
        Outage::WorksWithoutKeys | Outage::Default => found.row.has(flag::NO_AUTH),
    }
}

/// Returns why a client whose rights are in doubt may not use a command, if so.
pub(super) fn refusal(server: &Server, session: &Session, found: Found) -> Option<Error> {
    let is_withheld = server.withholds_keys();
    let is_probe = is_withheld && found.outage == Outage::WorksWithoutLeader;
    if is_diagnostic(server, found) && !is_probe || !session.is_authenticated() {
        return None;
    }
    let knows_rights = !server.metadata.is_in_doubt() && !session.client.is_killed();
    if is_withheld {
        return (is_probe || !knows_rights || !works_without_keys(found)).then_some(LOADING);
    }
    if knows_rights && server.process.is_server() {
        // The server has finished loading since the request was read.
        return None;
    }
    if let Some(why) = server.why_out_of_service() {
        return Some(Error::from(format!("CLUSTERDOWN {why}; nothing was executed")));
    }
    Some(if found.row.keys.is_none() || server.metadata.is_leased() {
        IN_DOUBT
    } else {
        Error::CLUSTER_DOWN
    })
}

/// Returns whether a request of such a client waits, and if so, has it retried. It waits in the first moments of a
/// start, during an election, and while a lone server is late with its own grant or saves for its stop.
pub(super) fn postpone(server: &Server, session: &Session, found: Found, args: Args<'_>) -> bool {
    let patience = match server.role {
        Role::Coordinator => FIRST_GRANT,
        Role::Node if found.row.keys.is_none() => 2 * FIRST_GRANT,
        Role::Node if expects_grant(server) => Duration::ZERO,
        Role::Node => return false,
    };
    // Its user may be one that this member has yet to learn of.
    let names_user = command::names_user(found, args);
    let waits = (names_user && !server.metadata.is_leased() && server.metadata.is_in_doubt()
        || refusal(server, session, found).is_some())
        && (server.started.elapsed() < patience
            || server.withholds_keys() && server.phase() == Phase::Draining
            || expects_grant(server))
        && !server.is_stopping();
    if waits {
        retry_soon(session);
    }
    waits
}

/// Returns whether the doubt should end soon, with the next leader's grant.
pub(super) fn expects_grant(server: &Server) -> bool {
    (server.hides_failovers() || server.process.is_alone())
        && !server.withholds_keys()
        && server.expects_renewal(server.metadata.granted_until_ms())
}

pub(crate) fn retry_soon(session: &Session) {
    let client = session.client.clone();
    spawn_local(async move {
        sleep(RETRY).await;
        client.wake();
    });
}

/// Returns the edit that a request asks for, or `None` if it is executed as outside a cluster.
pub(super) fn edit_of(
    server: &Server,
    found: Found,
    args: Args<'_>,
    undo: &mut Undo,
) -> Result<Option<Edit>, Error> {
    if found.runner != Runner::EditUsers {
        return command::metadata_edit(server, args, undo);
    }
    if let Some(why) = deferred::reason() {
        // A restart would bring back a login that was reported as revoked.
        return Err(Error::from(format!("MISCONF This server {why}. No user was changed")));
    }
    Ok(Some(Edit::Users(command::acl_change(server, args)?)))
}

/// Returns whether this is a lone server at which an edit would change nothing. In a cluster, only the leader can tell.
fn is_in_force(server: &Server, edit: &Edit) -> bool {
    // The answer to ACL LOAD also updates the record of the ACL file.
    if !server.process.is_alone() || matches!(edit, Edit::Users(Change::Load(_))) {
        return false;
    }
    let (members, current) = (server.process.members(), server.metadata.current());
    let is_settled =
        |it: &Arc<Server>| it.metadata.is_idle() && it.metadata.current().stamp == current.stamp;
    let has_own = |it: &Server, name: &str| {
        it.metadata.own_settings(&it.config).iter().any(|own| own == name)
    };
    let is_followed = |name: &str| !members.iter().any(|it| has_own(it, name));
    members.iter().all(is_settled) && current.has_result_of(edit, server.commands, is_followed)
}

/// Submits an edit, and replies when it holds on all members.
pub(super) fn submit(
    server: &Server,
    (session, replies): (&mut Session, &Rc<RefCell<Replies>>),
    stats: &Arc<WorkerStats>,
    (found, edit): (Found, Edit),
    undo: Undo,
) {
    if matches!(&edit, Edit::Users(change) if change.deletes(&session.user.name)) {
        session.resign(server);
    }
    let client = &session.client;
    let submitted = (!is_in_force(server, &edit)).then(|| server.metadata.submit(edit.clone()));
    client.note_command(found.id);
    client.connection_state.note_work(true);
    let place = replies.borrow_mut().reserve(0, true);
    let (client, replies, stats) = (client.clone(), Rc::downgrade(replies), stats.clone());
    let coordinator = server.process.coordinator();
    spawn_local(async move {
        let result = if let Some(submitted) = submitted { submitted.await } else { Ok(Ok(0)) };
        let Ok(result) = result else { return client.kill() };
        client.connection_state.note_work(false);
        coordinator.iter().for_each(|coordinator| undo.finish(coordinator, result.is_ok()));
        stats.executed(found.id, 1, 0, result.is_err().into());
        let mut output = Output::default();
        let mut reply = Reply::new(&mut output, client.proto());
        match (result, edit) {
            (Ok(removed), Edit::Users(change)) => change.reply(removed, &mut reply),
            (Ok(removed), Edit::Unset(_)) => reply.int(removed as i64),
            (Ok(_), _) => reply.ok(),
            (Err(text), _) => {
                let error = Error::from(text);
                reply.error(&error);
                stats.error(error.code());
            }
        }
        if let Some(replies) = replies.upgrade() {
            replies.borrow_mut().fill_from(place, &mut output);
        }
    });
}
