//! What INFO, ACL GENPASS and QUORATE TOKEN need from the operating system.

/// The operating system. It is asked only when a client sends one of these commands.
pub trait System: std::fmt::Debug + Sync {
    /// The processor time of the process, and that of its first thread.
    fn cpu_times(&self) -> (CpuTimes, CpuTimes);

    /// The most memory that the process has had resident; 0 if not known.
    fn peak_memory_bytes(&self) -> u64;

    /// The memory of the machine; 0 if not known.
    fn total_memory_bytes(&self) -> u64;

    /// Hexadecimal digits that are fit for a password, unless the system gives no random numbers.
    fn random_digits(&self, count: usize) -> Option<String>;
}

/// Processor time in seconds.
#[derive(Clone, Copy, Default, Debug)]
pub struct CpuTimes {
    /// In the program.
    pub user: f64,
    /// In the kernel.
    pub system: f64,
    /// In the programs of children that have ended and were waited for.
    pub user_children: f64,
    /// In the kernel, for those children.
    pub system_children: f64,
}
