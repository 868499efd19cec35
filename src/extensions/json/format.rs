//! Lays out JSON for people: the options INDENT, NEWLINE and SPACE of JSON.GET.

use super::text::value_len;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Layout<'a> {
    /// Begins a line, once for each level of nesting.
    pub(crate) indent: &'a [u8],
    pub(crate) newline: &'a [u8],
    /// Follows the colon after a name.
    pub(crate) space: &'a [u8],
}

impl Layout<'_> {
    /// Adds white space to a text that has none, unless the result would be longer than `bytes_max`.
    pub(crate) fn apply(self, text: Vec<u8>, bytes_max: usize) -> Option<Vec<u8>> {
        if self == Layout::default() {
            return Some(text);
        }
        let mut len = 0_usize;
        self.pieces(&text, |piece, times| len = len.saturating_add(piece.len() * times));
        let mut out = (len <= bytes_max).then(|| Vec::with_capacity(len))?;
        self.pieces(&text, |piece, times| {
            (0..times).take_while(|_| !piece.is_empty()).for_each(|_| out.extend_from_slice(piece))
        });
        Some(out)
    }

    /// Passes each piece of the result to `take`, with the number of times that it is repeated.
    fn pieces(self, mut text: &[u8], mut take: impl FnMut(&[u8], usize)) {
        let mut depth = 0;
        while !text.is_empty() {
            let len = match text {
                [b'[' | b'{', b']' | b'}', ..] => 2,
                [b'[' | b'{' | b']' | b'}' | b',' | b':', ..] => 1,
                _ => value_len(text).unwrap_or(text.len()),
            };
            let (token, rest) = text.split_at(len);
            take(token, 1);
            let opens = matches!(token, b"[" | b"{");
            let closes = matches!(rest, [b']' | b'}', ..]);
            depth = depth + usize::from(opens) - usize::from(closes);
            if opens || closes || token == b"," {
                take(self.newline, 1);
                take(self.indent, depth);
            } else if token == b":" {
                take(self.space, 1);
            }
            text = rest;
        }
    }
}
