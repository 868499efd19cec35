//! The former path of `inspect::info`.

pub use crate::inspect::info::{SECTIONS, allocator, human, overhead, render, wanted};
pub use crate::resp::REDIS_VERSION;
