//! The metadata of a library of Redis functions (`FUNCTION LOAD`). The Lua interpreter extracts it, and a shard stores
//! it with the code.

use bytes::Bytes;

/// A library without its code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Library {
    /// The library's name, from the first line of its code.
    pub name: Bytes,
    /// The SHA-1 of the code, in hexadecimal.
    pub digest: Bytes,
    /// Sorted by name. No two names differ only in case.
    pub functions: Vec<LibraryFunction>,
}

/// A function, as registered with `redis.register_function`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LibraryFunction {
    /// The function's name. FCALL ignores its case.
    pub name: Bytes,
    /// For FUNCTION LIST.
    pub description: Option<Bytes>,
    /// A bit for each of [`Self::FLAGS`].
    pub flags: u8,
}

impl LibraryFunction {
    /// The names of the flags, from the lowest bit on.
    pub const FLAGS: [&str; 5] = [
        "no-writes",
        "allow-oom",
        "allow-stale",
        "no-cluster",
        "allow-cross-slot-keys",
    ];
    /// The function does not write.
    pub const NO_WRITES: u8 = 1;
    /// The function may add data to a full disk. The remaining flags have no effect.
    pub const ALLOW_OOM: u8 = 2;
}
