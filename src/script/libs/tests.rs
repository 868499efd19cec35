//! Runs the scripts of `cases.lua`, and property tests.

use mlua::{HookTriggers, Lua, Value};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Creates a state with the libraries, in which scripts may use `try` of `cases.lua`.
fn state() -> Lua {
    let lua = Lua::new();
    super::install(&lua, usize::MAX).expect("there is memory");
    lua
}

/// Returns the result or error of a script, in the form of `cases.lua`.
fn run(lua: &Lua, script: &str) -> String {
    let returned = lua.load(script).set_name("=user_script").eval::<Value>();
    let bytes = match returned {
        Err(error) => error.to_string().lines().next().unwrap_or_default().into(),
        Ok(value) if value.is_nil() || value.is_light_userdata() => b"nil".to_vec(),
        Ok(value) => lua.coerce_string(value).unwrap().expect("a string").as_bytes().to_vec(),
    };
    let text = bytes.iter().map(|&byte| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    text.collect::<String>().trim_start_matches("runtime error: ").to_owned()
}

#[test]
fn scripts_return_what_redis_returns() {
    let lua = state();
    let mut lines = include_str!("cases.lua").lines().filter(|line| !line.starts_with("-- "));
    let functions = lines.next().expect("a first line");
    let (mut count, mut script) = (0, "");
    for line in lines {
        match line.strip_prefix("--> ") {
            Some(expected) => {
                count += 1;
                let returned = run(&lua, &format!("{functions} {script}"));
                assert_eq!(returned, expected, "{script}");
            }
            None => script = line,
        }
    }
    assert!(count > 100, "{count} cases");
}

#[test]
fn each_instance_has_its_settings() {
    let lua = state();
    assert_eq!(run(&lua, "return select(3, cjson.encode_sparse_array(false, 2, 11))"), "11");
    let script = "local own = cjson.new() own.encode_max_depth(5)
        return select(3, own.encode_sparse_array()) .. own.encode_max_depth() .. cjson.encode_max_depth()";
    assert_eq!(run(&lua, script), "1051000");
    super::reset();
    assert_eq!(run(&lua, "return select(3, cjson.encode_sparse_array())"), "10");
}

/// Errors leave no state behind, whatever was being written or read.
#[test]
fn memory_that_is_lacking_is_an_error() {
    const LIMIT: usize = 4 << 20;
    let lua = Lua::new();
    super::install(&lua, LIMIT).unwrap();
    lua.set_memory_limit(lua.used_memory() + LIMIT).unwrap();
    for script in [
        "return cjson.decode('[' .. ('[1],'):rep(300000) .. '1]')",
        "local t = {} for i = 1, 1000 do t[i] = ('x'):rep(1000) end return #cjson.encode({t, t, t, t, t})",
        "local t = {} for i = 1, 100 do t[i] = t end return cmsgpack.pack(t)",
        "local t = {} for i = 1, 10 do t = {t, t, t, t, t, t, t} end return cjson.encode(t)",
        "local j = cjson.new() j.encode_sparse_array(false, 0) return j.encode({[2^31 - 1] = 1})",
        "return cmsgpack.unpack('\\221\\255\\255\\255\\255' .. ('\\145\\1'):rep(300000))",
    ] {
        let error = run(&lua, script);
        assert!(error.contains("not enough memory"), "{script}: {error}");
        lua.gc_collect().unwrap();
        assert_eq!(run(&lua, "return cjson.encode(cjson.decode('[1,\"\\\\n\"]'))"), "[1,\"\\n\"]");
    }
}

/// The hook that kills scripts also ends a long-running function.
#[test]
fn long_work_can_be_ended() {
    let lua = state();
    let never = HookTriggers::new().every_nth_instruction(1 << 30);
    lua.set_hook(never, |_, _| Err(mlua::Error::runtime("ended"))).unwrap();
    for script in [
        "local t = {} for i = 1, 20000 do t[i] = i end return cjson.encode(t)",
        "return cjson.decode('[' .. ('1,'):rep(20000) .. '1]')",
        "local t = {} for i = 1, 20000 do t[i] = i end return cmsgpack.pack(t)",
        "return cmsgpack.unpack('\\220\\100\\0' .. ('\\1'):rep(25600))",
    ] {
        assert!(run(&lua, script).contains("ended"), "{script}");
    }
}

/// Data that all formats support.
#[derive(Clone, Debug)]
enum Data {
    Boolean(bool),
    Number(f64),
    Text(Vec<u8>),
    Array(Vec<Data>),
    Object(BTreeMap<Vec<u8>, Data>),
}

impl Data {
    fn any(number: impl Strategy<Value = f64> + 'static) -> impl Strategy<Value = Data> {
        let leaf = prop_oneof![
            any::<bool>().prop_map(Data::Boolean),
            number.prop_map(Data::Number),
            vec(any::<u8>(), 0..40).prop_map(Data::Text),
        ];
        leaf.prop_recursive(6, 100, 20, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..20).prop_map(Data::Array),
                btree_map(vec(any::<u8>(), 0..10), inner, 1..20).prop_map(Data::Object),
            ]
        })
    }

    fn value(&self, lua: &Lua) -> mlua::Result<Value> {
        Ok(match self {
            Data::Boolean(value) => Value::Boolean(*value),
            Data::Number(value) => Value::Number(*value),
            Data::Text(value) => Value::String(lua.create_string(value)?),
            Data::Array(values) => {
                let values: Result<Vec<_>, _> = values.iter().map(|data| data.value(lua)).collect();
                Value::Table(lua.create_sequence_from(values?)?)
            }
            Data::Object(values) => {
                let table = lua.create_table()?;
                for (key, data) in values {
                    table.raw_set(lua.create_string(key)?, data.value(lua)?)?;
                }
                Value::Table(table)
            }
        })
    }
}

