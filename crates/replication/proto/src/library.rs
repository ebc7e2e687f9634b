//! What the interpreter finds in a library of functions, and a shard keeps beside its code.

use bytes::Bytes;

/// A library without its code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Library {
    /// From the first line of the code.
    pub name: Bytes,
    /// The SHA-1 of the code, in hexadecimal.
    pub digest: Bytes,
    /// Sorted by name. No two names differ only in case.
    pub functions: Vec<LibraryFunction>,
}

/// What `redis.register_function` was told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LibraryFunction {
    /// FCALL takes it in any case.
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
    /// The only flag that has an effect.
    pub const NO_WRITES: u8 = 1;
}
