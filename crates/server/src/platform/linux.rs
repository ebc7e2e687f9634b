//! The platform functions for Linux, which reports limits and resource usage in `/proc` and `/sys`.

use std::fs::read_to_string;
use std::io;
use std::path::{Path, PathBuf};

use quorate_resp::system::CpuTimes;
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::time::ClockId;

/// Leader leases need a clock that counts while the machine is suspended. Linux's `CLOCK_MONOTONIC` does not.
pub(crate) const MONOTONIC_CLOCK: ClockId = ClockId::Boottime;

/// Whether some file systems can refuse a read that would wait for the disk (`RWF_NOWAIT`).
pub(crate) const HAS_NOWAIT_READS: bool = true;

pub(crate) fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while filled < bytes.len() {
        filled += getrandom(&mut bytes[filled..], GetRandomFlags::empty())?;
    }
    Ok(())
}

/// Turns transparent huge pages off for this process. Where the kernel uses them unasked, a few live objects would each
/// keep 2 MiB from being returned. A sandbox may refuse the call, which costs only memory.
pub(crate) fn disable_huge_pages() {
    _ = rustix::thread::disable_transparent_huge_pages(true);
}

pub(crate) fn host_name() -> Option<String> {
    read_to_string("/proc/sys/kernel/hostname").ok()
}

/// The highest soft limit of open files that the process may set. `None` means unlimited.
pub(crate) fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit
}

