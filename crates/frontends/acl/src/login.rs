//! The user that a connection is logged in as, and which clients may log in without a password.

use std::sync::Arc;

use crate::table::{DEFAULT, Table};
use crate::user::User;

/// What a client's connection proves about it. The default is that of a client on the node's own host.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The client is on another host and has no certificate, and the operator has not opened the ports to such clients.
    pub is_stranger: bool,
    /// The name in its verified certificate.
    pub certificate: Option<Arc<str>>,
}

impl Origin {
    /// Whether the client may act as a user that [needs no password](User::is_open). A stranger is never the default
    /// user, as in Redis's protected mode, and the holder of a user's certificate is no other user.
    #[must_use]
    pub fn may_be(&self, user: &User, table: &Table) -> bool {
        !(self.is_stranger && user.name == DEFAULT)
            && self.holder(table).is_none_or(|holder| holder.name == user.name)
    }

    fn holder<'a>(&self, table: &'a Table) -> Option<&'a Arc<User>> {
        table.get(self.certificate.as_ref()?.as_bytes())
    }
}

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
            allows_all: user.has_all_rights() && user.has_redis(),
            user: Arc::clone(user),
        }
    }

    /// The implicit login of a new connection, if the default user needs no password.
    ///
    /// The holder of another user's certificate gets that user instead, but only where anybody else may do everything. So
    /// the certificate takes rights away, and replaces no password.
    #[must_use]
    pub fn without_password(table: &Table, origin: &Origin) -> Option<Self> {
        let default = Some(table.default_user()).filter(|user| user.is_open())?;
        if origin.may_be(default, table) {
            return Some(Self::new(default));
        }
        let holder = origin.holder(table)?;
        (holder.accepts_certificate() && Self::new(default).allows_all).then(|| Self::new(holder))
    }

    /// Whether it matters who a client is: there are several users, or the only one has a password or limited rights.
    #[must_use]
    pub fn matters(table: &Table) -> bool {
        table.users().len() > 1
            || !Self::without_password(table, &Origin::default()).is_some_and(|login| login.allows_all)
    }

    /// This login under a changed table. `None` if the user was deleted, so that the connection must be closed.
    #[must_use]
    pub fn under(&self, table: &Table) -> Option<Self> {
        table
            .get(&self.user.name)
            // A user that was deleted and created again under the same name is another one.
            .filter(|user| user.born == self.user.born)
            .map(Self::new)
    }

    /// The user.
    #[must_use]
    pub fn user(&self) -> &Arc<User> {
        &self.user
    }

    /// Whether the user may run every command, so that its rules need not be checked. Its grants (which
    /// protocols' key spaces it may use) are checked all the same.
    #[must_use]
    pub fn allows_all(&self) -> bool {
        self.allows_all
    }
}
