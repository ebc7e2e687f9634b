//! The types for the calls of a scripted test's clients: requests, retry policies and results. A *scripted test*
//! drives a simulated cluster step by step, and a *call* is one request with all its attempts.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Op, Query, Session, SetCondition, SetExpiry};
use quorate_storage::ShardId;
use quorate_store::{RouteMode, Target};

/// A client of a scripted test.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId(pub(super) usize);

/// One call of one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId(pub(super) usize);

/// When a client retries a call. Retries go to another node if possible, until the call's time is up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// One attempt.
    Never,
    /// Only while every attempt has certainly changed nothing.
    IfRefused,
    /// After any attempt without an answer. Suitable for reads, idempotent writes, and writes with a session.
    Always,
}

/// A request with its routing and retry settings.
#[derive(Clone, Debug)]
pub struct Call {
    /// The command.
    pub body: ForwardBody,
    /// The slot or shard that the command goes to.
    pub target: Target,
    /// The node to ask. By default, the node that last answered this client.
    pub via: Option<usize>,
    /// What the node does when another one leads.
    pub mode: RouteMode,
    /// The retry policy.
    pub retry: Retry,
    /// Milliseconds that one attempt may take.
    pub attempt_ms: u32,
    /// Milliseconds after which the client gives up.
    pub within_ms: u64,
    /// The session identity, for exactly-once execution.
    pub session: Option<Session>,
}

impl Call {
    /// A command on the slot of a key.
    #[must_use]
    pub fn new(key: &[u8], body: ForwardBody) -> Self {
        let is_read = matches!(body, ForwardBody::Read(_));
        Self {
            body,
            target: Target::Slot(kv::slot_of(key)),
            via: None,
            mode: RouteMode::Proxy,
            retry: if is_read { Retry::Always } else { Retry::IfRefused },
            attempt_ms: 1_000,
            within_ms: 10_000,
            session: None,
        }
    }

    /// Sets a key. Always retried, which is harmless if no other client writes the key.
    #[must_use]
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        let op = Op::Set {
            key: key.clone(),
            value: Bytes::copy_from_slice(value.as_ref()),
            expiry: SetExpiry::Clear,
            condition: SetCondition::Always,
            get: false,
        };
        Self::new(&key, ForwardBody::Write(op)).retry(Retry::Always)
    }

    /// Appends to a key's value.
    #[must_use]
    pub fn append(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        let value = Bytes::copy_from_slice(value.as_ref());
        Self::new(&key.clone(), ForwardBody::Write(Op::Append { key, value }))
    }

    /// Reads a key.
    #[must_use]
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        Self::new(&key.clone(), ForwardBody::Read(Query::Get { key }))
    }

    /// Deletes a key.
    #[must_use]
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        let key = Bytes::copy_from_slice(key.as_ref());
        Self::new(&key.clone(), ForwardBody::Write(Op::Delete { key })).retry(Retry::Always)
    }

    /// Addresses a shard by its id.
    #[must_use]
    pub fn to_shard(mut self, shard: u64) -> Self {
        self.target = Target::Shard(ShardId(shard));
        self
    }

    /// Asks this node first.
    #[must_use]
    pub fn via(mut self, node: usize) -> Self {
        self.via = Some(node);
        self
    }

    /// Sets the retry policy.
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the total timeout.
    #[must_use]
    pub fn within_ms(mut self, within_ms: u64) -> Self {
        self.within_ms = within_ms;
        self
    }

    /// Sets the timeout of one attempt.
    #[must_use]
    pub fn attempt_ms(mut self, attempt_ms: u32) -> Self {
        self.attempt_ms = attempt_ms;
        self
    }

    /// Runs at most once under this session.
    #[must_use]
    pub fn session(mut self, session: Session) -> Self {
        self.session = Some(session);
        self
    }
}

/// How a call ended, as its client sees it.
#[derive(Clone, PartialEq, Debug)]
pub enum Ended {
    /// The call was answered.
    Done(Answer),
    /// The call certainly had no effect.
    NotApplied(String),
    /// The call may have taken effect, or may do so later, or never.
    Unknown(String),
}

impl Ended {
    /// The answer, if there is one.
    #[must_use]
    pub fn answer(&self) -> Option<&Answer> {
        match self {
            Ended::Done(answer) => Some(answer),
            Ended::NotApplied(_) | Ended::Unknown(_) => None,
        }
    }

    /// The bytes that were read. `None` if there is no answer or the key is absent.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Ended::Done(Answer::Bulk(bytes)) => Some(bytes),
            _ => None,
        }
    }

    /// Whether there is an answer.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.answer().is_some()
    }
}

/// A call in the history. Times are from the simulator's true clock.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Who called.
    pub client: ClientId,
    /// What was asked.
    pub body: ForwardBody,
    /// When the call began.
    pub called_us: u64,
    /// When and how the call ended. `None` while it is in progress.
    pub ended: Option<(u64, Ended)>,
    /// The session identity. Calls with the same identity are one operation.
    pub session: Option<Session>,
    /// The number of unanswered attempts without a session, each of which may have taken effect separately.
    pub open_attempts: u64,
}

/// What a program does next.
#[derive(Clone, Debug)]
pub enum Next {
    /// Makes a call.
    Call(Box<Call>),
    /// Waits this many microseconds.
    Sleep(u64),
    /// Does nothing more.
    End,
}

impl From<Call> for Next {
    fn from(call: Call) -> Self {
        Next::Call(Box::new(call))
    }
}

/// A client that decides by itself what to do next.
pub trait Program {
    /// Called when the client begins, has waited, or its call has `ended`.
    fn next(&mut self, now_us: u64, ended: Option<&Ended>) -> Next;
}

impl<F: FnMut(u64, Option<&Ended>) -> Next> Program for F {
    fn next(&mut self, now_us: u64, ended: Option<&Ended>) -> Next {
        self(now_us, ended)
    }
}
