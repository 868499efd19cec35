//! Collections of any type, as the store uses them. Nothing else in the store depends on the type.

use super::pack::allocated;
use super::{Hash, HashRef, Kind, List, ListRef, Set, SetRef, Stream, Zset, ZsetRef};
use crate::collections::relocate::{Cursor, Relocate};

/// Upkeep that a collection needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Due {
    /// When, in milliseconds since 1970.
    pub(crate) at: u64,
    /// Bytes of removed elements that it frees, at least.
    pub(crate) garbage: usize,
    /// Whether it is the expiry of an element.
    pub(crate) is_expiry: bool,
}

/// A reference to a collection.
#[derive(Clone, Copy)]
pub(crate) enum Collection<'a> {
    /// A list.
    List(ListRef<'a>),
    /// A set.
    Set(SetRef<'a>),
    /// A hash.
    Hash(HashRef<'a>),
    /// A sorted set.
    Zset(ZsetRef<'a>),
    /// A stream.
    Stream(&'a Stream),
}

impl<'a> Collection<'a> {
    /// Prefetches what lookups of these members or fields will read, if it is large.
    pub(crate) fn prefetch<'e>(self, elements: impl Iterator<Item = &'e [u8]>) {
        match self {
            Collection::Set(SetRef::Big(set)) => set.prefetch(elements),
            Collection::Hash(HashRef::Big(hash)) => hash.prefetch(elements),
            Collection::Zset(ZsetRef::Big { set, .. }) => set.prefetch(elements),
            _ => {}
        }
    }

    /// Returns a packed collection of this type.
    pub(crate) fn of_packed(kind: Kind, flags: u8, bytes: &'a [u8]) -> Self {
        match kind {
            Kind::Set => Collection::Set(SetRef::Packed { bytes, flags }),
            Kind::Hash => Collection::Hash(HashRef::Packed { bytes, flags }),
            Kind::Zset => Collection::Zset(ZsetRef::Packed { bytes, flags }),
            // Strings and streams are never packed in this way.
            Kind::List | Kind::String | Kind::Stream => Collection::List(ListRef::Packed(bytes)),
        }
    }

    /// Returns its type.
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Collection::List(_) => Kind::List,
            Collection::Set(_) => Kind::Set,
            Collection::Hash(_) => Kind::Hash,
            Collection::Zset(_) => Kind::Zset,
            Collection::Stream(_) => Kind::Stream,
        }
    }

    /// Returns the number of its elements.
    pub(crate) fn len(&self) -> usize {
        match self {
            Collection::List(list) => list.len(),
            Collection::Set(set) => set.len(),
            Collection::Hash(hash) => hash.len(),
            Collection::Zset(zset) => zset.len(),
            Collection::Stream(stream) => stream.log.len(),
        }
    }

    /// Returns whether it has no elements.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Collection::List(list) => list.is_empty(),
            Collection::Set(set) => set.is_empty(),
            Collection::Hash(hash) => hash.is_empty(),
            Collection::Zset(zset) => zset.is_empty(),
            Collection::Stream(stream) => stream.log.is_empty(),
        }
    }

    /// Returns how Redis would store it, as shown by OBJECT ENCODING.
    pub(crate) fn encoding(&self) -> &'static str {
        match self {
            Collection::List(_) => "quicklist",
            Collection::Set(set) if set.is_intset() => "intset",
            Collection::Hash(hash) if hash.is_listpack() => "listpack",
            Collection::Set(_) | Collection::Hash(_) => "hashtable",
            Collection::Zset(zset) => zset.encoding(),
            Collection::Stream(_) => "stream",
        }
    }

    /// Returns its type, flags and bytes if it is packed.
    pub(crate) fn packed(&self) -> Option<(Kind, u8, &'a [u8])> {
        match *self {
            Collection::List(ListRef::Packed(bytes)) => Some((Kind::List, 0, bytes)),
            Collection::Set(SetRef::Packed { bytes, flags }) => Some((Kind::Set, flags, bytes)),
            Collection::Hash(HashRef::Packed { bytes, flags }) => Some((Kind::Hash, flags, bytes)),
            Collection::Zset(ZsetRef::Packed { bytes, flags }) => Some((Kind::Zset, flags, bytes)),
            _ => None,
        }
    }

    /// Returns the upkeep that it needs next: when the first of its elements expires, or at once if removed ones are to
    /// be freed.
    #[inline(always)]
    pub(crate) fn next_upkeep(&self) -> Option<Due> {
        let at_once = |garbage| Due { at: 0, garbage, is_expiry: false };
        match self {
            Collection::Hash(hash) => {
                hash.next_expiry().map(|at| Due { at, garbage: 0, is_expiry: true })
            }
            Collection::Zset(zset) => zset.needs_cleanup().then(|| at_once(zset.garbage_bytes())),
            Collection::Stream(stream) => {
                stream.needs_cleanup().then(|| at_once(stream.garbage_bytes()))
            }
            _ => None,
        }
    }

    /// Returns a copy of it. That of a large one shares its pages, which are copied on write.
    pub(crate) fn to_object(self) -> Object {
        match self {
            Collection::List(ListRef::Big(list)) => Object::List(List::Big(list.clone().into())),
            Collection::Set(SetRef::Big(set)) => Object::Set(Set::Big(set.clone().into())),
            Collection::Hash(HashRef::Big(hash)) => Object::Hash(Hash::Big(hash.clone().into())),
            Collection::Zset(ZsetRef::Big { set, flags }) => {
                Object::Zset(Zset::Big { set: set.clone().into(), flags })
            }
            Collection::Stream(stream) => Object::Stream(stream.clone().into()),
            _ => {
                let (kind, flags, bytes) = self.packed().unwrap_or((self.kind(), 0, &[]));
                Object::of_packed(kind, flags, bytes.to_vec())
            }
        }
    }
}

