//! Converts JSON to Lua values.

use super::Settings;
use crate::collections::double;
use crate::script::libs::step;
use crate::script::stack::{Stack, scratch};
use std::ffi::c_int;

/// The tokens of JSON.
#[derive(Clone, Copy, PartialEq)]
enum Token {
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    /// A string without escapes, as a range of the text.
    String(usize, usize),
    /// A string with escapes, decoded in `Source::unescaped`.
    Unescaped,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// An invalid token, with the reason.
    Wrong(&'static str),
}

impl Token {
    /// Returns its name in errors.
    fn name(self) -> &'static str {
        match self {
            Token::ObjectStart => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayStart => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::String(..) | Token::Unescaped => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Wrong(reason) => reason,
        }
    }
}

/// Decodes JSON.
pub(super) extern "C-unwind" fn decode(lua: Stack) -> c_int {
    if lua.top() != 1 {
        lua.refuse_argument(1, &[b"expected 1 argument"]);
    }
    let (text, settings) = (lua.check_bytes(1), Settings::of(lua));
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        lua.fail(&[b"JSON parser does not support UTF-16 or UTF-32"]);
    }
    let scratch = scratch();
    let mut source = Source {
        lua,
        text,
        at: 0,
        start: 0,
        unescaped: &mut scratch.text,
        is_lax: settings.decode_invalid_numbers != 0,
    };
    source.read(&mut scratch.levels, settings.decode_max_depth);
    let token = source.next();
    if token != Token::End {
        source.fail("the end", token);
    }
    1
}

/// Marks an object in place of an array index.
const OBJECT: i64 = 0;

/// The text and the current position.
struct Source<'a> {
    lua: Stack,
    text: &'a [u8],
    at: usize,
    /// Where the last token, or the error in it, begins.
    start: usize,
    unescaped: &'a mut Vec<u8>,
    /// Whether to accept numbers in C's syntax that are invalid in JSON.
    is_lax: bool,
}

