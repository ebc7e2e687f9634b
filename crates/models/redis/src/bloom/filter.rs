//! Stores a scalable Bloom filter, which is a chain of plain ones (*layers*): its header in the key's value, and its bits in
//! small pages. An item's bits are scattered over its layer, so an addition writes up to one page for each hash. A page
//! without a set bit has no row, so an empty filter of any capacity costs nothing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::header::{CHUNK_BYTES, Chunk, Header, Layer};
use super::page;
use crate::collections::{Rows, split_encoding};
use crate::error::{Done, Failure, Stop};
use crate::keys::Keys;
use crate::layout::{Kind, Stored, malformed, slot_of};
use crate::text::murmur::{MULTIPLIER, murmur_64a};
use crate::txn::Order;

/// Pages are aligned within their layer, and named by their offset in the filter. Part of the format.
const PAGE_BYTES: u64 = 256;
/// Limits on one command: the pages that it holds in memory, and the bits that it tests.
const PAGES_MAX: usize = 1 << 19;
const PROBES_MAX: usize = 1 << 25;
/// How many tests of bits cost as much as reading a row.
const PROBES_PER_ROW: usize = 32;
const BAD_CHUNK: Failure = Failure::new("ERR received bad data");

/// A filter that a command has opened. Nothing is written before [`Filter::save`].
pub(crate) struct Filter {
    pub(crate) header: Header,
    stored: Option<Stored>,
    rows: Rows,
    stored_pages: u64,
    /// The pages that the command has read, by offset.
    pages: BTreeMap<u64, Page>,
    probes: usize,
}

struct Page {
    /// Empty if it has no row.
    old: Bytes,
    new: Option<Vec<u8>>,
}

/// A byte of a layer.
#[derive(Clone, Copy)]
struct LayerByte {
    page: u64,
    page_bytes: usize,
    within: usize,
}

impl LayerByte {
    fn new(layer_start: u64, layer: &Layer, byte: u64) -> Self {
        let first = byte - byte % PAGE_BYTES;
        Self {
            page: layer_start + first,
            page_bytes: PAGE_BYTES.min(layer.bytes() - first) as usize,
            within: (byte - first) as usize,
        }
    }
}

impl Page {
    fn byte(&self, place: LayerByte) -> u8 {
        self.new
            .as_deref()
            .unwrap_or(&self.old)
            .get(place.within)
            .copied()
            .unwrap_or(0)
    }

    /// The bytes from a place to the end of the page.
    fn rest_mut(&mut self, place: LayerByte) -> &mut [u8] {
        let bytes = self.new.get_or_insert_with(|| self.old.to_vec());
        bytes.resize(place.page_bytes, 0);
        &mut bytes[place.within..]
    }
}

/// The two hashes of an item, from which all its bits follow by double hashing.
#[derive(Clone, Copy)]
struct Hashes(u64, u64);

impl Hashes {
    fn of(item: &[u8]) -> Self {
        let first = murmur_64a(item, MULTIPLIER);
        Self(first, murmur_64a(item, first))
    }

    /// The item's bits in a layer, each as a byte and a mask.
    fn bits(self, layer_start: u64, layer: Layer) -> impl Iterator<Item = (LayerByte, u8)> {
        (0..u64::from(layer.hashes)).map(move |nth| {
            let bit = self.0.wrapping_add(nth.wrapping_mul(self.1)) % layer.bits;
            (LayerByte::new(layer_start, &layer, bit / 8), 1 << (bit % 8))
        })
    }
}

impl Header {
    /// For each layer, the bytes that hold an item's bits: each as the offset of its page, and its index there.
    #[must_use]
    pub fn places_of(&self, item: &[u8]) -> Vec<Vec<(u64, usize)>> {
        let layers = self
            .placed()
            .map(|(start, layer)| Hashes::of(item).bits(start, *layer));
        layers
            .map(|bits| bits.map(|(place, _)| (place.page, place.within)).collect())
            .collect()
    }

    /// The bytes of the page at an offset, from its row. They are zeros if it has none.
    ///
    /// # Errors
    ///
    /// Fails if the row does not fit into the filter.
    pub fn page(&self, offset: u64, row: Option<Bytes>) -> Result<Bytes, EngineError> {
        let (start, layer) = self.layer_at(offset).ok_or_else(misplaced)?;
        page::bytes_of(
            row.unwrap_or_default(),
            LayerByte::new(start, &layer, offset - start).page_bytes,
        )
    }

    /// The layer that has the byte at an offset, and the layer's own offset.
    fn layer_at(&self, offset: u64) -> Option<(u64, Layer)> {
        let mut layers = self.placed().map(|(start, layer)| (start, *layer));
        layers.find(|(start, layer)| offset < start + layer.bytes())
    }
}

fn misplaced() -> EngineError {
    malformed("page outside its Bloom filter")
}

