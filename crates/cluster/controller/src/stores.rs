//! The controller's side of the lifecycle of stores (nodes): admission, registration at each start, draining and
//! removal.
//!
//! A `precheck_*` method runs only on the controller's leader, before it proposes a command, and may use what
//! heartbeats have shown. The methods that take `rows` apply a command on every replica. A *group* is a set of stores
//! that shards are assigned to.
//!
//! A store id belongs permanently to one *incarnation*, a random number chosen when the data directory is formatted. So
//! a node with an empty disk cannot take the place of one that has voted (P7).
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{
    ADDRESS_BYTES_MAX, Admission, Answer, CommandError, Labels, Registered, Roles, Service, StoreRecord,
    StoreState, ZONE, are_labels, encode_admission, encode_registered,
};
use quorate_storage::StoreId;
use quorate_store::rsm::{CONTROLLER, Leadership, RowChanges, StateMachine as _};

use crate::state::Controller;
use crate::{placement, rows};

impl Controller {
    /// A store's service state: active, draining or removed.
    #[must_use]
    pub fn service(&self, store: StoreId) -> Service {
        self.services.get(&store).copied().unwrap_or_default()
    }

    /// The zone of a store, if it has a label for it. Stores in one zone are likely to fail together.
    #[must_use]
    pub fn zone(&self, store: StoreId) -> Option<&Bytes> {
        self.stores.get(&store)?.labels.get(ZONE)
    }

    /// A store's roles. A store that has not registered yet counts as having both.
    #[must_use]
    pub fn roles(&self, store: StoreId) -> Roles {
        self.stores.get(&store).map_or(Roles::BOTH, |known| known.roles)
    }

    /// Whether this id was ever given to a store.
    pub(crate) fn is_known(&self, store: StoreId) -> bool {
        let first = self.first.as_ref();
        self.stores.contains_key(&store) || first.is_some_and(|first| first.stores.contains(&store))
    }

    /// Handles the registration that a store sends at each start. Its id belongs to the incarnation that used it first
    /// (P7).
    pub(crate) fn register(
        &mut self,
        record: &StoreRecord,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        if self.first.is_none() {
            return Err(CommandError::NotBootstrapped);
        }
        if !self.is_known(record.store) {
            return Err(CommandError::UnknownStore);
        }
        self.check_removed(record.store)?;
        check(record)?;
        let known = self.stores.get(&record.store);
        if known.is_some_and(|known| known.incarnation != record.incarnation) {
            return Err(CommandError::OtherIncarnation);
        }
        if known != Some(record) {
            let was_store = self.roles(record.store).store;
            let named = self.named_group(record.store);
            self.put_record(record, rows);
            let names_another = self
                .named_group(record.store)
                .is_some_and(|group| Some(group) != named);
            if was_store != record.roles.store || names_another {
                self.regroup_by_role(record.store, rows);
            }
        }
        let stores: Vec<StoreRecord> = self.stores.values().cloned().collect();
        Ok(Answer::Bulk(encode_registered(&Registered {
            version: self.version(),
            replicas: self.replicas(),
            stores,
        })))
    }

    /// Gives a new store its id. The same incarnation gets the same id again (P7).
    pub(crate) fn admit(
        &mut self,
        record: &StoreRecord,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        let first = self.first.as_ref().ok_or(CommandError::NotBootstrapped)?;
        let cluster = first.cluster;
        if record.store != StoreId(0) {
            return Err(CommandError::OutOfRange);
        }
        check(record)?;
        let mut known = self.stores.values();
        let known = known.find(|known| known.incarnation == record.incarnation);
        let store = match known {
            Some(known) => known.store,
            // Removed stores keep their records, so no id is given twice.
            None => {
                let ids = first.stores.iter().chain(self.stores.keys());
                StoreId(ids.fold(0, |last, store| last.max(store.0)) + 1)
            }
        };
        self.check_removed(store)?;
        let record = StoreRecord {
            store,
            ..record.clone()
        };
        let is_new = !self.stores.contains_key(&store);
        if self.stores.get(&store) != Some(&record) {
            self.put_record(&record, rows);
        }
        // If the store asks again, it stays in the store group that an operator may have put it into.
        if is_new && record.roles.store {
            self.regroup_by_role(store, rows);
        }
        let admission = Admission {
            cluster,
            store,
            stores: self.present(),
        };
        let mut bytes = Vec::new();
        encode_admission(&mut bytes, &admission);
        Ok(Answer::Bulk(bytes.into()))
    }

    /// Adjusts the groups after a node has got or lost the role `store`, or has named a group.
    fn regroup_by_role(&mut self, store: StoreId, rows: &mut RowChanges) {
        if let Some(group) = self.named_group(store) {
            let Some(delta) = self.enter_group(store, group) else {
                return;
            };
            self.push_config(delta, rows);
        }
        let has_role = |store: StoreId| self.roles(store).store;
        if let Some(delta) = placement::by_role(self.history.newest(), store, has_role) {
            self.push_config(delta, rows);
        }
    }

