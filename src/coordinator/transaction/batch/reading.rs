//! Executes a batch of reads in one round trip, without locks. Each node says how long ago the keys of each read have
//! changed (`node/participant/reading.rs`). If that is longer than the round trip, all values were current when the
//! batch was sent. Other reads are repeated in a numbered batch, and so are the later ones of their connections.

use super::packing::Packed;
use super::{Answer, PATIENCE, Run};
use crate::coordinator::link::participants::Inbox;
use crate::coordinator::plan::transaction::{NodeReplies, Source};
use crate::coordinator::router::scheduler::member::{MEMBERS_MAX, Way};
use crate::coordinator::transaction::attempt::{Halt, reply_bytes_max};
use crate::resp::raw::text;
use crate::server::timeout;
use crate::slot::Rules;
use crate::state::colocation;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::transactions::packed::UNREAD;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::sync::atomic::Ordering::Relaxed;

/// A node's clock may be faster than this one by a seventh, as `cluster/rules.rs` assumes for leases.
const DRIFT_PART: u64 = 7;

/// What the nodes have replied, and how many microseconds after the sending.
struct Replies {
    answers: Vec<Answer>,
    of_nodes: NodeReplies,
    elapsed_us: u64,
}

impl Run {
    /// Answers the members, or returns them to the queue.
    pub(super) async fn read(mut self) {
        let members = &self.batch.members;
        let is_shared = members.iter().any(|it| it.client.id != members[0].client.id);
        // A node that is silent or busy must not hold up the clients that do not need it.
        let replies = match is_shared {
            true => timeout(PATIENCE, self.ask_nodes()).await.unwrap_or(Err(Halt::Again)),
            false => self.ask_nodes().await,
        };
        match replies {
            Ok(replies) => self.check(replies),
            Err(_) => self.take_locks(),
        }
        self.router.scheduler.release_slots(&mut self.batch.claimed);
    }

    async fn ask_nodes(&self) -> Result<Replies, Halt> {
        let (router, rules) = (&self.router, Rules::generation());
        let Packed { table, branches, answers, .. } =
            Packed::new(router, &self.batch.members).await?;
        let mut lines = Vec::with_capacity(branches.len());
        for (node, branch) in branches.iter().enumerate() {
            let id = table.node(node).id.filter(|_| branch.count > 0);
            let link = id.map(|id| router.routes().reading_link(id)).transpose()?;
            lines.push(if let Some(link) = link {
                Some(link.line(table.epoch()).await?)
            } else {
                None
            });
        }
        let (inbox, sent) = (Inbox::new(), Timestamp::now());
        let bytes_max = reply_bytes_max(router.server());
        for (line, branch) in lines.iter().zip(&branches) {
            match line {
                Some(line) => {
                    line.send(&inbox, Verb::Read { bytes_max, packed: &branch.bytes }, b"", true)
                }
                None => inbox.put(Bytes::new()),
            }
        }
        let of_nodes = NodeReplies::new(inbox.replies().await?);
        if colocation::hold().is_some() || rules != Rules::generation() {
            return Err(Halt::Again);
        }
        Ok(Replies {
            answers,
            of_nodes,
            elapsed_us: Timestamp::now().ns_since(sent).div_ceil(1000),
        })
    }

    fn check(&mut self, Replies { answers, mut of_nodes, elapsed_us }: Replies) {
        let ages: Vec<Bytes> = of_nodes.last_elements().collect();
        let ages: Vec<&[[u8; 4]]> =
            ages.iter().map(|it| text(it).unwrap_or_default().as_chunks().0).collect();
        let age_of =
            |it: &Source| ages[it.part].get(it.element).map_or(0, |&it| u32::from_le_bytes(it));
        let (least_us, now) = (elapsed_us + elapsed_us / DRIFT_PART, Timestamp::now());
        let (mut stopped, mut answered, mut repeated) = (Vec::new(), 0, 0);
        for (mut member, answer) in std::mem::take(&mut self.batch.members).into_iter().zip(answers)
        {
            let ages = || answer.steps().iter().flat_map(|it| it.origin.sources()).map(age_of);
            let is_read = ages().all(|age| age != UNREAD);
            let is_current = ages().all(|age| u64::from(age) > least_us);
            let is_behind = stopped.contains(&member.client.id);
            if is_read && is_current && !is_behind {
                answered += 1;
                self.answer_member(member, answer, &mut of_nodes, now);
                continue;
            }
            stopped.extend((!is_behind).then_some(member.client.id));
            member.was_read |= is_read;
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
