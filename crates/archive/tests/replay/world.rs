//! A cluster without replication, and its archiver. Shards apply real entries with the store's code, each by a clock of
//! its own, and the test decides what happens when.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_archive::replay::{Error, Fault, Part, State, Times, When, replay};
use quorate_archive::{Archive, WriterOptions};
use quorate_proto::ordered::{OrderedPiece, OrderedWrite};
use quorate_proto::{
    ArchiveRecord, Base, Command, Content, Epoch, Membership, Merge, MergeSide, MergeStep, Op, Record, Split,
    Unsplittable, encode_archive_record,
};
use quorate_raft::{ConfState, Entry, Index, Payload, ReplicaId, SnapshotMeta};
use quorate_request::{Address, KeySpace, Span};
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine};
use quorate_storage::{ClusterId, ShardId, StoreId};
use quorate_store::replay::Replay;
use quorate_store::{Descriptor, FIRST};
use tempfile::TempDir;

pub(crate) const COORDINATOR: ShardId = ShardId(3);
const MEMBER: (ReplicaId, StoreId) = (ReplicaId(1), StoreId(1));

pub(crate) struct World {
    /// The true time, which is also the archiver's.
    pub(crate) now_ms: u64,
    pub(crate) cluster: Replay,
    pub(crate) logs: BTreeMap<ShardId, Log>,
    /// When each round began and ended.
    pub(crate) rounds: Vec<(u64, u64)>,
    /// The records of the piece that is being filled.
    pub(crate) records: Vec<ArchiveRecord>,
    pieces: Vec<Piece>,
    next_shard: u64,
    /// The merges that the archiver has not recorded yet: their two shards, and the new one.
    merges: Vec<((ShardId, ShardId), ShardId)>,
}

#[derive(Default)]
pub(crate) struct Log {
    /// How far the leader's clock is ahead.
    pub(crate) skew_ms: i64,
    /// The number of entries that the archiver has read.
    pub(crate) archived: usize,
    pub(crate) entries: Vec<Entry>,
    stamp_ms: u64,
    /// The empty first state, until the archiver has stored it.
    first: Option<Base>,
    /// The parent, and the length of its log with the split.
    born: Option<(ShardId, usize)>,
}

struct Piece {
    records: Vec<Bytes>,
    time_ms: u64,
    /// The first piece and the first time of a checkpoint that is whole with this piece.
    checkpoint: Option<(u64, u64)>,
}

pub(crate) fn engine() -> Box<dyn Engine> {
    Box::new(ModelEngine::open(&ModelDisk::new()).unwrap())
}

pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(work)
}

/// The cluster.
impl World {
    /// Two shards of slots and the coordinator, with an archive that has one checkpoint.
    pub(crate) fn new() -> Self {
        let mut world = Self {
            now_ms: 1_700_000_000_000,
            cluster: Replay::new(quorate_registry::MODELS, engine()),
            logs: BTreeMap::new(),
            rounds: Vec::new(),
            records: Vec::new(),
            pieces: Vec::new(),
            next_shard: 1,
            merges: Vec::new(),
        };
        for span in [
            Span::from_slots(0..8192),
            Span::from_slots(8192..16_384),
            Unsplittable::Coordinator.span(),
        ] {
            world.create(span);
        }
        world.round();
        world.round();
        world.end_checkpoint(1);
        world
    }

    /// Adds the first shard of a key space.
    pub(crate) fn create(&mut self, span: Span) -> ShardId {
        let shard = self.new_id();
        let base = Base {
            shard,
            meta: SnapshotMeta {
                index: FIRST.0,
                term: FIRST.1,
                conf_state: ConfState {
                    voters: vec![MEMBER.0],
                    ..ConfState::default()
                },
            },
            epoch: Epoch {
                conf_ver: 1,
                version: 1,
            },
            span,
            membership: Membership {
                members: vec![MEMBER],
                wanted: vec![MEMBER],
                before: vec![MEMBER],
                last_replica: MEMBER.0,
            },
            stamp_ms: 0,
            wall_ms: 0,
        };
        self.cluster.begin_base(base.clone());
        self.cluster.load(shard, Bytes::new(), true).unwrap();
        self.logs.entry(shard).or_default().first = Some(base);
        shard
    }

    fn new_id(&mut self) -> ShardId {
        self.next_shard += 1;
        ShardId(self.next_shard - 1)
    }

    pub(crate) fn descriptor(&self, shard: ShardId) -> &Descriptor {
        self.cluster.shards().find(|found| found.shard == shard).unwrap()
    }

    pub(crate) fn holder(&self, address: &Address) -> ShardId {
        self.cluster
            .shards()
            .find(|shard| shard.has(address))
            .unwrap()
            .shard
    }

    /// Commits and applies an entry, which takes a millisecond.
    pub(crate) fn append(&mut self, shard: ShardId, payload: Payload) {
        let entries = &mut self.logs.get_mut(&shard).unwrap().entries;
        let index = Index(FIRST.0.0 + 1 + entries.len() as u64);
        entries.push(Entry {
            term: FIRST.1,
            index,
            payload,
        });
        self.cluster.apply(shard, entries).unwrap();
        self.now_ms += 1;
    }

