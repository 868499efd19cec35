//! Reads a value of a document, whether it is text or a tree.

use super::limits::{Error, Work};
use super::number::Number;
use super::text::{self, name_of, unescape};
use super::tree::{Body, Document, Run, Tree, Window, fingerprint};
use std::borrow::Cow;

/// Fingerprints are compared in blocks of this many, for which the compiler uses vector instructions.
const BLOCK: usize = 128;
/// What finding a child of a tree costs as [`Work`], apart from its name: about half a run.
const LOOKUP_BYTES: usize = 512;

/// A value within a document.
#[derive(Clone, Copy)]
pub(crate) enum Json<'a> {
    /// Text that `parse` has returned, or a part of it.
    Text(&'a [u8]),
    Tree(&'a Tree),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonType {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl JsonType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            JsonType::Null => "null",
            JsonType::Boolean => "boolean",
            JsonType::Number => "number",
            JsonType::String => "string",
            JsonType::Array => "array",
            JsonType::Object => "object",
        }
    }
}

/// An element of an array, or a member of an object.
#[derive(Clone, Copy)]
pub(crate) struct Child<'a> {
    pub(crate) position: usize,
    /// With its quotes and escapes; empty in an array.
    pub(crate) name: &'a [u8],
    pub(crate) value: Json<'a>,
}

pub(crate) struct Children<'a> {
    position: usize,
    of_run: text::Children<'a>,
    later_runs: &'a [Run],
}

impl<'a> Iterator for Children<'a> {
    type Item = Child<'a>;

    #[inline]
    fn next(&mut self) -> Option<Child<'a>> {
        let (label, value) = loop {
            if let Some(child) = self.of_run.next() {
                break (child.label, Json::Text(child.value));
            }
            match &self.later_runs.split_off_first()?.body {
                Body::Short(text) => self.of_run = text::Children::of(text),
                Body::Long(child) => break (&child.label[..], child.value.root()),
            }
        };
        self.position += 1;
        Some(Child { position: self.position - 1, name: name_of(label), value })
    }
}

impl Document {
    pub(crate) fn root(&self) -> Json<'_> {
        match self {
            Document::Text(text) => Json::Text(text),
            Document::Tree(tree) => Json::Tree(tree),
        }
    }
}

impl<'a> Json<'a> {
    #[inline]
    pub(crate) fn json_type(self) -> JsonType {
        match self {
            Json::Tree(Tree { is_object: true, .. }) | Json::Text([b'{', ..]) => JsonType::Object,
            Json::Tree(_) | Json::Text([b'[', ..]) => JsonType::Array,
            Json::Text([b'"', ..]) => JsonType::String,
            Json::Text([b't' | b'f', ..]) => JsonType::Boolean,
            Json::Text([b'n', ..]) => JsonType::Null,
            Json::Text(_) => JsonType::Number,
        }
    }

    pub(crate) fn is_container(self) -> bool {
        matches!(self.json_type(), JsonType::Array | JsonType::Object)
    }

    pub(crate) fn is_empty_container(self) -> bool {
        matches!(self, Json::Text(b"[]" | b"{}"))
    }

    pub(crate) fn is_true(self) -> bool {
        matches!(self, Json::Text(b"true"))
    }

    pub(crate) fn number(self) -> Option<Number> {
        if let Json::Text(text) = self { Number::of(text) } else { None }
    }

