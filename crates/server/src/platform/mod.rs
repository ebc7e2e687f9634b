//! What the server asks of the operating system in different ways on Linux and macOS: a clock, random bytes, the host
//! name, limits and resource usage.
//!
//! Each system has one file with the items that are listed below. A size or a time that the system does not report is
//! zero, unless its type is an `Option`. `.ci/full platforms` type-checks the file for macOS.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
mod system;

pub(crate) use system::{
    HAS_NOWAIT_READS, MONOTONIC_CLOCK, anonymous_bytes, disable_huge_pages, fill_random, host_name,
    idle_time, main_thread_times, memory_limit_bytes, open_files, open_files_max, peak_resident_bytes,
    process_times, resident_bytes, total_memory_bytes, virtual_bytes,
};
