//! The operations that nodes ask of shards on their own, or in place of a client's command.
//!
//! In messages and log entries they look like Redis commands, so the command table declares and runs them. Their names
//! contain a space, and clients cannot send them. The names are stored, and must never change.

use bytes::Bytes;

macro_rules! internal_operations {
    ($($(#[$doc:meta])+ $operation:ident = $name:literal,)+) => {
        /// An operation that only nodes can ask for.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Internal {
            $($(#[$doc])+ $operation,)+
        }

        impl Internal {
            /// The operation's name in messages and log entries.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$operation => $name,)+
                }
            }

            /// The operation that an encoded command stands for; `None` for a client's command.
            #[inline]
            #[must_use]
            pub fn of(command: &[Bytes]) -> Option<Self> {
                match &command.first()?[..] {
                    $(name if name == $name.as_bytes() => Some(Self::$operation),)+
                    _ => None,
                }
            }
        }
    };
}

internal_operations! {
    /// Carries the call of a script.
    RunScript = "run script",
    /// Carries the call of a function.
    RunFunction = "run function",
    /// Marks where a step of a gathered pipeline begins.
    BeginStep = "begin step",
    /// Replies with the text for a digest, or with nil.
    FindScript = "find script",
    /// Replies with the digest and the text of each function's library. Both are empty if it does not exist.
    FindFunctions = "find functions",
    /// Confirms the scripts that a node has cached.
    ConfirmScripts = "confirm scripts",
    /// Gives a node a lease on the functions that it has cached.
    LeaseFunctions = "lease functions",
    /// SCRIPT EXISTS.
    ScriptsExist = "scripts exist",
    /// SCRIPT SHOW.
    ShowScript = "show script",
    /// SCRIPT FLUSH.
    ForgetScripts = "forget scripts",
    /// FUNCTION LOAD and RESTORE, and ADD, which restores the libraries that are missing. They run like a script.
    AddLibraries = "add libraries",
    /// FUNCTION DELETE and FLUSH.
    RemoveLibraries = "remove libraries",
    /// FUNCTION LIST, DUMP and STATS.
    ShowLibraries = "show libraries",
    /// Replies with its argument as an error. It replaces a malformed EVAL in a transaction, whose other commands run.
    Fail = "fail with",
    /// Replies with the fingerprint of a key's value, from which the leader makes the mark for WATCH.
    Fingerprint = "fingerprint of",
    /// Replies with the last id of each stream, for which `$` stands in a blocking XREAD.
    LastIds = "last ids of",
    /// Empties the databases in the shard of slot 0, and at the coordinator database 0 too. Its argument has a bit for
    /// each database on a dedicated shard, which the sender empties itself. It fails if the sender has missed one.
    FlushTheRest = "flush the rest",
    /// A command that defines search indexes, from a user who may not read all keys. Its arguments are a count, so many
    /// prefixes of the keys that the user may read, and the command.
    DefineIndex = "define index",
    /// A RESTORE that accepts streams. Plain RESTORE must keep refusing them, as it did in the entries that older
    /// releases have logged.
    RestoreStream = "restore stream",
    /// Replies with a text that the client's node has prepared, and that may differ in a retry. Only older releases send it.
    NodeText = "text of the node",
}

impl Internal {
    /// Whether the operation may add or remove libraries of functions.
    #[must_use]
    pub fn changes_libraries(self) -> bool {
        matches!(self, Self::AddLibraries | Self::RemoveLibraries)
    }

    /// Whether the operation is a subcommand of FUNCTION.
    #[must_use]
    pub fn is_on_libraries(self) -> bool {
        self.changes_libraries() || self == Self::ShowLibraries
    }
}
