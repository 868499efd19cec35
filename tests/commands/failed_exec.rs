//! An EXEC that fails changes nothing of the session or of the server, whatever the reason.

use crate::util::{Conn, Server, Value, keys};
use std::time::Duration;

const DOWN: &str = "CLUSTERDOWN Hash slot not served";

/// Starts two nodes and a coordinator.
fn cluster(args: &[&str]) -> (Vec<Server>, Server) {
    let nodes: Vec<Server> = (0..2).map(|_| Server::node(args)).collect();
    let servers: Vec<&Server> = nodes.iter().collect();
    let coordinator = Server::coordinator(&servers, &[]);
    (nodes, coordinator)
}

/// Commands that change the state of the session or of the server.
const CHANGES: &[&str] = &[
    "SELECT 3",
    "HELLO 3 SETNAME greeted",
    "CLIENT REPLY OFF",
    "CLIENT REPLY SKIP",
    "CLIENT SETNAME renamed",
    "CLIENT SETINFO LIB-NAME lib",
    "CLIENT NO-EVICT ON",
    "CONFIG SET timeout 77",
    "CONFIG SET slowlog-max-len 77",
    "CONFIG RESETSTAT",
];

fn field(line: &str, name: &str) -> String {
    let word = line.split_whitespace().find(|word| word.starts_with(&format!("{name}=")));
    word.unwrap_or_default().to_owned()
}

/// Returns the state of a connection and of the server.
fn state(conn: &mut Conn) -> Vec<String> {
    let client = conn.cmd("CLIENT INFO").text();
    let mut state: Vec<String> = ["name", "db", "resp", "lib-name", "flags"]
        .iter()
        .map(|name| field(&client, name))
        .collect();
    let timeout = conn.cmd("CONFIG GET timeout");
    state.push(format!("{timeout:?}"));
    let commands = conn.cmd("INFO commandstats").text();
    state.push(format!("{}", commands.contains("cmdstat_echo:")));
    state
}

/// Sends each of the changes with GET of a key in a transaction. Expects that EXEC fails, and that nothing has changed.
fn nothing_changes(coordinator: &Server, get: &str, fails: impl Fn(&Value) -> bool) {
    for change in CHANGES {
        let mut conn = coordinator.conn();
        conn.cmd("ECHO counted");
        let before = state(&mut conn);
        assert_eq!(conn.cmd("MULTI"), Value::Simple("OK".to_owned()));
        for line in [change, get, "PING"] {
            assert_eq!(conn.cmd(line), Value::Simple("QUEUED".to_owned()), "{line}");
        }
        let exec = conn.cmd("EXEC");
        assert!(fails(&exec), "{change}: {exec:?}");
        assert_eq!(state(&mut conn), before, "after {change}");
        assert_eq!(conn.cmd("EXEC"), Value::Error("ERR EXEC without MULTI".to_owned()));
    }
}

#[test]
fn an_exec_that_needs_a_node_which_is_down_changes_nothing() {
    let (mut nodes, coordinator) = cluster(&[]);
    let keys = keys(&coordinator, &nodes);
    nodes[1].kill();
    let mut conn = coordinator.conn();
    let get = format!("GET {}", keys[1]);
    crate::util::wait_for("the node is known to be down", || {
        conn.cmd(&get) == Value::Error(DOWN.to_owned())
    });
    nothing_changes(&coordinator, &get, |exec| *exec == Value::Error(DOWN.to_owned()));
    // Nothing is changed on the node that is up, either.
    conn.cmd("MULTI");
    conn.cmd(&format!("SET {} new", keys[0]));
    conn.cmd(&get);
    assert_eq!(conn.cmd("EXEC"), Value::Error(DOWN.to_owned()));
    assert_eq!(conn.cmd(&format!("EXISTS {}", keys[0])), Value::Int(0));
}

#[test]
fn an_exec_that_a_frozen_node_does_not_answer_changes_nothing_here() {
    let (nodes, coordinator) = cluster(&[]);
    let keys = keys(&coordinator, &nodes);
    let mut conn = coordinator.conn();
    let set = conn.cmd("CONFIG SET backend-timeout-ms 300");
    assert_eq!(set, Value::Simple("OK".to_owned()));
    nodes[1].freeze();
    let get = format!("GET {}", keys[1]);
    for change in ["SELECT 3", "CLIENT REPLY OFF", "CLIENT SETNAME renamed"] {
        crate::util::wait_for("the node is thought to be up", || {
            nodes[1].thaw();
            let up = conn.cmd(&get) == Value::Null;
            nodes[1].freeze();
            up
        });
        let before = field(&conn.cmd("CLIENT INFO").text(), "db");
        for line in ["MULTI", change, &get] {
            conn.cmd(line);
        }
        let Value::Error(text) = conn.cmd("EXEC") else { panic!("it is frozen") };
        assert!(text.contains("may or may not have run") || text == DOWN, "{text}");
        let client = conn.cmd("CLIENT INFO").text();
        assert_eq!((field(&client, "db"), field(&client, "name").as_str()), (before, "name="));
    }
    nodes[1].thaw();
}

