//! Versioned encodings of the types that are also stored on their own: a version byte, followed by the wire encoding.

use bytes::Bytes;
use quorate_raft::{ConfChange, ConfState, Entry, Payload, SnapshotMeta};
use quorate_request::Span;

use crate::codec::{DecodeError, Reader, Wire, only};
use crate::{
    Admission, Answer, ArchiveAnswer, ArchiveRecord, ArchiveReport, ArchiveState, Config, Copies, Delta,
    Epoch, FirstRegion, FirstState, Membership, MergeState, Moment, Recovery, SafePoint, ScriptCalls,
    Service, ShardInfo, StoreRecord, TrackedArchives, Users,
};

/// The version of these encodings that this build writes, and the newest that it reads.
pub const META_VERSION: u8 = 1;

macro_rules! stored {
    ($($type:ident: $what:literal, $encode:ident, $decode:ident;)+) => {$(
        #[doc = concat!("Appends a stored ", $what, ": a version byte and its bytes.")]
        pub fn $encode(out: &mut Vec<u8>, value: &$type) {
            out.push(META_VERSION);
            <$type as Wire>::put(value, out);
        }

        #[doc = concat!("Reads a stored ", $what, "; byte strings in it are slices of `source`.")]
        ///
        /// # Errors
        /// Anything but exactly one value, of a version this build knows.
        pub fn $decode(source: &Bytes) -> Result<$type, DecodeError> {
            let mut reader = Reader::new(source);
            reader.version(concat!($what, " version"), META_VERSION)?;
            only(reader, $what)
        }
    )+};
}

stored! {
    Answer: "answer", encode_answer, decode_answer;
    ScriptCalls: "calls of scripts", encode_script_calls, decode_script_calls;
    ConfState: "configuration", encode_conf_state, decode_conf_state;
    ConfChange: "membership change", encode_conf_change, decode_conf_change;
    SnapshotMeta: "snapshot position", encode_snapshot_meta, decode_snapshot_meta;
    Entry: "entry", encode_entry, decode_entry;
    Payload: "payload", encode_payload, decode_payload;
    Epoch: "epoch", encode_epoch, decode_epoch;
    Admission: "admission", encode_admission, decode_admission;
    Config: "config", encode_config, decode_config;
    Delta: "change of a config", encode_delta, decode_delta;
    FirstState: "first state", encode_first_state, decode_first_state;
    StoreRecord: "store record", encode_store_record, decode_store_record;
    Service: "store's service", encode_service, decode_service;
    Users: "table of users", encode_users, decode_users;
    SafePoint: "safe point", encode_safe_point, decode_safe_point;
    Recovery: "recovery", encode_recovery, decode_recovery;
    FirstRegion: "first region", encode_first_region, decode_first_region;
    Span: "span", encode_span, decode_span;
    Membership: "membership", encode_membership, decode_membership;
    MergeState: "merge state", encode_merge_state, decode_merge_state;
    Moment: "moment of a backup", encode_moment, decode_moment;
    ShardInfo: "shard description", encode_shard_info, decode_shard_info;
    ArchiveRecord: "record of an archive", encode_archive_record, decode_archive_record;
    ArchiveAnswer: "answer to an archiver", encode_archive_answer, decode_archive_answer;
    ArchiveState: "state of an archiver", encode_archive_state, decode_archive_state;
    Copies: "age of the copies", encode_copies, decode_copies;
    ArchiveReport: "report of an archiver", encode_archive_report, decode_archive_report;
    TrackedArchives: "list of archives", encode_tracked_archives, decode_tracked_archives;
}
