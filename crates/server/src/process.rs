//! The resource usage of this process, read from `/proc` on demand.

use quorate_resp::system::{CpuTimes, System};
use rustix::process::{Resource, getrlimit};
use serde::Serialize;

/// The resources that the process uses. `None` if the system does not report a value, or sets no limit.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Usage {
    pub(crate) cpu_s: f64,
    pub(crate) resident_bytes: u64,
    pub(crate) virtual_bytes: u64,
    pub(crate) open_files: Option<u64>,
    pub(crate) open_files_max: Option<u64>,
}

impl Usage {
    pub(crate) fn read() -> Self {
        let cpu = read_times("/proc/self/stat");
        Self {
            cpu_s: ((cpu.user + cpu.system) * 1000.0).round() / 1000.0,
            resident_bytes: kernel_bytes("/proc/self/status", "VmRSS"),
            virtual_bytes: kernel_bytes("/proc/self/status", "VmSize"),
            open_files: open_files(),
            open_files_max: getrlimit(Resource::Nofile).current,
        }
    }
}

fn open_files() -> Option<u64> {
    // Since Linux 6.2 the directory's size is the number of descriptors, which saves listing thousands of them.
    match std::fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// The system that this process runs on.
#[derive(Debug)]
pub(crate) struct ThisSystem;

impl System for ThisSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        let thread = format!("/proc/self/task/{}/stat", std::process::id());
        (read_times("/proc/self/stat"), read_times(&thread))
    }

    fn peak_memory_bytes(&self) -> u64 {
        kernel_bytes("/proc/self/status", "VmHWM")
    }

    fn total_memory_bytes(&self) -> u64 {
        kernel_bytes("/proc/meminfo", "MemTotal")
    }

    fn random_digits(&self, count: usize) -> Option<String> {
        quorate_tls::make::random_digits(count).ok()
    }
}

/// Reads processor times from a `stat` file. They are zero if that fails.
fn read_times(path: &str) -> CpuTimes {
    let stat = std::fs::read_to_string(path).unwrap_or_default();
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
    let text = std::fs::read_to_string(path).unwrap_or_default();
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
        let (process, thread) = ThisSystem.cpu_times();
        assert!(thread.user <= process.user + 0.1);
    }
}
