//! `cmsgpack`: converts data to and from MessagePack, without binary and extension types.

use super::{push_functions, reserve, set_text, step};
use crate::script::stack::{Function, Kind, Stack, scratch};
use std::ffi::c_int;

const FUNCTIONS: [(&str, Function); 4] = [
    ("pack", pack),
    ("unpack", unpack),
    ("unpack_limit", unpack_limit),
    ("unpack_one", unpack_one),
];

/// Tables that are nested deeper are packed as `nil`.
const NESTED_MAX: usize = 16;

/// Pushes the library.
pub(super) fn push(lua: Stack) {
    push_functions(lua, &FUNCTIONS);
    set_text(lua, "_NAME", "cmsgpack");
    set_text(lua, "_VERSION", "lua-cmsgpack 0.4.0");
    set_text(lua, "_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo");
    set_text(lua, "_DESCRIPTION", "MessagePack C implementation for Lua");
}

/// Packs all arguments consecutively.
extern "C-unwind" fn pack(lua: Stack) -> c_int {
    if lua.top() == 0 {
        lua.refuse_argument(0, &[b"MessagePack pack needs input."]);
    }
    if !lua.has_room(lua.top()) {
        lua.refuse_argument(0, &[b"Too many arguments for MessagePack pack."]);
    }
    let text = &mut scratch().text;
    for argument in 1..=lua.top() {
        lua.push_value(argument);
        write(lua, text, 0);
    }
    lua.push_bytes(text);
    1
}

/// Pops the top value and packs it.
fn write(lua: Stack, out: &mut Vec<u8>, depth: usize) {
    step(lua);
    reserve(lua, out, 16);
    match lua.kind(-1) {
        Kind::String => {
            let string = lua.bytes(-1).unwrap_or_default();
            let length = string.len();
            reserve(lua, out, length);
            match length {
                0..32 => out.push(0xa0 | length as u8),
                32..0x100 => out.extend([0xd9, length as u8]),
                _ => write_length(out, [0xda, 0xdb], length),
            }
            out.extend_from_slice(string);
        }
        Kind::Number => write_number(out, lua.number(-1), lua.integer(-1)),
        Kind::Boolean => out.push(0xc2 | u8::from(lua.boolean(-1))),
        Kind::Table if depth < NESTED_MAX => store_table(lua, out, depth),
        _ => out.push(0xc0),
    }
    lua.pop(1);
}

/// Packs a table: as an array if its keys are 1 to n, else as a map.
fn store_table(lua: Stack, out: &mut Vec<u8>, depth: usize) {
    if !lua.has_room(4) {
        lua.fail(&[b"stack overflow"]);
    }
    let (mut count, mut most, mut is_array) = (0, 0.0, true);
    lua.push_nil();
    while lua.next(-2) {
        lua.pop(1);
        count += 1;
        let key = if lua.kind(-1) == Kind::Number { lua.number(-1) } else { 0.0 };
        is_array &= key > 0.0 && key <= f64::from(i32::MAX) && key.trunc() == key;
        most = key.max(most);
    }
    if is_array && most == count as f64 {
        match count {
            0..16 => out.push(0x90 | count as u8),
            _ => write_length(out, [0xdc, 0xdd], count),
        }
        for index in 1..=count {
            lua.raw_item(-1, index as i32);
            write(lua, out, depth + 1);
        }
        return;
    }
    match count {
        0..16 => out.push(0x80 | count as u8),
        _ => write_length(out, [0xde, 0xdf], count),
    }
    lua.push_nil();
    while lua.next(-2) {
        lua.push_value(-2);
        write(lua, out, depth + 1);
        write(lua, out, depth + 1);
    }
}

/// Writes a length in two or four bytes, after the marker for that size.
fn write_length(out: &mut Vec<u8>, [short, long]: [u8; 2], length: usize) {
    if let Ok(length) = u16::try_from(length) {
        out.push(short);
        out.extend(length.to_be_bytes());
    } else {
        out.push(long);
        out.extend((length as u32).to_be_bytes());
    }
}

/// Packs a number in its shortest form: as an integer if it is one, else with 32 bits if these are enough.
fn write_number(out: &mut Vec<u8>, value: f64, integer: i64) {
    if value.is_infinite() || integer as f64 != value {
        let short = value as f32;
        if f64::from(short) == value {
            out.push(0xca);
            return out.extend(short.to_be_bytes());
        }
        out.push(0xcb);
        return out.extend(value.to_be_bytes());
    }
    let (marker, size) = match integer {
        -32..=127 => return out.push(integer as u8),
        128..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..-32 => (0xd0, 1),
        -0x8000..-0x80 => (0xd1, 2),
        -0x8000_0000..-0x8000 => (0xd2, 4),
        ..-0x8000_0000 => (0xd3, 8),
    };
    out.push(marker);
    out.extend_from_slice(&integer.to_be_bytes()[8 - size..]);
}

/// Unpacks all values.
extern "C-unwind" fn unpack(lua: Stack) -> c_int {
    read_values(lua, 0, 0)
}

/// Unpacks one value at an offset. Returns the offset of the next value, or -1, and then the value.
extern "C-unwind" fn unpack_one(lua: Stack) -> c_int {
    let offset = lua.check_integer_or(2, 0);
    read_values(lua, 1, offset)
}

/// Like [`unpack_one`], but for a limited number of values.
extern "C-unwind" fn unpack_limit(lua: Stack) -> c_int {
    lua.check_number(2);
    let (limit, offset) = (lua.integer(2), lua.check_integer_or(3, 0));
    read_values(lua, limit, offset)
}

