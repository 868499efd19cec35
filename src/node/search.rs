//! `LARDER SEARCH`: a node's share of a search. It runs on a thread of its own, so the worker serves others meanwhile.

use super::Node;
use super::member::NO_LEASE;
use crate::cluster::now_ms;
use crate::command::{self, Found};
use crate::resp::{Args, Error, Output, Reply};
use crate::search::{self, Allowance, Question, Scope, Signals};
use crate::server::{Call, Outcome, Replies, sleep};
use crate::slot::Rules;
use crate::state::NodeHandle;
use crate::task::{spawn_blocking, spawn_local};
use bytes::Bytes;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The position of the client's request among the arguments.
const REQUEST: usize = 3;
const POLL: Duration = Duration::from_micros(500);
/// So often a running scan is checked for whether its coordinator still waits.
const WATCH: Duration = Duration::from_millis(20);
const SHORT_SCAN_MAX: Duration = Duration::from_millis(50);
const OUTDATED: Error = Error::new("TRYAGAIN slots or indexes have just changed");

impl Node {
    #[cold]
    pub(super) fn search(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if self.store.request_each(0, call.now).is_err() {
            return call.reject_request(call.server.scripts.running.busy());
        }
        let (node, stats, client) =
            (self.node.clone(), call.stats.clone(), call.session.client.clone());
        let place = call.replies.borrow_mut().reserve(args.payload_len(), false);
        call.replies.borrow_mut().watches_input = true;
        let (replies, args, arrived) =
            (Rc::downgrade(call.replies), args.to_owned(), Instant::now());
        client.connection_state.note_work(true);
        spawn_local(async move {
            let turn = node.server.search.scans.acquire().await;
            let is_awaited = |it: &Replies| it.awaits(place) && !it.has_input_ended;
            let is_gone = || replies.upgrade().is_none_or(|it| !is_awaited(&it.borrow()));
            if is_gone() {
                return client.kill();
            }
            let (own, began) = (node.clone(), Instant::now());
            let signals = Arc::<Signals>::default();
            let of_scan = signals.clone();
            let scan = spawn_blocking(move || (answer(&own, args.args(), arrived, of_scan), args));
            let watch = async {
                while !is_gone() {
                    sleep(WATCH).await;
                }
                signals.is_abandoned.store(true, Relaxed);
                pending().await
            };
            let give_way = async {
                sleep(SHORT_SCAN_MAX).await;
                signals.is_paused.store(true, Relaxed);
                drop(turn);
                let _turn = node.server.search.long_scans.acquire().await;
                signals.is_paused.store(false, Relaxed);
                pending().await
            };
            let scanned = tokio::select! {
                biased;
                scanned = scan => scanned,
                never = watch => never,
                never = give_way => never,
            };
            let Ok((result, args)) = scanned else { return client.kill() };
            let (ns, request) = (began.elapsed().as_nanos() as u64, args.args().inner(REQUEST));
            let command = command::lookup(request).unwrap_or(found).id;
            // The coordinator asks again with a larger allowance.
            let has_failed = result.as_ref().is_err_and(|it| *it != search::TOO_LARGE);
            stats.executed(command, 1, ns, has_failed.into());
            node.server.note_slow(ns, command, request, &client);
            client.connection_state.note_work(false);
            let mut output = Output::default();
            let mut reply = Reply::new(&mut output, client.proto());
            match result {
                Ok(answer) => reply.bulk_shared(&answer),
                Err(error) => reply.error(&error),
            }
            if let Some(replies) = replies.upgrade() {
                replies.borrow_mut().fill_from(place, &mut output);
            }
        });
        Outcome::UnderWay
    }
}

/// Returns the encoded answer, if this node has served the same keys from before the scan until after it.
fn answer(
    node: &NodeHandle,
    args: Args<'_>,
    arrived: Instant,
    signals: Arc<Signals>,
) -> Result<Bytes, Error> {
    let server = &*node.server;
    let (question, request) = (search::decode::<Question>(args.at(2))?, args.inner(REQUEST));
    let command = command::find(question.command.as_bytes()).ok_or(Error::SYNTAX)?.id;
    let user = question.user.map(|rules| server.users.carried(rules.as_bytes())).transpose()?;
    let may_read =
        |key: &[u8]| user.as_ref().is_none_or(|it| it.permissions.allow_read(command, key));
    let fences = server.member().and_then(|it| it.fences.as_ref()).ok_or(NO_LEASE)?;
    let fence = || Some(fences.current()).filter(|it| it.holds(now_ms())).ok_or(NO_LEASE);
    let (index, before) = (server.search.index(question.index).ok_or(OUTDATED)?, fence()?);
    let rules = Rules::in_force().number;
    let scope =
        Scope { slots: before.slots(), rules, may_read: &may_read, now: server.now_us() / 1000 };
    let deadline = arrived + Duration::from_millis(question.timeout_ms.into());
    let allowance = Allowance { deadline, bytes: question.bytes_max, signals };
    // Waiting for all locks, as a flush does, would make later transactions wait too.
    let prepared = node.ledger.prepared();
    while !prepared.is_empty() && !prepared.is_disjoint(&node.ledger.prepared()) {
        allowance.check_time()?;
        std::thread::sleep(POLL);
    }
    let answer = search::answer(&index, &scope, question.wanted, request, allowance)?;
    let after = fence()?;
    if after.epoch() != before.epoch()
        || after.slots() != before.slots()
        || Rules::in_force().number != rules
    {
        return Err(OUTDATED);
    }
    search::encode(&answer).map(Bytes::from)
}
