//! Lua's C API as methods. All code that runs inside scripts uses them, and contains no other `unsafe`.
//!
//! Most methods may raise a Lua error, which leaves all frames up to the protected call at once, like C's `longjmp`. So
//! they must only be called inside [`Stack::protected_call`], by functions that own nothing that needs dropping.

#![allow(
    unsafe_code,
    reason = "measured: a script's call by mlua's own interface takes 2.4 times as long with a memory limit"
)]

mod inside;
mod values;

pub(super) use values::scratch;

use mlua::ffi::{self, lua_State};
use std::ffi::{CStr, c_int, c_void};

/// The stack of a Lua thread, through which its functions access it.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Stack(*mut lua_State);

/// A function that Lua can call. Its arguments are on the stack; it returns the number of results it has pushed.
pub(super) type Function = extern "C-unwind" fn(Stack) -> c_int;

/// A hook that Lua calls after a number of instructions.
pub(super) type Hook = extern "C-unwind" fn(Stack, *mut ffi::lua_Debug);

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// There is no value.
    None,
    /// `nil`.
    Nil,
    /// A boolean.
    Boolean,
    /// A number.
    Number,
    /// A string.
    String,
    /// A table.
    Table,
    /// A function.
    Function,
    /// Anything else.
    Other,
}

/// How a protected call ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ended {
    /// Without an error.
    Well,
    /// With an error, whose value is on the stack.
    Failed,
    /// For lack of memory.
    OutOfMemory,
}

/// Where a function was called from.
pub(super) struct CallSite {
    /// The name of the chunk.
    pub(super) source: &'static CStr,
    /// The line.
    pub(super) line: i64,
}

/// Returns the index of an upvalue of the running function.
pub(super) const fn upvalue(number: i32) -> i32 {
    ffi::lua_upvalueindex(number)
}

/// The index of the table of globals.
pub(super) const GLOBALS: i32 = ffi::LUA_GLOBALSINDEX;

impl Stack {
    /// Returns the stack of a state's main thread.
    pub(super) fn of(lua: &mlua::Lua) -> mlua::Result<Self> {
        let mut state = std::ptr::null_mut();
        // SAFETY: this only copies the address of the main thread, which is valid as long as the state.
        unsafe { lua.exec_raw::<()>((), |raw| state = raw)? };
        Ok(Stack(state))
    }

    /// Returns whether the running C function was called as a statement, which discards its results.
    pub(super) fn is_result_discarded(self) -> bool {
        unsafe extern "C" {
            /// `build.rs` adds it to Lua.
            fn larder_wanted_results(state: *mut lua_State) -> c_int;
        }
        // SAFETY: `self.0` is a thread of a state that exists, and such a thread always has a current call.
        unsafe { larder_wanted_results(self.0) == 0 }
    }

    /// Returns the number of values.
    pub(super) fn top(self) -> i32 {
        // SAFETY: as in every method here, `self.0` is the running thread, or the main thread of a state that exists,
        // and the callers pass valid indexes.
        unsafe { ffi::lua_gettop(self.0) }
    }

