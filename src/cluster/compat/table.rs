//! The slot table as a public type, and the methods that take or return it.

use crate::cluster::{
    Annex, ClusterHandle, ClusterId, ClusterTable, ClusterView, Epoch, FileAuthority, Follower,
    GroupAuthority, Imports, Lease, Loss, Member, NodeId, Roster, Route, Slot, SlotRuns, SlotSet,
    SlotTable, Status, Update,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Keeps what was converted from its owner, so that a method can return a reference to that. It is no part of the
/// owner's value.
pub(crate) struct Lent<T = Table>(OnceLock<Box<(T, Lent<T>)>>);

impl<T: PartialEq> Lent<T> {
    fn lend(&self, mut value: T) -> &T {
        let mut rest = self;
        loop {
            let mut new = Some(value);
            let (kept, next) = &**rest
                .0
                .get_or_init(|| Box::new((new.take().expect("called once"), Lent::default())));
            match new {
                Some(other) if other != *kept => (value, rest) = (other, next),
                _ => return kept,
            }
        }
    }
}

impl<T> Default for Lent<T> {
    fn default() -> Self {
        Lent(OnceLock::new())
    }
}

impl<T> Clone for Lent<T> {
    fn clone(&self) -> Self {
        Lent::default()
    }
}

impl<T> PartialEq for Lent<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> fmt::Debug for Lent<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
}

#[deprecated(note = "it has no use outside of Larder")]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent, bound = "T: Copy + PartialEq + Serialize + for<'a> Deserialize<'a>")]
pub struct Runs<T> {
    runs: SlotRuns<T>,
    /// A table that is read and written again must keep its standbys, and has no other place for them.
    #[serde(skip)]
    annex: Option<Box<Annex>>,
    #[serde(skip)]
    lent: Lent<ClusterTable>,
}

impl<T> Runs<T> {
    fn of(runs: SlotRuns<T>) -> Self {
        Runs { runs, annex: None, lent: Lent::default() }
    }
}

impl<T: Copy + PartialEq> Runs<T> {
    pub fn new(value: T) -> Self {
        Runs::of(SlotRuns::new(value))
    }

    pub fn get(&self, slot: u16) -> T {
        self.runs.get(slot)
    }

    pub fn set(&mut self, slots: Range<u16>, value: T) {
        self.runs.set(slots, value);
    }

    pub fn iter(&self) -> impl Iterator<Item = (Range<u16>, T)> + '_ {
        self.runs.iter()
    }

    pub fn within(&self, slots: Range<u16>) -> impl Iterator<Item = (Range<u16>, T)> + '_ {
        self.runs.within(slots)
    }
}

impl<T> From<Runs<T>> for Vec<(u16, T)> {
    fn from(runs: Runs<T>) -> Self {
        runs.runs.into()
    }
}

impl<T: Copy + PartialEq> TryFrom<Vec<(u16, T)>> for Runs<T> {
    type Error = &'static str;

    fn try_from(runs: Vec<(u16, T)>) -> Result<Self, Self::Error> {
        runs.try_into().map(Runs::of)
    }
}

#[deprecated(note = "it does not show standbys: read `LARDER CLUSTER`")]
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub cluster: Option<ClusterId>,
    pub epoch: Epoch,
    pub members: BTreeMap<u16, Member>,
    pub slots: Runs<Slot>,
    pub losses: Vec<Loss>,
}

impl ClusterTable {
    pub(crate) fn to_public(&self) -> Table {
        let ClusterTable { cluster, epoch, members, slots, losses, annex, .. } = self.clone();
        Table { cluster, epoch, members, slots: Runs { annex, ..Runs::of(slots) }, losses }
    }

    pub(crate) fn as_public(&self) -> &Table {
        self.lent.lend(self.to_public())
    }
}

impl Default for Table {
    fn default() -> Self {
        ClusterTable::default().to_public()
    }
}

impl Serialize for Table {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_private().serialize(serializer)
    }
}

impl<'a> Deserialize<'a> for Table {
    fn deserialize<D: serde::Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(ClusterTable::deserialize(deserializer)?.to_public())
    }
}

impl Table {
    pub(crate) fn to_private(&self) -> ClusterTable {
        let Table { cluster, epoch, members, slots: Runs { runs, annex, .. }, losses } =
            self.clone();
        ClusterTable { cluster, epoch, members, slots: runs, losses, annex, lent: Lent::default() }
    }

    pub(crate) fn as_private(&self) -> &ClusterTable {
        self.slots.lent.lend(self.to_private())
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut ClusterTable) -> T) -> T {
        let mut table = self.to_private();
        let result = change(&mut table);
        *self = table.to_public();
        result
    }

    pub fn number(&self, id: NodeId) -> Option<u16> {
        self.members.iter().find(|(_, member)| member.id == id).map(|(&number, _)| number)
    }

    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(&self.number(id)?)
    }

    pub fn owner(&self, slot: u16) -> Option<&Member> {
        self.members.get(&self.slots.get(slot).owner?)
    }

    pub fn owned_by(&self, number: u16) -> impl Iterator<Item = (Range<u16>, Slot)> + '_ {
        self.slots.iter().filter(move |(_, slot)| slot.owner == Some(number))
    }

    pub fn has_slots(&self, id: NodeId) -> bool {
        self.to_private().has_slots(id)
    }

    pub fn owners(&self) -> impl Iterator<Item = &Member> {
        let shares = self.shares().into_iter().filter(|&(_, share)| share > 0);
        shares.filter_map(|(number, _)| self.members.get(&number))
    }

    pub fn shares(&self) -> BTreeMap<u16, u16> {
        self.to_private().shares()
    }

    pub fn set_owner(&mut self, slots: Range<u16>, owner: Option<u16>) {
        self.change(|table| table.set_owner(slots, owner));
    }

    pub fn take(&mut self, slots: Range<u16>, next: Option<u16>) {
        self.change(|table| table.take(slots, next));
    }

    pub fn admit(&mut self, member: Member) -> u16 {
        self.change(|table| table.admit(member))
    }

    pub fn update_since(&self, base: Epoch) -> Update {
        self.to_private().update_since(base)
    }

    pub fn updated(&self, update: &Update) -> Result<Table, &'static str> {
        Ok(self.to_private().updated(update)?.to_public())
    }
}

