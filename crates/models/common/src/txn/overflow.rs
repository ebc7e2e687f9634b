//! Moves the rows of a large transaction to disk, so that a command can change any number of them in bounded memory.
//!
//! Only rows that nobody looks for among the changes are spilled, such as the elements of collections. Those that watches,
//! expiry and statistics must see stay in memory. The changes that were made before the threshold stay there too, so a key is
//! never in both places. Where that threshold lies changes no result, and may differ between replicas.

use std::cmp::Ordering;
use std::fmt;
use std::iter::Peekable;

use bytes::Bytes;
use quorate_storage::engine::{
    Change, EngineError, Pair, Pairs, ScanHint, Spill, Spilled, Temporaries, View, Visitor, visit_pairs,
};

use super::Txn;

/// [`Txn::for_spilled_keys`] holds so many keys at a time.
const KEYS_PER_PAGE: usize = 1024;

/// When and where a transaction spills.
#[derive(Clone)]
pub struct Spilling {
    /// The source of the temporary engine.
    pub temporaries: Temporaries,
    /// The memory that the changes may take before further ones are spilled.
    pub from_bytes: usize,
}

/// The underlying view, with the spilled changes on top.
pub(super) struct Overflow<'a> {
    view: &'a dyn View,
    spilling: Spilling,
    is_spillable: fn(&[u8]) -> bool,
    spill: Option<Spill>,
    /// In a [frozen](Txn::frozen) transaction, this takes the place of `spill`.
    frozen: Option<Spilled>,
    /// Writes cannot fail, so their error is kept for the reads that follow, and for the end.
    failure: Option<EngineError>,
}

#[allow(clippy::missing_errors_doc, reason = "all are the temporary engine's")]
impl Txn<'_> {
    /// Lets the transaction write the rows for which `is_spillable` holds to disk, once it is large.
    pub fn spill_to(&mut self, spilling: Spilling, is_spillable: fn(&[u8]) -> bool) {
        self.overflow = Some(Box::new(Overflow {
            view: self.view,
            spilling,
            is_spillable,
            spill: None,
            frozen: None,
            failure: None,
        }));
    }

    /// Takes out the spilled changes, if there are any. They belong to the [batch](Self::into_batch).
    #[inline]
    pub fn take_spill(&mut self) -> Result<Option<Spill>, EngineError> {
        match self.overflow.take() {
            None => Ok(None),
            Some(overflow) => overflow.failure.map_or(Ok(overflow.spill), Err),
        }
    }

    /// Whether some changes are on disk.
    #[must_use]
    #[inline]
    pub fn has_spilled(&self) -> bool {
        (self.overflow.as_ref()).is_some_and(|overflow| overflow.has_changes())
    }

    /// A number that grows with each change that is spilled.
    #[must_use]
    #[inline]
    pub fn spilled_bytes(&self) -> u64 {
        let spill = self
            .overflow
            .as_ref()
            .and_then(|overflow| overflow.spill.as_ref());
        spill.map_or(0, Spill::bytes)
    }

    /// Calls `visit` with the spilled keys of `[start, end)`, some at a time and in ascending order. It may write other keys.
    pub fn for_spilled_keys(
        &mut self,
        (mut start, end): (Vec<u8>, &[u8]),
        mut visit: impl FnMut(&mut Self, Vec<Bytes>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        while let Some(spill) = self
            .overflow
            .as_ref()
            .and_then(|overflow| overflow.spill.as_ref())
        {
            let changes = spill.changes((&start, end), false).take(KEYS_PER_PAGE);
            let keys: Vec<Bytes> = changes.map(|change| Ok(change?.0)).collect::<Result<_, _>>()?;
            let Some(last) = keys.last() else { break };
            start = [last, &[0][..]].concat();
            visit(self, keys)?;
        }
        Ok(())
    }

    /// Whether the transaction has given this key a value. If the spill cannot be read, the transaction fails later.
    pub fn has_put(&mut self, key: &[u8]) -> bool {
        if let Some(change) = self.change_of(key) {
            return change.is_some();
        }
        match (self.spilled_value(key), &mut self.overflow) {
            (Err(error), Some(overflow)) => {
                overflow.failure = Some(error);
                false
            }
            (found, _) => matches!(found, Ok(Some(_))),
        }
    }

    pub(super) fn spilled_value(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match &self.overflow {
            None => Ok(None),
            Some(overflow) => overflow.change_of(key).map(Option::flatten),
        }
    }

    /// Whether the next change of this key goes to disk.
    pub(super) fn spills(&self, key: &[u8]) -> bool {
        self.overflow.as_ref().is_some_and(|overflow| {
            let is_large = self.memory_bytes() >= overflow.spilling.from_bytes;
            (is_large || overflow.spill.is_some())
                && (overflow.is_spillable)(key)
                && self.change_of(key).is_none()
        })
    }

    pub(super) fn spill(&mut self, key: Bytes, value: Option<Bytes>) {
        // Both describe the rows beneath the changes, which the spill is about to alter.
        self.preloaded = None;
        if value.is_some() {
            self.ordered.get_mut().note_put(&key);
        }
        if let Some(overflow) = self
            .overflow
            .as_mut()
            .filter(|overflow| overflow.failure.is_none())
        {
            overflow.failure = overflow.change(key, value).err();
        }
    }
}

