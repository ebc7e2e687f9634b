//! Encodes the rows of a query's answer, as the `chunks` of a `SelectResponse`.
//!
//! A repeated field may be written one element at a time, so the answer is never needed as a whole.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use crate::codec::datum;
use crate::error::{Error, Limit};
use crate::value::Value;

/// The protobuf field number of `SelectResponse::chunks`, and also of `Chunk::rows_data`.
const FIELD: u32 = 3;
/// A chunk ends with the row that gives it this size. It depends on the rows alone, not on how the pairs were read.
const CHUNK_BYTES: usize = 16 << 10;

pub(super) struct Chunks {
    /// The positions of the columns that the answer has.
    positions: Vec<u32>,
    /// The rows of the unfinished chunk.
    rows: Vec<u8>,
}

impl Chunks {
    pub(super) fn new(positions: Vec<u32>, columns: usize) -> Result<Self, Error> {
        Limit::Columns.check(positions.len())?;
        if positions.iter().any(|&position| position as usize >= columns) {
            return Err(Error::request(
                "an output offset names a column that the last executor lacks",
            ));
        }
        Ok(Self {
            positions,
            rows: Vec::new(),
        })
    }

    pub(super) fn push(&mut self, row: &[Value<'_>], answer: &mut Vec<u8>) -> Result<(), Error> {
        let start = self.rows.len();
        for &position in &self.positions {
            datum::encode(&row[position as usize], &mut self.rows);
            Limit::RowBytes.check(self.rows.len() - start)?;
        }
        if self.rows.len() >= CHUNK_BYTES {
            self.flush(answer);
        }
        Ok(())
    }

    pub(super) fn flush(&mut self, answer: &mut Vec<u8>) {
        if self.rows.is_empty() {
            return;
        }
        let rows_bytes = self.rows.len();
        let chunk_bytes = key_len(FIELD) + encoded_len_varint(rows_bytes as u64) + rows_bytes;
        for length in [chunk_bytes, rows_bytes] {
            encode_key(FIELD, WireType::LengthDelimited, answer);
            encode_varint(length as u64, answer);
        }
        answer.append(&mut self.rows);
        // The buffer is not accounted for, so it must not keep the size of one long row.
        self.rows.shrink_to(2 * CHUNK_BYTES);
    }
}
