//! `LARDER PURGE`: the server sends SCAN and UNLINK to its own service, in the name of the client.
//!
//! So a purge needs no rules of its own for moves, locks, standbys, tracking or the journal, and nodes need not know
//! the command. The connection retries the request after each of these, and checks its user and CLIENT PAUSE again.

use super::{Call, Outcome, Service};
use crate::cluster::{Epoch, SLOTS};
use crate::command::{Found, PurgeOptions, find, lookup, renames};
use crate::resp::{Args, ArgsBuf, Error, ErrorCode, Reply};
use crate::server::colocation::Waits;
use crate::server::metadata;
use crate::server::replies::Replies;
use crate::state::{Client, Server};
use crate::stats::Timestamp;
use crate::store::{SHARDS, SlotCursor};
use crate::task::spawn_local;
use bytes::Bytes;
use redis_protocol::resp2::decode::decode_bytes;
use redis_protocol::resp2::types::BytesFrame;
use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Wake, Waker};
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

/// Begins or continues a purge.
#[cold]
#[inline(never)]
pub(super) fn execute<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
) -> Outcome {
    let earlier = call.pending.take().and_then(|state| state.downcast::<Purge>().ok());
    let mut purge = match earlier.map_or_else(|| Purge::new(call, args).map(Box::new), Ok) {
        Ok(purge) => purge,
        Err(error) => return call.reject_request(error),
    };
    let server = call.server;
    match purge.resume(service, held, call, args.at(2)) {
        Ok(false) => {
            call.session.client.note_active();
            *call.pending = Some(purge);
            Outcome::Wait
        }
        Ok(true) => call.answer(|_, reply| {
            purge.reply(server, reply);
            Ok(())
        }),
        Err(error) if purge.options.is_dry => call.refuse(error),
        Err(error) => call.refuse(Error::from(format!(
            "{}; the purge is incomplete: repeat it (keys deleted: at least {})",
            error.text().trim_end_matches('.'),
            purge.count
        ))),
    }
}

/// Returns the row of a command that a purge consists of, if the client may use it.
fn permitted(call: &Call<'_>, name: &str) -> Result<Found, Error> {
    let is_hidden = renames::of(call.session).is_some_and(|names| names.hides(name.as_bytes()));
    match find(name.as_bytes()).filter(|_| !is_hidden) {
        Some(found) if call.session.user.may_run(found.id) => Ok(found),
        Some(_) => Err(Error::from(format!(
            "NOPERM this user has no permissions to run the '{name}' command, which LARDER PURGE needs"
        ))),
        None => Err(Error::from(format!(
            "ERR rename-command has removed '{name}', which LARDER PURGE needs"
        ))),
    }
}

/// Wakes the connection of a client.
struct Wakeup(Arc<Client>);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

/// The current request of a purge.
enum Request {
    /// Comes first: a fill is then either refused, or early enough for the scan.
    Void,
    Scan,
    Unlink(Vec<Bytes>),
}

struct Purge {
    options: PurgeOptions,
    started: Timestamp,
    /// The table at the start.
    epoch: Epoch,
    request: Request,
    /// Set while the request is being repeated.
    refused_since: Option<Timestamp>,
    is_sent: bool,
    /// These two stand for those of the connection.
    replies: Rc<RefCell<Replies>>,
    pending: Option<Box<dyn Any>>,
    /// That of the next SCAN.
    cursor: u64,
    count: i64,
    /// Matching keys that the user may not delete. Its SCAN would show them, too.
    denied: usize,
    examples: Vec<Vec<u8>>,
}

impl Purge {
    fn new(call: &Call<'_>, args: Args<'_>) -> Result<Self, Error> {
        let options = PurgeOptions::parse(args)?;
        if call.server.member().is_some() {
            return Err(AT_MEMBER);
        }
        permitted(call, "scan")?;
        permitted(call, "unlink")?;
        let mut replies = Replies::new(Rc::default(), 0);
        replies.set_waker(&Waker::from(Arc::new(Wakeup(call.session.client.clone()))));
        let cursor = options.cursor.unwrap_or(0);
        let request = if cursor == 0 && !options.is_dry { Request::Void } else { Request::Scan };
        Ok(Purge {
            started: call.started,
            epoch: call.server.cluster_handle().map_or(0, |cluster| cluster.view().table.epoch),
            request,
            refused_since: None,
            is_sent: false,
            replies: Rc::new(RefCell::new(replies)),
            pending: None,
            cursor,
            count: 0,
            denied: 0,
            examples: Vec::new(),
            options,
        })
    }

