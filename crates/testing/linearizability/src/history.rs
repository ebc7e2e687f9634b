//! Histories: the operations of concurrent clients, with their invocation times and outcomes.

use std::fmt;

use bytes::Bytes;

use super::run::{Reply, Run, is_read, show_replies};

/// What a client asks of one key. A key holds a value or is absent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// Answers the value.
    Get,
    /// Sets the value. Answers whether it did, or with `get` the previous value.
    Put {
        /// The value.
        value: Bytes,
        /// The condition under which the put takes effect.
        condition: Condition,
        /// What becomes of the deadline.
        deadline: Deadline,
        /// Whether the answer is the previous value.
        get: bool,
    },
    /// Adds to the end of the value. Answers the new length in bytes.
    Append {
        /// What is added.
        value: Bytes,
    },
    /// Overwrites a part of the value, padding with zeros up to it. Answers the new length in bytes. An empty
    /// part changes nothing.
    SetRange {
        /// The offset in bytes.
        offset: u64,
        /// The bytes to write.
        value: Bytes,
    },
    /// Adds to the value, a decimal 64-bit integer; absent counts as 0. Answers the sum.
    Increment {
        /// What is added.
        delta: i64,
    },
    /// Removes the value. Answers whether there was one.
    Delete,
    /// Removes the value and answers it.
    GetDelete,
    /// Gives the value a deadline (an expiry time). Answers whether there was a value.
    Expire,
    /// Takes the deadline away. Answers whether there was a value with one.
    Persist,
    /// Changes the deadline and answers the value.
    GetExpire {
        /// What becomes of the deadline.
        deadline: Deadline,
    },
    /// Runs Redis commands on a group of keys, and answers with their replies. The operation's key is the group's name.
    Run(Box<Run>),
}

/// When a put takes effect.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Condition {
    /// Always.
    Always,
    /// If there is no value.
    IfAbsent,
    /// If there is a value.
    IfPresent,
    /// If the value is this one: compare-and-set.
    IfEquals(Bytes),
}

/// What a put does with the key's deadline (its expiry time). A value with a deadline may expire at any later moment,
/// because a history says nothing about the servers' clocks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Deadline {
    /// Removes the deadline.
    Clear,
    /// Keeps the deadline of the previous value.
    Keep,
    /// Sets a deadline.
    Set,
}

impl Command {
    /// An unconditional put.
    #[must_use]
    pub fn put(value: impl Into<Bytes>) -> Self {
        Self::Put {
            value: value.into(),
            condition: Condition::Always,
            deadline: Deadline::Clear,
            get: false,
        }
    }

    /// A compare-and-set.
    #[must_use]
    pub fn cas(old: impl Into<Bytes>, new: impl Into<Bytes>) -> Self {
        Self::Put {
            value: new.into(),
            condition: Condition::IfEquals(old.into()),
            deadline: Deadline::Clear,
            get: false,
        }
    }

    /// An append.
    #[must_use]
    pub fn append(value: impl Into<Bytes>) -> Self {
        Self::Append { value: value.into() }
    }

    /// A canonical command with the same effect on every state, ignoring the answer.
    pub(super) fn effect(&self) -> Self {
        match self {
            Self::Put {
                value,
                condition,
                deadline,
                ..
            } => Self::Put {
                value: value.clone(),
                condition: condition.clone(),
                deadline: *deadline,
                get: false,
            },
            Self::GetDelete => Self::Delete,
            Self::GetExpire {
                deadline: Deadline::Set,
            } => Self::Expire,
            Self::GetExpire {
                deadline: Deadline::Clear,
            } => Self::Persist,
            other => other.clone(),
        }
    }

    /// Whether the command never changes the state.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Self::Get => true,
            Self::Run(run) => run.commands.iter().all(|command| is_read(command)),
            _ => false,
        }
    }
}

/// The answer to a command that ran, including one that failed because of the key's value.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// Success, without a result to compare.
    Done,
    /// A value, or that there is none.
    Value(Option<Bytes>),
    /// A length or a sum.
    Int(i64),
    /// Whether something was there, or a condition held.
    Bool(bool),
    /// The value had the wrong type or failed a precondition, and nothing was changed.
    Refused,
    /// The reply to each command of a [`Command::Run`].
    Replies(Vec<Reply>),
}

