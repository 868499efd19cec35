//! Opens connections to other servers within the limit of descriptors, and reports when either end has no room.

use crate::net::Stream;
use crate::resp::{Cause, Error, ErrorCode};
use crate::server::descriptors::Purpose;
use crate::state::TOO_MANY_CLIENTS;
use anyhow::{Context, Result};
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

/// The end that has no room for another connection.
#[derive(Debug)]
pub(crate) enum Full {
    Here,
    There,
}

impl fmt::Display for Full {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Full::Here => "this server has too few file descriptors, raise its `ulimit -n`",
            Full::There => "it has too many connections, raise its maxclients or `ulimit -n`",
        })
    }
}

impl std::error::Error for Full {}

/// Connects to `host:port`.
pub(crate) async fn dial(addr: &str, purpose: Purpose) -> Result<Stream> {
    let mut connecting = pin!(Stream::connect(addr));
    // Any poll may open the socket: many connections can wait for the same name to be resolved.
    let checked = poll_fn(|cx| {
        if !purpose.has_room() {
            return Poll::Ready(Err(Full::Here.into()));
        }
        connecting.as_mut().poll(cx).map(|stream| stream.context("cannot connect"))
    });
    checked.await
}

/// Returns whether an error reply means that the server has reached its `maxclients`.
pub(crate) fn is_full(text: &str) -> bool {
    ErrorCode::of(text) == ErrorCode::Err(Cause::MaxClients)
}

/// Returns the error for a client whose own connection to a node has failed, if that was for lack of room.
pub(crate) fn no_room(error: &anyhow::Error, node: &str) -> Option<Error> {
    let full = error.downcast_ref::<Full>()?;
    Some(Error::from(format!(
        "{}: WATCH and CLIENT TRACKING need another connection to node {node}, but {full}",
        TOO_MANY_CLIENTS.text()
    )))
}
