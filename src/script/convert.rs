//! Converts replies to Lua values, and Lua values to replies.

use super::libs::{step, text_max};
use super::run::{Level, current};
use super::stack::{Kind, Stack};
use crate::collections::double;
use crate::resp::{Output, Proto, Reply, parse_int};

/// Results that are nested deeper contain an error instead of the rest.
const NESTED_MAX: usize = 7_996;

const TOO_LARGE: &[u8] =
    b"ERR Error running script: its result is larger than script-memory-max allows";

/// Pushes the value of the reply at the front of `input`, and consumes it.
pub(super) fn push_reply(lua: Stack, input: &mut &[u8]) {
    if !lua.has_room(6) {
        lua.fail(&[b"stack overflow"]);
    }
    if let Some(text) = short_text(input) {
        return lua.push_bytes(text);
    }
    let Some((marker, line)) = next_line(input) else { return lua.push_nil() };
    let length = || parse_int(line).and_then(|length| usize::try_from(length).ok());
    match marker {
        b'+' => push_field(lua, "ok", line),
        b'-' => {
            push_error(lua, line);
            lua.push_boolean(true);
            lua.raw_set_field(-2, "ignore_error_stats_update");
        }
        b':' => lua.push_number(parse_int(line).unwrap_or_default() as f64),
        b'#' => lua.push_boolean(line == b"t"),
        b',' => {
            lua.push_table(0, 1);
            lua.push_number(double::parse(line).unwrap_or(f64::NAN));
            lua.raw_set_field(-2, "double");
        }
        b'(' => push_field(lua, "big_number", line),
        b'$' => match length() {
            Some(length) => lua.push_bytes(take(input, length)),
            None => lua.push_boolean(false),
        },
        b'=' => {
            let text = take(input, length().unwrap_or_default());
            let (format, text) = text.split_at(text.len().min(3));
            lua.push_table(0, 1);
            lua.push_table(0, 2);
            lua.push_bytes(text.get(1..).unwrap_or_default());
            lua.raw_set_field(-2, "string");
            lua.push_bytes(format);
            lua.raw_set_field(-2, "format");
            lua.raw_set_field(-2, "verbatim_string");
        }
        b'*' => match length() {
            Some(length) => {
                lua.push_table(length, 0);
                for at in 1..=length {
                    push_reply(lua, input);
                    lua.raw_set_item(-2, at as i32);
                }
            }
            None => lua.push_boolean(false),
        },
        b'%' | b'~' => {
            let (length, is_map) = (length().unwrap_or_default(), marker == b'%');
            lua.push_table(0, 1);
            lua.push_table(0, length);
            for _ in 0..length {
                push_reply(lua, input);
                if is_map {
                    push_reply(lua, input);
                } else {
                    lua.push_boolean(true);
                }
                lua.raw_set(-3);
            }
            lua.raw_set_field(-2, if is_map { "map" } else { "set" });
        }
        b'|' => {
            // Attributes of the reply; scripts do not see them.
            for _ in 0..2 * length().unwrap_or_default() {
                push_reply(lua, input);
                lua.pop(1);
            }
            push_reply(lua, input);
        }
        _ => lua.push_nil(),
    }
}

/// Consumes a string of less than a hundred bytes, if there is one. This is the most frequent reply.
fn short_text<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let digit = |byte: u8| usize::from(byte - b'0');
    let (start, length) = match **input {
        [b'$', a @ b'0'..=b'9', b'\r', _, ..] => (4, digit(a)),
        [b'$', a @ b'0'..=b'9', b @ b'0'..=b'9', b'\r', _, ..] => (5, 10 * digit(a) + digit(b)),
        _ => return None,
    };
    *input = &input[start..];
    Some(take(input, length))
}

/// Consumes a line. Returns its first byte, and the rest without the line break.
fn next_line<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    // Lines are short.
    let end = input.iter().position(|&byte| byte == b'\r')?;
    let (line, rest) = input.split_at(end);
    *input = rest.get(2..).unwrap_or_default();
    let (marker, line) = line.split_first()?;
    Some((*marker, line))
}

/// Consumes `length` bytes and the line break after them.
fn take<'a>(input: &mut &'a [u8], length: usize) -> &'a [u8] {
    let (taken, rest) = input.split_at(length.min(input.len()));
    *input = rest.get(2..).unwrap_or_default();
    taken
}

fn push_field(lua: Stack, name: &str, value: &[u8]) {
    lua.push_table(0, 1);
    lua.push_bytes(value);
    lua.raw_set_field(-2, name);
}

