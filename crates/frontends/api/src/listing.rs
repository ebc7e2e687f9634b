//! Converts the controller's lists (stores, shards, moves and so on) to rows with named fields.
//!
//! The *controller* is the Raft group that manages the cluster. It assigns shards to *groups* of stores, and a
//! *config* is a numbered version of that assignment. RESP and HTTP each encode the rows for operators.

use bytes::Bytes;
use quorate_proto::{
    Config, ControlQuery, LossRow, MemberRole, MoveRow, PlannedMove, SafePointHold, Service, ShardMember,
    ShardRow, StoreHeartbeat, StoreRow, StoreState, TIMESTAMP_COUNT_BITS, TrackedArchive, decode_config,
    decode_losses, decode_moves, decode_operations, decode_plan, decode_safe_point, decode_shards,
    decode_store_rows, decode_tracked_archives,
};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ShardRoute, replicas_wanted};

use crate::arguments::token;
use crate::field::{Field, Row};
use crate::operations::{operation, reason_fields};

/// What the controller's answer contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// Stores.
    Stores,
    /// Shards, with the number of replicas that each should have, if that is known.
    Shards(Option<u8>),
    /// One config: its number, groups and shards.
    Config,
    /// Shards that would change their group.
    Plan,
    /// Shards that are moving.
    Moves,
    /// Scheduling operations.
    Operations,
    /// Shards that have lost their majority.
    Losses,
    /// Archives.
    Archives,
    /// Holds by which services keep MVCC garbage collection from passing a timestamp (the safe point).
    Holds,
}

impl Listing {
    /// The kind of list that answers a query. `replicas` is the target number of replicas per shard.
    #[must_use]
    pub fn of(query: &ControlQuery, replicas: Option<u8>) -> Self {
        match query {
            ControlQuery::Stores | ControlQuery::FindStore(_) => Listing::Stores,
            ControlQuery::Shards | ControlQuery::FindShards(_) => Listing::Shards(replicas),
            ControlQuery::Config { .. } => Listing::Config,
            ControlQuery::Plan(_) => Listing::Plan,
            ControlQuery::Users { .. } => unreachable!("only stores ask for the users"),
            ControlQuery::ForArchiver => unreachable!("an archiver decodes it"),
            ControlQuery::Moves => Listing::Moves,
            ControlQuery::Operations => Listing::Operations,
            ControlQuery::SafePoint | ControlQuery::Merge(_) => unreachable!("it is a number"),
            ControlQuery::Losses { .. } => Listing::Losses,
            ControlQuery::Archives => Listing::Archives,
            ControlQuery::Holds => Listing::Holds,
        }
    }

    /// Decodes the controller's answer.
    ///
    /// # Errors
    /// The error reply, if that fails.
    pub fn read(self, bytes: &Bytes) -> Result<Field, String> {
        fn rows<T>(of: impl Fn(&T) -> Row, list: &[T]) -> Field {
            Field::Rows(list.iter().map(of).collect())
        }
        let field = match self {
            Listing::Stores => decode_store_rows(bytes).map(|list| rows(store, &list)),
            Listing::Shards(replicas) => {
                decode_shards(bytes).map(|list| rows(|row| shard(row, replicas), &list))
            }
            Listing::Config => decode_config(bytes).map(|found| Field::Row(config(&found))),
            Listing::Plan => decode_plan(bytes).map(|list| rows(planned, &list)),
            Listing::Losses => decode_losses(bytes).map(|list| rows(loss, &list)),
            Listing::Moves => decode_moves(bytes).map(|list| rows(under_way, &list)),
            Listing::Operations => decode_operations(bytes).map(|list| rows(operation, &list)),
            Listing::Archives => decode_tracked_archives(bytes)
                .map(|all| Field::Rows(all.by_id.into_values().map(archive).collect())),
            Listing::Holds => {
                decode_safe_point(bytes).map(|point| Field::Rows(point.holds.into_iter().map(hold).collect()))
            }
        };
        field.map_err(|error| format!("ERR the controller's answer cannot be read: {error}"))
    }
}

fn number(value: impl Into<u64>) -> Field {
    Field::Number(Some(value.into()))
}

