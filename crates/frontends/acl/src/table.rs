//! The cluster's table of ACL users and etcd roles, and the changes to it. A change yields a new table, which is
//! stored and sent to every store as a whole, in lines of text:
//!
//! ```text
//! 1 HASH HASH ...                                         the format, and the past values of `requirepass`
//! NAME <tab> BORN <tab> EXPIRES <tab> FLAGS <tab> RULES   for each user; further selectors and grants follow
//! ...                                                     then a line for each role
//! ```
//!
//! Changes are numbered, and `BORN` is the number of the one that created the user.
//! `docs/internals/formats-engine.md` has the details.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model_etcd::Name;

use crate::backup::Restored;
use crate::etcd::{AuthError, EtcdChange};
use crate::password::{SlowHash, from_hex, hex};
use crate::roles::{Granted, ROLES_MAX, Roles, decode_role, encode_role, is_role_line};
use crate::rule::{ChangeError, Rules};
use crate::user::User;

/// The user of connections that have not logged in.
pub const DEFAULT: &[u8] = b"default";

const FORMAT: &str = "1";
/// The size limit of the table. Each change sends the whole table to every store.
pub(crate) const BYTES_MAX: usize = 1 << 20;
/// How many past values of the setting `requirepass` are remembered.
const SETTINGS_MAX: usize = 64;

/// A change of the users.
#[derive(Clone, Debug)]
pub enum Change {
    /// `ACL SETUSER`.
    Set(Rules),
    /// `ACL DELUSER`.
    Delete(Vec<Vec<u8>>),
    /// Deletes the roles of a key space, and sets these users `off`; see [`Table::eviction`].
    Evict(Name, Vec<Vec<u8>>),
    /// One of etcd's calls.
    Etcd(Box<EtcdChange>),
    /// Creates a join token: a user that expires at this wall-clock time.
    Token(Rules, u64),
    /// The password from a node's setting `requirepass`. Each value is applied only once, so that a restart does not
    /// bring back a password that was replaced.
    Setting(Rules),
    /// The users of a backup.
    Restore(Restored),
}

impl Change {
    /// The change's rules, whose passwords must be [hashed](Rules::hash) before it is applied.
    pub fn rules_mut(&mut self) -> Option<&mut Rules> {
        match self {
            Self::Set(rules) | Self::Token(rules, _) | Self::Setting(rules) => Some(rules),
            Self::Etcd(change) => change.rules.as_mut(),
            Self::Delete(_) | Self::Evict(..) | Self::Restore(_) => None,
        }
    }

    /// The names of the users that the change affects.
    #[must_use]
    pub fn names(&self) -> &[Vec<u8>] {
        match self {
            Self::Set(rules) | Self::Token(rules, _) | Self::Setting(rules) => {
                std::slice::from_ref(&rules.user)
            }
            Self::Etcd(change) => {
                (change.rules.as_ref()).map_or(&[], |rules| std::slice::from_ref(&rules.user))
            }
            Self::Delete(names) | Self::Evict(_, names) => names,
            Self::Restore(restored) => restored.names(),
        }
    }
}

/// All users, and etcd's roles. The default user always exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    /// Each user with its encoded line, so that a change encodes and decodes only the users that it touches.
    users: BTreeMap<Vec<u8>, (Arc<User>, Vec<u8>)>,
    pub(crate) roles: Roles,
    /// The hashes of the `requirepass` values that [`Change::Setting`] has applied, newest first. A value that is
    /// listed here is not applied again.
    settings: Vec<SlowHash>,
}

impl Default for Table {
    /// As in a new Redis: the default user needs no password and may do everything.
    fn default() -> Self {
        let mut table = Self {
            users: BTreeMap::new(),
            roles: Roles::new(),
            settings: Vec::new(),
        };
        table.put(User::open(DEFAULT));
        table
    }
}

