//! A *moment*: a snapshot of a cluster's Redis keys, replayed from an archive up to a point at which no transaction is torn.
//! `export --follow` takes its target from one moment to the next.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::DATABASES;
use quorate_model_redis::backup::{Definition, KeyPrefix};
use quorate_redis_shard::offline;
use quorate_request::KeySpace;
use quorate_storage::engine::Snapshot;
use quorate_store::StoreError;
use quorate_store::replay::Replay;
use xxhash_rust::xxh3::Xxh3;

use crate::replay::Fault;
use crate::replay::state::slot_shards;

/// A state in which every transaction on Redis's keys is whole or absent.
pub struct Moment {
    /// It has the writes before this time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// A hash of the cut. Two moments of one history with the same digest have the same keys.
    pub digest: u64,
    /// The rows of all shards.
    pub view: Snapshot,
    /// For each database, where its keys are, in the order of their slots.
    pub databases: Vec<Vec<Segment>>,
    /// The rows that may differ from those of the moment before. `None` if any may.
    pub changed: Option<BTreeSet<Bytes>>,
    /// The payload of FUNCTION DUMP, if there is any library.
    pub functions: Option<Bytes>,
    /// The search indexes.
    pub indexes: Vec<Definition>,
    /// The ordered key spaces that exist.
    pub key_spaces: Vec<KeySpace>,
}

/// The keys that one shard has of a database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    /// Their slots.
    pub slots: Range<u16>,
    /// Where their rows are.
    pub prefix: KeyPrefix,
}

impl Moment {
    /// Takes the moment from a replay that has reached the *cut*: the position in each shard's log at which the moment
    /// ends.
    pub(super) fn of(
        replay: &mut Replay,
        time_ms: u64,
        changed: Option<BTreeSet<Bytes>>,
    ) -> Result<Self, Fault> {
        let view = replay.engine().snapshot();
        let mut shards = slot_shards(replay)?;
        let indexes = offline::indexes(replay, &shards)?;
        let sharded = shards.iter().map(|of| Segment {
            slots: of.span.slots(),
            prefix: KeyPrefix::sharded(of.space),
        });
        // Database 0 is divided among the shards by slot. Each other database lies whole in the first shard, unless that
        // has given it away to a dedicated shard.
        let (mut databases, first) = (vec![Vec::from_iter(sharded)], shards[0]);
        for database in 1..DATABASES {
            let dedicated = replay.shards().find(|of| of.span.database() == Some(database));
            if dedicated.is_some() != first.given_away.databases().any(|moved| moved == database) {
                return Err(Fault::Inconsistent(format!(
                    "it has not exactly one shard of database {database}"
                )));
            }
            shards.extend(dedicated);
            let prefix = KeyPrefix::unsharded(&*view, dedicated.unwrap_or(first).sessions, database);
            databases.push(vec![Segment {
                slots: 0..1,
                prefix: prefix.map_err(StoreError::from)?,
            }]);
        }
        // The cut is identified by each shard's applied index, and by the cross-shard transactions that are still prepared
        // there.
        let mut digest = Xxh3::new();
        for of in shards {
            let (applied, unfinished) = (
                replay.applied(of.shard).unwrap_or_default(),
                offline::prepared(replay, of.shard)?,
            );
            let lanes = unfinished
                .iter()
                .flat_map(|prepare| [prepare.batch.coordinator.0, prepare.batch.lane.into()]);
            for number in [of.shard.0, applied.0].into_iter().chain(lanes) {
                digest.update(&number.to_le_bytes());
            }
        }
        let exists = |space: &KeySpace| replay.shards().any(|of| of.span.key_space() == Some(*space));
        Ok(Self {
            time_ms,
            digest: digest.digest(),
            view,
            databases,
            changed,
            functions: offline::functions(replay, first.shard)?,
            indexes,
            key_spaces: KeySpace::ALL.into_iter().filter(exists).collect(),
        })
    }
}
