//! What the container image and the chart need of a server.

use super::*;
use crate::util::http::{get, get_as};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

const METRICS_PORT: u16 = 7579;

/// Starts a server with defaults like those of the image. It is expected at the address of machine `number`.
fn start(site: &Site, flags: &str, number: usize) -> Server {
    let mut command = site.command(&format!("server {flags} --port {PORT}"));
    command.env("LARDER_DEFAULT_BIND", site.host(1));
    command.env("LARDER_DEFAULT_DIR", site.path("volume"));
    command.env("LARDER_DEFAULT_METRICS", metrics(site, 0));
    command.env("LARDER_HEALTH_SOCKET", site.path("health"));
    let (server, lines) = Server::launch(&mut command);
    let server = Starting(server, lines, site.addr(number)).ready();
    wait_for("the health check", || {
        let socket = UnixStream::connect(site.path("health")).unwrap();
        ask(socket, "GET /healthz HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 200")
    });
    server
}

fn metrics(site: &Site, member: u16) -> String {
    format!("{}:{}", site.host(1), METRICS_PORT + 1000 * member)
}

fn ask(mut stream: impl Read + Write, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

#[test]
fn an_included_file_wins_over_the_defaults() {
    let site = Site::new();
    fs::write(site.path("main.conf"), "include other.conf\n").unwrap();
    fs::write(site.path("other.conf"), format!("bind {}\ndir own\nmetrics no\n", site.host(2)))
        .unwrap();
    let server = start(&site, "main.conf", 2);
    assert_eq!(setting(&mut server.conn(), "bind"), site.host(2));
    assert!(TcpStream::connect(metrics(&site, 0)).is_err());
    assert!(site.path("own/cluster.key").exists() && !site.path("volume").exists());
}

#[test]
fn the_defaults_apply_and_their_metrics_port_may_be_taken() {
    let site = Site::new();
    let server = start(&site, "", 1);
    store(&mut server.conn(), 100);
    assert_eq!(get(&metrics(&site, 0), "/metrics/server").status, 200);
    stop(server);

    let _exporter = TcpListener::bind(metrics(&site, 0)).unwrap();
    let server = start(&site, "--requirepass secret", 1);
    let mut conn = server.conn();
    assert_eq!(conn.cmd("AUTH secret"), ok());
    assert_stored(&mut conn, 100);
    wait_for("a warning", || server.stderr().contains("Prometheus cannot scrape"));
}

#[test]
fn stats_json_needs_the_password_on_all_ports() {
    let site = Site::new();
    let _server = start(&site, "--requirepass secret --replicas 1", 1);
    for addr in [0, 1, 2].map(|member| metrics(&site, member)) {
        assert_eq!(get(&addr, "/stats.json").status, 401);
        assert_eq!([get(&addr, "/metrics").status, get(&addr, "/").status], [200; 2]);
        assert_eq!(get_as(&addr, "/stats.json", "default:secret").status, 200);
    }
}
