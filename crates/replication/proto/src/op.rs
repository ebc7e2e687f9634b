//! The operations in a shard's Raft log.
//!
//! Most are client writes, which the client's node sends to the shard's leader, and the leader proposes. Others are the
//! leader's own background work, such as expiry and garbage collection, or steps of a cross-shard transaction. Applying
//! an operation is deterministic, and yields an [`Answer`](crate::Answer).
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_raft::ReplicaId;
use quorate_request::{Address, Unsplittable};
use quorate_storage::{ShardId, StoreId};

use crate::codec::{Added, Fixed, wire};
use crate::locks::{Finish, Prepare, Stage};
use crate::ordered::OrderedWrite;
use crate::set::{self, compare_and_set};
use crate::sets::{self, Sets};
use crate::{
    AnswerId, ControlCommand, CrossShard, Decide, Epoch, Expiry, Format, ForwardBody, MergeStep, Publication,
    Query, Reply, SetCondition, SetExpiry,
};

/// The tag byte of [`Op::Split`].
pub(crate) const TAG_SPLIT: u8 = 16;
/// The tag byte of [`Op::Merge`].
pub(crate) const TAG_MERGE: u8 = 212;
/// The tag byte of [`Op::Run`].
const TAG_RUN: u8 = 19;
const TAG_SWEEP_ELEMENTS: u8 = 20;
const TAG_RUN_IN: u8 = 21;
const TAG_FLUSH_DATABASES: u8 = 22;
const TAG_SWEEP_DATABASES: u8 = 23;
pub(crate) const TAG_SETS: u8 = 120;

