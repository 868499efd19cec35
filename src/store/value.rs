//! Values of keys.

use super::error::Error;
use crate::collections::{Collection, Kind};
use crate::extensions::{ExtensionRef, TYPES};
use bytes::Bytes;
use std::ops::Deref;

/// The type of any value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ValueType {
    Core(Kind),
    /// The registered type with this number.
    Extension(u8),
}

impl ValueType {
    /// Returns the name that the TYPE command replies.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ValueType::Core(kind) => kind.name(),
            ValueType::Extension(number) => TYPES[usize::from(number)].name,
        }
    }
}

impl PartialEq<Kind> for ValueType {
    #[inline]
    fn eq(&self, kind: &Kind) -> bool {
        *self == ValueType::Core(*kind)
    }
}

/// The value of a key, of any type.
#[derive(Clone, Copy)]
pub(crate) enum ValueRef<'a> {
    Str(Str<'a>),
    Collection(Collection<'a>),
    Extension(ExtensionRef<'a>),
}

impl<'a> ValueRef<'a> {
    pub(crate) fn kind(&self) -> ValueType {
        match self {
            ValueRef::Str(_) => ValueType::Core(Kind::String),
            ValueRef::Collection(collection) => ValueType::Core(collection.kind()),
            ValueRef::Extension(extension) => {
                ValueType::Extension(extension.extension_type().number)
            }
        }
    }

    #[inline]
    pub(crate) fn string(self) -> Result<Str<'a>, Error> {
        if let ValueRef::Str(string) = self { Ok(string) } else { Err(Error::WrongType) }
    }
}

/// How a string was last written. That decides how Redis would store it, which OBJECT ENCODING shows, and whether it is a
/// counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Form {
    /// It was set. Redis stores it as an integer if it is one, and embeds it in its object if it is short.
    #[default]
    Natural,
    /// It was changed in place, so Redis keeps it separate from its object.
    Raw,
    /// An integer that was computed as a floating-point number, so Redis embeds it.
    Embedded,
    /// A small integer that was copied, so Redis does not share its object.
    Single,
    /// It was incremented, or has arrived as a counter. Redis stores it like one that was set.
    Counted,
    /// It was set, but Redis keeps it separate from its object, as it does with the result of BITOP.
    Separate,
}

impl Form {
    /// Longest string that Redis embeds; longer ones are always separate.
    pub(crate) const EMBEDDED_MAX: usize = 44;

    /// Returns the form of a separate string that is no counter.
    pub(crate) fn raw(len: usize) -> Self {
        if len <= Self::EMBEDDED_MAX { Form::Separate } else { Form::Natural }
    }

    /// Returns whether the string's last write has changed it in place. Its value then depends on all earlier writes, so
    /// it is no copy of something else, as the strings of a cache are.
    #[inline]
    pub(crate) fn is_counter(self) -> bool {
        matches!(self, Form::Raw | Form::Embedded | Form::Counted)
    }

    /// Returns the form of a string from the journal.
    pub(crate) fn of_copy(is_counter: bool) -> Self {
        if is_counter { Form::Counted } else { Form::Natural }
    }
}

/// A byte string on its way into or out of the store.
#[derive(Clone, Copy, Debug)]
pub enum Str<'a> {
    /// To be copied.
    Slice(&'a [u8]),
    /// Large, and reference-counted: a reply may hold it after the key is gone.
    Shared(&'a Bytes),
}

impl<'a> Str<'a> {
    pub(super) fn as_slice(self) -> &'a [u8] {
        match self {
            Str::Slice(bytes) => bytes,
            Str::Shared(bytes) => bytes,
        }
    }

    /// Returns an owned copy; large strings are shared, not copied.
    pub(crate) fn to_bytes(self) -> Bytes {
        match self {
            Str::Slice(bytes) => Bytes::copy_from_slice(bytes),
            Str::Shared(bytes) => bytes.clone(),
        }
    }
}

impl Deref for Str<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Str::Slice(bytes) => bytes,
            Str::Shared(bytes) => bytes,
        }
    }
}

impl<'a> From<&'a [u8]> for Str<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Str::Slice(bytes)
    }
}

impl<'a> From<&'a Bytes> for Str<'a> {
    fn from(bytes: &'a Bytes) -> Self {
        Str::Shared(bytes)
    }
}
