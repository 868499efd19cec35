//! Executes the commands of a committed branch on the store. Drafted ones find the same values at the same time, so they
//! have the same effects.

use crate::cluster::failover::records::REPLY_BYTES_MAX;
use crate::command::cold::{ColdChanges, needed_values, returning_bytes};
use crate::command::{self, Action, Actor, Context, Found, REPEATED_BYTES_MAX, all, flag};
use crate::node::blocking;
use crate::node::transaction::{self, REPLY_DROPPED, SHORT_BYTES_MAX};
use crate::resp::{Args, Error, Output, Reply};
use crate::server::Session;
use crate::state::transactions::ledger::{Due, Step, UNKEPT, Work};
use crate::state::{NodeHandle, Tracking};
use crate::stats::{Event, Timestamp, WorkerStats};
use crate::store::{Classes, Counting, FillLease, FillStats, Keyspace, Store};
use bytes::BytesMut;

/// Returns the command of a step, unless only its reply matters.
pub(super) fn request(step: &Step) -> Option<(Found, Args<'_>)> {
    step.request.as_ref().map(|(id, args)| (&all()[usize::from(*id)], args.args()))
}

/// Executes a command in a database, and counts it if there are `stats`, unless it is a repeated read. Returns its reply.
pub(super) fn execute(
    cx: &mut Context<'_, '_>,
    (found, args): (Found, Args<'_>),
    (step, db): (&Step, u8),
    stats: Option<&WorkerStats>,
) -> Output {
    let (mut output, start) = (Output::with_capacity(64), Timestamp::now());
    let reply = &mut Reply::new(&mut output, step.proto);
    cx.session.set_db(db);
    let actor = Actor { db, is_quiet: step.is_quiet, writer: step.writer, reader: None };
    let (stats, counting) = (stats.filter(|_| !step.is_repeated), cx.keyspace.counting);
    cx.keyspace.counting = if step.is_repeated { Counting::Nowhere } else { counting };
    let result = cx.execute_as(actor, found, args, reply);
    cx.keyspace.counting = counting;
    if let Err(error) = &result {
        reply.error(error);
        stats.inspect(|stats| stats.error(error.code()));
    }
    if stats.is_some() {
        cx.record(stats, (found, args), Timestamp::now().ns_since(start), result.is_err());
        cx.server.show(cx.session, found.row, args);
    }
    output
}

fn lock<'a>(store: &'a Store, work: &Work, now: u64) -> Keyspace<'a> {
    let (requests, now) = (|| work.steps.iter().filter_map(request), work.now.unwrap_or(now));
    if requests().any(|(found, _)| found.row.lock.is_whole()) {
        return store.lock_all(0, now);
    }
    let keys = requests()
        .flat_map(|(found, args)| found.row.keys.positions(args).map(move |at| args.at(at)));
    let keys = keys.chain(work.reads.iter().map(|(_, key)| &key[..]));
    let keys =
        keys.chain(work.layers.values().flat_map(|layer| layer.leases.keys()).map(Vec::as_slice));
    let mut keys = keys.chain(work.originals.keys().map(|(_, key)| &key[..])).peekable();
    // Without any lock, a round could end between the branch's messages and its end, and a standby would repeat them.
    let any_key = keys.peek().is_none().then_some(&b""[..]);
    store.lock_keys(0, now, keys.chain(any_key))
}

/// Admits the writes of a branch, or refuses all of them.
pub(super) fn make_room(node: &NodeHandle, work: &Work, now: u64) -> Result<(), Error> {
    let requests = work.steps.iter().filter_map(|step| Some((step.db, request(step)?)));
    Ok(transaction::make_room(&node.server, requests, &mut lock(&node.store, work, now))?)
}

/// Refuses a branch that would bring back more cold values for good than fit into memory.
pub(super) fn check_returning(node: &NodeHandle, work: &Work, now: u64) -> Result<(), Error> {
    let requests = work.steps.iter().filter_map(|step| Some((step.db, request(step)?)));
    let writes = requests.map(|(db, (found, args))| (db, &found.row.spec, args));
    returning_bytes(&mut lock(&node.store, work, now), writes).map(drop)
}

