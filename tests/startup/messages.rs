//! A closed standard output does not stop a server, advice is consistent, and unusual memory limits are reported.

use crate::tools::{Output, run, run_within};
use crate::util::{Conn, EVENTUALLY, Server, Value, larder, wait_for};
use std::net::TcpListener;
use std::process::{Command, Stdio};

fn refused(args: &[&str]) -> Output {
    let output = run_within(&mut larder(args), b"", EVENTUALLY);
    assert!(matches!(output.code, Some(1 | 2)), "{args:?}: {output:#?}");
    output
}

/// Returns a pipe whose other end is closed.
fn closed_pipe() -> Stdio {
    let mut reader = Command::new("true").stdin(Stdio::piped()).spawn().unwrap();
    let pipe = reader.stdin.take().unwrap();
    reader.wait().unwrap();
    pipe.into()
}

#[test]
fn a_server_goes_on_without_its_output() {
    // The port cannot be read from the output, so use a socket.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let command_lines: [(&[&str], bool); 3] = [
        (&["node", "127.0.0.1:0"], false),
        (&["node", "127.0.0.1:0", "--log-level", "debug"], true),
        (&["up", "--port", "0", "--nodes", "1"], false),
    ];
    for (args, is_stderr_closed) in command_lines {
        let mut command = larder(args);
        command.arg("--unixsocket").arg(&path);
        command.stdin(Stdio::null()).stdout(closed_pipe());
        command.stderr(if is_stderr_closed { closed_pipe() } else { Stdio::null() });
        let mut server = command.spawn().unwrap();
        wait_for("the server listens", || {
            assert!(server.try_wait().unwrap().is_none(), "{args:?} ended");
            std::os::unix::net::UnixStream::connect(&path).is_ok()
        });
        let pong = Conn::unix(&path).cmd("PING");
        Conn::unix(&path).send("SHUTDOWN NOW");
        let ended = server.wait().unwrap();
        assert_eq!(pong, Value::Simple("PONG".into()));
        assert_eq!(ended.code(), Some(0), "{args:?}");
    }
}

#[test]
fn tools_end_quietly_without_a_reader() {
    let node = Server::node(&[]);
    let command_lines: [&[&str]; 4] = [
        &["stats", &node.addr],
        &["stats", &node.addr, "--json"],
        &["client", &node.addr, "info"],
        &["cluster", "keygen"],
    ];
    for args in command_lines {
        let mut command = larder(args);
        command.stdin(Stdio::null()).stdout(closed_pipe()).stderr(Stdio::piped());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{args:?}: {output:?}");
        assert!(output.stderr.is_empty(), "{args:?}: {output:?}");
    }
}

/// The advice in error messages must work.
#[test]
fn advice_about_keys_can_be_followed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bad.key");
    let path = path.to_str().unwrap();
    std::fs::write(path, "no key").unwrap();
    let output = refused(&["node", "127.0.0.1:0", "--cluster-key-file", path]);
    assert!(output.err.contains("is not a cluster key"), "{output:#?}");
    assert!(!output.err.contains(&format!("keygen {path}")), "that file is there: {output:#?}");
    let output = refused(&["cluster", "keygen", path]);
    assert!(output.err.contains("none is ever overwritten"), "{output:#?}");
}

#[test]
fn advice_for_coordinators_does_not_contradict_itself() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    let path = path.to_str().unwrap();
    run(&mut larder(&["cluster", "keygen", path]), b"").ok();
    let key = ["--cluster-key-file", path];
    let start = ["coordinator", "127.0.0.1:0"];
    let join = ["--authority", "--join", "127.0.0.1:1"];
    let output = refused(&[&start[..], &key, &join].concat());
    assert!(output.err.contains("--data-dir"), "{output:#?}");
    assert!(!output.err.contains("by --join"), "it has one: {output:#?}");
    let output = refused(&start);
    assert_eq!(output.code, Some(2), "{output:#?}");
    for words in ["NODE", "--cluster-key-file"] {
        assert!(output.err.contains(words), "{output:#?}");
    }
    // Nodes cannot be combined with --join, so the message must not ask for them.
    let output = refused(&[&start[..], &["--join", "127.0.0.1:1"]].concat());
    assert!(output.err.contains("--cluster-key-file"), "{output:#?}");
    assert!(!output.err.contains("NODE"), "{output:#?}");
}

#[test]
fn a_port_that_is_taken_is_told_with_its_flag() {
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = holder.local_addr().unwrap().to_string();
    let port = holder.local_addr().unwrap().port().to_string();
    for (args, flag) in [
        (&["node", &addr][..], "ADDR"),
        (&["up", "--port", &port], "--port"),
        (&["node", "127.0.0.1:0", "--metrics", &addr], "--metrics"),
    ] {
        let output = refused(args);
        let (_, advice) = output.err.split_once("choose another port").expect("advice");
        assert!(advice.contains(flag), "{args:?}: {output:#?}");
    }
}

#[test]
fn a_key_that_cannot_be_written_is_an_error() {
    let mut keygen = larder(&["cluster", "keygen"]);
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let output = keygen.stdout(full).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("cannot write the new key") && said.contains("No space"), "{said}");
}

/// Sizes are accepted in the format in which they are printed.
#[test]
fn sizes_are_read_as_they_are_printed() {
    let node = Server::node(&["--maxmemory", "1.5gb"]);
    assert!(node.stdout.join("\n").contains("maxmemory 1.5gb"), "{:?}", node.stdout);
    let limit = node.conn().cmd("CONFIG GET maxmemory").items()[1].text();
    assert_eq!(limit, "1610612736");
    let output = refused(&["node", "127.0.0.1:0", "--maxmemory", "12xx"]);
    assert!(output.err.contains("such as 256mb, 1.5gb"), "{output:#?}");
}

#[test]
fn odd_memory_limits_are_warned_of() {
    for (limit, words) in [("1", "an empty node takes"), ("900000gb", "more than the")] {
        let node = Server::node(&["--maxmemory", limit]);
        wait_for("a warning", || {
            let logged = node.stderr();
            logged.lines().any(|line| line.contains("WARN") && line.contains(words))
        });
    }
    let usual = Server::node(&["--maxmemory", "64mb"]);
    usual.conn().cmd("PING");
    assert!(!usual.stderr().contains("--maxmemory"), "{}", usual.stderr());
}

/// A node without --maxmemory uses a quarter of the machine's memory. Among small nodes it would get most slots, so
/// this is reported.
#[test]
fn a_large_default_beside_small_nodes_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, data) = (path("key"), path("data"));
    run(&mut larder(&["cluster", "keygen", &key]), b"").ok();
    let member = ["--cluster-key-file", &key, "--cluster-addr", "127.0.0.1:0"];
    let first = ["coordinator", "127.0.0.1:0", "--data-dir", &data];
    let coordinator = Server::spawn(&[&first[..], &member].concat());
    let line = coordinator.stdout.iter().find(|line| line.starts_with("member ")).unwrap();
    let join = ["--join", line.split(' ').nth(1).unwrap()];
    let small = ["--maxmemory", "16mb"];
    let _small = Server::node(&[&member[..], &join, &small].concat());
    let large = Server::node(&[&member[..], &join].concat());
    wait_for("a warning", || {
        let logged = large.stderr();
        logged.lines().any(|line| {
            ["WARN", "no --maxmemory was given", "others 16mb at most", "of 16384 slots"]
                .iter()
                .all(|words| line.contains(words))
        })
    });
}
