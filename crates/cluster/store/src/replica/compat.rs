//! Other names of some methods, for the callers that use them.

use quorate_proto::BatchId;

use super::Replica;
use crate::host::Host;
use crate::model::{self, Model, SplitSearch};
use crate::records::descriptor::Descriptor;

impl Replica {
    pub(crate) fn return_held(&mut self, host: &mut Host) {
        self.interrupt(host, self.not_leader());
    }

    pub(crate) fn take_reads(&mut self) -> Vec<()> {
        Vec::new()
    }

    pub(crate) fn retry_read(&self, _: &mut Host, (): ()) {}
}

impl Model {
    pub(crate) fn publishes(&self) -> bool {
        self.sequencer().is_some()
    }

    pub(crate) fn data_ranges(&self, of: &Descriptor) -> Vec<(Vec<u8>, Vec<u8>)> {
        model::data_ranges(of)
    }

    pub(crate) fn split_search(&self) -> SplitSearch {
        SplitSearch::new(if let Self::Ordered(space) = self {
            Some(*space)
        } else {
            None
        })
    }

    pub(crate) fn batch_in_doubt(&self) -> Option<BatchId> {
        self.locks()?.in_doubt()
    }

    pub(crate) fn held_slots(&self, of: &Descriptor) -> Option<(u32, u64)> {
        self.locks()?.held(of)
    }
}