/// Unpacks values; all of them if limit and offset are 0.
fn read_values(lua: Stack, limit: i64, offset: i64) -> c_int {
    lua.set_top(lua.top().min(1));
    let data = lua.check_bytes(1);
    let fail = |start: &str, middle: &str| -> ! {
        let (mut offset_text, mut length_text) = (itoa::Buffer::new(), itoa::Buffer::new());
        // Redis prints 32 bits.
        let (offset, length) = (offset_text.format(offset as i32), length_text.format(data.len()));
        lua.fail(&[start, offset, middle, length, "."].map(str::as_bytes))
    };
    if limit < 0 || offset < 0 {
        fail("Invalid request to unpack with offset of ", " and limit of ");
    }
    let Some(mut rest) = data.get(offset as usize..) else {
        fail("Start offset ", " greater than input length ");
    };
    let is_all = limit == 0 && offset == 0;
    let limit = if is_all { i64::MAX } else { limit };
    let levels = &mut scratch().levels;
    for _ in 0..limit {
        if rest.is_empty() {
            break;
        }
        read(lua, &mut rest, levels);
    }
    if !is_all {
        check_room(lua, "mp_unpack_full");
        lua.push_number(if rest.is_empty() { -1.0 } else { (data.len() - rest.len()) as f64 });
        lua.insert(2);
    }
    lua.top() - 1
}

/// Raises the error of the Redis function of this name if the stack is full.
fn check_room(lua: Stack, function: &str) {
    if !lua.has_room(1) {
        lua.fail(&[b"stack overflow (in function ", function.as_bytes(), b")"]);
    }
}

/// The key of a map comes next.
const KEY: i64 = 0;
/// The value of a map comes next: its key is on the stack.
const VALUE: i64 = -1;

/// Reads a value from the front of the data and pushes it. For each enclosing table, `levels` has the number of
/// remaining elements, and the index of the next one, or for a map whether a key or a value is next.
fn read(lua: Stack, data: &mut &[u8], levels: &mut Vec<[i64; 2]>) {
    loop {
        step(lua);
        if let Some((length, next)) = read_item(lua, data) {
            lua.push_table(0, 0);
            if next != KEY {
                check_room(lua, "mp_decode_to_lua_array");
            }
            if length > 0 {
                levels.push([length.into(), next]);
                if next != KEY {
                    lua.push_number(next as f64);
                }
                continue;
            }
        }
        // A value is complete, and maybe its enclosing tables.
        loop {
            let Some([left, next]) = levels.last_mut() else { return };
            if *next == KEY {
                *next = VALUE;
                break;
            }
            lua.raw_set(-3);
            *left -= 1;
            *next = if *next == VALUE { KEY } else { *next + 1 };
            if *left > 0 {
                if *next != KEY {
                    lua.push_number(*next as f64);
                }
                break;
            }
            levels.pop();
        }
    }
}

/// Reads a value from the front of the data and pushes it. For a table, reads only the length, and returns it with the
/// second element of its level.
fn read_item(lua: Stack, data: &mut &[u8]) -> Option<(u32, i64)> {
    let [marker] = take(lua, data);
    if !lua.has_room(1) {
        let advice = b"use unpack_one or unpack_limit instead.)";
        lua.fail(&[b"stack overflow (too many return values at once; ", advice]);
    }
    let table = match marker {
        0x80..=0x8f => (u32::from(marker & 0xf), KEY),
        0x90..=0x9f => (u32::from(marker & 0xf), 1),
        0xdc => (u16::from_be_bytes(take(lua, data)).into(), 1),
        0xdd => (u32::from_be_bytes(take(lua, data)), 1),
        0xde => (u16::from_be_bytes(take(lua, data)).into(), KEY),
        0xdf => (u32::from_be_bytes(take(lua, data)), KEY),
        _ => {
            read_scalar(lua, marker, data);
            return None;
        }
    };
    Some(table)
}

/// Reads and pushes a value that is not a table.
fn read_scalar(lua: Stack, marker: u8, data: &mut &[u8]) {
    let length = match marker {
        0xa0..=0xbf => usize::from(marker & 0x1f),
        0xd9 => u8::from_be_bytes(take(lua, data)).into(),
        0xda => u16::from_be_bytes(take(lua, data)).into(),
        0xdb => u32::from_be_bytes(take(lua, data)) as usize,
        0xc0 => return lua.push_nil(),
        0xc2 | 0xc3 => return lua.push_boolean(marker == 0xc3),
        _ => {
            return lua.push_number(match marker {
                0x00..=0x7f | 0xe0..=0xff => (marker as i8).into(),
                0xca => f32::from_be_bytes(take(lua, data)).into(),
                0xcb => f64::from_be_bytes(take(lua, data)),
                0xcc => u8::from_be_bytes(take(lua, data)).into(),
                0xcd => u16::from_be_bytes(take(lua, data)).into(),
                0xce => u32::from_be_bytes(take(lua, data)).into(),
                // Unsigned numbers are also read as signed, as in Redis.
                0xcf | 0xd3 => i64::from_be_bytes(take(lua, data)) as f64,
                0xd0 => i8::from_be_bytes(take(lua, data)).into(),
                0xd1 => i16::from_be_bytes(take(lua, data)).into(),
                0xd2 => i32::from_be_bytes(take(lua, data)).into(),
                _ => lua.fail(&[b"Bad data format in input."]),
            });
        }
    };
    let Some((string, rest)) = data.split_at_checked(length) else { fail_short(lua) };
    *data = rest;
    lua.push_bytes(string);
}

/// Reads `N` bytes from the front of the data.
fn take<const N: usize>(lua: Stack, data: &mut &[u8]) -> [u8; N] {
    let Some((bytes, rest)) = data.split_first_chunk() else { fail_short(lua) };
    *data = rest;
    *bytes
}

fn fail_short(lua: Stack) -> ! {
    lua.fail(&[b"Missing bytes in input."])
}
