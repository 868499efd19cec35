//! The syntax, what wins, and the directives of each role.

use super::*;

#[test]
fn a_file_works_as_editors_save_it() {
    let text =
        "MaxMemory\t64MB\n\n  # it's für us\nrequirepass \"a \\x41\\\"\"  \nlua-time-limit '70'";
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1 = text.chars().map(|c| c as u8).collect();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let all: [Vec<u8>; 4] = [utf16, latin1, windows.into(), text.replace('\n', "\r").into()];
    for home in all.map(Home::new) {
        let node = home.node();
        let conn = &mut node.conn();
        assert_eq!(conn.args(&[b"AUTH", b"a A\""]), ok());
        assert_eq!([get(conn, "maxmemory"), get(conn, "busy-reply-threshold")], ["67108864", "70"]);
    }
}

#[test]
fn flags_win_over_variables_and_these_over_the_last_line() {
    let home = Home::new(
        "port 1\nrequirepass-file missing\ntimeout 101\nmaxclients 101\nhz 11\ndir data\nsave 9 9\ninclude d/*.conf\n\
         include none/*\n",
    );
    home.write("data/d/1.conf", "hz 12\nsave \"\"\nsave 100 1\ncluster-enabled yes");
    home.write("data/d/2.conf", "hz 13\nsave 200 2\ncluster-enabled no");
    home.write("data/d/.hidden.conf", "nonsense");
    let mut command =
        home.command(&["node", "127.0.0.1:0", "--timeout", "103", "--requirepass", "p"]);
    command.envs([
        ("LARDER_CONFIG", FILE),
        ("LARDER_TIMEOUT", "102"),
        ("LARDER_MAXCLIENTS", "102"),
    ]);
    let node = Server::spawn_command(command);
    let conn = &mut node.conn();
    assert_eq!(conn.cmd("AUTH p"), ok());
    let values = ["timeout", "maxclients", "hz", "save"].map(|name| get(conn, name));
    assert_eq!(values, ["103", "102", "13", "100 1 200 2"]);
    has(&conn.cmd("INFO server").text(), "/main.conf\r\n");
}

#[test]
fn a_file_that_redis_has_written_starts_a_node() {
    let port = free_port();
    // Redis would take brackets in the path for a pattern.
    let home = Home(tempfile::tempdir().unwrap());
    home.write(
        FILE,
        format!("bind 127.0.0.1\nport {port}\nlogfile log\npidfile pid\nrepl-timeout 9\n"),
    );
    let mut command = Command::new("redis-server");
    command.arg(home.path(FILE)).current_dir(&home.0);
    let redis = Server::program(command, &format!("127.0.0.1:{port}"));
    assert_eq!(redis.conn().cmd("CONFIG REWRITE"), ok());
    drop(redis);
    home.write(FILE, home.read(FILE) + "daemonize yes\narray-slice-size 4096\nlog-format legacy\n");
    let node = home.start(&["node", FILE]);
    assert_eq!((node.port, home.read("pid")), (port, format!("{}\n", node.pid())));
    assert_eq!(get(&mut node.conn(), "save"), "3600 1 300 100 60 10000");
    let log = home.read("log");
    for part in ["repl-timeout", "daemonize", "array-slice-size", "(Redis: noeviction)"] {
        has(log.lines().find(|line| line.contains("configured by")).unwrap(), part);
    }
    fs::rename(home.path("log"), home.path("log.1")).unwrap();
    assert_eq!(stop(node), "");
    has(&home.read("log"), "snapshot saved");
    assert!(!home.path("pid").exists());
}

#[test]
fn it_listens_only_where_the_file_says() {
    let home = Home::new("bind -192.0.2.1 127.0.0.1 -127.0.0.2\n");
    let node = home.node();
    let at = |host: &str| Conn::try_tcp(&format!("{host}:{}", node.port));
    for host in ["127.0.0.1", "127.0.0.2"] {
        assert_eq!(get(&mut at(host).unwrap(), "bind"), "127.0.0.1 127.0.0.2");
    }
    assert!(at("127.0.0.3").is_none());

    home.write(FILE, "port 0\nunixsocket socket\nunixsocketperm 640\n");
    let _local = home.start(&["node", FILE]);
    assert_eq!(get(&mut Conn::unix(&home.path("socket")), "port"), "0");
    let about = fs::metadata(home.path("socket")).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&about) & 0o777, 0o640);
}

