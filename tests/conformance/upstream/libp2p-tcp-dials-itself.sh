#!/usr/bin/env bash
# libp2p-tcp 0.45.0 (Rust): a transport that listens at 127.0.0.2:PORT and dials 127.0.0.1:PORT, where somebody else
# listens, is connected to itself, and dial() returns Ok.
#
# With PortUse::Reuse, which a swarm dials with by default, it binds 0.0.0.0 and its listening port before it connects. The
# system then takes the address that is dialled for the source too, so that both ends of the connection are the same socket
# (TCP's simultaneous open). The listener at 127.0.0.1:PORT never hears of it. With PortUse::New it does. Any address of
# the machine behaves so: members of a network that stand on several addresses of one machine, all at the same port, never
# find each other; what they see is a peer that speaks the same role, or their own identity.
#
# Seen: the two lines at the end. Larder's members dial from new ports.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'EOF'
[package]
name = "dial"
version = "0.0.0"
edition = "2024"

[dependencies]
futures = "=0.3.34"
libp2p-core = "=0.44.0"
libp2p-tcp = { version = "=0.45.0", features = ["tokio"] }
tokio = { version = "=1.54.1", features = ["macros", "rt", "time"] }
EOF
cat >src/main.rs <<'EOF'
use futures::StreamExt;
use libp2p_core::Endpoint;
use libp2p_core::transport::{Boxed, DialOpts, ListenerId, PortUse, Transport, TransportEvent};
use libp2p_tcp::tokio::TcpStream;
use std::net::TcpListener;
use std::time::Duration;

async fn listen(ip: &str, port: u16) -> Boxed<TcpStream> {
    let mut transport = libp2p_tcp::tokio::Transport::new(libp2p_tcp::Config::default()).boxed();
    let address = format!("/ip4/{ip}/tcp/{port}").parse().unwrap();
    transport.listen_on(ListenerId::next(), address).unwrap();
    while !matches!(transport.next().await, Some(TransportEvent::NewAddress { .. })) {}
    transport
}

/// Dials a transport at 127.0.0.1 from one that listens at the same port of 127.0.0.2.
async fn dial(port_use: PortUse) -> String {
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = free.local_addr().unwrap().port();
    drop(free);
    let mut other = listen("127.0.0.1", port).await;
    let mut own = listen("127.0.0.2", port).await;
    let address = format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap();
    let opts = DialOpts { role: Endpoint::Dialer, port_use };
    let stream = own.dial(address, opts).unwrap().await.unwrap().0;
    let is_itself = stream.local_addr().unwrap() == stream.peer_addr().unwrap();
    let event = tokio::time::timeout(Duration::from_millis(500), other.next()).await;
    let accepts = matches!(event, Ok(Some(TransportEvent::Incoming { .. })));
    format!("connected to itself: {is_itself}, the other one accepts: {accepts}")
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!("Reuse: {}", dial(PortUse::Reuse).await);
    println!("New: {}", dial(PortUse::New).await);
}
EOF
cargo run --quiet >seen
cat >expected <<'EOF'
Reuse: connected to itself: true, the other one accepts: false
New: connected to itself: false, the other one accepts: true
EOF
diff expected seen
cat seen
