//! A client's own links to nodes can be re-established before the nodes have noticed that the previous ones were
//! closed.

use crate::util::{Server, Value, larder};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread::{sleep, spawn};
use std::time::Duration;

/// Additional delay until the node notices that a connection was closed.
const LATE: Duration = Duration::from_secs(1);

/// Forwards connections to a server. Returns the address to connect to.
fn relay(to: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (addr, to) = (listener.local_addr().unwrap().to_string(), to.to_owned());
    spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            let Ok(far) = TcpStream::connect(&to) else { continue };
            let ends = [near.try_clone().unwrap(), far.try_clone().unwrap()];
            spawn(move || forward(near, far, LATE));
            let [near, far] = ends;
            spawn(move || forward(far, near, Duration::ZERO));
        }
    });
    addr
}

fn forward(mut from: TcpStream, mut to: TcpStream, close_after: Duration) {
    let mut bytes = [0; 65536];
    while let Ok(read @ 1..) = from.read(&mut bytes) {
        if to.write_all(&bytes[..read]).is_err() {
            break;
        }
    }
    sleep(close_after);
    // The other direction may have closed it.
    to.shutdown(Shutdown::Both).ok();
}

#[test]
fn tracking_can_be_turned_off_and_on_again() {
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    // With a password, the coordinator accepts a node that announces another address.
    std::fs::write(&password, "secret\n").unwrap();
    let node = Server::node(&["--requirepass", "secret"]);
    let (addr, password) = (relay(&node.addr), password.to_str().unwrap());
    let mut command = larder(&["coordinator", "127.0.0.1:0", &addr]);
    // On a busy machine, a handshake may take long.
    command.args(["--node-password-file", password]).env("LARDER_CONNECT_TIMEOUT_MS", "8000");
    let coordinator = Server::spawn_command(command);
    let mut conn = coordinator.conn3();
    assert_eq!(conn.cmd("SET key value"), Value::Simple("OK".into()));
    for mode in ["", " BCAST", " NOLOOP", " BCAST NOLOOP", ""] {
        assert_eq!(conn.cmd(&format!("CLIENT TRACKING ON{mode}")), Value::Simple("OK".into()));
        assert_eq!(conn.cmd("GET key").text(), "value");
        assert_eq!(conn.cmd("CLIENT TRACKING OFF"), Value::Simple("OK".into()));
    }
}
