//! CONFIG knows every parameter of Redis 7.0. DEBUG must be enabled.

use crate::cluster::partition::networks;
use crate::commands::Cluster;
use crate::tools::on_both;
use crate::util::{Conn, Server, Value, request};
use larder::config::{Effect, Param};
use std::collections::BTreeMap;

const NO_DEBUG: &str = "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can \
    run it from a local connection, otherwise you need to set this option in the configuration file, and then restart the \
    server.";

fn debug(setting: &'static str) -> [&'static str; 2] {
    ["--enable-debug-command", setting]
}

#[test]
fn debug_is_refused_unless_enabled() {
    let redis = Server::redis(&debug("no"));
    let node = Server::node(&debug("no"));
    let cluster = Cluster::start(&debug("no"));
    for server in [&redis, &node, &cluster.coordinator] {
        let mut conn = server.conn();
        for line in ["DEBUG SLEEP 0", "DEBUG HELP", "debug nosuch", "DEBUG OBJECT k"] {
            assert_eq!(conn.cmd(line), Value::Error(NO_DEBUG.into()), "{line}");
        }
        assert_eq!(
            conn.cmd("DEBUG"),
            Value::Error("ERR wrong number of arguments for 'debug' command".into())
        );
        conn.cmd("MULTI");
        assert_eq!(conn.cmd("DEBUG SLEEP 0"), Value::Error(NO_DEBUG.into()));
        assert!(conn.cmd("EXEC").text().starts_with("EXECABORT"));
        let setting = conn.cmd("CONFIG GET enable-debug-command").items()[1].text();
        assert_eq!(setting, "no");
        let refused = conn.cmd("CONFIG SET enable-debug-command yes").text();
        assert!(refused.ends_with("can't set immutable config"), "{refused}");
    }
}

#[test]
fn debug_is_for_nobody_by_default() {
    let mut command = crate::util::larder(&["node", "127.0.0.1:0"]);
    command.env_remove("LARDER_ENABLE_DEBUG_COMMAND");
    let node = Server::spawn_command(command);
    assert_eq!(node.conn().cmd("DEBUG SLEEP 0"), Value::Error(NO_DEBUG.into()));
}

/// `local` permits connections through a Unix socket or from a loopback address.
#[test]
fn debug_for_clients_of_this_machine() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("s");
    let unix = ["--unixsocket", path.to_str().unwrap()];
    let node = Server::node(&[unix, debug("local")].concat());
    for mut conn in [node.conn(), Conn::unix(&path)] {
        assert_eq!(conn.cmd("DEBUG SLEEP 0"), Value::Simple("OK".into()));
    }
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn debug_is_not_for_clients_of_other_machines() {
    let (here, there) = networks();
    let addr = format!("{}:0", here.host);
    let args = [&["node", &addr, "--protected-mode", "no"], &debug("local")[..]].concat();
    let node = Server::spawn_command(here.larder(&args));
    assert_eq!(there.ask(&node, &["DEBUG", "SLEEP", "0"]), NO_DEBUG);
}

/// A coordinator decides for the nodes of its cluster, which trust it. The nodes of a fixed list decide for themselves.
#[test]
fn a_coordinator_decides_for_its_clients() {
    for coordinator in ["no", "yes"] {
        let up = Server::up(&debug(coordinator));
        let reply = up.conn().cmd("DEBUG SLEEP 0");
        let expected = match coordinator {
            "no" => Value::Error(NO_DEBUG.into()),
            _ => Value::Simple("OK".into()),
        };
        assert_eq!(reply, expected, "{coordinator}");
    }
    let node = Server::node(&debug("no"));
    let coordinator = Server::coordinator(&[&node], &debug("yes"));
    assert_eq!(coordinator.conn().cmd("DEBUG SLEEP 0"), Value::Error(NO_DEBUG.into()));
    assert_eq!(coordinator.conn().cmd("DEBUG PROTOCOL integer"), Value::Int(12345));
}

/// From version 7.4 on, redis-py uses client-side caching, so CLIENT TRACKING must exist.
#[test]
fn the_version_promises_what_is_there() {
    crate::tools::on_both(|server| {
        let told = server.conn().cmd("INFO server").text();
        let told = told.lines().find_map(|line| line.strip_prefix("redis_version:")).unwrap();
        let hello = server.conn().cmd("HELLO 3").field("version").unwrap().text();
        assert_eq!(hello, told);
        let numbers: Vec<u32> = told.split('.').map(|part| part.parse().unwrap()).collect();
        assert!(numbers[..2] >= [7, 4][..], "{told}");
        assert_eq!(server.conn().cmd("CLIENT TRACKING ON").text(), "OK");
    });
}

