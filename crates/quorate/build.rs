//! Finds the commit that `--version` names. Changes that are not committed do not show: to notice them, this would have to
//! run at every build.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    let commit = given().or_else(of_package).or_else(of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    let version = env!("CARGO_PKG_VERSION");
    // `cargo run` passes this on to the node, which would take a name with `QUORATE_` for a misspelt setting.
    println!("cargo::rustc-env=VERSION_AND_COMMIT={version} ({commit})");
    println!("cargo::rustc-check-cfg=cfg(unoptimized)");
    if is_development_build() {
        println!("cargo::rustc-cfg=unoptimized");
    }
}

fn is_development_build() -> bool {
    env::var("PROFILE").as_deref() == Ok("debug")
}

/// The commit from `QUORATE_COMMIT`, for builds without the repository, as in a container.
fn given() -> Option<String> {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    env::var("QUORATE_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty())
}

/// `cargo package` leaves this file in what it sends to a registry.
fn of_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    short(info.split('"').skip_while(|text| *text != "sha1").nth(2)?)
}

fn of_checkout() -> Option<String> {
    // Skip this in debug builds, where every commit would otherwise recompile the package and its tests.
    if is_development_build() {
        return Some("development build".to_owned());
    }
    // Make sure that this is our repository, and not another one into which the sources were copied.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "crates/quorate/")?;
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo treats a missing file as always changed.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    short(&git(&["rev-parse", "HEAD"])?)
}

fn short(commit: &str) -> Option<String> {
    commit.get(..9).map(str::to_owned)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
