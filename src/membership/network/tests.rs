//! Two networks that connect to each other.

use super::*;
use crate::membership::ClusterKey;
use tokio::time::timeout;

fn start(key: &ClusterKey, kind: Kind, join: Vec<String>) -> (Network, PeerId) {
    let pair = Keypair::generate_ed25519();
    let (peer, control) = (pair.public().to_peer_id(), ([127, 0, 0, 1], 0).into());
    let (data, key) = (None, key.clone());
    let settings =
        Settings { kind, key, join, control, data, is_new_cluster: false, expected_nodes: 0 };
    (Network::start(&settings, pair, Vec::new(), Vec::new()).unwrap(), peer)
}

#[tokio::test(flavor = "current_thread")]
async fn only_lookups_under_way_are_remembered() {
    let key = ClusterKey::generate().unwrap();
    let (mut leader, peer) = start(&key, Kind::OnlyVoter, Vec::new());
    let address = leader.listening().await.unwrap();
    let (mut node, _) = start(&key, Kind::Node, vec![address.to_string()]);
    node.looked_up.insert(peer);
    let connecting = async { while !matches!(node.next().await, Event::Coordinator(_)) {} };
    let serving = async {
        loop {
            drop(leader.next().await);
        }
    };
    timeout(Duration::from_secs(20), async {
        tokio::select! {
            () = connecting => {}
            () = serving => {}
        }
    })
    .await
    .expect("the node finds the coordinator");
    assert!(node.looked_up.is_empty(), "{:?}", node.looked_up);
}

/// After a power failure, the leader may be started on another machine, with `--join` to a node that only knows the
/// other coordinators.
#[tokio::test(flavor = "current_thread")]
async fn a_member_that_finds_no_leader_can_be_found() {
    let key = ClusterKey::generate().unwrap();
    let (mut follower, _) = start(&key, Kind::Coordinator, Vec::new());
    let address = follower.listening().await.unwrap();
    let (mut node, _) = start(&key, Kind::Node, vec![address.to_string()]);
    let waiting = async {
        while !matches!(node.next().await, Event::Coordinator(_)) {}
        while node.affiliation.get() != Affiliation::Free {
            drop(timeout(Duration::from_millis(100), node.next()).await);
        }
    };
    let serving = async {
        loop {
            drop(follower.next().await);
        }
    };
    timeout(Duration::from_secs(20), async {
        tokio::select! {
            () = waiting => {}
            () = serving => {}
        }
    })
    .await
    .expect("the node accepts any member");
}

#[tokio::test(flavor = "current_thread")]
async fn a_node_without_a_coordinator_forgets_none() {
    let (mut node, peer) = start(&ClusterKey::generate().unwrap(), Kind::Node, Vec::new());
    let address: SocketAddr = ([127, 0, 0, 1], 1).into();
    node.discovery.found(peer, Kind::OnlyVoter, &[multiaddr(address)]);
    node.discovery.lost(&peer);
    node.cannot_reach(&multiaddr(address), &Failure::OtherCluster);
    assert_eq!(node.discovery.coordinators(), [address.to_string()]);
}
