//! The blocking socket of a standby. It shows the owner that a long round makes progress.

use crate::journal::frame;
use crate::net::StdStream;
use crate::server::export::outlet::{TICK, is_pause};
use crate::state::Server;
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Write};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

const READ_BYTES: usize = 256 << 10;
/// Interval between signs of progress.
const PULSE: Duration = Duration::from_millis(60);
/// Their maximum number for one frame. A command takes as long here as it took at the owner.
const PULSES_MAX: u32 = 100;

/// It does that on purpose: it stops, or the cluster has given it another part.
pub(crate) const CLOSED: &str = "the standby has closed the stream";

/// The owner has heard of another pairing first, or has ended, which the coordinators report.
#[derive(Debug)]
pub(super) struct OwnerHasClosed;

impl std::fmt::Display for OwnerHasClosed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the owner has closed the connection")
    }
}

/// How many more signs of progress another thread sends. It uses the socket only under this lock.
#[derive(Default)]
pub(super) struct Pulse(Mutex<u32>);

impl Pulse {
    /// Begins to apply a frame. The inlet must not be used until [`Pulse::rest`].
    pub(super) fn work(&self) {
        *self.0.lock() = PULSES_MAX;
    }

    pub(super) fn rest(&self) {
        *self.0.lock() = 0;
    }

    fn beat(&self, connection: &StdStream) {
        let mut left = self.0.lock();
        if *left > 0 {
            *left -= 1;
            // The inlet notices a failure.
            connection.socket().send(&[frame::WORKING]).ok();
        }
    }
}

/// Lets `follow` use a socket, and tells the owner why it has failed.
pub(super) fn serve<T>(
    server: &Server,
    stream: u64,
    socket: StdStream,
    follow: impl FnOnce(&mut Inlet<'_>, &Pulse) -> Result<T>,
) -> Result<T> {
    let (twin, pulse) = (socket.try_clone()?, &Pulse::default());
    let socket = BufReader::with_capacity(READ_BYTES, socket.blocking(TICK)?);
    let mut inlet = Inlet { server, stream, socket, unanswered: None };
    let followed = std::thread::scope(|scope| -> Result<T> {
        let (_running, ended) = sync_channel::<()>(0);
        std::thread::Builder::new().name("pulse".to_owned()).spawn_scoped(scope, move || {
            while ended.recv_timeout(PULSE) == Err(RecvTimeoutError::Timeout) {
                pulse.beat(&twin);
            }
        })?;
        follow(&mut inlet, pulse)
    });
    if let Err(error) = &followed {
        inlet.send(format!("{}{error:#}", char::from(frame::FAILED)).as_bytes()).ok();
    }
    followed
}

pub(super) struct Inlet<'a> {
    server: &'a Server,
    stream: u64,
    socket: BufReader<StdStream>,
    /// When the first bytes arrived that the owner has got no sign of.
    unanswered: Option<Instant>,
}

impl Inlet<'_> {
    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.unanswered = None;
        self.socket.get_mut().write_all(bytes)?;
        Ok(self.socket.get_mut().flush()?)
    }

    /// Reads the kind and the length of the next frame.
    pub(super) fn head(&mut self) -> Result<(u8, u64)> {
        let mut head = [0; frame::HEAD_BYTES];
        self.read(frame::HEAD_BYTES, &mut &mut head[..])?;
        Ok(frame::parse_head(head)?)
    }

    pub(super) fn content(&mut self, len: u64) -> Result<Vec<u8>> {
        let len = usize::try_from(len)?;
        let mut content = Vec::with_capacity(len.min(READ_BYTES));
        self.read(len, &mut content)?;
        Ok(content)
    }

    fn read(&mut self, mut left: usize, out: &mut impl Write) -> Result<()> {
        while left > 0 {
            if self.socket.buffer().is_empty() {
                self.receive()?;
            }
            let count = left.min(self.socket.buffer().len());
            out.write_all(&self.socket.buffer()[..count])?;
            self.socket.consume(count);
            left -= count;
        }
        Ok(())
    }

    /// Waits for more bytes, for a limited time.
    fn receive(&mut self) -> Result<()> {
        let server = self.server;
        ensure!(server.replication.is_receiving(self.stream), CLOSED);
        ensure!(!server.is_stopping(), "the standby is stopping");
        let count = match self.socket.fill_buf() {
            Err(error) if is_pause(&error) => return Ok(()),
            read => read?.len(),
        };
        ensure!(count > 0, OwnerHasClosed);
        server.replication.count_bytes(self.stream, count);
        let now = Instant::now();
        if now - *self.unanswered.get_or_insert(now) >= PULSE {
            self.send(&[frame::WORKING])?;
        }
        Ok(())
    }
}
