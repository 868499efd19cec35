//! `rename-command` at servers, whose members still need the commands.

use super::*;
use crate::util::Settled;

/// Hides what members send each other, too. INCR and DECR change names.
fn home() -> Home {
    let removed = ["FLUSHALL", "PING", "CLIENT", "HELLO", "SELECT", "DEL", "UNLINK", "CLUSTER"];
    let renamed = [
        "CONFIG conf",
        "INFO about",
        "SET put",
        "MGET many",
        "EXEC go",
        "BLPOP take",
        "SCRIPT lua",
    ];
    let swapped = ["INCR x", "DECR INCR", "x DECR"];
    let lines = removed.map(|name| format!("rename-command {name} \"\"\n")).concat();
    Home::new(
        renamed.iter().chain(&swapped).fold(lines, |all, it| all + "rename-command " + it + "\n"),
    )
}

fn check_hidden(conn: &mut Conn) {
    for line in [
        "flushall",
        "CONFIG GET hz",
        "SET k",
        "x k",
        "\"\"",
        "LARDER PUT k v",
        "LARDER APPLY k token 1 DEL k",
    ] {
        has(&conn.cmd(line).text(), "ERR unknown");
    }
}

fn check_names(server: &Server) {
    let mut conn = server.conn();
    check_hidden(&mut conn);
    let mut node = Conn::tcp(&format!("{}:{}", server.host, PORT + 11_000));
    check_hidden(&mut node);
    has(&node.cmd("about").text(), "larder_version");
    has(&conn.cmd("put k").text(), "wrong number of arguments for 'set'");
    has(&conn.cmd("LARDER PURGE *").text(), "rename-command");
    assert_eq!(conn.cmd("CONF SET maxmemory-policy noeviction"), ok());
    assert_eq!(conn.cmd("conf GET maxmemory-policy").items()[1].text(), "noeviction");

    conn.send_all(&["put a 1", "put b 2", "MULTI", "put c 3", "DECR a", "INCR b", "go"]);
    conn.send_raw(b"many a b c\r\n");
    let replies: Vec<_> = (0..8).map(|_| conn.read()).collect();
    assert_eq!(replies[7].items().iter().map(Value::text).collect::<Vec<_>>(), ["2", "1", "3"]);
    let large = "v".repeat(2 << 20);
    assert_eq!(conn.args(&[b"put", b"large", large.as_bytes()]), ok());
    assert_eq!(conn.cmd("STRLEN large").int(), 2 << 20);
    conn.send("take list other 0");
    assert_eq!(server.conn().cmd("RPUSH list e").int(), 1);
    assert_eq!(conn.read().items()[1].text(), "e");

    // With several keys, the script runs across nodes.
    for keys in ["1 a", "3 a b c"] {
        let script = "for _, k in ipairs(KEYS) do redis.call('put', k, 5) end return redis.call('decr', 'a')";
        assert_eq!(conn.cmd(&format!("EVAL \"{script}\" {keys}")).int(), 6);
        for call in ["'set', 'a', 0", "'flushall'", "'larder', 'dump', 'a', 999"] {
            has(
                &conn.cmd(&format!("EVAL \"redis.call({call})\" {keys}")).text(),
                "Unknown Redis command",
            );
        }
    }
}

#[test]
fn names_hold_on_every_port_and_files_do_not_depend_on_them() {
    let (home, sentinel, metrics) = (home(), free_port().to_string(), crate::util::free_addr());
    let server = home.server(&[
        FILE,
        "--appendonly",
        "yes",
        "--sentinel-port",
        &sentinel,
        "--metrics",
        &metrics,
    ]);
    check_names(&server);
    has(&Conn::tcp(&format!("{}:{sentinel}", server.host)).cmd("PING").text(), "unknown command");
    for path in ["/healthz", "/metrics"] {
        assert_eq!(crate::util::http::get(&metrics, path).status, 200);
    }
    stop(server);
    assert_eq!(home.server(&["--appendonly", "yes"]).conn().cmd("INCR a").int(), 7);
    home.write(FILE, "rename-command LARDER \"\"");
    has(&home.failure(&["config", "check", FILE, "--role", "server"]), "-larder");
}

#[test]
fn names_hold_while_a_script_is_busy() {
    let home = home();
    for server in [home.node(), home.server(&[FILE])] {
        let (mut runs, mut conn) = (server.conn(), server.conn());
        assert_eq!(conn.cmd("conf SET busy-reply-threshold 10"), ok());
        runs.send("EVAL \"while true do end\" 1 k");
        wait_for("BUSY", || crate::util::busy::is_busy(&conn.cmd("GET k")));
        has(&conn.cmd("SCRIPT KILL").text(), "unknown command");
        assert_eq!(conn.cmd("lua KILL"), ok());
        has(&runs.read().text(), "killed");
    }
}

#[test]
fn three_servers_form_replicate_and_fail_over() {
    let (home, hosts) = (home(), [(); 3].map(|()| own_host()));
    home.output(&["cluster", "keygen", "key"]);
    let common = format!("port {PORT}\njoin {}\nreplicas 1\nmaxmemory 200mb", hosts.join(","));
    home.write(FILE, home.read(FILE) + &common + "\nstandby-timeout 2000");
    let launched = hosts.each_ref().map(|host| {
        let args = [FILE, "--bind", host, "--dir", host, "--cluster-key-file", "key"];
        (Server::launch(&mut home.redis_server(&args)), host)
    });
    let [first, second, third] = launched.map(|((mut server, lines), host)| {
        server.wait_ready(&lines, &format!("{host}:{PORT}"));
        server
    });
    Settled::machines(3).with_standbys(3).wait([&first, &second, &third]);
    [&first, &second, &third].into_iter().for_each(check_names);
    drop(third);
    let values = Value::parse(b"*3\r\n$1\r\n6\r\n$1\r\n5\r\n$1\r\n5\r\n").unwrap().0;
    wait_for("the failover", || first.conn().cmd("many a b c") == values);
}
