//! Users that hold on all members.

use super::{ask, done, is_error, refused, served};
use crate::cluster::group::wait_voters;
use crate::cluster::harness::{Cluster, cluster_command, cluster_status};
use crate::util::{Conn, EVENTUALLY, Server, ok, wait_for};

const APP: &str = "AUTH app secret";
const ADMIN: &str = "AUTH default letmein";
const DEFINE_APP: &str = "ACL SETUSER app on >secret ~app:* &* +@all -flushall";

fn log_in(server: &Server) -> Conn {
    served(server, &[APP, "ECHO served"]);
    let mut conn = server.conn();
    assert_eq!(conn.cmd(APP), ok());
    conn
}

/// Checks that the next reply is an error, or that the connection is closed.
#[track_caller]
fn not_admitted(conn: &mut Conn) {
    let reply = conn.try_read(EVENTUALLY);
    assert!(reply.iter().all(|reply| is_error(reply, "")), "{reply:?}");
}

#[test]
fn a_frozen_leader_admits_nothing_that_its_successor_has_revoked() {
    let cluster = Cluster::start_with(1, 2);
    let node = &cluster.nodes[0].server;
    done(node, &[DEFINE_APP]);
    for member in cluster.coordinators.iter().chain(&cluster.nodes) {
        done(&member.server, &[APP, "SET app:1 old"]);
        refused(&member.server, &[APP, "GET other"], "NOPERM");
        refused(&member.server, &["ACL SETUSER app nonsense"], "nonsense");
        refused(&member.server, &["MULTI", "ACL DELUSER app"], "inside a transaction");
    }
    let leader = wait_voters(&cluster, 3, None);
    let [frozen, other] = [leader, (leader + 1) % 3].map(|at| &cluster.coordinators[at].server);
    let (mut conns, mut subscriber) = ([frozen, other, node].map(log_in), log_in(frozen));
    subscriber.cmd("SUBSCRIBE news");
    frozen.freeze();
    done(other, &["ACL SETUSER app -echo resetchannels"]);
    conns.iter_mut().for_each(|conn| conn.send("ECHO admitted"));
    served(other, &["PUBLISH news confidential"]);
    frozen.thaw();
    conns.iter_mut().chain([&mut subscriber]).for_each(not_admitted);
    refused(frozen, &[APP, "ECHO admitted"], "NOPERM");
    served(frozen, &["ACL DELUSER app"]);
    for server in [frozen, other, node] {
        served(server, &["ECHO served"]);
        refused(server, &[APP], "WRONGPASS");
    }
}

#[test]
fn only_users_make_a_coordinator_need_the_authority() {
    let cluster = Cluster::start_with(1, 1);
    let (authority, follower) = (&cluster.authority().server, &cluster.coordinators[1].server);
    let cut_off = || {
        authority.freeze();
        wait_for("it has noticed", || cluster_status(&follower.addr).0 == Some(3));
    };
    done(authority, &["CONFIG SET maxmemory-policy noeviction"]);
    cut_off();
    assert_eq!(follower.conn().cmd("ECHO served").text(), "served");
    authority.thaw();

    // So nothing would stop it from serving without the first user.
    follower.freeze();
    wait_for("it is named", || {
        let reply = authority.conn().cmd(DEFINE_APP);
        assert_ne!(reply, ok());
        is_error(&reply, &follower.addr)
    });
    follower.thaw();
    done(authority, &[DEFINE_APP]);

    let mut conn = log_in(follower);
    cut_off();
    wait_for("it refuses", || is_error(&conn.cmd("ECHO served"), "CLUSTERDOWN"));
    assert_eq!(conn.cmd("MULTI").text(), "OK", "later commands must not run outside it");
    assert!(is_error(&conn.cmd("EXEC"), "EXECABORT"));
    assert_eq!(conn.cmd("PING").text(), "PONG");
    authority.thaw();
    wait_for("the connection works again", || conn.cmd("ECHO served").text() == "served");
}

#[test]
fn neither_a_new_member_nor_a_lost_directory_opens_default() {
    let mut cluster = Cluster::start(1);
    done(&cluster.authority().server, &["ACL SETUSER default resetpass >letmein"]);
    let copy = || std::fs::read_to_string(format!("{}/metadata.json", cluster.nodes[0].data));
    wait_for("the node has a copy", || copy().is_ok_and(|text| text.contains("user default")));
    assert!(!copy().unwrap().contains("letmein"));
    cluster.coordinators[0].server.kill();
    cluster.nodes[0].server.kill();

    cluster.coordinators[0].restart_without_data();
    let mut early = cluster.conn();
    early.cmd("PING");
    cluster.nodes[0].restart();
    refused(&cluster.nodes[0].server, &["DBSIZE"], "NOAUTH");
    assert!(early.try_read(EVENTUALLY).is_none() && early.closed());
    done(&cluster.authority().server, &[ADMIN, "SET key value"]);
    refused(&cluster.authority().server, &["GET key"], "NOAUTH");

    cluster.authority().server.freeze();
    let new = cluster.home.coordinator(&[&cluster.authority().control], &[]);
    let mut early = new.server.conn();
    assert!(is_error(&early.cmd("SHUTDOWN"), "CLUSTERDOWN"));
    cluster.authority().server.thaw();
    assert!(early.try_read(EVENTUALLY).is_none() && early.closed());
    refused(&new.server, &["GET key"], "NOAUTH");
    done(&new.server, &[ADMIN, "SET key value"]);
}

#[test]
fn up_takes_its_first_users_from_a_file_and_keeps_changes_over_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (file, snapshots) = (path("users.acl"), path("snapshots"));
    std::fs::write(&file, "user first on >secret +echo\nuser second on >secret\n").unwrap();
    let start = || Server::up(&["--nodes", "2", "--aclfile", &file, "--snapshot-dir", &snapshots]);
    let mut up = start();
    done(&up, &[DEFINE_APP, APP, "SET app:1 kept"]);
    assert_eq!(served(&up, &["ACL DELUSER second nobody"]).int(), 1);
    cluster_command(&["stop", &up.addr]);
    assert!(up.wait_exit().success());
    let up = start();
    assert_eq!(served(&up, &[APP, "GET app:1"]).text(), "kept");
    refused(&up, &[APP, "EVAL \"return redis.call('get', '{app:1}x')\" 1 app:1"], "");
    assert_eq!(ask(&up, &["AUTH first secret"]), Some(ok()));
    refused(&up, &["AUTH second secret"], "WRONGPASS");
    done(&up, &["ACL LOAD"]);
    refused(&up, &[APP], "WRONGPASS");
}

#[test]
fn a_client_that_deletes_its_user_gets_the_reply_and_no_other() {
    let up = Server::up(&["--nodes", "1"]);
    done(&up, &[DEFINE_APP]);
    let mut conn = log_in(&up);
    assert!(is_error(&conn.cmd("ACL DELUSER app default"), "ERR"));
    conn.send_raw(b"ACL DELUSER app\r\nECHO admitted\r\n");
    assert_eq!(conn.read().int(), 1);
    assert!(conn.closed());
}
