//! Describes the operations that the *controller* (the Raft group that manages the cluster) schedules, such as
//! moves, splits and merges of shards: what each does, why, and what stands in its way. Programs get a fixed name
//! for each, and people a phrase.

use bytes::Bytes;
use quorate_proto::{OperationRow, OperationState, Reason, Task};
use quorate_storage::{ShardId, StoreId};

use crate::field::{Field, Row};

/// The fields `reason` and `why`. A move without a known reason was not ordered by this leader of the controller.
pub(crate) fn reason_fields(reason: Option<Reason>) -> Row {
    let (name, phrase) = match reason {
        None => ("unknown", "by hand, or begun earlier"),
        Some(Reason::Missing) => ("missing", "too few replicas"),
        Some(Reason::Extra) => ("extra", "too many replicas"),
        Some(Reason::Down) => ("down", "the store is down"),
        Some(Reason::Draining) => ("draining", "the store is draining"),
        Some(Reason::Misplaced) => ("group", "the store is not in its group"),
        Some(Reason::Space) => ("space", "the disk is filling"),
        Some(Reason::Crowded) => ("zone", "replicas share a zone"),
        Some(Reason::Far) => ("distance", "the leader is far from the others"),
        Some(Reason::Hot) => ("load", "the store is busier than others"),
        Some(Reason::HotLeader) => ("leader-load", "a less busy store is to lead"),
        Some(Reason::Bytes) => ("bytes", "the store has more data than others"),
        Some(Reason::Balance) => ("count", "the store has more than its share"),
        Some(Reason::Large) => ("size", "larger than split_bytes"),
        Some(Reason::Busy) => ("busy", "too much load for one shard"),
        Some(Reason::Workers) => ("workers", "too few shards for the workers"),
        Some(Reason::Quiet) => ("quiet", "small, quiet neighbors merge"),
        Some(Reason::Clients) => ("clients", "its clients are at that store"),
        Some(Reason::Crossing) => ("crossing", "many commands use keys of both"),
        Some(Reason::Requested) => ("requested", "requested by an operator"),
    };
    vec![("reason", text(name)), ("why", text(phrase))]
}

pub(crate) fn operation(row: &OperationRow) -> Row {
    let (state, obstacle) = match row.state {
        OperationState::Running => ("running", ""),
        OperationState::Done => ("done", ""),
        OperationState::Failed => ("failed", ""),
        OperationState::NoStore => (
            "blocked",
            "no other store can take a replica; add stores, or free disk space",
        ),
        OperationState::NoBorder => (
            "blocked",
            "its requests go to one key, slot or database, or to rising keys",
        ),
        OperationState::NotReady => (
            "blocked",
            "a replica is down or behind, or an attempt has just failed",
        ),
    };
    let (from, to) = match &row.task {
        Task::Members { add, remove } => (remove.clone(), add.clone()),
        Task::Leader { to } => (vec![row.leader], vec![*to]),
        Task::Split { .. } | Task::Merge { .. } | Task::MoveDatabase { .. } => Default::default(),
    };
    let (mut neighbor, mut number) = (None, None);
    let (kind, what) = match row.task {
        Task::Members { .. } if to.is_empty() => ("move", format!("move off store {}", listed(&from))),
        Task::Members { .. } if from.is_empty() => ("move", format!("add store {}", listed(&to))),
        Task::Members { .. } => (
            "move",
            format!("move from store {} to {}", listed(&from), listed(&to)),
        ),
        Task::Leader { to } => ("transfer", format!("move the leader from {} to {to}", row.leader)),
        Task::Split { .. } => ("split", "split".to_owned()),
        Task::Merge { right } => {
            neighbor = Some(right);
            ("merge", format!("merge with shard {right}"))
        }
        Task::MoveDatabase { database } => {
            number = Some(database.into());
            ("move-database", format!("split off database {database}"))
        }
    };
    let shard = |shard: Option<ShardId>| Field::Number(shard.map(|shard| shard.0));
    let stores = |stores: &[StoreId]| Field::Numbers(stores.iter().map(|store| store.0).collect());
    let mut fields = vec![
        ("shard", shard(Some(row.shard))),
        ("operation", text(kind)),
        ("what", text(what)),
        ("state", text(state)),
        ("obstacle", text(obstacle)),
        ("from", stores(&from)),
        ("to", stores(&to)),
        ("neighbor", shard(neighbor)),
        ("database", Field::Number(number)),
        ("new-shard", shard(row.new_shard)),
        (
            "age-ms",
            Field::Number((!row.state.is_blocked()).then_some(row.age_ms)),
        ),
    ];
    fields.extend(reason_fields(Some(row.reason)));
    fields
}

fn text(text: impl Into<Bytes>) -> Field {
    Field::Text(text.into())
}

fn listed(stores: &[StoreId]) -> String {
    Vec::from_iter(stores.iter().map(StoreId::to_string)).join(",")
}