fn name(page: u64) -> [u8; 4] {
    (page as u32).to_be_bytes()
}

impl Filter {
    /// An empty filter for a key that does not exist.
    pub(crate) fn create(keys: &mut Keys<'_, '_>, key: &[u8], header: Header) -> Result<Self, EngineError> {
        Ok(Self::new(header, Rows::new(keys, slot_of(key))?))
    }

    fn new(header: Header, rows: Rows) -> Self {
        Self {
            header,
            stored: None,
            rows,
            stored_pages: 0,
            pages: BTreeMap::new(),
            probes: 0,
        }
    }

    pub(crate) fn open(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Option<Self>, Stop> {
        let found = keys.find_of_kind(key, Kind::Bloom)?;
        Ok(found.map(|stored| Self::decode(key, &stored)).transpose()?)
    }

    pub(crate) fn decode(key: &[u8], stored: &Stored) -> Result<Self, EngineError> {
        let (rows, rest) = Rows::decode(&split_encoding(&stored.payload)?.1, slot_of(key))?;
        let decoded = rest
            .split_first_chunk()
            .and_then(|(pages, header)| Some((*pages, Header::decode(header)?)));
        let (pages, header) = decoded.ok_or_else(|| malformed("Bloom filter without a valid header"))?;
        Ok(Self {
            stored: Some(stored.clone()),
            stored_pages: u64::from_le_bytes(pages),
            ..Self::new(header, rows)
        })
    }

    /// Writes the header and the changed pages, and keeps the key's deadline.
    pub(crate) fn save(mut self, keys: &mut Keys<'_, '_>, key: &[u8]) {
        // This says that pages may be lists, which only releases with cluster version 19 can read.
        self.rows.is_extended |= keys.follows_redis_8_8();
        for (offset, Page { old, new }) in self.pages {
            let Some(new) = new.filter(|new| *new != old) else {
                continue;
            };
            if new.iter().any(|byte| *byte != 0) {
                self.stored_pages += u64::from(old.is_empty());
                let row = if self.rows.is_extended {
                    page::shortest_row(new)
                } else {
                    new.into()
                };
                self.rows.put(keys, &name(offset), row);
            } else if !old.is_empty() {
                self.stored_pages -= 1;
                self.rows.delete(keys, &name(offset));
            }
        }
        let mut payload = Vec::with_capacity(128);
        self.rows.encode(&mut payload);
        payload.extend(self.stored_pages.to_le_bytes());
        self.header.encode(&mut payload);
        keys.write_payload(key, Kind::Bloom, payload, self.stored.as_ref());
    }

    /// About the size of the pages that have rows, if none were a list.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.header.bytes().min(self.stored_pages * PAGE_BYTES)
    }

    fn page(&mut self, keys: &Keys<'_, '_>, place: LayerByte) -> Result<&mut Page, Stop> {
        self.probes += 1;
        if self.probes > PROBES_MAX || self.pages.len() > PAGES_MAX {
            return Err(
                Failure::new("ERR the command touches too much of the filter; send less at a time").into(),
            );
        }
        if self.probes.is_multiple_of(PROBES_PER_ROW) {
            keys.txn.charge(1)?;
        }
        Ok(match self.pages.entry(place.page) {
            Entry::Occupied(page) => page.into_mut(),
            Entry::Vacant(unread) => {
                let row = self.rows.get(keys, &name(place.page))?;
                let old = row.map_or(Ok(Bytes::new()), |row| page::bytes_of(row, place.page_bytes))?;
                unread.insert(Page { old, new: None })
            }
        })
    }

    /// Lets the cross-shard coordinator fetch the pages of these items in one round trip.
    pub(crate) fn look_ahead(&self, keys: &Keys<'_, '_>, items: &[Bytes]) -> Result<(), EngineError> {
        let bits = items.iter().map(|item| Hashes::of(item)).flat_map(|hashes| {
            self.header
                .placed()
                .flat_map(move |(start, layer)| hashes.bits(start, *layer))
        });
        keys.look_ahead(bits.take(PAGES_MAX), |(place, _)| {
            self.rows.get(keys, &name(place.page))
        })
    }

    pub(crate) fn contains(&mut self, keys: &Keys<'_, '_>, item: &[u8]) -> Result<bool, Stop> {
        self.has_bits(keys, Hashes::of(item))
    }

