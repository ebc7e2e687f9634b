//! The cluster version, which determines the kinds of entries, rows and messages that stores may write. It makes
//! rolling upgrades safe.
//!
//! A node stops at an entry that it cannot decode. So nothing new is written until every store that was not removed is
//! connected to the controller's leader and supports the new version. Then the log records the switch, and older nodes
//! are refused from then on. An operator can postpone the switch; see `control/switching.rs` of the store.

use quorate_proto::{Answer, CLUSTER_VERSION_FIRST, CommandError};
use quorate_storage::StoreId;
use quorate_store::rsm::{RowChanges, StateMachine as _};

use crate::rows;
use crate::state::Controller;

impl Controller {
    /// The newest version that every store supports, if it is newer than the one in force. A disconnected store
    /// prevents the switch, since it may come back with its old binary.
    pub(crate) fn next_version(&self, speaks: &dyn Fn(StoreId) -> Option<u16>) -> Option<u16> {
        let mut known = self.remaining_stores().into_iter().map(speaks);
        let least = known.try_fold(u16::MAX, |least, spoken| Some(least.min(spoken?)))?;
        (least != u16::MAX && least > self.version()).then_some(least)
    }

    /// Switches to a version. The version never decreases, because data of the newer one may already be anywhere.
    pub(crate) fn switch_to(&mut self, version: u16, rows: &mut RowChanges) -> Result<Answer, CommandError> {
        if self.first.is_none() {
            return Err(CommandError::NotBootstrapped);
        }
        if version < CLUSTER_VERSION_FIRST {
            return Err(CommandError::OutOfRange);
        }
        if version > self.version() {
            self.switched_to = version;
            let (row, value) = rows::cluster_row(version);
            rows.push((row, Some(value)));
        }
        Ok(Answer::Int(i64::from(self.version())))
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::{CLUSTER_VERSION_MAX, ControlCommand, FirstState, Service};
    use quorate_storage::ClusterId;
    use quorate_storage::engine::Pair;

    use super::*;

    /// A machine and its rows, as a shard keeps them.
    #[derive(Default)]
    struct Hosted {
        machine: Controller,
        rows: std::collections::BTreeMap<bytes::Bytes, bytes::Bytes>,
    }

    impl Hosted {
        fn begun() -> Self {
            let mut hosted = Self::default();
            let first = FirstState {
                cluster: ClusterId(1),
                stores: [1, 2, 3].map(StoreId).to_vec(),
                shards: 4,
                replicas: 3,
                next_id: 100,
            };
            assert_eq!(hosted.run(&ControlCommand::Bootstrap(first)), Answer::Ok);
            hosted
        }

        fn run(&mut self, command: &ControlCommand) -> Answer {
            let mut rows = RowChanges::new();
            let answer = self.machine.apply(0, command, &mut rows);
            for (row, value) in rows {
                match value {
                    Some(value) => self.rows.insert(row, value),
                    None => self.rows.remove(&row),
                };
            }
            answer
        }

        fn set(&mut self, store: u64, service: Service) {
            let store = StoreId(store);
            let done = self.run(&ControlCommand::SetStore { store, service });
            assert_eq!(done, Answer::Ok);
        }

        fn reopened(&self) -> Result<Controller, String> {
            let rows: Vec<Pair> = self
                .rows
                .iter()
                .map(|(row, value)| (row.clone(), value.clone()))
                .collect();
            let mut machine = Controller::default();
            machine.load(&rows).map(|()| machine)
        }
    }

    #[test]
    fn a_cluster_switches_when_every_store_that_there_is_knows_the_version() {
        let mut hosted = Hosted::begun();
        let next = |hosted: &Hosted, spoken: [Option<u16>; 3]| {
            hosted.machine.next_version(&|store| spoken[store.0 as usize - 1])
        };
        assert_eq!(next(&hosted, [Some(2), Some(2), Some(1)]), None, "one is old");
        assert_eq!(next(&hosted, [Some(2), Some(2), None]), None, "one is away");
        assert_eq!(next(&hosted, [Some(2), Some(3), Some(2)]), Some(2));
        hosted.set(3, Service::Draining);
        assert_eq!(next(&hosted, [Some(2), Some(2), None]), None, "it may come back");
        hosted.set(3, Service::Removed);
        assert_eq!(next(&hosted, [Some(2), Some(2), None]), Some(2), "it never does");
        assert_eq!(hosted.run(&ControlCommand::Switch { version: 2 }), Answer::Int(2));
        assert_eq!(next(&hosted, [Some(2), Some(2), None]), None, "done");
        assert_eq!(
            Controller::default().next_version(&|_| Some(2)),
            None,
            "there is no cluster"
        );
    }

    #[test]
    fn a_late_default_does_not_undo_what_an_operator_has_set() {
        let mut hosted = Hosted::begun();
        for (is_on, is_default, kept) in [(true, true, true), (false, false, false), (true, true, false)] {
            hosted.run(&ControlCommand::SetAtomic { is_on, is_default });
            assert_eq!(hosted.reopened().unwrap().atomic, Some(kept));
        }
    }

    #[test]
    fn the_version_in_force_is_kept_and_never_falls() {
        let mut hosted = Hosted::begun();
        assert_eq!(hosted.machine.version(), 1);
        assert_eq!(hosted.reopened().unwrap().version(), 1);
        assert_eq!(
            hosted.run(&ControlCommand::Switch { version: 0 }),
            Answer::Error(CommandError::OutOfRange)
        );
        for (asked, in_force) in [(1, 1), (2, 2), (1, 2), (2, 2)] {
            let answer = hosted.run(&ControlCommand::Switch { version: asked });
            assert_eq!(answer, Answer::Int(in_force), "{asked}");
        }
        assert_eq!(hosted.reopened().unwrap(), hosted.machine);
        hosted.run(&ControlCommand::Switch {
            version: CLUSTER_VERSION_MAX + 1,
        });
        let refused = hosted.reopened().unwrap_err();
        assert!(refused.contains("start a newer one"), "{refused}");
        let mut none = Hosted::default();
        assert_eq!(
            none.run(&ControlCommand::Switch { version: 2 }),
            Answer::Error(CommandError::NotBootstrapped)
        );
    }
}
