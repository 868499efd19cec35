//! EXEC through a coordinator. The queued commands are grouped by node, each group is a transaction there, and the
//! replies are restored to the order of the queue. Atomic on each node, not across them.
//!
//! An EXEC that fails must not change anything, including the session and this server. So the whole queue is planned
//! first, without executing anything: [`PredictedSession`] tracks the effects of SELECT and HELLO in the queue. Then
//! the nodes execute their groups. When they have succeeded, this server executes its own part; until then, the
//! connection executes nothing else (`coordinator/commands/exec.rs`).

use super::failure::FailedExec;
use super::merge::{Join, merged};
use super::users::{as_user, carried};
use super::{Part, Planned, Stop};
use crate::cluster::SlotTable;
use crate::command::{
    Found, PredictedSession, Route, flag, queued, script_keys, script_named, with_text,
};
use crate::resp::raw::{elements, encode_error, header};
use crate::resp::{Args, ArgsBuf, EXEC, Error, ErrorCode, MULTI, Output, Proto};
use crate::script::Digest;
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Queue, Server, Session};
use crate::state::transactions::ledger::UNKEPT;
use crate::stats::Timestamp;
use bytes::{Bytes, BytesMut};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

/// A queued command, and the origin of its reply.
pub(crate) struct Step {
    pub(crate) found: Found,
    pub(crate) proto: Proto,
    pub(crate) origin: Origin,
}

/// Where the reply to a command comes from.
pub(crate) enum Origin {
    /// Known in advance.
    Known(Bytes),
    /// Executed by this server.
    Local,
    /// One element of a node's reply, unchanged.
    Node(Source),
    /// Elements of the nodes' replies to EXEC. With `own`, this server also executes the command.
    Nodes { sources: Vec<Source>, join: Join, own: bool },
}

impl Origin {
    pub(crate) fn sources(&self) -> &[Source] {
        match self {
            Origin::Known(_) | Origin::Local => &[],
            Origin::Node(source) => std::slice::from_ref(source),
            Origin::Nodes { sources, .. } => sources,
        }
    }

    /// Returns the reply to a command that this server takes no part in, given the nodes' replies to a commit.
    pub(crate) fn reply(self, proto: Proto, replies: &NodeReplies) -> Bytes {
        match self {
            Origin::Known(reply) => reply,
            Origin::Local => encode_error(&Error::CLUSTER_DOWN),
            Origin::Node(source) => replies.element(&source).unwrap_or_else(|it| it.encode()),
            Origin::Nodes { mut sources, join, .. } => replies.merge(&mut sources, &join, proto),
        }
    }
}

/// What a request has committed in a transaction across nodes.
pub(crate) struct Committed {
    /// One for each command.
    pub(crate) steps: Vec<Step>,
    pub(crate) replies: NodeReplies,
}

impl Committed {
    /// Returns the reply to a request that is no EXEC.
    pub(crate) fn reply(mut self) -> Bytes {
        self.steps
            .pop()
            .map(|step| step.origin.reply(step.proto, &self.replies))
            .unwrap_or_default()
    }
}

/// An element of a node's reply.
pub(crate) struct Source {
    /// The index of the part.
    pub(crate) part: usize,
    pub(crate) element: usize,
    pub(crate) keys: Vec<u32>,
}

/// The commands for one node.
struct Group {
    node: usize,
    first: PredictedSession,
    last: PredictedSession,
    highest_db: u8,
    requests: Output,
    count: usize,
    /// The scripts that the node knows after these commands.
    scripts: HashSet<Digest>,
}

impl Group {
    /// Returns the next command with the text of its script instead of the digest, if the node may not know the script:
    /// a NOSCRIPT in the middle would leave the transaction incomplete. The node gets each text once, as a short queue
    /// could otherwise take any amount of memory.
    fn with_text(&mut self, server: &Server, found: Found, args: Args<'_>) -> Option<ArgsBuf> {
        let runs = found.row.run.runs?;
        let script = script_named(server, runs, args)?;
        // If the number of keys is invalid, the node does not look at the script.
        let is_new = script_keys(args).is_ok() && self.scripts.insert(script.digest);
        if is_new { with_text(runs, args, &script) } else { None }
    }

