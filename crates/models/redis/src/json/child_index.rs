//! Indexes the large JSON arrays and objects in which a command looks up several children. Without an index each lookup
//! scans its value from the start, so a few hundred names would exceed the command's limit on work.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::node::{Node, Type};
use super::path::Selector;
use super::work::Work;
use crate::error::Stop;

/// Shorter values are scanned about as quickly as an index is searched.
const INDEXED_BYTES_MIN: usize = 1024;
/// Bounds the memory: the most values and children that the index remembers.
const NODES_MAX: usize = 1 << 20;
/// The work of sorting one child into an index, or of finding it there.
const CHILD_STEPS: usize = 128;

/// The index of one document.
#[derive(Default)]
pub(super) struct ChildIndex<'a> {
    /// By the offset of the value.
    parents: BTreeMap<usize, Parent<'a>>,
    nodes: usize,
}

enum Parent<'a> {
    /// It has had one lookup, for which a scan is cheaper.
    Seen,
    /// Members are sorted by name, and elements keep their order.
    Indexed(Vec<Node<'a>>),
    TooLarge,
}

impl<'a> ChildIndex<'a> {
    /// The child that a name or an index selects, if there is one. The outer `None` means that the caller must scan.
    pub(super) fn find(
        &mut self,
        parent: Node<'a>,
        selector: &Selector,
        work: &mut Work<'_>,
    ) -> Result<Option<Option<Node<'a>>>, Stop> {
        Ok(match (selector, parent.kind()) {
            (Selector::Name(name), Type::Object) => self.children(parent, work)?.map(|members| {
                let at = members.binary_search_by(|member| member.name.cmp(name));
                at.ok().map(|at| members[at])
            }),
            (&Selector::Index(index), Type::Array) => self.children(parent, work)?.map(|elements| {
                let at = index + if index < 0 { elements.len() as i64 } else { 0 };
                elements.get(usize::try_from(at).ok()?).copied()
            }),
            _ => None,
        })
    }

    fn children(&mut self, parent: Node<'a>, work: &mut Work<'_>) -> Result<Option<&[Node<'a>]>, Stop> {
        if parent.text.len() < INDEXED_BYTES_MIN {
            return Ok(None);
        }
        work.spend(CHILD_STEPS)?;
        let room = NODES_MAX - self.nodes;
        let known = match self.parents.entry(parent.start) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                if room > 0 {
                    unknown.insert(Parent::Seen);
                    self.nodes += 1;
                }
                return Ok(None);
            }
        };
        if matches!(known, Parent::Seen) {
            work.spend(2 * parent.text.len())?;
            *known = Parent::TooLarge;
            if parent.child_count() <= room {
                let mut children = Vec::from_iter(parent.children());
                if parent.kind() == Type::Object {
                    work.spend(CHILD_STEPS * children.len())?;
                    children.sort_unstable_by_key(|member| member.name);
                }
                self.nodes += children.len();
                *known = Parent::Indexed(children);
            }
        }
        Ok(match known {
            Parent::Indexed(children) => Some(children),
            Parent::Seen | Parent::TooLarge => None,
        })
    }
}
