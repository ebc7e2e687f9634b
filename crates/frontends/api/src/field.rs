//! Rows with named fields, which each front end encodes in its own way.

use bytes::Bytes;

/// A value in a row.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the variants are named after what they hold")]
pub enum Field {
    Number(Option<u64>),
    Text(Bytes),
    Numbers(Vec<u64>),
    Texts(Vec<Bytes>),
    Row(Row),
    Rows(Vec<Row>),
}

/// Fields with their names.
pub type Row = Vec<(&'static str, Field)>;
