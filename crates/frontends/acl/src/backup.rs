//! Users on their way into a backup and out of it. There they have the stored form of a table, and every salt is named.

use quorate_proto::Feature;

use crate::rule::{ChangeError, feature_of, has_spaces};
use crate::table::{BYTES_MAX, DEFAULT, Table};
use crate::user::User;

/// What a restore does with a user that is there already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Existing {
    /// It stays as it is.
    Keep,
    /// It gets the passwords and rules of the backup. Its connections follow them, as after `ACL SETUSER`.
    Replace,
}

/// The users that a backup brings to a table.
#[derive(Clone, Debug)]
pub struct Restored {
    names: Vec<Vec<u8>>,
    users: Vec<User>,
    existing: Existing,
}

impl Table {
    /// What a backup of the cluster with this id holds.
    #[must_use]
    pub fn dump(&self, cluster: u128) -> Vec<u8> {
        let mut dumped = Self::default();
        for mut user in self.users().filter(|user| counts(user)).cloned() {
            user.salt = user.salt.or(user.has_passwords().then_some(cluster));
            dumped.put(user);
        }
        dumped.encode()
    }

    fn takes(&self, user: &User, existing: Existing) -> bool {
        existing == Existing::Replace || !self.get(&user.name).is_some_and(|known| counts(known))
    }
}

/// Join tokens belong to their cluster. A default user that nobody has set up counts as absent: it neither unlocks a cluster nor
/// keeps a new one open.
fn counts(user: &User) -> bool {
    user.expires_ms.is_none() && (user.name != DEFAULT || *user != User::open(DEFAULT))
}

impl Restored {
    /// Reads a [dump](Table::dump), for the table of the cluster with this id.
    ///
    /// # Errors
    /// If the bytes are not one.
    pub fn read(dump: &[u8], table: &Table, cluster: u128, existing: Existing) -> Result<Self, ChangeError> {
        // A node stops at a stored table that it cannot read.
        let is_sound =
            |user: &User| !has_spaces(&user.name) && User::decode(&user.encode()).as_ref() == Some(user);
        // With their salts, users take more room than in their table.
        let dumped = Some(dump)
            .filter(|dump| (1..=2 * BYTES_MAX).contains(&dump.len()))
            .and_then(|dump| table.decode_next(dump))
            .filter(|dumped| dumped.users().all(is_sound))
            .ok_or_else(|| ChangeError("the users are damaged, or of a newer version".into()))?;
        let mut users = Vec::from_iter(
            dumped
                .users()
                .filter(|user| counts(user) && table.takes(user, existing))
                .cloned(),
        );
        for user in &mut users {
            user.salt.take_if(|salt| *salt == cluster);
        }
        Ok(Self {
            names: users.iter().map(|user| user.name.clone()).collect(),
            users,
            existing,
        })
    }

    /// Their names.
    #[must_use]
    pub fn names(&self) -> &[Vec<u8>] {
        &self.names
    }

    /// What all nodes must know before they are stored, because of the commands that their rules name.
    #[must_use]
    pub fn feature(&self) -> Feature {
        let rules = Vec::from_iter(
            self.users
                .iter()
                .flat_map(User::selectors)
                .map(|selector| selector.describe("~")),
        );
        feature_of(rules.iter().map(Vec::as_slice))
    }

    /// `number` is that of the change. Another one may have come since they were read.
    pub(crate) fn apply(&self, table: &mut Table, number: u64) {
        for mut user in self.users.iter().cloned() {
            if table.takes(&user, self.existing) {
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
        // It was hashed before the restore.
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
