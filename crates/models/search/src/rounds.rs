//! The messages between a client's node and the shards. They are opaque to the store that carries them.
//!
//! One shard that has all slots answers a command in one message. Several shards first take their snapshots at one moment, and
//! are then asked in up to three *rounds*: for their sums, for their best rows, and for the documents of the reply.
//!
//! Messages and some rows are encoded by postcard, which numbers fields and variants by their order. So a type that derives
//! `Serialize` in this crate changes only with a cluster version.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::layout::malformed;
use quorate_proto::Reply;
use quorate_storage::engine::EngineError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::aggregate::{Collected, Page};
use crate::catalog::Definition;
use crate::command::Paging;
use crate::error::Refusal;
use crate::hits::Content;
use crate::rows::Id;
use crate::scoring::Statistics;

/// A command that reads indexes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The command as the client has sent it.
    pub words: Vec<Bytes>,
    /// Whether the reply has the layout of RESP3.
    pub is_resp3: bool,
    /// The user may read all keys with these prefixes. It may use only an index that has no others.
    pub readable: Vec<Bytes>,
    pub(crate) resume: Option<Resume>,
}

/// Where a cursor continues.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Resume {
    pub(crate) from: Id,
    pub(crate) paging: Paging,
}

/// The result of a command.
#[derive(Debug)]
pub enum Output {
    /// Its reply.
    Reply(Reply),
    /// Rows, of which [`Cursors`](crate::Cursors) makes the reply.
    Page(Page),
}

/// What a node asks of a shard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Round {
    /// Run the whole command. Only a shard that has all slots can.
    Whole,
    /// Answer only once the shard's part of the index is complete.
    Wait,
    /// Round 1: return a [`Summary`], with the shard's statistics for scoring.
    Describe,
    /// Round 2: return the shard's best rows, scored by the statistics of all shards.
    Select { statistics: Statistics },
    /// Round 3: return the contents of these documents.
    Load {
        keys: Vec<Bytes>,
        /// The keys of all shards.
        total: usize,
    },
    /// Drop the snapshot.
    Close,
}

/// What a shard answers, unless that is the reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Told {
    /// To `Whole` or `Wait`: the node must ask all shards.
    AskAll,
    /// To `Describe`: its part of the index is not complete.
    Behind,
    Page(Page),
    Summary(Box<Summary>),
    Collected(Collected),
    Contents(Vec<Content>),
}

/// What a shard knows of an index, as far as the command needs it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) slots: Range<u16>,
    pub(crate) definition: Option<Definition>,
    pub(crate) statistics: Statistics,
    /// The tags of FT.TAGVALS, or the indexes of FT._LIST.
    pub(crate) names: BTreeSet<Bytes>,
    pub(crate) unfilled_slots: u16,
    /// One of the documents that could not be indexed: its key, the field that is at fault, and the reason.
    pub(crate) failure: Option<(Bytes, Option<u16>, Refusal)>,
}

impl Request {
    /// The request for a command that a client has sent.
    #[must_use]
    pub fn new(words: Vec<Bytes>, is_resp3: bool, readable: Vec<Bytes>) -> Self {
        Self {
            words,
            is_resp3,
            readable,
            resume: None,
        }
    }

    /// The request for the first page of the keys in an index; see [`Page::keys`].
    #[must_use]
    pub fn of_keys(index: Bytes, rows: usize, readable: Vec<Bytes>) -> Self {
        let options = ["*", "LOAD", "1", "__key", "WITHCURSOR", "COUNT"].map(Bytes::from);
        let words = ["FT.AGGREGATE".into(), index]
            .into_iter()
            .chain(options)
            .chain([rows.to_string().into()]);
        Self::new(words.collect(), false, readable)
    }

    /// The request for the page after this one, unless the query has no further rows.
    #[must_use]
    pub fn after(&self, page: &Page) -> Option<Self> {
        let resume = Some(Resume {
            from: page.next?,
            paging: page.paging,
        });
        let mut next = Self {
            resume,
            ..self.clone()
        };
        *next.words.get_mut(1)? = page.index.clone();
        Some(next)
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        Self::of(|reply| reply.error(refusal.0.as_bytes()))
    }
}

impl Summary {
    /// Adds that of the next shard.
    pub(crate) fn merge(&mut self, other: Self) {
        self.statistics.merge(other.statistics);
        match self.definition {
            Some(_) => self.names.extend(other.names),
            None => self.names.retain(|index| other.names.contains(index)),
        }
        self.unfilled_slots += other.unfilled_slots;
        self.failure = self.failure.take().or(other.failure);
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    postcard::to_vec(value).expect("plain data can be encoded").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EngineError> {
    postcard::from_bytes_exact(bytes).map_err(|_| malformed("row or message of a search index"))
}
