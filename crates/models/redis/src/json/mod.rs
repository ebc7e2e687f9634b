//! JSON documents (docs/adr/0060).
//!
//! A document is stored as *canonical text*: compact JSON in which every string and number has one spelling, and no
//! object has a name twice. Input is validated once, when it is made canonical. After that no tree is ever built: a
//! path is evaluated by skipping over the text, a reply is a slice of it, and a change replaces ranges of it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `work` | limits what one command may cost |
//! | `number`, `node`, `brackets` | read the values in canonical text |
//! | `canonical`, `pretty` | make canonical text of input, and indented text of it |
//! | `path`, `select` | parse a path, and find its matches |
//! | `child_index`, `patterns` | find children of large values, and match regular expressions, for `select` |
//! | `counterparts` | finds values again after their document has changed |
//! | `span`, `edits` | say where values are, and change canonical text there |
//! | `document`, `summary` | store it in chunks, and describe each |
//! | `seek` | follows a definite path through the chunks, and reads few of them |
//! | `reader` | gives commands the matches of a path, from `select` or from `seek` |
//! | `merge` | applies a merge patch to them |

mod brackets;
mod canonical;
mod child_index;
mod counterparts;
mod document;
mod edits;
mod merge;
mod node;
mod number;
mod path;
mod patterns;
mod pretty;
mod reader;
mod seek;
mod select;
mod span;
mod summary;
mod work;

pub(crate) use canonical::{Canonical, DEPTH_MAX, put_string};
pub(crate) use counterparts::counterparts;
pub(crate) use document::Document;
pub(crate) use edits::Edits;
pub(crate) use merge::merge_into_all;
pub(crate) use node::{Node, Type};
pub(crate) use number::Number;
pub(crate) use path::{Path, Selector};
pub(crate) use pretty::Style;
pub(crate) use reader::Reader;
pub(crate) use select::Selection;
pub(crate) use span::{Span, outermost};
pub(crate) use work::{Allowance, Work};