    fn push(&mut self, part: &mut Part, proto: Proto) -> usize {
        if part.db != self.last.db {
            self.push_words(&[b"SELECT", part.db.to_string().as_bytes()]);
            self.last.db = part.db;
            self.highest_db = self.highest_db.max(part.db);
        }
        self.speak(proto);
        self.requests.append(&mut part.request);
        self.count += 1;
        self.count - 1
    }

    /// Makes the node reply in this protocol version from here on.
    fn speak(&mut self, proto: Proto) {
        if proto != self.last.proto {
            self.push_words(&[b"HELLO", proto.version().to_string().as_bytes()]);
            self.last.proto = proto;
        }
    }

    fn push_words(&mut self, words: &[&[u8]]) {
        ArgsBuf::build(words).args().encode_into(self.requests.buffer());
        self.count += 1;
    }

    fn into_part(mut self) -> Part {
        // Restores the protocol version for the following requests on the link.
        self.speak(self.first.proto);
        let mut request = Output::default();
        request.extend(MULTI);
        request.append(&mut self.requests);
        request.extend(EXEC);
        // +OK for MULTI and +QUEUED for each command precede the reply to EXEC.
        let mut part = Part::new(self.node, self.first.db, request);
        part.preamble = self.count + 1;
        part.highest_db = self.highest_db;
        // Not certain: if the node refuses the transaction, nothing is selected. If it lacks one of the databases, it
        // does not even get the SELECT before the transaction.
        part.moves_db = self.last.db != self.first.db || self.highest_db != self.first.db;
        part
    }
}

/// A planned transaction.
pub(crate) struct Transaction {
    steps: Vec<Step>,
    /// The nodes of its parts, as indexes in the table.
    nodes: Vec<usize>,
    table: Arc<SlotTable>,
}

