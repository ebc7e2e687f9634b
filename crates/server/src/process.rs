//! The resource usage of this process, read on demand.

use quorate_proto::ProcessorUse;
use quorate_resp::system::{CpuTimes, System};
use rustix::process::{Resource, getrlimit};
use serde::Serialize;

use crate::platform;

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
        let cpu = platform::process_times();
        Self {
            cpu_s: ((cpu.user + cpu.system) * 1000.0).round() / 1000.0,
            resident_bytes: platform::resident_bytes(),
            virtual_bytes: platform::virtual_bytes(),
            open_files: platform::open_files(),
            open_files_max: getrlimit(Resource::Nofile).current,
        }
    }
}

/// Measures how busy this process and its machine are.
#[derive(Debug, Default)]
pub(crate) struct ProcessorMeter {
    /// The time of the last reading, with the used and the idle seconds until then.
    last: Option<(u64, f64, f64)>,
}

impl ProcessorMeter {
    /// The use since the last call.
    pub(crate) fn read(&mut self, now_us: u64) -> Option<ProcessorUse> {
        let ((machine, idle_s), times) = (platform::idle_time()?, platform::process_times());
        let used_s = times.user + times.system;
        let (before_us, used_before_s, idle_before_s) = self.last.replace((now_us, used_s, idle_s))?;
        let us_per_second = |seconds: f64| (seconds * 1e12 / (now_us - before_us).max(1) as f64) as u32;
        Some(ProcessorUse {
            machine,
            used_us: us_per_second(used_s - used_before_s),
            idle_us: us_per_second(idle_s - idle_before_s),
        })
    }
}

/// The system that this process runs on.
#[derive(Debug)]
pub(crate) struct ThisSystem;

impl System for ThisSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        (platform::process_times(), platform::main_thread_times())
    }

    fn peak_memory_bytes(&self) -> u64 {
        platform::peak_resident_bytes()
    }

    fn total_memory_bytes(&self) -> u64 {
        platform::total_memory_bytes().unwrap_or(0)
    }

    fn random_digits(&self, count: usize) -> Option<String> {
        quorate_tls::make::random_digits(count).ok()
    }
}
