//! The stored forms of a document. In a cell, in the journal and in the RDB files that Larder writes, it is its text.

use super::cbor;
use super::limits::{BYTES_MAX, Error};
use super::parse::parse;
use super::tree::{Document, Window};
use super::value::Json;
use crate::extensions::interface::{
    Assembler, Extension, ExtensionRef, ExtensionType, Field, FieldWriter, LoadError,
};
use std::borrow::Cow;

pub(crate) static TYPE: ExtensionType = ExtensionType {
    number: 0,
    name: "ReJSON-RL",
    module: "ReJSON",
    module_files: &["rejson.so", "librejson.so", "libjson.so"],
    prefix: "json",
    category: "json",
    // Both Redis and Valkey read this version.
    rdb_version: 3,
    load,
    assemble: || Box::new(Arriving::default()),
    unpack: Some(|text| Box::new(Document::new(text))),
};

impl From<Error> for LoadError {
    fn from(error: Error) -> Self {
        match error {
            Error::TooLarge => LoadError::Unsupported("a JSON document of more than 64 MiB"),
            Error::TooDeep(_) => {
                LoadError::Unsupported("a JSON document nested more than 127 deep")
            }
            _ => LoadError::Invalid,
        }
    }
}

impl<'a> Json<'a> {
    /// Returns the root of a stored value, if that is a document.
    #[inline]
    pub(crate) fn of(value: ExtensionRef<'a>) -> Option<Self> {
        match value {
            ExtensionRef::Packed { of, bytes } => (*of == TYPE).then_some(Json::Text(bytes)),
            object => object.downcast().map(Document::root),
        }
    }
}

impl Extension for Document {
    fn extension_type(&self) -> &'static ExtensionType {
        &TYPE
    }

    fn heap_bytes(&self) -> usize {
        self.memory()
    }

    fn elements(&self) -> usize {
        self.root().len()
    }

    fn copy(&self) -> Box<dyn Extension> {
        Box::new(self.clone())
    }

    fn packed_len(&self) -> Option<usize> {
        Some(self.text_len())
    }

    fn pack(&self) -> Cow<'_, [u8]> {
        self.root().text()
    }

    fn write_portion(&self, out: &mut Vec<u8>, cursor: &mut u64, bytes: usize) -> bool {
        let skipped = *cursor as usize;
        let wanted = bytes.min(self.text_len() - skipped);
        self.read(&mut Window { skipped, wanted, take: &mut |piece| out.extend_from_slice(piece) });
        *cursor += wanted as u64;
        skipped + wanted < self.text_len()
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        out.begin_string(self.text_len());
        self.root().read(|piece| out.append(piece));
    }

    fn free_slice(&mut self) -> bool {
        self.free_runs()
    }
}

fn load(version: u16, fields: &[Field<'_>]) -> Result<Box<dyn Extension>, LoadError> {
    let text = match (version, fields) {
        // In version 2, the name of an index follows.
        (2, [Field::String(json), ..]) | (3, [Field::String(json)]) => parse(json)?,
        (4, [Field::String(cbor)]) => parse(&cbor::to_json(cbor)?)?,
        (2..=4, _) => return Err(LoadError::Invalid),
        (0 | 1, _) => return Err(LoadError::Unsupported("a document of RedisJSON 1")),
        _ => return Err(LoadError::Unsupported("a JSON document in an encoding after version 4")),
    };
    Ok(Box::new(Document::new(&text)))
}

/// A document whose portions are arriving.
#[derive(Default)]
struct Arriving {
    text: Vec<u8>,
}

impl Assembler for Arriving {
    fn add(&mut self, portion: &[u8]) -> Result<(), LoadError> {
        if self.text.len() + portion.len() > BYTES_MAX {
            return Err(Error::TooLarge.into());
        }
        self.text.extend_from_slice(portion);
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.text.len()
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn Extension>, LoadError> {
        let text = parse(&self.text)?;
        drop(self);
        Ok(Box::new(Document::new(&text)))
    }
}