/// A row that starts with a shard's id and range. Only ordered shards have the key fields, whose bytes are escaped.
fn of_shard(shard: ShardId, span: &Span, rest: impl IntoIterator<Item = (&'static str, Field)>) -> Row {
    let slot = |slot: u16| Field::Number(span.has_hash_slots().then_some(slot.into()));
    let key = |key: &[u8]| Field::Text(key.escape_ascii().collect());
    let mut row = vec![
        ("shard", number(shard.0)),
        ("first-slot", slot(span.first_slot())),
        ("last-slot", slot(span.last_slot())),
    ];
    if let Some(space) = span.key_space() {
        row.extend([
            ("key-space", Field::Text(space.name().into())),
            ("start-key", key(span.start_key())),
            ("end-key", key(span.end_key())),
        ]);
    }
    row.extend(
        span.as_unsplittable()
            .map(|whole| ("key-space", Field::Text(whole.to_string().into()))),
    );
    row.extend(rest);
    row
}

/// The row of a shard from this node's own routes, without asking the controller.
#[must_use]
pub fn route_row(route: &ShardRoute) -> Row {
    let leader = Field::Number(route.leader.map(|store| store.0));
    of_shard(
        route.shard,
        &route.span,
        [("leader", leader), ("stores", stores(&route.stores))],
    )
}

fn shard(row: &ShardRow, replicas: Option<u8>) -> Row {
    let last = &row.last;

    let stores = |which: &dyn Fn(&ShardMember) -> bool| {
        let members = last.members.iter().filter(|member| which(member));
        let mut stores: Vec<u64> = members.map(|member| member.store.0).collect();
        stores.sort_unstable();
        Field::Numbers(stores)
    };
    let changes = |member: &ShardMember| matches!(member.role, MemberRole::Incoming | MemberRole::Outgoing);
    // In a joint configuration, the smaller half counts.
    let voters = |not: MemberRole| {
        let votes = |member: &&ShardMember| member.role != MemberRole::Learner && member.role != not;
        last.members.iter().filter(votes).count() as u64
    };
    let voters = voters(MemberRole::Incoming).min(voters(MemberRole::Outgoing));
    let wanted = replicas.map(|replicas| replicas_wanted(last.shard, replicas).into());
    of_shard(
        last.shard,
        &last.span,
        [
            ("leader", Field::Number(last.leader_store().map(|store| store.0))),
            ("stores", stores(&|_| true)),
            ("replicas", number(voters)),
            ("replicas-wanted", Field::Number(wanted)),
            ("learners", stores(&|member| member.role == MemberRole::Learner)),
            ("joint", stores(&changes)),
            ("pending", stores(&|member| member.is_pending)),
            ("version", number(last.epoch.version)),
            ("conf-ver", number(last.epoch.conf_ver)),
            ("term", number(last.term.0)),
            ("bytes", Field::Number(last.bytes)),
            ("operations-per-second", Field::Number(last.load)),
            ("age-ms", number(row.age_ms)),
        ],
    )
}

fn store(row: &StoreRow) -> Row {
    let StoreRow {
        record, last, counts, ..
    } = row;
    let state: &'static str = match row.state {
        StoreState::Up => "up",
        StoreState::Unheard => "unheard",
        StoreState::Down => "down",
    };
    let service: &'static str = match row.service {
        Service::Active => "active",
        Service::Draining => "draining",
        Service::Removed => "removed",
    };
    let labels = record
        .labels
        .iter()
        .map(|(name, value)| Bytes::from([name, &b"="[..], value].concat()));
    let of_last = |of: fn(&StoreHeartbeat) -> u64| Field::Number(last.as_ref().map(of));
    vec![
        ("store", number(record.store.0)),
        ("state", Field::Text(state.into())),
        ("service", Field::Text(service.into())),
        (
            "roles",
            Field::Texts(record.roles.names().map(Bytes::from).collect()),
        ),
        ("labels", Field::Texts(labels.collect())),
        ("silent-ms", number(row.silent_ms)),
        ("client", Field::Text(record.client.clone())),
        ("peer", Field::Text(record.peer.clone())),
        ("http", Field::Text(record.http.clone())),
        ("shards", number(counts.replicas)),
        ("leads", number(counts.leads)),
        ("learners", number(counts.learners)),
        ("pending", number(counts.pending)),
        ("bytes", number(counts.bytes)),
        (
            "free-bytes",
            Field::Number(last.as_ref().and_then(|last| last.available_bytes)),
        ),
        ("full", of_last(|last| last.is_full.into())),
        ("slow", of_last(|last| last.is_slow.into())),
        ("incarnation", Field::Text(record.incarnation.to_string().into())),
    ]
}

