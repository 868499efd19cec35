//! Compares the clock of this node with that of a node which gets its keys.

use crate::net::Stream;
use crate::resp::Socket;
use crate::stats::clock::{SHIFT_MIN_MS, notice_steps, unix_us};
use anyhow::{Context, Result};
use std::borrow::BorrowMut;

/// How often the other node is asked for its time.
const TIME_SAMPLES: usize = 5;

/// Returns what must be added to deadlines to get the Unix time of the other machine, in milliseconds. Unless the clocks
/// certainly differ, they count as equal, so that EXPIRETIME gives the same reply at both nodes.
pub(crate) async fn measure_shift(socket: &mut Socket<impl BorrowMut<Stream>>) -> Result<i64> {
    let now = || (unix_us() / 1000) as i64;
    // The offset is within these bounds, however long a reply was delayed.
    let (mut least, mut most) = (i64::MIN, i64::MAX);
    for _ in 0..TIME_SAMPLES {
        let before = now();
        socket.send(b"*1\r\n$4\r\nTIME\r\n").await.context("cannot send")?;
        let replies = socket.replies(1).await?;
        let reply = String::from_utf8_lossy(&replies[0]);
        let theirs = time_ms(&reply).with_context(|| format!("it replied {}", reply.trim_end()))?;
        (least, most) = (least.max(theirs - now()), most.min(theirs - before));
    }
    let differ = least >= SHIFT_MIN_MS || most <= -SHIFT_MIN_MS;
    Ok(notice_steps() + if differ { least.midpoint(most) } else { 0 })
}

/// Parses the reply to TIME.
fn time_ms(reply: &str) -> Option<i64> {
    let number = |line: usize| reply.lines().nth(line)?.parse::<u32>().ok().map(i64::from);
    Some(number(2)? * 1000 + number(4)? / 1000)
}