/// Returns whether data survives a round trip through a library.
fn returns(data: &Data, round_trip: &str) -> bool {
    let lua = state();
    let equal = "local function equal(a, b)
        if type(a) ~= 'table' or type(b) ~= 'table' then return a == b end
        for k, v in pairs(a) do if not equal(v, b[k]) then return false end end
        for k in pairs(b) do if a[k] == nil then return false end end
        return true
    end
    local value = ...";
    let check = lua.load(format!("{equal} return equal(value, {round_trip})"));
    check.call(data.value(&lua).unwrap()).unwrap()
}

/// Generates numbers that JSON represents exactly.
fn decimals() -> impl Strategy<Value = f64> {
    (-99_999_999i64..99_999_999).prop_map(|thousandths| thousandths as f64 / 1000.0)
}

/// Generates all doubles but NaN.
fn doubles() -> impl Strategy<Value = f64> {
    any::<f64>().prop_filter("a number", |number| !number.is_nan())
}

/// Patterns for random JSON, and for formats of `struct`.
const JSON: &str = r#"[\[\]{}:,"\\utrefalsn0-9.+xXpP -]{0,40}"#;
const FORMAT: &str = "[!<>bBhHlLTiIcsfdx 0-9]{0,12}";

proptest! {
    #[test]
    fn json_is_read_as_it_was_written(data in Data::any(decimals())) {
        prop_assert!(returns(&data, "cjson.decode(cjson.encode(value))"));
    }

    #[test]
    fn messages_are_read_as_they_were_written(data in Data::any(doubles())) {
        prop_assert!(returns(&data, "cmsgpack.unpack(cmsgpack.pack(value))"));
    }

    #[test]
    fn integers_of_any_size_are_read_as_they_were_packed(value: i32, size in 4..9, order in "[<>]", start in "b{0,9}") {
        let format = format!("!{order}{start}i{size}");
        let lua = state();
        let script = "local format, value, count = ...
            local fill = {} for i = 1, count do fill[i] = i end fill[count + 1] = value
            local packed = struct.pack(format, unpack(fill))
            local values = {struct.unpack(format, packed)}
            return values[count + 1] == value and values[count + 2] == #packed + 1 and struct.size(format) == #packed";
        let is_equal: bool = lua.load(script).call((format.as_str(), value, start.len())).unwrap();
        prop_assert!(is_equal, "{}", format);
    }

    /// Random data and formats give a result or an error, never a crash.
    #[test]
    fn any_bytes_can_be_read(bytes in vec(any::<u8>(), 0..60), json in JSON, format in FORMAT) {
        let lua = state();
        // Lua's own `pcall` asserts that there are few results, so discard them.
        let script = "local bytes, json, format = ...
            local function try(f, ...) pcall(function(...) f(...) end, ...) end
            try(cmsgpack.unpack, bytes) try(cjson.decode, bytes) try(cjson.decode, json)
            try(struct.size, format) try(struct.unpack, format, bytes) try(struct.pack, format, 1, bytes, 2, 3)
            try(struct.unpack, bytes, bytes) try(struct.pack, bytes, bytes, bytes)";
        let arguments = (lua.create_string(&bytes).unwrap(), json, format);
        lua.load(script).call::<()>(arguments).unwrap();
    }
}
