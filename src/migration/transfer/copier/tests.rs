//! Which transfers run, and how they hand slots over.

use super::*;
use crate::cluster::{Member, Secret};
use crate::config::Config;
use crate::server::Role;
use crate::state::Server;
use crate::store::{Policy, Store};
use tokio::net::{TcpListener, TcpStream};

const OTHER: NodeId = NodeId([2; 20]);

fn copier() -> Copier {
    let store = Arc::new(Store::new(0, Policy::AllkeysLru));
    let entries = crate::command::entries();
    let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries);
    let secret = Secret::of(b"key");
    let (cluster, _) = ClusterHandle::new(NodeId([1; 20]), "h:1".into(), secret, Some(1));
    server.cluster.get_or_init(|| cluster.clone());
    Copier::new(server.node_with(&store), cluster)
}

#[test]
fn force_is_for_what_is_to_move_now() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    copier.retry(0, true);
    copier.advance(FORCE_MS - 1);
    // The table has just been updated with the capacity of a node.
    copier.set_moves(&[Move { slots: 0..9, to: OTHER }], &table);
    assert!(copier.is_forced() && !copier.must_fit.load(Relaxed));
    copier.set_moves(&[], &table);
    assert!(!copier.is_forced(), "they have moved");
    copier.retry(0, true);
    copier.advance(FORCE_MS);
    assert!(!copier.is_forced(), "there was nothing to move");
    assert!(copier.must_fit.load(Relaxed), "running transfers are told, too");
}

#[tokio::test(flavor = "current_thread")]
async fn force_ends_when_other_slots_are_to_move() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: next_primary().await.1, capacity: 1 });
    copier.retry(0, true);
    for (now_ms, slots, is_forced) in
        [(0, 0..9, true), (FORCE_MS, 0..5, true), (FORCE_MS, 0..20, false)]
    {
        copier.set_moves(&[Move { slots, to: OTHER }], &table);
        copier.advance(now_ms);
        assert_eq!(copier.is_forced(), is_forced);
    }
}

#[test]
fn a_leaving_node_asks_for_another_next_primary_instead_of_giving_up() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    copier.set_moves(&[Move { slots: 0..9, to: OTHER }], &table);
    copier.leave(0);
    for (now_ms, failing) in [(0, 0), (60_000, 0), (120_000, 1)] {
        let destination = copier.destinations.get_mut(&OTHER).unwrap();
        destination.failures.add(now_ms, &Progress::default());
        let given_up: usize = copier.copied().slots.iter().map(|done| done.slots.len()).sum();
        assert_eq!(
            (given_up, copier.report(now_ms).failing.len()),
            (0, failing),
            "after {now_ms} ms"
        );
    }
}

/// Adds a transfer of slots 0 to 19. Returns the ends of its channels.
fn run(copier: &mut Copier) -> (mpsc::Receiver<Taken>, watch::Sender<Progress>) {
    let (taken, asked) = mpsc::channel(1);
    let (handovers, progress) = watch::channel(Progress::default());
    let task = crate::task::spawn(std::future::pending::<()>()).abort_handle();
    let (addr, mut slots) = ("h:2".to_owned(), SlotSet::default());
    slots.insert(0..20);
    copier.transfers.push(Running {
        to: OTHER,
        addr,
        slots,
        taken,
        handovers: 0,
        progress,
        task,
        pulse: Pulse::default(),
        counted: 0,
        is_asked: false,
    });
    (asked, handovers)
}

#[tokio::test(flavor = "current_thread")]
async fn nothing_is_tried_again_if_another_transfer_has_all_slots() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    let _running = run(&mut copier);
    copier.set_moves(&[Move { slots: 0..20, to: OTHER }], &table);
    drop(run(&mut copier));
    copier.advance(1000);
    assert_eq!((copier.transfers.len(), copier.next_ms()), (1, 1000 + RETRY_MS));
    copier.advance(1000 + RETRY_MS);
    assert_eq!((copier.transfers.len(), copier.next_ms()), (1, u64::MAX));
}

#[tokio::test(flavor = "current_thread")]
async fn the_last_changes_are_waited_for_while_they_are_under_way() {
    let mut copier = copier();
    let (mut asked, handovers) = run(&mut copier);
    handovers.send_modify(|progress| progress.is_complete = true);
    let gone = vec![(0..9, 7), (20..30, 7)];
    assert!([0, 1000, 5000].into_iter().all(|now| copier.hand_over(&gone, now)));
    assert_eq!(asked.try_recv(), Ok(vec![(0..9, 7)]), "another one has the others");
    handovers.send_modify(|progress| progress.handed_over = 1);
    assert!(!copier.hand_over(&gone, 5001));
    assert_eq!(copier.transfers[0].slots.len(), 11, "the others are still to be copied");
    assert!(copier.hand_over(&vec![(9..20, 8)], 6000));
    drop(handovers);
    assert!(!copier.hand_over(&vec![(9..20, 8)], 6001), "its connection is gone");
    assert!(copier.transfers.is_empty());
}

