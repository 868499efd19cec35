//! What a type of values supplies, so that its values can be stored, copied, saved and freed.

use crate::collections::Relocate;
use std::any::Any;
use std::borrow::Cow;

type Loaded = Result<Box<dyn Extension>, LoadError>;
type Unpack = fn(&[u8]) -> Box<dyn Extension>;

/// The registration of a type.
pub(crate) struct ExtensionType {
    /// Its position in `TYPES`, below 16. Snapshots and logs store the number, so it never changes.
    pub(crate) number: u8,
    /// The nine characters that name the type in TYPE and in RDB files.
    pub(crate) name: &'static str,
    /// The name of Redis's module in MODULE LIST.
    pub(crate) module: &'static str,
    /// The names of that module's file. `loadmodule` accepts them, and loads nothing.
    pub(crate) module_files: &'static [&'static str],
    /// What the names of its commands begin with, before the dot.
    pub(crate) prefix: &'static str,
    /// The ACL category of its commands, which is also their group in the help.
    pub(crate) category: &'static str,
    /// The version of the fields that [`Extension::save`] writes.
    pub(crate) rdb_version: u16,
    /// Reads a value from the untrusted fields of an RDB file, which have the given version.
    pub(crate) load: fn(u16, &[Field<'_>]) -> Loaded,
    /// Begins to read what [`Extension::write_portion`] has written.
    pub(crate) assemble: fn() -> Box<dyn Assembler>,
    /// Undoes [`Extension::pack`], if the type implements that.
    pub(crate) unpack: Option<Unpack>,
}

impl PartialEq for ExtensionType {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

/// A value of a registered type.
pub(crate) trait Extension: Any + Relocate + Send + Sync {
    fn extension_type(&self) -> &'static ExtensionType;

    /// Returns the memory that the value has allocated. Every write asks, so this must not visit the whole value.
    fn heap_bytes(&self) -> usize;

    /// Returns the number of elements, for the list of big keys.
    fn elements(&self) -> usize;

    /// Returns a copy. Snapshots and transactions copy under a lock, so a large value must share its memory.
    fn copy(&self) -> Box<dyn Extension>;

    /// Returns the length of the value as one string, if it has such a form. The store keeps a short string in the cell
    /// of its key, and compresses a cold one.
    fn packed_len(&self) -> Option<usize> {
        None
    }

    /// Returns that string. It is asked for only if it has a length.
    fn pack(&self) -> Cow<'_, [u8]> {
        Cow::default()
    }

    /// Appends about `bytes` bytes of the value for the journal, and advances `cursor`, which starts at 0. Returns
    /// whether more follows. Equal values must give equal bytes.
    fn write_portion(&self, out: &mut Vec<u8>, cursor: &mut u64, bytes: usize) -> bool;

    /// Writes the fields that Redis's module would write into an RDB file.
    fn save(&self, out: &mut dyn FieldWriter);

    /// Frees a part of the value, in 0.1 ms or so. Returns whether there is more. The value is unusable afterwards.
    fn free_slice(&mut self) -> bool;
}

impl Clone for Box<dyn Extension> {
    fn clone(&self) -> Self {
        self.copy()
    }
}

/// Builds a value from its portions, which are untrusted.
pub(crate) trait Assembler: Send {
    fn add(&mut self, portion: &[u8]) -> Result<(), LoadError>;

    /// Returns the memory that the value takes so far.
    fn bytes(&self) -> usize;

    fn finish(self: Box<Self>) -> Loaded;
}

/// Why stored bytes yield no value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoadError {
    Invalid,
    /// The value is what this text names, and Larder cannot hold that.
    Unsupported(&'static str),
}

/// A field of a module's value in an RDB file.
pub(crate) enum Field<'a> {
    Unsigned(u64),
    Double(f64),
    String(Cow<'a, [u8]>),
}

/// Takes the fields of a value.
pub(crate) trait FieldWriter {
    fn unsigned(&mut self, number: u64);

    fn double(&mut self, number: f64);

    /// Begins a string, whose `len` bytes follow through [`FieldWriter::append`].
    fn begin_string(&mut self, len: usize);

    fn append(&mut self, bytes: &[u8]);
}

/// A value as the store has it.
#[derive(Clone, Copy)]
pub(crate) enum ExtensionRef<'a> {
    /// What [`Extension::pack`] has returned.
    Packed {
        of: &'static ExtensionType,
        bytes: &'a [u8],
    },
    Object(&'a dyn Extension),
}

impl<'a> ExtensionRef<'a> {
    pub(crate) fn extension_type(self) -> &'static ExtensionType {
        match self {
            ExtensionRef::Packed { of, .. } => of,
            ExtensionRef::Object(object) => object.extension_type(),
        }
    }

    /// Returns the object, unless the value is packed or has another type.
    pub(crate) fn downcast<T: Extension>(self) -> Option<&'a T> {
        let ExtensionRef::Object(object) = self else { return None };
        (object as &dyn Any).downcast_ref()
    }

    /// Returns the value as one string, if it has such a form of at most `bytes_max` bytes.
    pub(crate) fn pack(self, bytes_max: usize) -> Option<Cow<'a, [u8]>> {
        match self {
            ExtensionRef::Packed { bytes, .. } => (bytes.len() <= bytes_max).then(|| bytes.into()),
            ExtensionRef::Object(object) => {
                (object.packed_len()? <= bytes_max).then(|| object.pack())
            }
        }
    }

    pub(crate) fn to_object(self) -> Box<dyn Extension> {
        match self {
            ExtensionRef::Packed { of, bytes } => {
                let Some(unpack) = of.unpack else { unreachable!("a type that packs can unpack") };
                unpack(bytes)
            }
            ExtensionRef::Object(object) => object.copy(),
        }
    }

    /// Calls `read` with the value as an object.
    pub(crate) fn with_object<T>(self, read: impl FnOnce(&dyn Extension) -> T) -> T {
        match self {
            ExtensionRef::Packed { .. } => read(&*self.to_object()),
            ExtensionRef::Object(object) => read(object),
        }
    }
}
