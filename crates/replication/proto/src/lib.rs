//! The protocol: the types and encodings of Raft log entries, of messages between nodes, and of snapshot chunks and
//! backups.
//!
//! | type | what it is |
//! | --- | --- |
//! | [`Command`], [`Op`] | a log entry, and the write that it carries |
//! | [`Query`] | a read, which is not logged |
//! | [`Answer`], [`Outcome`] | the result of a write or read; whether a request was applied |
//! | [`PeerMessage`] | everything that one store sends to another |
//! | [`ControlCommand`], [`ControlQuery`] | writes and reads of the controller (shard 0), the counterpart of TiKV's PD |
//! | [`ordered`] | requests on the ordered key spaces, modelled on TiKV's raw and transactional APIs |
//! | [`Call`] | what a store knows of a request for the model of an ordered key space |
//! | [`Feature`] | what must wait until a rolling upgrade is finished |
//! | [`Format`] | the versions of log entries |
//! | [`limits`] | how long keys, values, replies, entries and messages may be |
//!
//! The types are plain data. Most are declared with `wire!` (in `codec`), which also generates their encoding: the
//! fields in the order of the declaration. `docs/internals/formats-wire.md` draws them. Codes such as (P7) refer to
//! `docs/internals/rules.md`.
//!
//! Decoding is zero-copy: every `Bytes` in a decoded value is a slice of the input. Keeping one keeps the whole input
//! alive, so copy any that is kept for long.

pub mod addressing;
mod answer;
mod archive;
mod archive_tracking;
mod backup;
mod call;
mod clients;
mod coalesced_heartbeat;
mod codec;
mod command;
pub mod continuation;
mod control;
mod controller_answers;
mod cross_shard;
mod disk;
mod double;
mod feature;
mod format;
mod heartbeat;
mod key_events;
mod library;
pub mod limits;
mod locks;
mod membership;
mod merge;
mod messages;
mod node;
mod op;
mod operations;
mod oracle;
pub mod ordered;
mod peer;
mod placement;
mod probes;
pub mod properties;
mod pubsub;
mod query;
mod recovery;
mod region;
mod registration;
mod relay;
mod reply;
mod retention;
mod roles;
mod safe_point;
mod sentinel;
mod session;
mod set;
mod sets;
mod shared_entry;
mod stored;
mod traffic;
mod usage;
mod users;
mod watches;

