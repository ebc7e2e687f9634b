//! Stops a build for any system but Linux with one error, in place of one for each missing system call.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if system != "linux" {
        println!(
            "cargo::error=Quorate's server and command line need Linux, and this build is for {system}; use a container \
             or a virtual machine. The libraries quorate-client, quorate-node and quorate-raft build for macOS and \
             FreeBSD too."
        );
    }
}