/// An owned collection.
#[derive(Clone)]
pub(crate) enum Object {
    /// A list.
    List(List),
    /// A set.
    Set(Set),
    /// A hash.
    Hash(Hash),
    /// A sorted set.
    Zset(Zset),
    /// A stream.
    Stream(Box<Stream>),
}

impl Object {
    /// Returns the packed collection of this type.
    pub(crate) fn of_packed(kind: Kind, flags: u8, bytes: Vec<u8>) -> Self {
        match kind {
            Kind::Set => Object::Set(Set::Packed { bytes, flags }),
            Kind::Hash => Object::Hash(Hash::Packed { bytes, flags }),
            Kind::Zset => Object::Zset(Zset::Packed { bytes, flags }),
            Kind::List | Kind::String | Kind::Stream => Object::List(List::Packed(bytes)),
        }
    }

    /// Returns a reference to the collection.
    pub(crate) fn as_ref(&self) -> Collection<'_> {
        match self {
            Object::List(list) => Collection::List(list.as_ref()),
            Object::Set(set) => Collection::Set(set.as_ref()),
            Object::Hash(hash) => Collection::Hash(hash.as_ref()),
            Object::Zset(zset) => Collection::Zset(zset.as_ref()),
            Object::Stream(stream) => Collection::Stream(stream),
        }
    }

    /// Returns whether its key must be removed because it is empty. An empty stream stays: it has groups and a last id.
    pub(crate) fn is_vacant(&self) -> bool {
        !matches!(self, Object::Stream(_)) && self.as_ref().is_empty()
    }

    /// Returns the memory of a packed collection, for reuse.
    pub(crate) fn into_buffer(self) -> Vec<u8> {
        match self {
            Object::List(List::Packed(bytes)) => bytes,
            Object::Set(Set::Packed { bytes, .. }) => bytes,
            Object::Hash(Hash::Packed { bytes, .. }) => bytes,
            Object::Zset(Zset::Packed { bytes, .. }) => bytes,
            _ => Vec::new(),
        }
    }

    /// Returns the number of bytes allocated on the heap, itself not included.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Object::List(List::Big(list)) => list.heap_bytes(),
            Object::Set(Set::Big(set)) => set.heap_bytes(),
            Object::Hash(Hash::Big(hash)) => hash.heap_bytes(),
            Object::Zset(Zset::Big { set, .. }) => set.heap_bytes(),
            Object::Stream(stream) => stream.heap_bytes(),
            Object::List(List::Packed(bytes))
            | Object::Set(Set::Packed { bytes, .. })
            | Object::Hash(Hash::Packed { bytes, .. })
            | Object::Zset(Zset::Packed { bytes, .. }) => allocated(bytes.capacity()),
        }
    }

    /// Frees a part of it, in 0.1 ms or so. Returns whether there is more; it is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        match self {
            Object::List(List::Big(list)) => list.free_slice(),
            Object::Set(Set::Big(set)) => set.free_slice(),
            Object::Hash(Hash::Big(hash)) => hash.free_slice(),
            Object::Zset(Zset::Big { set, .. }) => set.free_slice(),
            Object::Stream(stream) => stream.free_slice(),
            _ => false,
        }
    }
}

