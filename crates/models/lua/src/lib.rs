//! Redis's environment for Lua scripts (`EVAL` and `FCALL`), on Lua 5.1.
//!
//! An [`Interpreter`] runs untrusted scripts in a sandbox, with limits on time and memory. The crate knows nothing
//! about keys or commands: it passes the arguments of `redis.call` to a callback, and gets a reply.
//!
//! `docs/internals/lua.md` describes the sandbox, the limits and the differences from Redis.

mod arguments;
mod budget;
mod convert;
mod functions;
mod interpreter;
mod library;
mod raise;
mod sandbox;
mod shebang;
mod text;
mod vm;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

pub use crate::interpreter::Interpreter;

/// `redis.acl_check_cmd` passes a command to the callback with this word prepended. The reply must be 1 if the script's
/// user may run the command, and otherwise 0.
pub const MAY_RUN: &str = "may run";

/// The source of `os.clock`: the time since any fixed moment.
pub type Clock = Rc<dyn Fn() -> Duration>;

/// Is told how many bytes a script is about to use beyond its first MiB, and returns once there is room for them.
pub type ClaimMemory = Rc<dyn Fn(usize)>;

/// SHA-1 as 40 lower-case hex digits. Stored scripts are found by it.
///
/// ```
/// assert_eq!(quorate_lua::digest(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
/// ```
#[must_use]
pub fn digest(source: &[u8]) -> Bytes {
    sha1_smol::Sha1::from(source).digest().to_string().into()
}

/// The flags of a script. One with an invalid shebang line has none, and fails when it is compiled.
#[must_use]
pub fn flags_of(source: &[u8]) -> Flags {
    shebang::split(source).map_or_else(|_| Flags::default(), |(flags, _)| flags)
}

/// A script and its inputs.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// The [`digest`] of the source.
    pub digest: &'a [u8],
    /// The source code.
    pub source: &'a [u8],
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub args: &'a [Bytes],
    /// The seed of `math.random`.
    pub seed: u64,
}

/// The flags from a script's shebang line, `#!lua flags=...`.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct Flags {
    /// Whether the script has a shebang line.
    pub has_shebang: bool,
    /// Whether the script declares that it does not write.
    pub no_writes: bool,
    /// Whether the script may add data when there is no space.
    pub allows_oom: bool,
}

/// Why a script was aborted. A script cannot catch this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutOff {
    /// `must_stop` returned true.
    Stopped,
    /// The script exceeded its memory limit.
    Memory,
    /// The callback for commands returned no reply.
    ByHost,
    /// The script's reply would exceed both 64 MiB and half of the memory limit.
    ReplyTooLong,
}
