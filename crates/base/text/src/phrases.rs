//! The parts of error messages on which programs act.
//!
//! The text after an error's code may change from release to release, except for these. Released nodes, clients and tools look
//! for them in what a node sends, so they are frozen: never change one, or a message so that it lacks its phrase.

/// In a `NOTAPPLIED`: `ONCE STATUS` has decided that this write is not to run.
pub const NEVER_RUNS: &str = "settled that it never runs";
/// Follows the code `NOTAPPLIED` or `CLUSTERDOWN` if too few of a shard's nodes can be reached.
pub const NO_MAJORITY: &str = "no majority: ";
/// In an error: a shard's leader was not found.
pub const NO_LEADER: &str = " no leader ";
/// In an error: the command is longer than the node accepts.
pub const FRAME_TOO_LONG: &str = "(frame_bytes_max)";
/// In the reply to a client without TLS, on a port that requires it.
pub const TLS_ONLY: &str = "TLS only";

/// Begins the reply to a write whose session has expired.
pub const SESSION_FORGOTTEN: &str = "UNKNOWN the shard has forgotten";
/// Begins the reply to a write whose session is younger than the shard's clock allows.
pub const SESSION_FROM_FUTURE: &str = "ERR the session was opened in the future";
/// Begins the reply to a write whose session and number another command has used.
pub const OTHER_COMMAND: &str = "ERR another command ran";
/// Begins the reply of a node that takes no more connections.
pub const TOO_MANY_CLIENTS: &str = "ERR max number of clients";
/// Begins the reply to a read that asks for too much.
pub const REPLY_TOO_LONG: &str = "ERR the reply would be longer";

/// In an error: a script was aborted at its time limit.
pub const SCRIPT_TOO_SLOW: &str = "the script ran for more than";
/// In an error: a script was aborted at its memory limit.
pub const SCRIPT_TOO_LARGE: &str = "the script needed more than";
/// In an error: a script was aborted for the length of its reply.
pub const SCRIPT_REPLY_TOO_LONG: &str = "the script's reply would be longer than";

// The client library's errors hold the cause of a failed connection only as text, so these two come from `quorate-tls`.

/// The other side's certificate is from an unknown authority.
pub const UNTRUSTED: &str = "the other side's certificate is not from an authority that is trusted here";
/// The other side has asked for a certificate in vain.
pub const NEEDS_CERTIFICATE: &str = "the other side wants a client certificate";
