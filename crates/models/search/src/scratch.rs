//! An index that is built in memory for a single command. A cross-shard transaction reads this way, so that it finds its own
//! writes, which no shard has indexed yet.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::{Space, Txn};
use quorate_proto::{Reply, Token};
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use crate::cache::IndexCache;
use crate::catalog::{Catalog, CatalogRows, catalogs, stored_schema};
use crate::error::{Error, Refusal, refuse};
use crate::indexer::Indexer;
use crate::keyspace::{Keyspace, Shard};
use crate::rounds::{Request, Round, encode};
use crate::serve::{Served, serve};

/// The error of a cursor in a transaction or a script.
pub const NESTED_CURSOR: &str = "ERR cursors work only outside of transactions and scripts";

/// The row prefix under which the index is built. The view has no rows there.
const SPACE: Space = Space(u32::MAX - 1);

/// A copy of one index, in a single shard that has all slots.
#[derive(Debug)]
pub struct Scratch<'a> {
    txn: Txn<'a>,
    shard: Shard<'a>,
    indexer: Indexer,
    prefixes: Vec<Bytes>,
}

impl<'a> Scratch<'a> {
    /// An empty index with the definition that all `shards` have under this name or alias, if they have one.
    ///
    /// # Errors
    ///
    /// If its documents do not tell what the index has, or the view fails or holds corrupt data.
    pub fn new(
        view: &'a dyn View,
        (space, shards): (Space, &[Range<u16>]),
        keyspace: &'a dyn Keyspace,
        name: &[u8],
    ) -> Result<Self, Error> {
        let mut scratch = Self {
            txn: Txn::new(view),
            shard: Shard {
                space: SPACE,
                slots: 0..SLOTS,
                keyspace,
            },
            indexer: Indexer::default(),
            prefixes: Vec::new(),
        };
        let (mut catalog, _) = catalogs(view, (space, shards))?;
        if let Some(at) = catalog.find(name) {
            let (index, own) = (catalog.0.swap_remove(at), CatalogRows::new(SPACE, &(0..SLOTS)));
            let arguments = CatalogRows::new(space, &shards[0]).arguments(view, index.id)?;
            if stored_schema(&arguments)?.skips_existing {
                refuse!(
                    "ERR an index with SKIPINITIALSCAN can be read only outside of transactions and scripts"
                );
            }
            scratch.prefixes.clone_from(&index.prefixes);
            scratch.txn.put(own.definition(index.id), encode(&arguments));
            own.replace(&mut scratch.txn, &Catalog::default(), &Catalog(vec![index]));
        }
        Ok(scratch)
    }

    /// The keys with these prefixes are to be [added](Self::add).
    #[must_use]
    pub fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    /// Indexes a key. Returns the memory that this has taken.
    ///
    /// # Errors
    ///
    /// If the view fails or holds corrupt data.
    pub fn add(&mut self, key: &[u8]) -> Result<usize, EngineError> {
        let before = self.txn.memory_bytes();
        self.indexer.update(&mut self.txn, &self.shard, key)?;
        Ok(self.txn.memory_bytes().saturating_sub(before))
    }

    /// The reply to a command that reads the index.
    ///
    /// # Errors
    ///
    /// If the command is refused, or the view fails or holds corrupt data.
    pub fn reply(&self, words: &[Bytes], is_resp3: bool, now_ms: u64) -> Result<Reply, Error> {
        let request = Request::new(words.to_vec(), is_resp3, vec![Bytes::new()]);
        match serve(
            &self.txn,
            &self.shard,
            &IndexCache::new(0),
            now_ms,
            &encode(&(request, Round::Whole)),
        )? {
            Served::Message { .. } => Err(Refusal(NESTED_CURSOR.to_owned()).into()),
            Served::Reply(reply) | Served::Behind(reply) => match reply.clone().tokens().next() {
                Some(Token::Error(text)) => Err(Refusal(String::from_utf8_lossy(&text).into_owned()).into()),
                _ => Ok(reply),
            },
        }
    }
}