#[test]
fn removed_commands_are_unknown_to_clients_and_scripts() {
    let home = Home::new(
        "rename-command FLUSHALL \"\"\nrename-command config ''\nrename-command MODULE \"\"",
    );
    let node = home.node();
    let mut conn = node.conn();
    assert_eq!(conn.cmd("SET k v"), ok());
    for line in
        ["flushall", "CONFIG GET hz", "LARDER DUMP k 999", "EVAL \"redis.call('flushall')\" 0"]
    {
        has(&conn.cmd(line).text().to_lowercase(), "unknown");
    }
    assert_eq!(conn.cmd("GET k").text(), "v");
    // A purge needs the one internal command that stays.
    let token = conn.cmd("LEASEGET missing 600000").items()[1].text();
    let coordinator = Server::coordinator(&[&node], &[]);
    assert_eq!(coordinator.conn().cmd("LARDER PURGE *").int(), 1);
    assert_eq!(conn.cmd(&format!("LEASESET missing {token} v")).int(), 0);
    has(&home.failure(&["config", "check", FILE, "--role", "up"]), "-flushall");
}

#[test]
fn keys_move_out_and_in_unless_their_commands_are_removed() {
    let home = Home::new("rename-command KEYS \"\"\nrename-command TS.ADD \"\"");
    let node = home.node();
    assert_eq!(node.conn().cmd("SET k v"), ok());
    has(&home.output(&["export", &node.addr, "out.rdb"]), "keys       1 ");
    has(&home.output(&["import", "out.rdb", &node.addr, "--merge"]), "Imported 1 key");
    home.write(FILE, "rename-command SYNC \"\"\nrename-command RESTORE \"\"");
    let node = home.node();
    has(&home.failure(&["export", &node.addr, "out.rdb"]), "removed SYNC");
    has(&home.failure(&["import", "out.rdb", &node.addr]), "removed RESTORE");
}

#[test]
fn a_file_that_only_redis_would_save_by_gets_a_remark() {
    for (text, is_remarked) in
        [("timeout 0", true), ("dir .", false), ("save \"\"", false), ("save 60 1", false)]
    {
        let home = Home::new(text);
        let (checked, logged) = (home.output(&["config", "check", FILE]), stop(home.node()));
        for said in [checked, logged] {
            assert_eq!(said.contains("a restart loses all keys"), is_remarked, "{text}: {said}");
        }
    }
}

#[test]
fn a_fixed_list_and_up_start_from_files() {
    let nodes = [Server::node(&[]), Server::node(&[])];
    let list = format!(
        "port {}\nnodes {}\nnodes {}\nmaxmemory 1gb",
        free_port(),
        nodes[0].addr,
        nodes[1].addr
    );
    let up =
        format!("host 127.0.0.1\nport {}\nnodes 2\nfixed yes\nmetrics 127.0.0.1:0", free_ports(3));
    for (role, text) in [("coordinator", list), ("up", up)] {
        let home = Home::new(text + "\nbackend-timeout-ms 20s\nconnect-timeout-ms 20s");
        has(&home.output(&["config", "check", FILE]), &format!("`larder {role}`"));
        let server = home.start(&[role, "--workers", "1", FILE]);
        has(&server.stdout.concat(), "over 2 nodes");
        assert_eq!(server.conn().cmd("MSET a 1 b 2"), ok());
    }
}

#[test]
fn the_default_files_are_valid_with_their_defaults_turned_on() {
    for role in ["node", "coordinator", "up"] {
        let home = Home::new("");
        let text = home.output(&["config", "default", role]);
        has(&text, "\n#cluster-key-file FILE\n");
        let is_default = |line: &&str| {
            line.starts_with(char::is_lowercase) && !line.contains(char::is_uppercase)
        };
        let lines =
            text.lines().map(|line| line.strip_prefix('#').filter(is_default).unwrap_or(line));
        let nodes = if role == "coordinator" { "nodes 127.0.0.1:5000" } else { "" };
        home.write(FILE, lines.chain([nodes]).collect::<Vec<_>>().join("\n"));
        has(&home.read(FILE), "\nprotected-mode yes\n");
        let report = home.output(&["config", "check", FILE, "--role", role]);
        assert!(!report.contains("Without effect"), "{report}");
    }
}
