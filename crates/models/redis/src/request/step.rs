//! One step of a request: a client's command, the call of a script, or an internal operation. A request has several
//! steps if it is a MULTI transaction. *Internal operations* are those that nodes ask of shards, and clients cannot
//! send. *Words* are a command's name and arguments.

use std::sync::Arc;

use bytes::Bytes;

use super::script::{ScriptCall, ScriptMode, known_source};
use crate::commands::functions::TO_EACH_NODE;
use crate::commands::{self, Internal, Spec};

/// Whether a request goes through a Raft log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// It changes nothing, and may be repeated.
    Read,
    /// It may change data, or its answer must be stored for a retry.
    Write,
}

impl Access {
    /// `Write` if `writes` is true.
    #[inline]
    #[must_use]
    pub fn of(writes: bool) -> Self {
        if writes { Self::Write } else { Self::Read }
    }

    /// Whether this is `Write`.
    #[inline]
    #[must_use]
    pub fn writes(self) -> bool {
        self == Self::Write
    }
}

/// Something that a shard runs, with the keys that it declares.
#[derive(Clone, Debug)]
pub struct Step {
    pub(super) keys: Vec<Bytes>,
    pub(super) access: Access,
    pub(super) action: Action,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    Command(Vec<Bytes>),
    /// Shared, because a connection keeps each call that it has sent, to reroute it if necessary.
    Script(Arc<Script>),
    Internal(Internal, Vec<Bytes>),
    /// Gets the mark of each of the step's keys.
    Marks,
}

/// An owned [`ScriptCall`], without its keys.
#[derive(Clone, Debug)]
pub(super) struct Script {
    caller: Bytes,
    text: Bytes,
    mode: ScriptMode,
    digest: Bytes,
    function: Option<Bytes>,
    args: Vec<Bytes>,
}

impl Script {
    pub(super) fn call<'a>(&'a self, keys: &'a [Bytes]) -> ScriptCall<'a> {
        ScriptCall {
            caller: &self.caller,
            source: known_source(&self.text, &self.digest),
            mode: self.mode,
            digest: &self.digest,
            function: self.function.as_ref(),
            keys,
            args: &self.args,
        }
    }
}

impl Step {
    /// A Redis command. `words` begin with its name.
    #[inline]
    #[must_use]
    pub fn command(keys: Vec<Bytes>, words: Vec<Bytes>, access: Access) -> Self {
        let action = Action::Command(words);
        Self { keys, access, action }
    }

    /// The call of a script or function.
    #[must_use]
    pub fn script(call: ScriptCall<'_>, access: Access) -> Self {
        let script = Script {
            caller: call.caller.clone(),
            text: call.source.cloned().unwrap_or_default(),
            mode: call.mode,
            digest: call.digest.clone(),
            function: call.function.cloned(),
            args: call.args.to_vec(),
        };
        Self {
            keys: call.keys.to_vec(),
            access,
            action: Action::Script(Arc::new(script)),
        }
    }

    /// Stores the text of a script without running it. `mode` says for how long.
    #[must_use]
    pub fn store_script(mode: ScriptMode, digest: &Bytes, source: Option<&Bytes>) -> Self {
        let call = ScriptCall {
            caller: &Bytes::new(),
            source,
            mode,
            digest,
            function: None,
            keys: &[],
            args: &[],
        };
        Self::script(call, Access::Write)
    }

    /// An internal operation without keys.
    pub fn internal(operation: Internal, args: impl IntoIterator<Item = Bytes>) -> Self {
        let spec = commands::find(operation.name().as_bytes());
        Self {
            keys: Vec::new(),
            access: Access::of(spec.is_some_and(|spec| spec.writes)),
            action: Action::Internal(operation, args.into_iter().collect()),
        }
    }

    /// A subcommand of FUNCTION, with which `words` begin. `is_repeated` says that the client sends it to every node.
    pub fn on_libraries(
        operation: Internal,
        is_repeated: bool,
        words: impl IntoIterator<Item = Bytes>,
    ) -> Self {
        let sender = Bytes::from(if is_repeated { TO_EACH_NODE } else { "" });
        Self::internal(operation, [sender].into_iter().chain(words))
    }

