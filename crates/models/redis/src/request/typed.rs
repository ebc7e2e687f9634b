//! A request as its client's node builds it. It says what is to be done and which data that needs, but not where.
//!
//! It later runs at a shard, or at a *coordinator* of cross-shard transactions. A *step* is one command or script call. A
//! *mark* is the token that WATCH got for a key. A *session* stores the answers of a client's exactly-once writes.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{CoordinatorReason, Destination, ForwardBody, SessionWrite};

use super::step::{Access, Step, StepView};
use super::view::{Scope, View};

/// The database in which a request runs if it works on what the databases 1 to 15 share, such as the stored scripts, and its
/// client has selected none of them.
pub const SHARED_DATABASE: u8 = 1;

/// Work in a database. Its access and scope follow from the work, and are computed once.
#[derive(Clone, Debug)]
pub struct Request {
    pub(super) database: u8,
    pub(super) access: Access,
    scope: Scope,
    pub(super) work: Work,
    /// Seeds the random choices of a client's commands. `None` for a request that the node makes on its own.
    pub(super) seed: Option<u64>,
    /// Why a shard has returned the request, or is expected to.
    pub last_refusal: Option<CoordinatorReason>,
}

/// What a request does.
#[derive(Clone, Debug)]
pub enum Work {
    /// A command such as GET or SET, which has an operation of its own.
    Compact {
        /// The operation, which is sent if the request travels alone.
        body: Box<ForwardBody>,
        /// The command, which is sent if the request is gathered with others.
        command: Step,
    },
    /// One step.
    Single(Step),
    /// The steps between MULTI and EXEC, which run atomically.
    Transaction {
        /// The steps.
        steps: Vec<Step>,
        /// The transaction runs only if these keys are unchanged.
        watches: Watches,
    },
    /// Requests of one pipeline that travel together to keep their order (Q6). They may end after any one.
    Gathered {
        /// The requests, which watch no keys. The [`View`] of the whole does not list their keys and steps.
        steps: Vec<GatheredStep>,
        /// Whether a coordinator is to list the keys that they have changed.
        lists_changes: bool,
    },
    /// An atomic MSET or DEL whose keys are recorded one by one in the client's session (S5). A key without a value is
    /// deleted.
    Each(Vec<(Bytes, Option<Bytes>)>),
    /// Makes all shards open a view (a snapshot of their data) of the same moment.
    Snapshot {
        /// The number of the listing that will read the views, or 0 for a backup.
        view: u64,
        /// The databases with a dedicated shard that are to be included.
        databases: Vec<u8>,
    },
}

/// The keys that a transaction watches.
#[derive(Clone, Debug, Default)]
pub struct Watches {
    /// The database of the keys, which need not be that of the transaction.
    pub database: u8,
    /// Each key with the mark that WATCH got for it.
    pub marks: Vec<(Bytes, u128)>,
}

/// A request within a gathered pipeline.
#[derive(Clone, Debug)]
pub struct GatheredStep {
    /// The request.
    pub request: Request,
    /// Where it would run by itself.
    pub destination: Destination,
    /// For an exactly-once write: the slot that stores its answer, and its identity there.
    pub once: Option<(u16, SessionWrite)>,
}

impl Request {
    /// The request for a client's command. `seed` must differ for each.
    #[inline]
    #[must_use]
    pub fn of_client(database: u8, work: Work, seed: u64) -> Self {
        Self::new(database, work, Some(seed))
    }

    /// A request that a node makes on its own, as a part of serving a command. It must not use randomness.
    #[must_use]
    pub fn of_node(database: u8, work: Work) -> Self {
        Self::new(database, work, None)
    }

    /// Gathers requests of one database. There must be at least one.
    #[must_use]
    pub fn gathered(steps: Vec<GatheredStep>, lists_changes: bool) -> Self {
        let Self { database, seed, .. } = steps[0].request;
        Self::new(database, Work::Gathered { steps, lists_changes }, seed)
    }

