//! `cjson`: converts data to and from JSON. This file contains its settings.

mod decode;
mod encode;

use super::set_text;
use crate::script::stack::{Function, Kind, Stack, upvalue};
use std::cell::Cell;
use std::ffi::c_int;

const FUNCTIONS: [(&str, Function); 10] = [
    ("decode", decode::decode),
    ("decode_invalid_numbers", decode_invalid_numbers),
    ("decode_max_depth", decode_max_depth),
    ("encode", encode::encode),
    ("encode_invalid_numbers", encode_invalid_numbers),
    ("encode_keep_buffer", encode_keep_buffer),
    ("encode_max_depth", encode_max_depth),
    ("encode_number_precision", encode_number_precision),
    ("encode_sparse_array", encode_sparse_array),
    ("new", new),
];

/// The settings of an instance of the library. Switches are 0 or 1.
#[derive(Clone, Copy)]
struct Settings {
    decode_invalid_numbers: i32,
    decode_max_depth: i32,
    /// 2 writes them as `null`.
    encode_invalid_numbers: i32,
    /// Has no effect, because only a small buffer is kept.
    encode_keep_buffer: i32,
    encode_max_depth: i32,
    encode_number_precision: i32,
    /// Write excessively sparse arrays as objects, instead of refusing them.
    sparse_convert: i32,
    /// An array is too sparse if its highest index exceeds this many times its length; 0 disables the check.
    sparse_ratio: i32,
    /// Arrays up to this highest index are never too sparse.
    sparse_safe: i32,
}

impl Settings {
    const fn new() -> Self {
        Settings {
            decode_invalid_numbers: 1,
            decode_max_depth: 1000,
            encode_invalid_numbers: 0,
            encode_keep_buffer: 1,
            encode_max_depth: 1000,
            encode_number_precision: 14,
            sparse_convert: 0,
            sparse_ratio: 2,
            sparse_safe: 10,
        }
    }

    /// Returns the settings for the running function.
    fn of(lua: Stack) -> Self {
        lua.data(upvalue(1)).map_or_else(|| OF_SCRIPT.get(), Cell::get)
    }

    /// Changes one of the settings for the running function.
    fn set(lua: Stack, field: Field, value: i32) {
        let mut settings = Settings::of(lua);
        *field(&mut settings) = value;
        match lua.data::<Cell<Self>>(upvalue(1)) {
            Some(own) => own.set(settings),
            None => OF_SCRIPT.set(settings),
        }
    }
}

/// Selects one of the settings.
type Field = fn(&mut Settings) -> &mut i32;

thread_local! {
    /// The settings of the global `cjson`. Unlike in Redis, a change ends with its script. Otherwise it would apply to
    /// later scripts on only some threads or machines.
    static OF_SCRIPT: Cell<Settings> = const { Cell::new(Settings::new()) };
}

/// Resets the settings of the global `cjson` to their defaults.
pub(super) fn reset() {
    OF_SCRIPT.set(Settings::new());
}

/// Pushes the global `cjson`.
pub(super) fn push(lua: Stack) {
    lua.push_nil();
    push_instance(lua);
}

/// Replaces the top value, which determines the settings, by the library.
fn push_instance(lua: Stack) {
    lua.push_table(0, FUNCTIONS.len() + 3);
    lua.insert(-2);
    for (name, function) in FUNCTIONS {
        lua.push_value(-1);
        lua.push_function(function, 1);
        lua.raw_set_field(-3, name);
    }
    lua.pop(1);
    lua.push_null();
    lua.raw_set_field(-2, "null");
    set_text(lua, "_NAME", "cjson");
    set_text(lua, "_VERSION", "2.1.0");
}

extern "C-unwind" fn new(lua: Stack) -> c_int {
    lua.push_data(Cell::new(Settings::new()));
    push_instance(lua);
    1
}

/// Extends the arguments to `count` with `nil`; raises an error if there are more.
fn set_arguments(lua: Stack, count: i32) {
    if lua.top() > count {
        lua.refuse_argument(count + 1, &[b"found too many arguments"]);
    }
    lua.set_top(count);
}

/// Sets a setting to an argument, if given, and pushes its value.
fn number(lua: Stack, argument: i32, field: Field, min: i32, max: i32) {
    if lua.kind(argument) != Kind::Nil {
        let value = lua.check_int(argument);
        if !(min..=max).contains(&value) {
            let (mut least, mut most) = (itoa::Buffer::new(), itoa::Buffer::new());
            let (least, most) = (least.format(min).as_bytes(), most.format(max).as_bytes());
            lua.refuse_argument(1, &[b"expected integer between ", least, b" and ", most]);
        }
        Settings::set(lua, field, value);
    }
    lua.push_number(f64::from(*field(&mut Settings::of(lua))));
}

/// Like [`number`], but for a setting that is one of these words. `false` and `true` stand for the first two.
fn choice(lua: Stack, argument: i32, field: Field, words: &[&str]) {
    match lua.kind(argument) {
        Kind::Nil => {}
        Kind::Boolean => Settings::set(lua, field, lua.boolean(argument).into()),
        _ => {
            let word = lua.check_bytes(argument);
            let Some(at) = words.iter().position(|known| known.as_bytes() == word) else {
                lua.refuse_argument(argument, &[b"invalid option '", word, b"'"]);
            };
            Settings::set(lua, field, at as i32);
        }
    }
    match *field(&mut Settings::of(lua)) {
        value @ 0..2 => lua.push_boolean(value == 1),
        value => lua.push_bytes(words.get(value as usize).unwrap_or(&"").as_bytes()),
    }
}

/// A setting that is on or off.
const SWITCH: [&str; 2] = ["off", "on"];

extern "C-unwind" fn decode_invalid_numbers(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    choice(lua, 1, |it| &mut it.decode_invalid_numbers, &SWITCH);
    1
}

extern "C-unwind" fn decode_max_depth(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    number(lua, 1, |it| &mut it.decode_max_depth, 1, i32::MAX);
    1
}

extern "C-unwind" fn encode_invalid_numbers(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    choice(lua, 1, |it| &mut it.encode_invalid_numbers, &["off", "on", "null"]);
    1
}

extern "C-unwind" fn encode_keep_buffer(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    choice(lua, 1, |it| &mut it.encode_keep_buffer, &SWITCH);
    1
}

extern "C-unwind" fn encode_max_depth(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    number(lua, 1, |it| &mut it.encode_max_depth, 1, i32::MAX);
    1
}

extern "C-unwind" fn encode_number_precision(lua: Stack) -> c_int {
    set_arguments(lua, 1);
    number(lua, 1, |it| &mut it.encode_number_precision, 1, 14);
    1
}

extern "C-unwind" fn encode_sparse_array(lua: Stack) -> c_int {
    set_arguments(lua, 3);
    choice(lua, 1, |it| &mut it.sparse_convert, &SWITCH);
    number(lua, 2, |it| &mut it.sparse_ratio, 0, i32::MAX);
    number(lua, 3, |it| &mut it.sparse_safe, 0, i32::MAX);
    3
}