/// How an operation ended. Times are in the history's unit, by one clock for all clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The operation took effect between its invocation and `at`.
    Done {
        /// When the answer came.
        at: u64,
        /// The answer.
        answer: Answer,
    },
    /// The operation has not taken effect and never will.
    NotApplied {
        /// When the client learned this.
        at: u64,
    },
    /// The operation may take effect once, at any moment after its invocation, or never.
    Unknown,
}

/// One operation of one client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The client's number. The search does not use it.
    pub client: u64,
    /// The key, or the name of a key group.
    pub key: Bytes,
    /// The command.
    pub command: Command,
    /// The time of the invocation.
    pub invoked: u64,
    /// The outcome.
    pub outcome: Outcome,
}

impl Operation {
    /// The answer. `None` if the outcome is unknown or the operation was not applied.
    #[must_use]
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Done { answer, .. } => Some(answer),
            Outcome::NotApplied { .. } | Outcome::Unknown => None,
        }
    }

    /// The time at which the operation ended. `None` if its outcome is unknown.
    #[must_use]
    pub fn ended(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Done { at, .. } | Outcome::NotApplied { at } => Some(at),
            Outcome::Unknown => None,
        }
    }
}

/// The model that a history is checked against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelKind {
    /// Keys with values: [`Kv`](super::Kv), and groups of keys: [`Group`](super::Group).
    Kv,
    /// One integer: [`Register`](super::Register).
    Register,
}

impl ModelKind {
    /// The model's name in files and flags.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::Register => "register",
        }
    }
}

/// Identifies an operation within a history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(usize);

/// The operations of all clients. An operation that is never ended is one of unknown outcome.
///
/// ```
/// use quorate_linearizability::{Answer, Budget, Command, History, Verdict, check_kv};
///
/// let mut history = History::default();
/// let write = history.invoke(1, "k", Command::put("a"), 10);
/// history.done(write, 20, Answer::Done);
/// let read = history.invoke(2, "k", Command::Get, 30);
/// history.done(read, 40, Answer::Value(None));
/// assert!(matches!(check_kv(&history, &Budget::default()), Verdict::NotLinearizable(_)));
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    operations: Vec<Operation>,
    unit: Unit,
    absent_is_empty: bool,
}

/// The unit of a history's times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Unit {
    /// Nanoseconds.
    Nanoseconds,
    /// Microseconds.
    #[default]
    Microseconds,
    /// Lines of a file: only the order is known.
    Events,
}

impl History {
    /// An empty history with times in `unit`.
    #[must_use]
    pub fn new(unit: Unit) -> Self {
        Self {
            unit,
            ..Self::default()
        }
    }

    /// Records the invocation of a command.
    pub fn invoke(&mut self, client: u64, key: impl Into<Bytes>, command: Command, at: u64) -> OperationId {
        self.push(Operation {
            client,
            key: key.into(),
            command,
            invoked: at,
            outcome: Outcome::Unknown,
        })
    }

    /// Records that an operation took effect and was answered.
    ///
    /// # Panics
    ///
    /// When it has ended already, or ends before it was invoked.
    pub fn done(&mut self, id: OperationId, at: u64, answer: Answer) {
        self.end(id, at, Outcome::Done { at, answer });
    }

    /// Records that an operation took no effect and never will.
    ///
    /// # Panics
    ///
    /// When it has ended already, or ends before it was invoked.
    pub fn not_applied(&mut self, id: OperationId, at: u64) {
        self.end(id, at, Outcome::NotApplied { at });
    }

    fn end(&mut self, id: OperationId, at: u64, outcome: Outcome) {
        let operation = &mut self.operations[id.0];
        assert_eq!(operation.outcome, Outcome::Unknown, "{operation} ends twice");
        assert!(operation.invoked <= at, "{operation} ends at {at}");
        operation.outcome = outcome;
    }

    /// Adds an operation that has ended, or whose outcome is unknown.
    pub fn push(&mut self, operation: Operation) -> OperationId {
        self.operations.push(operation);
        OperationId(self.operations.len() - 1)
    }

    /// An operation by its id.
    ///
    /// # Panics
    ///
    /// When the id is another history's.
    #[must_use]
    pub fn operation(&self, id: OperationId) -> &Operation {
        &self.operations[id.0]
    }

    /// All operations, in the order in which they were added.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The unit of the history's times.
    #[must_use]
    pub fn unit(&self) -> Unit {
        self.unit
    }

    /// Whether an absent key reads as an empty value.
    #[must_use]
    pub fn absent_is_empty(&self) -> bool {
        self.absent_is_empty
    }

