//! The protocol buffers in a request's and a response's `data`, with the fields that TinySQL uses. Upstream calls them tipb.
//!
//! In requests, a nested message is declared as bytes and decoded in a step of its own. That lets the decoder count fields
//! before it allocates for them, and leaves the limit on nesting to the expressions.

#![allow(missing_docs, reason = "fields whose name says what they hold")]

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::error::{Error, Limit};

/// The bit of a column's or an expression's flags that marks an unsigned integer.
pub const UNSIGNED_FLAG: u32 = 32;

/// Decodes the messages of one request, within [`Limit::PlanFields`].
#[derive(Default)]
pub(crate) struct Decoder {
    fields: usize,
}

impl Decoder {
    /// An estimate of the memory for what is made of the messages, apart from their strings.
    pub(crate) fn decoded_bytes(&self) -> usize {
        self.fields * 32
    }

    pub(crate) fn decode<M: Message + Default>(&mut self, message: Bytes) -> Result<M, Error> {
        let mut rest = &message[..];
        while !rest.is_empty() {
            self.fields += 1;
            Limit::PlanFields.check(self.fields)?;
            let (tag, wire_type) = decode_key(&mut rest).map_err(Error::request)?;
            skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(Error::request)?;
        }
        M::decode(message).map_err(Error::request)
    }
}

/// A query plan.
#[derive(Clone, PartialEq, Message)]
pub struct DagRequest {
    /// [`Executor`]s. A scan comes first, and each feeds the next.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub executors: Vec<Bytes>,
    #[prost(uint64, tag = "4")]
    pub flags: u64,
    /// Which of the last executor's columns the answer has.
    #[prost(uint32, repeated, tag = "5")]
    pub output_offsets: Vec<u32>,
}

/// One step of a plan. `tp` says which of the other fields describes it, counting from 0.
#[derive(Clone, PartialEq, Message)]
pub struct Executor {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub table_scan: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub index_scan: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub selection: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub aggregation: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub top_n: Bytes,
    #[prost(bytes = "bytes", tag = "7")]
    pub limit: Bytes,
}

/// Reads rows. The request's key ranges say of which table.
#[derive(Clone, PartialEq, Message)]
pub struct TableScan {
    /// [`ColumnInfo`]s.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub columns: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    pub desc: bool,
}

/// Reads the entries of an index.
#[derive(Clone, PartialEq, Message)]
pub struct IndexScan {
    /// [`ColumnInfo`]s: the index's columns, and then perhaps the handle.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub columns: Vec<Bytes>,
    #[prost(bool, tag = "4")]
    pub desc: bool,
}

/// A column of a scan.
#[derive(Clone, PartialEq, Message)]
pub struct ColumnInfo {
    #[prost(int64, tag = "1")]
    pub column_id: i64,
    /// MySQL's number of the type.
    #[prost(int32, tag = "2")]
    pub tp: i32,
    #[prost(int32, tag = "4")]
    pub length: i32,
    #[prost(uint32, tag = "6")]
    pub flag: u32,
    /// A datum, or empty for NULL.
    #[prost(bytes = "bytes", tag = "8")]
    pub default_val: Bytes,
    #[prost(bool, tag = "21")]
    pub pk_handle: bool,
}

/// Keeps the rows for which all conditions are true.
#[derive(Clone, PartialEq, Message)]
pub struct Selection {
    /// [`Expr`]s.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub conditions: Vec<Bytes>,
}

/// Groups rows. Both fields hold [`Expr`]s.
#[derive(Clone, PartialEq, Message)]
pub struct Aggregation {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub group_by: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub agg_func: Vec<Bytes>,
}

/// Keeps the first rows in an order.
#[derive(Clone, PartialEq, Message)]
pub struct TopN {
    /// [`ByItem`]s.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub order_by: Vec<Bytes>,
    #[prost(uint64, tag = "2")]
    pub limit: u64,
}

/// A sort key.
#[derive(Clone, PartialEq, Message)]
pub struct ByItem {
    /// An [`Expr`].
    #[prost(bytes = "bytes", tag = "1")]
    pub expr: Bytes,
    #[prost(bool, tag = "2")]
    pub desc: bool,
}

/// Keeps the first rows.
#[derive(Clone, PartialEq, Message)]
pub struct RowLimit {
    #[prost(uint64, tag = "1")]
    pub limit: u64,
}

/// A constant, a column, a function or an aggregate.
#[derive(Clone, PartialEq, Message)]
pub struct Expr {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    /// A constant, or a column's position, without a datum's first byte.
    #[prost(bytes = "bytes", tag = "2")]
    pub val: Bytes,
    /// The arguments, which are `Expr`s.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub children: Vec<Bytes>,
    /// A function's signature: the function, and the type that it is for.
    #[prost(int32, tag = "4")]
    pub sig: i32,
    #[prost(message, tag = "5")]
    pub field_type: Option<FieldType>,
}

