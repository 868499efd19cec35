//! The feature level.

use super::{done, parameter, refused};
use crate::cluster::group::wait_voters;
use crate::cluster::harness::{Cluster, Home, cluster_command, cluster_status};
use crate::util::wait_for;

fn is_advised(cluster: &Cluster) -> bool {
    let (_, status) = cluster_status(&cluster.authority().server.addr);
    status.replace('\n', " ").contains("feature level 5 is available")
}

/// Raises the level of a cluster that is ready for it.
fn upgrade(cluster: &Cluster) {
    wait_for("the status says so", || is_advised(cluster));
    let said = cluster_command(&["upgrade", &cluster.authority().server.addr]);
    assert!(said.contains("feature level 5"), "{said}");
    wait_for("the advice is gone", || !is_advised(cluster));
}

#[test]
fn a_directory_without_metadata_has_level_4_until_it_is_raised() {
    let mut cluster = Cluster::start(1);
    assert_eq!(cluster.nodes[0].overview()["feature_level"], 5);
    let authority = &mut cluster.coordinators[0];
    authority.server.kill();
    std::fs::remove_file(format!("{}/metadata.json", authority.data)).unwrap();
    authority.restart();
    cluster.wait_settled(1);
    let coordinator = &cluster.authority().server;
    assert_eq!(cluster.authority().overview()["feature_level"], 4);
    assert_eq!(parameter(coordinator, "atomicity"), "transactions");
    let change = "CONFIG SET maxmemory-policy volatile-strings-lru";
    refused(coordinator, &[change], "larder cluster upgrade");
    upgrade(&cluster);
    done(coordinator, &[change]);
}

#[test]
fn subscribers_miss_no_message_when_the_level_rises() {
    let mut cluster = Cluster::start(3);
    let authority = &mut cluster.coordinators[0];
    authority.server.kill();
    std::fs::remove_file(format!("{}/metadata.json", authority.data)).unwrap();
    authority.restart();
    cluster.wait_settled(3);
    assert_eq!(cluster.authority().overview()["feature_level"], 4);
    let channels = cluster.owned_keys("channel", 1).concat();
    let (mut publisher, mut subscriber) = (cluster.conn(), cluster.conn());
    channels.iter().for_each(|channel| drop(subscriber.cmd(&format!("SUBSCRIBE {channel}"))));
    // Returns whether PUBLISH has counted the subscriber each time.
    let mut converse = || {
        let counts = channels.iter().map(|channel| {
            let count = publisher.cmd(&format!("PUBLISH {channel} hi")).int();
            assert_eq!(subscriber.read().items()[1].text(), *channel);
            assert_eq!(publisher.cmd(&format!("PUBSUB NUMSUB {channel}")).items()[1].int(), 1);
            count
        });
        Vec::from_iter(counts) == [1; 3]
    };
    assert!(converse());
    let address = cluster.authority().server.addr.clone();
    wait_for("the status says so", || is_advised(&cluster));
    let upgrading = std::thread::spawn(move || cluster_command(&["upgrade", &address]));
    while !upgrading.is_finished() {
        converse();
    }
    assert!(upgrading.join().unwrap().contains("feature level 5"));
    wait_for("the subscriber counts", converse);
}

#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_blocks_the_upgrade_and_is_refused_after_it() {
    let mut home = Home::new();
    let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
    let this = std::mem::replace(&mut home.program, latest);
    let mut cluster = Cluster::start_in(home, 1, 2);
    done(&cluster.authority().server, &["ACL SETUSER app on >secret ~app:* +get"]);
    done(&cluster.authority().server, &["CONFIG SET slowlog-max-len 7"]);
    for number in 0..3 {
        wait_voters(&cluster, 3, None);
        cluster.coordinators[number].server.terminate();
        cluster.coordinators[number].program.clone_from(&this);
        cluster.coordinators[number].restart();
    }
    wait_voters(&cluster, 3, None);
    refused(&cluster.authority().server, &["LARDER UPGRADE"], &cluster.nodes[0].server.addr);
    cluster.nodes[0].server.terminate();
    cluster.nodes[0].program = this;
    cluster.nodes[0].restart();
    cluster.wait_settled(1);
    upgrade(&cluster);
    done(&cluster.nodes[0].server, &["AUTH app secret"]);
    assert_eq!(parameter(&cluster.nodes[0].server, "slowlog-max-len"), "7");
    let join = [cluster.authority().control.as_str()];
    for old in [cluster.home.node(&join, &[]), cluster.home.coordinator(&join, &[])] {
        wait_for("the status names it", || {
            cluster.authority().overview()["warnings"].to_string().contains(&old.server.addr)
        });
        assert_eq!(old.overview()["epoch"], 0);
    }
}
