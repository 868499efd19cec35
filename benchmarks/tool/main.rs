//! The parts of the benchmarks that need a fast program: filling a server, measuring how long a client waits, a server
//! that stores nothing (which shows the delays of the machine itself), requests at a fixed rate or for skewed keys,
//! requests that continue while a cluster changes, and a simulation of thousands of members without a network.

#![allow(
    clippy::disallowed_methods,
    reason = "`crate::task` is private to Larder, and this has only two tasks"
)]

mod paced;
mod skewed;
mod steady;
mod template;

use anyhow::{Context, Result, bail};
use bytes::{Buf, BytesMut};
use clap::{Args, Parser};
use larder::resp::{Decoder, Limits};
use paced::Paced;
use skewed::Skewed;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;
use steady::Steady;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Number of requests to send before reading their replies.
const BATCH: u64 = 500;

#[derive(Parser)]
enum Tool {
    /// Sets keys with pipelining. Ends with an error if any reply is one.
    Fill(Fill),
    /// GETs keys one at a time until its input ends, then prints its latencies as JSON.
    Probe(Probe),
    /// Sends requests at a fixed rate, and prints their latencies as JSON.
    Paced(Paced),
    /// Sends requests for keys by a Zipf distribution, and prints their hits and latencies as JSON.
    Skewed(Skewed),
    /// Sends requests until its input ends, in spite of errors, and prints the number of replies over time as JSON.
    Steady(Steady),
    /// Starts a server that replies to requests without storing anything.
    Bare {
        /// The address to listen at.
        addr: String,
    },
}

#[derive(Args)]
struct Fill {
    addr: String,
    /// Number of SETs.
    #[arg(long)]
    count: u64,
    /// Selects random keys out of this number. Otherwise, keys are numbered from 0.
    #[arg(long)]
    random: Option<u64>,
    /// The seed for random keys.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Size of a value in bytes. With `--value-to`, this is the size of the first values, which gradually changes to
    /// that size, half or double.
    #[arg(long, default_value_t = 32)]
    value_bytes: u64,
    #[arg(long)]
    value_to: Option<u64>,
    /// Values of 30 to 600 bytes, most of them small, as in the loads for hit ratios.
    #[arg(long)]
    mixed: bool,
    /// Expiry time in seconds.
    #[arg(long)]
    ttl: Option<u64>,
    /// The keys expire one after another, evenly distributed over this number of milliseconds ...
    #[arg(long, requires = "expire_from")]
    expire_over: Option<u64>,
    /// ... beginning at this time, in milliseconds since 1970.
    #[arg(long)]
    expire_from: Option<u64>,
}

#[derive(Args)]
struct Probe {
    addr: String,
    /// Number of keys, which are read at random.
    #[arg(long, default_value_t = 1000)]
    keys: u64,
}

fn main() -> Result<()> {
    match Tool::parse() {
        Tool::Fill(fill) => fill.run(),
        Tool::Probe(probe) => probe.run(),
        Tool::Paced(paced) => paced.run(),
        Tool::Skewed(skewed) => skewed.run(),
        Tool::Steady(steady) => steady.run(),
        Tool::Bare { addr } => bare(&addr),
    }
}