    /// Gets the mark of each key: the token by which EXEC later detects a change.
    #[must_use]
    pub fn marks(keys: Vec<Bytes>) -> Self {
        Self {
            keys,
            access: Access::Read,
            action: Action::Marks,
        }
    }

    /// What the step does.
    #[inline]
    #[must_use]
    pub fn view(&self) -> StepView<'_> {
        match &self.action {
            Action::Command(words) => StepView::Command(words),
            Action::Script(script) => StepView::Script(script.call(&self.keys)),
            Action::Internal(operation, args) => StepView::Internal(*operation, args),
            Action::Marks => StepView::Internal(Internal::Fingerprint, &self.keys),
        }
    }

    /// The keys that the step declares.
    #[inline]
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// The length of the keys, which a log entry stores a second time.
    #[must_use]
    pub fn key_bytes(&self) -> usize {
        self.keys.iter().map(Bytes::len).sum()
    }

    /// The words of a client's command. Other steps have none.
    #[inline]
    pub fn words_mut(&mut self) -> &mut [Bytes] {
        match &mut self.action {
            Action::Command(words) => words,
            _ => &mut [],
        }
    }
}

/// What a step does, borrowed from a [`Step`] or from an encoded command.
#[derive(Clone, Copy, Debug)]
pub enum StepView<'a> {
    /// A Redis command, with its name as the first word.
    Command(&'a [Bytes]),
    /// The call of a script or function.
    Script(ScriptCall<'a>),
    /// An internal operation, with its arguments.
    Internal(Internal, &'a [Bytes]),
}

impl<'a> StepView<'a> {
    /// The words, if this is a Redis command.
    #[inline]
    #[must_use]
    pub fn command(self) -> Option<&'a [Bytes]> {
        if let Self::Command(words) = self {
            Some(words)
        } else {
            None
        }
    }

    /// The call, if this is one of a script or function.
    #[inline]
    #[must_use]
    pub fn script(self) -> Option<ScriptCall<'a>> {
        if let Self::Script(call) = self {
            Some(call)
        } else {
            None
        }
    }

    /// The declaration of a command or an internal operation. A script has none, since it may do anything.
    #[must_use]
    pub fn spec(self) -> Option<&'static Spec> {
        match self {
            Self::Command(words) => commands::find(words.first()?),
            Self::Script(_) => None,
            Self::Internal(operation, _) => commands::find(operation.name().as_bytes()),
        }
    }

    /// Whether the step is a subcommand of FUNCTION.
    #[must_use]
    pub fn is_on_libraries(self) -> bool {
        matches!(self, Self::Internal(operation, _) if operation.is_on_libraries())
    }

    /// Whether the step may add or remove libraries of functions.
    #[must_use]
    pub fn changes_libraries(self) -> bool {
        matches!(self, Self::Internal(operation, _) if operation.changes_libraries())
    }

    /// Whether the step lists, fetches or changes the stored scripts and functions, instead of running one.
    #[inline]
    #[must_use]
    pub fn is_on_stored_code(self) -> bool {
        use Internal::{
            ConfirmScripts, FindFunctions, FindScript, ForgetScripts, LeaseFunctions, ScriptsExist,
            ShowScript,
        };
        match self {
            Self::Command(_) => false,
            Self::Script(call) => matches!(call.mode, ScriptMode::Load | ScriptMode::Keep),
            Self::Internal(
                FindScript | FindFunctions | ConfirmScripts | LeaseFunctions | ScriptsExist | ShowScript
                | ForgetScripts,
                _,
            ) => true,
            Self::Internal(operation, _) => operation.is_on_libraries(),
        }
    }

    /// Whether the step works on what the databases 1 to 15 share, so that it never goes to a shard which has only
    /// one of them.
    #[must_use]
    pub fn is_common_to_databases(self) -> bool {
        self.is_on_stored_code() || self.spec().is_some_and(|spec| spec.is_common_to_databases)
    }
}