/// Parameters for which the value or the accepted values differ from redis-server, with the reason.
const DIFFERENT: &[(&str, &str)] = &[
    ("bind port tls-port tls-cluster", "where it listens"),
    ("requirepass", "a password is never shown"),
    ("maxmemory-clients", "its default is a bound"),
    ("maxmemory-policy", "there is one more"),
    ("maxmemory-samples", "since Redis 7.4, it has a lower maximum"),
    (
        "proto-max-bulk-len client-query-buffer-limit",
        "there is a bound that keeps memory in bounds",
    ),
    ("tls-replication", "redis-server needs a certificate for it"),
    ("tls-cert-file tls-key-file", "redis-server tries to read it"),
];
/// Values to set for each parameter.
const VALUES: [&str; 19] = [
    "abc",
    "-1",
    "0",
    "1",
    "2",
    "7",
    "1.5",
    "50",
    "5000",
    "yes",
    "no",
    "default",
    "always",
    "1kb",
    "1tb",
    "%",
    "1 2 3",
    "99999999999999999999",
    "9223372036854775807",
];

fn is_different(name: &str) -> bool {
    DIFFERENT.iter().any(|(names, _)| names.split(' ').any(|other| other == name))
}

fn parameters(server: &Server) -> BTreeMap<String, String> {
    let all = server.conn().cmd("CONFIG GET *");
    all.pairs().iter().map(|(name, value)| (name.text(), value.text())).collect()
}

fn set(conn: &mut Conn, name: &str, value: &str) -> String {
    conn.send_raw(&request(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]));
    conn.read().text()
}

fn shown(conn: &mut Conn, name: &str) -> String {
    conn.cmd(&format!("CONFIG GET {name}")).items()[1].text()
}

fn row(name: &str) -> &'static Param {
    larder::config::find(name.as_bytes()).unwrap_or_else(|| panic!("no {name}"))
}

#[test]
fn config_get_knows_every_parameter() {
    let redis = parameters(&Server::redis(&[]));
    assert!(redis.len() > 185, "{redis:?}");
    on_both(|server| {
        server.conn().cmd("CONFIG SET maxmemory 100mb");
        let ours = parameters(server);
        let kind = |value: &str| match value {
            "yes" | "no" => "truth",
            value if value.parse::<i64>().is_ok() => "number",
            _ => "text",
        };
        for (name, value) in redis.iter().filter(|(name, _)| *name != "maxmemory-clients") {
            let own = ours.get(name).unwrap_or_else(|| panic!("CONFIG GET has no {name}"));
            assert_eq!(kind(own), kind(value), "{name}: {own:?}, redis-server {value:?}");
            assert_eq!(&shown(&mut server.conn(), &name.to_uppercase()), own, "{name}");
        }
        // Parameters with an old and a new name are returned under each name that matches.
        let old = server.conn().cmd("CONFIG GET *ziplist* slave-prio* lua-*");
        let old: Vec<String> = old.pairs().iter().map(|(name, _)| name.text()).collect();
        assert_eq!(old.len(), 7, "{old:?}");
        assert!(old.iter().all(|name| redis.contains_key(name)), "{old:?}");
    });
}

/// Valid and invalid values have the same replies and effects as on redis-server, except for parameters that are
/// refused here.
#[test]
fn config_set_takes_what_redis_takes() {
    let redis = Server::redis(&[]);
    let names: Vec<String> = parameters(&redis).into_keys().collect();
    on_both(|server| {
        let (mut conn, mut other) = (server.conn(), redis.conn());
        // Nodes have their own default limits, for which a coordinator reports `mixed`.
        conn.cmd("CONFIG SET maxmemory 100mb");
        let (mut refused, mut taken, mut differences) = (0, 0, Vec::new());
        for name in names.iter().filter(|name| !is_different(name)) {
            let before = [shown(&mut conn, name), shown(&mut other, name)];
            for value in VALUES {
                let [ours, theirs] = [&mut conn, &mut other].map(|conn| set(conn, name, value));
                // Redis 7.4 has one more level.
                let ours = ours.replace("warning, nothing", "warning");
                // Redis 8.8 has more classes of events.
                let ours = ours.replace("dnocaSTIV'", "dn'");
                let why = match row(name).effect {
                    Effect::Refused(why) => why,
                    // These parameters can have several values.
                    _ if name.starts_with("shutdown-on")
                        || ["save", "appendonly"].contains(&name.as_str()) =>
                    {
                        "without --dir or --snapshot-dir"
                    }
                    _ => "",
                };
                if !why.is_empty() && ours.ends_with(why) {
                    refused += 1;
                    continue;
                }
                if name == "notify-keyspace-events" && value == "no" {
                    assert_eq!(ours, "OK", "these are two classes in Redis 8.8");
                    continue;
                }
                // Debian's redis-server does not support defragmentation. Here the parameter has no effect.
                if name == "activedefrag" && value == "yes" {
                    assert_eq!(ours, "OK");
                    continue;
                }
                if ours != theirs {
                    differences
                        .push(format!("SET {name} {value:?}: {ours}, redis-server {theirs}"));
                } else if ours == "OK" {
                    taken += 1;
                    let [ours, theirs] = [&mut conn, &mut other].map(|conn| shown(conn, name));
                    if ours != theirs {
                        differences.push(format!("GET {name}: {ours:?}, redis-server {theirs:?}"));
                    }
                }
            }
            for (conn, value) in [&mut conn, &mut other].into_iter().zip(before) {
                let reply = set(conn, name, &value);
                let is_fixed = reply.contains("immutable") || reply.contains("protected");
                assert!(reply == "OK" || is_fixed, "CONFIG SET {name} {value:?} again: {reply}");
            }
        }
        assert!(differences.is_empty(), "{differences:#?}");
        assert!(refused > 20 && taken > 300, "{refused} refused, {taken} taken");
    });
}