/// Returns the keys that a former standby writes without their evicted originals. They stay evicted, rather than get a
/// fragment of their value.
fn fragments(work: &Work) -> Vec<(u8, Vec<u8>)> {
    let mut fragments = Vec::new();
    for step in work.steps.iter().take_while(|_| !work.missing.is_empty()) {
        let Some((found, args)) = request(step) else { continue };
        let keys = found.row.keys.positions(args).map(|at| (step.db, args.at(at).to_vec()));
        fragments.extend(keys.filter(|key| work.missing.contains(key)));
    }
    fragments
}

/// Ends the fill leases that drafts have ended or replaced. Returns those that they have granted.
fn end_leases(store: &Store, work: &mut Work, now: u64) -> Vec<(u8, Vec<u8>, FillLease)> {
    let mut granted = Vec::new();
    for (&db, layer) in &mut work.layers {
        for (key, lease) in layer.leases.drain() {
            store.fills.of(db, &key, now).end(|_| {});
            granted.extend(lease.map(|lease| (db, key, lease)));
        }
    }
    if work.fill_stats != FillStats::default() {
        store.fills.add_stats(&work.fill_stats);
    }
    granted
}

/// Grants them, after the drafted steps: those would void them, and later steps must find them.
fn grant_leases(
    cx: &mut Context<'_, '_>,
    store: &Store,
    granted: &mut Vec<(u8, Vec<u8>, FillLease)>,
) {
    for (db, key, lease) in granted.drain(..) {
        let is_awaited = cx.server.waiters.contains(&key);
        store.fills.of(db, &key, cx.now()).put(FillLease { is_awaited, ..lease });
        if is_awaited {
            // This withdraws the offer of the lease to clients of coordinators.
            cx.ready.push(key);
        }
    }
}

/// Applies a branch and unlocks its slots. Replies with the array of the queued commands' replies, of which those to
/// each member of a batch may take `bytes_max`.
pub(super) fn apply(
    node: &NodeHandle,
    stats: &WorkerStats,
    session: &mut Session,
    Due { id, mut work, epoch, client }: Due,
    bytes_max: usize,
    reply: &mut Reply<'_>,
) {
    let (server, store) = (&*node.server, &*node.store);
    let mut keyspace = lock(store, &work, server.wall.ms(Timestamp::now()));
    let mut granted = end_leases(store, &mut work, keyspace.now);
    // Without their clones, large values are changed in place.
    work.layers.clear();
    work.replaced.iter().for_each(|(&id, &count)| stats.executed(id, count, 0, 0));
    keyspace.defer_eviction();
    for ((db, key), original) in work.originals.drain() {
        keyspace.db = db;
        if !keyspace.contains(&key) {
            keyspace.put_back(&key, original);
        }
    }
    let fragments = fragments(&work);
    let mut cold = store.tier.is_in_use().then(ColdChanges::default);
    let _steps = cold.is_some().then(|| {
        let requests = work.steps.iter().filter_map(|step| Some((step.db, request(step)?)));
        let mut values = needed_values(&mut keyspace, requests);
        values.retain(|value| value.as_ref().known_read().is_none());
        (!values.is_empty()).then(|| store.tier.in_steps.begin(Vec::new(), values))
    });
    // A flush tells nodes that copy keys here by which table it was routed.
    let announced = server.member().filter(|_| keyspace.holds_all());
    announced.inspect(|cluster| cluster.announce(client.id, epoch));
    let mut cx = Context::new(server, session, &mut keyspace);
    reply.array(work.steps.iter().filter(|step| step.is_queued).count());
    let mut outcome = server.waiters.delegated.noted(id).map(|_| Outcome::new(reply.out));
    let has_lease = || server.member().is_some_and(|cluster| cluster.has_lease());
    let (mut member, mut member_start) = (0, 0);
    let mut reads = work.reads.iter().peekable();
    let reader = Tracking::number(work.tracker);
    for (at, mut step) in work.steps.into_iter().enumerate() {
        if std::mem::replace(&mut member, step.member) != step.member {
            member_start = reply.out.len();
            if !cx.ready.is_empty() && !work.is_read && has_lease() {
                blocking::serve_within(node, &mut cx, Some(id));
            }
        }
        if at == work.drafted {
            grant_leases(&mut cx, store, &mut granted);
        }
        if request(&step).is_some_and(|(found, _)| found.row.has(flag::WRITE)) {
            while let Some((_, key)) = reads.next_if(|read| read.0 <= step.writes_before) {
                cx.keyspace.add_reader(key, reader);
            }
        }
        let start = reply.out.len();
        let has_room = start - member_start <= bytes_max && start <= REPEATED_BYTES_MAX;
        let request =
            request(&step).filter(|(found, _)| has_room || !found.row.has(flag::READONLY));
        let output =
            request.map(|request| apply_step(&mut cx, request, &step, (stats, cold.as_mut())));
        match step.reply.take().or(output) {
            _ if !step.is_queued => {}
            Some(mut output) if has_room => reply.append(&mut output),
            Some(mut output) => transaction::append_if_short(reply, &mut output),
            None => reply.error(&REPLY_DROPPED),
        }
        if let Some(outcome) = outcome.as_mut().filter(|_| step.is_queued) {
            outcome.add(reply.out, has_room.then_some(reply.out.len() - start));
        }
    }
    grant_leases(&mut cx, store, &mut granted);
    for (db, key) in fragments.into_iter().chain(cold.into_iter().flat_map(|it| it.lost)) {
        cx.keyspace.db = db;
        cx.keyspace.remove(&key);
    }
    reads.for_each(|(_, key)| cx.keyspace.add_reader(key, reader));
    announced.inspect(|cluster| cluster.forget(client.id));
    outcome.into_iter().for_each(|outcome| outcome.keep(node, id));
    node.ledger.applied(id);
    if !cx.ready.is_empty() && !has_lease() {
        // The slots may have another primary. A retry checks that.
        cx.ready.clear();
        server.waiters.call();
    }
    blocking::serve(node, &mut cx);
    server.timed(Event::EvictionCycle, || cx.keyspace.resume_eviction());
    blocking::finish(node, &mut cx);
}

