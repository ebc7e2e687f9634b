//! The header of a scalable Bloom filter: the sizes and counts of its *layers*, the plain filters of which it consists. It
//! has the encoding of the first chunk of BF.SCANDUMP.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::error::Failure;

/// The limit on all layers together. COPY, import and export hold a filter in memory.
pub(crate) const BYTES_MAX: u64 = 512 << 20;
/// About as often as an error rate can be halved.
pub(crate) const LAYERS_MAX: usize = 1000;
/// What the smallest positive error rate needs.
const HASHES_MAX: u32 = 1075;
/// The size of the chunks that are made here. They are aligned within their layers, and those without a set bit are
/// left out. So equal filters have equal chunks, on which the digests of backups rely.
pub(crate) const CHUNK_BYTES: u64 = 16 << 10;

/// RedisBloom's flags.
const EXACT_SIZE: u32 = 1;
const HASHES_64_BITS: u32 = 4;
const NON_SCALING: u32 = 8;

/// Rounded to 15 digits, as in RedisBloom. It checks a loaded filter's number of hashes against its own result.
#[allow(clippy::approx_constant, reason = "more digits would give other sizes")]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

/// A part of a filter, as BF.SCANDUMP returns it and BF.LOADCHUNK takes it: a cursor and bytes. The cursor of the header
/// is [`Header::CURSOR`]. That of bits is greater by the offset of their end, counted through all layers.
pub type Chunk = (u64, Bytes);

/// What a new filter is asked to be.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) error_rate: f64,
    pub(crate) capacity: u64,
    /// How many times larger each layer is than the one before. 0 also means that the filter does not scale.
    pub(crate) expansion: u32,
    pub(crate) scales: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            error_rate: 0.01,
            capacity: 100,
            expansion: 2,
            scales: true,
        }
    }
}

/// All of a Bloom filter but its bits.
#[derive(Clone, PartialEq, Debug)]
pub struct Header {
    pub(crate) flags: u32,
    pub(crate) expansion: u32,
    /// At least one.
    pub(crate) layers: Vec<Layer>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Layer {
    /// A multiple of 64.
    pub(crate) bits: u64,
    pub(crate) items: u64,
    pub(crate) error_rate: f64,
    pub(crate) bits_per_item: f64,
    pub(crate) hashes: u32,
    pub(crate) capacity: u64,
    /// The logarithm of `bits` if an old RedisBloom has rounded them to a power of two; otherwise 0.
    pub(crate) bits_log: u8,
}

impl Layer {
    pub(crate) fn bytes(&self) -> u64 {
        self.bits / 8
    }

    fn is_valid(&self) -> bool {
        (1..=8 * BYTES_MAX).contains(&self.bits)
            && self.bits.is_multiple_of(64)
            && (self.bits_log == 0 || 1u64.checked_shl(self.bits_log.into()) == Some(self.bits))
            && (1..=HASHES_MAX).contains(&self.hashes)
            && (1..1 << 48).contains(&self.capacity)
            && self.items <= self.capacity
            && self.error_rate > 0.0
            && self.error_rate < 1.0
            && self.bits_per_item.is_finite()
    }
}

impl Header {
    /// The cursor of the chunk that holds a header.
    pub const CURSOR: u64 = 1;

    pub(crate) fn new(settings: Settings) -> Result<Self, Failure> {
        let scales = settings.scales && settings.expansion > 0;
        let mut header = Self {
            flags: EXACT_SIZE | HASHES_64_BITS | if scales { 0 } else { NON_SCALING },
            expansion: settings.expansion,
            layers: Vec::new(),
        };
        header.add_layer(
            settings.capacity,
            settings.error_rate / if scales { 2.0 } else { 1.0 },
        )?;
        Ok(header)
    }

    /// Adds a layer if the last one is full.
    pub(super) fn make_room(&mut self) -> Result<(), Failure> {
        match self.layers[self.layers.len() - 1] {
            last if last.items < last.capacity => Ok(()),
            _ if !self.scales() => Err(Failure::new("ERR non scaling filter is full")),
            last => self.add_layer(
                last.capacity.saturating_mul(self.expansion.into()),
                last.error_rate / 2.0,
            ),
        }
    }