wire! {
    /// A write to one shard.
    #[derive(Clone, PartialEq, Debug)]
    pub enum Op {
        /// SET and similar commands. Answers Ok, or Nil if the condition failed. With `get`, answers the old value or
        /// Nil.
        Set {
            /// The key.
            key: Bytes,
            /// The value.
            value: Bytes,
            /// The deadline.
            expiry: SetExpiry,
            /// When it takes effect.
            condition: SetCondition,
            /// Answer the old value instead of Ok.
            get: bool,
        } = 1 by set,
        /// A batch of unconditional SETs, of any slots of the shard. Answers Ok. Proposed by the shard's leader only, for
        /// its own clients.
        Sets {
            /// The highest of their slots. A split gives away the upper slots, so this shows whether all are still in
            /// the shard.
            last_slot: u16,
            /// The SETs.
            sets: Sets,
        } = TAG_SETS by sets,
        /// APPEND. Answers the new length.
        Append {
            /// The key.
            key: Bytes,
            /// What is appended.
            value: Bytes,
        } = 2,
        /// SETRANGE. Pads with zeros, and answers the new length. An empty value changes nothing.
        SetRange {
            /// The key.
            key: Bytes,
            /// The offset in bytes.
            offset: u64,
            /// The bytes to write there.
            value: Bytes,
        } = 3,
        /// INCR and similar commands. Answers the new value.
        Increment {
            /// The key.
            key: Bytes,
            /// What is added.
            delta: i64,
        } = 4,
        /// INCRBYFLOAT. Answers the new value as a bulk string.
        IncrementFloat {
            /// The key.
            key: Bytes,
            /// What is added; finite.
            delta: f64,
        } = 5,
        /// GETDEL. Answers the old value or Nil.
        GetDelete {
            /// The key.
            key: Bytes,
        } = 6,
        /// GETEX with a change of the deadline; `None` removes it. Answers the value or Nil.
        GetExpire {
            /// The key.
            key: Bytes,
            /// The new deadline.
            expiry: Option<Expiry>,
        } = 7,
        /// DEL of one key. Answers 1 if the key existed, else 0.
        Delete {
            /// The key.
            key: Bytes,
        } = 8,
        /// EXPIRE and similar commands. Answers 1 if the deadline was set, or the key deleted because it has passed;
        /// else 0.
        Expire {
            /// The key.
            key: Bytes,
            /// The deadline.
            expiry: Expiry,
            /// When it takes effect.
            condition: ExpireCondition,
        } = 9,
        /// PERSIST. Answers 1 if a deadline was removed, else 0.
        Persist {
            /// The key.
            key: Bytes,
        } = 10,
        /// MSETNX. Sets all keys if none of them exists. Answers 1 if it did, else 0. All keys have the same slot.
        SetAllIfAbsent {
            /// Keys and values.
            pairs: Vec<(Bytes, Bytes)>,
        } = 11,
        /// Sets the value if the key holds `expected`. Answers 1 if it did, 0 if the key holds another value, -1 if
        /// there is no such key.
        CompareAndSet {
            /// The key.
            key: Bytes,
            /// What the key must hold.
            expected: Bytes,
            /// The new value.
            value: Bytes,
            /// The deadline.
            expiry: SetExpiry,
        } = 18 by compare_and_set,
        /// Resolves the unknown outcome of the write with the same session and number as this command: if it has not
        /// run, it never will. Sent for `ONCE STATUS`, and by a node for writes that it has forwarded. Answers what the
        /// write answered, or [`Answer::NeverRuns`](crate::Answer::NeverRuns).
        Settle {
            /// The key of that write.
            key: Bytes,
        } = 17,
        /// Removes every key of the shard. Answers Ok.
        Flush = 12,
        /// Active expiry: the leader removes keys whose deadline has passed by the shard's time (T3). Answers the
        /// number removed.
        Sweep {
            /// Deadline and key, as the expiry index holds them.
            due: Vec<(u64, Bytes)> as Fixed,
        } = 13,
        /// Changes nothing except the shard's time (T2). Answers Ok.
        Noop = 14,
        /// The leader drops old sessions from the session table, to bound its size (S3). Answers how many there were.
        ExpireSessions {
            /// The sessions' ids.
            clients: Vec<u128>,
        } = 15,
        /// The leader drops oversized answers from the session table, and keeps their sessions (S3). Answers how many there
        /// were.
        DropAnswers(Vec<AnswerId>) = 27,
        /// A command of the controller, for shard 0 only.
        Control(Box<ControlCommand>) = 32,
        /// A write on ordered keys.
        Ordered(Box<OrderedWrite>) = 48,
        /// A write of another model of an ordered key space.
        Opaque(Box<crate::OpaqueCall>) = 50,
        /// Like [`Op::ForgetSessions`], for the ordered shard that has this address. Answers the key at which to
        /// continue, or Nil after the last shard.
        ForgetSessionsAt(Address) = 49,
        /// Runs Redis commands on keys of database 0. This is how most commands are logged. Answers with their replies.
        Run(Arc<Run>) = TAG_RUN,
        /// Garbage collection: the leader removes some elements of a large collection that was deleted. Answers how
        /// many, counting large ones several times.
        SweepElements {
            /// The slot of its key.
            slot: u16,
            /// The collection's generation: the number under which its elements are stored.
            generation: u64,
        } = TAG_SWEEP_ELEMENTS,
        /// Like [`Op::Run`], for one of the databases 1 to 15.
        RunIn(Arc<RunIn>) = TAG_RUN_IN,
        /// Removes every key of the databases 1 to 15. Answers Ok.
        FlushDatabases = TAG_FLUSH_DATABASES,
        /// Expiry and garbage collection for the databases 1 to 15: the leader removes some expired keys, and some rows
        /// of deleted data. Answers how many, counting large rows several times.
        SweepDatabases {
            /// Deadlines up to this time have passed.
            until_ms: u64,
            /// The first entry of these databases' expiry index, without its kind and prefix, if it is due.
            due_from: Option<Bytes>,
            /// Generations whose rows await garbage collection.
            buried: Vec<u64>,
        } = TAG_SWEEP_DATABASES,
        /// Sent by a restore. Writes the leading [`Record`](crate::Record)s of a page, as far as they belong to the
        /// shard's slots from `slot` on. Answers how many.
        Load {
            /// The slot of the first record.
            slot: u16,
            /// A page of records.
            records: Bytes,
        } = 24,
        /// Sent before and after a restore. Invalidates all sessions opened until now, even those that the shard has
        /// never seen (B2). Answers `slot` if another such entry is needed, and otherwise the slot after the shard's
        /// last.
        ForgetSessions {
            /// A slot of the shard.
            slot: u16,
        } = 25,
        /// The effects of scripts, which only the leader runs (effects replication). Answers their reply. Proposed by
        /// the shard's leader only.
        Ran(Box<Ran>) = 26,
        /// The leader backfills the key statistics: counts some more of the keys written before the shard kept them.
        /// Answers Ok.
        CountKeys = 104,
        /// The leader adds some more of the shard's keys to a new search index, or removes some rows of a dropped one.
        /// Answers Ok.
        IndexStep {
            /// Whether it may add keys, which takes space.
            fills: bool,
        } = 105,
        /// The leader begins or continues to move a database to a dedicated shard: copies some more of its rows for the
        /// [`Op::Split`] that ends the move. Does nothing while another database is moving. Answers Ok.
        MoveDatabase {
            /// One of the databases 1 to 15.
            database: u8,
            /// The most rows to copy. Each KiB counts as a further row.
            rows: u16,
        } = 222,
        /// Two-phase commit, first phase: stores a cross-shard batch's changes without applying them. Answers Ok, or
        /// Nil if the batch's lock was broken.
        Prepare(Box<Prepare>) = 64,
        /// Two-phase commit, second phase: applies or discards the prepared changes, if they are still there. Answers
        /// Ok.
        Finish(Box<Finish>) = 65,
        /// Stores a part of a large value for a cross-shard batch. Answers like a Prepare.
        Stage(Box<Stage>) = 66,
        /// A writing transaction, on its way to the coordinator. It is never logged.
        CrossShard(Box<CrossShard>) = 72,
        /// [`Work::Each`](crate::Work::Each) on keys of one shard: an MSET or a DEL whose keys have consecutive positions in
        /// the session. Answers Ok, or the number of deleted keys.
        Each(Vec<(Bytes, Option<Bytes>)>) = 74,
        /// Commits a cross-shard batch, or drops old decisions. Answers Ok. Proposed by the coordinator only, in its
        /// own log.
        Decide(Box<Decide>) = 73,
        /// Splits the shard in two. Answers Ok. Proposed by the shard's leader only.
        Split(Box<Split>) = TAG_SPLIT,
        /// A step of a merge with a neighbor. Answers Ok, or an error if it has no effect. Proposed by the shard's leader
        /// only.
        Merge(MergeStep) = TAG_MERGE,
        /// Like [`Op::Settle`], for a write at this address of an ordered key space or of a database.
        SettleAt(Address) = 56,
        /// The leader records how far it has converted the shard's large keys to their new encodings. From the first
        /// such entry on, the shard writes the new encodings. Answers Ok.
        ConversionProgress {
            /// The number of the pass over all keys.
            pass: u64,
            /// The row, without the shard's prefix, at which the pass continues; `None` at its end.
            next: Option<Bytes>,
        } = 100,
        /// The leader converts a large key, or a part of it, if it has an old encoding. Answers Ok.
        Convert {
            /// Its database.
            database: u8,
            /// The key.
            key: Bytes,
        } = 101,
        /// From this entry on, the shard packs the elements of large lists and streams. It begins a pass over all keys, which
        /// converts the old ones. Answers Ok.
        BeginPacking = 102,
        /// Declares that a store is too slow to acknowledge published messages, by publishing [`Publication::Overdue`]
        /// (E10). Answers Ok. Proposed by the shard's leader only.
        Overdue(StoreId) = 180,
        /// [`Op::Decide`] for a batch with messages or events, which this entry publishes in their order.
        DecideAndPublish {
            /// The decision.
            decide: Box<Decide>,
            /// What the batch publishes.
            publications: Vec<Publication>,
        } = 181,
    }

    /// Redis commands as the client sent them, which run in order and atomically.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Run {
        /// The keys that the commands name. In a request to a shard, that shard has all of them. The first one routes the request.
        pub keys: Vec<Bytes>,
        /// Each command with its arguments.
        pub commands: Vec<Vec<Bytes>>,
        /// Whether they come from MULTI and EXEC. The answer is then an array of the replies.
        pub is_transaction: bool,
        /// The watched keys. On the way to the leader, each has the mark that WATCH returned. The leader validates it,
        /// and logs its result instead: the commands run only if that equals the key's fingerprint.
        pub watched: Vec<(Bytes, u128)>,
        /// Seeds all random choices of the commands, so that every replica makes the same ones.
        pub seed: u64 as Fixed,
    }

    /// Commands on keys of one of the databases 1 to 15. These are stored in the shard that has slot 0, unless they
    /// have a dedicated shard.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RunIn {
        /// The database.
        pub database: u8,
        /// The commands.
        pub run: Run,
    }

    /// The effects of commands with scripts. The leader ran them on the state after all earlier entries, and replicas
    /// only write the resulting rows.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Ran {
        /// The slot by which they were routed.
        pub slot: u16,
        /// The changed rows in write order, by their engine keys without the shard's prefix. `None` deletes.
        pub changes: Vec<(Bytes, Option<Bytes>)>,
        /// The messages and keyspace events to publish.
        pub publications: Vec<Publication>,
        /// The reply for the client.
        pub reply: Reply,
    }

    /// The commands that scripts have called, for effects whose rows would be too many. They are the value of the first of
    /// [`Ran::changes`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ScriptCalls {
        /// The shard's time when the scripts ran.
        pub shard_ms: u64,
        /// The leader's wall clock then.
        pub wall_ms: u64,
        /// The memory budget under which they ran.
        pub budget_bytes: u64,
        /// The commands that have changed something, in their order.
        pub commands: Vec<CalledCommand>,
    }

    /// One of the [`ScriptCalls`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CalledCommand {
        /// The selected database.
        pub database: u8,
        /// Seeds the command's random choices.
        pub seed: u64 as Fixed,
        /// False for a command of the transaction around the scripts.
        pub is_in_script: bool,
        /// How long a reply it could give beyond the usual limit. It changes nothing if its reply is longer.
        pub reply_allowance: u64,
        /// Its name and arguments.
        pub args: Vec<Bytes>,
    }

    /// A split of a shard: the shard keeps what is below `border`, and a new shard gets the rest.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Split {
        /// Where the new shard begins, above the start of the shard that is split.
        pub border: Address,
        /// The new shard.
        pub child: ShardId,
        /// Its replicas, one on each store with a voter of the shard, sorted by replica.
        pub replicas: Vec<(ReplicaId, StoreId)>,
        /// Whether no operator has asked for this border.
        pub is_automatic: bool as Added,
        /// The shard's epoch when the leader proposed the split. If it has changed since, the entry does nothing.
        pub epoch: Epoch,
    }

    /// When an EXPIRE takes effect.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ExpireCondition {
        /// Always.
        Always = 0,
        /// NX: only without a deadline.
        IfNone = 1,
        /// XX: only with one.
        IfSome = 2,
        /// GT: only if later than the current one (none counts as infinite).
        IfLater = 3,
        /// LT: only if earlier than the current one (none counts as infinite).
        IfEarlier = 4,
        /// XX and LT: only if there is one and this one is earlier.
        IfSomeEarlier = 5,
    }
}

