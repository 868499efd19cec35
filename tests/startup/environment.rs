//! Every flag has an environment variable. Unknown variables are an error.

use crate::tools::{Output, run};
use crate::util::{Server, Value, larder};

fn with(args: &[&str], name: &str, value: &str) -> Output {
    run(larder(args).env(name, value), b"")
}

#[test]
fn a_password_file_from_the_environment_is_used() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("password");
    std::fs::write(&path, "sesame\n").unwrap();
    for args in [&["node", "127.0.0.1:0"][..], &["up", "--port", "0"]] {
        let mut command = larder(args);
        command.env("LARDER_REQUIREPASS_FILE", &path);
        let server = Server::spawn_command(command);
        let mut conn = server.conn();
        assert!(conn.cmd("PING").text().starts_with("NOAUTH"), "{args:?}");
        assert_eq!(conn.cmd("AUTH sesame"), Value::Simple("OK".into()));
    }
}

#[test]
fn an_unknown_variable_is_a_mistake() {
    let node = Server::node(&[]);
    let command_lines: [&[&str]; 6] = [
        &["node", "127.0.0.1:0"],
        &["coordinator", "127.0.0.1:0", &node.addr],
        &["up", "--port", "0"],
        &["client", &node.addr, "ping"],
        &["stats", &node.addr],
        &["cluster", "keygen"],
    ];
    for args in command_lines {
        let output = with(args, "LARDER_REQUIREPASSFILE", "hidden");
        assert_eq!(output.code, Some(2), "{args:?}: {output:#?}");
        assert!(output.err.contains("LARDER_REQUIREPASSFILE"), "{output:#?}");
        assert!(output.err.contains("did you mean LARDER_REQUIREPASS_FILE?"), "{output:#?}");
        assert!(!output.err.contains("hidden") && output.out.is_empty(), "{output:#?}");
    }
}

#[test]
fn known_variables_are_for_every_command() {
    let node = Server::node(&[]);
    for (name, value) in [
        ("LARDER_MAXMEMORY", "1gb"),
        ("LARDER_WRITE_README", "1"),
        ("LARDER_SERVICE_HOST", "10.0.0.1"),
        ("LARDER_PORT_6379_TCP", "tcp://10.0.0.1:6379"),
    ] {
        let output = with(&["client", &node.addr, "ping"], name, value);
        assert_eq!(output.ok(), "PONG\n", "{name}");
    }
    for (value, start) in [("1", "{"), ("no", "node ")] {
        let output = with(&["stats", &node.addr], "LARDER_JSON", value);
        assert_eq!(output.code, Some(0), "{output:#?}");
        assert!(output.out.starts_with(start), "{output:#?}");
    }
}

#[test]
fn a_command_with_several_connections_warns_once_of_a_needless_password() {
    let (up, folder) = (Server::up(&[]), tempfile::tempdir().unwrap());
    let file = folder.path().join("backup").display().to_string();
    for command in ["backup", "restore"] {
        let output = with(&[command, &file, &up.addr], "LARDER_PASSWORD", "sesame");
        assert_eq!(output.code, Some(0), "{output:#?}");
        assert_eq!(output.err.matches("has no password").count(), 1, "{output:#?}");
    }
}

#[test]
fn a_password_that_nobody_asks_for_is_a_warning() {
    let redis = Server::redis(&[]);
    crate::tools::on_both(|larder_server| {
        for server in [larder_server, &redis] {
            let output = with(&["client", &server.addr, "ping"], "LARDER_PASSWORD", "sesame");
            assert_eq!((output.code, &*output.out), (Some(0), "PONG\n"), "{output:#?}");
            assert!(output.err.contains("has no password"), "{output:#?}");
        }
        let output = with(&["stats", &larder_server.addr], "LARDER_PASSWORD", "sesame");
        assert_eq!(output.code, Some(0), "{output:#?}");
    });
    // A wrong password is still refused.
    let node = Server::node(&["--requirepass", "right"]);
    let output = with(&["client", &node.addr, "ping"], "LARDER_PASSWORD", "wrong");
    assert_eq!(output.code, Some(1), "{output:#?}");
}
