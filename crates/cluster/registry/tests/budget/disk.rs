//! An engine that looks like a disk to the allocator's counter: what it stores takes no memory, and each read allocates a copy.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use allocation_counter::opt_out;
use bytes::Bytes;
use quorate_storage::engine::{
    BatchSeq, Durability, Engine, EngineError, Pair, Pairs, Snapshot, Temporaries, View, WriteBatch,
};

type Rows = BTreeMap<Arc<[u8]>, Arc<[u8]>>;

/// A clone is a snapshot.
#[derive(Clone, Default)]
pub(crate) struct Disk(Option<Arc<Rows>>);

impl Disk {
    pub(crate) fn temporaries() -> Temporaries {
        Arc::new(|| Ok(Box::new(Self::default())))
    }

    pub(crate) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        opt_out(|| {
            let rows = Arc::make_mut(self.0.get_or_insert_default());
            match value {
                Some(value) => rows.insert(key.into(), value.into()),
                None => rows.remove(key),
            };
        });
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Pair, EngineError>> + use<'_> {
        let end = match end {
            [] => Bound::Unbounded,
            end => Bound::Excluded(end.max(start)),
        };
        let rows = self
            .0
            .as_ref()
            .map(|rows| rows.range::<[u8], _>((Bound::Included(start), end)));
        (rows.into_iter().flatten())
            .map(|(key, value)| Ok((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        opt_out(|| self.0 = None);
    }
}

impl View for Disk {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.0.as_ref().and_then(|rows| rows.get(key));
        Ok(value.map(|value| Bytes::copy_from_slice(value)))
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.range(start, end))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.range(start, end).rev())
    }
}

impl Engine for Disk {
    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError> {
        for (key, value) in &batch.changes {
            self.change(key, value.as_deref());
        }
        Ok(self.last_batch())
    }

    fn snapshot(&self) -> Snapshot {
        Arc::new(self.clone())
    }

    fn last_batch(&self) -> BatchSeq {
        BatchSeq(0)
    }

    fn drop_range(&mut self, _: &[u8], _: &[u8], _: usize) -> Result<bool, EngineError> {
        unreachable!("a spill is only written and read")
    }

    fn bulk_load(&mut self, _: Vec<Pair>) -> Result<(), EngineError> {
        unreachable!("a spill is only written and read")
    }

    fn durability(&self) -> Box<dyn Durability> {
        unreachable!("a spill is only written and read")
    }

    fn size_bytes(&self) -> u64 {
        unreachable!("a spill is only written and read")
    }
}
