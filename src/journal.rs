//! The journal: the keys of a store and their changes as one ordered stream of records, for moves of slots,
//! snapshots and standbys.
//!
//! A [`Reader`] walks through the store. Once it has passed a key, it also gets the changes of this key: a command if a
//! value was changed in place, otherwise the new value or the removal. A [`Receiver`] applies the records to another
//! store. So a large collection travels once, however often it changes. Nobody waits for it either: the reader takes a
//! clone, which shares the pages of the original, and encodes that in parts.

mod buffer;
pub(crate) mod frame;
mod names;
mod queue;
mod reader;
mod receiver;
mod record;
mod rounds;

pub(crate) use names::Names;
pub(crate) use queue::{BYTES_MAX, pause_for};
pub(crate) use reader::{Backlog, Overflow, Reader, STALE_MS};
pub(crate) use receiver::{Applied, Receiver, shifted};
pub(crate) use record::{Damaged, Edit, Key, Metadata, Record, Records};
pub(crate) use rounds::{ROUNDS_IN_FLIGHT_MAX, Rounds};

/// The version of the records. It rises if they change, and if a command in them is new or gets another effect, unless that
/// waits for a feature level.
pub(crate) const VERSION: u16 = 1;
