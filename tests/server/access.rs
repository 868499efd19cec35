//! Who may connect: whatever changes that holds on every socket of a server.

use super::*;
use crate::tools::run;
use crate::util::http::{self, get_as};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Returns the addresses of all TCP sockets on which a process listens, as the kernel knows them.
pub fn listening(server: &Server) -> Vec<String> {
    let process = format!("/proc/{}", server.pid());
    let descriptors = fs::read_dir(format!("{process}/fd")).unwrap().flatten();
    let own: Vec<_> = descriptors.flat_map(|entry| fs::read_link(entry.path())).collect();
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("{process}/net/{name}")));
    let tables: String = tables.into_iter().flatten().collect();
    let rows = tables.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let address = |row: Vec<&str>| {
        let (ip, port) = row[1].split_once(':').unwrap();
        let [ip, port] = [ip, port].map(|hex| u32::from_str_radix(hex, 16).unwrap());
        format!("{}:{port}", Ipv4Addr::from(ip.to_ne_bytes()))
    };
    let is_own = |row: &Vec<&str>| own.contains(&format!("socket:[{}]", row[9]).into());
    let found = rows.filter(|row| row[3] == "0A" && is_own(row)).map(address);
    found.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Returns on how many sockets a login such as `app secret`, or none, lets a client count the keys.
fn admitting(server: &Server, login: &str) -> usize {
    use std::io::{Read, Write};
    let admits = |addr: &&String| {
        let mut socket = std::net::TcpStream::connect(addr).unwrap();
        let first = if login.is_empty() { "PING".to_owned() } else { format!("AUTH {login}") };
        socket.set_read_timeout(Some(EVENTUALLY)).unwrap();
        socket.write_all(format!("{first}\r\nDBSIZE\r\nQUIT\r\n").as_bytes()).unwrap();
        let mut replies = Vec::new();
        // The ports for heartbeats and for HTTP may reset the connection.
        drop(socket.read_to_end(&mut replies));
        replies.starts_with(b"+OK\r\n:") || replies.starts_with(b"+PONG\r\n:")
    };
    listening(server).iter().filter(admits).count()
}

/// Checks that the ports of the coordinator and of the node take one login, and that no socket takes the others.
#[track_caller]
fn assert_only(server: &Server, valid: &str, revoked: &[&str]) {
    for login in revoked {
        assert_eq!(admitting(server, login), 0, "{login:?} still works");
    }
    assert_eq!(admitting(server, valid), 2, "{valid:?}");
}

#[track_caller]
fn send(conn: &mut Conn, lines: &[&str]) {
    for line in lines {
        assert_eq!(conn.cmd(line), ok(), "{line}");
    }
}

fn reload(server: &Server) {
    let count = || server.stderr().matches("configuration reloaded").count();
    let before = count();
    server.signal("HUP");
    wait_for("the reload", || count() > before);
}

#[test]
fn commands_change_the_logins_of_every_socket() {
    let site = Site::new();
    fs::write(site.path("users.acl"), "").unwrap();
    let server = site
        .alone(&format!("--aclfile users.acl --metrics @1:9000 --sentinel-port {SENTINEL_PORT}"));
    let mut conn = server.conn();
    assert_only(&server, "", &[]);
    send(&mut conn, &["CONFIG SET requirepass one"]);
    assert_only(&server, "one", &[""]);
    for port in [9000, 10_000] {
        assert_eq!(http::get(&format!("{}:{port}", site.host(1)), "/page/live.json").status, 401);
    }
    let mut node = Conn::tcp(&format!("{}:{}", site.host(1), PORT + 11_000));
    send(&mut node, &["AUTH one", "CONFIG SET requirepass two timeout 77"]);
    assert_only(&server, "two", &["", "one"]);
    assert_eq!(setting(&mut conn, "timeout"), "77");
    let replies =
        ["MULTI", "CONFIG SET requirepass three protected-mode no", "EXEC"].map(|it| conn.cmd(it));
    assert_eq!(replies[2].items(), [ok()]);
    assert_only(&server, "three", &["two"]);
    assert_eq!(setting(&mut node, "protected-mode"), "no");
    send(&mut conn, &["ACL SETUSER default resetpass >four"]);
    assert_only(&server, "four", &["three"]);
    send(&mut conn, &["CONFIG SET requirepass five", "ACL SETUSER old on >secret +@all"]);
    assert_only(&server, "five", &["", "four"]);
    fs::write(site.path("users.acl"), "user default off\nuser new on >secret +@all\n").unwrap();
    send(&mut conn, &["ACL LOAD"]);
    assert_only(&server, "new secret", &["", "five", "old secret"]);
}

