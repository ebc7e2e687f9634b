//! The results of writes and reads, as a shard's leader returns them to the client's node. Session tables also store
//! them, so that a retried write gets the same result.
//!
//! Codes such as R4 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_raft::{Index, Term};

use crate::codec::wire;
use crate::ordered::OrderedAnswer;
use crate::{Reply, Rest, ScanPosition};

wire! {
    /// The result of an [`Op`](crate::Op) or a [`Query`](crate::Query). Each of those documents which answers it has.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Answer {
        /// Success, without a value.
        Ok = 1,
        /// No such key, or a condition that failed.
        Nil = 2,
        /// A number.
        Int(i64) = 3,
        /// A value.
        Bulk(Bytes) = 4,
        /// A page of a scan.
        Page {
            /// Where the scan continues; `None` at the end of the requested range.
            next: Option<ScanPosition>,
            /// The keys that matched.
            keys: Vec<Bytes>,
            /// How many matched.
            count: u64,
        } = 5,
        /// The command was refused. Nothing was changed.
        Error(CommandError) = 6,
        /// The reply of one or more Redis commands, ready to be encoded as RESP.
        Reply(Reply) = 8,
        /// A part of a reply that is too long for one answer.
        Part {
            /// The next tokens of the reply.
            tokens: Reply,
            /// How to ask for the next part; `None` after the last.
            rest: Option<Rest>,
        } = 9,
        /// Stored in a session table (which deduplicates retried writes) in place of an answer: the write was settled
        /// before it ran, so it never will run.
        NeverRuns = 7,
        /// Stored in a session table in place of an oversized answer. The write has run, and a retry is refused as forgotten.
        Dropped = 10,
        /// The result of a request on ordered keys.
        Ordered(Box<OrderedAnswer>) = 48,
        /// The leader's answer to [`Query::ReadIndex`](crate::Query::ReadIndex).
        ReadIndex(ReadIndex) = 60,
    }

    /// A read index, for follower reads: the state from which the leader would have answered. A follower serves its
    /// reads once it has applied this far (R4).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ReadIndex {
        /// The last entry that the leader had applied.
        pub index: Index,
        /// The term of that entry, and of the leader.
        pub term: Term,
        /// The leader's wall clock, by which the follower checks expiry (R6).
        pub wall_ms: u64,
    }
}

impl Answer {
    /// The approximate memory used by its contents.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            Answer::Bulk(bytes) => bytes.len(),
            Answer::Page { keys, .. } => keys.iter().map(Bytes::len).sum(),
            Answer::Reply(tokens) | Answer::Part { tokens, .. } => tokens.as_bytes().len(),
            Answer::Ordered(answer) => answer.bytes(),
            Answer::Ok
            | Answer::Nil
            | Answer::Int(_)
            | Answer::Error(_)
            | Answer::NeverRuns
            | Answer::Dropped
            | Answer::ReadIndex(_) => 0,
        }
    }
}

