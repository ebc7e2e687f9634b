//! Backup and restore of keys, as [`Record`](quorate_proto::Record)s that do not depend on shards, spaces (row
//! prefixes) or generations (the numbers under which large values are stored).
//!
//! A backup reads records from a view ([`page`]), and a restore writes them into any other shard ([`load`]).
//! Both work a page at a time, which bounds the work of each step.

mod dry_run;
mod indexes;
mod load;
mod read;
mod records;
mod values;

pub use dry_run::DryRun;
pub use indexes::{Definition, decode_index, encode_index, is_index};
pub use load::load;
pub use read::{Cursor, Page, page};
pub use records::{decode, kind_of_record, slot_of_record};
pub use values::{ElementRows, KeyPrefix, KeyValue, MemberTable, StreamHead};

pub use crate::collections::stream::Piece;
