//! Keys as [`Record`]s, which do not depend on shards, spaces or generations: a backup reads them from a view ([`page`]), and a
//! restore writes them into any other shard ([`load`]). Both do a page at a time, so that the work of one step is bounded.

mod load;
mod read;
mod records;

pub use load::load;
pub use read::{Cursor, Page, page};
pub use records::{decode, slot_of_record};

pub use crate::collections::stream::Piece;
