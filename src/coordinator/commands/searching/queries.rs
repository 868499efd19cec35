//! Asks all nodes about an index, and puts the reply to a query together.
//!
//! A scan may take long, so it goes to each node on a dedicated link instead of a shared link. It changes nothing, so the
//! coordinator simply asks all nodes again until their answers fit together. Closing a dedicated link ends the scan at its node.

use super::{KEYS_AT_ONCE, MOVING, PAUSE, Task, checked};
use crate::config::Setting;
use crate::coordinator::router::dedicated::{self, DedicatedLink};
use crate::resp::{self, Args, Error, Output, Proto, Reply, raw};
use crate::search::{
    self, Allowance, Answer, Claim, Grant, Known, Question, Request, Results, Wanted,
};
use crate::server::sleep;
use crate::task::spawn_blocking;
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// More bytes than this are parsed or merged on another thread, so that the worker's other clients do not wait.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// All queries share at most so many times `gather-max`, and at most this part of `maxmemory-clients`.
const SHARED_GATHERS: u64 = 2;
const SHARED_PART: u64 = 2;
/// One question asks for the content of so many rows.
const CONTENT_ROWS_MAX: usize = 10_000;
/// A query is repeated so often if keys of its page vanish meanwhile, so that the next matches take their places. A page
/// of more rows stays short instead, since a busy cache would always change some of them.
const REPEATS_MAX: usize = 2;
const REPEATED_ROWS_MAX: usize = 100;

/// Runs work whose time grows with `bytes`.
async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    spawn_blocking(work).await.unwrap_or(Err(Error::CLUSTER_DOWN))
}

/// The end of an attempt that has not failed.
pub(super) enum Attempt<T> {
    Done(T),
    /// The index is still being built. The query fails with this error if that takes too long.
    Building(Error),
}

/// A request about an index.
#[derive(Clone, Copy)]
pub(super) struct Inquiry<'a> {
    pub(super) task: &'a Task,
    pub(super) index: &'a Known,
    pub(super) args: Args<'a>,
    pub(super) deadline: Instant,
}

/// The reply to a query, and the keys that count as used.
struct Replied {
    reply: Bytes,
    used: Vec<Vec<u8>>,
}

impl Task {
    pub(super) fn inquiry<'a>(
        &'a self,
        index: &'a Known,
        args: Args<'a>,
        timeout: Duration,
    ) -> Inquiry<'a> {
        Inquiry { task: self, index, args, deadline: Instant::now() + timeout }
    }

    pub(super) async fn query(&self, args: Args<'_>) -> Result<Bytes, Error> {
        let index = self.find(args)?;
        let (schema, owned) = (index.schema.clone(), args.to_owned());
        let parse = move || Request::parse(owned.args(), &schema).map(Arc::new);
        let request = compute(args.payload_len(), parse).await?;
        let inquiry = self.inquiry(&index, args, request.timeout);
        let Replied { reply, used } =
            inquiry.repeat(async |grant| inquiry.reply(&request, grant).await).await?;
        // Only now is it known which candidates are hits. If a node misses that, the reply is still right.
        for keys in used.chunks(KEYS_AT_ONCE) {
            self.send("TOUCH", keys).await.ok();
        }
        Ok(reply)
    }

    fn first_claim(&self) -> Claim {
        let config = &self.server().config;
        // A dedicated link gives up on a larger reply, which would look like a failure of the node.
        let of_clients = Some(config.clients_limit()).filter(|&it| it > 0).unwrap_or(u64::MAX);
        let gather_max = config.number_of(Setting::GatherMax);
        let shared = (SHARED_GATHERS * gather_max).min(of_clients / SHARED_PART);
        let nodes = self.router.routes().table().nodes().len().max(1);
        Claim::first(gather_max.min(of_clients) as usize, nodes, shared as usize)
    }
}

