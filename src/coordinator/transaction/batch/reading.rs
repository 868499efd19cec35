//! Executes a batch of reads in one round trip, without locks. Each node says how long ago the keys of each read have
//! changed (`node/participant/reading.rs`). If that is longer than the round trip, all values were current when the
//! batch was sent. Other reads are repeated in a numbered batch, and so are the later ones of their connections.
//!
//! A standby that is nearer than its primary gets that node's share. What it refuses is repeated at the primaries.

use super::packing::Packed;
use super::{Answer, PATIENCE, Run};
use crate::coordinator::link::participants::Inbox;
use crate::coordinator::plan::transaction::{NodeReplies, Source};
use crate::coordinator::router::scheduler::member::{MEMBERS_MAX, Way};
use crate::coordinator::router::standbys::{Near, Neighbour};
use crate::coordinator::transaction::attempt::{Halt, reply_bytes_max};
use crate::resp::raw::text;
use crate::server::sleep;
use crate::slot::Rules;
use crate::state::colocation;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::transactions::packed::{Packer, REFUSED, UNREAD};
use crate::stats::Timestamp;
use bytes::Bytes;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// A node's clock may be faster than this one by a seventh, as `cluster/rules.rs` assumes for leases.
const DRIFT_PART: u64 = 7;

/// Returns whether a read has found its keys as they were so many microseconds before its end. `age` is the node's word.
pub(super) fn was_current(age: u32, elapsed_us: u64) -> bool {
    u64::from(age) > elapsed_us + elapsed_us / DRIFT_PART
}

/// Who has executed a branch.
#[derive(Clone, Copy)]
struct Reader {
    /// The most microseconds between the sending and its reads.
    elapsed_us: u64,
    is_local: bool,
    is_standby: bool,
}

/// What the nodes have replied.
struct Replies {
    answers: Vec<Answer>,
    of_nodes: NodeReplies,
    readers: Vec<Reader>,
}

/// The standbys of other processes that a batch has asked, each with the index of its branch.
type Asked = RefCell<Vec<(usize, Rc<Neighbour>)>>;

impl Run {
    /// Answers the members, or returns them to the queue.
    pub(super) async fn read(mut self) {
        let (members, asked) = (&self.batch.members, Asked::default());
        let is_shared = members.iter().any(|it| it.client.id != members[0].client.id);
        // A node that is silent or busy must not hold up the clients that do not need it, and none needs a standby.
        let patience = async {
            Box::pin(sleep(PATIENCE)).await;
            if !is_shared && asked.borrow().is_empty() {
                std::future::pending::<()>().await;
            }
        };
        let is_counted = Cell::new(false);
        let replies = tokio::select! {
            biased;
            replies = self.ask_nodes(&asked, &is_counted) => replies,
            () = patience => Err(Halt::Again),
        };
        if replies.is_err() && is_counted.get() {
            self.batch.members.iter_mut().for_each(|it| it.was_read = true);
        }
        match (replies, asked.take()) {
            (Ok(replies), asked) => self.check(replies, &asked),
            (Err(_), asked) if asked.is_empty() => self.take_locks(),
            (Err(_), asked) => {
                asked.iter().for_each(|(_, standby)| standby.avoid());
                self.batch.members.iter_mut().for_each(|it| it.mode.needs_primaries = true);
                self.router.scheduler.put_back(&mut self.batch, 0, MEMBERS_MAX);
            }
        }
        self.router.scheduler.release_slots(&mut self.batch.claimed);
    }

