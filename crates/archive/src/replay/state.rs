//! The cluster's data as a replay of an archive has rebuilt it for some time. It is read out in the parts of an ordinary
//! backup: ordered keys, Redis keys, search indexes, functions and users.

use bytes::Bytes;
use quorate_model_redis::backup::Definition;
use quorate_ordered_shard::offline;
use quorate_proto::ordered::{Found, KeyRange, OrderedAnswer, OrderedPiece, OrderedRead};
use quorate_proto::{Moment, TIMESTAMP_COUNT_BITS};
use quorate_redis_shard::offline::{functions, indexes, pages};
use quorate_request::{KeySpace, Span};
use quorate_storage::{ClusterId, ShardId};
use quorate_store::Descriptor;
use quorate_store::replay::Replay;

use super::fault::Fault;
use super::users::Users;
use crate::Settings;

/// The cluster's data just before a time.
pub struct State {
    replay: Replay,
    cluster: ClusterId,
    time_ms: u64,
    /// The timestamp at which `txn` is read.
    read_ts: u64,
    users: Users,
    settings: Option<Settings>,
}

/// A part of a backup.
#[derive(Debug)]
pub enum Part {
    /// A piece of the ordered keys.
    Ordered(OrderedPiece),
    /// The next shard of slots begins.
    Shard(Moment),
    /// Encoded records of that shard.
    Page(Bytes),
}

impl State {
    /// Checks that the shards cover each of their key spaces exactly once (Y1 in `docs/internals/rules.md`).
    pub(super) fn new(
        replay: Replay,
        (cluster, time_ms): (ClusterId, u64),
        read_ts: u64,
        users: Users,
        settings: Option<Settings>,
    ) -> Result<Self, Fault> {
        shards_of(&replay, KeySpace::Raw)?;
        // Databases from 1 on lie in the first shard of slots, unless that has given them away to dedicated shards.
        let moved = Vec::from_iter(slot_shards(&replay)?[0].given_away.databases());
        let mut dedicated = Vec::from_iter(replay.shards().filter_map(|shard| shard.span.database()));
        dedicated.sort_unstable();
        if moved != dedicated {
            return Err(Fault::Inconsistent(format!(
                "the databases {moved:?} have shards of their own, but it has such shards for {dedicated:?}"
            )));
        }
        Ok(Self {
            replay,
            cluster,
            time_ms,
            read_ts,
            users,
            settings,
        })
    }

    /// The time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The replayed shards.
    #[must_use]
    pub fn shards(&self) -> &Replay {
        &self.replay
    }

    /// The users of that time.
    #[must_use]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The settings of the archiver that wrote the last round before the time, if it has recorded them.
    #[must_use]
    pub fn settings(&self) -> Option<Settings> {
        self.settings
    }

    /// The payload of FUNCTION DUMP, if there is any library.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read.
    pub fn functions(&self) -> Result<Option<Bytes>, Fault> {
        Ok(functions(&self.replay, slot_shards(&self.replay)?[0].shard)?)
    }

    /// The search indexes.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read.
    pub fn indexes(&self) -> Result<Vec<Definition>, Fault> {
        Ok(indexes(&self.replay, &slot_shards(&self.replay)?)?)
    }

    /// The ordered key spaces that have keys. That of etcd always has at least its revision.
    ///
    /// # Errors
    ///
    /// As [`State::read`].
    pub fn key_spaces(&self) -> Result<Vec<KeySpace>, Fault> {
        let mut occupied = Vec::new();
        for space in KeySpace::ALL {
            for piece in self.pieces(space)? {
                let piece = piece?;
                if matches!(piece, OrderedPiece::EtcdPage(_))
                    || matches!(piece, OrderedPiece::RawPairs { pairs, .. } | OrderedPiece::TxnPairs(pairs) if !pairs.is_empty())
                {
                    occupied.push(space);
                    break;
                }
            }
        }
        Ok(occupied)
    }

    /// Passes all keys to `sink` in the order of a backup, which begins with these ordered key spaces. Keys and fields
    /// whose deadline had passed at the time are left out.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read, or `sink` fails.
    pub fn read<E: From<Fault>>(
        &self,
        spaces: &[KeySpace],
        mut sink: impl FnMut(Part) -> Result<(), E>,
    ) -> Result<(), E> {
        for space in spaces {
            self.pieces(*space)?
                .try_for_each(|piece| sink(Part::Ordered(piece?)))?;
        }
        // A backup counts the databases that have shards of their own as part of the first shard.
        let mut dedicated = self
            .replay
            .shards()
            .filter(|shard| shard.span.database().is_some());
        for shard in slot_shards(&self.replay)? {
            sink(Part::Shard(self.moment(shard)))?;
            for holder in dedicated.by_ref().chain([shard]) {
                for page in pages(&self.replay, holder.shard, self.time_ms) {
                    sink(Part::Page(page.map_err(Fault::from)?))?;
                }
            }
        }
        Ok(())
    }

