//! The test harness for TiKV-style transactions and raw keys: a shard on an in-memory map, and shorthands for
//! calls.

use std::cell::Cell;
use std::collections::BTreeMap;

pub(crate) use bytes::Bytes;
use quorate_model_common::{Space, Txn};
use quorate_model_ordered::Shard;
pub(crate) use quorate_proto::ordered::{OrderedAnswer::Done, *};
use quorate_storage::engine::{EngineError, Pair, Pairs, View};

pub(crate) const NEWEST: u64 = u64::MAX;
pub(crate) const TTL_MS: u64 = 1500;

/// One shard, with its rows in a map. It counts the rows that are touched.
#[derive(Clone, Default)]
pub(crate) struct Region {
    pub(crate) rows: BTreeMap<Bytes, Bytes>,
    pub(crate) span: KeyRange,
    /// Rows that were read or written.
    pub(crate) work: Cell<usize>,
}

impl Region {
    fn between(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Pair, EngineError>> + use<'_> {
        self.work.update(|work| work + 1);
        self.rows
            .range(bytes(start)..bytes(end.max(start)))
            .map(|(key, value)| {
                self.work.update(|work| work + 1);
                Ok((key.clone(), value.clone()))
            })
    }

    pub(crate) fn shard(&self) -> Shard<'_> {
        Shard {
            space: Space(7),
            start: &self.span.start,
            end: &self.span.end,
        }
    }

    fn change<T>(&mut self, make: impl FnOnce(&mut Txn<'_>, Shard<'_>) -> T) -> T {
        let mut txn = Txn::new(self);
        let made = make(&mut txn, self.shard());
        for (key, value) in txn.into_batch().changes {
            self.work.update(|work| work + 1);
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
        made
    }

    /// Applies writes in one batch.
    pub(crate) fn apply_all(&mut self, writes: &[OrderedWrite]) -> Vec<OrderedAnswer> {
        self.change(|txn, shard| {
            writes
                .iter()
                .map(|write| quorate_model_ordered::apply(txn, shard, write).unwrap())
                .collect()
        })
    }

    pub(crate) fn apply(&mut self, write: OrderedWrite) -> OrderedAnswer {
        self.apply_all(&[write]).remove(0)
    }

    #[track_caller]
    pub(crate) fn ok(&mut self, write: OrderedWrite) {
        let answer = self.apply(write);
        assert!(
            matches!(
                answer,
                Done | OrderedAnswer::Values(_) | OrderedAnswer::Step { rest: None }
            ),
            "{answer:?}"
        );
    }

    /// The write gets this answer, and changes nothing.
    #[track_caller]
    pub(crate) fn only_answers(&mut self, write: OrderedWrite, answer: impl Into<OrderedAnswer>) {
        let before = self.rows.clone();
        assert_eq!(self.apply(write), answer.into());
        assert!(self.rows == before, "rows have changed");
    }

    /// Repeats a call until nothing is left of its range. Returns the work of each step.
    pub(crate) fn steps(&mut self, range: KeyRange, call: impl Fn(KeyRange) -> OrderedWrite) -> Vec<usize> {
        let (mut left, mut works) = (Some(range), Vec::new());
        while let Some(range) = left {
            self.work.set(0);
            left = match self.apply(call(range)) {
                OrderedAnswer::Step { rest } => rest,
                other => panic!("{other:?}"),
            };
            works.push(self.work.get());
        }
        works
    }

    /// Raises the safe point to `ts`, and collects all garbage. Returns the work of each step.
    pub(crate) fn collect(&mut self, ts: u64) -> Vec<usize> {
        self.ok(OrderedWrite::RaiseSafePoint {
            range: self.span.clone(),
            ts,
        });
        self.steps(self.span.clone(), |range| OrderedWrite::Collect {
            range,
            resolved_ts: ts,
        })
    }

    /// Both parts keep all rows, as in the engine.
    pub(crate) fn split(&mut self, border: &str) -> Self {
        self.change(|txn, shard| quorate_model_ordered::split(txn, shard, border.as_bytes()).unwrap());
        let mut right = self.clone();
        (self.span.end, right.span.start) = (bytes(border), bytes(border));
        right
    }

    pub(crate) fn read(&self, read: OrderedRead) -> OrderedAnswer {
        quorate_model_ordered::read(self, self.shard(), &read).unwrap()
    }

    pub(crate) fn page(&self, read: OrderedRead) -> ScanPage {
        match self.read(read) {
            OrderedAnswer::Page(page) => page,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn values(&self, read: OrderedRead) -> String {
        shown_values(self.read(read))
    }

    /// Reads these keys at a timestamp. Returns their values as text, with `-` for a missing one.
    pub(crate) fn at(&self, names: &str, at: impl Into<ReadAt>) -> String {
        self.values(OrderedRead::Get {
            at: at.into(),
            keys: keys(names),
        })
    }

    pub(crate) fn locks(&self) -> Vec<LockInfo> {
        match self.read(OrderedRead::ScanLocks {
            range: self.span.clone(),
            max_ts: NEWEST,
            limit: 0,
        }) {
            OrderedAnswer::Locks { locks, rest: None } => locks,
            other => panic!("{other:?}"),
        }
    }

    /// Adds a transaction that has prewritten; see [`prewrite`].
    pub(crate) fn lock(mut self, changes: &str, start_ts: u64) -> Self {
        self.ok(prewrite(changes, start_ts));
        self
    }

    /// Adds a committed transaction.
    pub(crate) fn put(mut self, changes: &str, start_ts: u64, commit_ts: u64) -> Self {
        self.ok(prewrite(changes, start_ts));
        self.ok(commit(changes, start_ts, commit_ts));
        self
    }

    /// Adds a rolled-back transaction.
    pub(crate) fn roll(mut self, names: &str, start_ts: u64) -> Self {
        self.ok(rollback(names, start_ts));
        self
    }

    /// The numbers of long values, of locks, and of versions and marks.
    pub(crate) fn counts(&self) -> [usize; 3] {
        let of = |family| self.rows.iter().filter(move |(key, _)| key[5] == family);
        let has_version = |head: &Bytes| match head[0] {
            0 => head[1] == 1,
            // Behind a lock without a short value.
            _ => head[29 + usize::from(head[26])] == 1,
        };
        let newest = of(3).filter(|(_, head)| has_version(head)).count();
        [
            of(7).count(),
            of(4).count(),
            newest + of(5).count() + of(6).count(),
        ]
    }
}

impl View for Region {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.work.update(|work| work + 1);
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.between(start, end))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.between(start, end).rev())
    }
}