    pub(crate) fn write(&mut self, shard: ShardId, op: Op) {
        let log = self.logs.get_mut(&shard).unwrap();
        let wall_ms = self.now_ms.saturating_add_signed(log.skew_ms);
        log.stamp_ms = log.stamp_ms.max(wall_ms);
        let command = Command {
            behind_ms: Some(log.stamp_ms - wall_ms),
            ..Command::new(log.stamp_ms, None, op)
        };
        self.append(shard, Payload::Normal(command.encode_to_bytes()));
    }

    /// Sends a write of `txn` to the shard that has this key.
    pub(crate) fn write_txn(&mut self, key: &[u8], write: OrderedWrite) {
        let shard = self.holder(&Address::from_key(KeySpace::Txn, key));
        self.write(shard, Op::Ordered(Box::new(write)));
    }

    /// Proposes a split, and returns the child unless it is refused.
    pub(crate) fn split(&mut self, border: Address) -> Option<ShardId> {
        let parent = match Unsplittable::database_at(border.slot()) {
            Some(_) => self.holder(Span::ALL_SLOTS.start()),
            None => self.holder(&border),
        };
        let child = self.new_id();
        let split = Split {
            is_automatic: false,
            border,
            child,
            replicas: vec![MEMBER],
            epoch: self.descriptor(parent).epoch,
        };
        self.write(parent, Op::Split(Box::new(split)));
        self.cluster.applied(child)?;
        let log = Log {
            stamp_ms: self.logs[&parent].stamp_ms,
            born: Some((parent, self.logs[&parent].entries.len())),
            ..Log::default()
        };
        self.logs.insert(child, log);
        Some(child)
    }

    /// Merges the shard that has an address with its right neighbor. Returns the new shard, unless either refuses.
    pub(crate) fn merge(&mut self, address: &Address) -> Option<ShardId> {
        let side = |of: &Descriptor| MergeSide {
            shard: of.shard,
            span: of.span.clone(),
            epoch: of.epoch,
        };
        let left = side(self.descriptor(self.holder(address)));
        let is_next = |of: &&Descriptor| {
            of.span.start() == left.span.end()
                && of.span.key_space() == left.span.key_space()
                && of.span.as_unsplittable().is_none()
        };
        let right = side(self.cluster.shards().find(is_next)?);
        let (ended, merged) = ((left.shard, right.shard), self.new_id());
        let freeze = MergeStep::Freeze(Box::new(Merge {
            left,
            right,
            merged,
            replicas: vec![MEMBER],
        }));
        for shard in [ended.0, ended.1] {
            self.write(shard, Op::Merge(freeze.clone()));
        }
        let is_merged = self.cluster.merge(ended, merged).unwrap();
        if !is_merged {
            for shard in [ended.0, ended.1] {
                self.write(shard, Op::Merge(MergeStep::Rollback(merged)));
            }
            return None;
        }
        let stamp_ms = self.logs[&ended.0].stamp_ms.max(self.logs[&ended.1].stamp_ms);
        self.logs.insert(
            merged,
            Log {
                stamp_ms,
                ..Log::default()
            },
        );
        self.merges.push((ended, merged));
        Some(merged)
    }
}

/// The archiver.
impl World {
    /// The shards that it knows of: it learns of a child from the parent's log.
    pub(crate) fn known_shards(&self) -> Vec<ShardId> {
        let is_known = |log: &Log| {
            log.born
                .is_none_or(|(parent, length)| self.logs[&parent].archived >= length)
        };
        self.logs
            .iter()
            .filter(|(_, log)| is_known(log))
            .map(|(shard, _)| *shard)
            .collect()
    }

    pub(crate) fn read_log(&mut self, shard: ShardId) {
        if let Some(at) = self.merges.iter().position(|(_, merged)| *merged == shard) {
            let (ended, merged) = self.merges.remove(at);
            for part in [ended.0, ended.1] {
                self.read_log(part);
            }
            self.records.push(ArchiveRecord::Merge { ended, merged });
        }
        let log = self.logs.get_mut(&shard).unwrap();
        let entries = log.entries[log.archived..].to_vec();
        log.archived = log.entries.len();
        if let Some(first) = log.first.take() {
            self.add_base(first, Bytes::new());
        }
        if !entries.is_empty() {
            self.records.push(ArchiveRecord::Entries { shard, entries });
        }
        self.now_ms += 1;
    }

    pub(crate) fn read_base(&mut self, shard: ShardId) {
        self.read_log(shard);
        self.add_base(self.base(shard), self.cluster.export(shard).unwrap());
    }

