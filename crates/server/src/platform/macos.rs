//! The platform functions for macOS, which has neither `/proc` nor cgroups.

use std::io;
use std::process::Command;
use std::sync::LazyLock;

use memory_stats::memory_stats;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use quorate_resp::system::CpuTimes;
use rustix::time::ClockId;

/// Leader leases need a clock that counts while the machine sleeps. Apple's `CLOCK_MONOTONIC` does.
pub(crate) const MONOTONIC_CLOCK: ClockId = ClockId::Monotonic;

/// No file system of macOS can refuse a read that would wait for the disk.
pub(crate) const HAS_NOWAIT_READS: bool = false;

pub(crate) fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    getrandom::fill(bytes).map_err(|error| io::Error::other(error.to_string()))
}

/// macOS has no transparent huge pages.
pub(crate) fn disable_huge_pages() {}

pub(crate) fn host_name() -> Option<String> {
    nix::unistd::gethostname().ok()?.into_string().ok()
}

/// The highest soft limit of open files that the process may set. The hard limit is usually unlimited, but the kernel
/// has a limit of its own.
pub(crate) fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    /// From `<sys/syslimits.h>`.
    const OPEN_MAX: u64 = 10_240;
    let kernel_limit = sysctl("kern.maxfilesperproc").unwrap_or(OPEN_MAX);
    Some(hard_limit.map_or(kernel_limit, |limit| limit.min(kernel_limit)))
}

pub(crate) fn open_files() -> Option<u64> {
    Some(std::fs::read_dir("/dev/fd").ok()?.count() as u64)
}

pub(crate) fn total_memory_bytes() -> Option<u64> {
    // Cached at the node's start, so that `INFO` runs no program in an event loop.
    static BYTES: LazyLock<Option<u64>> = LazyLock::new(|| sysctl("hw.memsize"));
    *BYTES
}

pub(crate) fn memory_limit_bytes() -> Option<u64> {
    None
}

pub(crate) fn resident_bytes() -> u64 {
    memory_stats().map_or(0, |stats| stats.physical_mem as u64)
}

/// macOS does not tell it apart from the resident pages of files.
pub(crate) fn anonymous_bytes() -> u64 {
    resident_bytes()
}

pub(crate) fn peak_resident_bytes() -> u64 {
    // macOS counts `ru_maxrss` in bytes, where other systems count KiB.
    getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| usage.max_rss().unsigned_abs())
}

pub(crate) fn virtual_bytes() -> u64 {
    memory_stats().map_or(0, |stats| stats.virtual_mem as u64)
}

pub(crate) fn process_times() -> CpuTimes {
    let seconds = |who| {
        getrusage(who).map_or([0.0; 2], |usage| {
            [usage.user_time(), usage.system_time()].map(|time| time.num_microseconds() as f64 / 1e6)
        })
    };
    let [user, system] = seconds(UsageWho::RUSAGE_SELF);
    let [user_children, system_children] = seconds(UsageWho::RUSAGE_CHILDREN);
    CpuTimes {
        user,
        system,
        user_children,
        system_children,
    }
}

/// Unknown, since it would take a Mach call and so unsafe code.
pub(crate) fn idle_time() -> Option<(u64, f64)> {
    None
}

/// Zero, since `getrusage` on macOS does not report single threads.
pub(crate) fn main_thread_times() -> CpuTimes {
    CpuTimes::default()
}

/// A numeric kernel setting. It comes from sysctl(8), because the C function would need unsafe code.
fn sysctl(name: &str) -> Option<u64> {
    let output = Command::new("/usr/sbin/sysctl")
        .args(["-n", name])
        .output()
        .ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}
