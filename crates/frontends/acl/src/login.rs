//! Who a connection is.

use std::sync::Arc;

use crate::selector::Selector;
use crate::table::Table;
use crate::user::User;

/// A connection's user. As in Redis it stays logged in when the user is switched off or gets other passwords, follows
/// the user's rules, and ends when the user is deleted.
#[derive(Clone, Debug)]
pub struct Login {
    user: Arc<User>,
    allows_all: bool,
}

impl Login {
    /// A connection has shown that it is this user.
    #[must_use]
    pub fn new(user: &Arc<User>) -> Self {
        Self {
            allows_all: user.selectors().iter().any(Selector::allows_all),
            user: Arc::clone(user),
        }
    }

    /// The login that a new connection has without asking, if there is one.
    #[must_use]
    pub fn without_password(table: &Table) -> Option<Self> {
        Some(table.default_user())
            .filter(|user| user.is_open())
            .map(Self::new)
    }

    /// The login after the users have changed. `None`: the connection must end.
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

    /// Whether no command needs to be judged.
    #[must_use]
    pub fn allows_all(&self) -> bool {
        self.allows_all
    }
}
