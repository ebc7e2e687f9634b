//! What etcd's calls for users and roles do to the table.
//!
//! Each call acts in one key space, and sees only its roles and the users that are bound to it. A user that it adds is bound
//! to it too, and has no rules. So whoever makes such calls gains nothing outside that key space (U4).
//!
//! Codes such as U4 name rules in `docs/internals/rules.md`.

use std::fmt;

use quorate_model_etcd::Name;
use quorate_model_etcd::messages::etcd::Permission;
use quorate_proto::KeySpace;

use crate::password::{Digest, hex};
use crate::roles::{ROLES_MAX, ROOT, Role, encode_role, is_role_name, is_valid_permission};
use crate::rule::{ChangeError, Rules};
use crate::table::{BYTES_MAX, Change, DEFAULT, Table};
use crate::user::User;

/// These calls cannot fill the table, so that a tenant's administrator leaves room for the cluster's. Of this much, a key
/// space may take three times what is left, so that it leaves room for other tenants too.
const TABLE_BYTES_MAX: usize = BYTES_MAX / 4 * 3;

/// One of etcd's calls that change users or roles.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthChange {
    /// Adds a user. Without a password it logs in only by certificate.
    AddUser(String, Option<Digest>),
    /// Replaces a user's passwords.
    SetPassword(String, Option<Digest>),
    /// Deletes a user.
    DeleteUser(String),
    /// Gives a user, which comes first, a role.
    GrantRole(String, String),
    /// Takes a role from a user, which comes first.
    RevokeRole(String, String),
    /// Adds a role without permissions.
    AddRole(String),
    /// Deletes a role, and takes it from its users.
    DeleteRole(String),
    /// Adds a permission to a role, or changes the type of the one for the same keys.
    GrantPermission(String, Permission),
    /// Removes the permission for these keys, whatever its type.
    RevokePermission(String, Permission),
    /// Whether clients must log in. Only the key space `default` can do without, while the default user has no password.
    Enable(bool),
}

/// Why such a call is refused. Clients recognize etcd's texts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the texts explain them")]
pub enum AuthError {
    #[error("etcdserver: user name already exists")]
    UserExists,
    #[error("etcdserver: user name not found")]
    UserNotFound,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("etcdserver: root user does not exist")]
    NoRootUser,
    #[error("etcdserver: root user does not have root role")]
    NoRootRole,
    #[error("etcdserver: invalid auth management")]
    Invalid,
    #[error("quorate: the name of a user or a role has up to 512 bytes, and no spaces or control characters")]
    InvalidName,
    #[error(
        "quorate: only the key space default can do without logins, and only while the default user has no password"
    )]
    AlwaysEnabled,
    #[error("quorate: the key space has too many users and roles")]
    TooMany,
    #[error("quorate: a user may have at most {ROLES_MAX} roles")]
    TooManyRoles,
    #[error("etcdserver: permission denied")]
    Denied,
    #[error(
        "quorate: the default user is bound to this key space, and needs no password; change that with ACL SETUSER"
    )]
    DefaultIsBound,
}

impl From<AuthError> for ChangeError {
    fn from(error: AuthError) -> Self {
        Self(error.to_string())
    }
}

/// An [`AuthChange`] in its key space.
#[derive(Clone, Debug)]
pub struct EtcdChange {
    key_space: Name,
    call: AuthChange,
    /// The name and the generation of the caller. Its rights may end while the change waits for its turn.
    by: (Vec<u8>, u64),
    /// For a call about a user: its name, and the rules that set its password.
    pub(crate) rules: Option<Rules>,
}

impl AuthChange {
    /// The change of the table that a user makes by this call in a key space.
    ///
    /// # Errors
    /// If a user's name is invalid.
    pub fn within(self, key_space: &Name, by: &User) -> Result<Change, ChangeError> {
        let user = match &self {
            Self::AddUser(name, password) | Self::SetPassword(name, password) => Some((name, *password)),
            Self::DeleteUser(name) | Self::GrantRole(name, _) | Self::RevokeRole(name, _) => {
                Some((name, None))
            }
            _ => None,
        };
        let rules = user.map(|(name, password): (&String, Option<Digest>)| {
            let password = password.map(|digest| format!("#{}", hex(&digest.0)));
            let words = ["resetpass"].into_iter().chain(password.as_deref());
            Rules::new(name.as_bytes(), words.map(str::as_bytes))
        });
        Ok(Change::Etcd(Box::new(EtcdChange {
            rules: rules.transpose().map_err(|_| AuthError::InvalidName)?,
            key_space: key_space.clone(),
            call: self,
            by: (by.name().to_vec(), by.generation()),
        })))
    }
}

