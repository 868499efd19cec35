//! Reads and writes keys by a Zipf distribution, as fast as the server answers, and checks each reply.

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use larder::resp::Framer;
use std::cell::RefCell;
use std::io::Write;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};

const EXPONENT: f64 = 0.99;

#[derive(Args)]
pub(crate) struct Skewed {
    addr: String,
    /// Number of keys, named as by redis-benchmark. Key 0 is the most popular one.
    #[arg(long)]
    keys: u32,
    /// Number of requests. Without it, each key is set once, the most popular one last.
    #[arg(long)]
    requests: Option<usize>,
    /// The share of SETs among them.
    #[arg(long, default_value_t = 0.05)]
    writes: f64,
    /// Also sets each key that a GET has missed.
    #[arg(long)]
    aside: bool,
    /// Requests that a connection sends together.
    #[arg(long, default_value_t = 1)]
    pipeline: usize,
    #[arg(long, default_value_t = 50)]
    connections: usize,
    /// A file with the values, each behind its length in four bytes, little-endian. They are repeated for further keys.
    #[arg(long)]
    values: Option<PathBuf>,
    /// Without it, values are so many times `x`.
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
}

/// A key, and whether it is written.
type Request = (u32, bool);

#[derive(Default)]
struct Run {
    /// The next request is the last one.
    left: Vec<Request>,
    reads: u64,
    misses: u64,
    /// The time of each pipeline, in nanoseconds.
    waits: Vec<u64>,
}

impl Skewed {
    /// Sends the requests, and prints the figures as JSON.
    pub(crate) fn run(self) -> Result<()> {
        let values = Rc::new(self.values()?);
        let run = Rc::new(RefCell::new(Run { left: self.requests(), ..Run::default() }));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let seconds = LocalSet::new().block_on(&runtime, async {
            let mut clients = Vec::new();
            for _ in 0..self.connections {
                let stream = TcpStream::connect(&self.addr).await?;
                stream.set_nodelay(true)?;
                clients.push(send(
                    stream,
                    (self.pipeline, self.aside),
                    values.clone(),
                    run.clone(),
                ));
            }
            let (began, mut tasks) = (Instant::now(), JoinSet::new());
            clients.into_iter().for_each(|client| drop(tasks.spawn_local(client)));
            while let Some(ended) = tasks.join_next().await {
                ended??;
            }
            anyhow::Ok(began.elapsed().as_secs_f64())
        })?;
        let Run { reads, misses, mut waits, .. } = run.take();
        waits.sort_unstable();
        let [p50, p99] = [0.5, 0.99].map(|part| super::percentile_ms(&waits, part));
        println!(
            "{{\"seconds\": {seconds}, \"reads\": {reads}, \"misses\": {misses}, \"p50_ms\": {p50}, \"p99_ms\": {p99}}}"
        );
        Ok(())
    }

    /// Returns the values as bulk strings.
    fn values(&self) -> Result<Vec<Vec<u8>>> {
        let bulk = |it: &[u8]| [format!("${}\r\n", it.len()).as_bytes(), it, b"\r\n"].concat();
        let Some(path) = &self.values else { return Ok(vec![bulk(&vec![b'x'; self.value_bytes])]) };
        let file =
            std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let (mut values, mut rest) = (Vec::new(), &file[..]);
        while let Some((len, more)) = rest.split_first_chunk() {
            let split = more.split_at_checked(u32::from_le_bytes(*len) as usize);
            let (value, more) = split.context("the last value is cut off")?;
            values.push(bulk(value));
            rest = more;
        }
        ensure!(!values.is_empty(), "{} has no values", path.display());
        Ok(values)
    }

    fn requests(&self) -> Vec<Request> {
        let Some(count) = self.requests else {
            return (0..self.keys).map(|key| (key, true)).collect();
        };
        let mut total = 0.0;
        let add = |rank| {
            total += f64::from(rank).powf(-EXPONENT);
            total
        };
        let sums: Vec<f64> = (1..=self.keys).map(add).collect();
        let draw = |_| {
            let drawn = fastrand::f64() * total;
            (sums.partition_point(|&sum| sum < drawn) as u32, fastrand::f64() < self.writes)
        };
        (0..count).map(draw).collect()
    }
}

/// Sends one pipeline after another, until no request is left.
async fn send(
    mut stream: TcpStream,
    (pipeline, is_aside): (usize, bool),
    values: Rc<Vec<Vec<u8>>>,
    run: Rc<RefCell<Run>>,
) -> Result<()> {
    let (mut out, mut input, mut framer) = (Vec::new(), Vec::new(), Framer::default());
    let value = |key: u32| &values[key as usize % values.len()][..];
    let mut missed = Vec::new();
    loop {
        let mut batch: Vec<Request> = std::mem::take(&mut missed);
        while batch.len() < pipeline
            && let Some(request) = run.borrow_mut().left.pop()
        {
            batch.push(request);
        }
        if batch.is_empty() {
            return Ok(());
        }
        out.clear();
        for &(key, is_write) in &batch {
            let command = if is_write { "*3\r\n$3\r\nSET" } else { "*2\r\n$3\r\nGET" };
            write!(out, "{command}\r\n$16\r\nkey:{key:012}\r\n")?;
            out.extend_from_slice(if is_write { value(key) } else { &[] });
        }
        let (began, mut at) = (Instant::now(), 0);
        stream.write_all(&out).await?;
        input.clear();
        for (key, is_write) in batch {
            let len = loop {
                match framer.frame(&input[at..]) {
                    Ok(Some(len)) => break len,
                    Ok(None) => input.reserve(1 << 16),
                    Err(_) => bail!("the server does not speak RESP"),
                }
                ensure!(
                    stream.read_buf(&mut input).await? > 0,
                    "the server has closed the connection"
                );
            };
            let (reply, run) = (&input[at..at + len], &mut *run.borrow_mut());
            let is_miss = reply == b"$-1\r\n";
            let is_right = is_miss || reply == if is_write { b"+OK\r\n" } else { value(key) };
            ensure!(
                is_right,
                "wrong reply for key {key}: {}",
                reply[..len.min(200)].escape_ascii()
            );
            run.reads += u64::from(!is_write);
            run.misses += u64::from(is_miss);
            missed.extend((is_miss && is_aside).then_some((key, true)));
            at += len;
        }
        run.borrow_mut().waits.push(began.elapsed().as_nanos() as u64);
    }
}
