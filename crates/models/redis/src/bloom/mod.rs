//! Scalable Bloom filters (Almeida et al., 2007): a chain of plain filters, here called *layers*. Items go into the last
//! layer, and when that is full a larger one with half its error rate is added. So the rates add up to less than the
//! requested one (docs/adr/0060).
//!
//! A filter cannot be converted, since it does not hold its items. So the hash function, the sizes and the positions of
//! bits are those of RedisBloom, and filters move between the two unchanged.
//!
//! `header` describes a filter's layers, `filter` stores their bits, and `page` has the forms of its rows.

mod filter;
mod header;
mod page;

pub(crate) use filter::Filter;
pub(crate) use header::{BYTES_MAX, CHUNK_BYTES, LAYERS_MAX, Layer, Settings};
pub use header::{Chunk, Header};
