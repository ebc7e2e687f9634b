//! The record that the Raft log still has the entries of a removed replica, because an archive may lack them.
//!
//! The *archiver* copies each shard's log entries to the *archive*, a continuous backup. This record in the
//! engine tells a restarted node to load those entries again; see `store/ended_logs.rs`.

use bytes::{Buf, BufMut, Bytes};
use quorate_proto::{ArchiveAnswer, LogPage, Merge, decode_archive_answer, encode_archive_answer};
use quorate_raft::{Index, ReplicaId, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Pair, View};

use super::descriptor::{damaged, key_of};

const PREFIX: u8 = b'l';
const FORMAT: u8 = 1;
/// The format and four numbers.
const HEADER_BYTES: usize = 33;

/// How a replica has ended.
#[derive(Debug)]
pub(crate) struct LogEnd {
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    /// A committed entry at or after `page.applied`. A log that has it has only committed entries before it.
    pub(crate) committed: (Index, Term),
    /// This store's wall clock at the removal.
    pub(crate) ended_ms: u64,
    /// The shard as of the last entry that an archiver may read. It has no entries.
    pub(crate) page: LogPage,
    /// The merge that has ended the whole shard, if this store has carried it out.
    pub(crate) merge: Option<Box<Merge>>,
}

impl LogEnd {
    pub(crate) fn record(&self) -> Pair {
        let mut out = vec![FORMAT];
        let (index, term) = self.committed;
        for number in [self.replica.0, index.0, term.0, self.ended_ms] {
            out.put_u64_le(number);
        }
        let page = Box::new(self.page.clone());
        let answer = match self.merge.clone() {
            Some(merge) => ArchiveAnswer::EndedLog { page, merge },
            None => ArchiveAnswer::Log(page),
        };
        encode_archive_answer(&mut out, &answer);
        (key_of(PREFIX, self.shard.0), out.into())
    }

    fn decode((key, mut from): (Bytes, Bytes)) -> Option<Self> {
        if from.len() < HEADER_BYTES || from.get_u8() != FORMAT {
            return None;
        }
        let [replica, index, term, ended_ms] = [(); 4].map(|()| from.get_u64_le());
        let (page, merge) = match decode_archive_answer(&from).ok()? {
            ArchiveAnswer::EndedLog { page, merge } => (page, Some(merge)),
            ArchiveAnswer::Log(page) => (page, None),
            _ => return None,
        };
        Some(Self {
            shard: ShardId(u64::from_be_bytes(key[1..].try_into().ok()?)),
            replica: ReplicaId(replica),
            committed: (Index(index), Term(term)),
            ended_ms,
            page: *page,
            merge,
        })
    }

    pub(crate) fn load_all(view: &dyn View) -> Result<Vec<Self>, EngineError> {
        view.scan(&[PREFIX], &[PREFIX + 1])
            .map(|pair| Self::decode(pair?).ok_or_else(|| damaged("kept log's")))
            .collect()
    }
}
