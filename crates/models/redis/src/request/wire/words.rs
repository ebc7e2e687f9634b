//! Encodes and decodes a step (one command of a request) as the byte strings, or *words*, in messages and log entries.
//!
//! The first word names a Redis command, or an [`Internal`] operation, which a node sends in place of a client's command.
//! The arguments follow. The call of a script or function is an internal operation with these words:
//!
//! ```text
//! operation caller source mode digest numkeys [function] key... arg...
//! ```

use bytes::Bytes;
use quorate_proto::Run;

use crate::commands::{self, Internal};
use crate::request::script::{ScriptCall, ScriptMode, known_source};
use crate::request::step::{Step, StepView};
use crate::text::integer;

/// The word for each mode. Indexed by `ScriptMode as usize`, so the order must be that of the enum.
const MODES: [(ScriptMode, &str); 4] = [
    (ScriptMode::Run, "run"),
    (ScriptMode::Read, "read"),
    (ScriptMode::Load, "load"),
    (ScriptMode::Keep, "keep"),
];

impl<'a> StepView<'a> {
    /// Decodes a command of a message or log entry.
    #[inline]
    #[must_use]
    pub fn of(command: &'a [Bytes]) -> Self {
        match Internal::of(command) {
            // The latter is a client's RESTORE under another name.
            None | Some(Internal::RestoreStream) => Self::Command(command),
            Some(operation) => {
                ScriptCall::of(command).map_or(Self::Internal(operation, &command[1..]), Self::Script)
            }
        }
    }
}

impl Step {
    /// The total length of the step's words.
    #[must_use]
    pub fn word_bytes(&self) -> usize {
        let sum = |words: &[Bytes]| words.iter().map(Bytes::len).sum::<usize>();
        match self.view() {
            StepView::Command(words) => sum(words),
            StepView::Internal(operation, args) => operation.name().len() + sum(args),
            StepView::Script(call) => {
                let fields = [Some(call.caller), call.source, Some(call.digest), call.function];
                let digits = call.keys.len().max(1).ilog10() as usize + 1;
                let head = call.operation().name().len() + MODES[call.mode as usize].1.len() + digits;
                head + fields.into_iter().flatten().map(Bytes::len).sum::<usize>()
                    + sum(call.keys)
                    + sum(call.args)
            }
        }
    }
}

impl<'a> ScriptCall<'a> {
    fn operation(&self) -> Internal {
        self.function
            .map_or(Internal::RunScript, |_| Internal::RunFunction)
    }

    /// Decodes a call from a command; `None` for any other command.
    #[must_use]
    pub fn of(command: &'a [Bytes]) -> Option<Self> {
        let [name, caller, source, mode, digest, keys, rest @ ..] = command else {
            return None;
        };
        let (function, rest) = match rest {
            _ if name == Internal::RunScript.name() => (None, rest),
            [function, rest @ ..] if name == Internal::RunFunction.name() => (Some(function), rest),
            _ => return None,
        };
        let (keys, args) = rest.split_at_checked(usize::try_from(integer::parse(keys)?).ok()?)?;
        Some(Self {
            caller,
            source: known_source(source, digest),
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
            self.operation().name().into(),
            self.caller.clone(),
            self.source.cloned().unwrap_or_default(),
            Bytes::from_static(MODES[self.mode as usize].1.as_bytes()),
            self.digest.clone(),
            match self.keys.len() {
                digit @ ..10 => Bytes::from_static(&b"0123456789"[digit..=digit]),
                count => count.to_string().into(),
            },
        ];
        let mut words = Vec::with_capacity(head.len() + 1 + self.keys.len() + self.args.len());
        words.extend(head);
        words.extend(self.function.cloned());
        words.extend_from_slice(self.keys);
        words.extend_from_slice(self.args);
        words
    }
}

pub(super) fn internal(operation: Internal, args: impl IntoIterator<Item = Bytes>) -> Vec<Bytes> {
    [operation.name().into()].into_iter().chain(args).collect()
}

/// The read of the last ids of the streams that a blocking XREAD names.
#[must_use]
pub fn last_ids(read: &Run) -> Run {
    Run {
        commands: vec![internal(Internal::LastIds, read.keys.iter().cloned())],
        ..read.clone()
    }
}

/// The commands without what their node has added to them, which may differ when the client retries on another node.
/// The hash of the result is the fingerprint by which an exactly-once session recognizes a retry.
pub(crate) fn as_sent(run: &Run) -> Run {
    let mut sent = Run {
        watched: Vec::new(),
        seed: 0,
        ..run.clone()
    };
    for command in &mut sent.commands {
        match (Internal::of(command), &mut command[..]) {
            (Some(Internal::RunScript), [_, caller, source, ..]) => (*caller, *source) = Default::default(),
            // The library may have been replaced meanwhile.
            (Some(Internal::RunFunction), [_, caller, source, _, digest, ..]) => {
                (*caller, *source, *digest) = Default::default()
            }
            (Some(operation), [_, sender, ..]) if operation.is_on_libraries() => sender.clear(),
            (Some(Internal::NodeText), _) => command.truncate(1),
            // Removes the suffix of the name by which the node has chosen a revision of the command's behavior.
            (_, words) => _ = commands::unmark(words),
        }
    }
    sent
}
