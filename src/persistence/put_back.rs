//! Starts a lone server with a file that its operator has put back.
//!
//! Such a file may be of any age, or from another server, so the slot table cannot vouch for it. The node therefore
//! starts empty, and loads the file like a dump of Redis, while clients get `-LOADING`. Until its keys are saved anew,
//! the file is *pending* under a name of its own, so that the next start repeats a load that was interrupted.

use super::directory::{self, FINAL, LATEST, LOG, is_log};
use super::save::{Content, save};
use super::{dump_mark, kept, manual};
use crate::filesystem::link_or_copy;
use crate::state::NodeHandle;
use crate::store::Policy;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use tokio::runtime::Handle;

const PENDING_LOG: &str = "restoring.log";
const PENDING_SNAPSHOT: &str = "restoring.snapshot";

/// Returns the pending file in the directory of a server.
pub(super) fn pending(root: &Path) -> Option<PathBuf> {
    [PENDING_LOG, PENDING_SNAPSHOT].map(|name| root.join(name)).into_iter().find(|it| it.exists())
}

/// Returns the pending file of the server that a node belongs to.
pub(crate) fn pending_for(node: &NodeHandle) -> Option<PathBuf> {
    pending(node.saves.directory().filter(|_| node.server.process.is_server())?.parent()?)
}

/// Makes a file pending, and sets all other files of the nodes aside.
pub(super) fn begin(root: &Path, nodes: &[PathBuf], file: &Path) -> Result<()> {
    tracing::warn!(
        file = %file.display(),
        "this file is not the one that the server expects, as when it was put back or shortened: the node starts empty, and then loads it"
    );
    for node in nodes {
        for name in [LATEST, LOG, FINAL].into_iter().filter(|name| node.join(name) != file) {
            if kept::pin_aside(node, name)?.is_some() {
                tracing::warn!(directory = %node.display(), "{name} is set aside: `larder restore --unloaded` loads it");
            }
        }
    }
    let pending = root.join(if is_log(file) { PENDING_LOG } else { PENDING_SNAPSHOT });
    link_or_copy(file, &pending).with_context(|| format!("cannot write {}", pending.display()))?;
    directory::remove_file(file)
}

/// Sets aside what the nodes have saved of an interrupted load.
pub(super) fn begin_again(nodes: &[PathBuf]) -> Result<()> {
    for node in nodes {
        for name in [LATEST, LOG, FINAL] {
            kept::set_aside(node, name)?;
        }
    }
    Ok(())
}

/// Loads the pending file, if there is one, into the empty node that has all slots.
pub(crate) fn load_pending(node: &NodeHandle) -> Result<()> {
    let Some(file) = pending_for(node) else { return Ok(()) };
    dump_mark::forget_interruption(directory::of(node)?)?;
    // The file is removed afterwards, so none of its keys may be evicted. The load restores the policy.
    node.store.budget.configure(node.store.budget.limit(), Policy::NoEviction);
    manual::load(node, &file)?;
    let check = || {
        ensure!(!node.saves.is_suspended.load(Relaxed), "the server is stopping");
        Ok(())
    };
    save(node, LATEST, Content::WithNotes, &check)?;
    let is_logged = node.log.outflow().is_none() || Handle::current().block_on(node.log.sync());
    ensure!(
        is_logged,
        "cannot write the keys of {} to the append-only file: check the disk",
        file.display()
    );
    directory::remove_file(&file)
}
