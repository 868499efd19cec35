//! Owned values other than strings.

use super::value::ValueRef;
use crate::collections::pack::allocated;
use crate::collections::{Due, Object};
use crate::extensions::{Extension, ExtensionRef};

/// A collection, or a value of a registered type.
#[derive(Clone)]
pub(crate) enum AnyObject {
    Collection(Object),
    Extension(Box<dyn Extension>),
}

impl From<Object> for AnyObject {
    fn from(object: Object) -> Self {
        AnyObject::Collection(object)
    }
}

impl From<ExtensionRef<'_>> for AnyObject {
    fn from(extension: ExtensionRef<'_>) -> Self {
        AnyObject::Extension(extension.to_object())
    }
}

impl AnyObject {
    #[inline]
    pub(crate) fn value(&self) -> ValueRef<'_> {
        match self {
            AnyObject::Collection(object) => ValueRef::Collection(object.as_ref()),
            AnyObject::Extension(object) => ValueRef::Extension(ExtensionRef::Object(&**object)),
        }
    }

    #[inline]
    pub(super) fn collection_mut(&mut self) -> Option<&mut Object> {
        if let AnyObject::Collection(object) = self { Some(object) } else { None }
    }

    /// See [`Object::heap_bytes`].
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            AnyObject::Collection(object) => object.heap_bytes(),
            AnyObject::Extension(object) => allocated(size_of_val(&**object)) + object.heap_bytes(),
        }
    }

    /// See [`Object::is_vacant`].
    #[inline]
    pub(super) fn is_vacant(&self) -> bool {
        matches!(self, AnyObject::Collection(object) if object.is_vacant())
    }

    #[inline(always)]
    pub(super) fn next_upkeep(&self) -> Option<Due> {
        if let AnyObject::Collection(object) = self { object.as_ref().next_upkeep() } else { None }
    }

    /// See [`Object::into_buffer`].
    #[inline]
    pub(super) fn into_buffer(self) -> Vec<u8> {
        if let AnyObject::Collection(object) = self { object.into_buffer() } else { Vec::new() }
    }

    /// See [`Object::free_slice`].
    pub(super) fn free_slice(&mut self) -> bool {
        match self {
            AnyObject::Collection(object) => object.free_slice(),
            AnyObject::Extension(object) => object.free_slice(),
        }
    }
}
