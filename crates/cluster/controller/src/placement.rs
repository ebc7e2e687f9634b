//! How each placement command changes the [`Config`], the desired assignment of stores to groups and of shards to
//! groups. Groups join and leave, and shards are moved, split and merged, as in the shard controller of MIT 6.5840. The
//! schedulers then move replicas to match.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{CommandError, Config, Delta, FirstState, GroupId, Groups, Place, PlacementCommand};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::first_span;

use crate::balance::balance;
use crate::history::History;
use crate::shard_map::ShardMap;

/// The most stores that a group may have.
pub const GROUP_STORES_MAX: usize = 1_000;
/// The most groups that there may be.
pub const GROUPS_MAX: usize = 1_000;

/// The group that has every store of a new cluster.
pub const DEFAULT_GROUP: GroupId = GroupId(1);

/// The first configs of a cluster: config 0 has its shards, config 1 adds one group of all stores.
pub(crate) fn first_configs(first: &FirstState) -> History {
    let shards = (1..=u64::from(first.shards)).map(ShardId).map(|shard| {
        let place = Place {
            span: first_span(shard, first.shards),
            group: None,
        };
        (shard, place)
    });
    let mut history = History::new(Config {
        shards: shards.collect(),
        ..Config::default()
    });
    let group = BTreeMap::from([(DEFAULT_GROUP, first.stores.iter().copied().collect())]);
    history.push(grouped(history.newest(), &group));
    history
}

/// Adjusts the groups for a node that is new, or has gained or lost the role `store`.
///
/// If there is only one group, a node with the role joins it, so that users who do not need groups never have to know
/// about them. Nodes without the role leave their group, unless no node in it has the role: the first node of a cluster
/// may be alone for a while.
pub(crate) fn by_role(config: &Config, store: StoreId, has_role: impl Fn(StoreId) -> bool) -> Option<Delta> {
    let mut own = config.groups.iter().filter(|(_, stores)| stores.contains(&store));
    let (group, before) = match (own.next(), config.groups.len()) {
        (Some(own), _) => own,
        (None, 1) if has_role(store) => config.groups.iter().next()?,
        (None, _) => return None,
    };
    let mut stores = before.clone();
    if has_role(store) {
        stores.insert(store);
    }
    if stores.iter().any(|store| has_role(*store)) {
        stores.retain(|store| has_role(*store));
    }
    (stores != *before).then(|| Delta {
        groups: BTreeMap::from([(*group, Some(stores))]),
        ..Delta::default()
    })
}

/// Takes a store that was removed out of its group. `None` if it is in no group.
///
/// # Errors
/// The group would be empty.
pub(crate) fn removal(config: &Config, store: StoreId) -> Result<Option<Delta>, CommandError> {
    let mut groups = config.groups.iter();
    let Some((group, stores)) = groups.find(|(_, stores)| stores.contains(&store)) else {
        return Ok(None);
    };
    let mut stores = stores.clone();
    stores.remove(&store);
    if stores.is_empty() {
        return Err(CommandError::GroupEmptied);
    }
    Ok(Some(Delta {
        groups: BTreeMap::from([(*group, Some(stores))]),
        ..Delta::default()
    }))
}

/// What the command changes in the config. `None` if the config already is as asked.
///
/// # Errors
/// The command asks for something impossible. Nothing changes then.
pub(crate) fn change(config: &Config, command: &PlacementCommand) -> Result<Option<Delta>, CommandError> {
    let delta = match command {
        PlacementCommand::Join(groups) => join(config, groups)?,
        PlacementCommand::Leave(groups) => leave(config, groups)?,
        PlacementCommand::Move { shard, group } => move_shard(config, *shard, *group)?,
        PlacementCommand::Regroup { group, add, remove } => regroup(config, *group, add, remove)?,
        PlacementCommand::Rebalance => Delta {
            shards: rebalanced(config, &config.groups),
            ..Delta::default()
        },
        PlacementCommand::Split {
            parent,
            child,
            border,
        } => split(config, *parent, *child, border)?,
        PlacementCommand::Merge { shard, span } => merge(config, *shard, span),
    };
    Ok((delta != Delta::default()).then_some(delta))
}

