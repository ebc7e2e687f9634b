//! Oracle: automatic scheduling never reduces a shard's fault tolerance. At each change of voters, the shard must
//! tolerate as many failures as before, its quorum must not grow without a gain, and a sole replica must not just move
//! to another store. Changes that an operator asked for are exempt.

use std::collections::{BTreeMap, BTreeSet};

use crate::violation::Violation;
use quorate_proto::ControlCommand;
use quorate_storage::{ShardId, StoreId};

/// The voters of each shard.
#[derive(Debug, Default)]
pub(crate) struct Tolerance {
    /// The `conf_ver` and voters of each shard's newest non-joint configuration.
    voters: BTreeMap<ShardId, (u64, BTreeSet<StoreId>)>,
    /// Shards whose replicas an operator has chosen.
    chosen_by_operator: BTreeSet<ShardId>,
    /// Stores that an operator has drained at some time.
    drained: BTreeSet<StoreId>,
    /// Whether an operator has changed the groups.
    is_regrouped: bool,
}

/// Failures that do not stop a shard with so many voters.
fn tolerated(voters: usize) -> usize {
    voters.saturating_sub(1) / 2
}

impl Tolerance {
    /// Records that an operator chose a shard's replicas.
    pub(crate) fn chosen_by_operator(&mut self, shard: ShardId) {
        self.chosen_by_operator.insert(shard);
    }

    /// Records an operator's command to the controller.
    pub(crate) fn asked(&mut self, command: &ControlCommand) {
        match command {
            ControlCommand::SetStore { store, .. } => _ = self.drained.insert(*store),
            ControlCommand::Place(_) => self.is_regrouped = true,
            _ => {}
        }
    }

    /// Checks a non-joint configuration. `full` is the shard's replication factor.
    pub(crate) fn seen(
        &mut self,
        shard: ShardId,
        conf_ver: u64,
        voters: BTreeSet<StoreId>,
        full: usize,
    ) -> Result<(), Violation> {
        let known = self.voters.get(&shard);
        if known.is_some_and(|(newest, _)| *newest >= conf_ver) {
            return Ok(());
        }
        let before = self.voters.insert(shard, (conf_ver, voters.clone()));
        let Some((_, before)) = before.filter(|_| !self.chosen_by_operator.contains(&shard)) else {
            return Ok(());
        };
        let (had, has) = (before.len(), voters.len());
        let is_useless = has > had && has < full && tolerated(has) == tolerated(has - 1);
        let is_worse =
            tolerated(has) < tolerated(had) || (had, has) == (1, 1) && full > 1 && before != voters;
        let is_asked_for = self.is_regrouped || !before.is_disjoint(&self.drained);
        if is_useless || is_worse && !is_asked_for {
            let detail = format!(
                "shard {shard} was on {before:?} and is on {voters:?}; it is to have {full} replicas"
            );
            return Violation::err("the schedulers make no shard less safe", detail);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::{PlacementCommand, Service};

    use super::*;

    fn check_steps(oracle: &mut Tolerance, steps: &[&[u64]]) -> Result<(), Violation> {
        let stores = |of: &[u64]| of.iter().copied().map(StoreId).collect();
        let mut steps = (1..).zip(steps);
        steps.try_for_each(|(conf_ver, of)| oracle.seen(ShardId(1), conf_ver, stores(of), 3))
    }

    #[test]
    fn one_replica_becomes_three_at_once() {
        let check = |steps: &[&[u64]]| check_steps(&mut Tolerance::default(), steps);
        assert_eq!(check(&[&[1], &[1, 2, 3], &[1, 2, 4]]), Ok(()));
        assert!(check(&[&[1], &[1, 2]]).is_err(), "two have to be there now");
        assert!(check(&[&[1], &[2]]).is_err(), "it is as alone there");
        assert!(check(&[&[1, 2, 3], &[1, 2]]).is_err());
        assert_eq!(check(&[&[1, 2], &[1, 2, 3]]), Ok(()));
    }

    #[test]
    fn operators_may_ask_for_less() {
        let steps: &[&[u64]] = &[&[1, 2, 3], &[1, 2], &[1], &[3]];
        let drain = |store| ControlCommand::SetStore {
            store: StoreId(store),
            service: Service::Draining,
        };
        let mut drained = Tolerance::default();
        drained.asked(&drain(1));
        assert_eq!(check_steps(&mut drained, steps), Ok(()));
        let mut another = Tolerance::default();
        another.asked(&drain(4));
        assert!(check_steps(&mut another, steps).is_err());
        let mut regrouped = Tolerance::default();
        regrouped.asked(&ControlCommand::Place(PlacementCommand::Rebalance));
        assert_eq!(check_steps(&mut regrouped, steps), Ok(()));
        let in_vain: &[&[u64]] = &[&[3], &[1, 2]];
        let mut regrouped = Tolerance {
            is_regrouped: true,
            ..Tolerance::default()
        };
        assert!(check_steps(&mut regrouped, in_vain).is_err());
        let mut chosen_by_operator = Tolerance::default();
        chosen_by_operator.chosen_by_operator(ShardId(1));
        assert_eq!(
            check_steps(&mut chosen_by_operator, &[&[1], &[1, 2], &[2]]),
            Ok(())
        );
    }
}
