//! Search indexes over hashes and JSON documents, as the `FT` commands of Redis define them.
//!
//! An index is a set of *rows* (key-value pairs of the storage engine) in the shard of its documents, written in the same
//! batch as they are. So it is as durable and as consistent as the documents, and may be larger than memory. Its rows are a
//! function of its schema and its documents alone, whatever the order of the writes was (`docs/adr/0071-search.md`).
//!
//! The crate knows neither how documents are stored, which a [`Keyspace`] tells it, nor how shards are reached. It reads no clock.
//!
//! | modules | contents |
//! | --- | --- |
//! | `error`, `args`, `number`, `text`, `geo`, `value` | basics: parsing, words and stems, distances |
//! | `schema`, `catalog`, `define` | what FT.CREATE says; a shard's list of indexes; the commands that change it |
//! | `rows`, `entry`, `totals` | how an index is stored |
//! | `keyspace`, `extract`, `indexer`, `tasks` | how it follows its documents, is filled, and is removed |
//! | `scanner`, `query`, `expression` | the two languages |
//! | `index`, `cache`, `postings`, `columns`, `candidates`, `sorting`, `matching`, `scoring`, `vector`, `select` | how a shard finds the matches of a query |
//! | `command`, `plan`, `aggregate`, `hits`, `info` | the commands that read, and their replies |
//! | `rounds`, `serve`, `gather`, `cursors` | how a node asks one shard or several |
//! | `scratch` | how a cross-shard transaction reads an index |

mod aggregate;
mod args;
mod cache;
mod candidates;
mod catalog;
mod columns;
mod command;
mod cursors;
mod define;
mod entry;
mod error;
mod expression;
mod extract;
mod gather;
mod geo;
mod hits;
mod index;
mod indexer;
mod info;
mod keyspace;
mod matching;
mod number;
mod plan;
mod postings;
mod query;
mod rounds;
mod rows;
mod scanner;
mod schema;
mod scoring;
mod scratch;
mod select;
mod serve;
mod sorting;
pub mod tasks;
mod text;
mod totals;
mod value;
mod vector;

pub use aggregate::Page;
pub use cache::IndexCache;
pub use catalog::{CATALOG, Definition, IndexStatus, definitions, merge, names, split, statuses};
pub use cursors::{Cursors, Fetched};
pub use define::{Dropping, define};
pub use error::{Error, Refusal};
pub use gather::{Gather, Step};
pub use indexer::Indexer;
pub use keyspace::{Document, Keyspace, ListedKey, Shard};
pub use rounds::{Output, Request};
pub use rows::{INDEX, slot_of_row};
pub use schema::Source;
pub use scratch::{NESTED_CURSOR, Scratch};
pub use serve::{Served, serve};
