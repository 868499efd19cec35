//! SENTINEL at a single coordinator. `cluster/sentinel.rs` has several.

use crate::util::{Server, Value, ok};

#[track_caller]
fn assert_error(reply: &Value, start: &str) {
    assert!(matches!(reply, Value::Error(text) if text.starts_with(start)), "{reply:?}");
}

fn texts(reply: &Value) -> Vec<String> {
    reply.items().iter().map(Value::text).collect()
}

#[test]
fn a_coordinator_names_itself() {
    let node = Server::node(&[]);
    let server = Server::coordinator(&[&node], &[]);
    let port = server.port.to_string();
    for (mut conn, null) in [(server.conn(), "*-1\r\n"), (server.conn3(), "_\r\n")] {
        let address = conn.cmd("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        assert_eq!(texts(&address), ["127.0.0.1", &*port]);
        conn.send("SENTINEL GET-MASTER-ADDR-BY-NAME MYMASTER");
        assert_eq!(conn.read_raw(), null.as_bytes());
        let (master, id) = (conn.cmd("SENTINEL MASTER mymaster"), conn.cmd("SENTINEL MYID").text());
        let fields = ["name", "ip", "port", "runid", "flags", "num-other-sentinels"];
        let values = fields.map(|name| master.field(name).unwrap().text());
        assert_eq!(values, ["mymaster", "127.0.0.1", &*port, &*id, "master", "0"]);
        assert_eq!(conn.cmd("SENTINEL MASTERS").items(), [master]);
        assert_error(&conn.cmd("SENTINEL MASTER other"), "ERR No such master with that name");
        for list in ["SENTINEL REPLICAS", "SENTINEL SLAVES", "SENTINEL SENTINELS"] {
            assert!(conn.cmd(&format!("{list} mymaster")).items().is_empty());
            assert_error(&conn.cmd(&format!("{list} other")), "ERR No such master");
            assert_error(&conn.cmd(list), "ERR wrong number of arguments");
        }
        assert!(texts(&conn.cmd("SENTINEL HELP")).iter().any(|line| line.starts_with("MASTERS")));
        assert_error(&conn.cmd("SENTINEL FAILOVER mymaster"), "ERR unknown subcommand");
    }
    assert_error(&node.conn().cmd("SENTINEL MASTERS"), "ERR unknown command");
}

#[test]
fn names_address_and_password_are_those_configured() {
    let node = Server::node(&[]);
    let flags =
        ["--sentinel-master-name=cache jobs", "--cluster-announce=[::1]:7", "--requirepass=secret"];
    let server = Server::coordinator(&[&node], &flags);
    let mut conn = server.conn();
    assert_error(&conn.cmd("SENTINEL MASTERS"), "NOAUTH");
    assert_eq!(conn.cmd("AUTH secret"), ok());
    assert_eq!(conn.cmd("SENTINEL MASTERS").items().len(), 2);
    assert_eq!(texts(&conn.cmd("SENTINEL GET-MASTER-ADDR-BY-NAME jobs")), ["::1", "7"]);
    assert_eq!(conn.args(&[b"CONFIG", b"SET", b"sentinel-master-name", b""]), ok());
    assert_error(&conn.cmd("SENTINEL MASTERS"), "ERR unknown command");
}
