//! What an operator has written into flags and files takes effect at the next start of a server in a cluster.

use super::types::run;
use super::*;
use crate::util::http::get_as;

fn restart(site: &Site, servers: &mut [Server; 3], at: usize, flags: &str) {
    assert!(servers[at].terminate().success(), "{}", servers[at].stderr());
    servers[at] = site.machine(at + 1, flags).ready();
    site.wait_even(&[1, 2, 3]);
}

/// Returns on how many servers a login such as `app secret` works.
fn admitting(servers: &[Server], login: &str) -> usize {
    servers.iter().filter(|it| it.conn().cmd(&format!("AUTH {login}")) == ok()).count()
}

#[test]
fn changes_of_the_acl_file_win_and_those_of_commands_stay() {
    const FLAGS: &str = "--aclfile users.acl";
    let site = Site::new();
    let write = |text: &str| fs::write(site.path("users.acl"), text).unwrap();
    let kept = "user revoked on >one +@all\n";
    write(&format!("{kept}user gone on >one +@all\nuser app on >one +@all\n"));
    let mut servers = site.three(FLAGS);
    for line in ["ACL SETUSER made on >one", "ACL DELUSER revoked"] {
        run(&mut servers[0].conn(), line);
    }
    write(&format!("{kept}user app on >two ~app:* &news +get (+set ~x:*)\nuser new on >one\n"));
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    servers = [1, 2, 3].map(|number| site.machine(number, FLAGS)).map(Starting::ready);
    let logins = ["gone one", "app one", "revoked one", "app two", "new one", "made one"];
    assert_eq!(logins.map(|login| admitting(&servers, login)), [0, 0, 0, 3, 3, 3]);
    let conn = &mut servers[1].conn();
    assert_eq!(conn.cmd("ACL DRYRUN app set x:1 v"), ok());
    assert_ne!(conn.cmd("ACL DRYRUN app set app:1 v"), ok());
    site.wait_even(&[1, 2, 3]);

    // What ACL SAVE and ACL LOAD have seen is no change of the file.
    for (line, name) in [("ACL SAVE", "made"), ("ACL LOAD", "loaded")] {
        if name == "loaded" {
            write("user loaded on >one\n");
        }
        for line in [line, &format!("ACL DELUSER {name}")] {
            run(&mut servers[0].conn(), line);
        }
        restart(&site, &mut servers, 0, FLAGS);
        assert_eq!(admitting(&servers, &format!("{name} one")), 0, "{line}");
    }
}

#[test]
fn a_removed_user_is_refused_while_slots_wait_and_a_removed_file_removes_nobody() {
    const FLAGS: &str = "--replicas 0 --appendonly yes";
    let (site, with_file) = (Site::new(), format!("{FLAGS} --aclfile users"));
    let write = |users: &[&str]| {
        let lines = users.iter().map(|name| format!("user {name} on >x +@all\n"));
        fs::write(site.path("users"), String::from_iter(lines)).unwrap();
    };
    write(&["ann", "bob"]);
    let mut servers = site.three(&with_file);
    run(&mut servers[0].conn(), "ACL SETUSER other");
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));

    write(&["ann"]);
    let _two = [site.machine(1, &with_file), site.machine(2, FLAGS)];
    for number in [1, 2] {
        let ask = |line: &str| site.run(&format!("client {} {line}", site.addr(number)));
        wait_for("the server serves", || ask("PING").out.contains("PONG"));
    }
    let logins = ["AUTH ann x", "AUTH bob x"].map(|it| Conn::tcp(&site.addr(1)).cmd(it) == ok());
    assert_eq!(logins, [true, false]);
}