/// Plans a queue for a session by the current table, without executing it; `plan` plans one command for a database.
///
/// # Errors
///
/// A slot has no primary at the moment, a required node is down, or the keys of a command must be in one slot, but are
/// not.
pub(crate) fn plan(
    server: &Server,
    table: Arc<SlotTable>,
    session: &Session,
    queue: &Queue,
    plan: impl Fn(Found, u8, Args<'_>) -> Result<Planned, Stop>,
) -> Result<(Transaction, Vec<Part>), Stop> {
    let apart = || Stop::Fail(Error::CROSS_SLOT.aborting_exec());
    let first = PredictedSession { db: session.db(), proto: session.proto() };
    let mut predicted = first;
    let mut groups: Vec<Group> = Vec::new();
    let mut steps = Vec::with_capacity(queue.commands.len());
    // This server forgets its scripts only when the nodes have replied. Until then, it must not send them again.
    let mut is_flushed = false;
    for ((found, _), (_, args)) in queued(queue).zip(&queue.commands) {
        let args = args.lent();
        let (db, proto) = (predicted.db, predicted.proto);
        if let Some(follow) = found.row.run.follow {
            follow(server, args, &mut predicted);
        }
        is_flushed |= found.row.has(flag::FORGETS_SCRIPTS);
        let origin = match plan(found, db, args) {
            Ok(Planned::Here(reply)) => Origin::Known(reply),
            Ok(Planned::Local) => Origin::Local,
            // The other commands must not be executed without this one.
            Err(Stop::Fail(error)) if error == Error::CROSS_SLOT => return Err(apart()),
            Ok(Planned::Parts(_, Join::Absent(_) | Join::Combine { .. })) => return Err(apart()),
            Ok(Planned::Parts(parts, join)) => {
                let own = matches!(found.row.route, Route::LocalAndNodes(_));
                let mut sources = Vec::with_capacity(parts.len());
                for mut part in parts {
                    let known = groups.iter().position(|group| group.node == part.node);
                    let index = known.unwrap_or(groups.len());
                    if known.is_none() {
                        let first = PredictedSession { db: part.db, proto: first.proto };
                        groups.push(Group {
                            node: part.node,
                            first,
                            last: first,
                            highest_db: part.db,
                            requests: Output::default(),
                            count: 0,
                            scripts: HashSet::new(),
                        });
                    }
                    let group = &mut groups[index];
                    let mut request =
                        if is_flushed { None } else { group.with_text(server, found, args) };
                    if let Some(rules) = carried(session, found) {
                        request =
                            Some(as_user(rules, request.as_ref().map_or(args, ArgsBuf::args)));
                    }
                    if let Some(request) = request {
                        part = Part::whole(part.node, part.db, request.args());
                    }
                    let element = group.push(&mut part, proto);
                    sources.push(Source { part: index, element, keys: part.keys });
                }
                Origin::Nodes { sources, join, own }
            }
            Err(Stop::Fail(error)) if error != Error::CLUSTER_DOWN => {
                Origin::Known(encode_error(&error))
            }
            Err(stop) => return Err(stop),
        };
        steps.push(Step { found, proto, origin });
    }
    let nodes = groups.iter().map(|group| group.node).collect();
    let parts = groups.into_iter().map(Group::into_part).collect();
    Ok((Transaction { steps, nodes, table }, parts))
}

impl Transaction {
    /// Creates one that all its nodes have committed.
    pub(crate) fn committed(steps: Vec<Step>, table: Arc<SlotTable>) -> Self {
        Transaction { steps, nodes: Vec::new(), table }
    }

    /// Returns the table by which it was planned.
    pub(crate) fn table(&self) -> &SlotTable {
        &self.table
    }

    /// Adds a part without commands, by which a node only checks whether a watched key has changed.
    pub(crate) fn add_check(&mut self, node: usize) {
        self.nodes.push(node);
    }

    /// Returns whether this server executes any of its commands.
    pub(crate) fn has_local(&self) -> bool {
        let local =
            |step: &Step| matches!(step.origin, Origin::Local | Origin::Nodes { own: true, .. });
        self.steps.iter().any(local)
    }

    /// Parses the nodes' replies to EXEC.
    ///
    /// # Errors
    ///
    /// Not all nodes have executed their parts. The error is the reply to EXEC.
    pub(crate) fn check(&self, replies: &[NodeReply]) -> Result<NodeReplies, Bytes> {
        let mut found = Vec::with_capacity(replies.len());
        for reply in replies {
            match reply.as_ref().ok().and_then(|reply| Some((reply.clone(), elements(reply)?))) {
                Some(good) => found.push(good),
                None => return Err(self.failure(replies).encode()),
            }
        }
        Ok(NodeReplies(found))
    }

    fn failure<'a>(&'a self, replies: &'a [NodeReply]) -> FailedExec<'a> {
        let mut failure = FailedExec::default();
        for (part, (reply, &node)) in replies.iter().zip(&self.nodes).enumerate() {
            let of_part = |step: &Step| step.origin.sources().iter().any(|it| it.part == part);
            let commands = (1..).zip(&self.steps).filter(|(_, step)| of_part(step));
            let commands = commands.map(|(number, _)| number).collect();
            failure.add(&self.table.nodes()[node], commands, reply);
        }
        failure
    }

    /// Returns the duration to record for each command. Commands are not timed individually.
    pub(crate) fn each_ns(&self, since: Timestamp, now: Timestamp) -> u64 {
        now.ns_since(since) / (self.steps.len() as u64).max(1)
    }

    /// Returns the reply to EXEC. If all nodes have executed their parts, this server executes its own before.
    pub(crate) fn merge(&mut self, replies: &[NodeReply], here: &mut impl Execute) -> Output {
        match self.check(replies) {
            Ok(replies) => self.merge_parsed(&replies, here),
            Err(error) => BytesMut::from(error).into(),
        }
    }

    /// Does the same if all nodes have executed their parts.
    pub(crate) fn merge_parsed(
        &mut self,
        replies: &NodeReplies,
        here: &mut impl Execute,
    ) -> Output {
        let mut out = Output::default();
        header(out.buffer(), b'*', self.steps.len() as i64);
        for (number, Step { found, proto, origin }) in self.steps.iter_mut().enumerate() {
            let reply = match origin {
                Origin::Known(reply) => Ok(reply.clone()),
                Origin::Local => here.execute(number, found),
                Origin::Node(source) => {
                    Ok(replies.element(source).unwrap_or_else(|it| it.encode()))
                }
                Origin::Nodes { sources, join, own } => {
                    let own = if *own { here.execute(number, found) } else { Ok(Bytes::new()) };
                    own.map(|own| {
                        join.set_own(own, None);
                        replies.merge(sources, join, *proto)
                    })
                }
            };
            let reply = reply.unwrap_or_else(|error| encode_error(&error));
            here.executed(number, found, &reply);
            out.extend_shared(&reply);
        }
        out
    }
}

/// This server's share of a transaction whose parts the nodes have executed.
pub(crate) trait Execute {
    /// Executes a command on this server; `number` is its index in the queue.
    fn execute(&mut self, number: usize, found: Found) -> Result<Bytes, Error>;

    /// Called after a command has been executed, here or by nodes.
    fn executed(&mut self, number: usize, found: Found, reply: &[u8]);
}

/// Interprets a node's reply to EXEC after it has refused an earlier command with the error `reason`.
pub(crate) fn refusal(reply: &NodeReply, reason: &[u8]) -> NodeReply {
    let text = reason.get(1..).unwrap_or_default().trim_ascii_end();
    let error = Error::from_parts(&[text]);
    match reply {
        Ok(reply) if ErrorCode::of_reply(reply) == Some(ErrorCode::ExecAbort) => {
            Ok(encode_error(&error.aborting_exec()))
        }
        // Without MULTI, each command was executed or refused separately.
        Ok(reply) if reply.first() == Some(&b'-') => {
            Err(Failure::MayHaveRun(format!("MULTI was refused ({})", error.text())))
        }
        other => other.clone(),
    }
}

/// Replies to EXEC or to a commit, each with the positions of its elements.
#[derive(Default)]
pub(crate) struct NodeReplies(Vec<(Bytes, Vec<Range<usize>>)>);

impl NodeReplies {
    pub(crate) fn new(replies: Vec<Bytes>) -> Self {
        let parse = |reply: Bytes| {
            let ranges = elements(&reply).unwrap_or_default();
            (reply, ranges)
        };
        NodeReplies(replies.into_iter().map(parse).collect())
    }

    /// Returns whether the nodes have kept all that the reply to a command consists of.
    pub(crate) fn has(&self, origin: &Origin) -> bool {
        let is_kept = |source: &Source| {
            let (reply, ranges) = self.0.get(source.part)?;
            Some(reply[ranges.get(source.element)?.clone()] != *UNKEPT)
        };
        origin.sources().iter().all(|source| is_kept(source) == Some(true))
    }

    /// Returns the last element of each reply.
    pub(crate) fn last_elements(&self) -> impl Iterator<Item = Bytes> {
        self.0.iter().map(|(reply, ranges)| reply.slice(ranges.last().cloned().unwrap_or_default()))
    }

    fn merge(&self, sources: &mut [Source], join: &Join, proto: Proto) -> Bytes {
        let parts: Vec<NodeReply> = sources.iter().map(|source| self.element(source)).collect();
        let keys = sources.iter_mut().map(|source| std::mem::take(&mut source.keys));
        merged(join, proto, &keys.collect::<Vec<_>>(), &parts)
    }

    fn element(&self, source: &Source) -> NodeReply {
        let found = self.0.get(source.part);
        let element = found
            .and_then(|(reply, ranges)| Some(reply.slice(ranges.get(source.element)?.clone())));
        element.ok_or(Error::new("ERR a node's reply to EXEC is too short").into())
    }
}
