//! Writes on keys: what a client asks, and what the log carries.

use bytes::Bytes;
use quorate_raft::ReplicaId;
use quorate_request::{Address, Unsplittable};
use quorate_storage::{ShardId, StoreId};

use crate::codec::{Fixed, wire};
use crate::locks::{Finish, Prepare};
use crate::ordered::OrderedWrite;
use crate::set::{self, compare_and_set};
use crate::sets::{self, Sets};
use crate::{
    ControlCommand, CrossShard, Decide, Epoch, Expiry, Feature, ForwardBody, Publication, Query, Reply,
    SetCondition, SetExpiry,
};

/// What the bytes of an [`Op::Split`] begin with.
pub(crate) const TAG_SPLIT: u8 = 16;
/// What the bytes of an [`Op::Run`] begin with.
const TAG_RUN: u8 = 19;
const TAG_SWEEP_ELEMENTS: u8 = 20;
const TAG_RUN_IN: u8 = 21;
const TAG_FLUSH_DATABASES: u8 = 22;
const TAG_SWEEP_DATABASES: u8 = 23;
pub(crate) const TAG_SETS: u8 = 120;

wire! {
    /// A write on the keys of one shard.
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
        /// Plain SETs of any slots of the shard. Answers Ok. Proposed by the shard's leader only.
        Sets {
            /// The highest of their slots, which a split takes away first.
            last_slot: u16,
            /// The SETs.
            sets: Sets,
        } = TAG_SETS by sets,
        /// Answers the new length.
        Append {
            /// The key.
            key: Bytes,
            /// What is appended.
            value: Bytes,
        } = 2,
        /// Answers the new length; pads with zeros. An empty value changes nothing.
        SetRange {
            /// The key.
            key: Bytes,
            /// Where, in bytes.
            offset: u64,
            /// What.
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
        /// Answers the old value or Nil.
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
        /// Answers 1 if the key existed, else 0.
        Delete {
            /// The key.
            key: Bytes,
        } = 8,
        /// Answers 1 if the deadline was set (or the key deleted, being past it), else 0.
        Expire {
            /// The key.
            key: Bytes,
            /// The deadline.
            expiry: Expiry,
            /// When it takes effect.
            condition: ExpireCondition,
        } = 9,
        /// Answers 1 if a deadline was removed, else 0.
        Persist {
            /// The key.
            key: Bytes,
        } = 10,
        /// Sets all keys if none of them exists. Answers 1 if it did, else 0. All keys have the same slot.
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
        /// Settles the write that has the same session and number as this command: if it has not run, it never will.
        /// Answers what the write answered, or [`Answer::NeverRuns`](crate::Answer::NeverRuns).
        Settle {
            /// The key of that write.
            key: Bytes,
        } = 17,
        /// Removes every key of the shard. Answers Ok.
        Flush = 12,
        /// Removes keys whose deadline has passed by the shard's time (T3). Answers the number removed.
        Sweep {
            /// Deadline and key, as the expiry index holds them.
            due: Vec<(u64, Bytes)> as Fixed,
        } = 13,
        /// Advances the shard's time (T2). Answers Ok.
        Noop = 14,
        /// Forgets sessions (S3). Answers how many there were.
        ExpireSessions {
            /// Their ids.
            clients: Vec<u128>,
        } = 15,
        /// A command of the controller, for shard 0 only.
        Control(Box<ControlCommand>) = 32,
        /// A write on ordered keys.
        Ordered(Box<OrderedWrite>) = 48,
        /// As [`Op::ForgetSessions`], for the ordered shard that has this address. Answers the key to go on at, or Nil
        /// behind the last shard.
        ForgetSessionsAt(Address) = 49,
        /// Runs commands on keys. Answers with their replies.
        Run(Box<Run>) = TAG_RUN,
        /// Removes some elements of a large collection that is gone. Answers how many.
        SweepElements {
            /// The slot of its key.
            slot: u16,
            /// The number under which its elements lie.
            generation: u64,
        } = TAG_SWEEP_ELEMENTS,
        /// Runs commands on keys of a database from 1 on. Answers with their replies.
        RunIn(Box<RunIn>) = TAG_RUN_IN,
        /// Removes every key of the databases from 1 on. Answers Ok.
        FlushDatabases = TAG_FLUSH_DATABASES,
        /// Removes some keys of the databases from 1 on whose deadline has passed, and some rows of what is gone. Answers how
        /// many.
        SweepDatabases {
            /// The time by which deadlines have passed.
            until_ms: u64,
            /// The first entry of their expiry index, without kind and space, if it is due.
            due_from: Option<Bytes>,
            /// Generations that are gone.
            buried: Vec<u64>,
        } = TAG_SWEEP_DATABASES,
        /// Writes keys of a backup: the first of these [`Record`](crate::Record)s, as far as they lie in the shard and from
        /// `slot` on. Answers how many.
        Load {
            /// The slot of the first record.
            slot: u16,
            /// A page of records.
            records: Bytes,
        } = 24,
        /// Forgets the sessions that were opened until now, also those that the shard has never seen (B2). Answers `slot` if
        /// some are left for another such entry, and otherwise the slot behind the shard's last one.
        ForgetSessions {
            /// A slot of the shard.
            slot: u16,
        } = 25,
        /// What commands with scripts have done, which the leader has run. Answers their reply. Proposed by the shard's leader
        /// only.
        Ran(Box<Ran>) = 26,
        /// Counts some more of the keys that the shard had before it kept counts. Answers Ok.
        CountKeys = 104,
        /// Puts aside what a batch writes. Answers Ok, or Nil if its hold is broken.
        Prepare(Box<Prepare>) = 64,
        /// Writes or discards what a batch has prepared, if that is still there. Answers Ok.
        Finish(Box<Finish>) = 65,
        /// A transaction for the coordinator. It never goes into a log.
        CrossShard(Box<CrossShard>) = 72,
        /// Commits a batch, or forgets decisions. Answers Ok. Proposed by the coordinator only.
        Decide(Box<Decide>) = 73,
        /// Splits the shard in two. Answers Ok. Proposed by the shard's leader only.
        Split(Box<Split>) = TAG_SPLIT,
        /// [`Op::Settle`] for a write at this address of an ordered key space, or of a database.
        SettleAt(Address) = 56,
        /// Records how far the shard has converted its large keys. From the first one on it creates their new forms. Answers Ok.
        Walked {
            /// The pass over the keys that this is about.
            pass: u64,
            /// The row, without its space, at which the pass goes on; `None` at its end.
            next: Option<Bytes>,
        } = 100,
        /// Converts a large key, or a part of it, if it has an old form. Answers Ok.
        Convert {
            /// Its database.
            database: u8,
            /// The key.
            key: Bytes,
        } = 101,
        /// Publishes [`Publication::Overdue`]. Answers Ok. Proposed by the shard's leader only.
        Overdue(StoreId) = 180,
        /// [`Op::Decide`] for a batch with messages or events, which this entry publishes in their order.
        DecideAndPublish {
            /// The decision.
            decide: Box<Decide>,
            /// What the batch publishes.
            publications: Vec<Publication>,
        } = 181,
    }

    /// Commands as clients send them, which run one behind the other with nothing between them.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Run {
        /// The keys that they name. All have the same slot.
        pub keys: Vec<Bytes>,
        /// Each command with its arguments.
        pub commands: Vec<Vec<Bytes>>,
        /// They are a transaction: the answer is an array of the replies.
        pub is_transaction: bool,
        /// The watched keys. On the way to the leader each has the mark that WATCH got. In an entry it has the leader's
        /// verdict: nothing runs unless that is the key's fingerprint.
        pub watched: Vec<(Bytes, u128)>,
        /// What a command picks at random follows from it.
        pub seed: u64 as Fixed,
    }

    /// Commands on keys of one of the databases from 1 on, which lie together in the shard that has slot 0.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RunIn {
        /// The database.
        pub database: u8,
        /// The commands.
        pub run: Run,
    }

    /// The effects of commands that the leader has run on the state behind all entries before this one.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Ran {
        /// The slot by which they were routed.
        pub slot: u16,
        /// Rows, by their keys without the space, in the order in which they are written. `None` removes one.
        pub changes: Vec<(Bytes, Option<Bytes>)>,
        /// What they publish.
        pub publications: Vec<Publication>,
        /// What they reply.
        pub reply: Reply,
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
        /// The version of the shard when the leader proposed the split. If it has changed since, the shard is not
        /// split.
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
    /// The writes that it stands for: those of an [`Op::Sets`], or itself.
    #[must_use]
    pub fn unbundled(self) -> Vec<Op> {
        match self {
            Op::Sets { sets, .. } => sets.iter().map(sets::PlainSet::to_op).collect(),
            op => vec![op],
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
        match self {
            Op::Run(run) => &mut run.watched,
            Op::RunIn(run_in) => &mut run_in.run.watched,
            _ => &mut [],
        }
    }

    /// The feature without which a cluster must not have it.
    #[must_use]
    #[inline]
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Op::CountKeys => Some(Feature::LargeKeys),
            Op::Ordered(_) => Some(Feature::OrderedKeys),
            Op::Run(_) | Op::SweepElements { .. } => Some(Feature::DataTypes),
            Op::RunIn(_) | Op::FlushDatabases | Op::SweepDatabases { .. } => Some(Feature::Databases),
            Op::Load { records, .. } => Some(crate::Record::feature_of_all(records)),
            Op::ForgetSessions { .. } => Some(Feature::Backups),
            Op::Sets { .. } => Some(Feature::LargeKeys),
            Op::Ran(_) => Some(Feature::Queues),
            Op::Walked { .. } | Op::Convert { .. } => Some(Feature::LargeKeys),
            Op::Prepare(_) | Op::Finish(_) | Op::CrossShard(_) | Op::Decide(_) => Some(Feature::CrossShard),
            Op::Overdue(_) | Op::DecideAndPublish { .. } => Some(Feature::MessageOrder),
            Op::Control(command) => command.feature(),
            Op::Split(split) if Unsplittable::at(split.border.slot()).is_some() => Some(Feature::CrossShard),
            Op::SettleAt(address) if Unsplittable::at(address.slot()).is_some() => Some(Feature::CrossShard),
            Op::Split(split) => split.border.key_space().map(|_| Feature::OrderedKeys),
            Op::SettleAt(_) | Op::ForgetSessionsAt(_) => Some(Feature::OrderedKeys),
            _ => None,
        }
    }

    /// The keys of Redis that it names, in order. A command on the whole shard names none, and neither does [`Op::Sets`].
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
            | Op::Sets { .. }
            | Op::Noop
            | Op::SettleAt(_)
            | Op::ExpireSessions { .. }
            | Op::Control(_)
            | Op::Ordered(_)
            | Op::Run(_)
            | Op::RunIn(_)
            | Op::FlushDatabases
            | Op::SweepDatabases { .. }
            | Op::SweepElements { .. }
            | Op::Walked { .. }
            | Op::Load { .. }
            | Op::ForgetSessions { .. }
            | Op::ForgetSessionsAt(_)
            | Op::Prepare(_)
            | Op::Finish(_)
            | Op::CrossShard(_)
            | Op::Decide(_)
            | Op::DecideAndPublish { .. }
            | Op::Overdue(_)
            | Op::Ran(_)
            | Op::Split(_) => (None, &[], &[]),
        };
        let pairs = pairs.iter().map(|(key, _)| key);
        let due = due.iter().map(|(_, key)| key);
        key.into_iter().chain(pairs).chain(due).chain(keys)
    }
}

impl Run {
    /// The request that runs these commands in a database. One that `writes` goes through the log.
    #[must_use]
    pub fn into_body(self, database: u8, writes: bool) -> ForwardBody {
        match (database, writes) {
            (0, true) => ForwardBody::Write(Op::Run(Box::new(self))),
            (0, false) => ForwardBody::Read(Query::Run(self)),
            (_, true) => ForwardBody::Write(Op::RunIn(Box::new(RunIn { database, run: self }))),
            (_, false) => ForwardBody::Read(Query::RunIn(RunIn { database, run: self })),
        }
    }
}