    /// Returns the UTF-8 bytes of a string.
    pub(crate) fn string(self) -> Option<Cow<'a, [u8]>> {
        if let Json::Text(text @ [b'"', ..]) = self { Some(unescape(text)) } else { None }
    }

    /// Returns the number of children.
    pub(crate) fn len(self) -> usize {
        match self {
            Json::Text(text) => text::Children::of(text).count(),
            Json::Tree(tree) => tree.len(),
        }
    }

    /// Returns the position for an index, which counts from the end if it is negative. As in Redis, an index before the
    /// beginning means the first element.
    pub(crate) fn position(self, index: i64) -> usize {
        usize::try_from(index)
            .unwrap_or_else(|_| self.len().saturating_sub(index.unsigned_abs() as usize))
    }

    /// Does the same, but an index after the end means the last element.
    pub(crate) fn nearest(self, index: i64) -> usize {
        if index > 0 {
            self.len().saturating_sub(1).min(index as usize)
        } else {
            self.position(index)
        }
    }

    pub(crate) fn children(self) -> Children<'a> {
        self.children_from(0)
    }

    pub(crate) fn children_from(self, position: usize) -> Children<'a> {
        let mut children = match self {
            Json::Text(text) => {
                Children { position: 0, of_run: text::Children::of(text), later_runs: &[] }
            }
            Json::Tree(tree) => {
                let later_runs = &tree.runs[tree.run_of(position)..];
                let position = later_runs.first().map_or(0, |run| run.first as usize);
                Children { position, of_run: text::Children::default(), later_runs }
            }
        };
        while children.position < position && children.next().is_some() {}
        children
    }

    pub(crate) fn child(self, position: usize) -> Option<Child<'a>> {
        self.children_from(position).next()
    }

    /// Finds the member with a name that is quoted as in documents.
    pub(crate) fn member(self, name: &[u8]) -> Option<Child<'a>> {
        let is_named = |child: &Child<'_>| child.name == name;
        let tree = match self {
            Json::Text([b'{', ..]) => return self.children().find(is_named),
            Json::Text(_) => return None,
            Json::Tree(tree) => tree,
        };
        let wanted = fingerprint(name);
        let blocks = tree.names.chunks(BLOCK).zip((0..).step_by(BLOCK));
        blocks
            .filter(|(block, _)| block.iter().fold(false, |has, &it| has | (it == wanted)))
            .flat_map(|(block, first)| block.iter().zip(first..).filter(|&(&it, _)| it == wanted))
            .find_map(|(_, position)| self.child(position).filter(is_named))
    }

    /// Returns the [`Work`] of finding one child, or of reading a value that has none.
    #[inline]
    pub(crate) fn cost(self) -> usize {
        match self {
            Json::Text(text) => text.len(),
            Json::Tree(tree) => LOOKUP_BYTES + tree.names.len() / 32,
        }
    }

    pub(crate) fn text_len(self) -> usize {
        match self {
            Json::Text(text) => text.len(),
            Json::Tree(tree) => tree.text_len(),
        }
    }

    /// Passes the text to `take`, in pieces.
    #[inline]
    pub(crate) fn read(self, mut take: impl FnMut(&[u8])) {
        match self {
            Json::Text(text) => take(text),
            Json::Tree(tree) => tree.read(&mut Window::all(&mut take)),
        }
    }

    pub(crate) fn text(self) -> Cow<'a, [u8]> {
        if let Json::Text(text) = self {
            return text.into();
        }
        let mut text = Vec::with_capacity(self.text_len());
        self.read(|piece| text.extend_from_slice(piece));
        text.into()
    }

    pub(crate) fn to_document(self) -> Document {
        match self {
            Json::Text(text) => Document::new(text),
            Json::Tree(tree) => Document::Tree(tree.clone().into()),
        }
    }

    /// Compares two values, whatever the order of their members. `numbers` decides whether 1 equals 1.0.
    pub(crate) fn equals(
        self,
        other: Json<'_>,
        numbers: fn(&Number, &Number) -> bool,
        work: &mut Work,
    ) -> Result<bool, Error> {
        work.spend(self.cost())?;
        if self.json_type() != other.json_type() {
            return Ok(false);
        }
        if !self.is_container() {
            let both = self.number().zip(other.number());
            return Ok(both.map_or_else(|| self.text() == other.text(), |(a, b)| numbers(&a, &b)));
        }
        work.spend(other.cost())?;
        if self.len() != other.len() {
            return Ok(false);
        }
        for (child, mut counterpart) in self.children().zip(other.children()) {
            if child.name != counterpart.name {
                work.spend(other.cost())?;
                let Some(member) = other.member(child.name) else { return Ok(false) };
                counterpart = member;
            }
            if !child.value.equals(counterpart.value, numbers, work)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
