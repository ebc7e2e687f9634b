//! What INFO, ACL GENPASS and QUORATE TOKEN need from the operating system.

/// Access to the operating system. It is used only when a client sends one of those commands.
pub trait System: std::fmt::Debug + Sync {
    /// The processor time of the process, and that of its main thread.
    fn cpu_times(&self) -> (CpuTimes, CpuTimes);

    /// The most memory that the process has had resident; 0 if not known.
    fn peak_memory_bytes(&self) -> u64;

    /// The memory of the machine; 0 if not known.
    fn total_memory_bytes(&self) -> u64;

    /// `count` random hexadecimal digits that are fit for a password. `None` if the system has no random source.
    fn random_digits(&self, count: usize) -> Option<String>;
}

/// Processor time in seconds.
#[derive(Clone, Copy, Default, Debug)]
pub struct CpuTimes {
    /// In user mode.
    pub user: f64,
    /// In the kernel.
    pub system: f64,
    /// In user mode, by child processes that have ended and were waited for.
    pub user_children: f64,
    /// In the kernel, by those child processes.
    pub system_children: f64,
}
