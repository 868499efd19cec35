//! Resolves the names that members announce before they are needed. A node may first connect to another one when it
//! leaves, and DNS may be down by then.

use crate::cluster::{MemberState, View};
use crate::net::names;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

/// Age at which an address is looked up again.
const REFRESH: Duration = Duration::from_secs(30);
/// Interval between checks of that, and between attempts for a name that fails.
const CHECK: Duration = Duration::from_secs(5);

/// Keeps the addresses of all members of the view fresh.
pub(super) async fn run(mut views: Receiver<Arc<View>>) {
    loop {
        let known = addresses(&views.borrow_and_update());
        known.iter().for_each(|name| names::refresh(name, REFRESH));
        let changed = views.wait_for(|view| addresses(view) != known);
        let now = match timeout(CHECK, changed).await {
            Ok(Ok(view)) => addresses(&view),
            Ok(Err(_)) => return,
            Err(_) => continue,
        };
        // A member that returns may have moved.
        now.difference(&known).for_each(|name| names::refresh(name, Duration::ZERO));
    }
}

fn addresses(view: &View) -> BTreeSet<String> {
    let members = view.status.iter().flat_map(|status| &status.members);
    let up = members.filter(|one| one.state != MemberState::Down).map(|one| &one.address);
    view.table.members.values().map(|node| &node.address).chain(up).cloned().collect()
}
