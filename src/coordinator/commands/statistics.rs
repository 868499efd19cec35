//! LATENCY HISTOGRAM and CONFIG RESETSTAT. Each coordinator counts the commands of its own clients, so these requests
//! go to all coordinators.

use super::peers::{ask, encoded, patience, peers};
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Planned;
use crate::feature::Feature;
use crate::resp::raw::{elements, int, text};
use crate::resp::{Args, Error, Reply};
use crate::server::{Call, Outcome};
use bytes::BytesMut;
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// The number of calls, by the name of the command and the upper end of their bucket in microseconds.
type Histograms = BTreeMap<Vec<u8>, BTreeMap<i64, i64>>;

impl Coordinator {
    /// Executes a command like CONFIG RESETSTAT at the other coordinators, and then here and at the nodes.
    pub(super) fn execute_everywhere(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        // The coordinator that passes the request on tells the nodes itself.
        if call.session.is_internal() {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        }
        match ask_others(call, args) {
            Some(asking) => {
                call.await_first(async { asking.await.into_iter().try_for_each(|it| it.map(drop)) })
            }
            None => self.distribute(call, found, args),
        }
    }

    /// LATENCY HISTOGRAM. As in INFO, a server that does not answer is left out.
    pub(super) fn add_histograms(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        // redis_exporter takes the sum of a histogram from `INFO commandstats`, which covers only this server.
        let is_own = call.session.is_internal() || call.session.client.name() == "redis_exporter";
        let Some(asking) = ask_others(call, args).filter(|_| !is_own) else {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        };
        let coordinator = self.clone();
        call.await_task(async { Ok(asking.await) }, move |call, args, replies| {
            let own = match coordinator.run_here(call, found, args) {
                Ok(own) => own,
                Err(error) => return Some(call.refuse(error)),
            };
            let mut sum = parse(&own).unwrap_or_default();
            let others = replies.iter().flatten().filter_map(|reply| parse(reply)).flatten();
            // This coordinator has logged in at the others with LARDER, which is no command of a client.
            for (name, buckets) in others.filter(|(name, _)| !name.starts_with(b"larder|")) {
                let total = sum.entry(name).or_default();
                buckets.into_iter().for_each(|(us, calls)| *total.entry(us).or_default() += calls);
            }
            Some(call.answer(|_, reply| {
                write(&sum, reply);
                Ok(())
            }))
        })
    }
}

/// Returns a task that gets the replies of the other coordinators. Returns `None` if there are none, or if they have been
/// asked already.
fn ask_others(
    call: &Call<'_>,
    args: Args<'_>,
) -> Option<impl Future<Output = Vec<Result<BytesMut, Error>>> + use<>> {
    let is_due =
        !call.wait.has_begun() && call.server.metadata.supports(Feature::ClusterWideCommands);
    let cluster = call.server.cluster_handle().filter(|_| is_due)?.clone();
    let others = peers(&cluster).filter(|peers| !peers.is_empty())?;
    let (request, patience) = (encoded(args), patience(call));
    Some(async move {
        let asked = others.iter().map(|peer| ask(&cluster, peer, &request, patience));
        let answers = join_all(asked).await.into_iter().zip(&others);
        Vec::from_iter(answers.map(|(answer, peer)| {
            answer.map(|answer| answer.reply).map_err(|error| {
                Error::from(format!(
                    "ERR the coordinator at {} cannot be asked: {error:#}. See `larder cluster status`, and repeat the request",
                    peer.addr
                ))
            })
        }))
    })
}

/// Returns the keys and values of a map, in either protocol.
fn pairs(map: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let elements = elements(map)?;
    let pairs = elements.as_chunks::<2>().0.iter();
    Some(pairs.map(|[key, value]| (&map[key.clone()], &map[value.clone()])).collect())
}

/// Reads a reply to LATENCY HISTOGRAM. There, each bucket includes the calls of the earlier ones.
fn parse(reply: &[u8]) -> Option<Histograms> {
    let mut all = Histograms::new();
    for (name, fields) in pairs(reply)? {
        let (mut buckets, mut earlier) = (BTreeMap::new(), 0);
        for (us, calls) in pairs(pairs(fields)?.get(1)?.1)? {
            let calls = int(calls)?;
            buckets.insert(int(us)?, calls - std::mem::replace(&mut earlier, calls));
        }
        all.insert(text(name)?.to_vec(), buckets);
    }
    Some(all)
}

fn write(all: &Histograms, reply: &mut Reply<'_>) {
    reply.map(all.len());
    for (name, buckets) in all {
        reply.bulk(name);
        reply.map(2);
        reply.bulk(b"calls");
        reply.int(buckets.values().sum());
        reply.bulk(b"histogram_usec");
        reply.map(buckets.len());
        let mut so_far = 0;
        for (&us, calls) in buckets {
            so_far += calls;
            reply.int(us);
            reply.int(so_far);
        }
    }
}