fn stores<'a>(of: impl IntoIterator<Item = &'a StoreId>) -> Field {
    Field::Numbers(of.into_iter().map(|store| store.0).collect())
}

fn config(config: &Config) -> Row {
    let groups = config.groups.iter().map(|(group, of)| {
        let held = config.shards.values().filter(|place| place.group == Some(*group));
        vec![
            ("group", number(group.0)),
            ("stores", stores(of)),
            ("shards", number(held.count() as u64)),
        ]
    });
    let mut shards: Vec<_> = config.shards.iter().collect();
    shards.sort_unstable_by_key(|&(_, place)| &place.span);
    let shards = shards.into_iter().map(|(shard, place)| {
        of_shard(
            *shard,
            &place.span,
            [("group", Field::Number(place.group.map(|group| group.0)))],
        )
    });
    vec![
        ("config", number(config.num)),
        ("groups", Field::Rows(groups.collect())),
        ("shards", Field::Rows(shards.collect())),
    ]
}

fn archive(TrackedArchive { progress, report }: TrackedArchive) -> Row {
    let range = |(from_ms, to_ms): (u64, u64)| vec![("from-ms", number(from_ms)), ("to-ms", number(to_ms))];
    let is_restorable = report.reached_ms.is_some() || !report.times.is_empty();
    vec![
        ("id", Field::Text(format!("{:016x}", report.id).into())),
        ("destination", Field::Text(report.destination)),
        ("time-ms", number(progress.time_ms)),
        ("restorable", number(is_restorable)),
        (
            "times",
            Field::Rows(report.times.into_iter().map(range).collect()),
        ),
        ("missing-piece", Field::Number(report.missing_piece)),
        ("clock-difference-ms", Field::Number(report.clock_difference_ms)),
    ]
}

fn hold((service, hold): (Bytes, SafePointHold)) -> Row {
    vec![
        ("service", Field::Text(service.escape_ascii().collect())),
        ("timestamp", number(hold.at)),
        ("time-ms", number(hold.at >> TIMESTAMP_COUNT_BITS)),
        ("until-ms", number(hold.until_ms)),
    ]
}

fn planned(row: &PlannedMove) -> Row {
    vec![
        ("shard", number(row.shard.0)),
        ("from", Field::Number(row.from.map(|group| group.0))),
        ("to", Field::Number(row.to.map(|group| group.0))),
        ("bytes", Field::Number(row.bytes)),
    ]
}

fn under_way(row: &MoveRow) -> Row {
    let bytes_of = |stores: &[StoreId]| row.bytes.map(|bytes| bytes.saturating_mul(stores.len() as u64));
    let mut fields = vec![
        ("shard", number(row.shard.0)),
        ("group", Field::Number(row.group.map(|group| group.0))),
        ("from", stores(&row.from)),
        ("to", stores(&row.to)),
        ("ready", stores(&row.ready)),
        ("bytes-done", Field::Number(bytes_of(&row.ready))),
        ("bytes-total", Field::Number(bytes_of(&row.to))),
    ];
    fields.extend(reason_fields(row.reason));
    fields
}

/// The listing of a shard that has lost its majority.
fn loss(loss: &LossRow) -> Row {
    let recovery = loss.recovery.as_ref();
    let left = recovery.and_then(|of| of.left);
    let is_empty = recovery.is_some_and(|of| of.left.is_none());
    let survivors = loss.survivors.iter().map(|store| store.0);
    of_shard(
        loss.shard,
        &loss.span,
        [
            ("survivors", Field::Numbers(survivors.collect())),
            ("store", Field::Number(recovery.map(|of| of.store.0))),
            ("empty", number(u64::from(is_empty))),
            ("committed", Field::Number(left.map(|left| left.commit.0))),
            ("last-index", Field::Number(left.map(|left| left.last.0.0))),
            ("last-term", Field::Number(left.map(|left| left.last.1.0))),
            ("heard-index", Field::Number(loss.heard.map(|index| index.0))),
            ("silent-ms", Field::Number(loss.silent_ms)),
            ("sessions", number(loss.sessions)),
            ("conf-ver", Field::Number(loss.conf_ver)),
            ("known-conf-ver", Field::Number(loss.known_conf_ver)),
            ("token", Field::Text(recovery.map(token).unwrap_or_default())),
        ],
    )
}