fn join(config: &Config, groups: &Groups) -> Result<Delta, CommandError> {
    if groups.is_empty() || groups.values().any(BTreeSet::is_empty) {
        return Err(CommandError::JoinsNothing);
    }
    if groups
        .iter()
        .all(|(group, stores)| config.groups.get(group) == Some(stores))
    {
        // The command was sent again.
        return Ok(Delta::default());
    }
    if groups.keys().any(|group| config.groups.contains_key(group)) {
        return Err(CommandError::GroupExists);
    }
    let too_many = groups.len() + config.groups.len() > GROUPS_MAX;
    if too_many
        || groups.keys().any(|group| group.0 == 0)
        || groups.values().any(|of| of.len() > GROUP_STORES_MAX)
    {
        return Err(CommandError::OutOfRange);
    }
    let mut placed: BTreeSet<StoreId> = config.groups.values().flatten().copied().collect();
    let is_free = |store: &StoreId| placed.insert(*store);
    if !groups.values().flatten().all(is_free) {
        return Err(CommandError::StoreElsewhere);
    }
    Ok(grouped(config, groups))
}

/// Adds these groups, and rebalances the shards over all groups.
fn grouped(config: &Config, groups: &Groups) -> Delta {
    let mut all = config.groups.clone();
    all.extend(groups.clone());
    Delta {
        shards: rebalanced(config, &all),
        groups: groups
            .iter()
            .map(|(group, stores)| (*group, Some(stores.clone())))
            .collect(),
    }
}

fn leave(config: &Config, groups: &BTreeSet<GroupId>) -> Result<Delta, CommandError> {
    if groups.is_empty() || !groups.iter().all(|group| config.groups.contains_key(group)) {
        return Err(CommandError::UnknownGroup);
    }
    let mut left = config.groups.clone();
    left.retain(|group, _| !groups.contains(group));
    Ok(Delta {
        shards: rebalanced(config, &left),
        groups: groups.iter().map(|group| (*group, None)).collect(),
    })
}

fn regroup(
    config: &Config,
    group: GroupId,
    add: &BTreeSet<StoreId>,
    remove: &BTreeSet<StoreId>,
) -> Result<Delta, CommandError> {
    let before = config.groups.get(&group).ok_or(CommandError::UnknownGroup)?;
    let is_elsewhere = |store: &StoreId| {
        let mut others = config.groups.iter().filter(|(other, _)| **other != group);
        others.any(|(_, stores)| stores.contains(store))
    };
    if add.iter().any(is_elsewhere) {
        return Err(CommandError::StoreElsewhere);
    }
    if !add.is_disjoint(remove) || before.len() + add.len() > GROUP_STORES_MAX {
        return Err(CommandError::OutOfRange);
    }
    let stores: BTreeSet<StoreId> = before
        .union(add)
        .filter(|store| !remove.contains(store))
        .copied()
        .collect();
    if stores.is_empty() {
        return Err(CommandError::GroupEmptied);
    }
    let mut delta = Delta::default();
    if stores != *before {
        delta.groups.insert(group, Some(stores));
    }
    Ok(delta)
}

fn move_shard(config: &Config, shard: ShardId, group: GroupId) -> Result<Delta, CommandError> {
    let place = config.shards.get(&shard).ok_or(CommandError::UnknownShard)?;
    if !config.groups.contains_key(&group) {
        return Err(CommandError::UnknownGroup);
    }
    let mut delta = Delta::default();
    if place.group != Some(group) {
        let mut moved = place.clone();
        moved.group = Some(group);
        delta.shards.insert(shard, moved);
    }
    Ok(delta)
}

fn split(config: &Config, parent: ShardId, child: ShardId, border: &Address) -> Result<Delta, CommandError> {
    let place = config.shards.get(&parent).ok_or(CommandError::UnknownShard)?;
    if let Some(known) = config.shards.get(&child) {
        // The split is recorded already. Both shards may have been split again since.
        let is_repeat = known.span.start() == border;
        return is_repeat.then(Delta::default).ok_or(CommandError::SlotNotInside);
    }
    let (left, right) = place.span.split_at(border).ok_or(CommandError::SlotNotInside)?;
    let left = Place { span: left, ..*place };
    let right = Place {
        span: right,
        ..*place
    };
    Ok(Delta {
        shards: BTreeMap::from([(parent, left), (child, right)]),
        ..Delta::default()
    })
}

/// The other shards of the config that begin in a shard's span.
fn absorbed<'a>(
    config: &'a Config,
    shard: ShardId,
    span: &'a Span,
) -> impl Iterator<Item = (ShardId, &'a Place)> {
    let others = config.shards.iter().filter(move |(other, _)| **other != shard);
    others
        .filter(|(_, place)| span.contains(place.span.start()))
        .map(|(other, place)| (*other, place))
}

