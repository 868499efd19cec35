//! Packs the commands of members for their nodes, if none of them needs the reply of another node.

use super::Answer;
use crate::cluster::{NodeId, SlotTable, slot_of};
use crate::command::{Found, Route, Runs, flag, script_named, with_text};
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::transaction::{Origin, Source, Step};
use crate::coordinator::plan::users::as_user;
use crate::coordinator::plan::{Planned, Stop};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::Batch;
use crate::coordinator::router::scheduler::member::{Member, Way, Work};
use crate::coordinator::router::standbys::Near;
use crate::coordinator::transaction::attempt::{Halt, identify_link, tracking_id};
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error};
use crate::script::Digest;
use crate::state::transactions::packed::{Head, Packer};
use bytes::BytesMut;
use futures_util::future::try_join_all;
use std::rc::Rc;
use std::sync::Arc;

/// A node gets the text of a script again after so many others. It keeps only the latest ones that were not loaded.
const SCRIPTS_MAX: usize = 64;

/// The commands of a batch, by node.
pub(super) struct Packed {
    pub(super) table: Arc<SlotTable>,
    /// One for each node of the table, and then one for each of `standbys`. The sources of the answers have the same indexes.
    pub(super) branches: Vec<Packer>,
    /// For a batch of reads, the standby of each node that gets what it may answer. Otherwise empty.
    pub(super) standbys: Vec<Option<Near>>,
    /// One for each member.
    pub(super) answers: Vec<Answer>,
    /// The nodes that have got the text of a script.
    scripts: Vec<(usize, Digest)>,
    /// The links of tracking clients whose ids are not known yet.
    unlinked: Vec<(Rc<Router>, NodeId)>,
}

impl Packed {
    /// Packs members by the current table. No locks may be held, unless the members have been packed before.
    pub(super) async fn new(router: &Router, batch: &Batch) -> Result<Self, Halt> {
        let packed = Packed::as_linked(router, batch)?;
        if packed.unlinked.is_empty() {
            return Ok(packed);
        }
        try_join_all(packed.unlinked.iter().map(|(own, node)| identify_link(own, *node))).await?;
        Some(Packed::as_linked(router, batch)?)
            .filter(|it| it.unlinked.is_empty())
            .ok_or(Halt::Again)
    }

    fn as_linked(router: &Router, Batch { way, members, .. }: &Batch) -> Result<Self, Halt> {
        let table = router.routes().shared_table();
        let nodes = 0..table.nodes().len();
        let with_standbys = nodes.clone().filter(|_| *way == Way::Checked && table.has_pairs());
        let standbys = Vec::from_iter(with_standbys.map(|node| router.near_standby(node)));
        let branches = (0..nodes.len() + standbys.len()).map(|_| Packer::default()).collect();
        let (answers, (scripts, unlinked)) =
            (Vec::with_capacity(members.len()), Default::default());
        let mut packed = Packed { table, branches, standbys, answers, scripts, unlinked };
        for (position, member) in (0..).zip(members) {
            let mut step = |(found, args)| {
                let origin = packed.add(router, (position, member), found, args)?;
                Ok::<_, Halt>(Step { found, proto: member.mode.proto, origin })
            };
            let answer = match &member.work {
                Work::Request(found, request) => Answer::Request(step((*found, request.args()))?),
                Work::Exec(_) => {
                    Answer::Exec(member.requests().map(step).collect::<Result<_, _>>()?)
                }
            };
            packed.answers.push(answer);
        }
        Ok(packed)
    }

