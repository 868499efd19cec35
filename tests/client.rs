//! `larder client` as a process: one command, a script from standard input, the prompt on a pty.

mod stats;
mod targets;

use crate::util::{EVENTUALLY, Server, Value, free_addr, larder, terminal};
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::{Output, Stdio};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs `larder client ARGS...` with this standard input.
fn client(args: &[&str], input: &[u8]) -> Output {
    let mut command = larder(&[&["client"], args].concat());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The client may have ended without reading its input.
    drop(child.stdin.take().unwrap().write_all(input));
    child.wait_with_output().unwrap()
}

/// Returns the output of a client that succeeds.
fn answer(args: &[&str]) -> String {
    let output = client(args, b"");
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{args:?}: {out}{err}");
    out
}

/// Returns the standard output of a client that ends with exit code 1.
fn refusal(args: &[&str]) -> String {
    let output = client(args, b"");
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", text(&output.stdout));
    text(&output.stdout)
}

/// Types at the prompt of a client for `addr`. Returns the output of the terminal.
fn dialogue(addr: &str, history: &std::path::Path, steps: &[(&str, &str)]) -> String {
    let mut client = larder(&["client", addr]);
    client.env("LARDER_HISTFILE", history);
    terminal::dialogue(&client, steps).text
}

fn one_shot(addr: &str) {
    assert_eq!(answer(&[addr, "set", "client:k", "a \"b\"\n"]), "OK\n");
    assert_eq!(answer(&[addr, "get", "client:k"]), "a \"b\"\n\n", "raw when not on a terminal");
    assert_eq!(answer(&[addr, "get", "client:none"]), "\n");
    assert_eq!(answer(&[addr, "strlen", "client:k"]), "6\n");
    assert_eq!(answer(&[addr, "mget", "client:k", "client:none"]), "a \"b\"\n\n\n");
    assert!(answer(&[addr, "info", "server"]).starts_with("# Server\r\n"));
    assert!(refusal(&[addr, "nosuch"]).starts_with("ERR unknown command 'nosuch'"));
    assert!(refusal(&[addr, "get"]).starts_with("ERR wrong number of arguments"));
    assert!(refusal(&[addr, "incr", "client:k"]).starts_with("ERR value is not an integer"));
}

#[test]
fn one_shot_on_a_node() {
    one_shot(&Server::node(&[]).addr);
}

#[test]
fn one_shot_on_a_coordinator() {
    one_shot(&Server::up(&[]).addr);
}

#[test]
fn arguments_may_be_any_bytes() {
    let node = Server::node(&[]);
    let mut command = larder(&["client", &node.addr, "echo"]);
    assert_eq!(command.arg(OsStr::from_bytes(b"\xff\x01")).output().unwrap().stdout, b"\xff\x01\n");
}

#[test]
fn script_from_standard_input() {
    let node = Server::node(&[]);
    let script =
        b"set s 'x y'\n\n  get s  \r\nappend s \"\\x21\\n\"\nget \"s\nget s\nquit\nset s no\n";
    let output = client(&[&node.addr], script);
    assert_eq!(text(&output.stdout), "OK\nx y\n5\nInvalid argument(s)\nx y!\n\n");
    assert_eq!(output.status.code(), Some(1), "one line was wrong");
    let output = client(&[&node.addr], b"select 3\nset db three\nget db");
    assert_eq!(text(&output.stdout), "OK\nOK\nthree\n");
    assert_eq!(output.status.code(), Some(0));
    let output = client(&[&node.addr], b"stats\n");
    let page = text(&output.stdout);
    assert!(page.starts_with(&format!("node {}, version ", node.addr)), "{page}");
    assert_eq!(answer(&[&node.addr, "stats"]).split(", up ").next(), page.split(", up ").next());
    assert_eq!(client(&[&node.addr], b"").status.code(), Some(0));
}