pub(crate) fn empty() -> Region {
    Region::default()
}

pub(crate) fn all() -> KeyRange {
    KeyRange::default()
}

pub(crate) fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

/// A timestamp in this millisecond.
pub(crate) fn ms(ms: u64) -> u64 {
    (ms << 18) + 1
}

/// `k0000=A k0001=A` and so on.
pub(crate) fn many(count: usize) -> String {
    (0..count).map(|n| format!("k{n:04}=A ")).collect()
}

/// The keys of changes as for [`prewrite`].
pub(crate) fn keys(changes: &str) -> Vec<Bytes> {
    mutations(changes)
        .into_iter()
        .map(|mutation| mutation.key)
        .collect()
}

fn mutations(changes: &str) -> Vec<Mutation> {
    // Values are padded, so that each gets its own row and can be counted.
    let long = |value: &str| Bytes::from(format!("{value:256}"));
    let mutation = |word: &str| {
        let (key, change) = word.split_at(word.find(['=', '+', '-', '?']).unwrap_or(word.len()));
        let change = match change.split_at_checked(1) {
            Some(("=", value)) => Change::Put(long(value)),
            Some(("+", value)) => Change::Insert(long(value)),
            Some(("-", _)) => Change::Delete,
            Some(_) => Change::CheckAbsent,
            None => Change::Lock,
        };
        Mutation::new(bytes(key), change)
    };
    changes.split_whitespace().map(mutation).collect()
}

/// `k=v` puts, `k+v` inserts, `k-` deletes, `k?` must be absent, `k` is only locked. The first key is the primary.
pub(crate) fn prewrite(changes: &str, start_ts: u64) -> OrderedWrite {
    prewrite_with(changes, start_ts, |_| {})
}

pub(crate) fn prewrite_with(
    changes: &str,
    start_ts: u64,
    adjust: impl FnOnce(&mut Prewrite),
) -> OrderedWrite {
    let mutations = mutations(changes);
    let primary = mutations
        .first()
        .map(|first| first.key.clone())
        .unwrap_or_default();
    let mut call = Prewrite {
        start_ts,
        primary,
        ttl_ms: TTL_MS,
        for_update_ts: 0,
        options: LockOptions::default(),
        mutations,
    };
    adjust(&mut call);
    OrderedWrite::Prewrite(call)
}

