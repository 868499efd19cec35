//! CONFIG SET through a coordinator.

use super::{done, parameter, refused, served};
use crate::cluster::group::wait_voters;
use crate::cluster::harness::Cluster;
use crate::util::{Server, ok, wait_for};

const POLICY: &str = "maxmemory-policy";

#[test]
fn settings_reach_later_and_restarted_members_until_they_are_unset() {
    let mut cluster = Cluster::start_with(1, 1);
    let (authority, follower) = (&cluster.authority().server, &cluster.coordinators[1].server);
    let epoch = cluster.authority().overview()["epoch"].clone();
    done(
        follower,
        &["CONFIG SET maxmemory-policy noeviction proto-max-bulk-len 2mb maxclients 900"],
    );
    assert_eq!(cluster.authority().overview()["epoch"], epoch, "a new table would cancel WATCH");
    assert_eq!(parameter(authority, "proto-max-bulk-len"), "2097152");
    assert_eq!(
        [authority, follower].map(|one| parameter(one, "maxclients") == "900"),
        [false, true]
    );
    refused(follower, &["CONFIG SET maxmemory-policy nonsense"], "CONFIG SET failed");
    refused(follower, &["CONFIG SET save \"60 1\""], "--snapshot-dir");
    refused(follower, &["LARDER UNSET maxclients"], "not a parameter that a cluster stores");
    done(follower, &["CONFIG SET save \"\""]);
    assert_eq!(served(follower, &["LARDER SETTINGS"]).pairs().len(), 2);

    // A node's own CONFIG SET holds until that parameter is set for the cluster again.
    let first = &cluster.nodes[0].server;
    done(first, &["CONFIG SET maxmemory-policy allkeys-random"]);
    done(authority, &["CONFIG SET maxmemory 50mb"]);
    assert_eq!(
        [POLICY, "maxmemory"].map(|name| parameter(first, name)),
        ["allkeys-random", "52428800"]
    );
    done(authority, &["CONFIG SET maxmemory-policy noeviction"]);
    assert_eq!(parameter(first, POLICY), "noeviction");

    let later =
        cluster.home.node(&[&cluster.authority().control], &["--maxmemory-policy", "allkeys-lfu"]);
    assert_eq!(
        [POLICY, "maxmemory"].map(|name| parameter(&later.server, name)),
        ["noeviction", "104857600"]
    );
    cluster.nodes[0].server.kill();
    done(&cluster.authority().server, &["CONFIG SET slowlog-max-len 7"]);
    cluster.nodes[0].restart();
    assert_eq!(
        [POLICY, "slowlog-max-len"].map(|name| parameter(&cluster.nodes[0].server, name)),
        ["noeviction", "7"]
    );

    assert_eq!(cluster.conn().cmd("LARDER UNSET MAXMEMORY-POLICY lfu-log-factor").int(), 1);
    assert_eq!(parameter(&later.server, POLICY), "allkeys-lfu");
    assert_eq!(parameter(&cluster.nodes[0].server, POLICY), "volatile-strings-lru");
}

#[test]
fn up_keeps_settings_in_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Server::up(&["--nodes", "1", "--data-dir", dir.path().to_str().unwrap()]);
    let mut up = start();
    assert_eq!(served(&up, &["MULTI", "CONFIG SET slowlog-max-len 7", "EXEC"]).items(), [ok()]);
    done(&up, &["CONFIG SET maxmemory 50mb"]);
    up.kill();
    let up = start();
    assert_eq!(
        ["maxmemory", "slowlog-max-len"].map(|name| parameter(&up, name)),
        ["52428800", "7"]
    );
}

#[test]
fn a_voter_that_was_away_gets_them_with_a_snapshot_of_the_log() {
    let mut cluster = Cluster::start_with(1, 2);
    let leader = wait_voters(&cluster, 3, None);
    let away = (leader + 1) % 3;
    cluster.coordinators[away].server.kill();
    done(&cluster.coordinators[leader].server, &["CONFIG SET maxmemory-policy noeviction"]);
    for length in 0..70 {
        done(
            &cluster.coordinators[leader].server,
            &[&format!("CONFIG SET slowlog-max-len {length}")],
        );
    }
    cluster.coordinators[away].restart();
    let file = format!("{}/group/snapshot.json", cluster.coordinators[away].data);
    wait_for("it has them", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text.contains("noeviction"))
    });
    // Without the copies of members, only the logs have them.
    for member in cluster.coordinators.iter_mut().chain(&mut cluster.nodes) {
        member.server.kill();
        std::fs::remove_file(format!("{}/metadata.json", member.data)).unwrap();
    }
    cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(|member| member.restart());
    assert_eq!(
        [POLICY, "slowlog-max-len"].map(|name| parameter(&cluster.nodes[0].server, name)),
        ["noeviction", "69"]
    );
}