#[test]
fn an_exec_that_a_node_refuses_changes_nothing() {
    let (nodes, coordinator) = cluster(&["--maxmemory-policy", "noeviction"]);
    let keys = keys(&coordinator, &nodes);
    nodes[0].conn().cmd("CONFIG SET maxmemory 1");
    let set = format!("SET {} 1", keys[0]);
    let oom = "EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";
    nothing_changes(&coordinator, &set, |exec| *exec == Value::Error(oom.to_owned()));
}

/// Previously, the other commands were executed without the one that cannot be.
#[test]
fn an_exec_with_a_command_whose_keys_are_apart_changes_nothing() {
    let (nodes, coordinator) = cluster(&[]);
    let [one, other] = &keys(&coordinator, &nodes)[..] else { unreachable!() };
    let apart = "EXECABORT Transaction discarded because of: CROSSSLOT Keys in request don't hash to the same slot";
    let mut conn = coordinator.conn();
    // Two of these three slots share a node. That must not matter, since slots can move.
    let pairs = ["a b", "b c", "a c"].map(|keys| format!("SINTER {keys}"));
    let lines = [format!("LMOVE {one} {other} LEFT LEFT"), format!("SINTER {one} {other}")];
    for line in lines.into_iter().chain(pairs) {
        nothing_changes(&coordinator, &line, |exec| *exec == Value::Error(apart.to_owned()));
        conn.cmd("MULTI");
        conn.cmd(&format!("SET {one} new"));
        conn.cmd(&line);
        assert_eq!(conn.cmd("EXEC"), Value::Error(apart.to_owned()), "{line}");
        assert_eq!(conn.cmd(&format!("EXISTS {one}")), Value::Int(0), "{line}");
    }
}

/// Changes by queued commands apply to the commands after them, within the transaction and later, as on redis-server.
#[test]
fn an_exec_that_succeeds_changes_what_comes_behind() {
    let (nodes, coordinator) = cluster(&[]);
    let [one, two] = &keys(&coordinator, &nodes)[..] else { unreachable!() };
    let run = |server: &Server| {
        let mut conn = server.conn();
        let lines = [
            "MULTI".to_owned(),
            format!("SET {one} zero"),
            format!("MGET {one} no {two}"),
            "SELECT 3".to_owned(),
            format!("SET {two} three"),
            format!("GET {one}"),
            "HELLO 3".to_owned(),
            format!("MGET {one} {two}"),
            "CONFIG GET lfu-log-factor".to_owned(),
            "CLIENT SETNAME renamed".to_owned(),
            "SELECT 99".to_owned(),
            "SELECT 4".to_owned(),
            format!("SET {one} four"),
            "CLIENT GETNAME".to_owned(),
            "EXEC".to_owned(),
            // All of this is sent at once.
            format!("MGET {one} {two}"),
            "SELECT 3".to_owned(),
            format!("MGET {one} {two}"),
            "SELECT 0".to_owned(),
            format!("MGET {one} {two}"),
            "MULTI".to_owned(),
            "HELLO 2".to_owned(),
            format!("GET {two}"),
            "EXEC".to_owned(),
            format!("GET {two}"),
        ];
        lines.iter().for_each(|line| conn.send(line));
        let mut replies = String::new();
        crate::util::wait_for("all replies", || {
            let (bytes, _) = conn.drain_raw(Duration::from_millis(50));
            replies += &String::from_utf8(bytes).unwrap();
            // The replies to the GET of the last line, after that of the transaction.
            replies.ends_with("$-1\r\n$-1\r\n")
        });
        // Remove the reply to HELLO, as the names in it differ.
        let mut lines: Vec<&str> = replies.split("\r\n").collect();
        while let Some(at) = lines.iter().position(|line| ["%7", "*14"].contains(line)) {
            let end = lines[at..].iter().position(|line| *line == "*0").unwrap();
            lines.drain(at..=at + end);
        }
        lines.join("\r\n")
    };
    let got = run(&coordinator);
    assert_eq!(got, run(&Server::redis(&[])));
    // The state of the links to the nodes has not changed.
    let mut other = coordinator.conn();
    assert_eq!(other.cmd(&format!("MGET {one} {two}")).items().len(), 2);
    assert_eq!(other.cmd(&format!("GET {one}")), Value::Bulk(b"zero".to_vec()));
    let mut bytes = coordinator.conn();
    bytes.send(&format!("GET {two}"));
    let reply = bytes.read_raw();
    assert_eq!(String::from_utf8_lossy(&reply), "$-1\r\n");
}

/// Commands that only this server executes need no node.
#[test]
fn a_queue_without_keys_runs_while_no_node_is_up() {
    let (mut nodes, coordinator) = cluster(&[]);
    nodes.iter_mut().for_each(Server::kill);
    let mut conn = coordinator.conn();
    for line in ["MULTI", "SELECT 5", "PING", "CLIENT SETNAME x", "INFO server"] {
        conn.cmd(line);
    }
    let exec = conn.cmd("EXEC");
    assert_eq!(exec.items().len(), 4, "{exec:?}");
    assert_eq!(field(&conn.cmd("CLIENT INFO").text(), "db"), "db=5");
    // Setting a parameter of the nodes needs them.
    for line in ["MULTI", "SELECT 6", "CONFIG SET maxmemory 1gb"] {
        conn.cmd(line);
    }
    assert_eq!(conn.cmd("EXEC"), Value::Error(DOWN.to_owned()));
    assert_eq!(field(&conn.cmd("CLIENT INFO").text(), "db"), "db=5");
}