impl Table {
    /// The user with this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name).map(|(user, _)| user)
    }

    /// The default user.
    #[must_use]
    pub fn default_user(&self) -> &Arc<User> {
        &self.users[DEFAULT].0
    }

    /// The cluster id that a user's passwords are [salted](SlowHash::of) with, if it is not this cluster's. A user
    /// restored from another cluster's backup keeps that id, since the passwords are not available for rehashing.
    #[must_use]
    pub fn salt(&self, name: &[u8]) -> Option<u128> {
        self.get(name)?.salt
    }

    /// All users, by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values().map(|(user, _)| &**user)
    }

    /// The change that must be in force before an etcd key space is deleted, if any. It disables the users that are bound
    /// to it, who would otherwise get the next key space of that name, and deletes its roles.
    #[must_use]
    pub fn eviction(&self, key_space: &Name) -> Option<Change> {
        let bound = (self.users_of(key_space)).filter(|user| user.is_on() || !user.roles.is_empty());
        let names = Vec::from_iter(bound.map(|user| user.name.clone()));
        (!names.is_empty() || self.roles_of(key_space).next().is_some())
            .then(|| Change::Evict(key_space.clone(), names))
    }

    /// Returns the table with a change applied. Join tokens that have expired by `wall_ms` are dropped.
    ///
    /// `number` is the change's sequence number. A user that the change creates records it, which tells that user
    /// from a deleted one of the same name.
    ///
    /// # Errors
    /// If the change is refused.
    pub fn changed(&self, change: &Change, number: u64, wall_ms: u64) -> Result<Self, ChangeError> {
        let mut table = self.clone();
        match change {
            Change::Set(rules) => table.put(self.with_rules(rules, number)?),
            Change::Token(rules, end_ms) => {
                let mut user = self.with_rules(rules, number)?;
                user.expires_ms = Some(*end_ms);
                table.put(user);
            }
            Change::Setting(rules) => {
                let hash = rules.rules.iter().find_map(|rule| rule.hash);
                let Some(hash) = hash.filter(|hash| !self.settings.contains(hash)) else {
                    return Ok(table);
                };
                table.settings.insert(0, hash);
                table.settings.truncate(SETTINGS_MAX);
                table.put(self.with_rules(rules, number)?);
            }
            Change::Etcd(change) => table.apply_etcd(change, number)?,
            Change::Evict(key_space, names) => {
                table.roles.retain(|(of, _), _| of != key_space);
                for user in names.iter().filter_map(|name| self.get(name)) {
                    let mut user = User::clone(user);
                    user.disable();
                    user.roles.clear();
                    table.put(user);
                }
            }
            Change::Restore(restored) => restored.apply(&mut table, number),
            Change::Delete(names) if names.iter().any(|name| name == DEFAULT) => {
                return Err(ChangeError("The 'default' user cannot be removed".into()));
            }
            Change::Delete(names) => names.iter().for_each(|name| table.remove(name)),
        }
        table.users.retain(|_, (user, _)| !user.has_expired(wall_ms));
        if table.bytes() > BYTES_MAX {
            return Err(ChangeError(format!(
                "the users and their rules would take more than {BYTES_MAX} bytes"
            )));
        }
        Ok(table)
    }

    /// Sets `ruled_ms`, the time at which a user's permissions last changed, to `wall_ms` in each user whose rules
    /// differ from those in `before`. The stored reply of an exactly-once write is shown to a user only if it cannot
    /// have lost access to any key since its session began, which this time tells.
    pub fn date_rules(&mut self, before: &Self, wall_ms: u64) {
        for earlier in before.users() {
            if let Some(user) = self
                .get(&earlier.name)
                .filter(|user| user.selectors() != earlier.selectors())
            {
                let mut user = User::clone(user);
                user.ruled_ms = user.ruled_ms.max(wall_ms);
                self.put(user);
            }
        }
    }

    /// The user that `rules` names, with them applied. If there is none yet, it is created by change `number`.
    fn with_rules(&self, rules: &Rules, number: u64) -> Result<User, ChangeError> {
        let known = self.get(&rules.user).map(|user| User::clone(user));
        let user = known
            .unwrap_or_else(|| User::new(&rules.user, number))
            .with_rules(rules)?;
        if user.roles.len() > ROLES_MAX {
            return Err(AuthError::TooManyRoles.into());
        }
        let is_known = |role: &&str| user.etcd_key_space().is_some_and(|of| self.knows_role(of, role));
        if let Some(role) = user.roles().find(|role| !is_known(role)) {
            return Err(ChangeError(format!(
                "the user must be bound by etcd=NAME to a key space that has the role {role}"
            )));
        }
        Ok(user)
    }

    pub(crate) fn put(&mut self, mut user: User) {
        user.granted = granted_to(&self.roles, &user);
        debug_assert!(user.is_read_as_written(), "{user:?}");
        let line = user.encode();
        self.users.insert(user.name.clone(), (Arc::new(user), line));
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        self.users.remove(name);
    }

    /// Refreshes each user's copy of the permissions of its roles, after the roles have changed.
    pub(crate) fn follow_roles(&mut self) {
        for (user, _) in self.users.values_mut().filter(|(user, _)| !user.roles.is_empty()) {
            let granted = granted_to(&self.roles, user);
            if !granted
                .0
                .iter()
                .map(Arc::as_ptr)
                .eq(user.granted.0.iter().map(Arc::as_ptr))
            {
                Arc::make_mut(user).granted = granted;
            }
        }
    }

    /// The size of the lines of users and roles.
    pub(crate) fn bytes(&self) -> usize {
        let roles = self.roles.iter().map(|role| encode_role(role).len());
        self.users.values().map(|(_, line)| line.len()).chain(roles).sum()
    }

    /// Encodes the table for storage.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let settings = self.settings.iter();
        let head = settings.fold(FORMAT.to_owned(), |head, hash| head + " " + &hex(&hash.0));
        let mut lines = vec![head.as_bytes()];
        lines.extend(self.users.values().map(|(_, line)| &line[..]));
        let roles = Vec::from_iter(self.roles.iter().map(encode_role));
        lines.extend(roles.iter().map(Vec::as_slice));
        lines.join(&b'\n')
    }

    /// Decodes a newer table, reusing this table's unchanged users. Empty input gives the default table, and invalid
    /// input `None`.
    #[must_use]
    pub fn decode_next(&self, bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let mut head = lines.next()?.split(|byte| *byte == b' ');
        head.next().filter(|format| *format == FORMAT.as_bytes())?;
        let settings = head
            .map(|digits| from_hex(digits).map(SlowHash))
            .collect::<Option<_>>()?;
        let (mut users, mut roles) = (BTreeMap::new(), Roles::new());
        for line in lines {
            if is_role_line(line) {
                let (id, role) = decode_role(line)?;
                let known = self.roles.get(&id).filter(|known| **known == role);
                roles.insert(id, known.map_or(role, Arc::clone));
                continue;
            }
            let name = line.split(|byte| *byte == b'\t').next()?;
            let user = match self.users.get(name) {
                Some((user, known)) if known == line => Arc::clone(user),
                _ => Arc::new(User::decode(line)?),
            };
            users.insert(name.to_vec(), (user, line.to_vec()));
        }
        let mut table = Self {
            users,
            roles,
            settings,
        };
        table.follow_roles();
        table.users.contains_key(DEFAULT).then_some(table)
    }
}