#[tokio::test(flavor = "current_thread")]
async fn a_handover_does_not_wait_for_a_node_that_is_no_member_any_more() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    copier.set_moves(&[Move { slots: 0..20, to: OTHER }], &table);
    let (_asked, handovers) = run(&mut copier);
    handovers.send_modify(|progress| progress.is_complete = true);
    copier.give_up_lost(&table);
    assert!(copier.hand_over(&vec![(0..9, 7)], 0));
    copier.give_up_lost(&Table::default());
    assert!(!copier.hand_over(&vec![(0..9, 7)], 1));
    assert!(!copier.hand_over(&vec![(9..20, 8)], 2), "no other transfer is started");
}

#[tokio::test(flavor = "current_thread")]
async fn a_part_of_the_keys_is_handed_over_if_time_is_short() {
    for (hurries, percent, is_handing_over) in
        [(true, 40, true), (true, 0, false), (false, 40, false)]
    {
        let mut copier = copier();
        let (mut asked, handovers) = run(&mut copier);
        handovers.send_modify(|progress| progress.percent = percent);
        copier.set_urgent(hurries);
        assert_eq!(copier.hand_over(&vec![(0..9, 7)], 0), is_handing_over);
        assert_eq!(asked.try_recv().is_ok(), is_handing_over);
    }
}

/// Returns the port of a node that does not reply, and its address.
async fn next_primary() -> (TcpListener, String) {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    (port, address)
}

/// Waits for the copier to connect.
async fn connection(port: &TcpListener) -> TcpStream {
    let accepted = tokio::time::timeout(std::time::Duration::from_secs(60), port.accept());
    accepted.await.expect("the copier does not connect").unwrap().0
}

#[tokio::test(flavor = "current_thread")]
async fn slots_stay_if_their_transfer_has_failed_when_a_table_takes_them() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    copier.set_moves(&[Move { slots: 0..20, to: OTHER }], &table);
    let (asked, handovers) = run(&mut copier);
    handovers.send_modify(|progress| progress.is_complete = true);
    drop((asked, handovers));
    assert!(!copier.hand_over(&vec![(0..9, 7)], 0), "clients wait for the slots");
    assert_eq!(copier.take_kept().len(), 9);
    assert!(copier.transfers.is_empty());
}

#[tokio::test(flavor = "current_thread")]
async fn keys_are_copied_again_if_their_transfer_fails_when_a_table_takes_the_slots() {
    let (mut copier, mut slots) = (copier(), SlotSet::default());
    let (port, address) = next_primary().await;
    slots.insert(0..20);
    copier.start(OTHER, address, slots);
    let first = connection(&port).await;
    copier.transfers[0].taken.try_send(vec![(0..9, 7)]).unwrap();
    drop(first);
    tokio::select! {
        next = connection(&port) => drop(next),
        () = copier.changed() => panic!("the keys are lost"),
    }
}

#[tokio::test(flavor = "current_thread")]
async fn keys_are_not_lost_if_the_next_primary_is_unreachable_for_a_moment() {
    let (mut copier, mut slots) = (copier(), SlotSet::default());
    let (port, address) = next_primary().await;
    slots.insert(0..9);
    copier.start(OTHER, address, slots);
    copier.transfers[0].taken.try_send(vec![(0..9, 7)]).unwrap();
    for _ in 0..3 {
        tokio::select! {
            next = connection(&port) => drop(next),
            () = copier.changed() => panic!("the keys are lost"),
        }
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_copy_and_its_handover_may_take_minutes_while_they_make_steps() {
    let (mut copier, mut table) = (copier(), Table::default());
    table.admit(Member { id: OTHER, address: "h:2".to_owned(), capacity: 1 });
    copier.set_moves(&[Move { slots: 0..20, to: OTHER }], &table);
    copier.leave(0);
    let (_asked, progress) = run(&mut copier);
    let steps = copier.transfers[0].pulse.steps.clone();
    let none = SlotSet::default();
    assert_eq!(copier.progress_ms(5000, &table, &none), 0);
    steps.fetch_add(1, Relaxed);
    assert_eq!(copier.progress_ms(60_000, &table, &none), 60_000);
    progress.send_modify(|progress| (progress.is_complete, progress.is_ready) = (true, true));
    steps.fetch_add(1, Relaxed);
    assert_eq!(copier.progress_ms(61_000, &table, &none), 60_000, "it only follows changes");
    let gone = vec![(0..20, 7)];
    for now in (62_000..=122_000).step_by(5000) {
        steps.fetch_add(1, Relaxed);
        assert!(copier.hand_over(&gone, now));
        assert_eq!(copier.progress_ms(now, &table, &none), now);
    }
    assert!(!copier.hand_over(&gone, 122_000 + HAND_OVER_MS));
}
