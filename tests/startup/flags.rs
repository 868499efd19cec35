//! Flags and variables of servers, as people write them for other programs.

use super::assert_refused;
use crate::tools::run;
use crate::util::{Server, free_port, larder};

fn setting(server: &Server, name: &str) -> String {
    server.conn().cmd(&format!("CONFIG GET {name}")).items()[1].text()
}

fn start(args: &[&str], variables: &[(&str, &str)]) -> Server {
    let mut command = larder(args);
    command.envs(variables.iter().copied());
    Server::spawn_command(command)
}

#[test]
fn port_and_bind_take_the_place_of_the_address() {
    let port = free_port().to_string();
    let node = Server::spawn(&["node", "--port", &port]);
    assert_eq!(node.addr, format!("127.0.0.1:{port}"));
    let flags = ["--bind", "127.0.0.2", "--port", "0"];
    for role in [&["node"][..], &["up", "--fixed"], &["coordinator", &node.addr]] {
        let server = Server::spawn(&[role, &flags].concat());
        assert_eq!((&*server.host, &*server.conn().cmd("PING").text()), ("127.0.0.2", "PONG"));
    }
    let variables = [("LARDER_BIND", "127.0.0.2"), ("LARDER_PORT", "0")];
    assert_eq!(start(&["node"], &variables).host, "127.0.0.2");
    for args in [&["node", "127.0.0.1:0"][..], &["coordinator", "127.0.0.1:0", &node.addr]] {
        let server = start(args, &[("LARDER_BIND", "127.0.0.2"), ("LARDER_PORT", "none")]);
        assert_eq!(server.host, "127.0.0.1");
    }
    assert_refused(&["node", "127.0.0.1:0", "--port", "0"], 2, &["--port", "ADDR"]);
    assert_eq!(
        start(&["node", "--port", "0", "--bind", "127.0.0.2 127.0.0.1"], &[]).host,
        "127.0.0.2"
    );
    let both = ["coordinator", "--port", "0", &node.addr, "--cluster-key-file", "key"];
    assert_refused(&both, 2, &["no list of nodes"]);
}

#[test]
fn nodes_may_be_separated_by_commas() {
    let nodes = [Server::node(&[]), Server::node(&[])];
    let (one, other) = (&nodes[0].addr, &nodes[1].addr);
    for list in [format!("{one},{other}"), format!("{one}, {other},"), format!("{one}\n{other}")] {
        let coordinator = Server::spawn(&["coordinator", "--port", "0", &list]);
        assert!(coordinator.stdout[0].contains("over 2 nodes"), "{:?}", coordinator.stdout);
    }
    let list = format!("{one};{other}");
    assert_refused(&["coordinator", "127.0.0.1:0", &list], 2, &["not a single address"]);
    assert_refused(&["coordinator", "127.0.0.1:0", ","], 2, &["no nodes"]);
}

#[test]
fn values_may_have_units() {
    let cases = [
        ("maxmemory", "512Mi", "536870912"),
        ("maxmemory-clients", "512MiB", "536870912"),
        ("script-memory-max", "1.5 Gi\r", "1610612736"),
        ("gather-max", "2m", "2000000"),
        ("drain-timeout", "30s", "30"),
        ("timeout", "1h30m", "5400"),
        ("backend-timeout-ms", "8.1s", "8100"),
        ("slowlog-log-slower-than", "5ms", "5000"),
        ("lfu-decay-time", "1.5H 30M", "120"),
        ("latency-tracking", "false", "no"),
    ];
    let flags = cases.map(|(name, text, _)| format!("--{name}={text}"));
    let others = ["--fixed", "--client-output-buffer-limit", "pubsub 1Mi 1KiB 1m"];
    let up = Server::up(&[&flags.each_ref().map(String::as_str)[..], &others].concat());
    for (name, _, value) in cases {
        assert_eq!(setting(&up, name), value, "{name}");
    }
    assert!(setting(&up, "client-output-buffer-limit").ends_with("pubsub 1048576 1024 60"));
    for (time, said) in [
        ("500ms", "whole number of seconds"),
        ("3x", "or a time"),
        ("2d", "86400 inclusive (seconds)"),
    ] {
        assert_refused(&["node", "127.0.0.1:0", "--drain-timeout", time], 2, &[said]);
    }
}

#[test]
fn the_log_levels_of_redis_are_taken() {
    for (level, is_logged) in
        [("verbose", true), ("NOTICE", true), ("warning", false), ("nothing", false)]
    {
        let mut node = Server::node(&["--loglevel", level]);
        assert_eq!(setting(&node, "loglevel"), level.to_lowercase());
        node.kill();
        assert_eq!(node.last_words().contains("node started"), is_logged, "{level}");
    }
    assert_refused(&["node", "x", "--log-level", "nothing", "--log-format", "json"], 2, &["port"]);
}

#[test]
fn an_ignored_variable_gets_a_warning() {
    let variables = [("LARDER_PASSWORD", "sesame"), ("LARDER_PORT", "1"), ("LARDER_TIMEOUT", "99")];
    let mut node = start(&["node", "127.0.0.1:0"], &variables);
    for (name, value, warning) in [
        ("LARDER_PORT", "1", "ignores LARDER_PORT; did you mean LARDER_URL?"),
        ("LARDER_REQUIREPASS", "sesame", "did you mean LARDER_PASSWORD?"),
        ("LARDER_MAXMEMORY", "1gb", "`larder client` ignores LARDER_MAXMEMORY"),
        ("LARDER_MAXMEMORY", "", ""),
        ("LARDER_DB", "1", ""),
        ("LARDER_PORT", "tcp://127.0.0.1:1", ""),
        ("LARDER_SERVICE_PORT", "1", ""),
    ] {
        let output = run(larder(&["client", &node.addr, "ping"]).env(name, value), b"");
        assert!(output.err.contains(warning), "{name}: {output:#?}");
        assert_eq!(output.err.is_empty(), warning.is_empty(), "{name}: {output:#?}");
        assert_eq!(output.ok(), "PONG\n");
    }
    let mut fixed = start(&["coordinator", "127.0.0.1:0", &node.addr], &[("LARDER_DATA_DIR", "d")]);
    fixed.kill();
    assert!(fixed.last_words().contains("ignores --data-dir"), "{}", fixed.stderr());
    node.kill();
    let log = node.last_words();
    assert!(log.contains("ignores LARDER_PASSWORD; did you mean LARDER_REQUIREPASS?"), "{log}");
    assert!(
        log.contains("ignores LARDER_PORT, because a flag on its command line overrides it"),
        "{log}"
    );
    assert!(!log.contains("sesame") && !log.contains("LARDER_TIMEOUT"), "{log}");
}
