//! A tree has the auto traits that it would have if it owned its nodes. An `Arc` asks more of the keys in it.

#![allow(unsafe_code, reason = "the bounds under which a `Tree` is `Send` and `Sync` are public")]

use super::node::Children;
use std::panic::UnwindSafe;

// SAFETY: besides keys, nodes have only bytes, numbers and atomic reference counts, and a shared node is never written.
// A `Copy` key has no destructor and no cell, so reading it from another thread is the same as sending a copy there.
unsafe impl<K: Copy + Send> Send for Children<K> {}

// SAFETY: as above. A clone gives another thread only copies of keys, which it could make from references as well.
unsafe impl<K: Copy + Sync> Sync for Children<K> {}

impl<K: UnwindSafe> UnwindSafe for Children<K> {}

impl<K> Unpin for Children<K> {}
