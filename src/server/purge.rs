//! The steps of `LARDER PURGE`: which request comes next, and what its reply means. `server/dispatch/purge.rs` sends them.

use super::replies::Replies;
use crate::cluster::{Epoch, SLOTS};
use crate::command::{Found, PurgeOptions, find, renames};
use crate::resp::{Args, ArgsBuf, Error, ErrorCode, Reply};
use crate::state::{Server, Session};
use crate::stats::Timestamp;
use crate::store::{SHARDS, SlotCursor};
use bytes::Bytes;
use redis_protocol::resp2::decode::decode_bytes;
use redis_protocol::resp2::types::BytesFrame;
use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// The COUNT of each SCAN, and so about the most keys of an UNLINK, which locks their shards together.
const KEYS_PER_SCAN: &[u8] = b"500";
/// How long a refused request is repeated. A long purge should outlast a short outage.
const PATIENCE: Duration = Duration::from_secs(5);
/// With CURSOR, the reply is due after this time.
const STEP: Duration = Duration::from_millis(100);
/// That reply names some of the keys, unless they are long.
const EXAMPLES_MAX: usize = 5;
const EXAMPLE_BYTES_MAX: usize = 256;

const AT_MEMBER: Error = Error::new(
    "ERR this node has only a part of its cluster's keys: send LARDER PURGE to a coordinator",
);
const UNEXPECTED: Error = Error::new("ERR a node has sent an unexpected reply");

/// Returns the row of a command that a purge consists of, if the client may use it.
fn permitted(session: &Session, name: &str) -> Result<Found, Error> {
    let is_hidden = renames::of(session).is_some_and(|names| names.hides(name.as_bytes()));
    match find(name.as_bytes()).filter(|_| !is_hidden) {
        Some(found) if session.user.may_run(found.id) => Ok(found),
        Some(_) => Err(Error::from(format!(
            "NOPERM this user has no permissions to run the '{name}' command, which LARDER PURGE needs"
        ))),
        None => Err(Error::from(format!(
            "ERR rename-command has removed '{name}', which LARDER PURGE needs"
        ))),
    }
}

/// The current request of a purge.
enum Request {
    /// Comes first: a fill is then either refused, or early enough for the scan.
    Void,
    Scan,
    Unlink(Vec<Bytes>),
}

/// What a purge does next.
pub(super) enum Next {
    AwaitReply,
    /// The last request was refused, and is repeated a moment later.
    Pause,
    Send(ArgsBuf),
    /// The client gets its reply.
    End,
}

pub(crate) struct Purge {
    options: PurgeOptions,
    started: Timestamp,
    /// The table at the start.
    epoch: Epoch,
    request: Request,
    /// Set while the request is being repeated.
    refused_since: Option<Timestamp>,
    pub(super) is_sent: bool,
    /// Gets the replies to its requests, in place of the connection.
    pub(super) replies: Rc<RefCell<Replies>>,
    /// That of the next SCAN.
    cursor: u64,
    count: i64,
    /// Matching keys that the user may not delete. Its SCAN would show them, too.
    denied: usize,
    examples: Vec<Vec<u8>>,
}

impl Purge {
    /// `waker` wakes the client's connection.
    pub(super) fn new(
        server: &Server,
        session: &Session,
        waker: &Waker,
        args: Args<'_>,
    ) -> Result<Self, Error> {
        let options = PurgeOptions::parse(args)?;
        if server.member().is_some() {
            return Err(AT_MEMBER);
        }
        permitted(session, "scan")?;
        permitted(session, "unlink")?;
        let mut replies = Replies::new(Rc::default(), 0);
        replies.set_waker(waker);
        let cursor = options.cursor.unwrap_or(0);
        let request = if cursor == 0 && !options.is_dry { Request::Void } else { Request::Scan };
        Ok(Purge {
            started: Timestamp::now(),
            epoch: server.cluster_handle().map_or(0, |cluster| cluster.view().table.epoch),
            request,
            refused_since: None,
            is_sent: false,
            replies: Rc::new(RefCell::new(replies)),
            cursor,
            count: 0,
            denied: 0,
            examples: Vec::new(),
            options,
        })
    }

    /// Takes the reply to the last request, if that has come, and says what follows.
    pub(super) fn next(
        &mut self,
        server: &Server,
        session: &Session,
        pattern: &[u8],
    ) -> Result<Next, Error> {
        if self.replies.borrow().waiting() > 0 {
            return Ok(Next::AwaitReply);
        }
        if std::mem::take(&mut self.is_sent) {
            let reply = self.replies.borrow_mut().ready.take();
            if self.may_repeat(&reply)
                && self.refused_since.get_or_insert_with(Timestamp::now).elapsed() < PATIENCE
            {
                return Ok(Next::Pause);
            }
            self.refused_since = None;
            if self.advance(session, &reply)? {
                self.check_losses(server)?;
                return Ok(Next::End);
            }
        }
        Ok(Next::Send(self.encode(pattern, session.user.limits.as_deref())))
    }

    /// Adds to an error how far the purge has got.
    pub(super) fn explain(&self, error: Error) -> Error {
        if self.options.is_dry {
            return error;
        }
        Error::from(format!(
            "{}; the purge is incomplete: repeat it (keys deleted: at least {})",
            error.text().trim_end_matches('.'),
            self.count
        ))
    }