    /// Changes a store's service state. Only a draining store can be removed, and a removal is final.
    pub(crate) fn set_service(
        &mut self,
        store: StoreId,
        service: Service,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        if !self.is_known(store) {
            return Err(CommandError::UnknownStore);
        }
        let before = self.service(store);
        if before == service {
            return Ok(Answer::Ok);
        }
        self.check_removed(store)?;
        if service == Service::Removed {
            if before != Service::Draining {
                return Err(CommandError::NotDraining);
            }
            if let Some(delta) = placement::removal(self.history.newest(), store)? {
                self.push_config(delta, rows);
            }
            self.forget_addresses(store, rows);
        }
        self.put_service(store, service, rows);
        if let Some(overview) = &mut self.overview {
            overview.service_changed(store);
        }
        Ok(Answer::Ok)
    }

    /// Deletes a store's addresses, so that nobody tries to reach it.
    pub(crate) fn forget_addresses(&mut self, store: StoreId, rows: &mut RowChanges) {
        if let Some(known) = self.stores.get(&store) {
            let gone = StoreRecord {
                store,
                incarnation: known.incarnation,
                client: Bytes::new(),
                peer: Bytes::new(),
                http: Bytes::new(),
                labels: Labels::new(),
                roles: known.roles,
            };
            self.put_record(&gone, rows);
        }
    }

    pub(crate) fn put_service(&mut self, store: StoreId, service: Service, rows: &mut RowChanges) {
        let (row, value) = rows::service_row(store, service);
        if service == Service::Active {
            self.services.remove(&store);
            rows.push((row, None));
        } else {
            self.services.insert(store, service);
            rows.push((row, Some(value)));
        }
    }

    /// Checks that a new store can be admitted now. A new store learns the addresses of the registered stores. Right
    /// after a cluster starts, the controller's leader may not be among them, and the new store could then not reach it
    /// to register.
    pub(crate) fn precheck_admission(&self, leadership: Option<Leadership>) -> Result<(), CommandError> {
        let heard = leadership.and_then(|leadership| self.heard_in(leadership));
        let leader = heard.and_then(|overview| overview.map.get(CONTROLLER)?.last.leader_store());
        let is_registered = leader.is_some_and(|leader| self.stores.contains_key(&leader));
        is_registered.then_some(()).ok_or(CommandError::NotHeardYet)
    }

    /// Whether a store can be removed now: it must hold nothing, which the leader knows from heartbeats and not from
    /// the log.
    pub(crate) fn precheck_removal(
        &self,
        leadership: Option<Leadership>,
        store: StoreId,
    ) -> Result<(), CommandError> {
        // Applying the command answers that the store is unknown or already removed.
        if !self.is_known(store) || self.check_removed(store).is_err() {
            return Ok(());
        }
        let leadership = leadership.ok_or(CommandError::NotHeardYet)?;
        if self.service(store) != Service::Draining {
            return Err(CommandError::NotDraining);
        }
        let overview = self
            .heard_in(leadership)
            .filter(|overview| self.knows_all_shards(overview));
        let overview = overview.ok_or(CommandError::NotHeardYet)?;
        let held = overview
            .map
            .counts()
            .get(&store)
            .map_or(0, |counts| counts.replicas);
        // What a dead store last reported does not count.
        let is_up = overview.liveness.state(leadership.now_us, store) == StoreState::Up;
        let own_report = overview.liveness.last(store).filter(|_| is_up);
        if held > 0 || own_report.is_some_and(|last| last.replicas > 0) || overview.is_expected_on(store) {
            return Err(CommandError::HoldsReplicas);
        }
        // A replica that was being moved to the store before it began to drain may not have been reported yet.
        let has_settled = overview.has_settled(leadership.now_us, store);
        has_settled.then_some(()).ok_or(CommandError::NotHeardYet)
    }

    /// The id of a removed store is refused forever (P7).
    pub(crate) fn check_removed(&self, store: StoreId) -> Result<(), CommandError> {
        if self.service(store) == Service::Removed {
            return Err(CommandError::StoreRemoved);
        }
        Ok(())
    }

    /// Every store that has registered and was not removed.
    fn present(&self) -> Vec<StoreRecord> {
        let present = self
            .stores
            .values()
            .filter(|record| self.service(record.store) != Service::Removed);
        present.cloned().collect()
    }

    fn put_record(&mut self, record: &StoreRecord, rows: &mut RowChanges) {
        let (row, value) = rows::store_row(record);
        rows.push((row, Some(value)));
        self.stores.insert(record.store, detached(record));
    }
}

fn check(record: &StoreRecord) -> Result<(), CommandError> {
    let addresses = [&record.client, &record.peer, &record.http];
    if addresses.iter().any(|address| address.len() > ADDRESS_BYTES_MAX) {
        return Err(CommandError::OutOfRange);
    }
    if !are_labels(&record.labels) {
        return Err(CommandError::WrongLabels);
    }
    Ok(())
}

/// A deep copy of a record. A decoded record shares the buffer of the entries that it arrived with, and would keep it
/// in memory.
pub(crate) fn detached(record: &StoreRecord) -> StoreRecord {
    let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
    let labels: Labels = record
        .labels
        .iter()
        .map(|(name, value)| (copy(name), copy(value)))
        .collect();
    StoreRecord {
        client: copy(&record.client),
        peer: copy(&record.peer),
        http: copy(&record.http),
        labels,
        ..*record
    }
}
