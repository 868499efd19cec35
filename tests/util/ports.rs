//! Ports that belong to one test.
//!
//! The system gives a port that it has chosen to somebody else as soon as its server ends. A test that restarts the
//! server, or expects silence at its address, would then meet the server of another test. So these ports are below the
//! system's range, and each is handed out once.

use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

const PORTS: Range<u16> = 10_000..32_000;
/// A test process claims this many ports at a time.
const BLOCK: u16 = 100;

/// Returns a port of 127.0.0.1 at which nobody listens, and which no other test gets.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// Returns `127.0.0.1:PORT` with such a port.
pub fn free_addr() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Returns the first of `count` such ports in a row.
pub fn free_ports(count: u16) -> u16 {
    static LEFT: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut left = LEFT.lock().unwrap();
    loop {
        if left.len() < count.into() {
            *left = claim_block();
        }
        let first = left.start;
        left.start += count;
        if (first..left.start).all(is_free) {
            return first;
        }
    }
}

/// A UDP socket at the first port tells other test processes that the block is taken, until this one ends.
fn claim_block() -> Range<u16> {
    let claim =
        |&port: &u16| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).map(std::mem::forget).is_ok();
    let first = PORTS.step_by(BLOCK.into()).find(claim).expect("a block of ports is left");
    first..first + BLOCK
}

/// The probe does not listen: a child that another thread is starting has a copy of it for a moment.
fn is_free(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    probe.set_reuse_address(true).unwrap();
    probe.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
}
