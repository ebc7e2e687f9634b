//! Finds values of a JSON document in a later version of it, by the names and indexes that led to them.

use std::collections::BTreeMap;

use super::node::{Node, Type};
use super::work::Work;
use crate::error::{Done, Stop};

/// The work of indexing and looking up one child.
const CHILD_STEPS: usize = 128;

/// The values of `new` at the places that `targets` have in `old`. Places that no longer exist are left out. The targets
/// must be [`outermost`](super::outermost).
pub(crate) fn counterparts<'n>(
    old: &[u8],
    targets: &[Node<'_>],
    new: &'n [u8],
    work: &mut Work<'_>,
) -> Result<Vec<Node<'n>>, Stop> {
    let mut found = Vec::new();
    if !targets.is_empty() {
        add_within(Node::root(old), targets, Node::root(new), &mut found, work)?;
    }
    Ok(found)
}

/// `targets` are at or below `old`, and not empty.
fn add_within<'n>(
    old: Node<'_>,
    mut targets: &[Node<'_>],
    new: Node<'n>,
    found: &mut Vec<Node<'n>>,
    work: &mut Work<'_>,
) -> Done {
    if targets[0].start == old.start {
        found.push(new);
        return Ok(());
    }
    work.visit(old.text.len() + new.text.len())?;
    let mut wanted = BTreeMap::new();
    for (index, child) in old.children().enumerate() {
        let (inside, later) = targets.split_at(targets.partition_point(|next| next.start < child.end()));
        if !inside.is_empty() {
            work.spend(CHILD_STEPS)?;
            wanted.insert(ChildKey::of(old, index, child), (child, inside));
        }
        targets = later;
    }
    for (index, child) in new.children().enumerate() {
        if let Some((before, inside)) = wanted.remove(&ChildKey::of(new, index, child)) {
            add_within(before, inside, child, found, work)?;
        }
    }
    Ok(())
}

/// Where a child is in its parent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ChildKey<'a> {
    Name(&'a [u8]),
    Index(usize),
}

impl<'a> ChildKey<'a> {
    fn of(parent: Node<'_>, index: usize, child: Node<'a>) -> Self {
        match parent.kind() {
            Type::Object => Self::Name(child.name),
            _ => Self::Index(index),
        }
    }
}