    /// Truncates the stack to `top` values, or extends it with `nil`.
    pub(super) fn set_top(self, top: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_settop(self.0, top) }
    }

    /// Drops values from the top.
    pub(super) fn pop(self, count: i32) {
        self.set_top(-count - 1);
    }

    /// Ensures space for more values. Returns false if the stack would be too large.
    pub(super) fn has_room(self, count: i32) -> bool {
        // Lua calls every function with space for this many.
        // SAFETY: as above.
        self.top() + count <= ffi::LUA_MINSTACK
            || unsafe { ffi::lua_checkstack(self.0, count) != 0 }
    }

    /// Returns the type of a value on the stack.
    pub(super) fn kind(self, at: i32) -> Kind {
        match self.type_number(at) {
            ffi::LUA_TNONE => Kind::None,
            ffi::LUA_TNIL => Kind::Nil,
            ffi::LUA_TBOOLEAN => Kind::Boolean,
            ffi::LUA_TNUMBER => Kind::Number,
            ffi::LUA_TSTRING => Kind::String,
            ffi::LUA_TTABLE => Kind::Table,
            ffi::LUA_TFUNCTION => Kind::Function,
            _ => Kind::Other,
        }
    }

    /// Returns whether a value is true.
    pub(super) fn boolean(self, at: i32) -> bool {
        // SAFETY: as above.
        unsafe { ffi::lua_toboolean(self.0, at) != 0 }
    }

    /// Returns the value of a number or numeric string; 0 for anything else.
    pub(super) fn number(self, at: i32) -> f64 {
        // SAFETY: as above.
        unsafe { ffi::lua_tonumber(self.0, at) }
    }

    /// Returns whether a value is a number or a numeric string.
    pub(super) fn is_number(self, at: i32) -> bool {
        // SAFETY: as above.
        unsafe { ffi::lua_isnumber(self.0, at) != 0 }
    }

    /// Returns the length of a string or of the array in a table.
    pub(super) fn length(self, at: i32) -> usize {
        // SAFETY: as above.
        unsafe { ffi::lua_objlen(self.0, at) }
    }

    /// Pushes `nil`.
    pub(super) fn push_nil(self) {
        // SAFETY: as above. Functions are called with space for some values, and check for more before they push them.
        unsafe { ffi::lua_pushnil(self.0) }
    }

    /// Pushes a boolean.
    pub(super) fn push_boolean(self, value: bool) {
        // SAFETY: as above.
        unsafe { ffi::lua_pushboolean(self.0, value.into()) }
    }

    /// Pushes a number.
    pub(super) fn push_number(self, value: f64) {
        // SAFETY: as above.
        unsafe { ffi::lua_pushnumber(self.0, value) }
    }

    /// Pushes a string.
    pub(super) fn push_bytes(self, bytes: &[u8]) {
        // SAFETY: as above; Lua copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.0, bytes.as_ptr().cast(), bytes.len()) }
    }

    /// Pushes a copy of a value.
    pub(super) fn push_value(self, at: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_pushvalue(self.0, at) }
    }

    /// Pushes a function with its upvalues, which are taken from the top.
    pub(super) fn push_function(self, function: Function, upvalues: i32) {
        // SAFETY: as above. A `Stack` has the same representation as the pointer that Lua passes.
        unsafe {
            let function = std::mem::transmute::<Function, ffi::lua_CFunction>(function);
            ffi::lua_pushcclosure(self.0, function, upvalues);
        }
    }

    /// Pushes an address as a key that scripts cannot forge.
    pub(super) fn push_address(self, address: &'static u8) {
        // SAFETY: as above; the pointer is never dereferenced.
        unsafe { ffi::lua_pushlightuserdata(self.0, std::ptr::from_ref(address) as *mut c_void) }
    }

    /// Pushes a new table with room for an array and for other keys.
    pub(super) fn push_table(self, array: usize, others: usize) {
        let count = |count: usize| c_int::try_from(count).unwrap_or(c_int::MAX);
        // SAFETY: as above.
        unsafe { ffi::lua_createtable(self.0, count(array), count(others)) }
    }

    /// Moves the top value to an index, and shifts up those above.
    pub(super) fn insert(self, at: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_insert(self.0, at) }
    }

    /// Replaces another value by the top one.
    pub(super) fn replace(self, at: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_replace(self.0, at) }
    }

    /// Removes a value.
    pub(super) fn remove(self, at: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_remove(self.0, at) }
    }

    /// Replaces the top key by its value in a table, ignoring metatables.
    pub(super) fn raw_get(self, table: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_rawget_(self.0, table) }
    }

    /// Pushes the value of a string key in a table.
    pub(super) fn raw_field(self, table: i32, name: &str) {
        // SAFETY: as above.
        let table = unsafe { ffi::lua_absindex(self.0, table) };
        self.push_bytes(name.as_bytes());
        self.raw_get(table);
    }

    /// Pushes the value of a string key, respecting metatables.
    pub(super) fn field(self, table: i32, name: &'static CStr) {
        // SAFETY: as above.
        unsafe { ffi::lua_getfield_(self.0, table, name.as_ptr()) }
    }

    /// Pushes the value at an index of a table.
    pub(super) fn raw_item(self, table: i32, index: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_rawgeti_(self.0, table, index) }
    }

    /// Pops a key and a value, and sets them in a table, ignoring metatables.
    pub(super) fn raw_set(self, table: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_rawset(self.0, table) }
    }

    /// Sets an index of a table to the top value.
    pub(super) fn raw_set_item(self, table: i32, index: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_rawseti_(self.0, table, index) }
    }

    /// Sets a string key of a table to the top value.
    pub(super) fn raw_set_field(self, table: i32, name: &str) {
        // SAFETY: as above.
        let table = unsafe { ffi::lua_absindex(self.0, table) };
        self.push_bytes(name.as_bytes());
        self.insert(-2);
        self.raw_set(table);
    }

    /// Replaces the key on the top by the next key and its value. Returns false if there is none.
    pub(super) fn next(self, table: i32) -> bool {
        // SAFETY: as above.
        unsafe { ffi::lua_next(self.0, table) != 0 }
    }

    /// Pushes the metatable of a value. Returns false if it has none.
    pub(super) fn push_metatable(self, at: i32) -> bool {
        // SAFETY: as above.
        unsafe { ffi::lua_getmetatable(self.0, at) != 0 }
    }

    /// Makes the table on the top the metatable of a value.
    pub(super) fn set_metatable(self, at: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_setmetatable(self.0, at) };
    }

    /// Joins values on the top into one string.
    pub(super) fn concat(self, count: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_concat(self.0, count) }
    }

    /// Raises the top value as an error.
    pub(super) fn raise(self) -> ! {
        // SAFETY: as above.
        unsafe { ffi::lua_error(self.0) }
    }

    /// Raises an error whose text begins with the location of the call.
    pub(super) fn fail(self, parts: &[&[u8]]) -> ! {
        // If there is no space, the stack can be cleared: the text refers to nothing on it.
        if !self.has_room(parts.len() as i32 + 1) {
            self.set_top(0);
        }
        // SAFETY: as above.
        unsafe { ffi::luaL_where(self.0, 1) };
        parts.iter().for_each(|part| self.push_bytes(part));
        self.concat(parts.len() as i32 + 1);
        self.raise()
    }

    /// Raises an error unless an argument is a table.
    pub(super) fn check_table(self, argument: i32) {
        // SAFETY: as above.
        unsafe { ffi::luaL_checktype(self.0, argument, ffi::LUA_TTABLE) }
    }

    /// Raises an error unless an argument is a function.
    pub(super) fn check_function(self, argument: i32) {
        // SAFETY: as above.
        unsafe { ffi::luaL_checktype(self.0, argument, ffi::LUA_TFUNCTION) }
    }

    /// Returns a string argument; raises an error if it is missing or of another type.
    pub(super) fn check_bytes<'a>(self, argument: i32) -> &'a [u8] {
        let mut length = 0;
        // SAFETY: as for `bytes`.
        unsafe {
            let start = ffi::luaL_checklstring(self.0, argument, &raw mut length);
            std::slice::from_raw_parts(start.cast(), length)
        }
    }

    /// Returns a numeric argument, truncated to 32 bits as in Lua; raises an error otherwise.
    pub(super) fn check_int(self, argument: i32) -> i32 {
        // SAFETY: as above.
        unsafe { ffi::luaL_checkinteger(self.0, argument) as i32 }
    }

    /// Raises an error about an argument.
    pub(super) fn fail_argument(self, argument: i32, text: &'static CStr) -> ! {
        // SAFETY: as above.
        unsafe { ffi::luaL_argerror(self.0, argument, text.as_ptr()) };
        unreachable!("an error was raised")
    }

    /// Calls a function, which is on the stack below its arguments; its results replace both.
    pub(super) fn call(self, arguments: i32, results: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_call(self.0, arguments, results) }
    }

    /// Like [`Stack::call`], but catches errors. If `results` is `None`, returns all results. `handler` is the index of
    /// a function that is called with the error where it is raised, or 0.
    pub(super) fn protected_call(
        self,
        arguments: i32,
        results: Option<i32>,
        handler: i32,
    ) -> Ended {
        let results = results.unwrap_or(ffi::LUA_MULTRET);
        // SAFETY: as above.
        Self::ended(unsafe { ffi::lua_pcall(self.0, arguments, results, handler) })
    }

    /// Runs `work`, and catches errors that it raises.
    pub(super) fn protect(self, mut work: &mut dyn FnMut(Stack)) -> Ended {
        extern "C-unwind" fn enter(lua: Stack) -> c_int {
            // SAFETY: the argument is the one passed below, which lives until this returns.
            let work =
                unsafe { &mut *ffi::lua_touserdata(lua.0, 1).cast::<&mut dyn FnMut(Stack)>() };
            lua.set_top(0);
            work(lua);
            0
        }
        // SAFETY: as above.
        Self::ended(unsafe {
            let enter = std::mem::transmute::<Function, ffi::lua_CFunction>(enter);
            ffi::lua_cpcall(self.0, enter, (&raw mut work).cast())
        })
    }

    fn ended(status: c_int) -> Ended {
        match status {
            ffi::LUA_OK => Ended::Well,
            ffi::LUA_ERRMEM => Ended::OutOfMemory,
            _ => Ended::Failed,
        }
    }

    /// Tail-calls a function of Lua's own libraries, which is an upvalue.
    pub(super) fn delegate(self, function: i32) -> c_int {
        // SAFETY: as above. The stack is the same as in a direct call, and none of these functions has upvalues.
        unsafe {
            match ffi::lua_tocfunction(self.0, function) {
                Some(function) => function(self.0),
                None => 0,
            }
        }
    }

    /// Compiles source text to a function, or pushes the error. Precompiled code is rejected as a syntax error.
    pub(super) fn load(self, text: &[u8], name: &[u8]) -> Ended {
        // Lua would load text with this first byte as precompiled code.
        let text = if text.first() == Some(&ffi::LUA_SIGNATURE[0]) { b" \x1b" } else { text };
        self.push_bytes(name);
        // SAFETY: as above. In Lua 5.1 the name of a chunk ends at a zero byte. Lua does not keep that name alive while
        // it compiles, so it stays on the stack.
        unsafe {
            ffi::lua_pushstring_(self.0, ffi::lua_tostring(self.0, -1));
            let name = ffi::lua_tostring(self.0, -1);
            let ended = ffi::luaL_loadbuffer(self.0, text.as_ptr().cast(), text.len(), name);
            ffi::lua_insert(self.0, -3);
            ffi::lua_settop(self.0, -3);
            Self::ended(ended)
        }
    }

    /// Pops the top value into the registry. Returns its reference.
    pub(super) fn keep(self) -> i32 {
        // SAFETY: as above.
        unsafe { ffi::luaL_ref(self.0, ffi::LUA_REGISTRYINDEX) }
    }

    /// Pushes a value from the registry. Does not allocate.
    pub(super) fn push_kept(self, number: i32) {
        // SAFETY: as above.
        unsafe { ffi::lua_rawgeti_(self.0, ffi::LUA_REGISTRYINDEX, number) }
    }

    /// Must be called once before [`Stack::forget`], which then never allocates: Lua's list of free references begins here.
    pub(super) fn prepare_to_forget(self) {
        self.push_number(0.0);
        self.raw_set_item(ffi::LUA_REGISTRYINDEX, 0);
    }

    /// Removes a value from the registry.
    pub(super) fn forget(self, number: i32) {
        // SAFETY: as above.
        unsafe { ffi::luaL_unref(self.0, ffi::LUA_REGISTRYINDEX, number) }
    }

    /// Returns where an error was raised, for an error handler. For a C function, this is the location of its caller.
    pub(super) fn call_site(self) -> Option<CallSite> {
        // SAFETY: as above; the name of a chunk lives as long as its function, which is on the stack.
        unsafe {
            let mut info: ffi::lua_Debug = std::mem::zeroed();
            for level in 1..=2 {
                if ffi::lua_getstack(self.0, level, &raw mut info) == 0 {
                    return None;
                }
                ffi::lua_getinfo(self.0, c"nSl".as_ptr(), &raw mut info);
                if level == 2 || CStr::from_ptr(info.what) != c"C" {
                    break;
                }
            }
            Some(CallSite { source: CStr::from_ptr(info.source), line: info.currentline.into() })
        }
    }

    /// Sets a hook to be called after every `instructions` instructions, or at every line if `each_line` is set.
    pub(super) fn set_hook(self, hook: Hook, instructions: i32, each_line: bool) {
        let mask = if each_line { ffi::LUA_MASKLINE } else { ffi::LUA_MASKCOUNT };
        // SAFETY: as above, and as for `push_function`.
        unsafe {
            let hook = std::mem::transmute::<Hook, ffi::lua_Hook>(hook);
            ffi::lua_sethook(self.0, Some(hook), mask, instructions);
        }
    }

    /// Runs a full garbage collection.
    pub(super) fn collect_garbage(self) {
        // SAFETY: as above.
        unsafe { ffi::lua_gc(self.0, ffi::LUA_GCCOLLECT, 0) };
    }

    /// Collects garbage after a script. Returns whether it has finished, which is usually so. The next automatic
    /// collection starts when memory has grown to `pause` percent of the remaining amount, later ones when it has
    /// doubled.
    pub(super) fn collect_some_garbage(self, pause: c_int) -> bool {
        // SAFETY: as above.
        unsafe {
            ffi::lua_gc(self.0, ffi::LUA_GCSETPAUSE, pause);
            let is_finished = ffi::lua_gc(self.0, ffi::LUA_GCSTEP, 200) == 1;
            ffi::lua_gc(self.0, ffi::LUA_GCSETPAUSE, 200);
            is_finished
        }
    }

    /// Restores the default settings of the garbage collector.
    pub(super) fn restart_collector(self) {
        // SAFETY: as above.
        unsafe {
            ffi::lua_gc(self.0, ffi::LUA_GCSETPAUSE, 200);
            ffi::lua_gc(self.0, ffi::LUA_GCSETSTEPMUL, 200);
            ffi::lua_gc(self.0, ffi::LUA_GCRESTART, 0);
        }
    }
}