/// Written as for [`prewrite`].
pub(crate) fn lock_for_update(names: &str, start_ts: u64, for_update_ts: u64) -> OrderedWrite {
    let keys: Vec<_> = mutations(names)
        .into_iter()
        .map(|it| (it.key, it.change == Change::CheckAbsent))
        .collect();
    let primary = keys[0].0.clone();
    OrderedWrite::PessimisticLock(PessimisticLock {
        start_ts,
        primary,
        ttl_ms: TTL_MS,
        for_update_ts,
        keys,
        returns_values: true,
        bytes_max: u32::MAX,
    })
}

pub(crate) fn commit(names: &str, start_ts: u64, commit_ts: u64) -> OrderedWrite {
    OrderedWrite::Commit {
        start_ts,
        commit_ts,
        keys: keys(names),
    }
}

pub(crate) fn rollback(names: &str, start_ts: u64) -> OrderedWrite {
    OrderedWrite::Rollback {
        start_ts,
        keys: keys(names),
    }
}

pub(crate) fn resolve(start_ts: u64, commit_ts: Option<u64>) -> OrderedWrite {
    OrderedWrite::Resolve {
        range: all(),
        outcomes: [(start_ts, commit_ts)].into(),
    }
}

pub(crate) fn status(primary: &str, start_ts: u64, current_ts: u64) -> OrderedWrite {
    status_with(primary, start_ts, |call| call.current_ts = current_ts)
}

pub(crate) fn status_with(
    primary: &str,
    start_ts: u64,
    adjust: impl FnOnce(&mut CheckStatus),
) -> OrderedWrite {
    let mut call = CheckStatus {
        primary: bytes(primary),
        start_ts,
        current_ts: NEWEST,
        reader_ts: 0,
        rolls_back_missing: true,
        met_pessimistic_lock: false,
    };
    adjust(&mut call);
    OrderedWrite::CheckStatus(call)
}

/// `k=v` puts, `k` deletes.
pub(crate) fn raw_write(column: Column, changes: &str) -> OrderedWrite {
    let change = |word: &str| match word.split_once('=') {
        Some((key, value)) => (bytes(key), Some(bytes(value))),
        None => (bytes(word), None),
    };
    OrderedWrite::RawWrite {
        column,
        changes: changes.split_whitespace().map(change).collect(),
    }
}

pub(crate) fn raw_scan(scan: Scan) -> OrderedRead {
    OrderedRead::RawScan {
        column: Column::Default,
        scan,
    }
}

pub(crate) fn put_lock(key: &str, primary: &str, start_ts: u64) -> LockInfo {
    LockInfo {
        key: bytes(key),
        primary: bytes(primary),
        start_ts,
        ttl_ms: TTL_MS,
        for_update_ts: 0,
        options: LockOptions::default(),
        kind: LockKind::Put,
    }
}

pub(crate) fn conflict(key: &str, start_ts: u64, commit_ts: u64) -> OrderedError {
    OrderedError::Conflict {
        key: bytes(key),
        start_ts,
        commit_ts,
    }
}

pub(crate) fn no_lock(key: &str) -> OrderedError {
    OrderedError::LockNotFound { key: bytes(key) }
}

fn shown(found: &Found) -> String {
    match found {
        Found::Nothing => "-".into(),
        Found::Value(value) => value.trim_ascii_end().escape_ascii().to_string(),
        Found::Version { value, commit_ts } => {
            format!("{}@{commit_ts}", value.trim_ascii_end().escape_ascii())
        }
        Found::Locked(lock) => format!("locked@{}", lock.start_ts),
    }
}

pub(crate) fn shown_values(answer: OrderedAnswer) -> String {
    match answer {
        OrderedAnswer::Values(values) => values.iter().map(shown).collect::<Vec<_>>().join(" "),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn shown_pairs(pairs: &[(Bytes, Found)]) -> String {
    let pairs = pairs
        .iter()
        .map(|(key, found)| format!("{}={}", key.escape_ascii(), shown(found)));
    pairs.collect::<Vec<_>>().join(" ")
}
