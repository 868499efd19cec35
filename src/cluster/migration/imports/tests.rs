//! Slots that are copied to this node.

use super::*;
use crate::cluster::table::{Member, NodeId};

fn set(slots: Range<u16>) -> SlotSet {
    let mut set = SlotSet::default();
    set.insert(slots);
    set
}

/// Completes slots that table 7 took from their primary, on connection 1.
fn complete(imports: &Imports, slots: Range<u16>) -> Result<(), Incomplete> {
    imports.complete(1, std::slice::from_ref(&slots), 7)
}

/// Returns imports in which connection 1 copies slots 0 to 9, and the first five are complete.
fn begun() -> Imports {
    let imports = Imports::default();
    assert!(!imports.ask(1, "a", &set(0..10)));
    imports.admit(&SlotSet::default());
    imports.open();
    assert!(
        imports.ask(1, "a", &set(0..10)) && imports.admits(1, 9, 0) && !imports.admits(2, 9, 0)
    );
    assert_eq!(complete(&imports, 0..5), Ok(()));
    assert_eq!(complete(&imports, 0..5), Ok(()), "the reply may have been lost");
    assert_eq!(complete(&imports, 4..11), Err(Incomplete::NotCopied));
    assert!(!imports.admits(1, 4, 0), "nothing comes after the end");
    imports
}

#[test]
fn keeps_what_is_complete_and_nobody_else_had() {
    assert!(begun().close(0..5, 7).is_empty());
    assert_eq!(begun().close(0..5, 8).len(), 5, "another node had it in between");
    let imports = begun();
    assert_eq!(imports.close(0..10, 7).len(), 5);
    assert!(!imports.admits(1, 9, 0) && imports.slots() == set(0..5));
    assert!(imports.close(0..10, 7).is_empty());
    imports.settle(0..10);
    assert!(imports.slots().is_empty());
    assert!(begun().close(20..30, 0).is_empty());
}

#[test]
fn a_flush_concerns_the_databases_that_were_copied() {
    let imports = begun();
    imports.note_flushed(0b110, 0);
    assert_eq!(imports.missing_of(1), 0);
    assert_eq!(complete(&imports, 5..6), Ok(()), "only database 0 has copies");
    let outdated = |missing, flushed| Err(Incomplete::Outdated(Outdated { missing, flushed }));
    imports.note_flushed(0b11, 6);
    assert_eq!(imports.missing_of(1), 1);
    assert_eq!(complete(&imports, 6..7), outdated(1, 0));
    assert_eq!(imports.renew(1, 0), set(6..10));
    assert!(imports.admits(1, 6, 0));
    assert_eq!((imports.missing_of(1), complete(&imports, 6..7)), (0, Ok(())));
    // The primary had lost the slots before this flush, so its copies are older.
    imports.note_flushed(1, 7);
    imports.renew(1, 0);
    assert!(imports.admits(1, 7, 0));
    assert_eq!(complete(&imports, 7..8), outdated(0, 1));
    imports.renew(1, 0);
    assert_eq!(complete(&imports, 7..8), Ok(()));
}

#[test]
fn a_flush_concerns_connections_that_begin_later() {
    let imports = Imports::default();
    imports.note_flushed(1, 7);
    imports.ask(1, "a", &set(0..10));
    imports.admit(&SlotSet::default());
    imports.open();
    assert!(imports.admits(1, 0, 0) && imports.admits(1, 0, 1));
    let outdated = Incomplete::Outdated(Outdated { missing: 0, flushed: 1 });
    assert_eq!(complete(&imports, 0..5), Err(outdated), "its primary may have executed it later");
    assert_eq!(imports.complete(1, &[0..5, 6..7], 8), Ok(()), "the primary had lost no slot yet");
}

#[test]
fn a_swap_concerns_both_databases_if_one_was_copied() {
    let imports = begun();
    imports.note_swapped(0b110, 0);
    assert_eq!(imports.missing_of(1), 0);
    imports.note_swapped(0b11, 0);
    assert_eq!(imports.missing_of(1), 0b11, "the copies are in database 1 now");
    imports.note_swapped(0b110, 0);
    assert_eq!(imports.missing_of(1), 0b111);
    assert!((0..3).all(|db| imports.renew(1, db) == set(5..10)));
    assert_eq!((imports.missing_of(1), complete(&imports, 5..6)), (0, Ok(())));
}

#[test]
fn a_newer_connection_of_a_member_replaces_the_older_one() {
    let imports = begun();
    assert!(!imports.ask(2, "b", &set(8..10)) && imports.take_replaced().is_empty());
    assert!(!imports.ask(3, "a", &set(7..9)));
    assert!(imports.admits(1, 6, 0) && !imports.admits(1, 7, 0) && imports.admits(1, 9, 0));
    assert!(imports.slots().has(7), "what there is of it must be removed first");
    assert_eq!(imports.close(7..8, 7), set(7..8));
    assert_eq!(imports.take_replaced(), set(8..9), "the other one is the node's own by now");
    imports.admit(&SlotSet::default());
    imports.open();
    assert!(imports.ask(3, "a", &set(7..9)) && imports.admits(3, 8, 0));
}

#[test]
fn what_is_taken_is_not_open() {
    let imports = Imports::default();
    for (client, slots, taken, is_open) in [
        (1, 0..10, 10..20, true),
        (2, 5..7, 10..20, false),
        (3, 15..30, 10..20, false),
        (3, 20..30, 10..20, true),
    ] {
        imports.ask(client, "", &set(slots.clone()));
        assert_eq!(imports.admit(&set(taken)), is_open);
        imports.open();
        assert_eq!(imports.ask(client, "", &set(slots)), is_open);
    }
}

#[test]
fn gives_up_what_leads_to_nothing() {
    let mut table = Table { epoch: 7, ..Table::default() };
    for number in 0..2 {
        let id = NodeId([number; 20]);
        table.admit(Member { id, address: "h:1".to_owned(), capacity: 1 });
    }
    table.set_primary(0..5, None);
    let imports = begun();
    assert!(imports.abandon(|_| true, Some(0), &table).is_empty());
    assert_eq!(imports.abandon(|_| false, Some(0), &table), set(5..10));
    table.epoch = 8;
    table.set_primary(0..3, Some(0));
    table.set_primary(3..5, Some(1));
    assert_eq!(imports.abandon(|_| true, Some(0), &table), set(3..5));
    assert_eq!(imports.slots(), set(0..3));
    // The slots are assigned to this node, but another table takes them before it has served them.
    assert!(imports.close(0..3, 7).is_empty());
    table.epoch = 9;
    table.set_primary(0..3, Some(1));
    assert_eq!(imports.abandon(|_| true, Some(0), &table), set(0..3));
}