    fn encode(&self, pattern: &[u8], rules: Option<&str>) -> ArgsBuf {
        match &self.request {
            Request::Void => {
                let mut words: Vec<&[u8]> = vec![b"LARDER", b"VOID", pattern];
                words.extend(rules.map(str::as_bytes));
                ArgsBuf::build(&words)
            }
            Request::Scan => {
                let at = self.cursor.to_string();
                ArgsBuf::build(&[
                    b"SCAN",
                    at.as_bytes(),
                    b"MATCH",
                    pattern,
                    b"COUNT",
                    KEYS_PER_SCAN,
                ])
            }
            Request::Unlink(keys) => {
                let mut words: Vec<&[u8]> = vec![b"UNLINK"];
                words.extend(keys.iter().map(|key| &key[..]));
                ArgsBuf::build(&words)
            }
        }
    }

    /// Returns whether a reply is a refusal that may pass, and has deleted nothing that the count would lack.
    fn may_repeat(&self, reply: &[u8]) -> bool {
        matches!(ErrorCode::of_reply(reply), Some(ErrorCode::TryAgain | ErrorCode::ClusterDown))
            && (!matches!(self.request, Request::Unlink(_))
                || reply.ends_with(b"nothing was executed\r\n"))
    }

    /// Takes the reply to the current request, and chooses the next one. Returns whether there is none.
    fn advance(&mut self, session: &Session, reply: &Bytes) -> Result<bool, Error> {
        // A node that does not know the command has no leases.
        if matches!(self.request, Request::Void)
            && (reply.starts_with(b"+")
                || ErrorCode::of_reply(&reply).is_some_and(ErrorCode::is_unknown))
        {
            self.request = Request::Scan;
            return Ok(false);
        }
        // These replies are the same in RESP3.
        let (frame, _) = decode_bytes(reply).ok().flatten().ok_or(UNEXPECTED)?;
        match (std::mem::replace(&mut self.request, Request::Scan), frame) {
            (_, BytesFrame::Error(text)) => return Err(Error::from(text.to_string())),
            (Request::Unlink(_), BytesFrame::Integer(count)) => self.count += count,
            (Request::Scan, BytesFrame::Array(page)) => {
                let (cursor, mut keys) = parse_page(&page).ok_or(UNEXPECTED)?;
                self.cursor = cursor;
                let unlink = permitted(session, "unlink")?.id;
                let matched = keys.len();
                keys.retain(|key| session.user.permissions.allow_write(unlink, key));
                self.denied += matched - keys.len();
                let short = keys.iter().filter(|key| key.len() <= EXAMPLE_BYTES_MAX);
                let missing = EXAMPLES_MAX - self.examples.len();
                self.examples.extend(short.take(missing).map(|key| key.to_vec()));
                if self.options.is_dry {
                    self.count += keys.len() as i64;
                } else if !keys.is_empty() {
                    self.request = Request::Unlink(keys);
                    return Ok(false);
                }
            }
            _ => return Err(UNEXPECTED),
        }
        Ok(self.cursor == 0 || self.options.cursor.is_some() && self.started.elapsed() >= STEP)
    }

    /// Fails if the count lacks the keys of a failed node. No request need have noticed it: its slots start empty.
    fn check_losses(&self, server: &Server) -> Result<(), Error> {
        // A coordinator without a table has waited for its first one, whose losses are older.
        let Some(cluster) = server.cluster_handle().filter(|_| self.epoch > 0) else {
            return Ok(());
        };
        let view = cluster.view();
        let loss = view.table.losses.iter().find(|loss| loss.epoch > self.epoch);
        loss.map_or(Ok(()), |loss| {
            Err(Error::from(format!("ERR node {} has failed", loss.address)))
        })
    }

    pub(super) fn reply(&self, server: &Server, reply: &mut Reply<'_>) {
        if self.options.cursor.is_none() {
            return reply.int(self.count);
        }
        reply.array(5);
        reply.bulk(self.cursor.to_string().as_bytes());
        reply.int(self.count);
        match percent(server, self.cursor) {
            Some(percent) => reply.int(percent as i64),
            None => reply.null(),
        }
        reply.array(self.examples.len());
        self.examples.iter().for_each(|key| reply.bulk(key));
        reply.int(self.denied as i64);
    }
}

/// Returns the cursor and the keys in a reply to SCAN.
fn parse_page(page: &[BytesFrame]) -> Option<(u64, Vec<Bytes>)> {
    let [BytesFrame::BulkString(cursor), BytesFrame::Array(keys)] = page else { return None };
    let keys = keys.iter().map(|key| match key {
        BytesFrame::BulkString(key) => Some(key.clone()),
        _ => None,
    });
    Some((std::str::from_utf8(cursor).ok()?.parse().ok()?, keys.collect::<Option<_>>()?))
}

/// Returns how far a scan has got. A fixed list may have any servers, whose cursors do not tell.
fn percent(server: &Server, cursor: u64) -> Option<u64> {
    if cursor == 0 {
        Some(100)
    } else if server.cluster_handle().is_some() {
        Some(u64::from(SlotCursor::slot_of(cursor)) * 100 / SLOTS as u64)
    } else {
        server.store.as_ref().map(|_| cursor * 100 / ((SHARDS as u64) << 32))
    }
}
