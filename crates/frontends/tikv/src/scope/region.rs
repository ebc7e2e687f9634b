//! Checks the *region* (shard) that a TiKV client's call names against the node's list of regions (its *map*), and finds
//! the keys that the client believes the region to have. The client's *route* is the region's id, leader and version,
//! which splits and merges raise.
//!
//! Most calls are served only with a current route, and otherwise get the region error that corrects it. Scans are also
//! served with a stale one, as far as that loses and repeats no row (ADR 34).

use bytes::Bytes;
use quorate_proto::KeySpace;
use quorate_proto::ordered::KeyRange;

use crate::errors::Error;
use crate::map::Map;
use crate::messages::errorpb::{EpochNotMatch, NotLeader, RegionNotFound, StoreNotMatch};
use crate::messages::kvrpcpb::Context;
use crate::session::Session;

/// How many regions an `EpochNotMatch` lists.
const SUCCESSORS_MAX: u64 = 16;

/// What may be out of date in the route of a call that is served nonetheless.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stale {
    Nothing,
    /// The call is forwarded to the leader.
    Leader,
    /// The call also covers the keys that its raw region had at the client's version, whatever regions have them now.
    LeaderAndVersion,
}

/// The keys of the region that a context names.
pub(super) fn keys(
    session: &Session,
    space: KeySpace,
    context: &Context,
    stale: Stale,
) -> Result<KeyRange, Error> {
    let region_id = context.region_id;
    // The call names no region, and may use all keys.
    if region_id == 0 {
        return Ok(KeyRange::default());
    }
    let map = session.node.map();
    let addressee = context.peer.as_ref().map_or(map.own.0, |peer| peer.store_id);
    if addressee != map.own.0 && !session.is_forwarded {
        let details = StoreNotMatch {
            request_store_id: addressee,
            actual_store_id: map.own.0,
        };
        return Err(Error::region("this is another store", |error| {
            error.store_not_match = Some(details)
        }));
    }
    let known = context.region_epoch.as_ref().map_or(0, |epoch| epoch.version);
    if stale == Stale::LeaderAndVersion
        && let Some(keys) = map.raw_keys_at(region_id, known)
    {
        return Ok(keys);
    }
    let Some(located) = map.by_id(region_id) else {
        let details = RegionNotFound { region_id };
        return Err(Error::region("this store knows no such region", |error| {
            error.region_not_found = Some(details)
        }));
    };
    if located.space != space {
        return Err(other_key_space(&map, region_id, located.space, space));
    }
    let leader = map.leader(located);
    let is_at_leader = [map.own.0, addressee].contains(&leader.store_id);
    if !is_at_leader && stale == Stale::Nothing && !takes_replica(context) {
        let details = NotLeader {
            region_id,
            leader: Some(leader),
        };
        return Err(Error::region("another store leads the region", |error| {
            error.not_leader = Some(details)
        }));
    }
    let version = located.region.epoch.version;
    if known == version {
        return Ok(located.keys.clone());
    }
    let regions = map.regions_from(space, &located.borders.start).iter();
    let versions = (regions.clone()).map(|located| (&located.keys, located.region.epoch.version));
    if stale == Stale::LeaderAndVersion
        && let Some(end) = end_at_version(known, &located.keys.start, versions)
    {
        return Ok(KeyRange::new(located.keys.start.clone(), end));
    }
    // Each split since the client's version has added one region after this one.
    let count = version.saturating_sub(known).min(SUCCESSORS_MAX) + 1;
    let details = EpochNotMatch {
        current_regions: Vec::from_iter(regions.take(count as usize).map(|located| map.describe(located))),
    };
    Err(Error::region("the region has another version", |error| {
        error.epoch_not_match = Some(details)
    }))
}

/// TiKV's stale read promises a whole snapshot, so it is served like a replica read.
pub(super) fn takes_replica(context: &Context) -> bool {
    context.replica_read || context.stale_read
}