impl Op {
    /// Splits an [`Op::Sets`] into its single writes. Any other operation yields itself.
    #[must_use]
    pub fn into_single_writes(self) -> Vec<Op> {
        match self {
            Op::Sets { sets, .. } => sets.iter().map(sets::BlindWrite::to_op).collect(),
            op => vec![op],
        }
    }

    /// The write of one key of an [`Op::Each`]: a SET, or a DEL if it has no value.
    #[must_use]
    pub fn of_each((key, value): &(Bytes, Option<Bytes>)) -> Op {
        let key = key.clone();
        match value.clone() {
            None => Op::Delete { key },
            Some(value) => Op::Set {
                key,
                value,
                expiry: SetExpiry::Clear,
                condition: SetCondition::Always,
                get: false,
            },
        }
    }

    /// The database and the commands of an [`Op::Run`] or an [`Op::RunIn`].
    #[must_use]
    #[inline]
    pub fn commands(&self) -> Option<(u8, &Run)> {
        match self {
            Op::Run(run) => Some((0, run)),
            Op::RunIn(run_in) => Some((run_in.database, &run_in.run)),
            _ => None,
        }
    }

    /// See [`Run::watched`].
    #[must_use]
    #[inline]
    pub fn watched(&self) -> &[(Bytes, u128)] {
        self.commands().map_or(&[], |(_, run)| &run.watched)
    }