    #[inline]
    fn new(database: u8, work: Work, seed: Option<u64>) -> Self {
        let access = Access::of(work.writes());
        let mut request = Self {
            database,
            access,
            scope: Scope::Anywhere,
            work,
            seed,
            last_refusal: None,
        };
        request.scope = match &request.work {
            Work::Gathered { steps, .. } => scope_of_gathered(steps),
            Work::Each(_) => Scope::EachKey,
            Work::Snapshot { .. } => Scope::Cluster,
            Work::Compact { .. } => Scope::of_keys(&request),
            Work::Transaction { .. } if request.watched_database() != database => Scope::AllKeys,
            Work::Single(_) | Work::Transaction { .. } => Scope::of_steps(&request),
        };
        if request.scope == Scope::CodeStorage && database == 0 {
            request.database = SHARED_DATABASE;
        }
        request
    }

    /// Makes the request go through the log even if it only reads, so that its answer is stored for a retry.
    #[inline]
    #[must_use]
    pub fn into_write(self) -> Self {
        Self {
            access: Access::Write,
            ..self
        }
    }

    /// What the request does.
    #[inline]
    #[must_use]
    pub fn work(&self) -> &Work {
        &self.work
    }

    /// The database of the watched keys. Without any, that of the request.
    pub(super) fn watched_database(&self) -> u8 {
        match &self.work {
            Work::Transaction { watches, .. } if !watches.marks.is_empty() => watches.database,
            _ => self.database,
        }
    }
}

/// A shard stores one answer for a request, so it cannot run steps that are exactly-once writes of their own.
fn scope_of_gathered(steps: &[GatheredStep]) -> Scope {
    let first = steps[0].destination;
    match first {
        Destination::Shard(slot)
            if steps
                .iter()
                .all(|step| step.destination == first && step.once.is_none()) =>
        {
            Scope::Slot(slot)
        }
        _ => Scope::Cluster,
    }
}

impl View for Request {
    #[inline]
    fn database(&self) -> u8 {
        self.database
    }

    #[inline]
    fn access(&self) -> Access {
        self.access
    }

    #[inline]
    fn scope(&self) -> Scope {
        self.scope
    }

    #[inline]
    fn is_transaction(&self) -> bool {
        matches!(self.work, Work::Transaction { .. } | Work::Gathered { .. })
    }

    #[inline]
    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let pairs: &[_] = if let Work::Each(pairs) = &self.work {
            pairs
        } else {
            &[]
        };
        self.work
            .steps()
            .iter()
            .flat_map(Step::keys)
            .chain(pairs.iter().map(|(key, _)| key))
    }

    #[inline]
    fn watched(&self) -> &[(Bytes, u128)] {
        self.work.watched()
    }

    #[inline]
    fn steps(&self) -> impl Iterator<Item = StepView<'_>> {
        self.work.steps().iter().map(Step::view)
    }
}

impl Work {
    /// The steps of a command or a transaction. Other work has none.
    #[inline]
    #[must_use]
    pub fn steps(&self) -> &[Step] {
        match self {
            Self::Compact { command: step, .. } | Self::Single(step) => std::slice::from_ref(step),
            Self::Transaction { steps, .. } => steps,
            Self::Gathered { .. } | Self::Each(_) | Self::Snapshot { .. } => &[],
        }
    }

    /// Like [`Self::steps`], for changing them.
    #[inline]
    pub fn steps_mut(&mut self) -> &mut [Step] {
        match self {
            Self::Compact { command: step, .. } | Self::Single(step) => std::slice::from_mut(step),
            Self::Transaction { steps, .. } => steps,
            Self::Gathered { .. } | Self::Each(_) | Self::Snapshot { .. } => &mut [],
        }
    }

    /// The watched keys with their marks.
    #[inline]
    #[must_use]
    pub fn watched(&self) -> &[(Bytes, u128)] {
        match self {
            Self::Transaction { watches, .. } => &watches.marks,
            _ => &[],
        }
    }

    #[inline]
    fn writes(&self) -> bool {
        match self {
            Self::Compact { body, .. } => matches!(**body, ForwardBody::Write(_)),
            Self::Single(step) => step.access.writes(),
            // A leader checks watches when it appends their transaction to its log.
            Self::Transaction { steps, watches } => {
                !watches.marks.is_empty() || steps.iter().any(|step| step.access.writes())
            }
            Self::Gathered { steps, .. } => steps.iter().any(|step| step.request.access.writes()),
            Self::Each(_) => true,
            Self::Snapshot { .. } => false,
        }
    }
}
