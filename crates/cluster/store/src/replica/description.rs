//! Describes a log entry for an operator, who has to know which command has ended a node's process.
//! `execute.rs` registers the description before it applies an entry that has no limit on its work.

use std::fmt::Write as _;

use bytes::Bytes;
use quorate_proto::{Commands, Op};
use quorate_raft::Index;
use quorate_storage::ShardId;

use crate::model::data_model::DataModel;

/// How many writes, commands and keys are named, and how many bytes of each key.
const NAMED_MAX: usize = 8;
const KEY_BYTES_MAX: usize = 200;

/// One line with the entry's place, its commands and their keys. It shows no values.
pub(super) fn describe(shard: ShardId, index: Index, data: &Bytes, model: Option<&dyn DataModel>) -> String {
    let writes = Commands::decode(data)
        .flatten()
        .map(|command| describe_write(&command.op, model));
    format!("entry {index} of shard {shard}: {}", some_of(writes, "; "))
}

fn describe_write(op: &Op, model: Option<&dyn DataModel>) -> String {
    let described;
    let name = |args: &Vec<Bytes>| {
        // A name may be followed by a space and the number of the command's revision.
        let name = args
            .first()
            .and_then(|name| name.split(|byte| *byte == b' ').next());
        shown(name.unwrap_or_default()).to_uppercase()
    };
    let (what, keys) = match (op, op.commands(), op.call()) {
        (_, Some((_, run)), _) => (
            some_of(run.commands.iter().map(name), ", "),
            Vec::from_iter(op.keys()),
        ),
        (Op::Opaque(call), ..) => {
            let unknown = || (format!("a call of kind {} at {}", call.kind, call.at), Vec::new());
            described = model
                .and_then(|model| model.describe(call))
                .unwrap_or_else(unknown);
            (described.0.clone(), described.1.iter().collect())
        }
        (_, _, Some(call)) => ("a write of ordered keys".into(), call.keys().collect()),
        (Op::Ran(ran), ..) => (
            format!("the effects of a request in slot {}", ran.slot),
            Vec::new(),
        ),
        (Op::Stage(_) | Op::Prepare(_) | Op::Finish(_), ..) => {
            ("a part of a transaction over shards".into(), Vec::new())
        }
        (Op::Load { slot, .. }, ..) => (format!("a page of a restore from slot {slot} on"), Vec::new()),
        _ => ("a write".into(), op.keys().collect()),
    };
    let mut text = what;
    if !keys.is_empty() {
        let keys = keys.into_iter().map(|key| format!("\"{}\"", shown(key)));
        let _ = write!(text, " on the keys {}", some_of(keys, ", "));
    }
    if let Some((db @ 1.., _)) = op.commands() {
        let _ = write!(text, " (db {db})");
    }
    text
}

fn some_of(mut items: impl Iterator<Item = String>, separator: &str) -> String {
    let named = Vec::from_iter(items.by_ref().take(NAMED_MAX)).join(separator);
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn shown(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(KEY_BYTES_MAX)].escape_ascii().to_string()
}
