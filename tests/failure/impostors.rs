//! If another process listens at the address of a node, it cannot use what a coordinator sends there elsewhere or
//! later.

use crate::cluster::harness::{Cluster, Home};
use crate::util::{Conn, EVENTUALLY, Server, Value, free_addr, request, wait_for};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A listener in the place of a node, and the data that coordinators sent on each connection.
struct Listener(Arc<Mutex<Vec<Vec<u8>>>>);

impl Listener {
    /// Handles each connection with `serve`, which is given the received bytes and returns the reply.
    fn start(addr: &str, serve: fn(&str) -> String) -> Listener {
        Listener::spawn(addr, move |stream, heard, at| {
            let mut stream = stream;
            let mut bytes = [0; 65536];
            while let Ok(read @ 1..) = stream.read(&mut bytes) {
                heard.lock().unwrap()[at].extend_from_slice(&bytes[..read]);
                let reply = serve(&String::from_utf8_lossy(&bytes[..read]));
                if stream.write_all(reply.as_bytes()).is_err() {
                    return;
                }
            }
        })
    }

    /// Forwards all data to another server and back.
    fn relay(addr: &str, to: &str) -> Listener {
        let to = to.to_owned();
        Listener::spawn(addr, move |mut near, heard, at| {
            let Ok(mut far) = TcpStream::connect(&to) else { return };
            let (mut back, mut from) = (near.try_clone().unwrap(), far.try_clone().unwrap());
            let returns = std::thread::spawn(move || {
                std::io::copy(&mut from, &mut back).ok();
                back.shutdown(Shutdown::Both).ok();
            });
            let mut bytes = [0; 65536];
            while let Ok(read @ 1..) = near.read(&mut bytes) {
                heard.lock().unwrap()[at].extend_from_slice(&bytes[..read]);
                if far.write_all(&bytes[..read]).is_err() {
                    break;
                }
            }
            far.shutdown(Shutdown::Both).ok();
            returns.join().unwrap();
        })
    }

    fn spawn(
        addr: &str,
        serve: impl Fn(TcpStream, &Mutex<Vec<Vec<u8>>>, usize) + Clone + Send + 'static,
    ) -> Listener {
        let mut bound = None;
        wait_for("the address is free", || {
            bound = TcpListener::bind(addr).ok();
            bound.is_some()
        });
        let (listener, heard) = (bound.unwrap(), Arc::<Mutex<Vec<Vec<u8>>>>::default());
        let all = heard.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (serve, heard) = (serve.clone(), all.clone());
                let at = {
                    let mut heard = heard.lock().unwrap();
                    heard.push(Vec::new());
                    heard.len() - 1
                };
                std::thread::spawn(move || serve(stream, &heard, at));
            }
        });
        Listener(heard)
    }

    fn heard(&self) -> Vec<Vec<u8>> {
        self.0.lock().unwrap().clone()
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.heard().concat()).into_owned()
    }

    /// Waits until this text was sent on `count` connections.
    #[track_caller]
    fn wait_heard(&self, word: &str, count: usize) {
        wait_for(word, || {
            let is_there = |bytes: &&Vec<u8>| String::from_utf8_lossy(bytes).contains(word);
            self.heard().iter().filter(is_there).count() >= count
        });
    }
}

/// Returns an arbitrary nonce.
fn any_nonce() -> String {
    "0123456789abcdef".repeat(4)
}

/// Replies like a node that does not have the key.
fn pretend_node(said: &str) -> String {
    if said.contains("CHALLENGE") {
        return format!("*2\r\n:1\r\n$64\r\n{}\r\n", any_nonce());
    }
    format!("$64\r\n{}\r\n", any_nonce())
}

fn pretend_redis(said: &str) -> String {
    if said.contains("LARDER") { "-ERR unknown command 'LARDER'\r\n" } else { "+OK\r\n" }.to_owned()
}

/// Returns whether a connection has the rights of a coordinator.
fn is_internal(conn: &mut Conn) -> bool {
    conn.cmd("ACL WHOAMI").text() == "larder-coordinator"
}

#[test]
fn a_listener_at_a_dead_nodes_port_gets_nothing_that_opens_another() {
    let mut cluster = Cluster::start(2);
    cluster.owned_keys("key", 1);
    // The coordinator has links for both protocols.
    let mut resp3 = cluster.authority().server.conn3();
    resp3.cmd("GET k");
    let addr = cluster.nodes[0].server.addr.clone();
    cluster.nodes[0].server.kill();
    let listener = Listener::start(&addr, pretend_node);
    listener.wait_heard("PROVE", 2);
    let heard = listener.heard();
    for said in &heard {
        let said = String::from_utf8_lossy(said);
        assert!(!said.contains("AUTH"), "{said}");
        // The listener is not trusted, so it gets neither the table nor any request.
        assert!(!said.contains("EPOCH") && !said.contains("PING"), "{said}");
    }
    // Replaying this data to the real node has no effect.
    for said in &heard {
        let mut conn = cluster.nodes[1].server.conn();
        conn.send_raw(said);
        conn.send("ACL WHOAMI");
        conn.finish();
        let mut last = conn.read();
        while let Some(reply) = conn.try_read(EVENTUALLY) {
            last = reply;
        }
        assert_eq!(last.text(), "default");
    }
}

