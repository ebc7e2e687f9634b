//! TinySQL's encodings: of single values (`datum`), of the keys of rows and indexes (`key`), and of a row's columns (`row`).

pub(crate) mod datum;
pub(crate) mod key;
pub(crate) mod row;
