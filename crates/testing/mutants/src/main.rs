//! `cargo run -p quorate-mutants`: builds a copy of the sources in which the mutants can be switched on, and runs the
//! search in it, with the same options.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use quorate_mutants::copy;
use quorate_mutants::options::{HELP, Options};

fn main() -> ExitCode {
    let words: Vec<String> = env::args().skip(1).collect();
    let options = match Options::parse(words.clone()) {
        Ok(Some(options)) => options,
        Ok(None) => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("mutants: {error}\n\n{HELP}");
            return ExitCode::from(2);
        }
    };
    match search(&words, options.check) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("mutants: {error}");
            ExitCode::FAILURE
        }
    }
}

fn search(words: &[String], only_check: bool) -> Result<ExitCode, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let sources = target.join("mutants");
    copy::write(&root, &sources)?;
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` describes this package in these variables. ring's build script watches them, so they would recompile
    // ring and all that depends on it, now and again at the next release build.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    if only_check {
        cargo.arg("check");
    } else {
        cargo.args(["run", "--release"]);
    }
    cargo
        .args(["--package=quorate-mutants", "--features=copy", "--example=search"])
        .arg("--manifest-path")
        .arg(sources.join("Cargo.toml"))
        // Sharing the target directory lets the copy reuse the dependencies that are already built.
        .arg("--target-dir")
        .arg(target);
    if !only_check {
        cargo.arg("--").args(words);
    }
    let status = cargo.status().map_err(|error| format!("cargo: {error}"))?;
    Ok(match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(code) => ExitCode::from(code),
        None => ExitCode::FAILURE,
    })
}