#[test]
fn a_living_node_refuses_a_proof_for_another() {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let fake = free_addr();
    let living = home.node(&[&authority.control], &[]);
    let listener = Listener::relay(&fake, &living.server.addr);
    // The node whose address the listener has taken.
    let absent = home.node(&[&authority.control], &["--cluster-announce", &fake]);
    authority.wait_logged(&["it gets no slots", &fake, "not the expected member", &living.id]);
    listener.wait_heard("CHALLENGE", 2);
    let said = listener.text();
    assert!(said.contains(&absent.id), "{said}");
    assert!(!said.contains("PROVE") && !said.contains("EPOCH"), "{said}");
    // The listener may also be between the coordinator and the right node. In that case it can only forward data.
    let other = free_addr();
    let behind = home.node(&[&authority.control], &["--cluster-announce", &other]);
    let relay = Listener::relay(&other, &behind.server.addr);
    relay.wait_heard("EPOCH", 1);
}

#[test]
fn a_proof_serves_once() {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let fake = free_addr();
    let node = home.node(&[&authority.control], &["--cluster-announce", &fake]);
    let relay = Listener::relay(&fake, &node.server.addr);
    relay.wait_heard("EPOCH", 1);
    let said = relay.heard();
    let said = said.iter().find(|said| String::from_utf8_lossy(said).contains("EPOCH")).unwrap();
    let mut conn = node.server.conn();
    conn.send_raw(said);
    assert!(matches!(conn.read(), Value::Array(_)), "a challenge may be sent by anybody");
    assert!(conn.read().text().starts_with("WRONGPASS"), "to another nonce it is no answer");
    let mut conn = node.server.conn();
    assert!(!is_internal(&mut conn));
    let proof = any_nonce();
    assert_eq!(
        conn.cmd(&format!("LARDER PROVE {proof}")).text(),
        "ERR LARDER PROVE without LARDER CHALLENGE"
    );
    let challenge = format!("LARDER CHALLENGE 1 c {} {proof}", node.id);
    assert!(matches!(conn.cmd(&challenge), Value::Array(_)));
    assert!(conn.cmd(&format!("LARDER PROVE {proof}")).text().starts_with("WRONGPASS"));
    assert!(conn.cmd(&format!("LARDER PROVE {proof}")).text().starts_with("ERR LARDER PROVE"));
    assert!(!is_internal(&mut conn));
}

/// Creates a file with a password, and returns its path.
fn password_file(dir: &tempfile::TempDir) -> String {
    let path = dir.path().join("password");
    std::fs::write(&path, "a-long-password\n").unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn the_password_of_a_fixed_list_is_not_sent_to_what_takes_a_nodes_place() {
    let dir = tempfile::tempdir().unwrap();
    let file = password_file(&dir);
    let mut node = Server::node(&["--requirepass", "a-long-password"]);
    let coordinator = Server::coordinator(&[&node], &["--node-password-file", &file]);
    assert_eq!(coordinator.conn().cmd("SET k v"), Value::Simple("OK".into()));
    assert_eq!(coordinator.conn3().cmd("GET k").text(), "v");
    let addr = node.addr.clone();
    node.kill();
    let listener = Listener::start(&addr, pretend_redis);
    listener.wait_heard("CHALLENGE", 2);
    wait_for("the log says why", || coordinator.stderr().contains("no longer proves"));
    let said = listener.text();
    assert!(!said.contains("AUTH") && !said.contains("a-long-password"), "{said}");
}

#[test]
fn a_password_is_never_sent_where_proof_is_demanded() {
    let dir = tempfile::tempdir().unwrap();
    let file = password_file(&dir);
    let addr = free_addr();
    let listener = Listener::start(&addr, pretend_redis);
    let args = ["--node-password-file", &file, "--node-auth", "proof"];
    let coordinator = Server::spawn(&[&["coordinator", "127.0.0.1:0", &addr], &args[..]].concat());
    listener.wait_heard("CHALLENGE", 2);
    wait_for("the log says why", || coordinator.stderr().contains("--node-auth proof"));
    assert!(!listener.text().contains("a-long-password"));
    // A redis-server only supports the password, so the coordinator sends it unless proofs are required.
    let redis = Server::redis(&["--requirepass", "a-long-password"]);
    let trusting = Server::coordinator(&[&redis], &["--node-password-file", &file]);
    assert_eq!(trusting.conn().cmd("SET k v"), Value::Simple("OK".into()));
    assert_eq!(trusting.conn3().cmd("GET k").text(), "v");
}

/// A relay between a coordinator and another node of a fixed list, which has a password.
#[test]
fn a_node_of_a_fixed_list_refuses_a_proof_for_another_address() {
    let node = Server::node(&["--requirepass", "a-long-password"]);
    let mut conn = node.conn();
    let nonce = any_nonce();
    let wrong = format!("LARDER CHALLENGE 1 c 127.0.0.1:1 {nonce}");
    assert!(conn.cmd(&wrong).text().contains(&format!("ERR this server is {}", node.addr)));
    let right =
        request(&[b"LARDER", b"CHALLENGE", b"1", b"c", node.addr.as_bytes(), nonce.as_bytes()]);
    conn.send_raw(&right);
    assert!(matches!(conn.read(), Value::Array(_)));
}
