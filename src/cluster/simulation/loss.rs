//! Detects avoidable losses: the authority declared a node lost, and with it the keys of its slots, although the node
//! had no fault; or it gave slots to another node than the one that already had their keys.
//!
//! The authority may take a node's slots if it was killed, frozen, cut off or asked to leave. It must not if only the
//! authority itself was paused, for however long: the node's lease then ended because nobody renewed it.

use super::super::Table;
use super::world::World;

/// A fault that ended this long ago has no effect any more, because three heartbeats have arrived since.
const FORGIVEN_US: u64 = 2_500_000;

impl World {
    /// Records a fault of a host for which it may be considered lost.
    pub(super) fn trouble(&mut self, host: usize, us: u64) {
        let until = &mut self.troubled_until[host];
        *until = (*until).max(self.now + us);
    }

    /// Records the same for all hosts.
    pub(super) fn trouble_all(&mut self, us: u64) {
        (0..self.current.len()).for_each(|host| self.trouble(host, us));
    }

    /// Records the start of a process: an empty node, or an authority from which others may still be cut off.
    pub(super) fn note_start(&mut self, host: usize) {
        self.is_leaving[host] = false;
        self.trouble(host, 0);
        let cuts: Vec<_> =
            self.cuts.iter().map(|(&(from, to), &until)| (from, to, until)).collect();
        for (from, to, until) in cuts {
            if host == 0 && from.min(to) == 0 {
                self.trouble(from.max(to), until.saturating_sub(self.now));
            }
        }
    }

    /// Excuses the loss of a member's keys, and of those that may be on their way from or to it.
    fn excuse(&mut self, table: &Table, number: u16) {
        for (key, &slot) in self.slots.iter().enumerate() {
            if table.slots.get(slot).owner.is_none_or(|owner| owner == number) {
                self.excuses.push((key, self.now));
            }
        }
    }

    /// Records an empty process that finds itself a member, without a standby in sync.
    pub(super) fn note_empty(&mut self, process: usize) {
        let (id, table) =
            (self.id(self.processes[process].host), self.node(process).lease.table().clone());
        if let Some(number) = table.number(id).filter(|_| !table.is_protected(id)) {
            self.excuse(&table, number);
        }
    }

    /// Records members that have failed without a standby in sync, or together with it.
    pub(super) fn note_unprotected(&mut self, before: &Table, next: &Table) {
        for (&number, member) in &before.members {
            let is_replaced =
                next.takeovers(number).last().is_some_and(|it| it.epoch == next.epoch);
            let process = self.current[self.host(member.id)];
            let is_empty =
                process.is_none_or(|process| self.node(process).lease.table().epoch == 0);
            let has_failed = is_empty || next.number(member.id).is_none();
            let is_protected =
                before.stream(number).filter(|it| it.is_in_sync).is_some_and(|stream| {
                    next.stream(number).is_some() || self.is_well(self.host(stream.standby.id))
                });
            if has_failed && !is_replaced && !is_protected {
                self.excuse(before, number);
            }
        }
    }

    fn is_well(&self, host: usize) -> bool {
        self.troubled_until[host] + FORGIVEN_US <= self.now && self.current[host].is_some()
    }

    /// Records nodes without a fault that the next table removes, or that it denies slots whose keys they have.
    pub(super) fn note_losses(&mut self, before: &Table, next: &Table) {
        let given_up = before.members.values().filter(|member| next.number(member.id).is_none());
        let mut hosts: Vec<usize> = given_up.map(|member| self.host(member.id)).collect();
        hosts.retain(|&host| !self.is_leaving[host]);
        for (run, slot) in before.slots.iter() {
            let Some(heir) = slot.next.and_then(|number| before.members.get(&number)) else {
                continue;
            };
            let mut owners = run.filter_map(|slot| next.owner(slot));
            if owners.any(|owner| owner.id != heir.id) {
                hosts.push(self.host(heir.id));
            }
        }
        let needless: Vec<_> = hosts
            .into_iter()
            .filter(|&host| self.is_well(host))
            .map(|host| (self.now, host))
            .collect();
        self.needless.extend(needless);
    }
}
