//! Sends requests at a fixed rate, even if the server is slower. Measures each latency from the time at which the
//! request was due, so that a stall of the server counts for all requests that had to wait.

use anyhow::{Result, bail};
use clap::Args;
use parking_lot::Mutex;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::unix::AsyncFd;
use tokio::net::TcpStream;

/// Duration of the warm-up, which is not measured.
const WARM_UP: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(crate) struct Paced {
    addr: String,
    /// Requests per second, at random times (a Poisson process).
    #[arg(long)]
    rate: f64,
    /// Duration in seconds.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Prints the figures so far for each line of the standard input, and begins to count anew.
    #[arg(long)]
    laps: bool,
    /// Sleeps until the next request is due, instead of polling the clock. That leaves a core to the servers, but the time
    /// to wake up counts as latency.
    #[arg(long)]
    sleep: bool,
    /// Number of connections, used in turn.
    #[arg(long, default_value_t = 50)]
    connections: usize,
    /// Number of keys, named as by redis-benchmark. Nine in ten requests are GETs, the others SETs.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
}

/// A connection, and the times at which its unanswered requests were due.
struct Connection {
    stream: TcpStream,
    due: RefCell<VecDeque<Instant>>,
}

/// What has been measured.
#[derive(Default)]
struct Lap {
    /// Latencies in nanoseconds.
    waits: Vec<u64>,
    misses: u64,
}

impl Lap {
    /// Prints percentiles as JSON.
    fn print(mut self) {
        self.waits.sort_unstable();
        let at = |part: f64| super::percentile_ms(&self.waits, part);
        println!(
            "{{\"count\": {}, \"misses\": {}, \"p50_ms\": {:.4}, \"p99_ms\": {:.4}, \"p999_ms\": {:.4}, \"max_ms\": {:.4}}}",
            self.waits.len(),
            self.misses,
            at(0.5),
            at(0.99),
            at(0.999),
            at(1.0)
        );
    }
}

/// A timer of the system, which is precise to microseconds.
struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    #[expect(deprecated, reason = "sound for an owned descriptor, and its replacement is unsafe")]
    fn new() -> Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        Ok(Timer(AsyncFd::new(timer)?))
    }

    async fn sleep_until(&self, time: Instant) -> Result<()> {
        let left = time.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            let once = Itimerspec { it_interval: Timespec::default(), it_value: left.try_into()? };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            self.0.readable().await?.clear_ready();
        }
        Ok(())
    }
}

impl Paced {
    /// Sends the requests, and prints percentiles as JSON.
    pub(crate) fn run(&self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let local = tokio::task::LocalSet::new();
        let lap = Arc::<Mutex<Lap>>::default();
        let end = |lap: &Mutex<Lap>| {
            let ended = std::mem::take(&mut *lap.lock());
            ended.print();
        };
        if self.laps {
            let lap = lap.clone();
            std::thread::spawn(move || std::io::stdin().lines().for_each(|_| end(&lap)));
        }
        local.block_on(&runtime, self.send(&lap))?;
        end(&lap);
        Ok(())
    }

    async fn send(&self, lap: &Arc<Mutex<Lap>>) -> Result<()> {
        let (failed, measured) = (Rc::new(Cell::new(false)), Instant::now() + WARM_UP);
        let mut connections = Vec::new();
        for _ in 0..self.connections {
            let stream = TcpStream::connect(&self.addr).await?;
            stream.set_nodelay(true)?;
            let connection = Rc::new(Connection { stream, due: RefCell::default() });
            connections.push(connection.clone());
            let (lap, failed) = (lap.clone(), failed.clone());
            tokio::task::spawn_local(async move {
                if receive(connection, &lap, measured).await.is_err() {
                    failed.set(true);
                }
            });
        }
        let (start, value) = (Instant::now(), "x".repeat(self.value_bytes));
        let end = start + WARM_UP + Duration::from_secs_f64(self.seconds);
        let (mut due, mut turn) = (start, 0);
        let timer = Timer::new()?;
        while due < end {
            if self.sleep {
                timer.sleep_until(due).await?;
            }
            // Poll the clock continuously, since a timer of tokio would bundle the requests of a millisecond.
            if due > Instant::now() {
                // If the server runs on the same core, let it continue without waiting for the end of this time slice.
                std::thread::yield_now();
                tokio::task::yield_now().await;
                continue;
            }
            if failed.get() {
                bail!("the server has answered an error, or closed a connection");
            }
            let connection = &connections[turn % connections.len()];
            turn += 1;
            let key = fastrand::u64(..self.keys);
            let request = if turn % 10 == 0 {
                let length = value.len();
                format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n${length}\r\n{value}\r\n")
            } else {
                format!("*2\r\n$3\r\nGET\r\n$16\r\nkey:{key:012}\r\n")
            };
            connection.due.borrow_mut().push_back(due);
            loop {
                match connection.stream.try_write(request.as_bytes()) {
                    Ok(written) if written == request.len() => break,
                    Ok(_) => bail!("the server does not take what it is sent"),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        tokio::task::yield_now().await;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            due += Duration::from_secs_f64(-(1.0 - fastrand::f64()).ln() / self.rate);
        }
        while connections.iter().any(|connection| !connection.due.borrow().is_empty()) {
            if failed.get() || Instant::now() > end + Duration::from_secs(10) {
                bail!("replies are missing");
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Reads the replies of a connection. Records the latencies of requests that were due after `measured`.
async fn receive(connection: Rc<Connection>, lap: &Mutex<Lap>, measured: Instant) -> Result<()> {
    let (mut buffer, mut kept) = (vec![0; 1 << 16], 0);
    loop {
        connection.stream.readable().await?;
        match connection.stream.try_read(&mut buffer[kept..]) {
            Ok(0) => bail!("closed"),
            Ok(read) => kept += read,
            Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error.into()),
        }
        let (mut framer, mut consumed) = (larder::resp::Framer::default(), 0);
        while let Ok(Some(length)) = framer.frame(&buffer[consumed..kept]) {
            if buffer[consumed] == b'-' {
                bail!("{}", String::from_utf8_lossy(&buffer[consumed..consumed + length]));
            }
            let is_miss = buffer[consumed..].starts_with(b"$-1");
            consumed += length;
            if let Some(due) = connection.due.borrow_mut().pop_front()
                && due >= measured
            {
                let mut lap = lap.lock();
                lap.waits.push(due.elapsed().as_nanos() as u64);
                lap.misses += u64::from(is_miss);
            }
        }
        buffer.copy_within(consumed..kept, 0);
        kept -= consumed;
    }
}
