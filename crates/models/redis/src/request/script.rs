//! The call of a script or function, as its client's node hands it to the shard or coordinator that runs it. A
//! *coordinator* runs the requests whose keys are in several shards.

use bytes::Bytes;

/// The SHA-1 of the empty script.
const EMPTY: &[u8] = b"da39a3ee5e6b4b0d3255bfef95601890afd80709";

/// What is to be done with a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptMode {
    /// Run it (EVAL).
    Run,
    /// Run it, and refuse writes (EVAL_RO).
    Read,
    /// Store it until SCRIPT FLUSH. The reply is its digest.
    Load,
    /// Cache it as if it had run in this shard. The reply is its digest.
    Keep,
}

/// A call of a script or function, with its arguments.
#[derive(Clone, Copy, Debug)]
pub struct ScriptCall<'a> {
    /// Who has sent the call. This crate interprets only the flags that are constants of this type.
    pub caller: &'a Bytes,
    /// The source, if the sending node has it. Only with databases 1 to 15 can the shard look a missing
    /// source up.
    pub source: Option<&'a Bytes>,
    /// What is to be done.
    pub mode: ScriptMode,
    /// The SHA-1 of the source, in lower case.
    pub digest: &'a Bytes,
    /// The name of the function to call. `source` is then the code of its library.
    pub function: Option<&'a Bytes>,
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub args: &'a [Bytes],
}

impl ScriptCall<'_> {
    /// A flag in the first byte of `caller`: the node has not looked for the code, because it believes that the selected
    /// database is in the shard which stores all code.
    pub const EXPECTS_STORED_CODE: u8 = 8;

    /// A flag in the first byte of `caller`: the connection is prepared to send the call on to the coordinator.
    pub const MAY_CROSS: u8 = 4;

    /// Whether the call has the flag [`Self::MAY_CROSS`].
    #[must_use]
    pub fn may_cross(&self) -> bool {
        (self.caller.first()).is_some_and(|flags| flags & Self::MAY_CROSS != 0)
    }

    /// Whether the call has the flag [`Self::EXPECTS_STORED_CODE`].
    #[must_use]
    pub fn expects_stored_code(&self) -> bool {
        (self.caller.first()).is_some_and(|flags| flags & Self::EXPECTS_STORED_CODE != 0)
    }
}

/// The source of a call, given a text that is empty if the node lacks it. The empty script is known by its digest.
pub(super) fn known_source<'a>(text: &'a Bytes, digest: &Bytes) -> Option<&'a Bytes> {
    (!text.is_empty() || digest == EMPTY).then_some(text)
}
