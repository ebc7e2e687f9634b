//! The resource usage of this process, read on demand.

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
