//! The files of members, beside what their cluster stores.

use super::*;
use crate::util::{EVENTUALLY, free_addr};

/// Starts a coordinator from the file `first`, and a node from the main file.
fn cluster() -> (Home, Server, Server) {
    let member =
        |addr: &str| format!("port {}\ncluster-addr {addr}\ncluster-key-file key\n", free_port());
    let first = free_addr();
    let home = Home::new(member(&free_addr()) + &format!("join {first}\n"));
    home.write("first", member(&first) + "data-dir table\nauthority yes\n");
    home.output(&["cluster", "keygen", "key"]);
    let (coordinator, node) = (home.start(&["coordinator", "first"]), home.start(&["node", FILE]));
    served(&coordinator, "SET k v");
    (home, coordinator, node)
}

/// Repeats a request until it succeeds: leases lapse on a busy machine.
fn served(server: &Server, line: &str) {
    wait_for(line, || {
        let mut conn = server.conn();
        conn.send(line);
        !matches!(conn.try_read(EVENTUALLY), None | Some(Value::Error(_)))
    });
}

/// Waits for a line of the log, and returns it.
fn logged(server: &Server, part: &str) -> String {
    let find = || {
        let log = server.stderr();
        let mut lines = log.split_inclusive('\n');
        lines.find(|line| line.contains(part) && line.ends_with('\n')).map(str::to_owned)
    };
    wait_for(part, || find().is_some());
    find().unwrap()
}

#[test]
fn settings_of_the_cluster_win_over_the_file_of_a_running_member() {
    let (home, coordinator, node) = cluster();
    served(&coordinator, "CONFIG SET slowlog-max-len 7");
    let conn = &mut node.conn();
    wait_for("the setting", || get(conn, "slowlog-max-len") == "7");
    has(
        &home.reload(&node, &(home.read(FILE) + "slowlog-max-len 8\nlfu-log-factor 8")),
        "need a restart: slowlog-max-len",
    );
    assert_eq!([get(conn, "slowlog-max-len"), get(conn, "lfu-log-factor")], ["7", "8"]);
}

#[test]
fn a_rewrite_leaves_out_what_the_cluster_stores() {
    let (home, coordinator, node) = cluster();
    let expected = [home.read("first"), home.read(FILE) + "lfu-log-factor 8\n"];
    served(&node, "CONFIG SET lfu-log-factor 8 slowlog-max-len 6");
    served(&coordinator, "ACL SETUSER app on >secret");
    for line in
        ["CONFIG SET slowlog-max-len 7 proto-max-bulk-len 2mb", "LARDER UNSET slowlog-max-len"]
    {
        served(&coordinator, line);
        served(&coordinator, "CONFIG REWRITE");
        served(&node, "CONFIG REWRITE");
        assert_eq!([home.read("first"), home.read(FILE)], expected);
    }
}

#[test]
fn up_without_a_directory_has_only_its_file_to_keep_changes() {
    let home = Home::new("nodes 1\n");
    let up = home.start(&["up", FILE, "--port", "0"]);
    for line in ["ACL SETUSER app on", "CONFIG SET proto-max-bulk-len 2mb", "CONFIG REWRITE"] {
        served(&up, line);
    }
    has(&home.read(FILE), "proto-max-bulk-len 2097152\nuser app on");
}

#[test]
fn a_node_names_the_users_that_it_drops_and_stays_closed() {
    let (home, coordinator, mut node) = cluster();
    let text = home.read(FILE) + "user default off\nuser local on >secret\n";
    home.reload(&node, &text);
    let check = |node: &Server| {
        let warning = logged(node, "other users than this node");
        has(&warning, "local");
        has(&warning, "ACL SETUSER and ACL DELUSER");
        assert!(!warning.contains("ACL LOAD"), "{warning}");
        has(&node.conn().cmd("PING").text(), "NOAUTH");
    };
    served(&coordinator, "ACL SETUSER app on >secret");
    check(&node);
    has(&home.reload(&node, &(text + "user more on\n")), "need a restart: user");

    served(&coordinator, "ACL SETUSER default on nopass");
    served(&coordinator, "SET k v");
    node.kill();
    let node = home.start(&["node", FILE]);
    check(&node);
    logged(&node, "stays off here");
}

#[test]
fn the_file_of_a_coordinator_is_not_silently_taken_for_that_of_a_node() {
    let (home, mut coordinator, mut node) = cluster();
    coordinator.kill();
    node.kill();
    home.write("first", home.read("first").replace("authority yes\n", ""));
    has(&home.output(&["config", "check", "first"]), "--role coordinator");
    assert!(!home.output(&["config", "check", FILE]).contains("--role"));
    let table = home.read("table/table.json");
    logged(&home.start(&["node", "first"]), "the id of a coordinator");
    assert_eq!(home.read("table/table.json"), table);
}
