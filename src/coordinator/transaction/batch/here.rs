//! Answers reads that depend on each other's replies, such as SINTER or a read-only script, without locks on slots. That
//! works if this process has all their keys, at primaries or at standbys.
//!
//! Each step is a checked read (`batch/reading.rs`) that needs no round trip. A member's replies count if none of its keys
//! has changed since the member began. Otherwise, the member stays in its batch, and takes locks.

use super::reading::was_current;
use super::{Answer, Run, note_slow};
use crate::cluster::slot_of;
use crate::command::{Across, Found, Route, Runs, flag};
use crate::config::Setting;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::Planned;
use crate::coordinator::plan::merge::merged;
use crate::coordinator::plan::transaction::{NodeReplies, Origin, Step};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::member::{Condition, Member, Work};
use crate::coordinator::transaction::attempt::{Mode, SCRATCH, reply_bytes_max};
use crate::coordinator::transaction::script;
use crate::resp::raw::{elements, text};
use crate::resp::{Args, ArgsBuf};
use crate::server::Server;
use crate::slot::Rules;
use crate::state::colocation;
use crate::state::transactions::packed::{Head, Packer, REFUSED};
use crate::stats::Timestamp;
use crate::store::Stored;
use bytes::{Bytes, BytesMut};
use std::time::Duration;

/// The worker's other clients wait meanwhile, so no further member of a batch begins after this time.
const RUN_MAX: Duration = Duration::from_millis(20);

/// The reads of one member.
struct Reads<'a> {
    router: &'a Router,
    member: &'a Member,
    began: Timestamp,
    /// A standby has answered a part of the current command.
    has_used_standby: bool,
    /// The indexes of the local nodes that have answered.
    nodes: Vec<usize>,
}

impl Run {
    /// Answers the members that need no locks after all, and removes them from the batch.
    pub(super) fn answer_here(&mut self) {
        let (began, mut stopped) = (Timestamp::now(), Vec::new());
        for mut member in std::mem::take(&mut self.batch.members) {
            let start = Timestamp::now();
            let may_try = !stopped.contains(&member.client.id)
                && Duration::from_nanos(start.ns_since(began)) < RUN_MAX
                && self.has_all_keys(&member);
            let (router, has_used_standby, nodes) = (&*self.router, false, Vec::new());
            let reads = Reads { router, member: &member, began: start, has_used_standby, nodes };
            if let Some(answer) = may_try.then(|| reads.answer()).flatten() {
                let now = Timestamp::now();
                note_slow(router, &member, Duration::from_nanos(now.ns_since(start)));
                self.answer_member(member, answer, &mut NodeReplies::default(), now);
                continue;
            }
            // The client's later requests must not overtake this one.
            stopped.extend((!stopped.contains(&member.client.id)).then_some(member.client.id));
            member.mode.needs_primaries |= may_try;
            self.batch.members.push(member);
        }
    }

    /// Returns whether a member may only read, and whether local nodes have the keys that it names.
    fn has_all_keys(&self, member: &Member) -> bool {
        let router = &self.router;
        let is_local = |&slot: &u16| {
            let node = router.node_of(&router.routes(), slot).ok();
            node.and_then(|node| router.local_reader(node)).is_some()
        };
        !member.mode.needs_primaries
            && matches!(member.condition(), Condition::Connected)
            && member
                .requests()
                .all(|(it, args)| it.row.run.runs.is_some() || it.row.reads_plainly(args))
            && member.slots.iter().all(is_local)
    }
}