fn other_key_space(map: &Map, region_id: u64, has: KeySpace, wanted: KeySpace) -> Error {
    let details = match map.address(map.own, wanted) {
        Some(address) => format!("connect to {address}"),
        None => format!("give the node --grpc-{wanted}, and connect there"),
    };
    Error::invalid(format!(
        "region {region_id} has {has} keys; for {wanted} calls, {details}"
    ))
}

/// Where the region that begins at `start` ended when it had the version `known`. `regions` are the current ranges and
/// versions, from that region on.
///
/// This serves the versions that the node does not remember, as after its upgrade. A split gives both halves the next
/// version. So the regions are the leaves of a binary tree, and a version is a depth in it. Joining neighbours of equal
/// version undoes the splits, from the last to the first. A merge or its rollback also raises a version, so after one
/// the result may be too far, but never too near.
///
/// `None` if the versions do not form such a tree: the map has a gap or is older than the client's, or a forced recovery
/// has made a version jump.
fn end_at_version<'a>(
    known: u64,
    mut start: &'a Bytes,
    regions: impl Iterator<Item = (&'a KeyRange, u64)>,
) -> Option<Bytes> {
    // The versions of the left halves whose right halves are not complete yet, in ascending order.
    let mut halves = Vec::new();
    for (keys, mut version) in regions {
        if keys.start != start || version < known {
            return None;
        }
        while halves.pop_if(|half| *half == version).is_some() {
            version -= 1;
        }
        if halves.last().is_some_and(|half| *half > version) {
            return None;
        }
        if version == known {
            return Some(keys.end.clone());
        }
        halves.push(version);
        start = &keys.end;
    }
    None
}

#[cfg(test)]
mod tests {
    use quorate_proto::RECOVERY_STRIDE;

    use super::*;

    type Regions = Vec<(KeyRange, u64)>;

    fn end_of((keys, version): &(KeyRange, u64), regions: &Regions) -> Option<Bytes> {
        let from = regions.iter().skip_while(|(found, _)| found.start != keys.start);
        end_at_version(
            *version,
            &keys.start,
            from.map(|(keys, version)| (keys, *version)),
        )
    }

    /// Makes six splits, in the places that the digits of `choices` select. Returns the regions at the end, and all
    /// that have ever existed.
    fn split_six_times(mut choices: usize) -> (Regions, Regions) {
        let mut regions = vec![(KeyRange::new(vec![0], vec![128]), 1)];
        let mut all = regions.clone();
        for count in 1..=6 {
            let at = choices % count;
            choices /= count;
            let (KeyRange { start, end }, version) = regions[at].clone();
            let middle = vec![start[0].midpoint(end[0])];
            let halves = [KeyRange::new(start, middle.clone()), KeyRange::new(middle, end)];
            let halves = halves.map(|keys| (keys, version + 1));
            all.extend(halves.clone());
            regions.splice(at..=at, halves);
        }
        (regions, all)
    }

    #[test]
    fn every_former_region_is_found_after_any_order_of_splits() {
        for (regions, all) in (0..720).map(split_six_times) {
            for former in &all {
                assert_eq!(
                    end_of(former, &regions),
                    Some(former.0.end.clone()),
                    "{regions:?}"
                );
            }
        }
    }

    #[test]
    fn a_missing_or_recovered_region_hides_the_ends_of_its_ancestors_only() {
        for (regions, all) in (0..720).map(split_six_times) {
            for at in 0..regions.len() {
                let (mut with_gap, mut recovered) = (regions.clone(), regions.clone());
                let (changed, _) = with_gap.remove(at);
                recovered[at].1 += RECOVERY_STRIDE;
                for former in &all {
                    let end = (!former.0.contains(&changed.start)).then(|| former.0.end.clone());
                    assert_eq!(end_of(former, &with_gap), end, "{with_gap:?}");
                    assert_eq!(end_of(former, &recovered), end, "{recovered:?}");
                }
            }
        }
    }

    #[test]
    fn a_map_that_is_older_than_the_client_gives_no_end() {
        let regions = vec![(KeyRange::default(), 1)];
        assert_eq!(end_of(&(KeyRange::default(), 2), &regions), None);
    }
}
