//! Spilling: the part of a write batch that is too large for memory.
//!
//! A command that copies or trims a large collection changes millions of rows in one atomic batch. Its transaction keeps the
//! first few megabytes in memory, and writes the rest to a [`Spill`]: a second, temporary engine. The finished spill becomes
//! part of a [`PreparedBatch`](super::PreparedBatch). From then on the main engine reads it like a memtable, until a flush has
//! copied it into the tables. A crash loses a spill together with its batch, and the Raft log makes both again.

use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::{Engine, EngineError, Pairs, Snapshot, View, WriteBatch};

/// Makes an empty engine whose files are removed when it is dropped. It may wait for the disk.
pub type Temporaries = Arc<dyn Fn() -> Result<Box<dyn Engine>, EngineError> + Send + Sync>;

/// A key and its new value. `None` deletes.
pub type Change = (Bytes, Option<Bytes>);

/// A deletion must hide the main engine's value, so it is stored as a value: this byte. A value that begins with it gets another
/// in front.
const ESCAPE: u8 = 0xff;

/// Spilled keys begin at this one. The undo log is stored below it.
const FIRST_KEY: &[u8] = &[1];
const UNDO: [u8; 2] = [0, 1];

/// A page of changes ends after this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// Changes that are kept on disk, and can be read back and undone. Their keys must not begin with a zero byte.
pub struct Spill {
    engine: Box<dyn Engine>,
    extent: Extent,
    /// The number of records in the undo log, once there is one.
    undo_len: Option<u64>,
}

/// Upper bounds on what a spill holds.
#[derive(Clone, Debug, Default)]
struct Extent {
    /// The least and the greatest key.
    keys: Option<(Bytes, Bytes)>,
    bytes: u64,
    value_bytes_max: usize,
}

impl Extent {
    fn add(&mut self, key: &Bytes, value_bytes: usize) {
        let (first, last) = self.keys.get_or_insert_with(|| (key.clone(), key.clone()));
        if key < first {
            *first = key.clone();
        } else if key > last {
            *last = key.clone();
        }
        self.bytes += (key.len() + value_bytes) as u64;
        self.value_bytes_max = self.value_bytes_max.max(value_bytes);
    }

    fn has(&self, key: &[u8]) -> bool {
        (self.keys.as_ref()).is_some_and(|(first, last)| (&first[..]..=&last[..]).contains(&key))
    }

    fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        (self.keys.as_ref())
            .is_some_and(|(first, last)| start <= &last[..] && (end.is_empty() || &first[..] < end))
    }
}

#[allow(clippy::missing_errors_doc, reason = "all are the temporary engine's")]
impl Spill {
    /// An empty spill.
    pub fn new(temporaries: &Temporaries) -> Result<Self, EngineError> {
        Ok(Self {
            engine: temporaries()?,
            extent: Extent::default(),
            undo_len: None,
        })
    }

    /// Sets a key, or removes it.
    pub fn change(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), EngineError> {
        debug_assert!(key[..] >= *FIRST_KEY);
        let mut changes = Vec::with_capacity(2);
        if let Some(len) = &mut self.undo_len {
            let before = match self.extent.has(&key) {
                true => self.engine.get(&key)?,
                false => None,
            };
            let record = [&UNDO[..], &len.to_be_bytes()].concat();
            let key_len = (key.len() as u16).to_le_bytes();
            let was_there = [u8::from(before.is_some())];
            let undo = [
                &key_len[..],
                &was_there,
                &key,
                before.as_deref().unwrap_or_default(),
            ]
            .concat();
            changes.push((record.into(), Some(undo.into())));
            *len += 1;
        }
        self.extent.add(&key, value.as_ref().map_or(0, Bytes::len));
        changes.push((key, Some(escaped(value))));
        self.engine.write(WriteBatch { changes }).map(drop)
    }

