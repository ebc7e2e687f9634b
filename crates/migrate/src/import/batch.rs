//! Reads a source and splits it into batches. This runs on another thread, while the previous batch is being sent.

use std::sync::mpsc::{self, Receiver};

use crate::failure::Failure;
use crate::item::LeftOut;
use crate::observer::Progress;
use crate::plan::{Planner, Reach, Write};
use crate::read::{Position, Source};
use crate::tally::Outcome;

/// A whole batch may become one transaction, so its size is limited to avoid stalling a node.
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

/// Returns the batches, each with the source position after it. An item larger than `bytes_max` gets its own batch.
pub(super) fn batches(
    mut source: Source,
    planner: Planner,
    items_max: usize,
    bytes_max: usize,
) -> Receiver<Result<(Batch, Position), Failure>> {
    let (sender, receiver) = mpsc::sync_channel(0);
    std::thread::spawn(move || {
        let (mut batch, mut bytes, mut is_closed) = (Batch::default(), 0, false);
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
            let is_full = is_closed || is_alone || items >= items_max || bytes + more > bytes_max;
            batch.is_last = plan.is_none();
            if batch.is_last || items > 0 && is_full {
                batch.progress = source.progress();
                if sender
                    .send(Ok((std::mem::take(&mut batch), source.position())))
                    .is_err()
                {
                    return;
                }
                bytes = 0;
            }
            let Some(plan) = plan else { return };
            batch.writes.extend(plan.writes);
            batch.outcomes.extend(plan.outcome);
            batch.left_out.extend(plan.left_out);
            (bytes, is_closed) = (bytes + more, is_alone);
        }
    });
    receiver
}
