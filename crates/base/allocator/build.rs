//! Compiles `src/memory.c`.

use std::env;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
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
        .std("c23")
        .flag("-fno-builtin")
        .try_compile("quorate_memory")?;
    Ok(())
}
