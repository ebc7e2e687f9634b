//! What `build.rs` changes in Lua. The sandbox hides most of it, so these tests use a bare state.

#![allow(unsafe_code, reason = "Lua's C interface")]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

/// What stands before the bytes of a string: `TString` in `lobject.h`.
#[repr(C)]
struct Header {
    next: *const c_void,
    tags: [u8; 3],
    hash: u32,
    length: usize,
}

/// How often Lua compares two of these strings when it interns them, in a table with a place for each.
fn comparisons(texts: &[String]) -> usize {
    let mut chains = BTreeMap::<usize, usize>::new();
    // SAFETY: a header is read while its string is on the stack.
    unsafe {
        let state = ffi::luaL_newstate();
        for text in texts {
            ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
            let header = ffi::lua_tostring(state, -1).cast::<Header>().sub(1).read();
            assert_eq!(header.length, text.len());
            *chains.entry(header.hash as usize % texts.len()).or_default() += 1;
            ffi::lua_settop(state, 0);
        }
        ffi::lua_close(state);
    }
    chains.values().map(|length| length * (length - 1) / 2).sum()
}

/// The string that a chunk returns, or its error.
fn run(source: &CStr) -> String {
    // SAFETY: errors are caught, and the string is copied before the state is closed.
    unsafe {
        let state = ffi::luaL_newstate();
        ffi::luaL_openlibs(state);
        assert_eq!(ffi::luaL_loadstring(state, source.as_ptr()), 0);
        ffi::lua_pcall(state, 0, 1, 0);
        assert_eq!(ffi::lua_type(state, -1), ffi::LUA_TSTRING);
        let text = CStr::from_ptr(ffi::lua_tostring(state, -1))
            .to_string_lossy()
            .into_owned();
        ffi::lua_close(state);
        text
    }
}

#[test]
fn similar_long_strings_are_compared_as_rarely_as_random_ones() {
    const COUNT: usize = 4096;
    for (before, behind) in [(0, 256), (7, 249), (128, 128), (256, 0), (2000, 2000)] {
        let job = |id| format!("{}{id:06}{}", "a".repeat(before), "z".repeat(behind));
        let found = comparisons(&(0..COUNT).map(job).collect::<Vec<_>>());
        // Random hashes give half as many.
        assert!(
            found < COUNT,
            "{found} comparisons if they differ from byte {before} on"
        );
    }
}

#[test]
fn the_name_of_a_chunk_survives_a_collection_in_its_reader() {
    unsafe extern "C-unwind" fn read(
        state: *mut lua_State,
        kib: *mut c_void,
        _: *mut usize,
    ) -> *const c_char {
        // SAFETY: the state is alive, and `kib` is the number below.
        unsafe {
            ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0);
            *kib.cast::<c_int>() = ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0);
        }
        ptr::null()
    }
    let name = CString::new(vec![b'n'; 64 << 10]).unwrap();
    let mut kib: c_int = 0;
    // SAFETY: the name and the number outlive the call.
    unsafe {
        let state = ffi::luaL_newstate();
        assert_eq!(
            ffi::lua_load(state, read, (&raw mut kib).cast(), name.as_ptr()),
            0
        );
        assert_eq!(ffi::lua_gettop(state), 1);
        ffi::lua_close(state);
    }
    assert!(kib >= 64, "{kib} KiB were alive");
}

#[test]
fn indexes_at_the_ends_of_an_int_do_not_overflow() {
    assert_eq!(run(c"return unpack({'a', [-2^31] = 'b'}, -2^31, -2^31)"), "b");
    for source in [c"unpack({1}, 0, 2^31 - 1)", c"unpack({1}, -2^31, 2^31 - 1)"] {
        assert!(run(source).ends_with("too many results to unpack"));
    }
}

#[test]
fn the_level_of_a_long_bracket_is_bounded() {
    assert_eq!(run(c"return [==[a]]b]==]"), "a]]b");
    let error = run(c"assert(loadstring('return [=' .. ('='):rep(2^12):rep(2^12) .. '['))");
    assert!(error.ends_with("long bracket has too many levels"), "{error}");
}

fn assert_values(cases: &[(&str, &str)]) {
    for (expression, expected) in cases {
        let source = CString::new(format!("return tostring({expression})")).unwrap();
        assert_eq!(run(&source), *expected, "{expression}");
    }
}

/// The values are those of unpatched Lua on x86-64.
#[test]
fn remainders_and_casts_are_the_same_on_every_processor() {
    assert_values(&[
        // The compiler folds the first expression, and the interpreter computes the second.
        ("(1103515245 * 1798668000123) % 2147483647", "835452928"),
        ("(1103515245 * 1798668000123) % tonumber(2147483647)", "835452928"),
        ("string.format('%x', -1)", "ffffffffffffffff"),
        ("string.format('%x', 2^63 + 2^62)", "c000000000000000"),
        ("string.format('%x', 2^64)", "0"),
        ("string.format('%x', -2^64)", "8000000000000000"),
        ("string.format('%x', 0/0)", "8000000000000000"),
        ("string.format('%d', -7.9)", "-7"),
        ("string.format('%d', 2^63)", "-9223372036854775808"),
        ("string.format('%d', 0/0)", "-9223372036854775808"),
        ("string.format('%c', 65)", "A"),
        ("#string.format('%c', 2^32 + 65)", "0"),
        ("string.sub('abc', 1, math.huge)", ""),
        ("math.ldexp(1, 2^63)", "1"),
    ]);
}

/// The C library of macOS prints no sign for a NaN.
#[cfg(target_os = "linux")]
#[test]
fn invalid_arithmetic_gives_the_same_nan_on_every_processor() {
    assert_values(&[
        ("0/0", "-nan"),
        ("-(0/0) + 1", "nan"),
        ("1 % 0", "-nan"),
        ("0 * math.huge", "-nan"),
        ("math.huge - math.huge", "-nan"),
        ("-math.huge + math.huge", "-nan"),
    ]);
}
