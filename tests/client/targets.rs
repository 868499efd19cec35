//! How client commands are told their server and login: the flags of redis-cli, URLs and variables.

use crate::tools::{Output, run};
use crate::util::{Server, free_addr, larder};

fn typed(line: &str, variables: &[(&str, &str)]) -> Output {
    let words: Vec<&str> = line.split(' ').collect();
    run(larder(&words).envs(variables.iter().copied()), b"")
}

#[test]
fn every_client_command_takes_every_form() {
    let up = Server::up(&["--nodes", "1", "--requirepass", "p@ss/w"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "p@ss/w\n").unwrap();
    let (addr, port, file) = (&up.addr, up.port, file.path().display());
    let url = format!("redis://default:p%40ss%2Fw@{addr}");
    for (flags, variables) in [
        (format!(" -h localhost -p {port} -a p@ss/w"), &[][..]),
        (format!(" --port {port} --host 127.0.0.1 --password-file {file}"), &[]),
        (format!(" -u {url}"), &[("LARDER_PASSWORD", "wrong")]),
        (format!(" -p {port} --timeout-ms 30s"), &[("REDISCLI_AUTH", "p@ss/w")]),
        (String::new(), &[("LARDER_URL", url.as_str())]),
    ] {
        for (command, rest, code, said) in [
            ("client", " ping", 0, "PONG"),
            ("stats", " --watch 100ms --count 1 --json", 0, "coordinator"),
            ("cluster status", " --json", 0, "is_coordinator"),
            ("cluster rebalance", " --dry-run", 0, "share"),
            ("cluster voters", "", 0, "One coordinator decides"),
            ("cluster voters remove", " nobody", 1, ": ERR "),
            ("cluster leave", " nobody", 1, "no node of the cluster matches"),
        ] {
            let line = format!("{command}{flags}{rest}");
            let output = typed(&line, variables);
            // On a busy machine, `status` may find the authority silent.
            assert!([Some(code), Some(3)].contains(&output.code), "{line}: {output:#?}");
            assert!(output.out.contains(said) || output.err.contains(said), "{line}: {output:#?}");
        }
    }
}

#[test]
fn a_health_check_does_not_pass_by_printing_help() {
    let node = Server::node(&[]);
    for (line, code, said) in [
        ("cluster status -h 127.0.0.1", 1, &*node.addr),
        ("cluster status -h127.0.0.1", 1, &*node.addr),
        ("cluster status -h", 2, "--host"),
        ("cluster status -h ", 2, "one host name"),
        ("cluster status -h 127.0.0.1:1", 2, "without a port"),
        ("-h 127.0.0.1 cluster status", 2, "belongs after"),
        ("cluster -h 127.0.0.1 status", 2, "belongs after"),
        ("node -h 127.0.0.1", 2, "--bind"),
    ] {
        let output = typed(&format!("{line} -p {}", node.port), &[]);
        assert!(output.code == Some(code) && output.err.contains(said), "{line}: {output:#?}");
    }
    assert_eq!(typed(&format!("cluster status -p {} -h", node.port), &[]).code, Some(2));
    for line in ["-h", "-h cluster status", "client -h", "stats -h --json", "cluster leave -h"] {
        let output = typed(line, &[]);
        assert!(output.code == Some(0) && output.out.contains("Usage:"), "{line}: {output:#?}");
    }
}

#[test]
fn the_command_line_wins_over_variables() {
    let node = Server::node(&["--requirepass", "right"]);
    let (addr, port) = (&node.addr, node.port);
    let other = format!("redis://:other@{}/3", free_addr());
    let variables = [("LARDER_URL", &*other), ("LARDER_PASSWORD", "right"), ("REDISCLI_AUTH", "x")];
    for server in [addr.clone(), format!("-p {port}"), format!("-u redis://default@{addr}")] {
        assert!(typed(&format!("client {server} client info"), &variables).ok().contains(" db=0 "));
    }
    let line = format!("client -u redis://:wrong@{addr}/3 -a right -n 4 client info");
    assert!(typed(&line, &[]).ok().contains(" db=4 "));
    let twice = typed(&format!("stats {addr} -p {port}"), &[]);
    assert!(twice.code == Some(2) && twice.err.contains("given twice"), "{twice:#?}");
    // A script that logs in by itself does not depend on a password for another server.
    let output = run(larder(&["client", addr]).env("REDISCLI_AUTH", "x"), b"auth right\nping\n");
    assert_eq!((output.code, &*output.out), (Some(0), "OK\nPONG\n"), "{output:#?}");
    assert!(output.err.contains("REDISCLI_AUTH"), "{output:#?}");
}

#[test]
fn urls_are_read_and_never_shown() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket").display().to_string();
    let node = Server::node(&["--requirepass", "secret", "--unixsocket", &socket]);
    let addr = &node.addr;
    for (url, field) in [
        (format!("redis://:secret@{addr}/2"), " db=2 "),
        (format!("valkey://secret@{addr}/"), " db=0 "),
        (format!("redis://:secret@{addr}?protocol=3"), " resp=3"),
        (format!("unix://{socket}?db=5&password=secret"), " db=5 "),
    ] {
        assert!(typed(&format!("client {url} client info"), &[]).ok().contains(field), "{url}");
    }
    for (url, said) in [
        (format!("http://:secret@{addr}"), "redis://"),
        (format!("redis://:secret#1@{addr}"), "%23"),
        (format!("redis://{addr}/secret"), "DB"),
        (format!("redis://{addr}?secret=1"), "only db"),
    ] {
        let output = typed("stats", &[("LARDER_URL", &url)]);
        assert!(output.code == Some(2) && output.err.contains(said), "{url}: {output:#?}");
        assert!(output.err.contains("LARDER_URL") && !output.err.contains("secret"), "{output:#?}");
    }
}

#[test]
fn arguments_that_look_like_flags_are_sent() {
    let node = Server::node(&[]);
    let url = format!("redis://{}", node.addr);
    for key in ["-p", "-u", "-up", "-h", "-hot", "--port", "--url=x", "--password-file"] {
        assert_eq!(typed(&format!("client set {key} -p"), &[("LARDER_URL", &url)]).ok(), "OK\n");
        assert_eq!(typed(&format!("client {} get {key}", node.addr), &[]).ok(), "-p\n", "{key}");
    }
    for word in ["-a", "-h", "-3", "--db"] {
        let echoed = typed(&format!("client -p {} echo {word}", node.port), &[]);
        assert_eq!(echoed.ok(), format!("{word}\n"));
    }
    let unknown = typed(&format!("client -p {} ts.get k", node.port), &[]);
    assert!(unknown.out.contains("unknown command 'ts.get'"), "{unknown:#?}");
}
