//! The memory that transactions across nodes hold at a server until they end. `maxmemory-clients` limits its sum.

use crate::config::Config;
use crate::resp::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A transaction that holds no more is not counted, so small ones neither contend for the sum nor fail by large ones.
const FREE_BYTES: u64 = 64 << 10;
/// The limit is never lower.
const LIMIT_MIN: u64 = 1 << 20;

/// What all transactions at a server hold.
#[derive(Default)]
pub(crate) struct Held(Arc<AtomicU64>);

/// The share of one transaction. Dropping it gives that back.
#[derive(Default)]
pub(crate) struct Allowance {
    sum: Option<Arc<AtomicU64>>,
    counted: u64,
}

impl Allowance {
    /// Sets how much the transaction holds, and how much more one command needs for a moment. Fails if it has grown
    /// beyond the limit. `passing` bytes have a limit of their own, so they count only against other transactions.
    pub(crate) fn set(
        &mut self,
        (held, config): (&Held, &Config),
        bytes: usize,
        passing: u64,
    ) -> Result<(), Error> {
        let wanted = Some(bytes as u64 + passing).filter(|&all| all > FREE_BYTES).unwrap_or(0);
        if wanted == self.counted {
            return Ok(());
        }
        let sum = self.sum.get_or_insert_with(|| held.0.clone());
        let before = std::mem::replace(&mut self.counted, wanted);
        let others = sum.fetch_add(wanted.wrapping_sub(before), Relaxed) - before;
        let limit = match config.clients_limit() {
            0 => u64::MAX,
            limit => limit.max(LIMIT_MIN),
        };
        if wanted < before || others + bytes as u64 <= limit {
            return Ok(());
        }
        Err(Error::from(format!(
            "ERR transactions across nodes may together hold {limit} bytes of commands, values and replies at each \
             server (maxmemory-clients): split this one, or colocate its keys; nothing was executed"
        )))
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        if let Some(sum) = &self.sum {
            sum.fetch_sub(self.counted, Relaxed);
        }
    }
}
