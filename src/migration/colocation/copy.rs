//! Copies the keys whose slots other rules would change to their next primaries. These take them as in a move of this node's
//! slots that never completes: they hide them, and would remove them.

use crate::cluster::migration::colocation::{HALT_MS, Vote};
use crate::cluster::{Member, SlotSet, Table};
use crate::journal::Reader;
use crate::migration::transfer::target::{REPLY_MAX, Target, now_ms};
use crate::slot::RuleChange;
use crate::state::NodeHandle;
use crate::store::{Names, databases};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Number of keys that are read at a time.
const KEYS_PER_ROUND: usize = 256;

/// Copies those of some keys that this node owns. Returns when neither a takeover nor a power cut can lose a copy.
pub(crate) async fn copy(
    node: NodeHandle,
    names: Names,
    change: &RuleChange,
    table: &Table,
) -> Result<Vote> {
    let own = node.server.member().context("it is no member")?.id;
    let (mut slots, mut by_primary) = (SlotSet::default(), BTreeMap::<u16, Names>::new());
    for (name, databases) in names {
        let [from, to] = [&change.old, &change.new].map(|rules| rules.slot_of(&name));
        let next = table.slots.get(to).primary.context("a slot has no primary")?;
        if table.primary(from).is_some_and(|it| it.id == own)
            && table.slots.get(from).primary != Some(next)
        {
            slots.insert(from..from + 1);
            by_primary.entry(next).or_default().push((name, databases));
        }
    }
    let mut sending = JoinSet::new();
    for (number, names) in by_primary {
        let to = table.members.get(&number).context("a slot has no primary")?.clone();
        let (node, slots) = (node.clone(), slots.clone());
        sending.spawn(async move {
            send(&node, &to, &slots, names).await.with_context(|| format!("node {}", to.address))
        });
    }
    // A copy must not outlast the rest of the request that has written it.
    let settled = timeout(REPLY_MAX, node.settled()).await;
    ensure!(settled == Ok([true; 2]), "its standby or its append-only file has failed");
    while let Some(fits) = sending.join_next().await {
        if !fits?? {
            return Ok(Vote::TooLarge);
        }
    }
    Ok(Vote::Agreed)
}

/// Sends keys of some slots to a node. Returns whether it has room for all.
async fn send(node: &NodeHandle, to: &Member, slots: &SlotSet, names: Names) -> Result<bool> {
    let (server, store) = (&*node.server, node.store.clone());
    let counters = (&Arc::default(), &Arc::new(AtomicBool::new(true)));
    let connecting = Target::connect(server, (to.id, &to.address), REPLY_MAX, counters);
    let connecting = timeout(Duration::from_millis(HALT_MS), connecting);
    let mut target = connecting.await.context("it does not answer")??;
    ensure!(target.begin(server, slots).await?, "its release cannot receive copies");
    target.negotiate(&store).await?;
    let (mut journal, mut block) = (Reader::new(store, SlotSet::default()), Vec::new());
    for round in names.chunks(KEYS_PER_ROUND) {
        let now = now_ms();
        for (name, set) in round {
            databases(*set).for_each(|db| journal.add_key(db, name, now));
        }
        while journal.read(&mut block)? {
            target.put_records(&block);
            block.clear();
            target.send_if_full().await?;
        }
        if target.has_refused() {
            return Ok(false);
        }
    }
    let reply = target.ask(&["LARDER", "COPIED"], REPLY_MAX).await?;
    ensure!(reply == ":0", "it replied {reply}");
    Ok(!target.has_refused())
}