/// A type of collection.
pub(crate) trait Data: Sized {
    /// A reference to the collection.
    type Ref<'a>;

    /// Returns an empty collection that reuses this buffer.
    fn empty(buffer: Vec<u8>) -> Self;

    /// Returns the collection if it has this type.
    fn of_ref(collection: Collection<'_>) -> Option<Self::Ref<'_>>;

    /// Returns the object if it has this type.
    fn of_object(object: &mut Object) -> Option<&mut Self>;

    /// Converts it to an object.
    fn into_object(self) -> Object;
}

impl Data for List {
    type Ref<'a> = ListRef<'a>;

    fn empty(buffer: Vec<u8>) -> Self {
        List::Packed(buffer)
    }

    fn of_ref(collection: Collection<'_>) -> Option<ListRef<'_>> {
        if let Collection::List(list) = collection { Some(list) } else { None }
    }

    fn of_object(object: &mut Object) -> Option<&mut Self> {
        if let Object::List(list) = object { Some(list) } else { None }
    }

    fn into_object(self) -> Object {
        Object::List(self)
    }
}

impl Data for Set {
    type Ref<'a> = SetRef<'a>;

    fn empty(buffer: Vec<u8>) -> Self {
        Set::Packed { bytes: buffer, flags: 0 }
    }

    fn of_ref(collection: Collection<'_>) -> Option<SetRef<'_>> {
        if let Collection::Set(set) = collection { Some(set) } else { None }
    }

    fn of_object(object: &mut Object) -> Option<&mut Self> {
        if let Object::Set(set) = object { Some(set) } else { None }
    }

    fn into_object(self) -> Object {
        Object::Set(self)
    }
}

impl Data for Hash {
    type Ref<'a> = HashRef<'a>;

    fn empty(buffer: Vec<u8>) -> Self {
        Hash::Packed { bytes: buffer, flags: 0 }
    }

    fn of_ref(collection: Collection<'_>) -> Option<HashRef<'_>> {
        if let Collection::Hash(hash) = collection { Some(hash) } else { None }
    }

    fn of_object(object: &mut Object) -> Option<&mut Self> {
        if let Object::Hash(hash) = object { Some(hash) } else { None }
    }

    fn into_object(self) -> Object {
        Object::Hash(self)
    }
}

impl Data for Zset {
    type Ref<'a> = ZsetRef<'a>;

    fn empty(buffer: Vec<u8>) -> Self {
        Zset::Packed { bytes: buffer, flags: 0 }
    }

    fn of_ref(collection: Collection<'_>) -> Option<ZsetRef<'_>> {
        if let Collection::Zset(zset) = collection { Some(zset) } else { None }
    }

    fn of_object(object: &mut Object) -> Option<&mut Self> {
        if let Object::Zset(zset) = object { Some(zset) } else { None }
    }

    fn into_object(self) -> Object {
        Object::Zset(self)
    }
}

impl Data for Stream {
    type Ref<'a> = &'a Stream;

    fn empty(_: Vec<u8>) -> Self {
        Stream::new()
    }

    fn of_ref(collection: Collection<'_>) -> Option<&Stream> {
        if let Collection::Stream(stream) = collection { Some(stream) } else { None }
    }

    fn of_object(object: &mut Object) -> Option<&mut Self> {
        if let Object::Stream(stream) = object { Some(stream) } else { None }
    }

    fn into_object(self) -> Object {
        Object::Stream(self.into())
    }
}

impl Relocate for Object {
    fn relocate(&mut self, cursor: &mut Cursor) {
        match self {
            Object::List(List::Big(list)) => list.relocate(cursor),
            Object::Set(Set::Big(set)) => set.relocate(cursor),
            Object::Hash(Hash::Big(hash)) => hash.relocate(cursor),
            Object::Zset(Zset::Big { set, .. }) => set.relocate(cursor),
            Object::Stream(stream) => stream.relocate(cursor),
            _ => {}
        }
    }
}