fn connect(addr: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(addr).with_context(|| format!("cannot connect to {addr}"))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl Fill {
    fn run(&self) -> Result<()> {
        let mut stream = connect(&self.addr)?;
        let mut random = fastrand::Rng::with_seed(self.seed);
        let (mut requests, mut replies) = (String::new(), vec![0; 1 << 16]);
        let most = self.value_bytes.max(self.value_to.unwrap_or(0)).max(400) * 2;
        let value = "v".repeat(most as usize);
        let mut sent = 0;
        while sent < self.count {
            requests.clear();
            let batch = BATCH.min(self.count - sent);
            for number in sent..sent + batch {
                let key = self.random.map_or(number, |keys| random.u64(..keys));
                let bytes = self.bytes(number, &mut random) as usize;
                let options = match (self.ttl, self.expire_over, self.expire_from) {
                    (Some(ttl), ..) => Some(("EX", ttl)),
                    (_, Some(over), Some(from)) => {
                        Some(("PXAT", from + over * number / self.count))
                    }
                    _ => None,
                };
                let words = if options.is_some() { 5 } else { 3 };
                let value = &value[..bytes];
                write!(
                    requests,
                    "*{words}\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n${bytes}\r\n{value}\r\n"
                )?;
                if let Some((option, time)) = options {
                    let time = time.to_string();
                    write!(
                        requests,
                        "${}\r\n{option}\r\n${}\r\n{time}\r\n",
                        option.len(),
                        time.len()
                    )?;
                }
            }
            stream.write_all(requests.as_bytes())?;
            let mut open = batch;
            while open > 0 {
                let read = stream.read(&mut replies)?;
                let part = &replies[..read];
                if read == 0 || part.contains(&b'-') {
                    bail!("unexpected reply: {:?}", String::from_utf8_lossy(part));
                }
                open -= part.iter().filter(|&&byte| byte == b'\n').count() as u64;
            }
            sent += batch;
        }
        Ok(())
    }

    fn bytes(&self, number: u64, random: &mut fastrand::Rng) -> u64 {
        if self.mixed {
            return (30.0 + 570.0 * random.f64().powi(3)) as u64;
        }
        match self.value_to {
            None => self.value_bytes,
            Some(to) => {
                let done = number as f64 / self.count as f64;
                let mean = self.value_bytes as f64 * (1.0 - done) + to as f64 * done;
                (mean * (0.5 + random.f64())) as u64
            }
        }
    }
}

impl Probe {
    fn run(&self) -> Result<()> {
        let mut stream = connect(&self.addr)?;
        let ended = Arc::new(AtomicBool::new(false));
        let end = ended.clone();
        std::thread::spawn(move || {
            let read = std::io::stdin().read_to_end(&mut Vec::new());
            end.store(true, Relaxed);
            read
        });
        let (mut waits, mut request, mut reply) = (Vec::new(), String::new(), vec![0; 1 << 16]);
        while !ended.load(Relaxed) {
            request.clear();
            let key = fastrand::u64(..self.keys);
            write!(request, "*2\r\n$3\r\nGET\r\n$16\r\nkey:{key:012}\r\n")?;
            let start = Instant::now();
            stream.write_all(request.as_bytes())?;
            let mut length = 0;
            // A value is shorter than the buffer, and a reply ends with a line break.
            while !reply[..length].ends_with(b"\r\n") || is_header(&reply[..length]) {
                match stream.read(&mut reply[length..])? {
                    0 => bail!("the server has closed the connection"),
                    read => length += read,
                }
            }
            if reply[0] != b'$' {
                bail!("unexpected reply: {:?}", String::from_utf8_lossy(&reply[..length]));
            }
            waits.push(start.elapsed().as_nanos() as u64);
        }
        waits.sort_unstable();
        let at = |part: f64| percentile_ms(&waits, part);
        println!(
            "{{\"count\": {}, \"p50_ms\": {:.4}, \"p99_ms\": {:.4}, \"p9999_ms\": {:.4}, \"max_ms\": {:.4}}}",
            waits.len(),
            at(0.5),
            at(0.99),
            at(0.9999),
            at(1.0)
        );
        Ok(())
    }
}

/// Returns a percentile in milliseconds, for the fraction `part` of all waits. These are sorted and in nanoseconds.
fn percentile_ms(waits: &[u64], part: f64) -> f64 {
    let place = (waits.len() as f64 * part) as usize;
    waits.get(place.min(waits.len().saturating_sub(1))).map_or(0.0, |&ns| ns as f64 / 1e6)
}

/// Returns whether only the first line of a bulk string has arrived.
fn is_header(reply: &[u8]) -> bool {
    reply.iter().filter(|&&byte| byte == b'\n').count() == 1 && !reply.starts_with(b"$-1")
}

#[tokio::main(flavor = "current_thread")]
async fn bare(addr: &str) -> Result<()> {
    let listener = tokio::net::TcpListener::bind(addr).await?;
    let local = tokio::task::LocalSet::new();
    local
        .run_until(async {
            loop {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                tokio::task::spawn_local(answer(stream));
            }
        })
        .await
}

async fn answer(mut stream: tokio::net::TcpStream) -> Result<()> {
    let (mut input, mut output) = (BytesMut::new(), Vec::new());
    let mut decoder = Decoder::default();
    let limits = Limits { bulk_max: 1 << 30, authenticated: true };
    while {
        input.reserve(1 << 16);
        stream.read_buf(&mut input).await? > 0
    } {
        loop {
            let decoded = decoder.decode(&input, limits);
            let Some(decoded) = decoded.ok().flatten() else { break };
            let args = decoder.args(&input, &decoded);
            let reply: &[u8] = if args.is(0, "GET") {
                b"$32\r\n01234567890123456789012345678901\r\n"
            } else if args.is(0, "PING") {
                b"+PONG\r\n"
            } else {
                b"+OK\r\n"
            };
            output.extend_from_slice(reply);
            decoder.forget();
            input.advance(decoded.length);
        }
        stream.write_all(&output).await?;
        output.clear();
    }
    Ok(())
}
