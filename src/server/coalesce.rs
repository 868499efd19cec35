//! Replies to requests that arrived together are sent together, in one write: early ones wait for the rest of their
//! batch, but only for a few milliseconds, since a node may be slow or not answer at all. Replies that arrive out of
//! order are kept in buffers that a worker's connections share.

use super::timers::sleep;
use crate::resp::Output;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of spare buffers for early replies, and maximum capacity of each.
const SPARE_MAX: usize = 1024;
const SPARE_BYTES_MAX: usize = 4096;
/// Replies wait for others for one to two rounds, which the runtime rounds up.
const ROUND: Duration = Duration::from_millis(1);

/// The clients of a worker that wait for the rest of a batch, and buffers for early replies.
#[derive(Default)]
pub(super) struct Coalescer {
    /// Clients that wait since the current round, and since the previous one.
    lists: RefCell<[Vec<Waiting>; 2]>,
    some: Notify,
    /// Empty buffers for early replies.
    spare: RefCell<Vec<Output>>,
}

/// A client, and the batch that it waits for as long as `current` names it.
struct Waiting {
    waker: Waker,
    batch: u64,
    current: Rc<Cell<u64>>,
}

impl Coalescer {
    /// Adds a client that waits for the batch named by `current`.
    pub(super) fn add(&self, waker: &Waker, current: &Rc<Cell<u64>>) {
        let waiting =
            Waiting { waker: waker.clone(), batch: current.get(), current: current.clone() };
        let [newer, older] = &mut *self.lists.borrow_mut();
        if newer.is_empty() && older.is_empty() {
            self.some.notify_one();
        }
        newer.push(waiting);
    }

    /// Returns a buffer for an early reply.
    pub(super) fn take_spare(&self) -> Output {
        self.spare.borrow_mut().pop().unwrap_or_default()
    }

    /// Returns an empty buffer for reuse.
    pub(super) fn give_spare(&self, output: Output) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_MAX && output.capacity() <= SPARE_BYTES_MAX {
            spare.push(output);
        }
    }

    /// Wakes clients that have waited long enough.
    pub(super) async fn wake_overdue(self: Rc<Self>) {
        loop {
            self.some.notified().await;
            loop {
                sleep(ROUND).await;
                let [newer, older] = &mut *self.lists.borrow_mut();
                for waiting in older.drain(..) {
                    if waiting.current.get() == waiting.batch {
                        waiting.current.set(0);
                        waiting.waker.wake();
                    }
                }
                std::mem::swap(newer, older);
                if older.is_empty() {
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::Wake;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn nobody_waits_for_long() {
        let coalescer = Rc::<Coalescer>::default();
        for (complete, expected) in [(true, 0), (false, 1)] {
            let (wakes, batch) = (Arc::<Wakes>::default(), Rc::new(Cell::new(1)));
            coalescer.add(&wakes.clone().into(), &batch);
            if complete {
                batch.set(0);
            }
            let tend = coalescer.clone().wake_overdue();
            assert!(tokio::time::timeout(50 * ROUND, tend).await.is_err());
            assert_eq!((wakes.0.load(Relaxed), batch.get()), (expected, 0));
        }
    }
}
