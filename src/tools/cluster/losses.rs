//! Keys that are lost while slots move, because the nodes have no memory for them.

use crate::client::human;
use crate::logging::print_line;
use crate::report::NodeReport;

/// What nodes have lost since an earlier report.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Losses {
    /// Keys of slots that moved, for which the next primaries had no memory.
    pub(crate) keys: u64,
    /// Keys that were evicted. Clients that write may also have caused this.
    evicted: u64,
}

impl Losses {
    /// Compares two reports. Nodes that did not reply to one of them are ignored, but not those that have joined since.
    pub(crate) fn since(before: &[NodeReport], after: &[NodeReport]) -> Self {
        let mut losses = Losses::default();
        if before.is_empty() {
            // There was no report.
            return losses;
        }
        for node in after.iter().filter(|node| node.answers()) {
            let earlier = before.iter().find(|earlier| earlier.addr == node.addr);
            if earlier.is_some_and(|earlier| !earlier.answers()) {
                continue;
            }
            let (lost, evicted) =
                earlier.map_or((0, 0), |node| (node.cache.lost_in_moves, node.cache.evicted));
            let lost = node.cache.lost_in_moves.saturating_sub(lost);
            let evicted = node.cache.evicted.saturating_sub(evicted);
            losses.keys = losses.keys.saturating_add(lost);
            losses.evicted = losses.evicted.saturating_add(evicted);
        }
        losses
    }

    pub(crate) fn print(&self) {
        if self.keys > 0 {
            let keys = human::thousands(self.keys);
            print_line(&format!(
                "{keys} keys are lost: their next primaries had no memory for them. Raise maxmemory or add a node."
            ));
        }
        if self.evicted > 0 {
            let keys = human::thousands(self.evicted);
            print_line(&format!("{keys} keys were evicted meanwhile, because nodes are full."));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_losses_count() {
        let node = |addr: &str, up, lost_in_moves, evicted| {
            let mut node = NodeReport { addr: addr.to_owned(), up, ..NodeReport::default() };
            (node.cache.lost_in_moves, node.cache.evicted) = (lost_in_moves, evicted);
            node
        };
        let before = [node("h:1", true, 3, 40), node("h:2", true, 9, 9), node("h:3", false, 0, 0)];
        let after = [
            node("h:1", true, 5, 41),
            node("h:2", false, 0, 0),
            node("h:3", true, 100, 100),
            node("h:4", true, 1, 0),
        ];
        assert_eq!(Losses::since(&before, &after), Losses { keys: 3, evicted: 1 });
        assert_eq!(Losses::since(&[], &after), Losses::default());
    }
}
