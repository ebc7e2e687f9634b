//! The `quorate` executable.

use std::process::ExitCode;

use quorate_allocator::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    quorate::cli::run()
}