    /// From now on an absent key reads as an empty value, as in the MIT labs.
    pub fn set_absent_is_empty(&mut self) {
        self.absent_is_empty = true;
    }
}

/// Bytes of a value that are shown.
const SHOWN_BYTES: usize = 48;

/// Formats a value in quotes, leaving out the middle of a long one.
pub(super) fn show_value(value: &[u8]) -> String {
    let quoted = |part: &[u8]| part.escape_ascii().to_string();
    if value.len() <= SHOWN_BYTES {
        return format!("\"{}\"", quoted(value));
    }
    let half = SHOWN_BYTES / 2;
    let (head, tail) = (&value[..half], &value[value.len() - half..]);
    format!("\"{}…{}\" ({} bytes)", quoted(head), quoted(tail), value.len())
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => write!(f, "get"),
            Self::Put {
                value,
                condition,
                deadline,
                get,
            } => {
                match condition {
                    Condition::IfEquals(old) => {
                        write!(f, "cas {} to {}", show_value(old), show_value(value))?;
                    }
                    _ => write!(f, "put {}", show_value(value))?,
                }
                match condition {
                    Condition::IfAbsent => write!(f, " if absent")?,
                    Condition::IfPresent => write!(f, " if present")?,
                    Condition::Always | Condition::IfEquals(_) => {}
                }
                match deadline {
                    Deadline::Clear => {}
                    Deadline::Keep => write!(f, " keeping the deadline")?,
                    Deadline::Set => write!(f, " with a deadline")?,
                }
                if *get {
                    write!(f, " and get")?;
                }
                Ok(())
            }
            Self::Append { value } => write!(f, "append {}", show_value(value)),
            Self::SetRange { offset, value } => write!(f, "set range {offset} {}", show_value(value)),
            Self::Increment { delta } => write!(f, "increment by {delta}"),
            Self::Delete => write!(f, "delete"),
            Self::GetDelete => write!(f, "get and delete"),
            Self::Expire => write!(f, "expire"),
            Self::Persist => write!(f, "persist"),
            Self::GetExpire { .. } => write!(f, "get and change the deadline"),
            Self::Run(run) => write!(f, "{run}"),
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => write!(f, "done"),
            Self::Value(Some(value)) => write!(f, "{}", show_value(value)),
            Self::Value(None) => write!(f, "nothing"),
            Self::Int(n) => write!(f, "{n}"),
            Self::Bool(true) => write!(f, "yes"),
            Self::Bool(false) => write!(f, "no"),
            Self::Refused => write!(f, "refused"),
            Self::Replies(replies) => show_replies(f, replies, "; "),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done { answer, .. } => write!(f, "{answer}"),
            Self::NotApplied { .. } => write!(f, "not applied"),
            Self::Unknown => write!(f, "unknown"),
        }
    }
}

impl fmt::Display for Operation {
    /// Leaves out the times, because only the history knows their unit.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {}: {} -> {}", self.client, self.command, self.outcome)
    }
}

impl Unit {
    /// Formats a time in this unit.
    #[must_use]
    pub fn show(self, time: u64) -> String {
        match self {
            Self::Nanoseconds => format!("{}.{:09} s", time / 1_000_000_000, time % 1_000_000_000),
            Self::Microseconds => format!("{:.6} s", time as f64 / 1e6),
            Self::Events => format!("line {time}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_read_as_sentences() {
        let mut history = History::new(Unit::Nanoseconds);
        let id = history.invoke(3, "k", Command::cas("a", "b\n"), 5);
        assert_eq!(
            history.operations()[0].to_string(),
            r#"client 3: cas "a" to "b\n" -> unknown"#
        );
        history.done(id, 9, Answer::Bool(false));
        assert_eq!(
            history.operations()[0].to_string(),
            r#"client 3: cas "a" to "b\n" -> no"#
        );
        let long = show_value(&[b'x'; 100]);
        assert!(long.len() < 80 && long.ends_with("(100 bytes)"), "{long}");
        assert_eq!(history.unit().show(1_500_000), "0.001500000 s");
    }

    #[test]
    #[should_panic(expected = "ends twice")]
    fn an_operation_ends_once() {
        let mut history = History::default();
        let id = history.invoke(1, "k", Command::Get, 5);
        history.done(id, 6, Answer::Value(None));
        history.not_applied(id, 7);
    }
}
