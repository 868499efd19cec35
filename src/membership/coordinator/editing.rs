//! A coordinator's part in the metadata. As the leader, it makes one edit at a time: stores it, and answers when it
//! holds on all members.

use super::Driver;
use crate::cluster::LEASE_MS;
use crate::cluster::metadata::{Edit, EditId, Edited, Metadata, Patch};
use crate::cluster::migration::colocation::Stage;
use crate::cluster::migration::colocation::planner::{Plan, Planner, Reason, Setback, Situation};
use crate::cluster::status::machines::Register;
use crate::cluster::{Grant, Heartbeat, NodeId, TICK_MS, now_ms};
use crate::config::Setting;
use crate::feature::{Feature, LEVEL, LEVEL_MIN};
use crate::membership::metadata::ballot::{Ballot, Refusal, Step};
use crate::membership::metadata::edits::{RECEIPTS_MAX, edited};
use crate::membership::metadata::replica::{EDIT_MS, Taken};
use crate::membership::metadata::roll::Spread;
use crate::membership::network::connections::Connections;
use crate::membership::tasks::{JoinHandle, spawn_blocking};
use crate::membership::wire::{Offer, Request};
use crate::state::Atomicity;
use crate::stats::unix_us;
use std::collections::VecDeque;

/// Interval at which the grants of a large cluster repeat the register.
const REGISTER_EVERY_MS: u64 = 10_000;
/// The metadata at the leader.
#[derive(Default)]
pub(super) struct Editor {
    /// The durable state, and since when grants carry it.
    pub(super) metadata: Metadata,
    since_ms: u64,
    /// The last change of `metadata`.
    patch: Option<Patch>,
    /// The latest edits that would have changed nothing, and so have no receipt. A late repetition of one must not undo
    /// the edits since.
    skipped: VecDeque<EditId>,
    /// The last edit could not be stored, but the file or the log may have it all the same.
    has_failed: bool,
    /// Before this time, grants of an earlier leader may hold, and members may not have been heard.
    from_ms: u64,
    /// Edits with their senders and times of arrival.
    queue: VecDeque<(NodeId, EditId, Edit, u64)>,
    current: Option<Current>,
    /// The last edit that members have voted against, with the error. A repetition must not succeed.
    outvoted: Option<(EditId, String)>,
    planner: Planner,
    /// The planner's change, which has its turn while the queue is empty.
    plan: Option<Plan>,
    planned_ms: u64,
}

/// See [`edited`].
type Made = Result<Option<Metadata>, String>;

/// The edit that is being made.
struct Current {
    member: NodeId,
    id: EditId,
    /// Its result, until that is durable.
    next: Option<Metadata>,
    /// See [`crate::membership::metadata::roll::Roll::spread`].
    is_strict: bool,
}

impl Editor {
    pub(super) fn new(metadata: Metadata, now_ms: u64, from_ms: u64) -> Self {
        Editor { metadata, since_ms: now_ms, from_ms, ..Editor::default() }
    }

    /// Returns whether the cluster was stopped below the lowest feature level of this release.
    pub(super) fn must_raise_level(&self) -> bool {
        self.metadata.stamp.level < LEVEL_MIN
    }
}

/// Waits until the file of a coordinator that decides alone is written.
pub(super) async fn stored(
    writing: &mut Option<JoinHandle<Result<(), String>>>,
) -> Result<(), String> {
    let Some(handle) = writing else { return std::future::pending().await };
    let outcome = handle.await.unwrap_or_else(|error| Err(error.to_string()));
    *writing = None;
    outcome
}

impl<N: Connections> Driver<N> {
    /// Records the metadata of a heartbeat's sender. Returns false if its release is too old for the cluster.
    pub(super) fn note_holding(&mut self, heartbeat: &Heartbeat) -> bool {
        let is_own = heartbeat.id == self.cluster.id;
        let holding =
            if is_own { Some(self.replica.holding()) } else { self.network.holding(heartbeat.id) };
        let holding = holding.unwrap_or_default();
        if holding.stamp.is_leased {
            self.server.metadata.require_lease();
        }
        if is_own {
            self.roll.forget(now_ms());
            self.network.set_holding(holding.clone());
        }
        let is_new = self.roll.heard(now_ms(), heartbeat, holding);
        // A leader that has lost its directory must learn that others have a table.
        let is_refused = self.is_outdated(heartbeat.id)
            && (heartbeat.epoch == 0 || self.follower.table().epoch > 0);
        if is_new && is_refused {
            tracing::warn!(
                member = heartbeat.address,
                "refused a member whose release does not support the cluster's feature level: upgrade it"
            );
        }
        !is_refused
    }