    /// Executes at most one request. Returns whether the reply is due; if not, the connection will be woken.
    fn resume<'a, S: Service>(
        &mut self,
        service: &'a S,
        held: &mut S::Held<'a>,
        call: &mut Call<'_>,
        pattern: &[u8],
    ) -> Result<bool, Error> {
        if self.replies.borrow().waiting() > 0 {
            return Ok(false);
        }
        if std::mem::take(&mut self.is_sent) {
            let reply = self.replies.borrow_mut().ready.take();
            if self.may_repeat(&reply)
                && self.refused_since.get_or_insert(call.started).elapsed() < PATIENCE
            {
                metadata::retry_soon(call.session);
                return Ok(false);
            }
            self.refused_since = None;
            if self.advance(call, &reply)? {
                self.check_losses(call.server)?;
                return Ok(true);
            }
        }
        let request = self.encode(pattern, call.session.user.limits.as_deref());
        self.is_sent = self.send(service, held, call, request.args())?;
        if self.is_sent && self.replies.borrow().waiting() == 0 {
            let client = call.session.client.clone();
            spawn_local(async move {
                // The runtime polls for the input of others first.
                tokio::task::yield_now().await;
                client.wake();
            });
        }
        Ok(false)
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

    /// Hands a request to the service. Returns false if it must be retried.
    fn send<'a, S: Service>(
        &mut self,
        service: &'a S,
        held: &mut S::Held<'a>,
        call: &mut Call<'_>,
        args: Args<'_>,
    ) -> Result<bool, Error> {
        let (server, stats, found) = (call.server, call.stats, lookup(args)?);
        if server.is_stopping() {
            return Err(Error::new("ERR the server is stopping"));
        }
        if let Some(waits) = Waits::of(server, call.session)
            && waits.postpone(server, call.session, (found, args))?
        {
            return Ok(false);
        }
        if metadata::is_in_doubt(server, call.session) {
            if metadata::postpone(server, call.session, found, args) {
                return Ok(false);
            }
            if let Some(error) = metadata::refusal(server, call.session, found) {
                return Err(error);
            }
        }
        let started = Timestamp::now();
        let mut inner = Call {
            server,
            session: &mut *call.session,
            replies: &self.replies,
            now: call.now,
            started,
            stats,
            pending: &mut self.pending,
        };
        // Only a link holds these replies back until a standby or a log has the changes.
        inner.session.in_flight.needs_links = true;
        let outcome =
            service.execute(held, &mut inner, found, &args, service.route_key(found, args));
        call.session.in_flight.needs_links = false;
        match outcome {
            Outcome::Wait => return Ok(false),
            Outcome::Refused => {
                stats.rejected(found.id);
                return Ok(true);
            }
            Outcome::Done { failed } => {
                stats.executed(found.id, 1, Timestamp::now().ns_since(started), failed.into());
            }
            Outcome::Pending | Outcome::UnderWay => {}
        }
        server.show(call.session, &found.row.spec, args);
        Ok(true)
    }

    /// Returns whether a reply is a refusal that may pass, and has deleted nothing that the count would lack.
    fn may_repeat(&self, reply: &[u8]) -> bool {
        matches!(ErrorCode::of_reply(reply), Some(ErrorCode::TryAgain | ErrorCode::ClusterDown))
            && (!matches!(self.request, Request::Unlink(_))
                || reply.ends_with(b"nothing was executed\r\n"))
    }

    /// Takes the reply to the current request, and chooses the next one. Returns whether there is none.
    fn advance(&mut self, call: &Call<'_>, reply: &Bytes) -> Result<bool, Error> {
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
                let unlink = permitted(call, "unlink")?.id;
                let matched = keys.len();
                keys.retain(|key| call.session.user.permissions.allow_write(unlink, key));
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

    fn reply(&self, server: &Server, reply: &mut Reply<'_>) {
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