    fn moment(&self, shard: &Descriptor) -> Moment {
        Moment {
            cluster: self.cluster,
            shard: shard.shard,
            span: shard.span.clone(),
            index: self.replay.applied(shard.shard).unwrap_or_default(),
            wall_ms: self.time_ms,
        }
    }

    fn pieces(
        &self,
        space: KeySpace,
    ) -> Result<Box<dyn Iterator<Item = Result<OrderedPiece, Fault>> + '_>, Fault> {
        let shards = shards_of(&self.replay, space)?.into_iter();
        Ok(match space {
            KeySpace::Raw => Box::new(shards.flat_map(|shard| {
                let pairs = offline::raw_pieces(&self.replay, shard.shard).map(|piece| Ok(piece?));
                std::iter::once(Ok(OrderedPiece::RawShard(self.moment(shard)))).chain(pairs)
            })),
            KeySpace::Etcd => {
                let pieces =
                    shards.flat_map(|shard| quorate_etcd_shard::offline_pieces(&self.replay, shard.shard));
                Box::new(pieces.map(|piece| Ok(piece?)))
            }
            KeySpace::Txn => {
                let snapshot = OrderedPiece::Snapshot(self.time_ms << TIMESTAMP_COUNT_BITS);
                let pairs = shards.flat_map(move |shard| {
                    let (start, end) = (shard.span.start_key(), shard.span.end_key());
                    let mut left = Some(KeyRange::new(start.to_vec(), end.to_vec()));
                    std::iter::from_fn(move || Some(self.txn_piece(shard.shard, left.take()?, &mut left)))
                });
                Box::new(std::iter::once(Ok(snapshot)).chain(pairs))
            }
        })
    }

    /// Reads the first pairs of a range, and sets `left` to the rest of it.
    fn txn_piece(
        &self,
        shard: ShardId,
        range: KeyRange,
        left: &mut Option<KeyRange>,
    ) -> Result<OrderedPiece, Fault> {
        let scan = OrderedRead::Scan {
            at: self.read_ts.into(),
            scan: OrderedPiece::scan(range),
        };
        let OrderedAnswer::Page(page) = offline::read(&self.replay, shard, &scan)? else {
            return Err(Fault::NoCut(
                "garbage collection had removed versions of `txn` that it needs",
            ));
        };
        *left = page.rest;
        let pairs = page.pairs.into_iter().map(|(key, found)| match found {
            Found::Value(value) => Ok((key, value)),
            _ => Err(Fault::NoCut("a lock of `txn` cannot be resolved")),
        });
        Ok(OrderedPiece::TxnPairs(pairs.collect::<Result<_, _>>()?))
    }
}

/// The shards of an ordered key space in the order of their keys; none if it does not exist.
pub(super) fn shards_of(replay: &Replay, space: KeySpace) -> Result<Vec<&Descriptor>, Fault> {
    let shards = Vec::from_iter(
        replay
            .shards()
            .filter(|shard| shard.span.key_space() == Some(space)),
    );
    if shards.is_empty() {
        return Ok(shards);
    }
    in_order(shards, &Span::whole(space))
}

/// The shards of slots in their order. There is at least one.
pub(super) fn slot_shards(replay: &Replay) -> Result<Vec<&Descriptor>, Fault> {
    let shards = replay.shards().filter(|shard| shard.span.has_hash_slots());
    in_order(shards.collect(), &Span::ALL_SLOTS)
}

/// Sorts shards, which must cover `whole` without gap or overlap.
fn in_order<'a>(mut shards: Vec<&'a Descriptor>, whole: &Span) -> Result<Vec<&'a Descriptor>, Fault> {
    shards.sort_by(|a, b| a.span.start().cmp(b.span.start()));
    let starts = shards.iter().map(|shard| shard.span.start()).chain([whole.end()]);
    let ends = [whole.start()]
        .into_iter()
        .chain(shards.iter().map(|shard| shard.span.end()));
    if !starts.eq(ends) {
        return Err(Fault::Inconsistent(format!(
            "its shards do not cover {whole} exactly once"
        )));
    }
    Ok(shards)
}