/// The word that all names and values of [`store_secrets`] contain.
const SECRET: &str = "t0ken";

/// Puts [`SECRET`] wherever a client can: into keys, prefixes, values, rules, an index and the error of a script.
fn store_secrets(conn: &mut Conn) {
    send(conn, &[&format!("CONFIG SET noevict-prefixes {SECRET}:")]);
    send(conn, &[&format!("FT.CREATE {SECRET} PREFIX 1 {SECRET}: SCHEMA {SECRET} TAG")]);
    for number in 0..30 {
        send(conn, &[&format!("MSET {SECRET}{number}:user {SECRET} {SECRET}{number} {SECRET}")]);
        assert_eq!(conn.cmd(&format!("HSET {SECRET}:{number} {SECRET} {SECRET}")).int(), 1);
    }
    let failed = conn.cmd(&format!("EVAL \"return {{err = KEYS[1] .. ' is locked'}}\" 1 {SECRET}"));
    assert_eq!(failed.text(), format!("{SECRET} is locked"));
}

/// Checks that no socket of a server shows [`SECRET`] without a login, by HTTP or by RESP.
#[track_caller]
fn assert_no_secret(server: &Server) {
    use std::io::{Read, Write};
    let paths = ["/", "/metrics", "/metrics/server", "/stats.json", "/healthz", "/page/live.json"];
    let pages = paths.map(|path| format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
    let commands =
        "HELLO 3\r\nINFO everything\r\nLARDER STATS JSON\r\nCONFIG GET *\r\nKEYS *\r\nQUIT\r\n";
    for addr in listening(server) {
        for request in pages.iter().map(String::as_str).chain([commands]) {
            let (mut socket, mut response) =
                (std::net::TcpStream::connect(&addr).unwrap(), Vec::new());
            socket.set_read_timeout(Some(EVENTUALLY)).unwrap();
            socket.write_all(request.as_bytes()).unwrap();
            // A port for another protocol may reset the connection.
            drop(socket.shutdown(std::net::Shutdown::Write));
            drop(socket.read_to_end(&mut response));
            let response = String::from_utf8_lossy(&response);
            assert!(!response.contains(SECRET), "{addr}: {request}\n{response}");
        }
    }
}

/// Checks that the metrics at an address have the names for a login such as `app:secret`.
#[track_caller]
fn assert_names_for(addr: &str, login: &str) {
    // The figures by prefix come from samples, which a busy server takes late.
    for label in ["prefix", "index"] {
        wait_for(label, || {
            get_as(addr, "/metrics/server", login).body.contains(&format!("{label}=\"{SECRET}"))
        });
    }
    assert!(get_as(addr, "/stats.json", login).body.contains(SECRET));
}

#[test]
fn a_lone_server_shows_names_only_after_a_login() {
    let site = Site::new();
    let server = site.alone(&format!("--dir d --metrics @1:9000 --sentinel-port {SENTINEL_PORT}"));
    let (addr, conn) = (format!("{}:9000", site.host(1)), &mut server.conn());
    store_secrets(conn);
    assert_names_for(&addr, "");
    send(conn, &["CONFIG SET requirepass one"]);
    assert_no_secret(&server);
    assert_names_for(&addr, "default:one");
    let errors = |code| format!("larder_errors_total{{role=\"coordinator\",code=\"{code}\"}}");
    assert_eq!(get_as(&addr, "/metrics", "default:one").sample(&errors(SECRET)), Some(1.0));

    send(conn, &["ACL SETUSER viewer on >two %R~*", "ACL SETUSER app on >three ~app:* +@all"]);
    assert_names_for(&addr, "viewer:two");
    // Alerts need these series, whatever is wrong with the login.
    for login in ["", "default:wrong", "app:three"] {
        let page = get_as(&addr, "/metrics/server", login);
        assert_eq!(page.sample(&errors("OTHER")), Some(1.0), "{login}: {page:?}");
        assert!(page.body.contains("\nlarder_keys{") && !page.body.contains(SECRET), "{page:?}");
    }
}

#[test]
fn three_servers_show_names_only_after_a_login() {
    let site = Site::new();
    let start = |number| site.machine(number, &format!("--metrics @{number}:9000"));
    let mut servers = [1, 2, 3].map(start).map(Starting::ready);
    site.wait_even(&[1, 2, 3]);
    let (addrs, conn) =
        ([1, 2, 3].map(|it| format!("{}:9000", site.host(it))), &mut servers[0].conn());
    store_secrets(conn);
    send(conn, &["ACL SETUSER default resetpass >one"]);
    for (server, addr) in servers.iter().zip(&addrs) {
        assert_no_secret(server);
        assert_names_for(addr, "default:one");
    }
    // Without a leader, the password may have been changed.
    servers[1..].iter_mut().for_each(Server::kill);
    wait_for("the doubt", || get_as(&addrs[0], "/stats.json", "default:one").status == 503);
    assert_no_secret(&servers[0]);
    let page = get_as(&addrs[0], "/metrics/server", "default:one");
    assert!(
        page.body.contains("\nlarder_cluster_serving ") && !page.body.contains(SECRET),
        "{page:?}"
    );
}

#[test]
fn sighup_changes_the_logins_of_every_socket() {
    let site = Site::new();
    fs::write(site.path("password"), "one").unwrap();
    let server = site.alone("--requirepass-file password");
    for (old, new) in [("one", "two"), ("two", "three")] {
        fs::write(site.path("password"), new).unwrap();
        reload(&server);
        assert_only(&server, new, &[old]);
        send(&mut server.conn(), &[&format!("AUTH {new}"), "ACL SETUSER default -flushall"]);
    }
    stop(server);

    let write = |text: &str| fs::write(site.path("redis.conf"), text).unwrap();
    write("user default on >one +@all\nuser app on >secret +@all\n");
    let server = site.alone("--config redis.conf");
    send(&mut server.conn(), &["AUTH one", "CONFIG SET maxmemory-samples 3"]);
    write("requirepass two\nmaxmemory-samples 7\n");
    reload(&server);
    assert_only(&server, "two", &["", "one", "app secret"]);
    let mut conn = server.conn();
    send(&mut conn, &["AUTH two"]);
    assert_eq!(setting(&mut conn, "maxmemory-samples"), "7");
}

#[test]
fn sighup_does_not_open_a_server_that_a_command_has_closed() {
    let site = Site::new();
    fs::write(site.path("redis.conf"), "timeout 0\n").unwrap();
    let server = site.alone("--config redis.conf");
    send(&mut server.conn(), &["ACL SETUSER default resetpass >one"]);
    fs::write(site.path("redis.conf"), "user app on >secret +@all\n").unwrap();
    server.signal("HUP");
    wait_for("the refusal", || server.stderr().contains("stays as it was"));
    assert_only(&server, "one", &[""]);
}

#[test]
fn a_restart_takes_the_logins_of_flags_and_files() {
    let site = Site::new();
    let start = |text: &str| {
        fs::write(site.path("redis.conf"), text).unwrap();
        site.alone("--config redis.conf --dir data")
    };
    let server = start("requirepass one\nuser app on >secret +@all\n");
    assert_only(&server, "app secret", &[""]);
    stop(server);

    let server = start("requirepass one\n");
    assert_only(&server, "one", &["app secret"]);
    send(&mut server.conn(), &["AUTH one", "ACL SETUSER default -flushall"]);
    stop(server);

    let server = start("requirepass two\n");
    assert_only(&server, "two", &["one"]);
    send(
        &mut server.conn(),
        &["AUTH two", "ACL SETUSER default nopass", "ACL SETUSER made on >secret +@all"],
    );
    drop(server);

    // No file has ever had this user, so it stays until one has.
    let server = start("requirepass two\n");
    assert_only(&server, "made secret", &[""]);
    send(&mut server.conn(), &["AUTH two", "CONFIG REWRITE"]);
    stop(server);
    assert_only(&start("requirepass two\n"), "two", &["made secret"]);
}

#[test]
fn with_only_a_unix_socket_no_port_is_open() {
    let site = Site::new();
    let line = "server --port 0 --unixsocket socket --unixsocketperm 700 --dir .";
    for (round, flags) in (1..).zip(["", "", "--replicas 1"]) {
        let server = site.launch(&format!("{line} {flags}"), site.addr(1)).ready();
        assert_eq!(listening(&server), [""; 0]);
        let mut conn = Conn::unix(&site.path("socket"));
        assert_eq!(conn.cmd(r#"EVAL "return redis.call('incr', KEYS[1])" 1 starts"#).int(), round);
        send(&mut conn, &["WATCH starts", "MSET a 1 b 2"]);
        site.run(&format!("backup file{round} ./socket")).ok();
        stop(server);
    }
    assert_eq!(site.alone("--dir . --replicas 1").conn().cmd("GET starts").text(), "3");
}

/// Makes the certificates `old` and `new`, each its own CA, and the file `both.crt`. Returns the flags for the first.
fn certificates(site: &Site) -> String {
    for name in ["old", "new"] {
        let line = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
        );
        run(Command::new("openssl").args(line.split(' ')).current_dir(site.path("")), b"");
    }
    let both = ["old.crt", "new.crt"].map(|name| fs::read(site.path(name)).unwrap());
    fs::write(site.path("both.crt"), both.concat()).unwrap();
    format!(
        "--port 0 --tls-port {PORT} --tls-cert-file old.crt --tls-key-file old.key --tls-ca-cert-file old.crt \
         --sentinel-port {SENTINEL_PORT}"
    )
}

fn by_tls(site: &Site, addr: &str, name: &str, rest: &str) -> Output {
    let ca = if rest == "PING" { name } else { "both" };
    site.run(&format!("client -u rediss://{addr} --any-name --cacert {ca}.crt --cert {name}.crt --key {name}.key {rest}"))
}

#[test]
fn other_certificates_hold_on_every_socket() {
    let site = Site::new();
    let server =
        site.launch(&format!("server --bind @1 {}", certificates(&site)), site.addr(1)).ready();
    let admitting = |name| {
        listening(&server)
            .iter()
            .filter(|addr| by_tls(&site, addr, name, "PING").out.contains("PONG"))
            .count()
    };
    assert_eq!(["old", "new"].map(admitting), [3, 0]);
    let change = "CONFIG SET tls-cert-file new.crt tls-key-file new.key tls-ca-cert-file new.crt";
    by_tls(&site, &site.addr(1), "old", change).ok();
    assert_eq!(["old", "new"].map(admitting), [0, 3]);
    for line in ["MGET a b", "EVAL return 1 a", "WATCH a"] {
        by_tls(&site, &site.addr(1), "new", line).ok();
    }
}

#[test]
fn three_servers_rotate_passwords_and_certificates_without_an_outage() {
    let site = Site::new();
    let flags = certificates(&site)
        + " --join @1,@2,@3 --replicas 1 --cluster-key-file key --requirepass old";
    let start = |at| site.launch(&format!("server --bind @{at} --dir {at} {flags}"), site.addr(at));
    let _servers = [1, 2, 3].map(start).map(Starting::ready);
    let ask = |at, name: &str, line: &str| {
        by_tls(&site, &site.addr(at), name, &format!("-a {name} {line}"))
    };
    let everywhere = |name, line: &str| {
        (1..=3).for_each(|at| assert!(ask(at, name, line).out.contains("OK"), "{line}"))
    };
    // Each WATCH opens new connections to the nodes.
    let under_load = |name, change: &dyn Fn()| {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let began = std::time::Instant::now();
                while !is_over.load(SeqCst) && began.elapsed() < EVENTUALLY {
                    everywhere(name, "MSET a 1 b 2 c 3 d 4");
                    everywhere(name, "WATCH a b c d");
                }
            });
            change();
            is_over.store(true, SeqCst);
        });
    };
    let path = |name| site.path(name).display().to_string();
    under_load("old", &|| {
        everywhere("old", "ACL SETUSER default >new");
        everywhere("old", &format!("CONFIG SET tls-ca-cert-file {}", path("both.crt")));
        everywhere(
            "old",
            &format!(
                "CONFIG SET tls-cert-file {} tls-key-file {}",
                path("new.crt"),
                path("new.key")
            ),
        );
    });
    under_load("new", &|| {
        everywhere("new", "ACL SETUSER default resetpass >new");
        everywhere("new", &format!("CONFIG SET tls-ca-cert-file {}", path("new.crt")));
    });
    for port in [PORT, PORT + 11_000, PORT + 12_000] {
        for addr in [1, 2, 3].map(|at| format!("{}:{port}", site.host(at))) {
            let works = |(name, password)| {
                by_tls(&site, &addr, name, &format!("-a {password} PING")).out.contains("PONG")
            };
            assert_eq!(
                [("new", "new"), ("new", "old"), ("old", "new")].map(works),
                [true, false, false]
            );
        }
    }
}
