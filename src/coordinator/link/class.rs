//! Chooses the class of links for a request: fast, slow or large.

use crate::command::{Found, flag};
pub(crate) use crate::spec::Class;

/// Requests and replies of at least this many bytes use links of their own if possible: on the others, they would delay
/// those of other clients.
pub(crate) const LARGE_BYTES_MIN: usize = 1 << 20;

impl Class {
    /// Returns its rank. Links can also carry the requests of all classes with a lower one.
    #[inline]
    pub(crate) fn rank(self) -> u8 {
        match self {
            Class::Reads => 0,
            Class::Fast => 1,
            Class::Large => 2,
            Class::Slow => 3,
        }
    }

    /// Returns the class of a command.
    #[inline]
    pub(crate) fn of(found: Found) -> Self {
        if found.row.has(flag::SLOW) { Class::Slow } else { Class::Fast }
    }

    /// Returns the class of a request of `bytes` bytes, which consists of these commands. A slow command stays slow
    /// whatever its size: scripts rely on what their link has sent before.
    #[inline]
    pub(crate) fn of_all(bytes: usize, mut commands: impl Iterator<Item = Found>) -> Self {
        match commands.any(|found| Class::of(found) == Class::Slow) {
            true => Class::Slow,
            false if bytes >= LARGE_BYTES_MIN => Class::Large,
            false => Class::Fast,
        }
    }
}
