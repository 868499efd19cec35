//! The environment of a function library while it is loaded: it can register functions, and do almost nothing else.

use super::api;
use super::convert::push_error;
use super::guard::{push_shared, refuse_missing};
use super::header::Flags;
use super::library::{BYTES_MAX, Function, TOO_LARGE, is_name};
use super::registered::LOADING;
use super::stack::{Kind, Stack};
use std::ffi::c_int;

/// Pushes the globals for a library that is being loaded: only `redis`, which those from Valkey call `server`.
pub(super) fn push_globals(lua: Stack) {
    lua.push_table(0, 2);
    api::push_constants(lua);
    lua.push_function(register_function, 0);
    lua.raw_set_field(-2, "register_function");
    refuse_missing(lua);
    push_shared(lua);
    lua.push_value(lua.top());
    lua.raw_set_field(-4, "server");
    lua.raw_set_field(-3, "redis");
    lua.pop(1);
    refuse_missing(lua);
}

/// Stack indexes of the arguments.
const NAME: i32 = 1;
const CALLBACK: i32 = 2;
const DESCRIPTION: i32 = 3;
const FLAGS: i32 = 4;

extern "C-unwind" fn register_function(lua: Stack) -> c_int {
    let arranged = match lua.top() {
        1 => arrange(lua),
        2 => check_positional(lua),
        _ => Err("ERR wrong number of arguments to redis.register_function"),
    };
    let registered = arranged.and_then(|()| {
        let flags = read_flags(lua)?;
        lua.push_value(CALLBACK);
        let number = lua.keep();
        register(lua, flags, number).inspect_err(|_| lua.forget(number))
    });
    if let Err(text) = registered {
        push_error(lua, text.as_bytes());
        lua.raise();
    }
    0
}

fn check_positional(lua: Stack) -> Result<(), &'static str> {
    lua.set_top(FLAGS);
    if !is_string(lua, NAME) {
        return Err("ERR first argument to redis.register_function must be a string");
    }
    if lua.kind(CALLBACK) != Kind::Function {
        return Err("ERR second argument to redis.register_function must be a function");
    }
    Ok(())
}

fn is_string(lua: Stack, at: i32) -> bool {
    matches!(lua.kind(at), Kind::String | Kind::Number)
}

/// Moves the fields of a table to the indexes of positional arguments.
fn arrange(lua: Stack) -> Result<(), &'static str> {
    if lua.kind(1) != Kind::Table {
        return Err(
            "ERR calling redis.register_function with a single argument is only applicable to Lua table (representing \
             named arguments).",
        );
    }
    // Below the table, which is last.
    for _ in NAME..=FLAGS {
        lua.push_nil();
        lua.insert(1);
    }
    let table = FLAGS + 1;
    lua.push_nil();
    while lua.next(table) {
        if lua.kind(-2) != Kind::String {
            return Err("ERR named argument key given to redis.register_function is not a string");
        }
        let is =
            |name: &str| lua.bytes(-2).is_some_and(|key| key.eq_ignore_ascii_case(name.as_bytes()));
        let index = if is("function_name") {
            if !is_string(lua, -1) {
                return Err(
                    "ERR function_name argument given to redis.register_function must be a string",
                );
            }
            NAME
        } else if is("description") {
            if !is_string(lua, -1) {
                return Err(
                    "ERR description argument given to redis.register_function must be a string",
                );
            }
            DESCRIPTION
        } else if is("callback") {
            if lua.kind(-1) != Kind::Function {
                return Err(
                    "ERR callback argument given to redis.register_function must be a function",
                );
            }
            CALLBACK
        } else if is("flags") {
            if lua.kind(-1) != Kind::Table {
                return Err(
                    "ERR flags argument to redis.register_function must be a table representing function flags",
                );
            }
            FLAGS
        } else {
            return Err("ERR unknown argument given to redis.register_function");
        };
        lua.replace(index);
    }
    if lua.kind(NAME) == Kind::Nil {
        return Err("ERR redis.register_function must get a function name argument");
    }
    if lua.kind(CALLBACK) == Kind::Nil {
        return Err("ERR redis.register_function must get a callback argument");
    }
    Ok(())
}

fn read_flags(lua: Stack) -> Result<Flags, &'static str> {
    let mut flags = Flags::default();
    if lua.kind(FLAGS) != Kind::Table {
        return Ok(flags);
    }
    for at in 1.. {
        lua.raw_item(FLAGS, at);
        if lua.kind(-1) == Kind::Nil {
            break;
        }
        let name = if lua.kind(-1) == Kind::String { lua.bytes(-1) } else { None };
        let is_it = |known: &&(&str, Flags)| {
            name.is_some_and(|name| name.eq_ignore_ascii_case(known.0.as_bytes()))
        };
        let Some((_, flag)) = Flags::NAMED.iter().find(is_it) else {
            return Err("ERR unknown flag given");
        };
        flags.add(*flag);
        lua.pop(1);
    }
    Ok(flags)
}

/// Records a function with its reference in Lua. Must not call Lua functions that may raise an error.
fn register(lua: Stack, flags: Flags, number: i32) -> Result<(), &'static str> {
    let name = lua.bytes(NAME).unwrap_or_default();
    if !is_name(name) {
        return Err(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        );
    }
    let name = String::from_utf8_lossy(name).into_owned();
    let description = match lua.kind(DESCRIPTION) {
        Kind::Nil | Kind::None => None,
        _ => lua.bytes(DESCRIPTION).map(<[u8]>::to_vec),
    };
    LOADING.with_borrow_mut(|loading| {
        let Some((registered, _)) = loading else {
            return Err("ERR redis.register_function can only be called on FUNCTION LOAD command");
        };
        if registered.iter().any(|(other, _)| other.name == name) {
            return Err("ERR Function already exists in the library");
        }
        let function = Function { name, description, flags };
        let bytes: usize = registered.iter().map(|(function, _)| function.bytes()).sum();
        if bytes + function.bytes() > BYTES_MAX {
            return Err(TOO_LARGE);
        }
        registered.push((function, number));
        Ok(())
    })
}
