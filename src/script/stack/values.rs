//! Stack methods for the script libraries: `null`, arguments, errors, and user data.

use super::Stack;
use mlua::ffi;
use std::cell::UnsafeCell;
use std::ffi::CStr;

impl Stack {
    /// Returns the name of a value's type.
    pub(in crate::script) fn type_name(self, at: i32) -> &'static [u8] {
        // SAFETY: as for every method of `Stack`; the names are constants of Lua.
        unsafe { CStr::from_ptr(ffi::luaL_typename(self.0, at)).to_bytes() }
    }

    /// Pushes the value for `null` in data: a null pointer.
    pub(in crate::script) fn push_null(self) {
        // SAFETY: as above.
        unsafe { ffi::lua_pushlightuserdata(self.0, std::ptr::null_mut()) }
    }

    /// Returns whether a value is the one that `push_null` pushes.
    pub(in crate::script) fn is_null(self, at: i32) -> bool {
        // SAFETY: as above.
        unsafe {
            ffi::lua_type(self.0, at) == ffi::LUA_TLIGHTUSERDATA
                && ffi::lua_touserdata(self.0, at).is_null()
        }
    }

    /// Returns a number, converted to an integer like in C.
    pub(in crate::script) fn integer(self, at: i32) -> i64 {
        // SAFETY: as above.
        unsafe { ffi::lua_tointeger_(self.0, at) }
    }

    /// Returns a numeric argument; raises an error otherwise.
    pub(in crate::script) fn check_number(self, argument: i32) -> f64 {
        // SAFETY: as above.
        unsafe { ffi::luaL_checknumber(self.0, argument) }
    }

    /// Returns an integer argument, or `default` if it is missing or `nil`; raises an error otherwise.
    pub(in crate::script) fn check_integer_or(self, argument: i32, default: i64) -> i64 {
        // SAFETY: as above.
        unsafe { ffi::luaL_optinteger(self.0, argument, default) }
    }

    /// Raises an error about an argument, with a text made of parts.
    pub(in crate::script) fn refuse_argument(self, argument: i32, parts: &[&[u8]]) -> ! {
        // As in `fail`.
        if !self.has_room(parts.len() as i32 + 2) {
            self.set_top(0);
        }
        parts.iter().for_each(|part| self.push_bytes(part));
        self.concat(parts.len() as i32);
        // SAFETY: as above; the text is on the stack, and Lua ends it with a zero byte.
        unsafe { ffi::luaL_argerror(self.0, argument, ffi::lua_tostring(self.0, -1)) };
        unreachable!("an error was raised")
    }

    /// Returns whether a value is a function that is written in Lua.
    pub(in crate::script) fn is_lua_function(self, at: i32) -> bool {
        // SAFETY: as above.
        unsafe { ffi::lua_isfunction(self.0, at) != 0 && ffi::lua_iscfunction(self.0, at) == 0 }
    }

    /// Calls the instruction hook, if there is enough stack space for it.
    pub(in crate::script) fn call_hook(self) {
        // SAFETY: as above; the hook gets a description of the call site, which may be empty.
        unsafe {
            if let Some(hook) = ffi::lua_gethook(self.0)
                && self.has_room(ffi::LUA_MINSTACK)
            {
                hook(self.0, &mut std::mem::zeroed());
            }
        }
    }

    /// Pushes Rust data, which Lua frees without running a destructor.
    pub(in crate::script) fn push_data<T: 'static>(self, data: T) {
        const { assert!(!std::mem::needs_drop::<T>() && align_of::<T>() <= align_of::<f64>()) };
        // SAFETY: as above; Lua aligns the memory for doubles.
        unsafe { ffi::lua_newuserdata(self.0, size_of::<T>()).cast::<T>().write(data) }
    }

    /// Returns an upvalue that `push_data` pushed with the same type, if the function has one.
    pub(in crate::script) fn data<'a, T: 'static>(self, upvalue: i32) -> Option<&'a T> {
        // SAFETY: as above; scripts cannot change upvalues, and the function that is running keeps this one.
        unsafe { ffi::lua_touserdata(self.0, upvalue).cast::<T>().as_ref() }
    }
}

/// Buffers for library functions. Errors leave a function without dropping anything, so it must not own memory itself.
#[derive(Default)]
pub(in crate::script) struct Scratch {
    /// The output.
    pub(in crate::script) text: Vec<u8>,
    /// The enclosing tables from the outermost, with the state of each.
    pub(in crate::script) levels: Vec<[i64; 2]>,
}

/// Capacity that is kept for the next function.
const KEPT_BYTES: usize = 1 << 20;

impl Scratch {
    /// Releases excess capacity.
    pub(in crate::script) fn shrink(&mut self) {
        self.text.clear();
        self.text.shrink_to(KEPT_BYTES);
    }
}

thread_local! {
    static SCRATCH: UnsafeCell<Scratch> = UnsafeCell::default();
}

/// Returns the buffers of this thread, empty. Only one library function runs at a time, and none calls back into
/// scripts, so each has exclusive access until it returns.
pub(in crate::script) fn scratch<'a>() -> &'a mut Scratch {
    // SAFETY: the function that used it before has returned, or was ended by an error.
    let scratch = SCRATCH.with(|scratch| unsafe { &mut *scratch.get() });
    scratch.shrink();
    scratch.levels.clear();
    scratch
}
