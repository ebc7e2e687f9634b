//! The cluster's ACL users. The controller only orders changes to the table, and does not interpret it. The store's
//! `users.rs` distributes it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Answer, Edition, Users};
use quorate_storage::StoreId;
use quorate_store::rsm::RowChanges;

use crate::rows;
use crate::state::Controller;

impl Controller {
    /// Applies change number `change`, which replaces the whole table. Answers the stored users if it is new or a
    /// repetition of the last one, and Nil if another change has come first.
    pub(crate) fn set_users(&mut self, change: u64, table: &Bytes, rows: &mut RowChanges) -> Answer {
        // `change` may skip numbers, if the controller lost changes in a forced recovery that the stores still have.
        if change > self.users.edition.change {
            self.users = Users {
                edition: Edition { change, roster: 0 },
                stores: self.current_stores(),
                table: Bytes::copy_from_slice(table),
            };
            rows.push(rows::users_row(&self.users));
        } else if (change, table) != (self.users.edition.change, &self.users.table) {
            return Answer::Nil;
        }
        Answer::Bulk(rows::users_value(&self.users))
    }

    /// Creates a new edition of the users if a store has joined or was removed, since a store uses its copy only under
    /// a lease, which depends on who counts towards a majority.
    pub(crate) fn update_user_stores(&mut self, rows: &mut RowChanges) {
        if self.users.edition.change > 0 && self.users.stores != self.current_stores() {
            self.users.stores = self.current_stores();
            self.users.edition.roster += 1;
            rows.push(rows::users_row(&self.users));
        }
    }

    fn current_stores(&self) -> BTreeSet<StoreId> {
        self.first
            .iter()
            .flat_map(|first| self.store_infos(first).into_keys())
            .collect()
    }
}
