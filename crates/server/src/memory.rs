//! Finds out how much memory the node may use, and divides it among scripts, the Raft log and the engine.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use quorate_storage::engine::LsmOptions;

/// The memory that is assumed if the system does not report it.
const BYTES_ASSUMED: u64 = 2 << 30;

/// The memory that the node may use: the machine's, or what its container or service is allowed if that is less.
pub(crate) fn usable_bytes() -> u64 {
    let machine = read_to_string("/proc/meminfo").ok();
    let machine = machine
        .as_deref()
        .and_then(machine_bytes)
        .unwrap_or(BYTES_ASSUMED);
    limit_files(&read_to_string("/proc/self/cgroup").unwrap_or_default())
        .into_iter()
        .filter_map(|file| read_to_string(file).ok())
        // The file contains "max" if there is no limit.
        .filter_map(|limit| limit.trim().parse().ok())
        .fold(machine, u64::min)
}

/// The memory limit for all running scripts together.
pub(crate) fn for_scripts() -> u64 {
    usable_bytes() / 8
}

/// The memory limit for the effects of all scripts: what they write, publish and reply. Effects are copied once more on
/// their way into the log.
pub(crate) fn for_effects() -> u64 {
    usable_bytes() / 16
}

/// MiB of entries that the Raft log keeps by default. They are in memory, too.
pub(crate) fn for_log_mib(usable_bytes: u64) -> u64 {
    ((usable_bytes / 8) >> 20).clamp(16, 1024)
}

/// The default of `cache_bytes` in MiB, if `nodes` nodes share the machine.
#[must_use]
pub fn for_cache_mib(nodes: u64) -> u64 {
    ((usable_bytes() / 4 / nodes.max(1)) >> 20).clamp(8, 1 << 22)
}

/// The engine's options. It gets at most a quarter of `usable_bytes` for its cache, and another quarter for unflushed
/// memtables.
pub(crate) fn for_engine(usable_bytes: u64, cache_bytes: u64) -> LsmOptions {
    /// Writes stall when this many memtables are unflushed: see [`LsmOptions::memtable_bytes`].
    const MEMTABLES_MAX: u64 = 32;
    let share = usable_bytes / 4;
    let mut options = LsmOptions::caching(cache_bytes.min(share));
    // In a larger memtable more writes overwrite each other, and so are never sorted, flushed or compacted.
    let wanted = (cache_bytes / 64).clamp(options.memtable_bytes as u64, 64 << 20);
    options.memtable_bytes = (share / MEMTABLES_MAX).clamp(1 << 20, wanted) as usize;
    // Two memtables, each slightly overfull, stay in memory for reads after their flush.
    let lacking = (options.memtable_bytes / 2 * 5).saturating_sub(LsmOptions::default().recent_bytes);
    options.recent_bytes += lacking;
    options.cache_bytes -= lacking as u64;
    options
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

fn machine_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_found_among_the_others() {
        let meminfo = "MemFree:  1 kB\nMemTotal:       16374512 kB\nMemAvailable:    2 kB\n";
        assert_eq!(machine_bytes(meminfo), Some(16_374_512 * 1024));
        assert_eq!(machine_bytes("MemFree: 1 kB\n"), None);
        assert!(usable_bytes() > 0);
    }

    #[test]
    fn the_engine_follows_a_small_limit() {
        let mib = |usable_mib: u64| {
            let options = for_engine(usable_mib << 20, 104 << 20);
            (
                (options.cache_bytes as usize + options.recent_bytes) >> 20,
                options.memtable_bytes >> 20,
            )
        };
        assert_eq!(
            [64, 256, 512, 2048, 65_536].map(mib),
            [(16, 1), (64, 2), (104, 4), (104, 16), (104, 16)]
        );
    }

    #[test]
    fn memtables_grow_with_a_large_cache() {
        let mib = |cache_gib: u64| for_engine(1 << 40, cache_gib << 30).memtable_bytes >> 20;
        assert_eq!([1, 2, 4, 100].map(mib), [16, 32, 64, 64]);
        let options = for_engine(1 << 40, 4 << 30);
        assert_eq!(
            (options.recent_bytes >> 20, options.cache_bytes >> 20),
            (160, 4096 - 160)
        );
    }

    #[test]
    fn the_log_follows_a_small_limit() {
        assert_eq!(
            [64, 512, 8192, 65_536].map(|mib| for_log_mib(mib << 20)),
            [16, 64, 1024, 1024]
        );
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
