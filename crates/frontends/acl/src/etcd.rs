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
use crate::roles::{ROOT, is_role_name, is_valid_permission};
use crate::rule::{ChangeError, Rules};
use crate::table::{BYTES_MAX, Change, Table};
use crate::user::User;

/// These calls cannot fill the table, so that a tenant's administrator leaves room for the cluster's.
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
    /// Takes it away.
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
    #[error("quorate: the name of a user or a role has no spaces or control characters")]
    InvalidName,
    #[error(
        "quorate: only the key space default can do without logins, and only while the default user has no password"
    )]
    AlwaysEnabled,
    #[error("quorate: the cluster has too many users and roles")]
    TooMany,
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
    /// For a call about a user: its name, and the rules that set its password.
    pub(crate) rules: Option<Rules>,
}

impl AuthChange {
    /// The change of the table that this call makes in a key space.
    ///
    /// # Errors
    /// If a user's name is invalid.
    pub fn within(self, key_space: &Name) -> Result<Change, ChangeError> {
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
            rules: rules.transpose()?,
            key_space: key_space.clone(),
            call: self,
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

    /// The user with this name, if it is bound to the key space.
    ///
    /// # Errors
    /// If there is none.
    pub fn user_of(&self, key_space: &Name, name: &str) -> Result<&User, AuthError> {
        let user = self
            .get(name.as_bytes())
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
        role.map(Vec::as_slice).ok_or(AuthError::RoleNotFound)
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

    pub(crate) fn apply_etcd(&mut self, change: &EtcdChange, number: u64) -> Result<(), ChangeError> {
        let (bytes_before, lacked_root) = (self.bytes(), self.lacks_root());
        match (&change.call, &change.rules) {
            (AuthChange::Enable(is_on), _) => self.enable(&change.key_space, *is_on)?,
            (_, Some(rules)) => self.change_user(change, rules, number)?,
            (_, None) => self.change_role(change)?,
        }
        if self.lacks_root() && !lacked_root {
            return Err(AuthError::Invalid.into());
        } else if self.bytes() > bytes_before.max(TABLE_BYTES_MAX) {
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
            AuthChange::AddRole(name) => drop(self.roles.insert(id(name), Vec::new())),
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
                let all = self.roles.get_mut(&id(name)).ok_or(AuthError::RoleNotFound)?;
                match position(all, it) {
                    Ok(at) => all[at].perm_type = it.perm_type,
                    Err(at) => all.insert(at, it.clone()),
                }
            }
            AuthChange::RevokePermission(name, it) => {
                let all = self.roles.get_mut(&id(name)).ok_or(AuthError::RoleNotFound)?;
                all.remove(position(all, it).map_err(|_| AuthError::PermissionNotGranted)?);
            }
            other => unreachable!("{other:?} is about no role"),
        }
        self.follow_roles();
        Ok(())
    }

    /// Takes the grant for etcd's keys from the default user, or gives it back. Its other key spaces stay open.
    fn enable(&mut self, key_space: &Name, is_on: bool) -> Result<(), AuthError> {
        if *key_space != Name::DEFAULT || !self.default_user().is_open() {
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

#[cfg(test)]
mod tests {
    use quorate_model_etcd::Keys;
    use quorate_model_etcd::messages::etcd::PermissionType;

    use super::AuthChange::*;
    use super::*;
    use crate::{Existing, Restored, Rights, SlowHash};

    fn name(text: &str) -> Name {
        Name::parse(text.as_bytes()).unwrap()
    }

    /// Also checks that the result survives being stored.
    fn apply(table: &mut Table, mut change: Change) -> Result<(), String> {
        if let Some(rules) = change.rules_mut() {
            rules.hash(|_, digest| SlowHash(digest.0));
        }
        let changed = table.changed(&change, 1, 0).map_err(|error| error.0)?;
        assert_eq!(table.decode_next(&changed.encode()).as_ref(), Some(&changed));
        *table = changed;
        Ok(())
    }

    fn call(table: &mut Table, key_space: &str, call: AuthChange) -> Result<(), String> {
        apply(table, call.within(&name(key_space)).unwrap())
    }

    fn set(table: &mut Table, user: &str, rules: &str) -> Result<(), String> {
        let rules = Rules::new(user.as_bytes(), rules.split(' ').map(str::as_bytes));
        apply(table, Change::Set(rules.unwrap()))
    }

    fn refused(error: AuthError) -> Result<(), String> {
        Err(error.to_string())
    }

    fn prefix(text: &str) -> Permission {
        let [key, range_end] = Keys::with_prefix(text.as_bytes()).map(Into::into);
        Permission {
            perm_type: PermissionType::READWRITE,
            key,
            range_end,
        }
    }

    fn may(table: &Table, user: &str, key_space: &str, key: &str) -> bool {
        let user = table.get(user.as_bytes()).unwrap();
        user.has_role_for(&name(key_space), Some(Keys::One(key.as_bytes())), Rights::BOTH)
    }

    /// The user `ann` of `alpha` has the role `app`, with the keys under `/a/`.
    fn with_ann() -> Table {
        let mut table = Table::default();
        for step in [
            AddUser("ann".into(), Some(Digest::of(b"pw"))),
            AddRole("app".into()),
            GrantRole("ann".into(), "app".into()),
            GrantPermission("app".into(), prefix("/a/")),
        ] {
            call(&mut table, "alpha", step).unwrap();
        }
        table
    }

    #[test]
    fn a_user_follows_the_changes_of_its_roles() {
        let mut table = with_ann();
        assert!(may(&table, "ann", "alpha", "/a/1") && !may(&table, "ann", "alpha", "/b"));
        call(&mut table, "alpha", RevokePermission("app".into(), prefix("/a/"))).unwrap();
        assert!(!may(&table, "ann", "alpha", "/a/1"));
        call(&mut table, "alpha", DeleteRole("app".into())).unwrap();
        call(&mut table, "alpha", AddRole("app".into())).unwrap();
        call(&mut table, "alpha", GrantPermission("app".into(), prefix(""))).unwrap();
        assert!(!may(&table, "ann", "alpha", "/a/1"), "it is another role");
    }

    #[test]
    fn no_call_and_no_role_reaches_beyond_its_key_space() {
        let mut table = with_ann();
        set(&mut table, "admin", "on >pw ~* +@all").unwrap();
        call(&mut table, "alpha", GrantRole("ann".into(), ROOT.into())).unwrap();
        assert!(may(&table, "ann", "alpha", "/b") && !may(&table, "ann", "beta", "/a/1"));
        assert!(!table.get(b"ann").unwrap().has_redis());
        for user in ["ann", "admin", "default"] {
            for step in [
                SetPassword(user.into(), None),
                DeleteUser(user.into()),
                GrantRole(user.into(), ROOT.into()),
            ] {
                assert_eq!(
                    call(&mut table, "default", step),
                    refused(AuthError::UserNotFound)
                );
            }
            assert_eq!(
                call(&mut table, "beta", AddUser(user.into(), None)),
                refused(AuthError::UserExists)
            );
        }
        assert_eq!(
            call(&mut table, "beta", DeleteRole("app".into())),
            refused(AuthError::RoleNotFound)
        );
        assert!(set(&mut table, "bob", "on etcd=beta role=app").is_err());
        assert!(set(&mut table, "bob", "on role=root").is_err());
    }

    #[test]
    fn a_user_whose_password_a_tenant_has_set_gets_no_other_keys_without_a_reset() {
        let mut table = with_ann();
        for rules in ["etcd=beta", "resetetcd", "resetpass resetetcd"] {
            assert!(
                set(&mut table, "ann", rules).unwrap_err().contains("reset"),
                "{rules}"
            );
        }
        set(&mut table, "ann", "reset on etcd=beta").unwrap();
        assert_eq!(table.get(b"ann").unwrap().passwords(), Some(0));
        set(&mut table, "bob", "on etcd=alpha role=app role=root").unwrap();
        set(&mut table, "bob", "etcd=beta").unwrap();
        assert_eq!(table.get(b"bob").unwrap().roles().count(), 0);
    }

    #[test]
    fn the_roles_end_with_their_key_space() {
        let mut table = with_ann();
        let eviction = table.eviction(&name("alpha")).unwrap();
        apply(&mut table, eviction).unwrap();
        assert!(table.eviction(&name("alpha")).is_none());
        assert_eq!(table.roles_of(&name("alpha")).count(), 0);
        assert!(!may(&table, "ann", "alpha", "/a/1"));
    }

    #[test]
    fn a_dump_restores_the_roles() {
        let (dump, mut table) = (with_ann().dump(7), Table::default());
        let restored = Restored::read(&dump, &table, 7, Existing::Keep).unwrap();
        assert!(restored.cluster_version() > 0);
        apply(&mut table, Change::Restore(restored)).unwrap();
        assert_eq!(table, with_ann());
    }

    #[test]
    fn logins_are_demanded_only_while_a_root_can_undo_that() {
        let mut table = Table::default();
        assert_eq!(
            call(&mut table, "default", Enable(true)),
            refused(AuthError::NoRootUser)
        );
        call(&mut table, "default", AddUser(ROOT.into(), None)).unwrap();
        assert_eq!(
            call(&mut table, "default", Enable(true)),
            refused(AuthError::NoRootRole)
        );
        call(&mut table, "default", GrantRole(ROOT.into(), ROOT.into())).unwrap();
        call(&mut table, "default", Enable(true)).unwrap();
        assert!(!table.is_open_to_etcd() && table.default_user().has_redis());
        assert_eq!(
            call(&mut table, "default", DeleteUser(ROOT.into())),
            refused(AuthError::Invalid)
        );
        assert_eq!(
            call(&mut table, "alpha", Enable(false)),
            refused(AuthError::AlwaysEnabled)
        );
        call(&mut table, "default", Enable(false)).unwrap();
        call(&mut table, "default", DeleteUser(ROOT.into())).unwrap();
        assert_eq!(table, Table::default());
    }

    #[test]
    fn a_tenant_leaves_room_in_the_table() {
        let mut table = with_ann();
        let mut grant = |nth: u32| {
            call(
                &mut table,
                "alpha",
                GrantPermission("app".into(), prefix(&format!("{nth:8000}"))),
            )
        };
        assert_eq!(
            (0..).map(&mut grant).find(Result::is_err),
            Some(refused(AuthError::TooMany))
        );
        set(&mut table, "admin", &format!("on ~{}", "k".repeat(60_000))).unwrap();
        call(&mut table, "alpha", DeleteRole("app".into())).unwrap();
    }
}
