//! JSON Merge Patch (RFC 7396).

use super::canonical::{Canonical, close};
use super::edits::Edits;
use super::node::{Node, Type};
use super::work::Work;
use crate::error::{Done, Stop};

/// The work of indexing and looking up one member of a patch, which is repeated for each target.
const MEMBER_STEPS: usize = 128;

/// The text of a document after a patch is merged into some of its values. Of nested ones, the inner comes first.
pub(crate) fn merge_into_all(
    document: &[u8],
    mut targets: Vec<Node<'_>>,
    patch: &Canonical,
    work: &mut Work<'_>,
) -> Result<Vec<u8>, Stop> {
    targets.sort_unstable_by_key(|target| target.start);
    targets.dedup_by_key(|target| target.start);
    merge_within(Node::root(document), &targets, patch, work)
}

fn merge_within(
    outer: Node<'_>,
    mut targets: &[Node<'_>],
    patch: &Canonical,
    work: &mut Work<'_>,
) -> Result<Vec<u8>, Stop> {
    let mut edits = Edits::new(outer.text);
    while let [target, rest @ ..] = targets {
        let (inner, later) = rest.split_at(rest.partition_point(|next| next.start < target.end()));
        let (before, mut after) = (merge_within(*target, inner, patch, work)?, Vec::new());
        merge(
            &before,
            Node::root(patch.at_depth(target.depth)?),
            &mut after,
            work,
        )?;
        edits.replace(target.start - outer.start..target.end() - outer.start, &[&after])?;
        targets = later;
    }
    edits.finish(work)
}

fn merge(target: &[u8], patch: Node<'_>, out: &mut Vec<u8>, work: &mut Work<'_>) -> Done {
    work.visit(2 * (target.len() + patch.text.len()))?;
    if patch.kind() != Type::Object {
        out.extend_from_slice(patch.text);
        return Ok(());
    }
    let target = Node::root(if target.starts_with(b"{") { target } else { b"{}" });
    let mut changes = patch.members();
    work.spend(MEMBER_STEPS * changes.len())?;
    let old = target.children().map(|member| (member.name, Some(member.text)));
    out.push(b'{');
    for (name, value) in old.chain(patch.children().map(|member| (member.name, None))) {
        let change = changes.remove(name);
        if change.map_or(value.is_none(), |change| change.kind() == Type::Null) {
            continue;
        }
        out.extend_from_slice(name);
        out.push(b':');
        match change {
            Some(change) => merge(value.unwrap_or_default(), change, out, work)?,
            None => out.extend_from_slice(value.unwrap_or_default()),
        }
        out.push(b',');
    }
    close(out, b'}');
    Ok(())
}
