//! Scripts and functions run under the rules of their caller.

use super::{at_each_role, refused, set, user};
use crate::util::{Server, Value, ok};

const SET: &str = "return redis.call('set', ARGV[1], ARGV[2])";

fn check_scripts(server: &Server) {
    let (mut conn, mut admin) = (user(server, "+@all -del ~{t}own*"), server.conn3());
    let digest = admin.cmd(&format!("SCRIPT LOAD \"{SET}\"")).text();
    let function = format!("redis.register_function('f', function(_, ARGV) {SET} end)");
    admin.cmd(&format!("FUNCTION LOAD \"#!lua name=l\\n{function}\""));
    for script in [format!("EVALSHA {digest}"), format!("EVAL \"{SET}\""), "FCALL f".to_owned()] {
        let [own, other] = ["own2", "other"].map(|key| format!("{script} 1 {{t}}own {{t}}{key} v"));
        assert_eq!(conn.cmd(&own), ok());
        refused(&mut conn, &other, "ACL failure");
        for first in ["PING", "WATCH {t}own"] {
            for line in [first, "MULTI", &other, &own] {
                conn.cmd(line);
            }
            let replies = conn.cmd("EXEC");
            assert!(replies.items()[0].text().contains("ACL failure"), "{replies:?}");
            assert_eq!(replies.items()[1], ok());
        }
        assert_eq!(admin.cmd("EXISTS {t}other").int(), 0);
        assert_eq!(admin.cmd(&other), ok(), "the link does not keep the user");
        assert_eq!(admin.cmd("DEL {t}other {t}own2").int(), 2);
    }
    let large = vec![b'v'; 4 << 20];
    assert_eq!(conn.args(&[b"FCALL", b"f", b"1", b"{t}own", b"{t}own", &large]), ok());
    assert_eq!(conn.cmd("STRLEN {t}own").int(), 4 << 20);
    let may_delete = "EVAL \"return tostring(redis.acl_check_cmd('del', KEYS[1]))\" 1 {t}own";
    assert_eq!(conn.cmd(may_delete).text(), "false");
    set(server, "+del");
    assert_eq!(conn.cmd(may_delete).text(), "true");
    conn.cmd("CLIENT TRACKING ON");
    refused(&mut conn, "FCALL f 1 {t}own {t}other v", "ACL failure");
}

#[test]
fn scripts_have_the_rules_of_their_user() {
    at_each_role(check_scripts);
    check_scripts(&Server::up(&[]));
}

#[test]
fn a_redis_server_runs_no_script_of_a_limited_user() {
    let node = Server::redis(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let (mut conn, script) =
        (user(&coordinator, "+@all ~own"), format!("EVAL \"{SET}\" 0 other v"));
    assert_eq!(conn.cmd("SET own v"), ok());
    refused(&mut conn, &script, "would run on a redis-server");
    for line in ["MULTI", &script, "EXEC"] {
        conn.cmd(line);
    }
    assert_eq!(node.conn().cmd("GET other"), Value::Null);
    set(&coordinator, "~* &*");
    assert_eq!(conn.cmd(&script), ok());
}

#[test]
fn rules_hold_while_a_script_is_busy() {
    let node = Server::node(&["--workers", "1", "--busy-reply-threshold", "10"]);
    let (mut old, mut busy) = (user(&node, "+ping"), node.conn());
    busy.send("EVAL \"while true do end\" 0");
    while !old.cmd("PING").text().starts_with("BUSY") {}
    let mut new = node.conn();
    assert_eq!(new.cmd("AUTH u secret"), ok());
    for conn in [&mut old, &mut new] {
        refused(conn, "SCRIPT KILL", "NOPERM");
        refused(conn, "SHUTDOWN NOSAVE", "NOPERM");
    }
    assert_eq!(node.conn().cmd("SCRIPT KILL"), ok());
}