    /// The key's change, if it has one.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, EngineError> {
        match self.extent.has(key) {
            true => Ok(self.engine.get(key)?.map(unescaped)),
            false => Ok(None),
        }
    }

    /// The changes in `[start, end)`, in ascending or descending order.
    pub fn changes(
        &self,
        range: (&[u8], &[u8]),
        is_reverse: bool,
    ) -> impl Iterator<Item = Result<Change, EngineError>> + use<'_> {
        let scan = if is_reverse {
            View::scan_reverse
        } else {
            View::scan
        };
        changes_in(&*self.engine, &self.extent, range, scan)
    }

    /// Returns a point for [`Self::roll_back`]. From now on each change is also written to an undo log.
    pub fn savepoint(&mut self) -> u64 {
        *self.undo_len.get_or_insert(0)
    }

    /// Undoes the changes since a savepoint.
    pub fn roll_back(&mut self, to: u64) -> Result<(), EngineError> {
        for at in (to..self.undo_len.replace(to).unwrap_or(0)).rev() {
            let record = self.engine.get(&[&UNDO[..], &at.to_be_bytes()].concat())?;
            let Some(undo) = record.filter(|undo| undo.len() >= 3) else {
                return Err(EngineError::new("roll back", "the undo log of a spill has a gap"));
            };
            let key_end = 3 + usize::from(u16::from_le_bytes([undo[0], undo[1]]));
            let changes = vec![(
                undo.slice(3..key_end),
                (undo[2] == 1).then(|| undo.slice(key_end..)),
            )];
            self.engine.write(WriteBatch { changes })?;
        }
        Ok(())
    }

    /// The changes so far. The result must not outlive the spill.
    #[must_use]
    pub fn frozen(&self) -> Spilled {
        Spilled {
            view: self.engine.snapshot(),
            extent: self.extent.clone(),
            _engine: None,
        }
    }

    /// The bytes of all keys and values that were ever written to it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.extent.bytes
    }

    pub(super) fn finish(self) -> Spilled {
        let frozen = self.frozen();
        Spilled {
            _engine: Some(Mutex::new(self.engine)),
            ..frozen
        }
    }
}

/// The changes of a [`Spill`] at one moment, which any thread can read.
pub struct Spilled {
    view: Snapshot,
    extent: Extent,
    /// Dropped after `view`, because it removes the files.
    _engine: Option<Mutex<Box<dyn Engine>>>,
}

#[allow(clippy::missing_errors_doc, reason = "all are the temporary engine's")]
impl Spilled {
    /// The key's change, if it has one. Unless it `waits`, it fails as [`View::try_get`] does.
    pub fn get(&self, key: &[u8], waits: bool) -> Result<Option<Option<Bytes>>, EngineError> {
        let value = match (self.extent.has(key), waits) {
            (false, _) => None,
            (true, true) => self.view.get(key)?,
            (true, false) => self.view.try_get(key)?,
        };
        Ok(value.map(unescaped))
    }

    /// The first changes of a scan: up to `count`, but fewer if they are long.
    pub(super) fn page(
        &self,
        range: (&[u8], &[u8]),
        (is_reverse, waits): (bool, bool),
        count: usize,
    ) -> Result<Vec<Change>, EngineError> {
        let scan = match (is_reverse, waits) {
            (false, true) => View::scan,
            (true, true) => View::scan_reverse,
            (false, false) => View::try_scan,
            (true, false) => View::try_scan_reverse,
        };
        let (mut page, mut bytes) = (Vec::new(), 0);
        for change in changes_in(&*self.view, &self.extent, range, scan).take(count) {
            let (key, value) = change?;
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            page.push((key, value));
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }

    /// See [`Spill::changes`].
    pub fn changes(
        &self,
        range: (&[u8], &[u8]),
        is_reverse: bool,
    ) -> impl Iterator<Item = Result<Change, EngineError>> + use<'_> {
        let scan = if is_reverse {
            View::scan_reverse
        } else {
            View::scan
        };
        changes_in(&*self.view, &self.extent, range, scan)
    }

    /// Whether any key of `[start, end)` may have a change.
    pub(super) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        self.extent.overlaps(start, end)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.extent.bytes
    }

    pub(super) fn value_bytes_max(&self) -> usize {
        self.extent.value_bytes_max
    }
}

fn changes_in<'v, V: View + ?Sized>(
    view: &'v V,
    extent: &Extent,
    (start, end): (&[u8], &[u8]),
    scan: for<'a> fn(&'a V, &[u8], &[u8]) -> Pairs<'a>,
) -> impl Iterator<Item = Result<Change, EngineError>> + use<'v, V> {
    let pairs = (extent.overlaps(start, end)).then(|| scan(view, start.max(FIRST_KEY), end));
    (pairs.into_iter().flatten()).map(|pair| pair.map(|(key, value)| (key, unescaped(value))))
}

fn escaped(value: Option<Bytes>) -> Bytes {
    match value {
        None => Bytes::from_static(&[ESCAPE]),
        Some(value) if value.first() == Some(&ESCAPE) => [&[ESCAPE], &value[..]].concat().into(),
        Some(value) => value,
    }
}

fn unescaped(value: Bytes) -> Option<Bytes> {
    match value[..] {
        [ESCAPE] => None,
        [ESCAPE, ..] => Some(value.slice(1..)),
        _ => Some(value),
    }
}

impl fmt::Debug for Spill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spill")
            .field("extent", &self.extent)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Spilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spilled")
            .field("extent", &self.extent)
            .finish_non_exhaustive()
    }
}