    fn add_layer(&mut self, capacity: u64, error_rate: f64) -> Result<(), Failure> {
        if self.layers.len() == LAYERS_MAX || error_rate == 0.0 {
            return Err(Failure::new(
                "ERR the filter cannot grow: its error rate was halved too often",
            ));
        }
        // The standard library's logarithm may differ between machines.
        let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
        let words = ((capacity as f64 * bits_per_item) as u64).max(1).div_ceil(64);
        if self.bytes() + 8 * words > BYTES_MAX {
            return Err(Failure::new(
                "ERR the filter would be larger than 512 MiB; lower its capacity or raise its error rate",
            ));
        }
        let hashes = (LN_2 * bits_per_item).ceil() as u32;
        self.layers.push(Layer {
            bits: 64 * words,
            items: 0,
            error_rate,
            bits_per_item,
            hashes,
            capacity,
            bits_log: 0,
        });
        Ok(())
    }

    pub(crate) fn scales(&self) -> bool {
        self.flags & NON_SCALING == 0
    }

    /// The size of the bits of all layers.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.layers.iter().map(Layer::bytes).sum()
    }

    /// The number of items that were added.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.layers.iter().map(|layer| layer.items).sum()
    }

    /// The number of items that fit before the filter grows.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.layers.iter().map(|layer| layer.capacity).sum()
    }

    /// Whether additions could have made this filter of an earlier one, whose bits then mean the same in both.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        let mut pairs = self.layers.iter().zip(&earlier.layers);
        (self.flags, self.expansion) == (earlier.flags, earlier.expansion)
            && self.layers.len() >= earlier.layers.len()
            && pairs.all(|(now, then)| {
                now.items >= then.items
                    && Layer {
                        items: then.items,
                        ..*now
                    } == *then
            })
    }

    /// How many items the last layer has gained since an earlier header. `None` if anything else has changed.
    #[must_use]
    pub fn additions_since(&self, earlier: &Self) -> Option<u64> {
        let ((now, others), (then, earlier_others)) =
            (self.layers.split_last()?, earlier.layers.split_last()?);
        (self.continues(earlier) && others == earlier_others).then(|| now.items - then.items)
    }

    /// Each layer with the offset of its first byte.
    pub(crate) fn placed(&self) -> impl Iterator<Item = (u64, &Layer)> {
        self.layers.iter().scan(0, |next, layer| {
            *next += layer.bytes();
            Some((*next - layer.bytes(), layer))
        })
    }

    /// Filters of RedisBloom 1 with 32-bit hashes are not valid.
    pub(crate) fn is_valid(&self) -> bool {
        self.flags & !(EXACT_SIZE | NON_SCALING) == HASHES_64_BITS
            && (self.expansion > 0 || !self.scales())
            && (1..=LAYERS_MAX).contains(&self.layers.len())
            && self.layers.iter().all(Layer::is_valid)
            && self.bytes() <= BYTES_MAX
    }

    /// The chunk that holds this header.
    #[must_use]
    pub fn chunk(&self) -> Chunk {
        let mut out = Vec::new();
        self.encode(&mut out);
        (Self::CURSOR, out.into())
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.items());
        out.put_u32_le(self.layers.len() as u32);
        out.put_u32_le(self.flags);
        out.put_u32_le(self.expansion);
        for layer in &self.layers {
            out.put_u64_le(layer.bytes());
            out.put_u64_le(layer.bits);
            out.put_u64_le(layer.items);
            out.put_f64_le(layer.error_rate);
            out.put_f64_le(layer.bits_per_item);
            out.put_u32_le(layer.hashes);
            out.put_u64_le(layer.capacity);
            out.put_u8(layer.bits_log);
        }
    }

    /// Reads the bytes of a header's chunk. `None` unless they describe a filter that can be stored.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut head, rest) = bytes.split_at_checked(20)?;
        let (items, count) = (head.get_u64_le(), head.get_u32_le() as usize);
        let (layers, []) = rest.as_chunks::<53>() else {
            return None;
        };
        let decode_layer = |mut from: &[u8]| {
            let bytes = from.get_u64_le();
            let layer = Layer {
                bits: from.get_u64_le(),
                items: from.get_u64_le(),
                error_rate: from.get_f64_le(),
                bits_per_item: from.get_f64_le(),
                hashes: from.get_u32_le(),
                capacity: from.get_u64_le(),
                bits_log: from.get_u8(),
            };
            (layer.bytes() == bytes).then_some(layer)
        };
        let header = Self {
            flags: head.get_u32_le(),
            expansion: head.get_u32_le(),
            layers: layers
                .iter()
                .map(|layer| decode_layer(layer))
                .collect::<Option<_>>()?,
        };
        (layers.len() == count && header.is_valid() && header.items() == items).then_some(header)
    }
}
