//! The libraries for scripts in addition to Lua's own: `cjson`, `cmsgpack`, `struct` and `bit`, compatible with
//! redis-server 7.0 down to its error texts and quirks.
//!
//! Lua calls their functions directly, and Lua errors leave a function without unwinding. So these functions must not
//! own anything that needs dropping: their output is in the [`scratch`](super::stack::scratch), and their results are
//! on Lua's stack. None recurses deeper than sixteen calls, since scripts control the nesting of data.

mod bits;
mod cjson;
mod cmsgpack;
mod structs;

use super::stack::{Ended, Function, GLOBALS, Stack};
use std::cell::Cell;

thread_local! {
    /// Maximum size of a function's output: more would not fit into the Lua state of this worker.
    static TEXT_MAX: Cell<usize> = const { Cell::new(usize::MAX) };
    /// Number of values read and written.
    static STEPS: Cell<u32> = const { Cell::new(0) };
}

/// Resets the settings of the libraries that the last script of this thread has changed.
pub(super) fn reset() {
    cjson::reset();
}

/// Adds the libraries to the globals of a state with this memory limit.
///
/// # Errors
///
/// There is not enough memory.
pub(super) fn install(lua: &mlua::Lua, memory: usize) -> mlua::Result<()> {
    TEXT_MAX.set(memory);
    let ended = Stack::of(lua)?.protect(&mut |lua| {
        for (name, push) in [
            ("bit", bits::push as fn(Stack)),
            ("cjson", cjson::push),
            ("cmsgpack", cmsgpack::push),
            ("struct", structs::push),
        ] {
            push(lua);
            lua.raw_set_field(GLOBALS, name);
        }
    });
    match ended {
        Ended::Well => Ok(()),
        _ => Err(mlua::Error::MemoryError("not enough memory".to_owned())),
    }
}

/// Pushes a table of functions.
fn push_functions(lua: Stack, functions: &[(&str, Function)]) {
    lua.push_table(0, functions.len());
    for &(name, function) in functions {
        lua.push_function(function, 0);
        lua.raw_set_field(-2, name);
    }
}

/// Sets a field of the table on the top to a string.
fn set_text(lua: Stack, name: &str, text: &str) {
    lua.push_bytes(text.as_bytes());
    lua.raw_set_field(-2, name);
}

/// Reserves space for `count` more bytes; raises Lua's memory error if the text would be too long.
fn reserve(lua: Stack, text: &mut Vec<u8>, count: usize) {
    if count > text.capacity() - text.len() {
        let (length, max) = (text.len().saturating_add(count), TEXT_MAX.get());
        if length > max {
            lua.set_top(0);
            lua.push_bytes(b"not enough memory: the text is larger than script-memory-max allows");
            lua.raise();
        }
        text.reserve_exact(length.max(text.capacity() * 2).min(max) - text.len());
    }
}

/// Returns the maximum size of a function's output, which also applies to the results of scripts.
pub(super) fn text_max() -> usize {
    TEXT_MAX.get()
}

/// Must be called for each value that is read or written. From time to time, it calls the hook that checks whether to
/// kill the script. Lua itself does so only between the instructions of a script.
pub(super) fn step(lua: Stack) {
    const STEPS_BETWEEN: u32 = 1 << 14;
    let steps = STEPS.get().wrapping_add(1);
    STEPS.set(steps);
    if steps.is_multiple_of(STEPS_BETWEEN) {
        lua.call_hook();
    }
}

#[cfg(test)]
mod tests;