fn granted_to(roles: &Roles, user: &User) -> Granted {
    let of_role = |name: &String| roles.get(&(user.etcd_key_space()?.clone(), name.clone()));
    Granted(user.roles.iter().filter_map(of_role).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;

    /// The hash was computed by the reference implementation of Argon2.
    #[test]
    fn the_stored_form_stays_the_same() {
        let stored = "1\napp\t3\t0\ton #c4668b93bfb1f0d3b7851059a5b77a9d2fbd11d4decd3900067b4aa367d8c2a5\t\
                      %RW~a* resetchannels -@all +get\t~* resetchannels -@all +@hash\n\
                      default\t0\t0\ton nopass\t~* &* +@all";
        let mut rules = Rules::new(
            b"app",
            "on >word ~a* +get (~* +@hash)".split(' ').map(str::as_bytes),
        )
        .unwrap();
        rules.hash(|user, password| SlowHash::of(7, user, password));
        let table = Table::default().changed(&Change::Set(rules), 3, 0).unwrap();
        assert_eq!(String::from_utf8(table.encode()).unwrap(), stored);
        assert_eq!(
            Table::default().decode_next(stored.as_bytes()).as_ref(),
            Some(&table)
        );
        assert!(
            !table
                .get(b"app")
                .unwrap()
                .accepts(SlowHash::of(8, b"app", Digest::of(b"word")), 0)
        );
        assert_eq!(table.decode_next(stored.replacen('1', "2", 1).as_bytes()), None);
    }
}
