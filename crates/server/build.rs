//! Stops a build for any system but Linux and macOS with one error, in place of one for each missing system call.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if !matches!(system.as_str(), "linux" | "macos") {
        println!(
            "cargo::error=Quorate's server and command line need Linux or macOS, and this build is for {system}; use a \
             container or a virtual machine. The libraries quorate-client, quorate-node and quorate-raft build for \
             FreeBSD too."
        );
    }
}
