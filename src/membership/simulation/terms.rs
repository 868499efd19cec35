//! A leader restarts and is elected again. What it requested before is executed only then, and must not count: it was
//! based on leases and tables that may no longer hold.

use super::executor;
use crate::cluster::{GroupRule, NodeId, Table, now_ms, take_out};
use crate::membership::DataDir;
use crate::membership::raft::{Event, Group, Leadership, VoterAddress};
use std::cell::RefCell;
use std::future::Future;
use std::path::Path;
use std::rc::Rc;

/// Maximum time until a single voter is elected and has executed its requests.
const DONE_US: u64 = 10_000_000;

/// Runs a task in a process of its own, which then ends.
pub(super) fn in_process<T: 'static>(work: impl Future<Output = T> + 'static) -> T {
    let process = executor::process(1_000_000, 0);
    let done = Rc::new(RefCell::new(None));
    let result = done.clone();
    executor::spawn_in(process, async move { drop(result.replace(Some(work.await))) });
    executor::run(executor::now_us() + DONE_US);
    executor::kill(process);
    done.take().expect("it is done in time")
}

pub(super) fn open(path: &Path) -> DataDir {
    DataDir::open(path.to_str().unwrap()).unwrap()
}

/// Waits until the voter is the leader.
pub(super) async fn lead(group: &mut Group) -> Leadership {
    loop {
        group.tick(now_ms());
        if let Some(leader) = group.leading() {
            return leader;
        }
        group.next().await;
    }
}

/// Returns whether a confirmation and a table count that the leader requested before its last election.
fn late_requests(without: Option<GroupRule>) -> (bool, bool) {
    let dir = tempfile::tempdir().unwrap();
    let endpoint = VoterAddress { member: NodeId([1; 20]), address: "10.0.0.1:6379".to_owned() };
    let table = |epoch| Table { epoch, ..Table::default() };
    take_out(without);
    executor::begin(0);
    let (path, own) = (dir.path().to_owned(), endpoint.clone());
    let first = in_process(async move {
        let data = open(&path);
        let mut group = Group::new(&data, own, true).unwrap();
        group.found(&data, &table(5), &Default::default()).unwrap();
        lead(&mut group).await
    });
    let path = dir.path().to_owned();
    let count = in_process(async move {
        let mut group = Group::new(&open(&path), endpoint, false).unwrap();
        assert_ne!(lead(&mut group).await, first, "it was elected again");
        group.confirm(first, 1);
        group.propose(first, 5, table(6).update_since(5));
        let (mut confirmed, mut written) = (None, None);
        loop {
            match group.next().await {
                Event::Confirmed(_, _, is_sure) => confirmed = Some(is_sure),
                Event::Written(_, is_decided) => written = Some(is_decided),
                _ => {}
            }
            if let Some(both) = confirmed.zip(written) {
                return both;
            }
        }
    });
    executor::end();
    take_out(None);
    count
}

#[test]
fn what_a_leader_requested_counts_only_in_its_own_term() {
    assert_eq!(late_requests(None), (false, false));
    assert_eq!(late_requests(Some(GroupRule::Term)), (true, true), "this is what the rule is for");
}
