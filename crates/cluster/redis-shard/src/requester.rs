//! Request ids for the requests that this crate itself sends to shards, as opposed to those of clients. Three parts of a
//! worker (one thread of a node) send such requests. The id encodes which one, so that the response can be handed back to
//! it.

use quorate_store::RequestId;

/// The part of the model that has made a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Requester {
    Coordinator,
    /// Asks a coordinator for the outcome of cross-shard transactions that stay prepared.
    InDoubt,
    CodeCache,
}

impl Requester {
    /// A power of two, so that the part is kept when the store's numbers repeat.
    const STRIDE: u64 = 4;

    /// The id of this part's `nth` request.
    pub(crate) fn id(self, nth: u64) -> RequestId {
        RequestId::of_worker_model(nth * Self::STRIDE + self as u64)
    }

    pub(crate) fn of(id: RequestId) -> Self {
        [Self::Coordinator, Self::InDoubt, Self::CodeCache]
            [(id.number_of_worker_model() % Self::STRIDE) as usize]
    }
}
