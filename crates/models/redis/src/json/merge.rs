//! JSON Merge Patch (RFC 7396), for JSON.MERGE. It works on compact JSON text, without building a tree. A `Span` is a
//! value's place in the document, and `Work` counts steps against the command's limit.

use super::canonical::{Canonical, close};
use super::edits::Edits;
use super::node::{Node, Type};
use super::reader::Reader;
use super::span::Span;
use super::work::Work;
use crate::error::{Done, Stop};

/// The work of indexing and looking up one member of a patch, which is repeated for each target.
const MEMBER_STEPS: usize = 128;

/// The edits that merge a patch into some values of a document. If one target lies inside another, the inner one is
/// patched first.
pub(crate) fn merge_into_all(
    reader: &mut Reader<'_, '_, '_>,
    mut targets: Vec<Span>,
    patch: &Canonical,
) -> Result<Edits, Stop> {
    targets.sort_unstable_by_key(|target| target.start);
    targets.dedup_by_key(|target| target.start);
    merge_into_sorted(reader, &targets, patch)
}

fn merge_into_sorted(
    reader: &mut Reader<'_, '_, '_>,
    mut targets: &[Span],
    patch: &Canonical,
) -> Result<Edits, Stop> {
    let mut edits = Edits::default();
    while let [target, rest @ ..] = targets {
        let (inner, later) = rest.split_at(rest.partition_point(|next| next.start < target.end));
        let (within, old) = (merge_into_sorted(reader, inner, patch)?, reader.text(*target)?);
        let (before, mut after) = (within.finish(&old, target.start, &mut reader.work)?, Vec::new());
        merge(
            &before,
            Node::root(patch.at_depth(target.depth)?),
            &mut after,
            &mut reader.work,
        )?;
        edits.replace(target.range(), &[&after])?;
        targets = later;
    }
    Ok(edits)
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
