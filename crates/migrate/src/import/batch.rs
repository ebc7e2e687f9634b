//! For `import`: reads the source (a Redis or a file), and splits its writes into batches that are sent to the cluster one
//! after the other. This runs on another thread, while the previous batch is being sent.

use std::collections::HashMap;
use std::sync::mpsc::{self, Receiver};

use quorate_resp::{Inspected, inspect};

use crate::failure::Failure;
use crate::item::LeftOut;
use crate::observer::Progress;
use crate::plan::{Planner, Purpose, Reach, Write};
use crate::read::{Position, STACK_BYTES, Source};
use crate::tally::Outcome;

/// The cluster is idle between two batches, while the state file is written. So batches are large.
pub(super) const PIPELINE_ITEMS_MAX: usize = 16_384;
const PIPELINE_BYTES_MAX: usize = 8 << 20;
/// A batch's writes to one slot may become one transaction, so their number and size are limited to avoid stalling a node.
pub(crate) const ITEMS_MAX: usize = 2048;
pub(crate) const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) writes: Vec<Write>,
    /// The outcomes of the items that need no write.
    pub(super) outcomes: Vec<Outcome>,
    pub(super) left_out: Vec<LeftOut>,
    pub(super) progress: Progress,
    pub(super) is_last: bool,
}

/// Returns the batches, each with the source position after it. A batch has at most `slot_bytes_max` for one slot,
/// unless a single item is larger.
pub(super) fn batches(
    mut source: Source,
    planner: Planner,
    items_max: usize,
    slot_bytes_max: usize,
) -> std::io::Result<Receiver<Result<(Batch, Position), Failure>>> {
    let (sender, receiver) = mpsc::sync_channel(0);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(move || {
        let (mut batch, mut bytes, mut is_closed) = (Batch::default(), 0, false);
        // The number and size of the batch's writes, by database and slot.
        let mut slots: HashMap<_, (usize, usize)> = HashMap::new();
        loop {
            let plan = match source.next() {
                Ok(item) => item.map(|item| planner.plan(item)),
                Err(failure) => return drop(sender.send(Err(failure))),
            };
            let writes = plan.as_ref().map_or(&[][..], |plan| &plan.writes);
            let more: usize = writes.iter().map(Write::bytes).sum();
            // The requests of a batch run in any order, so a write that affects other databases gets its own batch.
            let is_alone = writes
                .iter()
                .any(|write| matches!(write.reach, Reach::Databases | Reach::Libraries | Reach::Flush));
            let items = batch.writes.len() + batch.outcomes.len();
            let exceeds_slot = |write: &Write| {
                let (_, slot_bytes) = slots.get(&(write.database, write.slot)).unwrap_or(&(0, 0));
                slot_bytes + more > slot_bytes_max
            };
            let is_full = is_closed
                || is_alone
                || items >= items_max
                || bytes + more > PIPELINE_BYTES_MAX
                || writes.iter().any(exceeds_slot);
            batch.is_last = plan.is_none();
            if batch.is_last || items > 0 && is_full {
                mark_independent(&mut batch.writes);
                batch.progress = source.progress();
                if sender
                    .send(Ok((std::mem::take(&mut batch), source.position())))
                    .is_err()
                {
                    return;
                }
                bytes = 0;
                slots.clear();
            }
            let Some(plan) = plan else { return };
            (bytes, is_closed) = (bytes + more, is_alone);
            for write in &plan.writes {
                let (count, slot_bytes) = slots.entry((write.database, write.slot)).or_default();
                (*count, *slot_bytes) = (*count + 1, *slot_bytes + write.bytes());
                is_closed |= *count >= ITEMS_MAX;
            }
            batch.writes.extend(plan.writes);
            batch.outcomes.extend(plan.outcome);
            batch.left_out.extend(plan.left_out);
        }
    })?;
    Ok(receiver)
}

/// Marks the writes whose only key occurs once in the batch. Without that, any two keys that happen to share a slot would
/// be sent as a transaction, which costs a commit of its own. A slot that has any other write is still one transaction.
fn mark_independent(writes: &mut [Write]) {
    let mut only_write = HashMap::with_capacity(writes.len());
    for (at, write) in writes
        .iter()
        .enumerate()
        .filter(|(_, write)| write.reach == Reach::Key)
    {
        let key = match write.purpose {
            Purpose::Key(_) if !write.words[0].starts_with(b"RENAME") => 1,
            Purpose::Command(_) => match inspect(&write.words) {
                Inspected::Write(keys) => keys[0],
                _ => continue,
            },
            _ => continue,
        };
        let entry = only_write.entry((write.database, &write.words[key]));
        entry.and_modify(|only| *only = None).or_insert(Some(at));
    }
    for at in Vec::from_iter(only_write.into_values().flatten()) {
        writes[at].reach = Reach::OwnKey;
    }
}