#[test]
fn a_new_password_replaces_that_of_a_stored_default_user() {
    let site = Site::new();
    let start = |password: &str| {
        let flags = format!("--requirepass {password}");
        [1, 2, 3].map(|number| site.machine(number, &flags)).map(Starting::ready)
    };
    let mut servers = start("one");
    let conn = &mut servers[0].conn();
    for line in ["AUTH one", "ACL SETUSER default -flushall"] {
        run(conn, line);
    }
    site.run(&format!("cluster stop {} -a one", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let servers = start("two");
    assert_eq!(["one", "two"].map(|login| admitting(&servers, login)), [0, 3]);
}

#[test]
fn changed_and_safer_flags_win_over_stored_settings() {
    let site = Site::new();
    let flags =
        |length: u32| format!("--appendonly yes --slowlog-max-len {length} --lfu-log-factor 3");
    let mut servers = site.three(&flags(10));
    let shown = |server: &Server| {
        ["appendonly", "slowlog-max-len", "lfu-log-factor"]
            .map(|it| setting(&mut server.conn(), it))
    };
    run(&mut servers[0].conn(), "CONFIG SET appendonly no slowlog-max-len 20 lfu-log-factor 4");
    store(&mut servers[0].conn(), 1000);
    restart(&site, &mut servers, 2, &flags(30));
    assert_eq!(shown(&servers[0]), ["yes", "30", "4"]);
    run(&mut servers[0].conn(), "CONFIG SET slowlog-max-len 40 appendonly no");

    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let start = || {
        [(1, 10), (2, 10), (3, 30)]
            .map(|(at, it)| site.machine(at, &flags(it)))
            .map(Starting::ready)
    };
    servers = start();
    assert_eq!(shown(&servers[0]), ["yes", "40", "4"]);
    store(&mut servers[0].conn(), 2000);
    servers.iter().for_each(Server::freeze);
    drop(servers);
    let servers = start();
    site.wait_even(&[1, 2, 3]);
    assert_stored(&mut servers[0].conn(), 2000);
}

#[test]
fn a_password_of_config_set_holds_on_all_servers_until_a_flag_changes() {
    let site = Site::new();
    let start = |number, password: &str| {
        site.machine(number, &format!("--requirepass {password} --metrics @{number}:9000"))
    };
    let mut servers = [1, 2, 3].map(|number| start(number, "one")).map(Starting::ready);
    let assert_only = |servers: &[Server], valid: &str, revoked: &str| {
        assert_eq!([valid, revoked].map(|login| admitting(servers, login)), [3, 0]);
        for number in 1..=3 {
            let works = |login| site.node(number, 0).cmd(&format!("AUTH {login}")) == ok();
            assert_eq!([valid, revoked].map(works), [true, false]);
            let metrics = format!("{}:9000", site.host(number));
            let status = |it| get_as(&metrics, "/stats.json", &format!("default:{it}")).status;
            assert_eq!([valid, revoked].map(status), [200, 401]);
        }
    };
    let conn = &mut servers[0].conn();
    run(conn, "AUTH one");
    run(conn, "CONFIG SET requirepass two lfu-log-factor 4");
    assert_only(&servers, "two", "one");
    let stored = conn.cmd("LARDER SETTINGS");
    assert_eq!(Vec::from_iter(stored.items().iter().map(Value::text)), ["lfu-log-factor", "4"]);
    store(conn, 100);

    assert!(servers[2].terminate().success());
    run(conn, "CONFIG SET requirepass three");
    servers[2] = start(3, "one").ready();
    wait_for("the server has joined", || {
        let status = site.run(&format!("cluster status {} --json -a three", site.addr(3))).out;
        let rows = machines(&serde_json::from_str(&status).unwrap_or_default());
        rows.iter().filter(|row| row.ends_with("up 1 1 1")).count() == 3
    });
    assert_only(&servers, "three", "one");
    assert_stored(conn, 100);

    let node = &mut site.node(2, 0);
    run(node, "AUTH three");
    run(node, "CONFIG SET requirepass four");
    assert_only(&servers, "four", "three");
    let replies = ["MULTI", "CONFIG SET requirepass five", "EXEC"].map(|line| conn.cmd(line));
    assert_eq!(replies[2].items(), [ok()]);
    wait_for("the password", || admitting(&servers, "five") == 3);

    for (flag, valid, revoked) in [("one", "five", "one"), ("six", "six", "five")] {
        site.run(&format!("cluster stop {} -a five", site.addr(1))).ok();
        servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
        servers = [1, 2, 3].map(|number| start(number, flag)).map(Starting::ready);
        assert_only(&servers, valid, revoked);
    }
    let conn = &mut servers[1].conn();
    run(conn, "AUTH six");
    run(conn, "CONFIG SET requirepass \"\"");
    assert!(servers.iter().all(|it| it.conn().cmd("PING").text() == "PONG"));
}

#[test]
fn parameters_about_clients_are_stored_like_those_of_nodes() {
    let site = Site::new();
    let mut servers = site.three("--timeout 500");
    let shown = |servers: &[Server; 3], name| {
        servers.each_ref().map(|server| setting(&mut server.conn(), name))
    };
    let conn = &mut servers[0].conn();
    run(conn, "CONFIG SET timeout 600 acl-pubsub-default allchannels maxclients 700");
    assert_eq!(shown(&servers, "timeout"), ["600"; 3]);
    assert_eq!(shown(&servers, "acl-pubsub-default"), ["allchannels"; 3]);
    assert_eq!(shown(&servers, "maxclients").map(|it| it == "700"), [true, false, false]);
    for class in ["normal 5000000 0 0", "pubsub 6000000 0 0"] {
        run(conn, &format!("CONFIG SET client-output-buffer-limit \"{class}\""));
    }

    restart(&site, &mut servers, 2, "--timeout 500");
    assert_eq!(shown(&servers, "timeout"), ["600"; 3]);
    for limits in shown(&servers, "client-output-buffer-limit") {
        assert!(limits.contains("normal 5000000") && limits.contains("pubsub 6000000"), "{limits}");
    }
    restart(&site, &mut servers, 2, "--timeout 800");
    assert_eq!(shown(&servers, "timeout"), ["800"; 3]);
    assert_eq!(conn.cmd("LARDER UNSET timeout").int(), 1);
    assert_eq!(shown(&servers, "timeout"), ["500", "500", "800"]);
}
