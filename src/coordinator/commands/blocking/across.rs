//! Attempts on keys of several nodes. Each is one transaction, and nothing is locked in between.

use super::Waiting;
use crate::cluster::slot_of;
use crate::coordinator::link::wakeups::{POLL, Wakeup};
use crate::coordinator::plan::Stop;
use crate::coordinator::transaction::attempt::{Attempt, Halt, Room, When};
use crate::coordinator::transaction::command::submit;
use crate::coordinator::transaction::txn::Txn;
use crate::resp::raw::{is_busy, text};
use crate::resp::{Args, Error, ErrorCode, is_nothing};
use crate::server::sleep;
use crate::state::transactions::ledger::verb::Verb;
use bytes::Bytes;

impl Waiting {
    /// Executes a request without blocking. Returns its reply, unless the client does not wait any more.
    pub(super) async fn transact(&self, args: Args<'_>) -> Option<Bytes> {
        let run = async |attempt: &mut Attempt| self.commit(attempt, args).await;
        let done = Txn::new(&self.router, self.caller.is_quiet, Room::Needed).complete(run).await;
        done.unwrap_or_else(|failure| Some(failure.encode()))
    }

    async fn commit(&self, attempt: &mut Attempt, args: Args<'_>) -> Result<Option<Bytes>, Halt> {
        let origin = submit(attempt, (self.found, args), self.mode(), When::AtCommit).await?;
        attempt.prepare().await?;
        if self.is_over() {
            return Ok(None);
        }
        Ok(Some(origin.reply(self.caller.proto(), &attempt.commit().await?)))
    }

    /// Like [`Waiting::pop`], but sees all keys at one moment.
    pub(super) async fn pop_across(&self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        let has_owner = |key: &usize| !matches!(self.node(*key), Err(Stop::Wait));
        let mut keys: Vec<usize> = self.blocked.request.numbers().filter(has_owner).collect();
        while !keys.is_empty() && !self.is_over() {
            let run = async |attempt: &mut Attempt| self.pop_first(attempt, &keys, watched).await;
            let error = match Txn::new(&self.router, self.caller.is_quiet, Room::Needed)
                .complete(run)
                .await
            {
                Ok(reply) => return reply,
                Err(failure) => failure.encode(),
            };
            if watched.is_empty()
                || !(is_busy(&error) || ErrorCode::of_reply(&error) == Some(ErrorCode::TryAgain))
            {
                return Some(error);
            }
            // A busy node must not hide the elements of another.
            let count = keys.len();
            keys.retain(|&key| notice(watched, key).is_some());
            if keys.len() == count {
                // The client would be notified again at once.
                sleep(POLL).await;
                break;
            }
        }
        None
    }

    /// Pops from the first of the keys with these numbers that has something for the client.
    async fn pop_first(
        &self,
        attempt: &mut Attempt,
        keys: &[usize],
        watched: &[Option<Wakeup>],
    ) -> Result<Option<Bytes>, Halt> {
        let (request, kind) = (&self.blocked.request, self.found.row.group.kind());
        // One that arrives later may be about an element that this attempt does not see.
        let notices: Vec<_> = keys.iter().map(|&key| notice(watched, key)).collect();
        attempt.note_keys(self.found, request.args());
        attempt.lock(keys.iter().map(|&key| slot_of(request.key(key))).collect()).await?;
        for key in keys.iter().map(|&key| request.key(key)) {
            attempt.ask(slot_of(key), Verb::Probe { db: self.blocked.db, kind, key })?;
        }
        let states = attempt.replies().await?;
        for ((&key, state), notice) in keys.iter().zip(states).zip(notices) {
            match (text(&state).unwrap_or_default(), watched.is_empty()) {
                (b"other", true) => return Err(Halt::Fail(Error::WRONG_TYPE)),
                (b"ready", _) | (b"promised", false) => {
                    let request = request.for_key(key);
                    let reply = self.commit(attempt, request.args()).await?;
                    let is_taken = reply.as_ref().is_some_and(|reply| !reply.starts_with(b"-"));
                    if is_taken && !self.puts_back(request.args()) {
                        notice.into_iter().for_each(Wakeup::note_used);
                    }
                    return Ok(reply.filter(|reply| !is_nothing(reply)));
                }
                _ => notice.into_iter().for_each(Wakeup::note_used),
            }
        }
        Ok(None)
    }
}

/// Returns the notification about the key with this number, if it has arrived.
fn notice(watched: &[Option<Wakeup>], key: usize) -> Option<&Wakeup> {
    watched.get(key)?.as_ref().filter(|one| one.is_ready())
}
