//! A server that does only what no server can avoid: one system call to read requests, and one to reply. It does not
//! decode them. Its CPU time shows how much of a real server's is due to sockets.

use anyhow::Result;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use std::io::{Read, Write};
use std::net::TcpListener;

const REPLY: &[u8] = b"+PONG\r\n";
const READ_BYTES: usize = 1 << 16;
/// Identifies the listener in events. Connections are numbered from 0.
const LISTENER: u64 = u64::MAX;

/// Replies PONG to every request. Requests must be arrays whose arguments contain no `*`.
pub(crate) fn run(addr: &str) -> Result<()> {
    let (listener, poll) = (TcpListener::bind(addr)?, epoll::create(CreateFlags::CLOEXEC)?);
    epoll::add(&poll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    let (mut events, mut connections) = (Vec::with_capacity(256), Vec::new());
    let (mut input, replies) = (vec![0; READ_BYTES], REPLY.repeat(READ_BYTES));
    loop {
        epoll::wait(&poll, spare_capacity(&mut events), None)?;
        for number in events.drain(..).map(|event| event.data.u64()) {
            if number == LISTENER {
                let (stream, _) = listener.accept()?;
                stream.set_nodelay(true)?;
                let data = EventData::new_u64(connections.len() as u64);
                epoll::add(&poll, &stream, data, EventFlags::IN)?;
                connections.push(Some(stream));
            } else if let Some(stream) = &mut connections[number as usize] {
                let read = stream.read(&mut input).unwrap_or(0);
                let requests = memchr::memchr_iter(b'*', &input[..read]).count();
                if read == 0 || stream.write_all(&replies[..requests * REPLY.len()]).is_err() {
                    connections[number as usize] = None;
                }
            }
        }
    }
}