pub use answer::{Answer, CommandError, ReadIndex};
pub use archive::{
    ArchiveAnswer, ArchiveCursor, ArchiveProgress, ArchiveQuery, ArchiveRecord, ArchiveState, Base, Copies,
    CopyReport, LogPage, NextCheckpoint,
};
pub use archive_tracking::{ArchiveReport, TrackedArchive, TrackedArchives};
pub use backup::{BACKUP_MAGIC, BackupQuery, BackupStep, Content, Field, Moment, PAGE_ROWS_MAX, Record};
pub use call::{Call, OpaqueCall};
pub use clients::{
    ClientCondition, ClientFilter, ClientsMessage, ClientsQuery, HotKey, SAMPLED_ONE_IN, Seen, SlowCommand,
    Subject,
};
pub use coalesced_heartbeat::CoalescedHeartbeat;
pub use codec::{DecodeError, DecodeProblem, LeftOut, number_at};
pub use command::{COMMAND_VERSION, Command, is_merge_step, is_split, stamp_of};
pub use control::{
    ControlCommand, ControlQuery, FirstState, IDS_MAX, ShardLookup, TIMESTAMP_COUNT_BITS, TIMESTAMPS_MAX,
};
pub use controller_answers::{
    decode_losses, decode_moves, decode_operations, decode_plan, decode_registered, decode_shards,
    decode_store_rows, decode_stores, encode_losses, encode_moves, encode_operations, encode_plan,
    encode_registered, encode_shards, encode_store_rows, encode_stores,
};
pub use cross_shard::{Attempt, CrossShard, Decide, Destination, Work};
pub use disk::{DiskReport, DiskState};
pub use double::double;
pub use feature::{CLUSTER_VERSION_FIRST, CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, Feature};
pub use format::{Format, version_of_entry};
pub use heartbeat::{
    HEARTBEAT_SHARDS_MAX, Heartbeat, HeartbeatAnswer, ORDERS_MAX, Order, ShardHeartbeat, ShardRow,
    StopReport, StoreCounts, StoreHeartbeat, StoreRow, StoreState,
};
pub use key_events::{KeyEvents, Notification};
pub use library::{Library, LibraryFunction};
pub use locks::{
    AwaitedKey, BatchId, BlockedClients, FetchedRange, Finish, Lock, LockSlots, LockToken, LockedSlots,
    OptimisticAnswer, OptimisticRead, Prepare, PreparedAnswer, ReadVersion, Release, RowRange, Stage,
    TimedLockedSlots, ValidateRead, WatchedKey,
};
pub use membership::{Epoch, Manage, MemberRole, Membership, ShardInfo, ShardMember, SplitIds};
pub use merge::{
    Frozen, MERGE_BYTES_MAX, Merge, MergeBody, MergeMessage, MergeSide, MergeState, MergeStep, replaces,
};
pub use messages::{
    NodeMessages, Pairs, PeerMessages, decode_elements, decode_pairs, element_at, encode_element,
    encode_number, encode_pair, pair_at,
};
pub use node::{NodeMessage, NodeSnapshotAck, NodeSnapshotChunk};
pub use op::{CalledCommand, ExpireCondition, Op, Ran, Run, RunIn, ScriptCalls, Split};
pub use operations::{OperationRow, OperationState, Reason, Task};
pub use oracle::{OracleAnswer, OracleQuery};
pub use peer::{
    BULK_ANSWER_BYTES_MIN, CatchingUp, CoordinatorReason, Delay, ForwardBody, ModelAddressee, Outcome,
    PeerMessage, RaftEnvelope, Request, Response, Sender, SessionRefusal, SnapshotAck, SnapshotChunk,
    SnapshotHeader, SnapshotReport, SnapshotRequest, SnapshotState, StoreHealth, TermAnswer, TermQuery,
    UnknownReason, Unsent,
};
pub use placement::{Config, Delta, GroupId, Groups, MoveRow, Place, PlacementCommand, PlannedMove};
pub use probes::{ChangedKeys, Echo, EntryMark, Probe, ShardProgress};
pub use pubsub::{
    KeyEventsSetting, PubSubMessage, Publication, Published, Receipt, ReceiptRequest, SkippedEntries, Topic,
    TopicKind,
};
pub use query::{Query, Rest, ScanIn, ScanPosition, SearchQuery, Tally, Wait};
pub use quorate_request::{COORDINATOR_SLOT, KeySpace, OnDemand, Unsplittable, UnsplittableSet};
pub use recovery::{Left, LossRow, RECOVERY_STRIDE, RUNS_MAX, Recovery, SURVIVORS_MAX, Survivor};
pub use region::{FirstRegion, Region};
pub use registration::{
    ADDRESS_BYTES_MAX, Admission, GROUP, LABEL_BYTES_MAX, LABELS_MAX, Labels, Registered, Service,
    StoreRecord, ZONE, are_labels,
};
pub use relay::{CircuitBody, CircuitHello, CircuitMessage, SendOrder};
pub use reply::{Elements, OpenArray, Reply, ReplyCursor, ReplyWriter, Resp, Token, put_number_line};
pub use retention::Retention;
pub use roles::Roles;
pub use safe_point::{SafePoint, SafePointCommand, SafePointHold};
pub use sentinel::{MasterClaim, SentinelHello, SentinelReport};
pub use session::{AnswerId, AnswerRow, HeldAnswer, Kept, Session, SessionRow, SessionTotals, SessionWrite};
pub use set::{Expiry, SetCondition, SetExpiry};
pub use sets::{BlindWrite, Sets};
pub use shared_entry::{Commands, EntryWriter, has_several_writes};
pub use stored::{
    META_VERSION, decode_admission, decode_answer, decode_archive_answer, decode_archive_record,
    decode_archive_report, decode_archive_state, decode_conf_change, decode_conf_state, decode_config,
    decode_copies, decode_delta, decode_entry, decode_epoch, decode_first_region, decode_first_state,
    decode_membership, decode_merge_state, decode_moment, decode_payload, decode_recovery, decode_safe_point,
    decode_script_calls, decode_service, decode_shard_info, decode_snapshot_meta, decode_span,
    decode_store_record, decode_tracked_archives, decode_users, encode_admission, encode_answer,
    encode_archive_answer, encode_archive_record, encode_archive_report, encode_archive_state,
    encode_conf_change, encode_conf_state, encode_config, encode_copies, encode_delta, encode_entry,
    encode_epoch, encode_first_region, encode_first_state, encode_membership, encode_merge_state,
    encode_moment, encode_payload, encode_recovery, encode_safe_point, encode_script_calls, encode_service,
    encode_shard_info, encode_snapshot_meta, encode_span, encode_store_record, encode_tracked_archives,
    encode_users,
};
pub use traffic::{CommandSample, ProcessorUse, TRAFFIC_SAMPLES_MAX, Traffic};
pub use usage::{ShardUsage, ShardWork, StoreUsage};
pub use users::{Asked, Edition, Users, UsersMessage};
pub use watches::{IntactWatch, WatchTable};

/// The version of Redis that is reported to clients and scripts, which choose their commands by it.
pub const REDIS_VERSION: &str = "7.4.0";
