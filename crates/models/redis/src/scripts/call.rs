//! How a script travels to its shard's leader: as one of the commands of a [`Run`].

use bytes::Bytes;
use quorate_proto::{Op, Query, Run};

use crate::commands::functions::{ADD_LIBRARIES, RUN_FUNCTION, is_on_libraries};
use crate::commands::{BEGIN_STEP, RUN_SCRIPT};
use crate::text::integer;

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

const MODES: [(ScriptMode, &str); 4] = [
    (ScriptMode::Run, "run"),
    (ScriptMode::Read, "read"),
    (ScriptMode::Load, "load"),
    (ScriptMode::Keep, "keep"),
];

/// A call of a script or function, with its arguments.
#[derive(Clone, Copy, Debug)]
pub struct ScriptCall<'a> {
    /// Who has sent the call. This crate interprets only [`ScriptCall::EXPECTS_STORED_CODE`] in it.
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

impl<'a> ScriptCall<'a> {
    /// A flag in the first byte of `caller`: the node has not looked for the code, because it takes the selected database to
    /// be in the shard that stores it.
    pub const EXPECTS_STORED_CODE: u8 = 8;

    /// Whether the call has the flag [`Self::EXPECTS_STORED_CODE`].
    #[must_use]
    pub fn expects_stored_code(&self) -> bool {
        (self.caller.first()).is_some_and(|flags| flags & Self::EXPECTS_STORED_CODE != 0)
    }

    /// Decodes a call from a command; `None` for any other command.
    #[must_use]
    pub fn of(command: &'a [Bytes]) -> Option<Self> {
        let [name, caller, source, mode, digest, keys, rest @ ..] = command else {
            return None;
        };
        let (function, rest) = match rest {
            _ if name == RUN_SCRIPT => (None, rest),
            [function, rest @ ..] if name == RUN_FUNCTION => (Some(function), rest),
            _ => return None,
        };
        let (keys, args) = rest.split_at_checked(usize::try_from(integer::parse(keys)?).ok()?)?;
        Some(Self {
            caller,
            source: (!source.is_empty() || digest == EMPTY).then_some(source),
            mode: MODES.iter().find(|(_, name)| name == mode)?.0,
            digest,
            function,
            keys,
            args,
        })
    }

    /// Encodes the call as a command.
    #[must_use]
    pub fn command(&self) -> Vec<Bytes> {
        let head = [
            Bytes::from_static(self.function.map_or(RUN_SCRIPT, |_| RUN_FUNCTION).as_bytes()),
            self.caller.clone(),
            self.source.cloned().unwrap_or_default(),
            Bytes::from_static(MODES[self.mode as usize].1.as_bytes()),
            self.digest.clone(),
            self.keys.len().to_string().into(),
        ];
        [&head, self.function.cloned().as_slice(), self.keys, self.args].concat()
    }
}

/// Clears the parts of a command that may differ when its client retries it on another node.
pub(crate) fn strip(command: &mut [Bytes]) {
    let is_on_libraries = is_on_libraries(command);
    match command {
        [name, caller, source, ..] if name == RUN_SCRIPT => (*caller, *source) = Default::default(),
        // The library may have been replaced meanwhile.
        [name, caller, source, _, digest, ..] if name == RUN_FUNCTION => {
            (*caller, *source, *digest) = Default::default()
        }
        [_, sender, ..] if is_on_libraries => sender.clear(),
        _ => {}
    }
}

/// The database and the commands of a write that only the leader runs: it has a script, or is a gathered pipeline.
#[must_use]
#[inline]
pub fn scripted(op: &Op) -> Option<(u8, &Run)> {
    op.commands().filter(|(_, run)| has_script(run))
}

/// The database and the commands of a read that has a script among them.
#[must_use]
#[inline]
pub fn scripted_read(query: &Query) -> Option<(u8, &Run)> {
    let commands = match query {
        Query::Run(run) => Some((0, run)),
        Query::RunIn(run_in) => Some((run_in.database, &run_in.run)),
        _ => None,
    };
    commands.filter(|(_, run)| has_script(run))
}

#[inline]
fn has_script(run: &Run) -> bool {
    let mut names = run.commands.iter().filter_map(|command| command.first());
    names.any(|name| {
        [RUN_SCRIPT, RUN_FUNCTION, ADD_LIBRARIES, BEGIN_STEP]
            .iter()
            .any(|inner| name == inner)
    })
}
