//! The content of entries that will be written.

use super::value::{Form, Str, ValueRef, ValueType};
use crate::collections::{Collection, Kind};
use crate::extensions::{ExtensionRef, TYPES};

/// An entry that will be written.
#[derive(Clone, Copy)]
pub(super) struct Content<'a> {
    /// The tag of its database.
    pub(super) tag: u8,
    pub(super) key: &'a [u8],
    pub(super) value: Input<'a>,
    /// 0 if it does not expire.
    pub(super) expires_at: u64,
}

/// The value of an entry that will be written.
#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    /// A string.
    Str {
        value: Str<'a>,
        /// Bytes allocated beyond its length.
        slack: usize,
        form: Form,
    },
    /// Bytes behind a type byte. They fit into a cell, unless they are compressed or those of an extension.
    Packed { what: TypeByte, bytes: &'a [u8] },
    /// A value already stored outside the cells, under this number.
    Placed(u32),
}

impl<'a> Input<'a> {
    /// Returns the input for a string of the natural form.
    pub(super) fn of(value: Str<'a>) -> Self {
        Input::Str { value, slack: 0, form: Form::Natural }
    }

    /// Returns the input for a string or packed collection that is not compressed.
    pub(super) fn of_bytes(what: TypeByte, bytes: &'a [u8]) -> Self {
        match what.kind() {
            ValueType::Core(Kind::String) => {
                Input::Str { value: Str::Slice(bytes), slack: 0, form: what.form() }
            }
            _ => Input::Packed { what, bytes },
        }
    }

    /// Returns the byte in front of the value, if it has one, and the length of the value.
    pub(super) fn parts(&self) -> (Option<TypeByte>, usize) {
        match self {
            Input::Str { value, form: Form::Natural, .. } => (None, value.len()),
            Input::Str { value, form, .. } => (Some(TypeByte::of_string(*form)), value.len()),
            Input::Packed { what, bytes } => (Some(*what), bytes.len()),
            Input::Placed(_) => (None, usize::MAX / 2),
        }
    }
}

/// The byte in front of a value in a cell, unless it is a string of the natural form: whether it is compressed, its
/// type, and four bits of flags whose meaning depends on the type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TypeByte(pub(super) u8);

impl TypeByte {
    const COMPRESSED: u8 = 0x80;
    /// The type of all extensions. Their flags are the number of their registration.
    const EXTENSION: u8 = 6;

    pub(super) fn is_compressed(self) -> bool {
        self.0 & Self::COMPRESSED != 0
    }

    /// Returns the type byte of the same value, compressed or not.
    pub(super) fn compressed(self, is_compressed: bool) -> Self {
        TypeByte(self.0 & !Self::COMPRESSED | if is_compressed { Self::COMPRESSED } else { 0 })
    }

    /// Returns the value with these bytes.
    #[inline]
    pub(super) fn value(self, bytes: &[u8]) -> ValueRef<'_> {
        match self.kind() {
            ValueType::Core(Kind::String) => {
                assert!(!self.is_compressed(), "a compressed value is decompressed first");
                ValueRef::Str(Str::Slice(bytes))
            }
            ValueType::Core(kind) => {
                ValueRef::Collection(Collection::of_packed(kind, self.flags(), bytes))
            }
            ValueType::Extension(number) => {
                ValueRef::Extension(ExtensionRef::Packed { of: TYPES[usize::from(number)], bytes })
            }
        }
    }

    /// Returns the type byte of a string.
    pub(super) fn of_string(form: Form) -> Self {
        TypeByte(form as u8)
    }

    /// Returns the type byte of a collection.
    pub(super) fn of_collection(kind: Kind, flags: u8) -> Self {
        TypeByte((kind as u8) << 4 | flags & 0xf)
    }

    pub(super) fn of_extension(extension: ExtensionRef<'_>) -> Self {
        TypeByte(Self::EXTENSION << 4 | extension.extension_type().number)
    }

    /// Returns the type of the value.
    #[inline]
    pub(super) fn kind(self) -> ValueType {
        match self.0 >> 4 {
            Self::EXTENSION => ValueType::Extension(self.flags()),
            number => ValueType::Core(Kind::of_number(number)),
        }
    }

    /// Returns the flags of the type.
    pub(super) fn flags(self) -> u8 {
        self.0 & 0xf
    }

    /// Returns whether the value, compressed or not, is a string and no counter.
    #[inline]
    pub(super) fn is_plain_string(self) -> bool {
        self.compressed(false).0 >> 4 == 0 && !self.form().is_counter()
    }

    /// Returns the form of a string.
    pub(super) fn form(self) -> Form {
        match self.compressed(false).0 {
            1 => Form::Raw,
            2 => Form::Embedded,
            3 => Form::Single,
            4 => Form::Counted,
            5 => Form::Separate,
            _ => Form::Natural,
        }
    }
}