/// Any number of splits and merges may have made the shard, of which the config has only some. So it takes over all of
/// the last shard that begins in its span, until the report of the rest is recorded as a split.
fn merge(config: &Config, shard: ShardId, span: &Span) -> Delta {
    let first = config
        .shards
        .iter()
        .find(|(_, place)| place.span.contains(span.start()));
    let end = absorbed(config, shard, span)
        .map(|(_, place)| place.span.end())
        .max();
    let (Some((first, place)), Some(end)) = (first, end) else {
        return Delta::default();
    };
    let ended = Place {
        span: Span::NONE,
        group: None,
    };
    let mut shards: BTreeMap<_, _> = absorbed(config, shard, span)
        .map(|(other, _)| (other, ended.clone()))
        .collect();
    if let Some((before, _)) = place.span.split_at(span.start()) {
        shards.insert(
            *first,
            Place {
                span: before,
                ..*place
            },
        );
    }
    shards.insert(
        shard,
        Place {
            span: span.ending_at(end),
            ..*place
        },
    );
    Delta {
        shards,
        ..Delta::default()
    }
}

/// Commands that record the merges which heartbeats have reported and the config lacks.
///
/// A report that covers a shard with a higher id is merely older than that shard's split, unless a forced recovery has
/// brought back a shard that was merged.
pub(crate) fn unrecorded_merges(
    config: &Config,
    map: &ShardMap,
    is_recovered: impl Fn(ShardId) -> bool,
) -> Vec<PlacementCommand> {
    let is_merged = |last: &&quorate_proto::ShardHeartbeat| {
        let recorded = config.shards.get(&last.shard);
        if last.span.is_empty() || recorded.is_some_and(|place| place.span.covers(&last.span)) {
            return false;
        }
        let newest = absorbed(config, last.shard, &last.span)
            .map(|(other, _)| other)
            .max();
        newest.is_some_and(|newest| newest < last.shard || recorded.is_none() && is_recovered(last.shard))
    };
    let merged = map.all().map(|known| &known.last).filter(is_merged);
    merged
        .map(|last| PlacementCommand::Merge {
            shard: last.shard,
            span: last.span.clone(),
        })
        .collect()
}

/// Commands that record the splits which heartbeats have reported and the config lacks.
///
/// Splits may be reported in any order. So each new shard is split from whichever shard has its span in the current
/// config, which may be an earlier ancestor than its parent. Several may name the same one, which keeps only what lies
/// before each border. So the highest border comes first: otherwise all but one would be refused, and the config would
/// fall ever further behind rising keys.
pub(crate) fn unrecorded(config: &Config, map: &ShardMap) -> Vec<PlacementCommand> {
    let heard = map.all().map(|known| &known.last);
    let new = heard.filter(|last| !last.span.is_empty() && !config.shards.contains_key(&last.shard));
    let split = |child: &quorate_proto::ShardHeartbeat| {
        let is_around =
            |place: &Place| place.span.start() < child.span.start() && place.span.covers(&child.span);
        let mut parents = config.shards.iter();
        let (parent, _) = parents.find(|(_, place)| is_around(place))?;
        Some(PlacementCommand::Split {
            parent: *parent,
            child: child.shard,
            border: child.span.start().clone(),
        })
    };
    let mut splits: Vec<_> = new.filter_map(split).collect();
    splits.reverse();
    splits
}

/// The shards that change their group when rebalanced over `groups`, with their new place.
fn rebalanced(config: &Config, groups: &Groups) -> BTreeMap<ShardId, Place> {
    let ids: Vec<GroupId> = groups.keys().copied().collect();
    let owners = config
        .shards
        .iter()
        .map(|(shard, place)| (*shard, place.group))
        .collect();
    let mut moves: BTreeMap<ShardId, Option<GroupId>> = balance(&ids, &owners)
        .into_iter()
        .map(|(shard, group)| (shard, Some(group)))
        .collect();
    if ids.is_empty() {
        let owned = owners.iter().filter(|(_, group)| group.is_some());
        moves = owned.map(|(shard, _)| (*shard, None)).collect();
    }
    let moved = |(shard, group): (ShardId, Option<GroupId>)| {
        let span = config.shards.get(&shard)?.span.clone();
        Some((shard, Place { span, group }))
    };
    moves.into_iter().filter_map(moved).collect()
}
