//! Builds Lua 5.1 from the sources of `lua-src`, with the patches that its last release lacks.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The patches: a file, a text that occurs exactly once in it, and its replacement.
const PATCHES: &[(&str, &str, &str)] = &[
    // Lua interns every string and hashes at most 32 of its bytes, so similar ones take quadratic time. Redis hashes all
    // bytes too, which gives `pairs` the same order.
    ("lstring.c", "size_t step = (l>>5)+1;", "const size_t step = 1;"),
    // CVE-2025-49844: the chunk's name stays on the stack, where the collector sees it.
    (
        "lparser.c",
        "luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        "setsvalue2s(L, L->top, luaS_new(L, name));
         incr_top(L);
         luaX_setinput(L, &lexstate, z, rawtsvalue(L->top - 1));",
    ),
    (
        "lparser.c",
        "return funcstate.f;",
        "L->top--; return funcstate.f;",
    ),
    // CVE-2025-46817: signed overflows, from which a compiler may conclude that a check is not needed.
    (
        "ltable.c",
        "cast(unsigned int, key-1) <",
        "cast(unsigned int, key) - 1u <",
    ),
    (
        "lbaselib.c",
        "n = e - i + 1;",
        "n = (unsigned)e - (unsigned)i < (unsigned)INT_MAX ? e - i + 1 : 0;",
    ),
    // CVE-2025-46819: the level of a long bracket is an `int`, and is doubled.
    (
        "llex.c",
        "count++;",
        r#"if (++count > (1 << 24)) luaX_lexerror(ls, "long bracket has too many levels", 0);"#,
    ),
    // Casts and NaNs must be the same on every processor: see `numbers.h`.
    (
        "lua.h",
        "#include \"luaconf.h\"",
        "#include \"luaconf.h\"\n#include \"numbers.h\"",
    ),
    (
        "lstrlib.c",
        "(int)luaL_checknumber(L, arg)",
        "luai_toint32(luaL_checknumber(L, arg))",
    ),
    (
        "lstrlib.c",
        "(LUA_INTFRM_T)luaL_checknumber(L, arg)",
        "(LUA_INTFRM_T)luai_toint64(luaL_checknumber(L, arg))",
    ),
    (
        "lstrlib.c",
        "(unsigned LUA_INTFRM_T)luaL_checknumber(L, arg)",
        "(unsigned LUA_INTFRM_T)luai_touint64(luaL_checknumber(L, arg))",
    ),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let patched = out.join("patched");
    fs::create_dir_all(&patched)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(find_sources(&out.join("probe"))?)? {
        let entry = entry?;
        let copy = patched.join(entry.file_name());
        // Not `fs::copy`: the sources may be read-only.
        fs::write(&copy, fs::read(entry.path())?)?;
        files.push(copy);
    }
    fs::write(patched.join("numbers.h"), include_str!("numbers.h"))?;
    for (file, old, new) in PATCHES {
        let text = fs::read_to_string(patched.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("Lua's {file} does not have `{old}` exactly once").into());
        }
        fs::write(patched.join(file), text.replace(old, new))?;
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "c"));
    // Sorted, so that the build is reproducible.
    files.sort();
    let mut build = cc::Build::new();
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() {
        // Optimize even in debug builds, since scripts have a time limit in tests too.
        build.opt_level(2).define("LUA_USE_APICHECK", None);
    }
    build
        .files(files)
        .define("LUA_USE_POSIX", None)
        // On arm64 compilers would fuse the multiplication and subtraction of `%`, which rounds differently.
        .flag("-ffp-contract=off")
        .warnings(false)
        // `mlua-sys` calls Lua too, and the linker comes to it after this crate.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua")?;
    Ok(())
}

/// `lua-src` compiles its sources, but does not say where they are: in a registry, or vendored. So it compiles them once,
/// without optimizing, and the compiler lists what it has read.
fn find_sources(probe: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    #[allow(unsafe_code, reason = "`lua-src` takes flags in no other way")]
    // SAFETY: this program has no other thread yet.
    unsafe {
        env::set_var("CFLAGS", format!("{flags} -MMD"));
    }
    if probe.exists() {
        fs::remove_dir_all(probe)?;
    }
    let built = lua_src::Build::new()
        .out_dir(probe)
        .opt_level("0")
        .debug(false)
        .try_build(lua_src::Lua51)?;
    for entry in fs::read_dir(built.lib_dir())? {
        let list = entry?.path();
        if list.to_string_lossy().ends_with("lapi.d")
            // A rule of make: `object: source headers`.
            && let Some((_, read)) = fs::read_to_string(list)?.split_once(".o:")
            && let Some((folder, _)) = read.split_once("/lapi.c")
        {
            return Ok(folder.replace('\\', "").replace("$$", "$").trim_start().into());
        }
    }
    Err("the C compiler has not listed Lua's sources; it must know -MMD, as GCC and Clang do".into())
}