impl Overflow<'_> {
    pub(super) fn frozen(&self) -> Self {
        Self {
            spilling: self.spilling.clone(),
            spill: None,
            frozen: self.spill.as_ref().map(Spill::frozen),
            failure: self.failure.clone(),
            ..*self
        }
    }

    #[inline]
    fn has_changes(&self) -> bool {
        self.spill.is_some() || self.frozen.is_some() || self.failure.is_some()
    }

    fn change(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), EngineError> {
        let spill = match &mut self.spill {
            Some(spill) => spill,
            none => none.insert(Spill::new(&self.spilling.temporaries)?),
        };
        spill.change(key, value)
    }

    fn change_of(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, EngineError> {
        match (&self.failure, &self.spill, &self.frozen) {
            (Some(error), ..) => Err(error.clone()),
            (None, Some(spill), _) => spill.get(key),
            (None, None, Some(frozen)) => frozen.get(key, true),
            (None, None, None) => Ok(None),
        }
    }

    pub(super) fn savepoint(&mut self) -> Option<u64> {
        self.spill.as_mut().map(Spill::savepoint)
    }

    pub(super) fn roll_back(&mut self, to: Option<u64>) {
        match (&mut self.spill, to) {
            (Some(spill), Some(to)) => self.failure = self.failure.take().or(spill.roll_back(to).err()),
            _ => self.spill = None,
        }
    }

    fn merged<'s>(&'s self, stored: Pairs<'s>, range: (&[u8], &[u8]), is_reverse: bool) -> Pairs<'s> {
        let changes: Box<dyn Iterator<Item = _>> = match (&self.failure, &self.spill, &self.frozen) {
            (Some(error), ..) => return Box::new(std::iter::once(Err(error.clone()))),
            (None, Some(spill), _) => Box::new(spill.changes(range, is_reverse)),
            (None, None, Some(frozen)) => Box::new(frozen.changes(range, is_reverse)),
            (None, None, None) => return stored,
        };
        let mut both = Some((changes.peekable(), stored.peekable()));
        Box::new(std::iter::from_fn(move || {
            let (changes, stored) = both.as_mut()?;
            let pair = next_pair(changes, stored, is_reverse)?;
            both.take_if(|_| pair.is_err());
            Some(pair)
        }))
    }
}

fn next_pair(
    changes: &mut Peekable<impl Iterator<Item = Result<Change, EngineError>>>,
    stored: &mut Peekable<Pairs<'_>>,
    is_reverse: bool,
) -> Option<Result<Pair, EngineError>> {
    loop {
        match (changes.peek(), stored.peek()) {
            (None, _) | (_, Some(Err(_))) => return stored.next(),
            (Some(Ok((changed, _))), Some(Ok((key, _)))) => match changed.cmp(key) {
                Ordering::Equal => drop(stored.next()),
                order if order.is_gt() != is_reverse => return stored.next(),
                _ => {}
            },
            (Some(_), _) => {}
        }
        match changes.next()? {
            Ok((_, None)) => {}
            Ok((key, Some(value))) => return Some(Ok((key, value))),
            Err(error) => return Some(Err(error)),
        }
    }
}

impl View for Overflow<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.change_of(key)?.map_or_else(|| self.view.get(key), Ok)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.merged(self.view.scan(start, end), (start, end), false)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.merged(self.view.scan_reverse(start, end), (start, end), true)
    }

    fn scan_hinted(&self, start: &[u8], end: &[u8], hint: ScanHint<'_>) -> Pairs<'_> {
        self.merged(self.view.scan_hinted(start, end, hint), (start, end), false)
    }

    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        match self.has_changes() {
            false => self.view.visit(start, end, visitor),
            true => visit_pairs(self.scan(start, end), visitor),
        }
    }
}

impl fmt::Debug for Spilling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Spilling(from {} bytes)", self.from_bytes)
    }
}
