//! Scans the text of a document, which `parse` has validated and stripped of white space.

use std::borrow::Cow;

/// Returns the position after the string that begins at `start`, unless the text ends before.
#[inline]
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

pub(super) fn is_container(text: &[u8]) -> bool {
    matches!(text.first(), Some(b'[' | b'{'))
}

/// Returns the length of the first value, unless the text ends within a string, array or object.
#[inline]
pub(super) fn value_len(text: &[u8]) -> Option<usize> {
    match text.first()? {
        b'"' => string_end(text, 0),
        b'[' | b'{' => container_len(text, |_| {}),
        _ => text.iter().position(|byte| matches!(byte, b',' | b']' | b'}')).or(Some(text.len())),
    }
}

/// Returns the length of an array or object. `enter` gets the depth of each opening bracket.
fn container_len(text: &[u8], mut enter: impl FnMut(usize)) -> Option<usize> {
    let (mut at, mut depth) = (0, 0);
    loop {
        match text.get(at)? {
            b'"' => at = string_end(text, at)? - 1,
            b'[' | b'{' => {
                depth += 1;
                enter(depth);
            }
            b']' | b'}' if depth == 1 => return Some(at + 1),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// Returns how deeply the arrays and objects of a value are nested.
pub(super) fn depth(value: &[u8]) -> usize {
    let mut deepest = 0;
    if is_container(value) {
        container_len(value, |depth| deepest = deepest.max(depth));
    }
    deepest
}

/// Returns the length of what precedes the value of a child: `"name":` in an object, and nothing in an array.
#[inline]
pub(super) fn label_len(child: &[u8], is_object: bool) -> usize {
    if is_object { string_end(child, 0).map_or(0, |end| end + 1) } else { 0 }
}

/// Returns the name in a label, with its quotes.
#[inline]
pub(super) fn name_of(label: &[u8]) -> &[u8] {
    &label[..label.len().saturating_sub(1)]
}

/// Returns what stands between the brackets or the quotes of a value.
#[inline]
pub(super) fn inner(value: &[u8]) -> &[u8] {
    &value[1..value.len() - 1]
}

/// An element of an array, or a member of an object.
pub(super) struct Child<'a> {
    /// See [`label_len`].
    pub(super) label: &'a [u8],
    pub(super) value: &'a [u8],
}

#[derive(Clone, Default)]
pub(super) struct Children<'a> {
    /// The children that have not been returned, with commas between them.
    pub(super) rest: &'a [u8],
    is_object: bool,
}

impl<'a> Children<'a> {
    /// Returns the children of a value. Only arrays and objects have any.
    pub(super) fn of(value: &'a [u8]) -> Self {
        let rest = if is_container(value) { inner(value) } else { &[] };
        Children { rest, is_object: value.starts_with(b"{") }
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = Child<'a>;

    #[inline]
    fn next(&mut self) -> Option<Child<'a>> {
        let (label, rest) = self.rest.split_at(label_len(self.rest, self.is_object));
        let (value, rest) = rest.split_at(value_len(rest)?);
        self.rest = rest.get(1..).unwrap_or_default();
        Some(Child { label, value })
    }
}

/// Ends an array or object in which a comma follows each child.
#[inline]
pub(super) fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// Appends a string as documents spell it.
pub(crate) fn push_string(out: &mut Vec<u8>, string: &str) {
    // Writing to a vector cannot fail.
    serde_json::to_writer(out, string).ok();
}

/// Returns the UTF-8 bytes that a quoted string stands for.
pub(crate) fn unescape(quoted: &[u8]) -> Cow<'_, [u8]> {
    match memchr::memchr(b'\\', quoted) {
        None => inner(quoted).into(),
        Some(_) => serde_json::from_slice::<String>(quoted).unwrap_or_default().into_bytes().into(),
    }
}
