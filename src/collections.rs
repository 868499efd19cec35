//! Lists, sets, hashes, sorted sets and streams as data: no keys, no protocol, no I/O, no clock.
//!
//! A small collection is packed into one byte string, which the store keeps in the cell of its key. A large one is an
//! object on the heap, made of packed pages: in order in a [`tree`], or in the [`buckets`] of a hash table. Each type
//! has an owned form for writes and a borrowed one for reads, as `String` and `str`: [`List`] and [`ListRef`], for
//! instance. [`Object`] is any of the owned, [`Collection`] any of the borrowed ones, and [`Data`] is what the store
//! asks of a type. A [`Stream`] is never packed.
//!
//! Cloning a large collection is nearly free: the clones share their pages until they write to them.
//!
//! Two more kinds of data are stored in other types: a [`hyperloglog`] in a string, and geographic positions in a
//! sorted set, as a [`geohash`].

pub(crate) mod allocator;
pub(crate) mod buckets;
mod data;
pub(crate) mod double;
mod filling;
pub(crate) mod geohash;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod list;
pub(crate) mod pack;
pub(crate) mod prefetch;
mod relocate;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod set;
mod shared;
pub(crate) mod stream;
pub(crate) mod tree;
pub(crate) mod zset;

pub(crate) use data::{Collection, Data, Due, Object};
pub(crate) use filling::Filling;
pub(crate) use hash::{Hash, HashRef};
pub(crate) use list::{End, List, ListRef};
pub(crate) use relocate::{Cursor, Relocate};
pub(crate) use set::{Set, SetRef};
pub(crate) use stream::Stream;
pub(crate) use zset::{Zset, ZsetRef};

/// The type of a value. The number is kept with packed values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A byte string.
    String = 0,
    /// A list.
    List = 1,
    /// A set.
    Set = 2,
    /// A hash.
    Hash = 3,
    /// A sorted set.
    Zset = 4,
    /// A stream.
    Stream = 5,
}

impl Kind {
    /// Returns the type with this number.
    pub(crate) fn of_number(number: u8) -> Self {
        match number {
            1 => Kind::List,
            2 => Kind::Set,
            3 => Kind::Hash,
            4 => Kind::Zset,
            5 => Kind::Stream,
            _ => Kind::String,
        }
    }

    /// Returns the name that the TYPE command replies.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::Hash => "hash",
            Kind::Zset => "zset",
            Kind::Stream => "stream",
        }
    }
}