impl Inquiry<'_> {
    /// Makes attempts until one has enough memory, and finds the index built. No memory is held between two attempts.
    pub(super) async fn repeat<T>(
        self,
        attempt: impl AsyncFn(&mut Grant<'_>) -> Result<Attempt<T>, Error>,
    ) -> Result<T, Error> {
        let (claim, mut timed_out) =
            (std::cell::Cell::new(self.task.first_claim()), search::TIMED_OUT);
        let with_memory = async || loop {
            let mut grant =
                self.in_time(self.task.server().search.memory.grant(claim.get())).await?;
            match attempt(&mut grant).await {
                Err(error) if error == search::TOO_LARGE => {
                    claim.set(grant.next_claim().ok_or(error)?)
                }
                result => return result,
            }
        };
        loop {
            match self.task.persist(&with_memory).await {
                Ok(Attempt::Done(result)) => return Ok(result),
                Ok(Attempt::Building(error)) => timed_out = error,
                Err(error) => {
                    return Err(if error == search::TIMED_OUT { timed_out } else { error });
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Waits for something until the deadline, or until the client has gone.
    async fn in_time<T>(self, result: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut result = std::pin::pin!(result);
        loop {
            let time_left = self.deadline.saturating_duration_since(Instant::now());
            if self.task.caller.is_gone() {
                return Err(search::ABANDONED);
            } else if time_left.is_zero() {
                return Err(search::TIMED_OUT);
            }
            tokio::select! {
                biased;
                result = &mut result => return result,
                () = sleep(time_left.min(PAUSE)) => {}
            }
        }
    }

    async fn reply(
        self,
        request: &Arc<Request>,
        grant: &mut Grant<'_>,
    ) -> Result<Attempt<Replied>, Error> {
        let mut corpus = None;
        if request.needs_corpus() && self.task.router.sole().is_none() {
            let answer = self.ask(Wanted::Corpus, grant.claim.bytes).await?;
            if let Err(error) = answer.check_built() {
                return Ok(Attempt::Building(error));
            }
            corpus = Some(answer.corpus);
        }
        let mut repeats = 0;
        let results = loop {
            let answer = self.ask(Wanted::Ranks(corpus.clone()), grant.claim.bytes).await?;
            if let Err(error) = answer.check_built() {
                return Ok(Attempt::Building(error));
            }
            let scored_by =
                corpus.clone().or_else(|| request.needs_corpus().then(|| answer.corpus.clone()));
            let (own, mut allowance) = (request.clone(), self.allowance(grant));
            let bytes = answer.bytes() + self.args.payload_len();
            let mut results =
                compute(bytes, move || Results::of(&own, answer, &mut allowance)).await?;
            while let Some(keys) =
                Some(results.lacking(CONTENT_ROWS_MAX)).filter(|it| !it.is_empty())
            {
                let wanted = Wanted::Content { corpus: scored_by.clone(), keys };
                results = self.fetch_content(request, results, wanted, grant).await?;
            }
            if results.lost == 0 || results.len() > REPEATED_ROWS_MAX || repeats == REPEATS_MAX {
                break results;
            }
            repeats += 1;
        };
        let (request, proto) = (request.clone(), self.task.caller.proto());
        compute(results.bytes(), move || {
            let mut output = Output::default();
            let used = results.write(&request, &mut Reply::new(&mut output, proto));
            Ok(Attempt::Done(Replied { reply: output.take(), used }))
        })
        .await
    }

    /// Adds as much content as the grant allows, and enlarges the grant if that is not all.
    async fn fetch_content(
        self,
        request: &Arc<Request>,
        mut results: Results,
        wanted: Wanted,
        grant: &mut Grant<'_>,
    ) -> Result<Results, Error> {
        let answer = self.ask(wanted, grant.claim.left_after(results.bytes())).await?;
        if answer.is_cut {
            grant.expected_bytes = results.expected_bytes(&answer);
            grant.grow()?;
        }
        let (request, mut allowance) = (request.clone(), self.allowance(grant));
        let bytes = results.bytes() + answer.bytes();
        compute(bytes, move || results.complete(&request, answer, &mut allowance).map(|()| results))
            .await
    }

    fn allowance(self, grant: &Grant<'_>) -> Allowance {
        Allowance::new(self.deadline, grant.claim.total_bytes())
    }

    /// Asks all primaries once, and merges their answers. The rows of each may take `bytes_max`.
    pub(super) async fn ask(self, wanted: Wanted, bytes_max: usize) -> Result<Answer, Error> {
        let Inquiry { task, index, args, deadline } = self;
        if task.find(args)?.id != index.id {
            return Err(search::not_found(args.at(1)));
        }
        if task.router.routes().awaits_any_takeover() {
            return Err(Error::CLUSTER_DOWN);
        }
        let question = search::encode(&Question {
            index: index.id,
            wanted,
            user: task.user.limits.clone(),
            command: task.found.full_name.to_owned(),
            timeout_ms: deadline.saturating_duration_since(Instant::now()).as_millis() as u32 + 1,
            bytes_max,
        })?;
        let words: Vec<_> =
            [b"LARDER", &b"SEARCH"[..], &question].into_iter().chain(args.from(0)).collect();
        let mut request = BytesMut::new();
        resp::encode(&mut request, words.into_iter());
        let nodes = 0..task.router.routes().table().nodes().len();
        let dedicated_links: Vec<_> =
            nodes.map(|node| DedicatedLink::new(node, &task.router, Proto::Resp2)).collect();
        let of_node = async |dedicated: &DedicatedLink| {
            checked(dedicated::answer(dedicated.ask(Proto::Resp2, 0, &request, 1)).await)
        };
        // It waits for all nodes even after an error: the scans of further attempts would otherwise pile up.
        let all =
            async { join_all(dedicated_links.iter().map(of_node)).await.into_iter().collect() };
        let replies: Vec<Bytes> = self.in_time(all).await?;
        drop(dedicated_links);
        compute(replies.iter().map(Bytes::len).sum(), move || {
            // A dedicated link whose connection has ended replies with a null.
            let decode =
                |reply: Bytes| search::decode(raw::text(&reply).ok_or(Error::CLUSTER_DOWN)?);
            Answer::merge(replies.into_iter().map(decode).collect::<Result<_, _>>()?).ok_or(MOVING)
        })
        .await
    }
}
