//! What operators do to a cluster also holds for its standbys.

use super::switchover::{patient, switch};
use super::{add_standby, standby_of, wait_in_sync};
use crate::cluster::harness::{Cluster, Home, cluster_command};
use crate::util::{Server, Value, larder, ok};

#[test]
fn users_settings_and_imported_keys_outlast_a_takeover() {
    let cluster = patient(1);
    let (source, file) = (Server::node(&[]), cluster.home.path("dump.rdb"));
    assert_eq!(source.conn().cmd("SET imported v EX 1000"), ok());
    for args in
        [["export", &*source.addr, &*file], ["import", &*file, &*cluster.authority().server.addr]]
    {
        let output = larder(&args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let mut conn = cluster.conn();
    for line in [
        "ACL SETUSER app on >secret ~* +@all",
        "CONFIG SET maxmemory-policy noeviction maxmemory 200mb",
        "CONFIG SET colocate bull:",
        "MSET bull:a 1 bull:b 2",
    ] {
        assert_eq!(conn.cmd(line), ok(), "{line}");
    }
    let mut direct = cluster.nodes[standby_of(&cluster, 0)].server.conn();
    for line in ["FLUSHALL", "SWAPDB 0 1"] {
        assert!(matches!(direct.cmd(line), Value::Error(_)), "{line}");
    }
    switch(&cluster, 0);
    assert_eq!(direct.cmd("AUTH app secret"), ok());
    assert_eq!(direct.cmd("CONFIG GET maxmemory-policy").items()[1].text(), "noeviction");
    assert_eq!(direct.cmd("EXISTS bull:a bull:b").int(), 2);
    assert!(conn.cmd("TTL imported").int() > 900);
}

#[test]
fn a_stopped_cluster_returns_with_its_keys_and_roles() {
    let home = Home::new();
    let (authority, dirs) = (home.coordinator(&[], &[]), [home.path("a"), home.path("b")]);
    let nodes = vec![home.node(&[&authority.control], &["--snapshot-dir", &dirs[0]])];
    let mut cluster = Cluster { coordinators: vec![authority], nodes, home };
    add_standby(&mut cluster, &["--snapshot-dir", &dirs[1]]);
    cluster.wait_settled(1);
    cluster.store_small_keys(1000);
    switch(&cluster, 0);
    wait_in_sync(&cluster, 1);
    cluster_command(&["stop", &cluster.authority().server.addr]);
    for member in cluster.nodes.iter_mut().chain(&mut cluster.coordinators) {
        assert!(member.server.wait_exit().success(), "{}", member.server.stderr());
        member.restart();
    }
    cluster.wait_settled(1);
    assert_eq!(switch(&cluster, 1), 0);
    cluster.assert_small_keys(1000);
}
