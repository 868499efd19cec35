//! Synchronises function libraries between servers. Each coordinator compares its libraries with those of the nodes. If
//! they differ, both sides adopt the newer versions.

use super::functions::library;
use super::notes::note_libraries;
use crate::command::admin::larder::{check_coordinator, number};
use crate::command::row::Context;
use crate::resp::{Args, ArgsBuf, Error, Reply};
use crate::script::Notice;
use crate::state::Server;
use bytes::Bytes;

/// Limit for the time of a change, which no real clock reaches. Without a limit, a change could have the greatest
/// possible time, and no later change could replace it.
const TIME_MAX: u64 = 1 << 62;

/// Parses the time of a change.
fn time(arg: &[u8]) -> Result<u64, Error> {
    number(arg).ok().filter(|&time| time < TIME_MAX).ok_or(Error::NOT_INTEGER)
}

/// Applies the notices of another server.
pub(crate) fn follow(server: &Server, notices: Vec<Notice>) {
    let libraries = &server.scripts.libraries;
    let changes = libraries.changes();
    for notice in libraries.news(notices) {
        match notice.code.as_ref().map(|code| library(server, code)).transpose() {
            Ok(library) => libraries.follow(&notice, library),
            Err(error) => {
                let (name, error) = (&notice.name, error.text());
                tracing::warn!(name, %error, "a function library cannot be loaded here");
            }
        }
    }
    if libraries.changes() != changes {
        note_libraries(server);
    }
}

/// Encodes a notice for another server. The code is empty if the library was removed.
fn words(notice: &Notice) -> [Bytes; 3] {
    let (stamp, name) = (notice.stamp.to_string(), notice.name.clone());
    [stamp.into(), name.into(), notice.code.clone().unwrap_or_default()]
}

/// Parses notices that [`words`] has encoded.
pub(crate) fn read<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Notice>, Error> {
    let (mut words, mut notices) = (words, Vec::new());
    while let Some(stamp) = words.next() {
        let (Some(name), Some(code)) = (words.next(), words.next()) else {
            return Err(Error::SYNTAX);
        };
        let name = String::from_utf8_lossy(name).into_owned();
        let code = Some(Bytes::copy_from_slice(code)).filter(|code| !code.is_empty());
        notices.push(Notice { stamp: time(stamp)?, name, code });
    }
    Ok(notices)
}

/// Builds the request that sends a node the notices about all libraries.
pub(crate) fn notices_request(server: &Server) -> ArgsBuf {
    let words: Vec<_> = server.scripts.libraries.notices().iter().flat_map(words).collect();
    let request = [&b"LARDER"[..], b"LIBRARIES"].into_iter();
    ArgsBuf::build(&request.chain(words.iter().map(|word| &word[..])).collect::<Vec<_>>())
}

/// `LARDER DIGEST latest`: replies with a checksum of the libraries, the time of the latest change, and how often the
/// scripts were flushed.
pub(crate) fn compare(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let (digest, latest) = cx.server.scripts.libraries.compare(time(args.at(2))?);
    let flushes = cx.server.scripts.flushes();
    // A coordinator that is cut off from all ports for members learns only here that there are users.
    let leased =
        (cx.server.metadata.current().stamp.is_leased && cx.session.is_internal()).then_some(1);
    reply.array(3 + usize::from(leased.is_some()));
    for number in [digest, latest, flushes].into_iter().chain(leased) {
        reply.bulk(number.to_string().as_bytes());
    }
    Ok(())
}

/// `LARDER LIBRARIES [stamp name code ...]`: applies the notices of a coordinator, and replies with those of this
/// server.
pub(crate) fn exchange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    follow(cx.server, read(args.from(2))?);
    let notices = cx.server.scripts.libraries.notices();
    reply.array(3 * notices.len());
    notices.iter().flat_map(words).for_each(|word| reply.bulk(&word));
    Ok(())
}