impl Source<'_> {
    /// Reads a value and pushes it. For each enclosing table, `levels` has the next index.
    fn read(&mut self, levels: &mut Vec<[i64; 2]>, depth_max: i32) {
        let lua = self.lua;
        let mut token = self.next();
        loop {
            step(lua);
            match token {
                Token::String(..) | Token::Unescaped => self.push_string(token),
                Token::Number(value) => lua.push_number(value),
                Token::Boolean(value) => lua.push_boolean(value),
                Token::Null => lua.push_null(),
                Token::ArrayStart => {
                    self.enter(levels.len() + 1, depth_max, 2);
                    token = self.next();
                    if token != Token::ArrayEnd {
                        levels.push([1, 0]);
                        continue;
                    }
                }
                Token::ObjectStart => {
                    self.enter(levels.len() + 1, depth_max, 3);
                    token = self.next();
                    if token != Token::ObjectEnd {
                        levels.push([OBJECT, 0]);
                        token = self.read_key(token);
                        continue;
                    }
                }
                _ => self.fail("value", token),
            }
            // A value is complete, and maybe its enclosing tables.
            loop {
                let Some([next, _]) = levels.last_mut() else { return };
                let is_object = *next == OBJECT;
                if is_object {
                    lua.raw_set(-3);
                } else {
                    lua.raw_set_item(-2, *next as i32);
                    *next += 1;
                }
                token = self.next();
                match token {
                    Token::Comma => {
                        token = self.next();
                        if is_object {
                            token = self.read_key(token);
                        }
                        break;
                    }
                    Token::ObjectEnd if is_object => {}
                    Token::ArrayEnd if !is_object => {}
                    _ if is_object => self.fail("comma or object end", token),
                    _ => self.fail("comma or array end", token),
                }
                levels.pop();
            }
        }
    }

    /// Pushes the table for a new array or object, and ensures stack space for its elements.
    fn enter(&self, depth: usize, depth_max: i32, room: i32) {
        if depth > depth_max as usize || !self.lua.has_room(room) {
            let (mut depth_text, mut at_text) = (itoa::Buffer::new(), itoa::Buffer::new());
            let depth = depth_text.format(depth).as_bytes();
            let at = at_text.format(self.at).as_bytes();
            let start = b"Found too many nested data structures (";
            self.lua.fail(&[start, depth, b") at character ", at]);
        }
        self.lua.push_table(0, 0);
    }

    /// Pushes a token as a key. Returns the first token of its value.
    fn read_key(&mut self, token: Token) -> Token {
        if !matches!(token, Token::String(..) | Token::Unescaped) {
            self.fail("object key string", token);
        }
        self.push_string(token);
        let colon = self.next();
        if colon != Token::Colon {
            self.fail("colon", colon);
        }
        self.next()
    }

    fn push_string(&self, token: Token) {
        self.lua.push_bytes(match token {
            Token::String(start, end) => &self.text[start..end],
            _ => self.unescaped,
        });
    }

    /// Raises an error about the unexpected last token.
    fn fail(&self, expected: &str, token: Token) -> ! {
        let mut buffer = itoa::Buffer::new();
        let (found, at) = (token.name(), buffer.format(self.start + 1));
        let parts = ["Expected ", expected, " but found ", found, " at character ", at];
        self.lua.fail(&parts.map(str::as_bytes))
    }

    /// Returns the byte at an offset from the current position; 0 after the end. A zero byte in the text also ends it.
    fn byte(&self, offset: usize) -> u8 {
        self.text.get(self.at + offset).copied().unwrap_or(0)
    }

    /// Returns an error at the current position.
    fn wrong(&mut self, reason: &'static str) -> Token {
        self.start = self.at;
        Token::Wrong(reason)
    }

    fn next(&mut self) -> Token {
        while matches!(self.byte(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.start = self.at;
        let token = match self.byte(0) {
            b'{' => Token::ObjectStart,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayStart,
            b']' => Token::ArrayEnd,
            b',' => Token::Comma,
            b':' => Token::Colon,
            b'"' => return self.next_string(),
            b'-' | b'0'..=b'9' => return self.next_number(),
            0 => return Token::End,
            _ => return self.next_word(),
        };
        self.at += 1;
        token
    }

    fn next_word(&mut self) -> Token {
        let rest = &self.text[self.at..];
        for (word, token) in [
            ("true", Token::Boolean(true)),
            ("false", Token::Boolean(false)),
            ("null", Token::Null),
        ] {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return token;
            }
        }
        let is_number = rest[0] == b'+' || starts_with(rest, b"inf") || starts_with(rest, b"nan");
        if self.is_lax && is_number { self.next_number() } else { self.wrong("invalid token") }
    }

    /// Reads a number in C's syntax.
    fn next_number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let digits = rest.strip_prefix(b"-").unwrap_or(rest);
        let is_strict = match digits {
            [b'0', b'x' | b'X' | b'0'..=b'9', ..] => false,
            _ => !starts_with(digits, b"inf") && !starts_with(digits, b"nan"),
        };
        match read_number(rest) {
            Some((value, length)) if is_strict || self.is_lax => {
                self.at += length;
                Token::Number(value)
            }
            _ => self.wrong("invalid number"),
        }
    }

    fn next_string(&mut self) -> Token {
        self.at += 1;
        let (start, length) = (self.at, self.plain_length());
        if self.byte(length) == b'"' {
            self.at += length + 1;
            return Token::String(start, start + length);
        }
        self.unescaped.clear();
        loop {
            let end = self.at + self.plain_length();
            self.unescaped.extend_from_slice(&self.text[self.at..end]);
            self.at = end;
            match (self.byte(0), self.byte(1)) {
                (b'"', _) => {
                    self.at += 1;
                    return Token::Unescaped;
                }
                (b'\\', b'u') => {
                    let Some((character, length)) = self.character() else {
                        return self.wrong("invalid unicode escape code");
                    };
                    let mut bytes = [0; 4];
                    let bytes = character.encode_utf8(&mut bytes).as_bytes();
                    self.unescaped.extend_from_slice(bytes);
                    self.at += length;
                }
                (b'\\', letter) => {
                    let Some(byte) = unescape(letter) else {
                        return self.wrong("invalid escape code");
                    };
                    self.unescaped.push(byte);
                    self.at += 2;
                }
                _ => return self.wrong("unexpected end of string"),
            }
        }
    }

    /// Returns the number of bytes before the end of the string or the next escape.
    fn plain_length(&self) -> usize {
        let rest = &self.text[self.at..];
        let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0);
        rest.iter().position(is_special).unwrap_or(rest.len())
    }

    /// Returns the character of a `\u` escape or surrogate pair, and the length of the escape.
    fn character(&self) -> Option<(char, usize)> {
        let unit = |offset: usize| {
            (offset..offset + 4).try_fold(0, |unit, offset| {
                Some(unit << 4 | char::from(self.byte(offset)).to_digit(16)?)
            })
        };
        let first = unit(2)?;
        if !(0xd800..0xe000).contains(&first) {
            return Some((char::from_u32(first)?, 6));
        }
        if first >= 0xdc00 || self.byte(6) != b'\\' || self.byte(7) != b'u' {
            return None;
        }
        let second = unit(8).filter(|second| (0xdc00..0xe000).contains(second))?;
        let number = 0x1_0000 + ((first & 0x3ff) << 10 | second & 0x3ff);
        Some((char::from_u32(number)?, 12))
    }
}