/// The reply to a commit, which is kept in case its coordinator does not get it.
pub(super) struct Outcome {
    bytes: BytesMut,
}

impl Outcome {
    /// Begins with the head of the array.
    pub(super) fn new(head: &Output) -> Self {
        Outcome { bytes: BytesMut::from(&*head.end(head.len())) }
    }

    /// Adds the reply to a command: the last `len` bytes of the output, if there was room for it.
    pub(super) fn add(&mut self, out: &Output, len: Option<usize>) {
        let fits =
            |&len: &usize| len <= SHORT_BYTES_MAX || self.bytes.len() + len <= REPLY_BYTES_MAX;
        match len.filter(fits) {
            Some(len) => self.bytes.extend_from_slice(&out.end(len)),
            None => self.bytes.extend_from_slice(UNKEPT),
        }
    }

    pub(super) fn keep(self, node: &NodeHandle, id: u64) {
        node.server.waiters.delegated.note(&node.replication, id, self.bytes.freeze());
    }
}

fn apply_step(
    cx: &mut Context<'_, '_>,
    (found, args): (Found, Args<'_>),
    step: &Step,
    (stats, cold): (&WorkerStats, Option<&mut ColdChanges>),
) -> Output {
    (cx.keyspace.db, cx.keyspace.admits_all) = (step.db, true);
    if found.row.has(flag::DENYOOM) {
        command::make_room(cx.server, cx.keyspace, found.row, args).ok();
    }
    if let Some(Err(error)) = cold.map(|it| it.prepare(cx.keyspace, (step.db, found.row, args))) {
        let mut output = Output::default();
        Reply::new(&mut output, step.proto).error(&error);
        return output;
    }
    cx.keyspace.is_muted = !step.events.is_empty();
    // PFMERGE, unlike the others that store a whole value, counts as changing the one that is there.
    let target = (found.action == Action::PutValue && step.events != "$:pfadd").then(|| args.at(2));
    let mut overwritten = target.map(|key| (cx.keyspace.overwritten(key), key));
    let output = execute(cx, (found, args), (step, step.db), Some(stats));
    cx.keyspace.is_muted = false;
    cx.signal_keys(found.row, args);
    // RENAME and COPY report that after their own events.
    if let Some((before, key)) = overwritten.take_if(|_| !step.events.contains("g:")) {
        cx.keyspace.notify_overwritten(before, key);
    }
    for (class, event) in step.events.split(' ').filter_map(|event| event.split_once(':')) {
        if let Some((class, key)) = Classes::parse(class).zip(found.row.keys.first(args)) {
            cx.keyspace.notify(class, event, key);
        }
    }
    if let Some((before, key)) = overwritten {
        cx.keyspace.notify_overwritten(before, key);
    }
    output
}
