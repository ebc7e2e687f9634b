//! Compiles mimalloc from the sources of `libmimalloc-sys`, with a setting for which that crate has no feature, and
//! `src/memory.c`.
//!
//! This copy of mimalloc is linked first and whole, so the linker takes nothing from that crate's own. `CFLAGS` in
//! `.cargo/config.toml` could set it too, but `cargo install --git` does not read that file.

use std::env;
use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let include = PathBuf::from(env::var("DEP_MIMALLOC_INCLUDE_DIR")?);
    cc::Build::new()
        .file(include.with_file_name("src").join("static.c"))
        .include(&include)
        // By default, blocks of 84 to 512 KiB share pages of 4 MiB, and one block that stays keeps its whole page in
        // memory. Without such pages, each of these blocks is given back by itself.
        .define("MI_ENABLE_LARGE_PAGES", "0")
        // Memory is returned in smaller pieces without huge pages, and they gave no measurable speed.
        .define("MI_NO_THP", "1")
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None)
        .flag_if_supported("-ftls-model=initial-exec")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .try_compile("quorate_mimalloc")?;

    println!("cargo::rerun-if-changed=src/memory.c");
    let mut memory = cc::Build::new();
    // With other C libraries only the tests call it.
    if env::var("CARGO_CFG_TARGET_ENV")? == "musl" {
        memory
            .define("REPLACES_MUSL", None)
            .link_lib_modifier("+whole-archive");
    }
    memory
        .file("src/memory.c")
        .flag("-fno-builtin")
        .try_compile("quorate_memory")?;
    Ok(())
}