    fn has_bits(&mut self, keys: &Keys<'_, '_>, hashes: Hashes) -> Result<bool, Stop> {
        let mut start = self.header.bytes();
        // The last layers have most of the items.
        'layers: for nth in (0..self.header.layers.len()).rev() {
            let layer = self.header.layers[nth];
            start -= layer.bytes();
            for (place, mask) in hashes.bits(start, layer) {
                if self.page(keys, place)?.byte(place) & mask == 0 {
                    continue 'layers;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns whether the item is new, or why the filter has no room for it.
    pub(crate) fn add(&mut self, keys: &Keys<'_, '_>, item: &[u8]) -> Result<Result<bool, Failure>, Stop> {
        let hashes = Hashes::of(item);
        if self.has_bits(keys, hashes)? {
            return Ok(Ok(false));
        }
        if let Err(full) = self.header.make_room() {
            return Ok(Err(full));
        }
        let last = self.header.layers.len() - 1;
        self.header.layers[last].items += 1;
        let layer = self.header.layers[last];
        for (place, mask) in hashes.bits(self.header.bytes() - layer.bytes(), layer) {
            let page = self.page(keys, place)?;
            if page.byte(place) & mask == 0 {
                page.rest_mut(place)[0] |= mask;
            }
        }
        Ok(Ok(true))
    }

    /// The stored chunks after the one with this cursor. After 0 comes the header.
    pub(crate) fn chunks(
        &self,
        keys: &Keys<'_, '_>,
        cursor: u64,
    ) -> impl Iterator<Item = Result<Chunk, EngineError>> {
        let mut cursor = Some(cursor);
        std::iter::from_fn(move || {
            let chunk = match cursor.take()?.checked_sub(Header::CURSOR) {
                None => Ok(self.header.chunk()),
                Some(offset) => self.bits_from(keys, offset).transpose()?,
            };
            Some(chunk.inspect(|(next, _)| cursor = Some(*next)))
        })
    }

    fn bits_from(&self, keys: &Keys<'_, '_>, offset: u64) -> Result<Option<Chunk>, EngineError> {
        let (mut start, mut bytes) = (0, Vec::new());
        for row in self.rows.range(
            keys,
            &name(offset.min(self.header.bytes())),
            &[],
            Order::Ascending,
        ) {
            let (name, row) = row?;
            let offset = u64::from(u32::from_be_bytes(*name.first_chunk().ok_or_else(misplaced)?));
            if bytes.is_empty() {
                let (layer_start, layer) = self.header.layer_at(offset).ok_or_else(misplaced)?;
                start = offset - (offset - layer_start) % CHUNK_BYTES;
                bytes = vec![0; CHUNK_BYTES.min(layer_start + layer.bytes() - start) as usize];
            }
            let at = (offset - start) as usize;
            if at >= bytes.len() {
                break;
            }
            let page = page::bytes_of(row, (bytes.len() - at).min(PAGE_BYTES as usize))?;
            bytes
                .get_mut(at..at + page.len())
                .ok_or_else(misplaced)?
                .copy_from_slice(&page);
        }
        Ok((!bytes.is_empty()).then(|| (Header::CURSOR + start + bytes.len() as u64, bytes.into())))
    }

    /// Writes chunks into a key. A header creates the filter, or updates the counts of one that it continues.
    pub(crate) fn load(keys: &mut Keys<'_, '_>, key: &[u8], chunks: &[Chunk]) -> Done {
        let mut opened = Self::open(keys, key)?;
        for (cursor, bytes) in chunks {
            let header = || Header::decode(bytes).ok_or(BAD_CHUNK);
            match (&mut opened, *cursor) {
                (None, Header::CURSOR) => opened = Some(Self::create(keys, key, header()?)?),
                (None, _) => return Err(Failure::new("ERR not found").into()),
                (Some(filter), Header::CURSOR) => {
                    filter.header = Some(header()?)
                        .filter(|new| new.continues(&filter.header))
                        .ok_or(BAD_CHUNK)?;
                }
                (Some(filter), _) => {
                    filter.overwrite(
                        keys,
                        cursor
                            .checked_sub(Header::CURSOR + bytes.len() as u64)
                            .ok_or(BAD_CHUNK)?,
                        bytes,
                    )?;
                }
            }
        }
        opened.ok_or(BAD_CHUNK)?.save(keys, key);
        Ok(())
    }

    fn overwrite(&mut self, keys: &Keys<'_, '_>, offset: u64, mut bytes: &[u8]) -> Done {
        let end = offset + bytes.len() as u64;
        let found = self
            .header
            .layer_at(offset)
            .filter(|(start, layer)| end <= start + layer.bytes());
        let (start, layer) = found.ok_or(Failure::new("ERR the chunk does not fit into the filter"))?;
        let pages = (LayerByte::new(start, &layer, offset - start).page..end).step_by(PAGE_BYTES as usize);
        keys.look_ahead(pages, |page| self.rows.get(keys, &name(page)))?;
        while !bytes.is_empty() {
            let place = LayerByte::new(start, &layer, end - bytes.len() as u64 - start);
            let rest = self.page(keys, place)?.rest_mut(place);
            let (part, later) = bytes.split_at(rest.len().min(bytes.len()));
            rest[..part.len()].copy_from_slice(part);
            bytes = later;
        }
        Ok(())
    }
}