impl Reads<'_> {
    fn answer(mut self) -> Option<Answer> {
        let (router, member, rules) = (self.router, self.member, Rules::generation());
        let mode = Mode::new(member.mode.db, member.mode.proto);
        let (mut steps, mut bytes, mut counted) = (Vec::new(), 0, Vec::new());
        for request @ (found, _) in member.requests() {
            let reply = match found.row.run.runs {
                Some(runs) => self.run(runs, request, mode)?,
                None => self.execute(request, mode)?,
            };
            bytes += reply.len() as u64;
            if bytes > reply_bytes_max(router.server()) {
                return None;
            }
            let has_used_standby = std::mem::take(&mut self.has_used_standby);
            counted.extend(found.row.reads_named_keys().then_some(has_used_standby));
            steps.push(Step { found, proto: mode.proto, origin: Origin::Known(reply) });
        }
        // Under other rules of `colocate`, a key may be at another node.
        if colocation::hold().is_some() || rules != Rules::generation() {
            return None;
        }
        let stats = router.server().stats.worker(router.worker);
        stats.note_local_reads(counted.len() as u64);
        stats.note_standby_reads(counted.into_iter().map(u64::from).sum());
        match member.work {
            Work::Request(..) => steps.pop().map(Answer::Request),
            Work::Exec(_) => Some(Answer::Exec(steps)),
        }
    }

    /// Returns the reply to a read-only script or function, which may be an error.
    fn run(&mut self, runs: Runs, request: (Found, Args<'_>), mode: Mode<'_>) -> Option<Bytes> {
        let (router, client) = (self.router, &self.member.client);
        let digest = |server: &Server| server.scripts.libraries.compare(0).0;
        let own = (runs == Runs::Function).then(|| digest(router.server()));
        let read = |call: (Found, Args<'_>), mode: Mode<'_>| self.execute(call, mode);
        let reply = script::run_reading((router, client), request, mode, read)?;
        // A library may just have been loaded through another coordinator.
        let is_current = |own| {
            let all = router.server().local_nodes();
            let has_same = |&index: &usize| all.get(index).is_some_and(|it| digest(it) == own);
            !self.nodes.is_empty() && self.nodes.iter().all(has_same)
        };
        own.is_none_or(is_current).then_some(reply)
    }

    /// Returns the reply to a command, which may be an error.
    fn execute(&mut self, (found, args): (Found, Args<'_>), mode: Mode<'_>) -> Option<Bytes> {
        let (router, row) = (self.router, found.row);
        if !row.reads_plainly(args) || row.has(flag::ADMIN) {
            return None;
        }
        if matches!((row.route, found.across), (Route::OneSlot | Route::Combine, Across::Read))
            && router.only_node(found, args).ok()?.is_none()
        {
            return self.compute((found, args), mode);
        }
        let Planned::Parts(parts, join) = router.plan(Class::Fast, found, mode.db, args).ok()?
        else {
            return None;
        };
        let (mut keys, mut replies) = (Vec::new(), Vec::new());
        for mut part in parts {
            let reader = router.local_reader(part.node);
            let reader = reader.filter(|it| !it.1 || row.suits_standbys(args))?;
            let encode = |out: &mut BytesMut| out.extend_from_slice(part.request.as_bytes());
            replies.push(Ok(self.read(reader, mode, encode, None)?));
            keys.push(part.keys);
        }
        Some(merged(&join, mode.proto, &keys, &replies))
    }

    /// Executes a command on clones of its values, which share their memory with the stored ones.
    fn compute(&mut self, (found, args): (Found, Args<'_>), mode: Mode<'_>) -> Option<Bytes> {
        let (router, mut values) = (self.router, Vec::new());
        let keys = Vec::from_iter(found.row.keys.positions(args).map(|at| args.at(at)));
        for &key in &keys {
            let reader =
                router.local_reader(router.node_of(&router.routes(), slot_of(key)).ok()?)?;
            let encode =
                |out: &mut BytesMut| ArgsBuf::build(&[b"TYPE", key]).args().encode_into(out);
            self.read(reader, mode, encode, Some(&mut values))?;
        }
        let values = keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?)));
        let bulk_max = router.server().config.number_of(Setting::ProtoMaxBulkLen);
        Some(SCRATCH.with_borrow_mut(|scratch| {
            scratch.server.config.set_number_of(Setting::ProtoMaxBulkLen, bulk_max);
            scratch.read(values, mode.proto, args)
        }))
    }

    /// Executes one checked read at a local node. Returns its reply if its keys have not changed since the member began.
    fn read(
        &mut self,
        reader @ (index, is_standby): (usize, bool),
        Mode { db, proto, .. }: Mode<'_>,
        encode: impl FnOnce(&mut BytesMut),
        values: Option<&mut Vec<Option<Stored>>>,
    ) -> Option<Bytes> {
        let (mut packer, member) = (Packer::default(), self.member);
        let head = Head {
            db,
            proto,
            is_quiet: member.mode.is_quiet,
            member: 0,
            is_alone: false,
            is_repeated: member.was_read,
            is_tracked: false,
            tracker: 0,
            client: member.client.id,
        };
        packer.add(head, encode);
        // Only the member's own replies have a limit. A script may read more than it returns.
        let both = self.router.read_here(reader, (&packer.bytes, usize::MAX), values)?.ok()?;
        let elapsed_us = Timestamp::now().ns_since(self.began).div_ceil(1000);
        let [reply, age] = <[_; 2]>::try_from(elements(&both)?).ok()?;
        let age = u32::from_le_bytes(*text(&both[age])?.as_array()?);
        self.has_used_standby |= is_standby;
        self.nodes.extend((!self.nodes.contains(&index)).then_some(index));
        (age < REFUSED && was_current(age, elapsed_us)).then(|| both.slice(reply))
    }
}