/// As `etcdctl` has the call, without a password. This is for the audit log.
impl fmt::Display for AuthChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = |it: &Permission| format!("{} {}", it.key.escape_ascii(), it.range_end.escape_ascii());
        match self {
            Self::AddUser(name, _) => write!(f, "user add {name}"),
            Self::SetPassword(name, _) => write!(f, "user passwd {name}"),
            Self::DeleteUser(name) => write!(f, "user delete {name}"),
            Self::GrantRole(name, role) => write!(f, "user grant-role {name} {role}"),
            Self::RevokeRole(name, role) => write!(f, "user revoke-role {name} {role}"),
            Self::AddRole(role) => write!(f, "role add {role}"),
            Self::DeleteRole(role) => write!(f, "role delete {role}"),
            Self::GrantPermission(role, it) => {
                let kind = usize::try_from(it.perm_type).ok();
                let kind = kind.and_then(|kind| ["read", "write", "readwrite"].get(kind));
                write!(
                    f,
                    "role grant-permission {role} {} {}",
                    kind.unwrap_or(&"?"),
                    keys(it)
                )
            }
            Self::RevokePermission(role, it) => write!(f, "role revoke-permission {role} {}", keys(it)),
            Self::Enable(true) => f.write_str("auth enable"),
            Self::Enable(false) => f.write_str("auth disable"),
        }
    }
}

impl Table {
    /// The users that are bound to one of etcd's key spaces.
    pub fn users_of(&self, key_space: &Name) -> impl Iterator<Item = &User> {
        self.users()
            .filter(move |user| user.etcd_key_space() == Some(key_space))
    }

    /// The user with this name, if it is bound to the key space. The default user belongs to the cluster even then.
    ///
    /// # Errors
    /// If there is none.
    pub fn user_of(&self, key_space: &Name, name: &str) -> Result<&User, AuthError> {
        let user = self
            .get(name.as_bytes())
            .filter(|user| user.name() != DEFAULT)
            .filter(|user| user.etcd_key_space() == Some(key_space));
        user.map(|user| &**user).ok_or(AuthError::UserNotFound)
    }

    /// The names of a key space's roles.
    pub fn roles_of(&self, key_space: &Name) -> impl Iterator<Item = &str> {
        let own = self.roles.keys().filter(move |(of, _)| of == key_space);
        own.map(|(_, name)| name.as_str())
    }

    /// The permissions of a role.
    ///
    /// # Errors
    /// If the key space has no such role.
    pub fn role(&self, key_space: &Name, name: &str) -> Result<&[Permission], AuthError> {
        let role = self.roles.get(&(key_space.clone(), name.to_owned()));
        role.map(|role| &role.permissions[..])
            .ok_or(AuthError::RoleNotFound)
    }

    /// Whether a user of this key space can be given a role of this name.
    pub(crate) fn knows_role(&self, key_space: &Name, name: &str) -> bool {
        name == ROOT || self.role(key_space, name).is_ok()
    }

    /// Whether etcd's clients can use the key space `default` without a login.
    #[must_use]
    pub fn is_open_to_etcd(&self) -> bool {
        self.default_user().is_open() && self.default_user().is_granted(KeySpace::Etcd)
    }

    /// Whether `auth enable` has shut the default user out, and nobody is left who could undo that by etcd's calls.
    fn lacks_root(&self) -> bool {
        let is_root = |user: &User| user.is_on() && user.is_root_of(&Name::DEFAULT);
        self.default_user().is_open() && !self.is_open_to_etcd() && !self.users().any(is_root)
    }

    /// The size of a key space's users and roles in the table.
    fn bytes_of(&self, key_space: &Name) -> usize {
        let roles = self
            .roles
            .iter()
            .filter(|((of, _), _)| of == key_space)
            .map(encode_role);
        self.users_of(key_space)
            .map(User::encode)
            .chain(roles)
            .map(|line| line.len())
            .sum()
    }

    pub(crate) fn apply_etcd(&mut self, change: &EtcdChange, number: u64) -> Result<(), ChangeError> {
        let caller = self
            .get(&change.by.0)
            .filter(|user| user.generation() == change.by.1);
        if !caller.is_some_and(|user| user.is_on() && user.administers(&change.key_space)) {
            return Err(AuthError::Denied.into());
        }
        let (bytes_before, lacked_root) = (self.bytes(), self.lacks_root());
        match (&change.call, &change.rules) {
            (AuthChange::Enable(is_on), _) => self.enable(&change.key_space, *is_on)?,
            (_, Some(rules)) => self.change_user(change, rules, number)?,
            (_, None) => self.change_role(change)?,
        }
        if self.lacks_root() && !lacked_root {
            return Err(AuthError::Invalid.into());
        } else if self.bytes() > bytes_before
            && self.bytes() + self.bytes_of(&change.key_space) / 3 > TABLE_BYTES_MAX
        {
            return Err(AuthError::TooMany.into());
        }
        Ok(())
    }

