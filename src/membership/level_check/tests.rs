//! A process with a directory of feature level 3 meets one member, which the test plays.

use super::*;
use crate::cluster::Grant;
use crate::cluster::metadata::{Metadata, Stamp};
use crate::membership::DataDir;
use crate::membership::wire::{Offer, Origin};
use std::collections::BTreeMap;
use std::net::TcpListener;

fn stamp(level: u16) -> Stamp {
    Stamp { level, ..Stamp::default() }
}

fn files(directory: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Answers heartbeats like a leader, and sends some like a node.
async fn play(mut network: Network, mut follower: Follower, level: u16) -> ! {
    loop {
        match network.next().await {
            Event::Coordinator(_) => {
                network.ask_coordinators(&Request::Heartbeat(follower.leave(now_ms())));
            }
            Event::Asked(_, Request::Heartbeat(heartbeat), channel) => {
                let grant = Grant {
                    incarnation: heartbeat.incarnation,
                    sent_ms: heartbeat.sent_ms,
                    lease_ms: 0,
                    epoch: 0,
                    update: None,
                    down: Vec::new(),
                    left: false,
                    moves: Vec::new(),
                };
                let origin = Origin {
                    address: "h:1".to_owned(),
                    status: None,
                    group: 0,
                    term: 0,
                    offer: Offer { stamp: stamp(level), ..Offer::default() },
                    wants_file: false,
                };
                network.answer(channel, Answer::Grant(Box::new(grant), Box::new(origin)));
            }
            _ => {}
        }
    }
}

/// Returns the result of the check. The process is a node that remembers the leader, or the leader that a node dials.
async fn check_beside(other: Kind, supports: u16, level: u16) -> Result<()> {
    let (key, pair) = (ClusterKey::generate().unwrap(), Keypair::generate_ed25519());
    let own = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let settings = Settings {
        kind: other,
        key: key.clone(),
        join: Vec::from_iter((other == Kind::Node).then(|| own.to_string())),
        control: ([127, 0, 0, 1], 0).into(),
        data: None,
        is_new_cluster: false,
        expected_nodes: 0,
    };
    let id = node_id(&pair.public().to_peer_id());
    let mut network = Network::start(&settings, pair, Vec::new(), Vec::new()).unwrap();
    network.set_holding(Holding { supports, stamp: stamp(level), ..Holding::default() });
    let address = network.listening().await.unwrap().to_string();

    let directory = tempfile::tempdir().unwrap();
    let data = DataDir::open(directory.path().to_str().unwrap()).unwrap();
    data.next_incarnation().unwrap();
    data.write_metadata(&Metadata { stamp: stamp(3), ..Metadata::default() }).unwrap();
    if other != Kind::Node {
        data.write_coordinators(std::slice::from_ref(&address));
    }
    let (before, path) = (files(directory.path()), directory.path().to_owned());

    let kind = if other == Kind::Node { Kind::Coordinator } else { Kind::Node };
    let check = crate::task::spawn_blocking(move || {
        check_level(&path, (kind, own), Vec::new(), || Ok(Some(key)))
    });
    let follower = Follower::new(Identity { id, incarnation: 1, address }, now_ms());
    let result = tokio::select! {
        result = check => result.unwrap(),
        never = play(network, follower, level) => never,
    };
    assert_eq!(files(directory.path()), before);
    TcpListener::bind(own).expect("the member itself needs the port");
    result
}

#[tokio::test(flavor = "current_thread")]
async fn a_cluster_that_runs_below_the_lowest_level_is_refused() {
    for other in [Kind::OnlyVoter, Kind::Node] {
        let error = check_beside(other, LEVEL_MIN, 3).await.unwrap_err().to_string();
        assert!(error.contains("level 3") && error.contains("`larder cluster upgrade`"), "{error}");
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_cluster_that_was_raised_meanwhile_is_joined() {
    for other in [Kind::OnlyVoter, Kind::Node] {
        check_beside(other, LEVEL_MIN, LEVEL_MIN).await.unwrap();
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_member_of_this_release_that_waits_for_the_conversion_is_no_obstacle() {
    check_beside(Kind::Node, LEVEL, 3).await.unwrap();
}