/// Returns a string as C reads it: up to the first NUL byte.
fn as_c(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

/// Returns the text of an error, as C reads it and without line breaks around it.
pub(super) fn as_text(text: &[u8]) -> &[u8] {
    let is_text = |byte: &u8| !matches!(byte, b'\r' | b'\n');
    let text = as_c(text);
    let start = text.iter().position(is_text).unwrap_or(text.len());
    let end = text.iter().rposition(is_text).map_or(start, |end| end + 1);
    &text[start..end]
}

/// Pushes an error as a table, as scripts see it: `text` includes the code.
pub(super) fn push_error(lua: Stack, text: &[u8]) {
    let text = as_text(text);
    lua.push_table(0, 2);
    if memchr::memchr(b' ', text).is_some() {
        lua.push_bytes(text);
    } else {
        lua.push_bytes(b"ERR ");
        lua.push_bytes(text);
        lua.concat(2);
    }
    lua.raw_set_field(-2, "err");
}

/// Writes the top value as the script's result.
pub(super) fn write_result(lua: Stack) {
    if lua.kind(-1) == Kind::Table {
        return write_tables(lua);
    }
    step(lua);
    if let Some(run) = current() {
        write_single(lua, run.proto, &mut Reply::new(run.reply, run.client_proto));
    }
}

/// Pops the table on the top and writes it as the script's result. This may take long, and the result may be much larger
/// than the values in memory, if a table contains another one several times.
fn write_tables(lua: Stack) {
    if let Some(run) = current() {
        run.state.nesting.clear();
    }
    loop {
        step(lua);
        // Not kept across `step`, which may call the hook: that uses the run as well.
        let Some(run) = current() else { return };
        let (out, nesting) = (&mut run.state.result, &mut run.state.nesting);
        // Tables are written element by element, other values at once.
        if let Some(level) = write_value(lua, (run.proto, run.client_proto), out, nesting.len()) {
            nesting.push(level);
        }
        if out.len() > text_max() {
            // Frees the memory immediately.
            out.clear();
            lua.set_top(0);
            push_error(lua, TOO_LARGE);
            lua.raise();
        }
        // Find the next value to write, and leave finished tables.
        loop {
            let Some(level) = nesting.last_mut() else { return };
            let found = match level {
                Level::Array(next) => {
                    lua.raw_item(-1, *next);
                    *next += 1;
                    lua.kind(-1) != Kind::Nil || {
                        lua.pop(1);
                        false
                    }
                }
                Level::Value => {
                    // The value is below its key, because the key was written first.
                    *level = Level::Map;
                    lua.push_value(-2);
                    lua.remove(-3);
                    true
                }
                Level::Map => {
                    lua.next(-2) && {
                        // Table, key, value, and a copy of the key to write.
                        *level = Level::Value;
                        lua.insert(-2);
                        lua.push_value(-1);
                        true
                    }
                }
                Level::Set => {
                    lua.next(-2) && {
                        lua.pop(1);
                        lua.push_value(-1);
                        true
                    }
                }
            };
            if found {
                break;
            }
            lua.pop(1);
            nesting.pop();
        }
    }
}

/// Writes and pops the top value. A table whose elements follow stays on the stack, and its level is returned.
fn write_value(
    lua: Stack,
    (script, client): (Proto, Proto),
    out: &mut Output,
    depth: usize,
) -> Option<Level> {
    let mut reply = Reply::new(out, client);
    if depth >= NESTED_MAX || !lua.has_room(5) {
        out.extend(b"-ERR reached lua stack limit\r\n");
        lua.pop(1);
        return None;
    }
    if lua.kind(-1) == Kind::Table {
        let level = store_table(lua, &mut reply);
        if level.is_some() {
            return level;
        }
    } else {
        write_single(lua, script, &mut reply);
    }
    lua.pop(1);
    None
}

/// Writes the top value, which is no table.
fn write_single(lua: Stack, script: Proto, reply: &mut Reply<'_>) {
    match lua.kind(-1) {
        Kind::String => reply.bulk(lua.bytes(-1).unwrap_or_default()),
        Kind::Number => reply.int(to_int(lua.number(-1))),
        Kind::Boolean => match (lua.boolean(-1), script) {
            (value, Proto::Resp3) => reply.boolean(value),
            (true, Proto::Resp2) => reply.int(1),
            (false, Proto::Resp2) => reply.null(),
        },
        _ => reply.null(),
    }
}

/// Converts like C on x86-64: a number out of range becomes the minimum integer.
fn to_int(value: f64) -> i64 {
    let fits = value >= i64::MIN as f64 && value < -(i64::MIN as f64);
    if fits { value as i64 } else { i64::MIN }
}

/// Writes a table that represents a single value. For any other table, writes the header and returns its level.
fn store_table(lua: Stack, reply: &mut Reply<'_>) -> Option<Level> {
    let is = |name: &str, kind| {
        lua.raw_field(-1, name);
        let found = lua.kind(-1) == kind;
        if !found {
            lua.pop(1);
        }
        found
    };
    if is("err", Kind::String) {
        write_line(as_text(lua.bytes(-1).unwrap_or_default()), reply.out, b'-');
    } else if is("ok", Kind::String) {
        write_line(as_c(lua.bytes(-1).unwrap_or_default()), reply.out, b'+');
    } else if is("double", Kind::Number) {
        reply.double(lua.number(-1));
    } else if is("big_number", Kind::String) {
        let digits = lua.bytes(-1).unwrap_or_default();
        match reply.proto {
            Proto::Resp2 => {
                reply.header(b'$', digits.len());
                write_text(digits, reply.out);
            }
            Proto::Resp3 => write_line(digits, reply.out, b'('),
        }
    } else if is("verbatim_string", Kind::Table) {
        lua.raw_field(-1, "format");
        lua.raw_field(-2, "string");
        if (lua.kind(-2), lua.kind(-1)) != (Kind::String, Kind::String) {
            lua.pop(3);
            return write_header(lua, reply);
        }
        let text = lua.bytes(-1).unwrap_or_default();
        match reply.proto {
            Proto::Resp2 => reply.bulk(text),
            Proto::Resp3 => {
                // Exactly three letters, padded with spaces.
                let mut format = [b' '; 3];
                let given = as_c(lua.bytes(-2).unwrap_or_default());
                format.iter_mut().zip(given).for_each(|(to, from)| *to = *from);
                reply.header(b'=', text.len() + 4);
                reply.out.extend(&format);
                reply.out.extend(b":");
                reply.out.extend(text);
                reply.out.extend(b"\r\n");
            }
        }
        lua.pop(2);
    } else {
        return write_header(lua, reply);
    }
    lua.pop(1);
    None
}

/// Writes the header of a map, a set or an array. The table with the elements replaces the top value.
fn write_header(lua: Stack, reply: &mut Reply<'_>) -> Option<Level> {
    for (name, level) in [("map", Level::Map), ("set", Level::Set)] {
        lua.raw_field(-1, name);
        if lua.kind(-1) != Kind::Table {
            lua.pop(1);
            continue;
        }
        lua.remove(-2);
        let mut count = 0;
        lua.push_nil();
        while lua.next(-2) {
            lua.pop(1);
            count += 1;
        }
        match level {
            Level::Map => reply.map(count),
            _ => reply.set(count),
        }
        lua.push_nil();
        return Some(level);
    }
    let mut count = 0;
    loop {
        lua.raw_item(-1, count + 1);
        let is_end = lua.kind(-1) == Kind::Nil;
        lua.pop(1);
        if is_end {
            break;
        }
        count += 1;
    }
    reply.array(count as usize);
    Some(Level::Array(1))
}

/// Writes a line; line breaks in it become spaces.
fn write_line(text: &[u8], out: &mut Output, marker: u8) {
    out.extend(&[marker]);
    write_text(text, out);
}

fn write_text(text: &[u8], out: &mut Output) {
    for (number, part) in text.split(|byte| matches!(byte, b'\r' | b'\n')).enumerate() {
        out.extend(if number > 0 { b" " } else { b"" });
        out.extend(part);
    }
    out.extend(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Args, ArgsBuf, Error};
    use crate::script::{Engine, Host, Invocation, Script, digest};

    /// A host that kills the script at this number of checks.
    struct Patience(u32);

    impl Host for Patience {
        fn call(&mut self, _: Args<'_>, _: Proto, reply: &mut Output) -> bool {
            reply.extend(b"+OK\r\n");
            false
        }

        fn knows(&self, _: Args<'_>) -> bool {
            true
        }

        fn is_killed(&mut self) -> bool {
            self.0 -= 1;
            self.0 == 0
        }
    }

    /// Returns the size of a result that is much larger than its tables.
    fn doubled(times: u32, patience: u32) -> Result<usize, Error> {
        let text = format!("local t={{1}} for i=1,{times} do t={{t,t}} end return t");
        let args = ArgsBuf::build(&[b"EVAL", text.as_bytes(), b"0"]);
        let mut engine = Engine::new(2 << 20, false)?;
        let script = engine.compile(&Script::new(digest(text.as_bytes()), text.as_bytes())?)?;
        let call = Invocation { args: args.args(), keys: 0, proto: Proto::Resp2 };
        let mut output = Output::default();
        let reply = &mut Reply::new(&mut output, Proto::Resp2);
        engine.run(script, &call, &mut Patience(patience), reply)?;
        Ok(output.len())
    }

    #[test]
    fn results_are_bounded_and_end_with_their_script() {
        // Each innermost table is `*1` and `:1`, and there is a `*2` for each pair.
        assert_eq!(doubled(16, 1000), Ok((1 << 16) * 12 - 4));
        assert_eq!(doubled(30, 1000).unwrap_err().text().as_bytes(), TOO_LARGE);
        let killed = doubled(16, 5).unwrap_err();
        assert!(killed.text().starts_with("ERR Script killed by user"), "{}", killed.text());
    }
}
