//! The data models that a node runs. The server, the simulator and the tools that read stored rows must all have these.

use quorate_etcd_shard::Etcd;
use quorate_ordered_shard::Ordered;
use quorate_redis_shard::HashSlots;
use quorate_request::KeySpace;
use quorate_store::plugin::{Models, WorkerModels};

/// The model of each key space.
pub const MODELS: Models = Models {
    redis: &HashSlots,
    ordered: |space| match space {
        KeySpace::Raw | KeySpace::Txn => &Ordered,
        KeySpace::Etcd => &Etcd,
    },
};

/// What those models keep at each worker.
pub const SERVICES: WorkerModels = WorkerModels {
    redis: quorate_redis_shard::start_worker,
    ordered: quorate_ordered_shard::SERVICES,
};