/// Returns the byte for a letter after a backslash.
fn unescape(letter: u8) -> Option<u8> {
    Some(match letter {
        b'"' | b'\\' | b'/' => letter,
        b'b' => 8,
        b'f' => 12,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        _ => return None,
    })
}

fn starts_with(text: &[u8], word: &[u8]) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// Returns the number at the start of a text, parsed like C's `strtod`, and its length.
fn read_number(text: &[u8]) -> Option<(f64, usize)> {
    let unsigned = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
    let sign = text.len() - unsigned.len();
    let count = |from: usize, is_digit: fn(&u8) -> bool| {
        let rest = unsigned.get(from..).unwrap_or_default();
        rest.iter().take_while(|byte| is_digit(byte)).count()
    };
    if starts_with(unsigned, b"nan") {
        let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let end = 4 + count(4, is_letter);
        let has_more = unsigned.get(3) == Some(&b'(') && unsigned.get(end) == Some(&b')');
        let value = if text[0] == b'-' { -f64::NAN } else { f64::NAN };
        return Some((value, sign + if has_more { end + 1 } else { 3 }));
    }
    for word in [&b"infinity"[..], b"inf"] {
        if starts_with(unsigned, word) {
            let value = if text[0] == b'-' { f64::NEG_INFINITY } else { f64::INFINITY };
            return Some((value, sign + word.len()));
        }
    }
    // Scans digits, a point and more digits from an offset on. Returns the end, and the number of digits.
    let mantissa = |from: usize, is_digit: fn(&u8) -> bool| {
        let whole = count(from, is_digit);
        let end = from + whole;
        let has_point = unsigned.get(end) == Some(&b'.');
        let more = if has_point { count(end + 1, is_digit) } else { 0 };
        (end + usize::from(has_point) + more, whole + more)
    };
    let (mut end, mut marker) = (0, b'e');
    if starts_with(unsigned, b"0x") {
        let (hexadecimal, digits) = mantissa(2, u8::is_ascii_hexdigit);
        if digits > 0 {
            (end, marker) = (hexadecimal, b'p');
        }
    }
    if end == 0 {
        let (decimal, digits) = mantissa(0, u8::is_ascii_digit);
        if digits == 0 {
            return None;
        }
        let has_power = unsigned.get(decimal).is_some_and(|byte| byte | 32 == b'e');
        if digits == decimal && digits < 16 && !has_power {
            // Fast path: most numbers are short integers.
            let number = unsigned[..decimal]
                .iter()
                .fold(0, |number, digit| number * 10 + i64::from(digit - b'0'));
            let value = number as f64;
            return Some((if text[0] == b'-' { -value } else { value }, sign + decimal));
        }
        end = decimal;
    }
    if unsigned.get(end).is_some_and(|byte| byte | 32 == marker) {
        let has_sign = matches!(unsigned.get(end + 1), Some(b'-' | b'+'));
        let digits = end + 1 + usize::from(has_sign);
        let length = count(digits, u8::is_ascii_digit);
        if length > 0 {
            end = digits + length;
        }
    }
    Some((double::parse_end(&text[..sign + end])?, sign + end))
}