#[deprecated(note = "read `LARDER CLUSTER`")]
#[derive(Clone, Debug, Default)]
pub struct View {
    pub table: Table,
    pub down: Vec<NodeId>,
    pub status: Option<Status>,
    pub at_ms: u64,
}

impl View {
    pub fn down_nodes(&self, now_ms: u64) -> Vec<(&str, Option<u64>)> {
        let age_ms = now_ms.saturating_sub(self.at_ms);
        self.status.as_ref().map_or(Vec::new(), |status| status.down_nodes(age_ms))
    }
}

impl ClusterHandle {
    pub(crate) fn publish_deprecated_view(&self, view: &ClusterView) {
        let (table, down, status) =
            (view.table.to_public(), view.down.clone(), view.status.clone());
        self.view.send_replace(Arc::new(View { table, down, status, at_ms: view.at_ms }));
    }

    #[deprecated(note = "read `LARDER CLUSTER`")]
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    #[deprecated(note = "a member does that by itself")]
    pub fn adopt(&self, table: &Table, own: Option<String>) {
        self.take_table(&table.to_private(), own);
    }
}

impl FileAuthority {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn new(table: Table, seed: u64) -> Self {
        Self::with_table(table.to_private(), seed)
    }

    #[deprecated(note = "it has no use outside of Larder")]
    pub fn take_unwritten(&mut self) -> Option<&Table> {
        self.next_to_write().map(ClusterTable::as_public)
    }
}

impl GroupAuthority {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn new(table: Table, seed: u64) -> Self {
        Self::with_table(table.to_private(), seed)
    }
}

impl Follower {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn table(&self) -> &Table {
        self.cluster_table().as_public()
    }
}

impl Lease {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn table(&self) -> &Table {
        self.cluster_table().as_public()
    }
}

impl Imports {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn give_up(
        &self,
        is_there: impl Fn(u64) -> bool,
        own: Option<u16>,
        table: &Table,
    ) -> SlotSet {
        self.abandon(is_there, own, &table.to_private())
    }
}

impl Roster {
    #[deprecated(note = "it has no use outside of Larder")]
    pub fn complete(&mut self, now_ms: u64, table: &Table, forget_ms: u64, status: &mut Status) {
        self.fill_in(now_ms, &table.to_private(), forget_ms, status);
    }
}

impl SlotTable {
    #[deprecated(note = "use `ClusterHandle::routes`")]
    pub fn of(
        table: &Table,
        is_down: impl Fn(NodeId) -> bool,
        route: impl Fn(u16) -> Route,
    ) -> Self {
        Self::of_table(&table.to_private(), is_down, route)
    }
}

/// Implements the deprecated methods of `TableAuthority` by the hidden ones.
macro_rules! authority_views {
    () => {
        #[allow(deprecated)]
        fn table(&self) -> &$crate::cluster::Table {
            self.cluster_table().as_public()
        }

        #[allow(deprecated)]
        fn propose(
            &mut self,
            expected: Epoch,
            next: $crate::cluster::Table,
        ) -> Result<(), Conflict> {
            self.submit(expected, next.to_private())
        }
    };
}

pub(crate) use authority_views;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Conflict, Decision, TableAuthority};

    #[test]
    fn a_table_that_is_changed_and_written_keeps_its_standbys() {
        let text = r#"{"epoch":5,"members":{},"slots":[[0,{"owner":null,"since":0,"after":0}]],"standbys":{"pairs":{},"roles":[]}}"#;
        let mut table: Table = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&table).unwrap(), text);
        table.take(0..9, None);
        assert!(serde_json::to_string(&table).unwrap().contains("standbys"));
    }

    /// Changes its table in place.
    struct Foreign(Table);

    impl TableAuthority for Foreign {
        fn table(&self) -> &Table {
            &self.0
        }

        fn next_epoch(&self) -> Epoch {
            self.0.epoch + 1
        }

        fn knows(&mut self, _: Epoch) -> bool {
            true
        }

        fn propose(&mut self, _: Epoch, next: Table) -> Result<(), Conflict> {
            self.0.epoch = next.epoch;
            Ok(())
        }

        fn confirm_leadership(&mut self) -> u64 {
            0
        }

        fn watch(&mut self) -> Option<Decision> {
            None
        }
    }

    #[test]
    fn authorities_have_both_forms_of_their_table() {
        let mut foreign = Foreign(Table::default());
        for epoch in 1..4 {
            foreign.submit(epoch - 1, ClusterTable { epoch, ..ClusterTable::default() }).unwrap();
            assert_eq!(foreign.cluster_table().epoch, epoch);
        }
        let mut own = FileAuthority::new(foreign.0, 1);
        let next = Table { epoch: own.next_epoch(), ..own.table().clone() };
        own.propose(3, next.clone()).unwrap();
        assert_eq!(own.take_unwritten(), Some(&next));
    }
}
