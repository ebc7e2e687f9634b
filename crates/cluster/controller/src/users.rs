//! The users. The controller only puts their changes in order; it does not look into the table.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Answer, Edition, Users};
use quorate_storage::StoreId;
use quorate_store::rsm::RowChanges;

use crate::rows;
use crate::state::Controller;

impl Controller {
    pub(crate) fn set_users(&mut self, change: u64, table: &Bytes, rows: &mut RowChanges) -> Answer {
        // More than one ahead: the controller has lost changes for ever that the stores have.
        if change > self.users.edition.change {
            self.users = Users {
                edition: Edition { change, roster: 0 },
                stores: self.roster(),
                table: Bytes::copy_from_slice(table),
            };
            rows.push(rows::users_row(&self.users));
        } else if (change, table) != (self.users.edition.change, &self.users.table) {
            return Answer::Nil;
        }
        Answer::Bulk(rows::users_value(&self.users))
    }

    /// Makes a new edition if a store has joined or was removed.
    pub(crate) fn update_roster(&mut self, rows: &mut RowChanges) {
        if self.users.edition.change > 0 && self.users.stores != self.roster() {
            self.users.stores = self.roster();
            self.users.edition.roster += 1;
            rows.push(rows::users_row(&self.users));
        }
    }

    fn roster(&self) -> BTreeSet<StoreId> {
        self.first
            .iter()
            .flat_map(|first| self.kept(first).into_keys())
            .collect()
    }
}