    /// Adds a command. Returns where its reply comes from.
    fn add(
        &mut self,
        router: &Router,
        of: (u16, &Member),
        found: Found,
        args: Args<'_>,
    ) -> Result<Origin, Halt> {
        let is_alone = matches!(of.1.work, Work::Request(..));
        let suits = found.row.suits_standbys(args);
        let node = match found.row.route {
            _ if found.is_single_key => {
                Some(router.node_of(&router.routes(), slot_of(args.at(1)))?)
            }
            Route::Split(_) | Route::Channel => None,
            // The keys may be on several nodes by now.
            _ => Some(router.only_node(found, args)?.ok_or(Halt::Again)?),
        };
        if let Some(node) = node {
            let script =
                found.row.run.runs.map(|runs| self.script(router, (node, of.1), runs, args));
            let script = script.transpose()?.flatten();
            let args = script.as_ref().map_or(args, ArgsBuf::args);
            let source =
                self.put(router, of, (node, found, is_alone), suits, |out| args.encode_into(out));
            return Ok(Origin::Node(source));
        }
        let (parts, join) = match router.plan(Class::Fast, found, of.1.mode.db, args) {
            Ok(Planned::Parts(parts, join)) => (parts, join),
            Err(Stop::Fail(error)) if error != Error::CLUSTER_DOWN => {
                return Ok(Origin::Known(encode_error(&error)));
            }
            _ => return Err(Halt::Again),
        };
        let is_alone = is_alone && parts.len() == 1;
        let sources = parts.into_iter().map(|mut part| {
            let encode = |out: &mut BytesMut| out.extend_from_slice(part.request.as_bytes());
            let source = self.put(router, of, (part.node, found, is_alone), suits, encode);
            Source { keys: part.keys, ..source }
        });
        Ok(Origin::Nodes { sources: sources.collect(), join, own: false })
    }

    /// Returns the request by which a node runs a script, unless that is the client's own. A standby must be able to run
    /// it too, so the first one has the text.
    fn script(
        &mut self,
        router: &Router,
        (node, member): (usize, &Member),
        runs: Runs,
        args: Args<'_>,
    ) -> Result<Option<ArgsBuf>, Halt> {
        let script = script_named(router.server(), runs, args).ok_or(Halt::Again)?;
        let mut request = None;
        if !self.scripts.contains(&(node, script.digest)) {
            self.scripts.truncate(if self.scripts.len() < SCRIPTS_MAX { SCRIPTS_MAX } else { 0 });
            self.scripts.push((node, script.digest));
            request = with_text(runs, args, &script);
        }
        Ok(match member.user.as_ref().and_then(|user| user.limits.as_deref()) {
            Some(rules) => Some(as_user(rules, request.as_ref().map_or(args, ArgsBuf::args))),
            None => request,
        })
    }

    fn put(
        &mut self,
        router: &Router,
        (position, member): (u16, &Member),
        (node, found, is_alone): (usize, Found, bool),
        suits_standbys: bool,
        encode: impl FnOnce(&mut BytesMut),
    ) -> Source {
        let standby = self.standbys.get(node).and_then(Option::as_ref);
        let standby = standby.filter(|_| suits_standbys && !member.mode.needs_primaries);
        let is_local =
            router.routes().local(node).is_some() || matches!(standby, Some(Near::Local(_)));
        let part = if standby.is_some() { self.table.nodes().len() + node } else { node };
        let mut head = Head {
            db: member.mode.db,
            proto: member.mode.proto,
            is_quiet: member.mode.is_quiet,
            member: position,
            is_alone,
            is_repeated: member.was_read,
            is_tracked: false,
            tracker: 0,
            client: if is_local { member.client.id } else { 0 },
        };
        if let Some(own) = &member.own {
            self.track(own, (node, found), &mut head);
        }
        Source { part, element: self.branches[part].add(head, encode), keys: Vec::new() }
    }

    /// Attributes a command to its client's own link, for NOLOOP or as the reader of its keys.
    fn track(&mut self, own: &Rc<Router>, (node, found): (usize, Found), head: &mut Head) {
        let (Some(tracker), Some(node)) = (own.tracker(), self.table.node(node).id) else { return };
        head.is_tracked = found.row.has(flag::READONLY) && !tracker.broadcasts;
        if head.is_tracked {
            tracker.note_request();
        } else if !found.row.has(flag::WRITE) {
            return;
        }
        match tracking_id(own, node) {
            Ok(Some(id)) => head.tracker = id,
            Ok(None) => head.is_tracked = false,
            Err(_) if self.unlinked.iter().any(|it| Rc::ptr_eq(&it.0, own) && it.1 == node) => {}
            Err(_) => self.unlinked.push((own.clone(), node)),
        }
    }
}