    fn change_user(&mut self, change: &EtcdChange, password: &Rules, number: u64) -> Result<(), ChangeError> {
        let key_space = &change.key_space;
        let known = |name| self.user_of(key_space, name).cloned();
        let user = match &change.call {
            AuthChange::AddUser(name, _) if self.get(name.as_bytes()).is_some() => {
                Err(AuthError::UserExists)?
            }
            AuthChange::AddUser(name, _) if !is_role_name(name) => Err(AuthError::InvalidName)?,
            AuthChange::AddUser(name, _) => {
                User::bound(name.as_bytes(), number, key_space).delegated(password)?
            }
            AuthChange::SetPassword(name, _) => known(name)?.delegated(password)?,
            AuthChange::GrantRole(name, role) => {
                let mut user = known(name)?;
                if !self.knows_role(key_space, role) {
                    return Err(AuthError::RoleNotFound.into());
                }
                user.roles.insert(role.clone());
                if user.roles.len() > ROLES_MAX {
                    return Err(AuthError::TooManyRoles.into());
                }
                user
            }
            AuthChange::RevokeRole(name, role) => {
                let mut user = known(name)?;
                user.roles.take(role).ok_or(AuthError::RoleNotGranted)?;
                user
            }
            AuthChange::DeleteUser(name) => {
                known(name)?;
                self.remove(name.as_bytes());
                return Ok(());
            }
            other => unreachable!("{other:?} is about no user"),
        };
        self.put(user);
        Ok(())
    }

    fn change_role(&mut self, change: &EtcdChange) -> Result<(), AuthError> {
        let id = |name: &String| (change.key_space.clone(), name.clone());
        let position = |all: &[Permission], it: &Permission| {
            all.binary_search_by_key(&(&it.key, &it.range_end), |other| (&other.key, &other.range_end))
        };
        match &change.call {
            AuthChange::AddRole(name) if !is_role_name(name) => return Err(AuthError::InvalidName),
            AuthChange::AddRole(name) if self.roles.contains_key(&id(name)) => {
                return Err(AuthError::RoleExists);
            }
            AuthChange::AddRole(name) => drop(self.roles.insert(id(name), Role::new(Vec::new()))),
            AuthChange::DeleteRole(name) => {
                self.roles.remove(&id(name)).ok_or(AuthError::RoleNotFound)?;
                let holders = self
                    .users_of(&change.key_space)
                    .filter(|user| user.roles.contains(name));
                for mut user in Vec::from_iter(holders.cloned()) {
                    user.roles.remove(name);
                    self.put(user);
                }
            }
            AuthChange::GrantPermission(_, it) if !is_valid_permission(it) => return Err(AuthError::Invalid),
            AuthChange::GrantPermission(name, it) => {
                let mut all = self.role(&change.key_space, name)?.to_vec();
                match position(&all, it) {
                    Ok(at) => all[at].perm_type = it.perm_type,
                    Err(at) => all.insert(at, it.clone()),
                }
                self.roles.insert(id(name), Role::new(all));
            }
            AuthChange::RevokePermission(name, it) => {
                let mut all = self.role(&change.key_space, name)?.to_vec();
                all.remove(position(&all, it).map_err(|_| AuthError::PermissionNotGranted)?);
                self.roles.insert(id(name), Role::new(all));
            }
            other => unreachable!("{other:?} is about no role"),
        }
        self.follow_roles();
        Ok(())
    }

    /// Takes the grant for etcd's keys from the default user, or gives it back. Its other key spaces stay open.
    fn enable(&mut self, key_space: &Name, is_on: bool) -> Result<(), AuthError> {
        if self.default_user().is_open() && self.default_user().etcd_key_space() == Some(key_space) {
            return if is_on {
                Err(AuthError::DefaultIsBound)
            } else {
                Ok(())
            };
        } else if *key_space != Name::DEFAULT
            || !self.default_user().is_open()
            || self.default_user().etcd_key_space().is_some()
        {
            return if is_on {
                Ok(())
            } else {
                Err(AuthError::AlwaysEnabled)
            };
        }
        let default = self.default_user().with_etcd(!is_on).ok_or(AuthError::Invalid)?;
        self.put(default);
        match self.lacks_root() {
            false => Ok(()),
            true if self.user_of(key_space, ROOT).is_ok() => Err(AuthError::NoRootRole),
            true => Err(AuthError::NoRootUser),
        }
    }
}