#[test]
fn nobody_listens() {
    let addr = free_addr();
    for args in [&[addr.as_str(), "get", "k"][..], &[&addr]] {
        let output = client(args, b"get k\n");
        assert_eq!(output.status.code(), Some(1));
        assert!(output.stdout.is_empty());
        let message = text(&output.stderr);
        assert!(
            message.contains(&format!("could not connect to {addr}: connection refused")),
            "{message}"
        );
        assert!(message.contains("larder server"), "{message}");
    }
    let output = client(&["nonsense", "get", "k"], b"");
    assert!(!output.status.success());
}

#[test]
fn password() {
    let node = Server::node(&["--requirepass", "secret"]);
    assert!(refusal(&[&node.addr, "get", "k"]).starts_with("NOAUTH"));
    // Every command says what to do, and only once.
    let status = larder(&["cluster", "status", &node.addr]).output().unwrap();
    for output in [client(&[&node.addr], b"get k\nget k\n"), status] {
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(text(&output.stderr).matches("LARDER_PASSWORD").count(), 1, "{output:?}");
    }
    let output = client(&[&node.addr], b"auth secret\nset k v\nget k\n");
    assert_eq!(text(&output.stdout), "OK\nOK\nv\n");
    assert_eq!(answer(&["--password", "secret", &node.addr, "get", "k"]), "v\n");
    let output = client(&["--password", "wrong", &node.addr, "get", "k"], b"");
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("WRONGPASS"), "{}", text(&output.stderr));
    assert!(!text(&output.stderr).contains("wrong\""), "it does not repeat the password");
}

#[test]
fn shutdown_is_no_failure() {
    let mut node = Server::node(&[]);
    assert_eq!(answer(&[&node.addr, "shutdown"]), "");
    assert!(node.wait_exit().success());
}

/// Whoever handles the messages of a subscription must notice that no more will come.
#[test]
fn the_end_of_a_subscription_is_a_failure() {
    let node = Server::node(&[]);
    let mut command = larder(&["client", &node.addr, "subscribe", "news"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut out, mut line) = (BufReader::new(child.stdout.take().unwrap()), String::new());
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "subscribe\n");
    assert_eq!(node.conn().cmd("CLIENT KILL TYPE pubsub"), Value::Int(1));
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let message = text(&output.stderr);
    assert_eq!(message, format!("larder: {} closed the connection\n", node.addr));
}