    /// See [`Run::watched`].
    pub fn watched_mut(&mut self) -> &mut [(Bytes, u128)] {
        if self.watched().is_empty() {
            return &mut [];
        }
        self.run_mut().map_or(&mut [], |run| &mut run.watched)
    }

    /// The commands, for changing them. Clones of an operation share them, so that a request is cheap to keep for a retry. If
    /// there are such clones, this copies the commands.
    pub fn run_mut(&mut self) -> Option<&mut Run> {
        match self {
            Op::Run(run) => Some(Arc::make_mut(run)),
            Op::RunIn(run_in) => Some(&mut Arc::make_mut(run_in).run),
            _ => None,
        }
    }

    /// The format of the entries with this operation, if the first release did not have it.
    #[must_use]
    #[inline]
    pub fn format(&self) -> Option<Format> {
        match self {
            Op::CountKeys => Some(Format::LargeKeys),
            Op::IndexStep { .. } => Some(Format::Search),
            Op::DropAnswers(_) => Some(Format::DroppedAnswers),
            Op::MoveDatabase { .. } => Some(Format::Merges),
            Op::Ordered(write) => Some(write.format()),
            Op::Opaque(_) => Some(Format::OpaqueCalls),
            Op::Run(_) | Op::SweepElements { .. } => Some(Format::Commands),
            Op::RunIn(_) | Op::FlushDatabases | Op::SweepDatabases { .. } => Some(Format::Databases),
            Op::Load { records, .. } => Some(crate::Record::format_of_all(records)),
            Op::ForgetSessions { .. } => Some(Format::Backups),
            Op::Sets { .. } => Some(Format::LargeKeys),
            Op::Ran(_) => Some(Format::Scripts),
            Op::Each(_) => Some(Format::SharedEntries),
            Op::ConversionProgress { .. } | Op::Convert { .. } => Some(Format::LargeKeys),
            Op::Stage(_) => Some(Format::Budgets),
            Op::BeginPacking => Some(Format::PackedElements),
            Op::Prepare(_) | Op::Finish(_) | Op::CrossShard(_) | Op::Decide(_) => Some(Format::CrossShard),
            Op::Overdue(_) | Op::DecideAndPublish { .. } => Some(Format::MessageOrder),
            Op::Control(command) => command.format(),
            Op::Merge(MergeStep::ReleaseStart) => Some(Format::Modules),
            Op::Merge(_) => Some(Format::Merges),
            Op::Split(split) if split.is_automatic => Some(Format::Merges),
            Op::Split(split) if Unsplittable::at(split.border.slot()).is_some() => Some(Format::CrossShard),
            Op::SettleAt(address) if Unsplittable::at(address.slot()).is_some() => Some(Format::CrossShard),
            Op::Split(split) => split.border.key_space().map(|_| Format::OrderedKeys),
            Op::SettleAt(_) | Op::ForgetSessionsAt(_) => Some(Format::OrderedKeys),
            _ => None,
        }
    }

