//! The requests that wait for slots that a cross-shard batch has locked, in the order of their arrival.

use quorate_proto::Query;

use super::slots::Slots;
use crate::pending::waiting::Waiting;

/// Once a shard's queue has so many bytes, further requests go back to their nodes (backpressure).
const BYTES_MAX: usize = 128 << 20;
/// What a request counts besides the data that it writes.
const REQUEST_BYTES: usize = 1 << 10;

#[derive(Debug, Default)]
pub(crate) struct LockQueue {
    requests: Vec<Waiting>,
    bytes: usize,
    /// The slots of the writes on several slots that have entered the queue. Only some of these may be locked.
    written: Slots,
}

impl LockQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a request, or returns it if the queue is full.
    pub(super) fn push(&mut self, request: Waiting) -> Option<Waiting> {
        if self.bytes >= BYTES_MAX {
            return Some(request);
        }
        self.bytes += bytes_of(&request);
        if let Waiting::Write(queued) = &request {
            self.written.add_if_several(&queued.op);
        }
        self.requests.push(request);
        None
    }

    /// Whether a write on several slots has entered the queue, and has a slot of this read.
    pub(super) fn writes_slot_of(&self, query: &Query) -> bool {
        !self.written.is_empty() && self.written.stop_read(query)
    }

    /// Takes out the chosen requests, in order.
    pub(crate) fn take(&mut self, which: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let taken: Vec<_> = self.requests.extract_if(.., |request| which(request)).collect();
        self.bytes -= taken.iter().map(bytes_of).sum::<usize>();
        taken
    }

    pub(super) fn take_all(&mut self) -> Vec<Waiting> {
        std::mem::take(self).requests
    }
}

fn bytes_of(request: &Waiting) -> usize {
    match request {
        Waiting::Write(queued) => REQUEST_BYTES + queued.op.bytes(),
        Waiting::Read(_) => REQUEST_BYTES,
    }
}