    /// Returns whether a member is known not to support the feature level of the cluster.
    pub(super) fn is_outdated(&self, id: NodeId) -> bool {
        let decided = self.decides.as_ref().map(|decides| decides.editor.metadata.stamp.level);
        let level = decided.unwrap_or_else(|| self.server.metadata.level());
        self.network.holding(id).is_some_and(|holding| holding.supports < level)
    }

    /// Returns the metadata for a grant to a member.
    pub(super) fn offer(&self, id: NodeId, grant: &Grant) -> Offer {
        let Some(decides) = &self.decides else { return Offer::default() };
        let (metadata, stamp) = (&decides.editor.metadata, decides.editor.metadata.stamp);
        let (held, takes_patches) = match id == self.cluster.id {
            // A clone costs less than a patch.
            true => (self.server.metadata.current().stamp, false),
            false => {
                let holding = self.network.holding(id).unwrap_or_default();
                (holding.stamp, holding.supports >= Feature::MetadataPatches.level())
            }
        };
        let fits = |patch: &&Patch| takes_patches && held != stamp && patch.base == held;
        let patch = decides.editor.patch.as_ref().filter(fits).cloned();
        // Operators ask coordinators.
        let advice = (grant.lease_ms == 0).then(|| self.advice(stamp.level)).flatten();
        let waits = if grant.lease_ms == 0 {
            decides.waits.values().cloned().collect()
        } else {
            Vec::new()
        };
        // In a large cluster, the register would be half of each grant. It is repeated for those who have missed a change.
        let is_due = !self.network.is_large()
            || now_ms().saturating_sub(decides.register_ms) % REGISTER_EVERY_MS < LEASE_MS
            || held != stamp
            || grant.update.is_some();
        let is_told = grant.lease_ms == 0 && id != self.cluster.id && is_due;
        let register = is_told.then(|| Register::clone(&self.cluster.register.lock()));
        Offer {
            stamp,
            metadata: (held != stamp && patch.is_none()).then(|| metadata.clone()),
            patch,
            advice,
            waits,
            register,
        }
    }

    fn advice(&self, level: u16) -> Option<String> {
        let refused = self.roll.below(level).collect::<Vec<_>>().join(", ");
        if !refused.is_empty() {
            return Some(format!(
                "members of an earlier release are refused at feature level {level}: upgrade {refused}"
            ));
        }
        (level < LEVEL && self.blockers().is_empty()).then(|| {
            format!(
                "feature level {LEVEL} is available, and is needed for the policy volatile-strings-lru, which evicts no \
                 jobs: raise the level with `larder cluster upgrade`. Earlier releases are refused from then on"
            )
        })
    }

