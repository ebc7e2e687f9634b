//! The user that a connection is logged in as.

use std::sync::Arc;

use crate::table::Table;
use crate::user::User;

/// A connection's login. As in Redis, it survives when the user is disabled or gets other passwords, follows changes of
/// the user's rules, and ends when the user is deleted.
#[derive(Clone, Debug)]
pub struct Login {
    user: Arc<User>,
    allows_all: bool,
}

impl Login {
    /// The login of a connection that has authenticated as this user.
    #[must_use]
    pub fn new(user: &Arc<User>) -> Self {
        Self {
            allows_all: user.has_all_rights() && user.etcd_key_space().is_none(),
            user: Arc::clone(user),
        }
    }

    /// The implicit login of a new connection: the default user, if it needs no password.
    #[must_use]
    pub fn without_password(table: &Table) -> Option<Self> {
        Some(table.default_user())
            .filter(|user| user.is_open())
            .map(Self::new)
    }

    /// Whether it matters who a client is: there are several users, or the only one has a password or limited rights.
    #[must_use]
    pub fn matters(table: &Table) -> bool {
        table.users().len() > 1 || !Self::without_password(table).is_some_and(|login| login.allows_all)
    }

    /// This login under a changed table. `None` if the user was deleted, so that the connection must be closed.
    #[must_use]
    pub fn under(&self, table: &Table) -> Option<Self> {
        table
            .get(&self.user.name)
            .filter(|user| user.born == self.user.born)
            .map(Self::new)
    }

    /// The user.
    #[must_use]
    pub fn user(&self) -> &Arc<User> {
        &self.user
    }

    /// Whether the user may do everything, so that permission checks can be skipped.
    #[must_use]
    pub fn allows_all(&self) -> bool {
        self.allows_all
    }
}