    /// Sets `is_counted` while all nodes have got their reads and none has failed. A slow node still counts its reads.
    async fn ask_nodes(&self, asked: &Asked, is_counted: &Cell<bool>) -> Result<Replies, Halt> {
        let (router, rules) = (&self.router, Rules::generation());
        let Packed { table, branches, standbys, answers, .. } =
            Packed::new(router, &self.batch).await?;
        let (nodes, bytes_max) = (table.nodes().len(), reply_bytes_max(router.server()));
        // The time of sending is before any read, and the replies are in the order of the branches.
        let (inbox, sent) = (Inbox::new(), Timestamp::now());
        let elapsed_us = || Timestamp::now().ns_since(sent).div_ceil(1000);
        let mut readers = Vec::with_capacity(branches.len());
        let local_primaries = Vec::from_iter((0..nodes).map(|node| router.routes().local(node)));
        for (part, Packer { bytes: packed, count, .. }) in branches.iter().enumerate() {
            let standby = part.checked_sub(nodes).and_then(|node| standbys[node].as_ref());
            let local = match standby {
                Some(&Near::Local(index)) => Some(index),
                Some(Near::InZone(_)) => None,
                None => local_primaries.get(part).copied().flatten(),
            };
            let (is_local, is_standby) = (local.is_some(), standby.is_some());
            let read_here =
                || router.read_here((local?, is_standby), (packed, bytes_max as usize), None);
            let reply = if *count == 0 { Some(Ok(Bytes::new())) } else { read_here() };
            let elapsed_us =
                reply.as_ref().filter(|_| *count > 0).map_or(u64::MAX, |_| elapsed_us());
            readers.push(Reader { elapsed_us, is_local, is_standby });
            if let Some(reply) = reply {
                inbox.put(reply?);
                continue;
            }
            let (link, verb) = match standby {
                Some(Near::InZone(standby)) => {
                    asked.borrow_mut().push((part, standby.clone()));
                    (standby.link.clone(), Verb::ReadCopy { bytes_max, packed })
                }
                _ => {
                    let id = table.node(part % nodes).id.ok_or(Halt::Again)?;
                    (router.routes().reading_link(id)?, Verb::Read { bytes_max, packed })
                }
            };
            link.line(table.epoch()).await?.send(&inbox, verb, b"", true);
        }
        is_counted.set(true);
        let of_nodes = inbox.replies().await.inspect_err(|_| is_counted.set(false));
        let of_nodes = NodeReplies::new(of_nodes?);
        if colocation::hold().is_some() || rules != Rules::generation() {
            return Err(Halt::Again);
        }
        let elapsed_us = elapsed_us();
        readers.iter_mut().for_each(|it| it.elapsed_us = it.elapsed_us.min(elapsed_us));
        Ok(Replies { answers, of_nodes, readers })
    }

    /// Returns for each client whether one node has executed all its reads. That node has done so at one moment.
    fn have_one_reader(&self, answers: &[Answer]) -> FxHashMap<u64, Option<usize>> {
        let mut only = FxHashMap::default();
        for (member, answer) in self.batch.members.iter().zip(answers) {
            for Source { part, .. } in answer.steps().iter().flat_map(|it| it.origin.sources()) {
                only.entry(member.client.id).or_insert(Some(*part)).take_if(|first| first != part);
            }
        }
        only
    }

    fn check(
        &mut self,
        Replies { answers, mut of_nodes, readers }: Replies,
        asked: &[(usize, Rc<Neighbour>)],
    ) {
        let ages: Vec<Bytes> = of_nodes.last_elements().collect();
        let ages: Vec<&[[u8; 4]]> =
            ages.iter().map(|it| text(it).unwrap_or_default().as_chunks().0).collect();
        for (part, standby) in asked {
            standby.note_reply(ages[*part].iter().any(|&it| u32::from_le_bytes(it) != REFUSED));
        }
        let age_of =
            |it: &Source| ages[it.part].get(it.element).map_or(0, |&it| u32::from_le_bytes(it));
        // Without standbys, nearly all clients of a batch need several nodes.
        let only =
            if asked.is_empty() { FxHashMap::default() } else { self.have_one_reader(&answers) };
        let (mut stopped, mut answered, mut repeated, now) = (Vec::new(), 0, 0, Timestamp::now());
        let stats = self.router.server().stats.worker(self.router.worker).clone();
        for (mut member, answer) in std::mem::take(&mut self.batch.members).into_iter().zip(answers)
        {
            let sources = || answer.steps().iter().flat_map(|it| it.origin.sources());
            let has_one_reader = only.get(&member.client.id).is_some_and(Option::is_some);
            let is_current = |source: &Source| {
                let Reader { elapsed_us, is_standby, .. } = readers[source.part];
                has_one_reader && is_standby || was_current(age_of(source), elapsed_us)
            };
            let is_read = sources().all(|it| age_of(it) != UNREAD);
            let is_refused = sources().any(|it| age_of(it) == REFUSED);
            let is_current = sources().all(is_current);
            let is_behind = stopped.contains(&member.client.id);
            if is_read && is_current && !is_refused && !is_behind {
                answered += 1;
                for step in answer.steps() {
                    let readers = || step.origin.sources().iter().map(|it| readers[it.part]);
                    stats.note_local_reads(readers().all(|it| it.is_local).into());
                    stats.note_standby_reads(readers().any(|it| it.is_standby).into());
                }
                self.answer_member(member, answer, &mut of_nodes, now);
                continue;
            }
            stopped.extend((!is_behind).then_some(member.client.id));
            member.was_read |= is_read;
            member.mode.needs_primaries |= is_refused;
            if !is_current {
                (member.way, repeated) = (Way::Numbered, repeated + 1);
            }
            self.batch.members.push(member);
        }
        let stats = &self.router.server().transactions;
        stats.checked_reads.fetch_add(answered, Relaxed);
        stats.repeated_reads.fetch_add(repeated, Relaxed);
        self.router.scheduler.put_back(&mut self.batch, 0, MEMBERS_MAX);
    }
}
