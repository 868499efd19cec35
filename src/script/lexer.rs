//! Splits the text of a Lua 5.1 script that compiles into tokens.

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Token<'a> {
    /// A name or a keyword.
    Word(&'a str),
    Number(&'a str),
    /// The content of a string. It is empty if the string has escapes or long brackets.
    Text(&'a [u8]),
    Symbol(&'a str),
}

const LONG_SYMBOLS: [&str; 6] = ["...", "..", "==", "~=", "<=", ">="];

/// Returns the length of the long string or comment at the start of a text, such as `[==[ text ]==]`.
fn long_brackets(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|&&it| it == b'=').count();
    let content = text[1 + level..].strip_prefix(b"[")?;
    let close = [&b"]"[..], &text[1..=level], b"]"].concat();
    Some(content.windows(close.len()).position(|it| it == close)? + 2 * close.len())
}

/// Returns the length of the quoted string at the start of a text.
fn quoted(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != text[0] {
        at += 1 + usize::from(text[at] == b'\\');
    }
    Some(at + 1)
}

/// Returns the tokens, or `None` if the text has something that is no token.
pub(crate) fn tokens(mut text: &[u8]) -> Option<Vec<Token<'_>>> {
    let mut all = Vec::new();
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    while let [first, rest @ ..] = text {
        let start = |len: usize| str::from_utf8(&text[..len]).ok();
        let (len, token) = match first {
            _ if first.is_ascii_whitespace() => (1, None),
            b'-' if rest.starts_with(b"-") => {
                let line = || text.iter().take_while(|it| !b"\r\n".contains(it)).count();
                (long_brackets(&text[2..]).map_or_else(line, |len| 2 + len), None)
            }
            b'"' | b'\'' => {
                let len = quoted(text)?;
                let content = Some(&text[1..len - 1]).filter(|it| !it.contains(&b'\\'));
                (len, Some(Token::Text(content.unwrap_or_default())))
            }
            b'[' if matches!(rest.first(), Some(b'[' | b'=')) => {
                (long_brackets(text)?, Some(Token::Text(b"")))
            }
            b'0'..=b'9' => {
                let len = text.iter().take_while(|it| is_letter(it) || **it == b'.').count();
                (len, Some(Token::Number(start(len)?)))
            }
            _ if is_letter(first) => {
                let len = text.iter().take_while(|it| is_letter(it)).count();
                (len, Some(Token::Word(start(len)?)))
            }
            _ if first.is_ascii_punctuation() => {
                let long = LONG_SYMBOLS.iter().find(|it| text.starts_with(it.as_bytes()));
                let len = long.map_or(1, |it| it.len());
                (len, Some(Token::Symbol(start(len)?)))
            }
            _ => return None,
        };
        all.extend(token);
        text = &text[len..];
    }
    Some(all)
}
