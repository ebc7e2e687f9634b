//! Dumps users into a backup and restores them. A dump uses the table's stored encoding, with every user's
//! salt given explicitly. In a table, password hashes are by default salted with the cluster's id, which
//! differs in a restored cluster.

use quorate_proto::Feature;

use crate::roles::Roles;
use crate::rule::{ChangeError, has_spaces};
use crate::table::{BYTES_MAX, DEFAULT, Table};
use crate::user::User;

/// What a restore does with a user that is there already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Existing {
    /// The existing user is left unchanged.
    Keep,
    /// The user gets the backup's passwords and rules. Its connections follow them, as after `ACL SETUSER`.
    Replace,
}

/// The users and roles from a backup that are to be added to a table.
#[derive(Clone, Debug)]
pub struct Restored {
    names: Vec<Vec<u8>>,
    users: Vec<User>,
    roles: Roles,
    existing: Existing,
}

impl Table {
    /// Encodes the users for a backup of the cluster with this id.
    #[must_use]
    pub fn dump(&self, cluster: u128) -> Vec<u8> {
        let mut dumped = Self::default();
        dumped.roles.clone_from(&self.roles);
        for mut user in self.users().filter(|user| is_backed_up(user)).cloned() {
            user.salt = user.salt.or(user.has_passwords().then_some(cluster));
            dumped.put(user);
        }
        dumped.encode()
    }

    fn takes(&self, user: &User, existing: Existing) -> bool {
        let is_set_up = self
            .get(&user.name)
            .is_some_and(|known| is_backed_up(known) && !only_lacks_etcd(known));
        !is_set_up || existing == Existing::Replace && !only_lacks_etcd(user)
    }
}

/// Whether this is a default user to which nothing has happened but etcd's `auth enable`. It is restored in the place of an
/// untouched one, but otherwise counts as untouched itself.
fn only_lacks_etcd(user: &User) -> bool {
    user.name == DEFAULT && user.with_etcd(true) == Some(User::open(DEFAULT))
}

/// Whether a user takes part in backups and restores. Join tokens do not, since they belong to their cluster. An
/// untouched default user counts as absent, so that it neither unlocks a secured cluster nor keeps a new one open.
fn is_backed_up(user: &User) -> bool {
    user.expires_ms.is_none() && (user.name != DEFAULT || *user != User::open(DEFAULT))
}

impl Restored {
    /// Reads a [dump](Table::dump), for the table of the cluster with this id.
    ///
    /// # Errors
    /// If the bytes are not a valid dump.
    pub fn read(dump: &[u8], table: &Table, cluster: u128, existing: Existing) -> Result<Self, ChangeError> {
        // Validated here, because a node stops if it cannot decode the stored table.
        let is_sound = |user: &User| !has_spaces(&user.name) && user.is_read_as_written();
        // With their salts, users are larger in a dump than in their table.
        let dumped = Some(dump)
            .filter(|dump| (1..=2 * BYTES_MAX).contains(&dump.len()))
            .and_then(|dump| table.decode_next(dump))
            .filter(|dumped| dumped.users().all(is_sound))
            .ok_or_else(|| ChangeError("the users are damaged, or of a newer version".into()))?;
        let backed_up = dumped.users().filter(|user| is_backed_up(user));
        let mut users = Vec::from_iter(backed_up.filter(|user| table.takes(user, existing)).cloned());
        for user in &mut users {
            user.salt.take_if(|salt| *salt == cluster);
        }
        Ok(Self {
            names: users.iter().map(|user| user.name.clone()).collect(),
            users,
            roles: dumped.roles,
            existing,
        })
    }

    /// The cluster version from which all nodes can read the users and roles.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        let is_of_etcd = |user: &User| user.is_delegated || !user.roles.is_empty();
        match self.roles.is_empty() && !self.users.iter().any(is_of_etcd) {
            true => 0,
            false => Feature::EtcdAdministration.since(),
        }
    }

    /// The names of the restored users.
    #[must_use]
    pub fn names(&self) -> &[Vec<u8>] {
        &self.names
    }

    /// Adds the users to the table, as change `number`. The table may have changed since the dump was read.
    pub(crate) fn apply(&self, table: &mut Table, number: u64) {
        for (id, role) in &self.roles {
            if self.existing == Existing::Replace || !table.roles.contains_key(id) {
                table.roles.insert(id.clone(), role.clone());
            }
        }
        table.follow_roles();
        for mut user in self.users.iter().cloned() {
            if table.takes(&user, self.existing) {
                // A replaced user keeps `born`, so that its connections stay logged in.
                user.born = table.get(&user.name).map_or(number, |known| known.born);
                table.put(user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Rules, SlowHash};

    fn rules(user: &[u8], words: &str) -> Rules {
        let mut rules = Rules::new(user, words.split(' ').map(str::as_bytes)).unwrap();
        rules.hash(|_, _| SlowHash([1; 32]));
        rules
    }

    fn restored(table: &Table, dump: &[u8], cluster: u128) -> Result<Table, ChangeError> {
        table.changed(
            &Change::Restore(Restored::read(dump, table, cluster, Existing::Replace)?),
            1,
            0,
        )
    }

    #[test]
    fn the_passwords_of_a_user_have_one_salt_through_any_clusters() {
        let (new, add) = (Table::default(), Change::Set(rules(b"app", "on >word")));
        let first = new.changed(&add, 1, 0).unwrap();
        let second = restored(&new, &first.dump(1), 2).unwrap();
        assert_eq!(restored(&new, &second.dump(2), 3).unwrap().salt(b"app"), Some(1));
        assert_eq!(restored(&new, &second.dump(2), 1), Ok(first));
        // This change was hashed before the restore.
        assert!(second.changed(&add, 2, 0).is_err());
        let reset = Change::Set(rules(b"app", "resetpass >word"));
        assert_eq!(second.changed(&reset, 2, 0).unwrap().salt(b"app"), None);
    }

    #[test]
    fn tokens_an_untouched_default_user_and_damage_change_nothing() {
        let with = |change| Table::default().changed(&change, 1, 0).unwrap();
        let locked = with(Change::Set(rules(DEFAULT, ">word")));
        let dump = with(Change::Token(rules(b"join", "on >word"), 99)).dump(1);
        assert_eq!(restored(&locked, &dump, 2).as_ref(), Ok(&locked));
        for line in [
            "\na b\t1\t0\ton\t+get",
            "\na\t1\t0\ton salt=x\t+get",
            "\na\t1\t0\ton",
        ] {
            assert!(
                restored(&locked, &[&dump[..], line.as_bytes()].concat(), 2).is_err(),
                "{line}"
            );
        }
    }
}
