//! A voter whose disk does not respond: openraft reads no requests then, so they must not pile up.

use super::executor;
use super::network::Back;
use super::terms::{in_process, lead, open};
use crate::cluster::{NodeId, Table};
use crate::membership::network::connections::Channel;
use crate::membership::raft::{Event, Group, VoterAddress};
use crate::membership::tasks::{sleep, timeout};
use crate::membership::wire::{Answer, Frame};
use std::time::Duration;

const VOTE: &str = r#"{"Vote":{"vote":{"leader_id":{"term":99,"node_id":7},"committed":false},"last_log_id":null}}"#;

/// Returns how many of these requests are refused at once.
async fn count_refused(mut group: Group, requests: u64) -> usize {
    let voter = group.voter();
    for number in 0..requests {
        let (from, to, text) = (7, voter.id, VOTE.to_owned());
        let frame = Frame { number, group: voter.group, from, to, text };
        group.asked(NodeId([2; 20]), frame, Channel::Simulated(Back::default()));
    }
    let mut refused = 0;
    while let Ok(event) = timeout(Duration::from_secs(1), group.next()).await {
        let is_refused =
            matches!(&event, Event::Answer(_, Answer::Group(_, text)) if text.is_empty());
        refused += usize::from(is_refused);
    }
    refused
}

#[test]
fn requests_do_not_pile_up_while_the_disk_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let table = |epoch| Table { epoch, ..Table::default() };
    executor::begin(0);
    let refused = in_process(async move {
        let data = open(&path);
        let endpoint =
            VoterAddress { member: NodeId([1; 20]), address: "10.0.0.1:6379".to_owned() };
        let mut group = Group::new(&data, endpoint, true).unwrap();
        group.found(&data, &table(5), &Default::default()).unwrap();
        let leader = lead(&mut group).await;
        executor::slow(executor::current(), 0, 1 << 40);
        group.propose(leader, 5, table(6).update_since(5));
        sleep(Duration::from_millis(100)).await;
        count_refused(group, 1000).await
    });
    executor::end();
    assert!((700..1000).contains(&refused), "{refused}");
}
