//! The live page over HTTP: its port, who may see it, and its data. `tests/page/` tests it in a browser.

use super::{ON, addrs};
use crate::cluster::harness::{Cluster, Home};
use crate::cluster::standbys::{add_standby, wait_in_sync};
use crate::util::http::{Page, exchange, get, get_with};
use crate::util::{Server, free_ports, noise, ok, wait_for};
use serde_json::Value as Json;
use std::net::TcpListener;
use std::time::{Duration, Instant};

const DATA: &str = "/page/live.json";
const GUARDED: [&str; 5] = ["/", DATA, "/stats.json", "/metrics", "/metrics/server"];

fn page_of(up: &Server) -> Option<String> {
    let rest = up.stdout.iter().find_map(|line| line.strip_prefix("Live page: http://"))?;
    Some(rest.trim_end_matches('/').to_owned())
}

/// Requests a path as a browser does. `login` is `user:password`, or empty.
fn browse(addr: &str, path: &str, host: &str, login: &str) -> Page {
    let mut head = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nAccept: text/html,*/*\r\n");
    if !login.is_empty() {
        head +=
            &format!("Authorization: Basic {}\r\n", data_encoding::BASE64.encode(login.as_bytes()));
    }
    exchange(addr, format!("{head}\r\n").as_bytes())
}

fn data(addr: &str) -> Json {
    serde_json::from_str(&get(addr, DATA).body).unwrap_or_default()
}

fn wait_for_problem(addr: &str, text: &str) {
    wait_for(text, || data(addr)["problems"].to_string().contains(text));
}

#[test]
fn up_serves_it_although_its_port_is_busy() {
    // If this fails, the port is busy already.
    let holder = TcpListener::bind("127.0.0.1:8379");
    let up =
        Server::spawn(&["up", "--fixed", "--nodes", "1", "--port", &free_ports(2).to_string()]);
    let addr = page_of(&up).unwrap();
    assert!(addr.starts_with("127.0.0.1:") && (holder.is_err() || !addr.ends_with(":8379")));
    let page = browse(&addr, "/", &addr, "");
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    let policy = page.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(get(&addr, "/page/../page.rs").status, 404);

    assert_eq!(page_of(&Server::up(&["--fixed", "--metrics", "no"])), None);
    let up = Server::up(&["--fixed", ON[0], ON[1]]);
    assert_eq!(page_of(&up), addrs(&up).pop());
}

#[test]
fn without_a_password_the_host_is_checked() {
    let up = Server::up(&["--fixed", "--nodes", "1"]);
    let addr = page_of(&up).unwrap();
    for path in GUARDED {
        for host in [addr.as_str(), "localhost", "LocalHost:1", "[::1]:8379"] {
            assert_eq!(browse(&addr, path, host, "").status, 200, "{host}{path}");
        }
        for host in ["other.test", "localhost.other.test:8379", "127.0.0.1.other.test", ""] {
            assert_eq!(browse(&addr, path, host, "default:x").status, 403, "{host}{path}");
        }
    }
    assert_eq!(exchange(&addr, b"GET /stats.json HTTP/1.0\r\n\r\n").status, 403);
    assert_eq!(browse(&addr, "/healthz", "other.test", "").status, 200);
    // Any web site could send a login that needs no password.
    assert_eq!(up.conn().cmd("ACL SETUSER app on >secret ~*"), ok());
    assert_eq!(browse(&addr, DATA, &addr, "").status, 401);
    assert_eq!(browse(&addr, DATA, &addr, "default:x").status, 200);
    assert_eq!(browse(&addr, DATA, "other.test", "default:x").status, 403);
}

#[test]
fn a_login_needs_access_to_all_keys() {
    let up = Server::up(&["--fixed", "--nodes", "1", "--requirepass", "sé:cret"]);
    let (addr, mut conn) = (page_of(&up).unwrap(), up.conn());
    assert_eq!(conn.args(&[b"AUTH", "sé:cret".as_bytes()]), ok());
    for user in ["viewer on >pw %R~*", "app on >pw ~app:* +@all", "writer on >pw %W~* +@all"] {
        assert_eq!(conn.cmd(&format!("ACL SETUSER {user}")), ok());
    }
    for path in GUARDED {
        for login in ["default:sé:cret", ":sé:cret", "viewer:pw"] {
            assert_eq!(browse(&addr, path, "cache.test", login).status, 200, "{login} {path}");
        }
        for login in ["", "no colon", "app:pw", "writer:pw"] {
            let page = browse(&addr, path, &addr, login);
            assert_eq!(page.status, 401, "{login} {path}");
            assert!(page.header("www-authenticate").starts_with("Basic "), "{page:?}");
        }
    }
    assert_eq!(get_with(&addr, DATA, "Authorization: Basic ?\r\n").status, 401);
    assert_eq!(conn.cmd("ACL SETUSER viewer off"), ok());
    let began = Instant::now();
    for login in ["viewer:pw", "default:wrong", "nobody:pw"].repeat(2) {
        assert_eq!(browse(&addr, DATA, &addr, login).status, 401, "{login}");
    }
    assert!(began.elapsed() >= Duration::from_millis(350), "failures are delayed");
}

#[test]
fn with_the_flag_no_scrape_is_refused() {
    for (flags, expected) in [
        ("--requirepass secret", [401, 401, 401, 200, 200]),
        ("--requirepass secret --protect-stats-json no", [401, 401, 200, 200, 200]),
        ("", [403, 403, 403, 200, 200]),
        ("--protect-stats-json no", [403, 403, 200, 200, 200]),
    ] {
        let node = Server::node(&Vec::from_iter(ON.into_iter().chain(flags.split_whitespace())));
        let (addr, mut conn) = (&addrs(&node)[0], node.conn());
        conn.cmd("AUTH secret");
        assert_eq!(conn.cmd("SET user:1 x"), ok());
        assert_eq!(GUARDED.map(|path| browse(addr, path, "other.test", "").status), expected);
        let has_names = browse(addr, "/metrics", "other.test", "").body.contains("prefix=\"user\"");
        assert_eq!(has_names, flags != "--requirepass secret", "{flags}");
        assert!(get(addr, "/").body.contains("/healthz"));
    }
}

#[test]
fn its_data_has_rates_and_no_values() {
    let node = Server::node(&[ON[0], ON[1], "--slowlog-log-slower-than", "0"]);
    let (addr, mut conn) = (addrs(&node).remove(0), node.conn());
    assert_eq!(data(&addr)["points"][0].get("requests"), Some(&Json::Null));
    conn.args(&[b"set", b"k\xff", b"confidential"]);
    conn.args(&[b"get", b"k\xff"]);
    conn.cmd("GET missing");
    conn.cmd("ECHO confidential");
    wait_for("three points", || data(&addr)["points"][2].is_object());
    let all = data(&addr);
    assert_eq!(all["points"][1]["hit_ratio"], 0.5, "{all}");
    assert_eq!(all["points"][2]["requests"], 0.0, "its own do not count: {all}");
    assert_eq!(all["slow"]["entries"][3]["request"], "SET k\\xff …", "{all}");
    assert!(!all.to_string().contains("confidential"), "{all}");
    let later = get(&addr, &format!("{DATA}?after={}", all["points"][1]["at_ms"])).body;
    assert_eq!(serde_json::from_str::<Json>(&later).unwrap()["points"][0], all["points"][2]);
}

#[test]
fn problems_say_what_to_do() {
    let mut node = Server::node(&["--maxmemory", "8mb", "--maxmemory-policy", "noeviction"]);
    let coordinator = Server::coordinator(&[&node], &ON);
    let (addr, mut conn) = (addrs(&coordinator).remove(0), coordinator.conn());
    let mut fill = || {
        (0..1000)
            .any(|key| conn.args(&[b"SET", format!("{key}").as_bytes(), &noise(50_000)]) != ok())
    };
    assert!(fill());
    wait_for_problem(&addr, &format!("Nearly full at {}: ", node.addr));
    assert!(fill());
    wait_for_problem(&addr, "writes were refused for lack of memory: raise");
    node.kill();
    wait_for_problem(&addr, &format!("the node at {} is down: ", node.addr));
}

#[test]
fn it_says_whether_the_keys_of_a_dead_node_are_lost() {
    let home = Home::new();
    let authority = home.coordinator(&[], &ON);
    let addr = addrs(&authority.server).remove(0);
    let mut cluster = Cluster { coordinators: vec![authority], nodes: Vec::new(), home };
    cluster.add_node();
    add_standby(&mut cluster, &[]);
    wait_in_sync(&cluster, 1);
    cluster.add_node();
    cluster.wait_settled(2);
    wait_in_sync(&cluster, 1);
    let taken = format!("its standby at {} has taken over", cluster.nodes[1].server.addr);
    for (node, fate) in [(0, &*taken), (2, "other nodes serve all slots, and its keys are lost")] {
        let node = &mut cluster.nodes[node].server;
        node.kill();
        wait_for_problem(&addr, &format!("the node at {} is down: {fate}", node.addr));
    }
}