#[test]
fn a_closed_standard_error_is_no_failure() {
    let node = Server::node(&[]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    // The client remarks that the server has no password.
    let mut command = larder(&["client", "--password", "secret", &node.addr, "ping"]);
    let output = command.stderr(writer).output().unwrap();
    assert!(output.status.success() && output.stdout == b"PONG\n", "{output:?}");
}

#[test]
fn prompt() {
    let up = Server::up(&[]);
    let folder = tempfile::tempdir().unwrap();
    let history = folder.path().join("history");
    let at = format!("{}> ", up.addr);
    let at_3 = format!("{}[3]> ", up.addr);
    let seen = dialogue(
        &up.addr,
        &history,
        &[
            (&at, "set greeting \"hello \\\\x00\"\\r"),
            ("OK", ""),
            (&at, "get greeting\\r"),
            ("\"hello \\x00\"", ""),
            (&at, "get \"open\\r"),
            ("Invalid argument(s)", ""),
            (&at, "getra\\t"),
            ("getrange", " greeting 0 1\\r"),
            ("\"he\"", ""),
            (&at, "mget greeting none\\r"),
            ("2) (nil)", ""),
            (&at, "abandoned\\x03"),
            (&at, "help set\\r"),
            ("group:", ""),
            (&at, "stats\\r"),
            ("3/3 up", ""),
            (&at, "auth hidden\\r"),
            ("(error) ERR", ""),
            (&at, "select 3\\r"),
            (&at_3, "dbsize\\r"),
            ("(integer) 0", ""),
            (&at_3, "\\x04"),
        ],
    );
    assert!(seen.contains("SET key value"), "help shows the syntax: {seen}");
    let kept = std::fs::read_to_string(&history).unwrap();
    assert!(kept.contains("getrange greeting 0 1") && kept.contains("select 3"), "{kept}");
    assert!(!kept.contains("hidden") && !kept.contains("abandoned"), "{kept}");
}

#[test]
fn pasted_lines_are_commands_of_their_own() {
    let (node, folder) = (Server::node(&[]), tempfile::tempdir().unwrap());
    let (mut conn, history) = (node.conn(), folder.path().join("history"));
    conn.cmd("MSET scratch 1 precious kept");
    let lines = r#"del scratch\r\nget precious\n\nauth secret\reval "return\n 7" 0\nset done 1\nset open "\ndel precious"#;
    let pasted = format!(r"\x1b[200~{lines}\x1b[201~\r");
    let steps = [
        ("> ", &pasted[..]),
        ("\"kept\"", ""),
        ("(integer) 7", ""),
        ("a quote is not closed", ""),
        ("> ", "quit\\r"),
    ];
    dialogue(&node.addr, &history, &steps);
    assert_eq!(conn.cmd("EXISTS precious done").int(), 2);
    assert_eq!(conn.cmd("DBSIZE").int(), 2);
    let kept = std::fs::read_to_string(&history).unwrap();
    assert!(kept.contains("\nget precious\n") && !kept.contains("secret"), "{kept}");
}

#[test]
fn lines_typed_ahead_are_run() {
    let node = Server::node(&[]);
    let folder = tempfile::tempdir().unwrap();
    // More than the editor reads at once.
    let many = r"incr n\r".repeat(200) + r"blpop none 0.5\r";
    let steps = [
        // Before the first prompt, at a prompt, and while a command runs.
        ("", r"incr n\rincr n\r"),
        ("(integer) 2", ""),
        ("> ", many.as_str()),
        ("(integer) 202", ""),
        ("> ", ""),
        ("\n", r"incr n\rincr n\rinc"),
        ("(integer) 204", r"r n\rquit\r"),
    ];
    dialogue(&node.addr, &folder.path().join("history"), &steps);
    assert_eq!(node.conn().cmd("GET n").text(), "205");
}

#[test]
fn prompt_outlives_the_connection() {
    let node = Server::node(&[]);
    let folder = tempfile::tempdir().unwrap();
    let at = format!("{}> ", node.addr);
    dialogue(
        &node.addr,
        &folder.path().join("history"),
        &[
            (&at, "set k v\\r"),
            ("OK", ""),
            (&at, "client kill type normal skipme no\\r"),
            ("(integer)", ""),
            (&at, ""),
            (terminal::HANG_UP, "get k\\r"),
            ("\"v\"", ""),
            // EXEC must not go on without the watched key.
            (&at, "watch k\\r"),
            ("OK", ""),
            (&at, "client kill type normal skipme no\\r"),
            ("(integer)", ""),
            (&at, ""),
            (terminal::HANG_UP, "multi\\r"),
            ("closed the connection and forgot", ""),
            ("> ", "shutdown\\r"),
            ("not connected> ", "get k\\r"),
            // The connection is refused. Or, while the server is still closing its socket, it is closed before a reply.
            ("connection", ""),
            ("not connected> ", "exit\\r"),
        ],
    );
}

/// In RESP3 the confirmations are push messages, and there is no other reply.
#[test]
fn subscriptions_are_ended() {
    let node = Server::node(&[]);
    for protocol in [&[][..], &["-3"]] {
        let args: Vec<String> =
            protocol.iter().copied().chain([node.addr.as_str()]).map(str::to_owned).collect();
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            let lines = b"unsubscribe\npunsubscribe a b\nsunsubscribe c\nmulti\nunsubscribe a b\ndiscard\nping\n";
            sender.send(client(&args, lines))
        });
        let output = receiver.recv_timeout(EVENTUALLY);
        let output = text(&output.expect("it does not wait for more").stdout);
        let count = |what| output.matches(what).count();
        assert_eq!((count("unsubscribe\n"), count("QUEUED\n")), (4, 1), "{output}");
        assert!(output.ends_with("OK\nPONG\n"), "{output}");
    }
}