wire! {
    listed:
    /// Why a command was refused. A refusal in a log entry depends on replicated state alone, so every replica reaches
    /// the same one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
    #[non_exhaustive]
    pub enum CommandError {
        /// The stored value is not a 64-bit integer.
        #[error("ERR value is not an integer or out of range")]
        NotAnInteger = 1,
        /// The sum overflows 64 bits.
        #[error("ERR increment or decrement would overflow")]
        Overflow = 2,
        /// The stored value is not a float.
        #[error("ERR value is not a valid float")]
        NotAFloat = 3,
        /// The sum is not finite.
        #[error("ERR increment would produce NaN or Infinity")]
        NotFinite = 4,
        /// The key holds a value of another type.
        #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
        WrongType = 7,
        /// A membership change is under way.
        #[error("BUSY a membership change of the shard is under way; wait for it, or abort it")]
        ChangeUnderWay = 64,
        /// The store that is to get a replica has one already.
        #[error("ERR the store holds a replica of the shard already")]
        AlreadyMember = 65,
        /// The store that is to be removed or to lead has no voter of the shard.
        #[error("ERR the store holds no voter of the shard")]
        NotAMember = 66,
        /// A shard cannot be without replicas.
        #[error("ERR the last replica of a shard cannot be removed")]
        LastReplica = 67,
        /// More replicas than a shard may have.
        #[error("ERR a shard has at most 9 replicas")]
        TooManyReplicas = 68,
        /// The store that is to get a replica or to lead is not connected to the shard's leader.
        #[error("ERR the store is unknown or not connected to the shard's leader")]
        StoreAway = 69,
        /// No change is asked for, or none is under way that could be aborted.
        #[error("ERR there is no membership change to make or to abort")]
        NoChange = 70,
        /// The shard has used this replica id before (M3).
        #[error("ERR replica ids are never used again")]
        ReplicaIdUsed = 71,
        /// The store that is to lead lags behind, or does not accept leadership now.
        #[error(
            "ERR the store's replica lags behind or is being handed leadership already, or the store is full, slow or stopping"
        )]
        NotReady = 72,
        /// A command of the controller for a shard that is not the controller's.
        #[error("ERR only shard 0 takes commands of the controller")]
        NotController = 96,
        /// The cluster has started already (PS-08).
        #[error("ERR the cluster has been bootstrapped already")]
        AlreadyBootstrapped = 97,
        /// The cluster has not started.
        #[error("ERR the cluster has not been bootstrapped")]
        NotBootstrapped = 98,
        /// The store has no id of this cluster.
        #[error("ERR the store has no id of this cluster")]
        UnknownStore = 100,
        /// The store uses the id of another one: its disk was wiped, or copied (P7).
        #[error(
            "ERR the store's id was first seen with another incarnation: its disk was wiped, and it may only come back under a new id"
        )]
        OtherIncarnation = 101,
        /// The store was removed.
        #[error(
            "ERR the store was removed and its id is gone for good; with an empty directory it can join under a new one"
        )]
        StoreRemoved = 102,
        /// The store that is to be removed is not draining.
        #[error("ERR only a store that is draining can be removed: drain it first")]
        NotDraining = 103,
        /// The store that is to be removed still holds replicas.
        #[error("BUSY the store still holds replicas; send the command again when they have been moved away")]
        HoldsReplicas = 104,
        /// The controller's leader is too new: it has not had heartbeats about all stores and shards for long enough.
        #[error(
            "BUSY the controller's leader has not heard of all shards and stores for long enough; send the command again"
        )]
        NotHeardYet = 105,
        /// A store that was named as lost is alive.
        #[error(
            "ERR a store that is named as lost is alive: it was heard within the last seconds; nothing is lost with it"
        )]
        StoreAlive = 120,
        /// A store that was not named as lost is silent.
        #[error(
            "BUSY a store that is not named as lost is silent, and may hold more than the others; wait for it, or name it too if it is gone for good"
        )]
        StoreSilent = 121,
        /// The store's labels are not valid.
        #[error(
            "ERR a store has at most 16 labels, with names and values of 1 to 64 letters, digits and - _ . / :"
        )]
        WrongLabels = 106,
        /// An argument of a controller command is empty or too large.
        #[error("ERR the controller's command is out of range")]
        OutOfRange = 99,
        /// The group that is to join exists already.
        #[error("ERR there is a group with that id already; `quorate ctl config` lists the groups")]
        GroupExists = 112,
        /// The group does not exist.
        #[error("ERR there is no group with that id; `quorate ctl config` lists the groups")]
        UnknownGroup = 113,
        /// The join names no group, or a group without stores.
        #[error("ERR a join needs at least one group, and each group at least one store")]
        JoinsNothing = 114,
        /// The store would be in two groups.
        #[error("ERR the store is in another group; it can be in one only")]
        StoreElsewhere = 115,
        /// A node without the store role would be in a group.
        #[error(
            "ERR the node has no store role and holds no shards; it gets it by a start with --roles controller,store"
        )]
        NoStoreRole = 119,
        /// The group would have no stores.
        #[error("ERR the group would be left without stores; let the group leave, or give it other stores first")]
        GroupEmptied = 117,
        /// The last group is to leave, and no other could hold its shards.
        #[error("ERR the last group cannot leave: nobody would hold its shards; join another group first")]
        LastGroup = 118,
        /// The shard does not exist.
        #[error("ERR there is no shard with that id; `quorate ctl config` lists the shards")]
        UnknownShard = 116,
        /// The shards that are to be merged belong to different groups.
        #[error("ERR the shards are in different groups; move one of them to the other's group first")]
        DifferentGroups = 205,
        /// The split slot is outside the shard, or is its first slot.
        #[error(
            "ERR the shard cannot be split there; choose one of the shard's slots other than its first"
        )]
        SlotNotInside = 73,
        /// The ids for the new shard or its replicas are in use, or their number is wrong.
        #[error("ERR the new shard needs an id of its own and one for each of its replicas")]
        WrongIds = 74,
        /// The shard has changed since the command was made.
        #[error("BUSY the shard has changed meanwhile; check its state and send the command again")]
        ShardChanged = 75,
        /// A split of the shard is under way.
        #[error("BUSY a split of the shard is under way")]
        SplitUnderWay = 76,
        /// The shards to merge have no common border.
        #[error("ERR only two shards of which one begins where the other ends can be merged")]
        NotNeighbors = 212,
        /// The shards to merge are on different stores.
        #[error("BUSY the replicas of the two shards are not on the same stores yet")]
        NotAligned = 213,
        /// A merge of the shard is under way.
        #[error("BUSY a merge of the shard is under way")]
        MergeUnderWay = 214,
        /// The shard's data model needs the border at its start.
        #[error("ERR the shard of a key space is merged only after that is deleted, and then automatically")]
        BorderInUse = 219,
        /// The result would be longer than a value may be.
        #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
        TooLong = 5,
        /// The request would hold more in memory than its budget allows.
        #[error(
            "ERR the request exceeds its memory budget (an eighth of the smallest node's memory, and at least 96 MiB), and has \
             changed nothing; do less at a time, or give all nodes more memory"
        )]
        OverMemoryBudget = 10,
        /// The commands of a transaction would read and write more rows than its budget allows.
        #[error(
            "ERR the transaction exceeds its work budget (67,108,864 rows, or 4,194,304 of ordered keys), and has changed \
             nothing; divide it into smaller ones"
        )]
        OverWorkBudget = 11,
        /// The store already keeps the maximum number of engine snapshots for backups.
        #[error("BUSY the node serves too many backups; one that was cut off counts for a minute")]
        TooManyViews = 8,
        /// A restore has sent malformed records.
        #[error("ERR the records are malformed")]
        BadRecords = 9,
        /// A plain split cannot give a dedicated shard to a database that has keys.
        #[error("ERR the database has keys, and only an empty one can get a shard of its own")]
        DatabaseNotEmpty = 88,
        /// The move of a large database to a dedicated shard has begun, and goes on without the client.
        #[error("ERR the database is being copied to a shard of its own; repeat the command to see when it is done")]
        DatabaseIsMoving = 222,
        /// A read has panicked (O4). Unlike the others, this is never the answer of a log entry.
        #[error("ERR internal error: the request has met a bug in the server, and has changed nothing")]
        Internal = 130,
    }
}
