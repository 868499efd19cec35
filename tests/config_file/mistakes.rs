//! Files that are refused.

use super::*;

#[test]
fn a_mistake_has_its_place_and_remedy_and_shows_no_secret() {
    for (lines, remedy) in [
        ("slaveof localhost 1", "larder import"),
        ("loadmodule x.so hunter2", "remove the line"),
        ("cluster-enabled yes", "cluster-key-file"),
        ("databases 0", "from 1 on"),
        ("locale-collate hunter2", "use the locale C"),
        ("tls-key-file-pass hunter2", "remove the line"),
        ("tls-auth-clients-user CN", "AUTH"),
        ("unixsocketgroup web", "setgid"),
        ("rename-command CONFIG get", "another command"),
        ("rename-command CONFIG hunter2 x", "COMMAND NAME"),
        ("rename-command FLUSHAL \"\"", "no such command"),
        ("requirepas hunter2", "did you mean requirepass?"),
        ("requirepass=hunter2", "requirepass VALUE"),
        ("requirepass hunter2 x", "in quotes"),
        ("requirepass \"hunter2", "unbalanced quotes"),
        ("requirepass hunter2\u{a0}", "invisible"),
        ("requirepass a\0hunter2", "UTF-8"),
        ("requirepass-file f\nrequirepass hunter2", "excludes requirepass"),
        ("hunter2", "unknown directive"),
        ("user default on nopass\nrequirepass hunter2", "remove one"),
        ("user a on hunter2", "rule 2"),
        ("user a on >hunter2\naclfile f", "move the line"),
        ("maxmemory 1gb # hunter2", "line of its own"),
        ("maxmemory hunter2", "256mb"),
        ("port hunter2", "a number"),
        ("port 0", "unixsocket"),
        ("bind \"\"", "give an address"),
        ("join redis://:hunter2@localhost:1", "HOST:PORT"),
        ("join localhost:1", "cluster-key-file"),
        ("dir missing", "create it"),
        ("include missing.conf", "cannot read"),
        ("include .", "DIR/*.conf"),
        ("include main.conf", "includes itself"),
    ] {
        let message =
            Home::new(format!("# first\r\n{lines}\n")).failure(&["config", "check", FILE]);
        has(&message, "main.conf:2: ");
        has(&message, remedy);
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn a_server_reports_several_mistakes_and_does_not_start() {
    let home = Home::new("replicaof a 1\nhz x\n");
    let message = home.failure(&["node", FILE, "--port", "0"]);
    has(&message, "main.conf:1: replicaof");
    has(&message, "main.conf:2: hz");
    has(&home.failure(&["node", "missing.conf"]), "cannot read");
}

#[test]
fn the_check_reads_the_files_that_are_named() {
    for name in [
        "aclfile",
        "requirepass-file",
        "cluster-key-file",
        "tls-port 1\ntls-auth-clients no\ntls-key-file gone\ntls-cert-file",
    ] {
        has(&Home::new(format!("{name} gone")).failure(&["config", "check", FILE]), "gone");
    }
}

#[test]
fn size_depth_and_number_of_files_are_limited() {
    let home = Home::new("");
    home.write("large", "#".repeat(3 << 20));
    home.write("17", "");
    (1..17).for_each(|n| home.write(&n.to_string(), format!("include {}", n + 1)));
    for (name, times, limit) in
        [("large", 2, "4 MB"), ("1", 1, "16 deep"), ("17", 1000, "1000 files")]
    {
        home.write(FILE, format!("include {name}\n").repeat(times));
        has(&home.failure(&["config", "check", FILE]), limit);
    }
    home.write(FILE, "include 2");
    has(&home.output(&["config", "check", FILE]), "is valid");
}