    /// The Redis keys that the operation names, in order. Operations on a whole shard name none, and neither does
    /// [`Op::Sets`].
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let keys: &[Bytes] = match self {
            Op::Run(run) => &run.keys,
            Op::RunIn(run_in) => &run_in.run.keys,
            _ => &[],
        };
        let (key, pairs, due): (_, &[_], &[_]) = match self {
            Op::Set { key, .. }
            | Op::Append { key, .. }
            | Op::SetRange { key, .. }
            | Op::Increment { key, .. }
            | Op::IncrementFloat { key, .. }
            | Op::GetDelete { key }
            | Op::GetExpire { key, .. }
            | Op::Delete { key }
            | Op::Expire { key, .. }
            | Op::Persist { key }
            | Op::CompareAndSet { key, .. }
            | Op::Convert { key, .. }
            | Op::Settle { key } => (Some(key), &[], &[]),
            Op::SetAllIfAbsent { pairs } => (None, pairs, &[]),
            Op::Sweep { due } => (None, &[], due),
            Op::Flush
            | Op::CountKeys
            | Op::IndexStep { .. }
            | Op::MoveDatabase { .. }
            | Op::Sets { .. }
            | Op::Noop
            | Op::SettleAt(_)
            | Op::ExpireSessions { .. }
            | Op::DropAnswers(_)
            | Op::Control(_)
            | Op::Ordered(_)
            | Op::Opaque(_)
            | Op::Run(_)
            | Op::RunIn(_)
            | Op::FlushDatabases
            | Op::SweepDatabases { .. }
            | Op::SweepElements { .. }
            | Op::BeginPacking
            | Op::ConversionProgress { .. }
            | Op::Load { .. }
            | Op::ForgetSessions { .. }
            | Op::ForgetSessionsAt(_)
            | Op::Stage(_)
            | Op::Prepare(_)
            | Op::Finish(_)
            | Op::CrossShard(_)
            | Op::Decide(_)
            | Op::DecideAndPublish { .. }
            | Op::Merge(_)
            | Op::Overdue(_)
            | Op::Each(_)
            | Op::Ran(_)
            | Op::Split(_) => (None, &[], &[]),
        };
        let pairs = pairs.iter().map(|(key, _)| key);
        let due = due.iter().map(|(_, key)| key);
        let each: &[_] = if let Op::Each(each) = self { each } else { &[] };
        let each = each.iter().map(|(key, _)| key);
        key.into_iter().chain(pairs).chain(due).chain(keys).chain(each)
    }
}

impl Run {
    /// Wraps the commands as a request for a database: a write, which goes through the log, or else a read.
    #[must_use]
    pub fn into_body(self, database: u8, writes: bool) -> ForwardBody {
        match (database, writes) {
            (0, true) => ForwardBody::Write(Op::Run(self.into())),
            (0, false) => ForwardBody::Read(Query::Run(self)),
            (_, true) => ForwardBody::Write(Op::RunIn(RunIn { database, run: self }.into())),
            (_, false) => ForwardBody::Read(Query::RunIn(RunIn { database, run: self })),
        }
    }
}