    pub(crate) fn base(&self, shard: ShardId) -> Base {
        let of = self.descriptor(shard).clone();
        Base {
            shard,
            meta: SnapshotMeta {
                index: self.cluster.applied(shard).unwrap(),
                term: FIRST.1,
                conf_state: of.conf_state,
            },
            epoch: of.epoch,
            span: of.span,
            membership: of.membership,
            stamp_ms: self.logs[&shard].stamp_ms,
            wall_ms: self.now_ms.saturating_add_signed(self.logs[&shard].skew_ms),
        }
    }

    fn add_base(&mut self, base: Base, pairs: Bytes) {
        let (shard, is_last) = (base.shard, true);
        self.records.extend([
            ArchiveRecord::Base(Box::new(base)),
            ArchiveRecord::Rows {
                shard,
                pairs,
                is_last,
            },
        ]);
    }

    pub(crate) fn end_round(&mut self, begun_ms: u64) {
        let ended_ms = self.now_ms;
        self.records.push(ArchiveRecord::Complete { begun_ms, ended_ms });
        self.rounds.push((begun_ms, ended_ms));
        self.now_ms += 1;
    }

    /// A round during which nothing else happens.
    pub(crate) fn round(&mut self) {
        let begun_ms = self.now_ms;
        Vec::from_iter(self.logs.keys().copied())
            .into_iter()
            .for_each(|shard| self.read_log(shard));
        self.end_round(begun_ms);
    }

    /// Returns the number of the next piece.
    pub(crate) fn end_piece(&mut self) -> u64 {
        let encode = |record| {
            let mut bytes = Vec::new();
            encode_archive_record(&mut bytes, &record);
            Bytes::from(bytes)
        };
        self.pieces.push(Piece {
            records: self.records.drain(..).map(encode).collect(),
            time_ms: self.rounds[self.rounds.len() - 2].0,
            checkpoint: None,
        });
        self.pieces.len() as u64 + 1
    }

    /// Takes new bases of all shards, and returns the first time that they can restore.
    pub(crate) fn checkpoint(&mut self) -> u64 {
        let first = self.end_piece();
        for shard in self.known_shards() {
            self.read_base(shard);
        }
        self.round();
        self.end_checkpoint(first)
    }

    /// Ends a checkpoint, whose bases were all read before the last round. Returns its first time.
    pub(crate) fn end_checkpoint(&mut self, first: u64) -> u64 {
        let (_, from_ms) = *self.rounds.last().unwrap();
        self.end_piece();
        self.pieces.last_mut().unwrap().checkpoint = Some((first, from_ms));
        from_ms
    }

    /// Archives all that has happened, and writes the archive.
    pub(crate) fn store(&mut self) -> Stored {
        self.round();
        self.round();
        self.end_piece();
        let stored = Stored::new();
        block_on(async {
            let mut writer = stored
                .archive
                .writer(ClusterId(1), WriterOptions::default())
                .await
                .unwrap();
            for piece in &self.pieces {
                writer.append(&piece.records, &[], piece.time_ms).await.unwrap();
                if let Some((first, from_ms)) = piece.checkpoint {
                    writer.checkpoint(first, from_ms).await.unwrap();
                }
            }
        });
        stored
    }
}

pub(crate) struct Stored {
    pub(crate) archive: Archive,
    pub(crate) directory: TempDir,
}

/// The strings of database 0, and the pairs of `txn`.
#[derive(Default, Debug)]
pub(crate) struct Keys {
    pub(crate) redis: BTreeMap<String, String>,
    pub(crate) txn: BTreeMap<String, String>,
}

impl Keys {
    pub(crate) fn of(state: &State) -> Self {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut keys = Self::default();
        state
            .read(&state.key_spaces().unwrap(), |part| {
                match part {
                    Part::Ordered(OrderedPiece::TxnPairs(pairs)) => {
                        keys.txn
                            .extend(pairs.iter().map(|(key, value)| (text(key), text(value))));
                    }
                    Part::Page(page) => {
                        for record in Record::decode_all(page).map(Result::unwrap) {
                            let Content::String(value) = &record.content else {
                                panic!("{record:?}")
                            };
                            keys.redis.insert(text(&record.key), text(value));
                        }
                    }
                    Part::Ordered(_) | Part::Shard(_) => {}
                }
                Ok::<_, Fault>(())
            })
            .unwrap();
        keys
    }
}

impl Stored {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::directory(directory.path());
        Self { archive, directory }
    }

    pub(crate) fn replay(&self, when: When) -> Result<State, Error> {
        block_on(replay(&self.archive, when, engine()))
    }

    pub(crate) fn restore(&self, time_ms: u64) -> Result<Keys, Error> {
        Ok(Keys::of(&self.replay(When::At(time_ms))?))
    }

    /// The times of an archive that lacks no piece.
    pub(crate) fn times(&self) -> Vec<RangeInclusive<u64>> {
        block_on(async {
            let catalog = self.archive.catalog().await.unwrap();
            let (mut reader, mut times) = (self.archive.reader(&catalog, 1), Times::new(&catalog));
            while let Some(piece) = reader.next().await.unwrap() {
                times.push(&piece).unwrap();
            }
            times.finish()
        })
    }
}