#[test]
fn what_is_not_there_is_not_promised() {
    on_both(|server| {
        let mut conn = server.conn();
        for (name, value, reason) in [
            (
                "appendonly",
                "yes",
                "this cache keeps nothing on disk without --dir or --snapshot-dir",
            ),
            ("save", "3600 1", "this cache keeps nothing on disk without --dir or --snapshot-dir"),
            ("replicaof", "127.0.0.1 6379", "can't set immutable config"),
            ("locale-collate", "de_DE", "texts are compared byte by byte: use the locale C"),
            ("tls-port", "6380", "a change of tls-port needs a restart"),
            ("dir", "/etc", "can't set protected config"),
            ("port", "1", "a server keeps the address that it was started with"),
        ] {
            let before = shown(&mut conn, name);
            let text =
                format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}");
            assert_eq!(set(&mut conn, name, value), text);
            assert_eq!(shown(&mut conn, name), before, "{name}");
        }
        for (name, value) in [("appendonly", "no"), ("save", "")] {
            assert_eq!(set(&mut conn, name, value), "OK", "{name}");
        }
        assert_eq!(
            conn.cmd("CONFIG REWRITE").text(),
            "ERR The server is running without a config file"
        );
    });
}

/// All names are checked before the values. A request that fails changes nothing.
#[test]
fn config_set_of_several_is_all_or_nothing() {
    let redis = Server::redis(&[]);
    on_both(|server| {
        for line in [
            "CONFIG SET hz 20 timeout abc",
            "CONFIG SET timeout abc nosuch 1",
            "CONFIG SET timeout 5 hz 20 databases 3",
            "CONFIG SET databases 3 nosuch 1",
            "CONFIG SET hz 20 hz 30",
            "CONFIG SET HZ abc",
            "CONFIG SET Slave-Priority -1",
            "CONFIG SET DATABASES 3",
            "CONFIG SET timeout 5 maxmemory 1mb hash-max-listpack-value x",
        ] {
            let before = parameters(server);
            assert_eq!(server.conn().cmd(line), redis.conn().cmd(line), "{line}");
            assert_eq!(parameters(server), before, "{line}");
        }
        assert_eq!(server.conn().cmd("CONFIG SET timeout 5 slave-priority 3").text(), "OK");
        assert_eq!(shown(&mut server.conn(), "replica-priority"), "3");
    });
}

#[test]
fn what_acts_acts() {
    on_both(|server| {
        let mut conn = server.conn();
        assert_eq!(set(&mut conn, "latency-tracking-info-percentiles", "25 75.5"), "OK");
        conn.cmd("PING");
        let text = conn.cmd("INFO latencystats").text();
        assert!(text.contains("latency_percentiles_usec_ping:p25="), "{text}");
        assert!(text.contains(",p75.5="), "{text}");
        assert_eq!(set(&mut conn, "loglevel", "debug"), "OK");
        let refused = Conn::tcp(&server.addr).cmd("SHUTDOWN ABORT");
        assert!(refused.text().starts_with("ERR"));
        assert_eq!(shown(&mut conn, "loglevel"), "debug");
    });
}

/// A new log level takes effect immediately.
#[test]
fn loglevel_takes_effect_at_run_time() {
    let up = Server::up(&["--log-level", "error"]);
    assert_eq!(shown(&mut up.conn(), "loglevel"), "warning");
    assert_eq!(up.stderr(), "");
    assert_eq!(set(&mut up.conn(), "loglevel", "notice"), "OK");
    let mut node = Conn::tcp(&up.nodes[0]);
    node.send("SHUTDOWN NOW");
    crate::util::wait_for("a line at INFO", || up.stderr().contains("SHUTDOWN: stopping"));
}
