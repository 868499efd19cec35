//! The attempts of XREAD and XREADGROUP with BLOCK. Unlike a pop, each of them reads all streams at once, like the same
//! request without BLOCK.

use super::Waiting;
use crate::command::flag;
use crate::coordinator::link::waiters::Blocked;
use crate::coordinator::link::wakeups::Wakeup;
use crate::coordinator::plan::merge::Join;
use crate::coordinator::plan::{Part, Planned, Stop};
use crate::resp::raw::{encode_error, first_id, is_busy};
use crate::resp::{Args, ArgsBuf, ErrorCode, is_nothing};
use crate::server::sleep;
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;

/// Pause after a node has refused a request because a slot is moving. It would notify the client again at once.
const PAUSE: Duration = Duration::from_millis(10);

impl Waiting {
    /// Reads the streams whose slots have a primary. After a notification, leaves out those that have had none: their nodes
    /// may be busy. `watched` is empty at the first attempt. Returns the reply, if there is one.
    pub(super) async fn read(&mut self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        self.settle().await;
        if self.is_over() {
            return None;
        }
        let notices: Vec<_> = watched.iter().flatten().filter(|one| one.is_ready()).collect();
        let is_due = |&stream: &usize| {
            let is_quiet = matches!(watched.get(stream), Some(Some(one)) if !one.is_ready());
            let has_primary = !matches!(self.node(stream), Err(Stop::Wait));
            has_primary && (notices.is_empty() || !is_quiet)
        };
        let streams: Vec<usize> = self.blocked.request.numbers().filter(is_due).collect();
        if streams.is_empty() {
            return None;
        }
        let request = self.blocked.request.for_keys(&streams);
        let reply = self.execute(request.args()).await?;
        if has_moved(&reply) {
            sleep(PAUSE).await;
            return None;
        }
        if !reply.starts_with(b"-") {
            notices.iter().for_each(|notice| notice.note_used());
        }
        if is_nothing(&reply) {
            // These have no last entry, so all that they get from now on are new.
            let empty =
                streams.into_iter().filter(|&stream| self.blocked.request.id(stream) == b"+");
            self.start_after(empty.map(|stream| (stream, b"0".to_vec())).collect());
        }
        // As in Redis, a value of another type does not end the wait of XREAD.
        let is_other = !self.is_by_group()
            && notices.is_empty()
            && ErrorCode::of_reply(&reply) == Some(ErrorCode::WrongType);
        let is_ignored = !watched.is_empty() && (is_other || is_busy(&reply));
        (!is_ignored && !is_nothing(&reply)).then_some(reply)
    }

    /// Executes a request without BLOCK. Returns its reply, unless it cannot be executed now.
    async fn execute(&self, args: Args<'_>) -> Option<Bytes> {
        let (parts, join) = match self.only_node(args) {
            Some(node) => (vec![Part::whole(node, self.blocked.db, args)], Join::Whole),
            None if self.is_atomic => return Box::pin(self.transact(args)).await,
            None => match self.router.plan(self.class, self.found, self.blocked.db, args) {
                Ok(Planned::Parts(parts, join)) => (parts, join),
                Err(Stop::Fail(error)) => return Some(encode_error(&error)),
                _ => return None,
            },
        };
        Some(self.router.ask(&self.caller, self.class, parts, join).await)
    }

    fn is_by_group(&self) -> bool {
        self.found.row.has(flag::WRITE)
    }

    /// Replaces each `$` of XREAD by the current last id of its stream, unless the slot has no primary. Entries that are
    /// added between two attempts must not be missed.
    async fn settle(&mut self) {
        if self.is_by_group() {
            // XREADGROUP refuses this id.
            return;
        }
        let (Blocked { request, db, .. }, mut asked) = (&*self.blocked, Vec::new());
        for stream in request.numbers().filter(|&stream| request.id(stream) == b"$") {
            let Ok(node) = self.node(stream) else { continue };
            let last =
                ArgsBuf::build(&[b"XREVRANGE", request.key(stream), b"+", b"-", b"COUNT", b"1"]);
            let parts = vec![Part::whole(node, *db, last.args())];
            asked.push((stream, self.router.ask(&self.caller, self.class, parts, Join::Whole)));
        }
        let mut ids = Vec::new();
        for (stream, reply) in asked {
            ids.extend(first_id(&reply.await).map(|id| (stream, id.to_vec())));
        }
        self.start_after(ids);
    }

    /// Sets the ids after which the streams with these numbers are read. Only for XREAD.
    fn start_after(&mut self, ids: Vec<(usize, Vec<u8>)>) {
        if !ids.is_empty() {
            let request = &mut Rc::make_mut(&mut self.blocked).request;
            *request = request.with_ids(&ids);
        }
    }
}

/// Returns whether a node has refused a request because its slot is moving or has moved.
fn has_moved(reply: &[u8]) -> bool {
    matches!(ErrorCode::of_reply(reply), Some(ErrorCode::Moved | ErrorCode::TryAgain))
}