    /// Returns the addresses of members that may not support this release's feature level.
    fn blockers(&self) -> Vec<String> {
        let voters = self.group.iter().filter_map(|group| group.raft_members()).flatten();
        let nodes =
            self.follower.table().members.values().map(|node| (node.id, node.address.clone()));
        let members = nodes.chain(voters.map(|voter| (voter.member, voter.address)));
        let unknown =
            members.filter(|(id, _)| !self.roll.is_upgraded(*id)).map(|(_, address)| address);
        let mut all: Vec<String> =
            unknown.chain(self.roll.below(LEVEL).map(str::to_owned)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Applies the metadata of a grant. Returns false if the grant must be ignored.
    pub(super) fn take_offer(&mut self, from: NodeId, grant: &Grant, offer: &Offer) -> bool {
        self.cluster.level_advice.lock().clone_from(&offer.advice);
        self.cluster.waits.lock().clone_from(&offer.waits);
        if let Some(register) = offer.register.as_ref().filter(|_| from != self.cluster.id) {
            self.follow_register(register);
        }
        match self.replica.take(grant, offer, self.data.as_ref()) {
            Taken::Same => return true,
            Taken::New => {
                self.must_confirm = true;
                return true;
            }
            Taken::Refused => {}
            Taken::Behind(edit) if from == self.cluster.id => {
                self.queue_edit(from, EditId::default(), edit)
            }
            Taken::Behind(edit) => self.network.ask(from, Request::Edit(EditId::default(), edit)),
        }
        false
    }

    /// Handles an edit, which all coordinators receive.
    pub(super) fn queue_edit(&mut self, member: NodeId, id: EditId, edit: Edit) {
        let Some(editor) = self.decides.as_mut().map(|decides| &mut decides.editor) else { return };
        let is_same = |other: NodeId, its: EditId| (other, its) == (member, id);
        if editor.current.iter().any(|current| is_same(current.member, current.id)) {
            return;
        }
        if let Some((.., at_ms)) = editor.queue.iter_mut().find(|it| is_same(it.0, it.1)) {
            // Its sender waits for as long as keys move.
            if editor.metadata.proposal.is_some() {
                *at_ms = now_ms();
            }
            return;
        }
        match edit {
            Edit::Restore(_) => editor.queue.push_front((member, id, edit, now_ms())),
            _ => editor.queue.push_back((member, id, edit, now_ms())),
        }
    }

    /// Does what is due. Returns when to call it again at the latest.
    pub(super) fn advance_edits(&mut self) -> u64 {
        let now = now_ms();
        loop {
            if std::mem::take(&mut self.must_confirm) | self.replica.has_news(self.replica.vote()) {
                self.news(0);
            }
            if let Some((id, edit)) = self.replica.due_edit(now) {
                self.network.ask_coordinators(&Request::Edit(id, edit.clone()));
                self.queue_edit(self.cluster.id, id, edit);
            }
            if self.end_edit(now).or_else(|| self.begin_edit(now)).is_none() {
                break;
            }
        }
        let editor = self.decides.as_ref().map(|decides| &decides.editor);
        let is_busy = editor
            .is_some_and(|it| it.current.is_some() || !it.queue.is_empty() || it.plan.is_some());
        if is_busy { now + TICK_MS } else { u64::MAX }
    }

    /// Begins the next edit. Returns `None` if there is none, or it has to wait.
    fn begin_edit(&mut self, now: u64) -> Option<()> {
        self.plan_rules(now);
        let decides = self.decides.as_mut()?;
        let (editor, leadership) = (&mut decides.editor, decides.leadership);
        // Their senders have given up.
        editor.queue.retain(|(.., at_ms)| now < at_ms + EDIT_MS);
        let is_idle = editor.queue.is_empty() && editor.current.is_none() && editor.plan.is_none();
        if is_idle && editor.must_raise_level() {
            editor.queue.push_back((
                self.cluster.id,
                EditId::default(),
                Edit::Upgrade(LEVEL_MIN),
                now,
            ));
        } else if is_idle && editor.metadata.proposal.is_some() {
            editor.queue.push_back((self.cluster.id, EditId::default(), Edit::Propose(None), now));
        }
        let is_restore = match editor.plan {
            Some(_) => false,
            None => matches!(editor.queue.front()?.2, Edit::Restore(_)),
        };
        let can_store =
            (decides.is_only_voter || leadership.is_some()) && decides.leader.refused().is_none();
        let is_early = now < editor.from_ms && !is_restore;
        if editor.current.is_some() || !can_store || is_early || self.promotion.is_some() {
            return None;
        }
        let (member, id, next) = self.take_edit(now)?;
        let current = &self.decides.as_ref()?.editor.metadata;
        let next = match next {
            Ok(next) => next,
            Err(error) => {
                self.answer_edit(member, id, Err(error));
                return Some(());
            }
        };
        if is_restore && next.is_some() {
            tracing::warn!(%member, "the data directory lacks users or settings that a member has: restoring them from its copy");
        }
        let is_strict = next.as_ref().unwrap_or(current).users.is_some();
        match (&next, leadership.zip(self.group.as_ref())) {
            (None, _) => {}
            (Some(next), Some((leadership, group))) => {
                group.propose_patch(leadership, next.patch_since(current))
            }
            (Some(next), None) => {
                let (next, data) = (next.clone(), self.data.clone());
                self.storing = Some(spawn_blocking(move || {
                    let written = data.map_or(Ok(()), |data| data.write_metadata(&next));
                    written.map_err(|error| format!("{error:#}"))
                }));
            }
        }
        self.decides.as_mut()?.editor.current = Some(Current { member, id, next, is_strict });
        Some(())
    }

    /// Lets the planner choose a change of the automatic rules. One that is still searched for gives way to any edit.
    fn plan_rules(&mut self, now: u64) {
        let Some(editor) = self.decides.as_mut().map(|decides| &mut decides.editor) else { return };
        let (metadata, is_wanted) = (&editor.metadata, !editor.queue.is_empty());
        let is_under_way =
            metadata.proposal.as_ref().is_some_and(|it| it.stage > Some(Stage::Search));
        editor.plan.take_if(|_| is_wanted && !is_under_way);
        let is_free = !is_wanted && editor.current.is_none() && editor.plan.is_none();
        if !is_free || now < editor.planned_ms + TICK_MS {
            return;
        }
        let surveys: Vec<_> = self.roll.surveys(now).collect();
        let situation = Situation {
            is_on: self.server.config.number_of(Setting::ColocateAuto) != 0
                && self.server.atomicity() != Atomicity::Node,
            manual: metadata.colocate(),
            automatic: &metadata.automatic,
            surveys: &surveys,
            unix_s: unix_us() / 1_000_000,
        };
        (editor.plan, editor.planned_ms) = (editor.planner.plan(now, &situation), now);
    }

    /// Takes the planner's edit or the first of the queue, or a step that must precede it. Returns `None` while members
    /// vote.
    fn take_edit(&mut self, now: u64) -> Option<(NodeId, EditId, Made)> {
        let (blockers, own) = (self.blockers(), EditId::default());
        let decides = self.decides.as_mut()?;
        let (editor, is_whole) = (&mut decides.editor, decides.leader.has_all_processes());
        let (member, id, edit) = match &editor.plan {
            Some(plan) => (self.cluster.id, own, Edit::Automatic(plan.rules.clone())),
            None => editor.queue.front().map(|it| (it.0, it.1, it.2.clone()))?,
        };
        let current = &editor.metadata;
        let mut answered = current.receipts.iter().map(|it| &it.id).chain(&editor.skipped);
        let mut is_made = answered.any(|it| it.sender == id.sender && it.number >= id.number);
        // Without a grant of its own, this leader may have a successor with other metadata.
        if !is_made
            && !editor.has_failed
            && self.server.metadata.is_granted()
            && current.has_result_of(&edit, self.server.commands, |name| self.roll.follows(name))
        {
            editor.skipped.retain(|it| it.sender != id.sender);
            editor.skipped.push_front(id);
            editor.skipped.truncate(RECEIPTS_MAX);
            is_made = true;
        }
        let mut next = match &editor.outvoted {
            Some((its, error)) if *its == id => Err(error.clone()),
            _ if is_made => Ok(None),
            _ => edited(current, (id, edit), &self.roll, &blockers),
        };
        let ballot = Ballot {
            now_ms: now,
            current,
            age_ms: now.saturating_sub(editor.since_ms),
            roll: &self.roll,
            table: self.follower.table(),
            is_whole,
        };
        let step = match &next {
            Ok(Some(wanted)) if id != own || editor.plan.is_some() => ballot.step(wanted),
            _ => Step::Make,
        };
        let refusal = match step {
            Step::Make => None,
            Step::Refuse(refusal) => Some(refusal),
            Step::Wait => return None,
            Step::Propose(proposal) => {
                let next = edited(current, (own, Edit::Propose(proposal)), &self.roll, &blockers);
                return Some((self.cluster.id, own, next));
            }
        };
        let has_paused = current.proposal.as_ref().is_some_and(|it| it.stage > Some(Stage::Search));
        if let (None, Ok(Some(next)), None) = (&editor.plan, &next, &refusal) {
            for rule in current.automatic.iter().filter(|rule| !next.automatic.contains(rule)) {
                tracing::info!(prefix = rule.prefix, "colocate replaces an automatic rule");
            }
        }
        match (editor.plan.take(), refusal) {
            (Some(Plan { reason, .. }), None) => {
                log_change(&reason);
                editor.planner.made(now, &reason);
            }
            (Some(Plan { reason, .. }), Some(refusal)) => {
                log_refusal(&reason, &refusal);
                let setback = match refusal {
                    Refusal::TooLarge(_) => Setback::TooLarge,
                    Refusal::Later(_) if has_paused => Setback::Late,
                    Refusal::Later(_) => Setback::Early,
                };
                editor.planner.failed(now, &reason, setback);
                next = Ok(None);
            }
            (None, refusal) => {
                if let Some(error) = refusal.as_ref().map(Refusal::error) {
                    (editor.outvoted, next) = (Some((id, error.clone())), Err(error));
                }
                editor.queue.pop_front();
            }
        }
        Some((member, id, next))
    }

    /// Handles the result of storing the current edit.
    pub(super) fn edit_stored(&mut self, outcome: Result<(), String>) {
        let Some(decides) = &mut self.decides else { return };
        let editor = &mut decides.editor;
        let Some(mut current) = editor.current.take() else { return };
        editor.has_failed = outcome.is_err();
        if let Err(error) = outcome {
            let text = format!("ERR the leader cannot store the change: {error}");
            if current.id == EditId::default() {
                // The leader's own steps are repeated, but not at once.
                editor.from_ms = editor.from_ms.max(now_ms() + TICK_MS);
            }
            return self.answer_edit(current.member, current.id, Err(text));
        }
        if let Some(next) = current.next.take() {
            editor.patch = Some(next.patch_since(&editor.metadata));
            (editor.metadata, editor.since_ms) = (next, now_ms());
        }
        editor.current = Some(current);
        let actions = decides.leader.renew();
        self.act(actions);
    }

    /// Answers the current edit. Returns `None` if there is none, or it has to wait.
    fn end_edit(&mut self, now: u64) -> Option<()> {
        let editor = &mut self.decides.as_mut()?.editor;
        let &Current { member, id, is_strict, .. } =
            editor.current.as_ref().filter(|it| it.next.is_none())?;
        self.roll.forget(now);
        let result = match self.roll.spread(now, editor.metadata.stamp, editor.since_ms, is_strict)
        {
            // Nobody waits for a restore, and a member with a later copy would never confirm it.
            _ if id == EditId::default() => Ok(0),
            Spread::Pending => return None,
            Spread::Complete => Ok(editor
                .metadata
                .receipts
                .iter()
                .find(|it| it.id == id)
                .map_or(0, |it| it.removed)),
            Spread::Unconfirmed(address) => Err(format!(
                "TRYAGAIN the change is stored, but the member at {address} does not answer, and may serve clients \
                 without any of the cluster's users: repeat the request when it is back, or a minute after it has ended"
            )),
        };
        editor.current = None;
        self.answer_edit(member, id, result);
        Some(())
    }

    fn answer_edit(&mut self, member: NodeId, id: EditId, result: Edited) {
        match member == self.cluster.id {
            true => self.replica.answered(id, result),
            false => self.network.ask(member, Request::Edited(id, result)),
        }
    }
}

fn log_change(reason: &Reason) {
    match reason {
        Reason::Crossing(prefix) => {
            tracing::info!(
                prefix,
                "colocate-auto gathers a prefix, as its transactions cross nodes"
            );
        }
        Reason::Grown(prefix) => {
            tracing::info!(prefix, "colocate-auto spreads a prefix again, as it has grown");
        }
        Reason::Idle(prefix) => tracing::info!(prefix, "colocate-auto removes an unused rule"),
        Reason::AwareClients => {
            tracing::info!(
                "colocate-auto removes its rules, as a cluster-aware client uses the nodes"
            );
        }
        Reason::Off => tracing::info!("colocate-auto is off, and removes its rules"),
    }
}

fn log_refusal(reason: &Reason, refusal: &Refusal) {
    match (reason, refusal) {
        (Reason::Crossing(prefix), Refusal::TooLarge(_)) => {
            tracing::info!(prefix, "colocate-auto leaves a prefix alone, as it is not small");
        }
        (_, Refusal::TooLarge(why)) => tracing::warn!(why, "colocate-auto cannot remove a rule"),
        (_, Refusal::Later(why)) => tracing::debug!(why, "colocate-auto tries again later"),
    }
}
