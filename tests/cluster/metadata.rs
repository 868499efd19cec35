//! What a cluster stores for all its members.

mod large;
mod levels;
mod settings;
mod users;

use crate::util::{EVENTUALLY, Server, Value, ok, wait_for};

/// Sends requests on a new connection. Returns the first error or the last reply, or `None` if it is closed.
pub(super) fn ask(server: &Server, requests: &[&str]) -> Option<Value> {
    let (mut conn, mut reply) = (server.conn(), None);
    for request in requests {
        conn.send(request);
        reply = conn.try_read(EVENTUALLY);
        if matches!(reply, None | Some(Value::Error(_))) {
            break;
        }
    }
    reply
}

/// Does the same until the server hears the authority: leases lapse on a busy machine.
#[track_caller]
pub(super) fn served(server: &Server, requests: &[&str]) -> Value {
    let mut reply = None;
    wait_for(&format!("{requests:?} is served"), || {
        let is_final =
            |reply: &Value| !is_error(reply, "CLUSTERDOWN") && !is_error(reply, "TRYAGAIN");
        reply = ask(server, requests).filter(is_final);
        reply.is_some()
    });
    reply.unwrap()
}

#[track_caller]
pub(super) fn done(server: &Server, requests: &[&str]) {
    assert_eq!(served(server, requests), ok(), "{requests:?}");
}

#[track_caller]
pub(super) fn refused(server: &Server, requests: &[&str], words: &str) {
    let reply = served(server, requests);
    assert!(is_error(&reply, words), "{requests:?}: {reply:?}");
}

pub(super) fn is_error(reply: &Value, words: &str) -> bool {
    matches!(reply, Value::Error(_)) && reply.text().contains(words)
}

#[track_caller]
pub(super) fn parameter(server: &Server, name: &str) -> String {
    served(server, &[&format!("CONFIG GET {name}")]).items()[1].text()
}