/// The type of an expression's result.
#[derive(Clone, PartialEq, Message)]
pub struct FieldType {
    #[prost(uint32, tag = "2")]
    pub flag: u32,
}

/// The answer to a query.
#[derive(Clone, PartialEq, Message)]
pub struct SelectResponse {
    #[prost(message, tag = "1")]
    pub error: Option<SqlError>,
    #[prost(message, repeated, tag = "3")]
    pub chunks: Vec<Chunk>,
    #[prost(message, repeated, tag = "4")]
    pub warnings: Vec<SqlError>,
}

/// An error or a warning, with MySQL's number.
#[derive(Clone, PartialEq, Message)]
pub struct SqlError {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

/// Whole rows, each a sequence of datums.
#[derive(Clone, PartialEq, Message)]
pub struct Chunk {
    #[prost(bytes = "bytes", tag = "3")]
    pub rows_data: Bytes,
}

/// A request for statistics: of an index if `tp` is 0, and of columns if it is 1.
#[derive(Clone, PartialEq, Message)]
pub struct AnalyzeRequest {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    /// An [`AnalyzeIndex`].
    #[prost(bytes = "bytes", tag = "5")]
    pub index: Bytes,
    /// An [`AnalyzeColumns`].
    #[prost(bytes = "bytes", tag = "6")]
    pub columns: Bytes,
}

/// The sizes of the statistics of an index.
#[derive(Clone, PartialEq, Message)]
pub struct AnalyzeIndex {
    #[prost(uint64, tag = "1")]
    pub buckets: u64,
    #[prost(uint32, tag = "2")]
    pub columns: u32,
    #[prost(uint32, tag = "3")]
    pub count_min_depth: u32,
    #[prost(uint32, tag = "4")]
    pub count_min_width: u32,
}

/// The columns to analyze, and the sizes of their statistics.
#[derive(Clone, PartialEq, Message)]
pub struct AnalyzeColumns {
    #[prost(uint64, tag = "1")]
    pub buckets: u64,
    #[prost(uint64, tag = "2")]
    pub samples: u64,
    #[prost(uint64, tag = "3")]
    pub fm_hashes: u64,
    /// [`ColumnInfo`]s.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub columns: Vec<Bytes>,
    #[prost(uint32, tag = "5")]
    pub count_min_depth: u32,
    #[prost(uint32, tag = "6")]
    pub count_min_width: u32,
}

/// The answer to an [`AnalyzeIndex`].
#[derive(Clone, PartialEq, Message)]
pub struct IndexStatistics {
    #[prost(message, tag = "1")]
    pub histogram: Option<Histogram>,
    #[prost(message, tag = "2")]
    pub count_min: Option<CountMin>,
}

/// The answer to an [`AnalyzeColumns`]. A handle in the first column has a histogram instead of a collector.
#[derive(Clone, PartialEq, Message)]
pub struct ColumnStatistics {
    #[prost(message, repeated, tag = "1")]
    pub collectors: Vec<Collector>,
    #[prost(message, tag = "2")]
    pub handle_histogram: Option<Histogram>,
}

/// An equi-depth histogram.
#[derive(Clone, PartialEq, Message)]
pub struct Histogram {
    #[prost(uint64, tag = "1")]
    pub distinct: u64,
    #[prost(message, repeated, tag = "2")]
    pub buckets: Vec<Bucket>,
}

/// The values from `lower` to `upper`, both inclusive and encoded as datums.
#[derive(Clone, PartialEq, Message)]
pub struct Bucket {
    /// The values in this bucket and in all earlier ones.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub lower: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub upper: Bytes,
    /// How often `upper` occurs.
    #[prost(uint64, tag = "4")]
    pub repeats: u64,
}

/// The statistics of one column.
#[derive(Clone, PartialEq, Message)]
pub struct Collector {
    /// Datums, in the order of their rows.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub samples: Vec<Bytes>,
    #[prost(uint64, tag = "2")]
    pub nulls: u64,
    #[prost(uint64, tag = "3")]
    pub values: u64,
    #[prost(message, tag = "4")]
    pub fm_sketch: Option<FmSketch>,
    #[prost(message, tag = "5")]
    pub count_min: Option<CountMin>,
    /// The size of the values' datums, without their first bytes.
    #[prost(uint64, required, tag = "6")]
    pub total_bytes: u64,
}

/// The hashes of distinct values whose masked bits are zero.
#[derive(Clone, PartialEq, Message)]
pub struct FmSketch {
    #[prost(uint64, tag = "1")]
    pub mask: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub hashes: Vec<u64>,
}

/// A count-min sketch.
#[derive(Clone, PartialEq, Message)]
pub struct CountMin {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<CountMinRow>,
}

/// The counters of one hash function.
#[derive(Clone, PartialEq, Message)]
pub struct CountMinRow {
    #[prost(uint32, repeated, tag = "1")]
    pub counters: Vec<u32>,
}
