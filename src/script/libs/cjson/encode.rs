//! Converts Lua values to JSON.

use super::Settings;
use crate::collections::double;
use crate::script::libs::{reserve, step};
use crate::script::stack::{Kind, Stack, scratch};
use std::ffi::c_int;

/// The escape for each byte of a string, if it needs one.
const ESCAPES: [Option<&[u8]>; 256] = {
    let mut escapes = [None; 256];
    let mut at = 0;
    while at < 32 {
        escapes[at] = Some(&CONTROLS[at] as &[u8]);
        at += 1;
    }
    escapes[8] = Some(b"\\b");
    escapes[9] = Some(b"\\t");
    escapes[10] = Some(b"\\n");
    escapes[12] = Some(b"\\f");
    escapes[13] = Some(b"\\r");
    escapes[b'"' as usize] = Some(b"\\\"");
    escapes[b'/' as usize] = Some(b"\\/");
    escapes[b'\\' as usize] = Some(b"\\\\");
    escapes[127] = Some(b"\\u007f");
    escapes
};

/// `\u` escapes of the first 32 characters.
static CONTROLS: [[u8; 6]; 32] = {
    let mut controls = [*b"\\u0000"; 32];
    let mut at = 0;
    while at < 32 {
        controls[at][4] = b'0' + at as u8 / 16;
        controls[at][5] = b"0123456789abcdef"[at % 16];
        at += 1;
    }
    controls
};

/// Upper bound for a number with quotes and separators.
const SHORT: usize = 32;

/// Marks an object in place of an array length.
const OBJECT: i64 = -1;

/// Encodes a value as JSON.
pub(super) extern "C-unwind" fn encode(lua: Stack) -> c_int {
    if lua.top() != 1 {
        lua.refuse_argument(1, &[b"expected 1 argument"]);
    }
    let scratch = scratch();
    write(lua, &Settings::of(lua), &mut scratch.text, &mut scratch.levels);
    lua.push_bytes(&scratch.text);
    scratch.shrink();
    1
}

/// Pops the top value and writes it. For each enclosing table, `levels` has the number of elements written, and the
/// length of the array.
fn write(lua: Stack, settings: &Settings, out: &mut Vec<u8>, levels: &mut Vec<[i64; 2]>) {
    loop {
        step(lua);
        reserve(lua, out, SHORT);
        if lua.kind(-1) == Kind::Table {
            let length = table_length(lua, settings, levels.len() as i32 + 1);
            reserve(lua, out, length.max(0) as usize * 2);
            levels.push([0, length]);
            if length == OBJECT {
                out.push(b'{');
                lua.push_nil();
            } else {
                out.push(b'[');
            }
        } else {
            write_scalar(lua, settings, out, -1);
            lua.pop(1);
        }
        // Find the next value to write, and close finished tables.
        loop {
            reserve(lua, out, SHORT);
            let Some([count, length]) = levels.last_mut() else { return };
            let is_object = *length == OBJECT;
            if if is_object { lua.next(-2) } else { count < length } {
                if *count > 0 {
                    out.push(b',');
                }
                *count += 1;
                if is_object {
                    write_key(lua, settings, out);
                } else {
                    lua.raw_item(-1, *count as i32);
                }
                break;
            }
            out.push(if is_object { b'}' } else { b']' });
            lua.pop(1);
            levels.pop();
        }
    }
}

/// Returns the length of the table on the top if it is an array, else `OBJECT`. Raises an error if it is nested too
/// deep.
fn table_length(lua: Stack, settings: &Settings, depth: i32) -> i64 {
    if depth > settings.encode_max_depth || !lua.has_room(3) {
        let mut buffer = itoa::Buffer::new();
        let depth = buffer.format(depth).as_bytes();
        lua.fail(&[b"Cannot serialise, excessive nesting (", depth, b")"]);
    }
    let (mut most, mut count) = (0, 0i32);
    lua.push_nil();
    while lua.next(-2) {
        lua.pop(1);
        let key = if lua.kind(-1) == Kind::Number { lua.number(-1) } else { 0.0 };
        if key < 1.0 || key.trunc() != key {
            lua.pop(1);
            return OBJECT;
        }
        if key > f64::from(most) {
            // C converts a number out of range to the minimum integer, so another key may become the highest.
            most = if key <= f64::from(i32::MAX) { key as i32 } else { i32::MIN };
        }
        count = count.wrapping_add(1);
    }
    let ratio = settings.sparse_ratio;
    let is_sparse = ratio > 0 && most > count.wrapping_mul(ratio) && most > settings.sparse_safe;
    if is_sparse && settings.sparse_convert == 0 {
        refuse(lua, -1, b"excessively sparse array");
    }
    if is_sparse || most <= 0 { OBJECT } else { most.into() }
}

/// Raises an error about a value that cannot be encoded.
fn refuse(lua: Stack, at: i32, reason: &[u8]) -> ! {
    let name = lua.type_name(at);
    lua.fail(&[b"Cannot serialise ", name, b": ", reason])
}

/// Writes the key below the top as a string.
fn write_key(lua: Stack, settings: &Settings, out: &mut Vec<u8>) {
    match lua.kind(-2) {
        Kind::String => write_scalar(lua, settings, out, -2),
        Kind::Number => {
            out.push(b'"');
            write_scalar(lua, settings, out, -2);
            out.push(b'"');
        }
        _ => refuse(lua, -2, b"table key must be a number or string"),
    }
    out.push(b':');
}

/// Writes a value that is not a table.
fn write_scalar(lua: Stack, settings: &Settings, out: &mut Vec<u8>, at: i32) {
    match lua.kind(at) {
        Kind::String => write_string(lua, out, lua.bytes(at).unwrap_or_default()),
        Kind::Number => {
            let value = lua.number(at);
            match settings.encode_invalid_numbers {
                0 if !value.is_finite() => refuse(lua, at, b"must not be NaN or Inf"),
                1 if value.is_nan() => out.extend_from_slice(b"nan"),
                2 if !value.is_finite() => out.extend_from_slice(b"null"),
                _ => {
                    let digits = settings.encode_number_precision;
                    out.extend_from_slice(&double::print_rounded(value, digits));
                }
            }
        }
        Kind::Boolean => out.extend_from_slice(if lua.boolean(at) { b"true" } else { b"false" }),
        Kind::Nil => out.extend_from_slice(b"null"),
        _ if lua.is_null(at) => out.extend_from_slice(b"null"),
        _ => refuse(lua, at, b"type not supported"),
    }
}

fn write_string(lua: Stack, out: &mut Vec<u8>, mut string: &[u8]) {
    reserve(lua, out, string.len() + SHORT);
    out.push(b'"');
    while let Some(plain) = string.iter().position(|&byte| ESCAPES[usize::from(byte)].is_some()) {
        out.extend_from_slice(&string[..plain]);
        out.extend_from_slice(ESCAPES[usize::from(string[plain])].unwrap_or_default());
        string = &string[plain + 1..];
        reserve(lua, out, string.len() + SHORT);
    }
    out.extend_from_slice(string);
    out.push(b'"');
}
