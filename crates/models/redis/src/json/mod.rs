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
//! | `edits`, `merge` | change canonical text |
//! | `document` | stores it |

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
mod select;
mod work;

pub(crate) use canonical::{Canonical, DEPTH_MAX, put_string};
pub(crate) use counterparts::counterparts;
pub(crate) use document::Document;
pub(crate) use edits::{Edits, outermost};
pub(crate) use merge::merge_into_all;
pub(crate) use node::{Node, Type};
pub(crate) use number::Number;
pub(crate) use path::{Path, Selector};
pub(crate) use pretty::Style;
pub(crate) use select::{Selection, select};
pub(crate) use work::{Allowance, Work};