pub(crate) fn open_files() -> Option<u64> {
    // Since Linux 6.2 the directory's size is the number of descriptors, which saves listing thousands of them.
    match std::fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

pub(crate) fn total_memory_bytes() -> Option<u64> {
    parse_total(&read_to_string("/proc/meminfo").ok()?)
}

/// The lowest memory limit of the process's container or service.
pub(crate) fn memory_limit_bytes() -> Option<u64> {
    limit_files(&read_to_string("/proc/self/cgroup").unwrap_or_default())
        .into_iter()
        .filter_map(|file| read_to_string(file).ok())
        // The file contains "max" if there is no limit.
        .filter_map(|limit| limit.trim().parse::<u64>().ok())
        .min()
}

pub(crate) fn resident_bytes() -> u64 {
    resident_and_of_files().0
}

/// The resident memory that the system cannot write to a file or read again from one.
pub(crate) fn anonymous_bytes() -> u64 {
    let (resident, of_files) = resident_and_of_files();
    resident.saturating_sub(of_files)
}

fn resident_and_of_files() -> (u64, u64) {
    let statm = read_to_string("/proc/self/statm").unwrap_or_default();
    let mut fields = statm
        .split(' ')
        .skip(1)
        .map(|pages| pages.parse::<u64>().unwrap_or(0));
    let mut next = || fields.next().unwrap_or(0) * rustix::param::page_size() as u64;
    (next(), next())
}

pub(crate) fn peak_resident_bytes() -> u64 {
    kernel_bytes("/proc/self/status", "VmHWM")
}

pub(crate) fn virtual_bytes() -> u64 {
    kernel_bytes("/proc/self/status", "VmSize")
}

pub(crate) fn process_times() -> CpuTimes {
    read_times("/proc/self/stat")
}

/// A number that all processes of this machine share, and the seconds for which its cores have been idle in all.
pub(crate) fn idle_time() -> Option<(u64, f64)> {
    let boot_id = read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let machine = u128::from_str_radix(&boot_id.trim().replace('-', ""), 16).ok()? as u64;
    // The line of all cores begins: cpu user nice system idle iowait.
    let stat = read_to_string("/proc/stat").ok()?;
    let ticks = stat
        .split_whitespace()
        .skip(4)
        .take(2)
        .map(|ticks| ticks.parse::<f64>().ok());
    Some((
        machine,
        ticks.sum::<Option<f64>>()? / rustix::param::clock_ticks_per_second() as f64,
    ))
}

pub(crate) fn main_thread_times() -> CpuTimes {
    read_times(&format!("/proc/self/task/{}/stat", std::process::id()))
}

/// The files with the memory limits of the process's cgroup and of its ancestors. A container sees its own cgroup as
/// the root.
fn limit_files(groups: &str) -> Vec<PathBuf> {
    // cgroup v2 names no controller; v1 has a tree for each. Above `memory.high` Linux throttles the process.
    let versions = [
        ("", "memory.max"),
        ("", "memory.high"),
        ("memory", "memory.limit_in_bytes"),
    ];
    let mut files = Vec::new();
    for (controller, file) in versions {
        let group = groups.lines().find_map(|line| {
            let (_, named) = line.split_once(':')?;
            named.strip_prefix(controller)?.strip_prefix(":/")
        });
        let tree = Path::new("/sys/fs/cgroup").join(controller);
        let above = Path::new(group.unwrap_or_default()).ancestors();
        files.extend(above.map(|group| tree.join(group).join(file)));
    }
    files
}

fn parse_total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

/// Reads processor times from a `stat` file. They are zero if that fails.
fn read_times(path: &str) -> CpuTimes {
    let stat = read_to_string(path).unwrap_or_default();
    parse_times(&stat, rustix::param::clock_ticks_per_second() as f64).unwrap_or_default()
}

/// Parses a line of `stat`, see proc(5). The times are its fields 14 to 17.
fn parse_times(stat: &str, ticks_per_second: f64) -> Option<CpuTimes> {
    // The second field is the program's name in parentheses, which may contain anything.
    let (_, behind_name) = stat.rsplit_once(") ")?;
    let mut times = behind_name.split(' ').skip(11).map(|ticks| ticks.parse::<f64>());
    let mut next = || Some(times.next()?.ok()? / ticks_per_second);
    Some(CpuTimes {
        user: next()?,
        system: next()?,
        user_children: next()?,
        system_children: next()?,
    })
}

/// A size in bytes, from a file with lines such as `MemTotal: 1024 kB`. 0 if it is not there.
fn kernel_bytes(path: &str, field: &str) -> u64 {
    let text = read_to_string(path).unwrap_or_default();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let kb = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kb.unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_behind_any_name() {
        let stat = "7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 150 25 3 1 20 0";
        let times = parse_times(stat, 100.0).unwrap();
        assert_eq!((times.user, times.system), (1.5, 0.25));
        assert_eq!((times.user_children, times.system_children), (0.03, 0.01));
        assert!(parse_times("7 (a) S 1", 100.0).is_none());
    }

    #[test]
    fn this_process_has_memory_and_a_thread() {
        assert!(kernel_bytes("/proc/self/status", "VmHWM") > 1 << 16);
        assert_eq!(kernel_bytes("/proc/self/status", "VmNothing"), 0);
        let (process, thread) = (process_times(), main_thread_times());
        assert!(thread.user <= process.user + 0.1);
    }

    #[test]
    fn the_total_is_found_among_the_others() {
        let meminfo = "MemFree:  1 kB\nMemTotal:       16374512 kB\nMemAvailable:    2 kB\n";
        assert_eq!(parse_total(meminfo), Some(16_374_512 * 1024));
        assert_eq!(parse_total("MemFree: 1 kB\n"), None);
        assert!(crate::memory::usable_bytes() > 0);
    }

    #[test]
    fn limits_are_looked_for_from_the_own_group_up_to_the_root() {
        let below = |file| Path::new("/sys/fs/cgroup").join(file);
        let service = [
            "system.slice/quorate.service/memory.max",
            "system.slice/memory.max",
            "memory.max",
            "system.slice/quorate.service/memory.high",
            "system.slice/memory.high",
            "memory.high",
            "memory/memory.limit_in_bytes",
        ];
        assert_eq!(
            limit_files("0::/system.slice/quorate.service\n"),
            service.map(below)
        );
        let old = [
            "memory.max",
            "memory.high",
            "memory/own/memory.limit_in_bytes",
            "memory/memory.limit_in_bytes",
        ];
        assert_eq!(limit_files("5:cpu:/other\n4:memory:/own\n"), old.map(below));
    }
}
