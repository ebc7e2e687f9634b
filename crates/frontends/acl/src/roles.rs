//! etcd's roles: named sets of permissions for ranges of keys.
//!
//! A role belongs to one of etcd's key spaces, and only users that are bound to that key space can have it. What it allows
//! comes on top of the user's rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use quorate_model_etcd::messages::etcd::{Permission, PermissionType};
use quorate_model_etcd::{Keys, Name};

use crate::password::hex;
use crate::selector::Rights;

/// The role that may use all keys of its key space, and manage its users and roles. As in etcd, it need not be created.
pub const ROOT: &str = "root";

/// How the line of a role begins in the stored table. A user's name has no space.
const LINE: &str = "role ";
const NAME_BYTES_MAX: usize = 512;
/// No key is empty, so this is the least one.
const LEAST_KEY: &[u8] = &[0];

/// A user may have so many roles. A check goes through them all.
pub(crate) const ROLES_MAX: usize = 256;

/// The roles, by their key spaces and their names.
pub(crate) type Roles = BTreeMap<(Name, String), Arc<Role>>;

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Role {
    /// Sorted by their keys.
    pub(crate) permissions: Vec<Permission>,
    read: Ranges,
    write: Ranges,
}

impl Role {
    pub(crate) fn new(permissions: Vec<Permission>) -> Arc<Self> {
        let but = |other| Ranges::merged(permissions.iter().filter(|it| it.perm_type != other));
        Arc::new(Self {
            read: but(PermissionType::WRITE),
            write: but(PermissionType::READ),
            permissions,
        })
    }
}

/// Whether etcd's calls can give a role or a user this name. It must be one word in a rule.
pub(crate) fn is_role_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(|letter: char| letter.is_control() || letter == ' ')
}

/// Whether a permission has a known type, and names at least one key.
#[must_use]
pub fn is_valid_permission(permission: &Permission) -> bool {
    (PermissionType::READ..=PermissionType::READWRITE).contains(&permission.perm_type)
        && !permission.key.is_empty()
        && Keys::of(&permission.key, &permission.range_end).contains(&permission.key)
}

pub(crate) fn encode_role(((key_space, name), role): (&(Name, String), &Arc<Role>)) -> Vec<u8> {
    let mut line = format!("{LINE}{key_space} {name}");
    for permission in &role.permissions {
        let [key, end] = [&permission.key, &permission.range_end].map(|bytes| hex(bytes));
        line += &format!("\t{} {key} {end}", permission.perm_type);
    }
    line.into_bytes()
}

pub(crate) fn is_role_line(line: &[u8]) -> bool {
    line.starts_with(LINE.as_bytes())
}

pub(crate) fn decode_role(line: &[u8]) -> Option<((Name, String), Arc<Role>)> {
    let mut fields = str::from_utf8(line).ok()?.strip_prefix(LINE)?.split('\t');
    let (key_space, name) = fields
        .next()?
        .split_once(' ')
        .filter(|(_, name)| is_role_name(name))?;
    let permission = |field: &str| {
        let mut words = field.splitn(3, ' ');
        let permission = Permission {
            perm_type: words.next()?.parse().ok()?,
            key: HEXLOWER.decode(words.next()?.as_bytes()).ok()?.into(),
            range_end: HEXLOWER.decode(words.next()?.as_bytes()).ok()?.into(),
        };
        is_valid_permission(&permission).then_some(permission)
    };
    let role = Role::new(fields.map(permission).collect::<Option<_>>()?);
    Some(((Name::parse(key_space.as_bytes()).ok()?, name.to_owned()), role))
}

/// The roles of one user. All users of a role share it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Granted(pub(crate) Vec<Arc<Role>>);

/// Ascending ranges `[start, end)`, of which no two touch. An end of `None` is open.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Ranges(Vec<(Vec<u8>, Option<Vec<u8>>)>);

fn bounds(keys: Keys<'_>) -> (Vec<u8>, Option<Vec<u8>>) {
    match keys {
        Keys::One(key) => (key.to_vec(), Some([key, &[0]].concat())),
        Keys::From(start) => (start.to_vec(), None),
        Keys::Between(start, end) => (start.to_vec(), Some(end.to_vec())),
    }
}

impl Ranges {
    fn merged<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Self {
        let mut all = Vec::from_iter(permissions.map(|it| bounds(Keys::of(&it.key, &it.range_end))));
        all.sort_unstable();
        all.dedup_by(|(start, end), (_, last_end)| {
            let touches = last_end.as_ref().is_none_or(|last_end| *start <= *last_end);
            if touches {
                *last_end = last_end.take().zip(end.take()).map(|(one, other)| one.max(other));
            }
            touches
        });
        Self(all)
    }

    /// The end of the range that has this key, if any does.
    fn end_around(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let (_, end) = self.0[..self.0.partition_point(|(start, _)| **start <= *key)].last()?;
        let end = end.as_deref();
        end.is_none_or(|end| key < end).then_some(end)
    }
}

impl Granted {
    /// Whether all these keys are allowed; with `None`, whether any key is.
    pub(crate) fn allow(&self, keys: Option<Keys<'_>>, needed: Rights) -> bool {
        (!needed.read || self.cover(keys, |role| &role.read))
            && (!needed.write || self.cover(keys, |role| &role.write))
    }

    /// Several roles may cover a range together. So this goes from the end of one permission to that of the next.
    fn cover(&self, keys: Option<Keys<'_>>, ranges: fn(&Role) -> &Ranges) -> bool {
        let Some(keys @ (Keys::One(start) | Keys::From(start) | Keys::Between(start, _))) = keys else {
            return self.0.iter().any(|role| !ranges(role).0.is_empty());
        };
        let mut next = start.max(LEAST_KEY);
        loop {
            match self.0.iter().find_map(|role| ranges(role).end_around(next)) {
                None => return false,
                Some(Some(end)) if keys.contains(end) => next = end,
                Some(_) => return true,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    /// With borders of up to two letters, the keys of up to three show every difference.
    #[test]
    fn a_range_is_allowed_exactly_if_each_of_its_keys_is() {
        let longer = |keys: &[Vec<u8>]| {
            let each = keys
                .iter()
                .flat_map(|key| (0..3).map(move |byte| [&key[..], &[byte]].concat()));
            Vec::from_iter(each)
        };
        let short = longer(&[Vec::new()]);
        let borders = [short.clone(), longer(&short)].concat();
        let all = [borders.clone(), longer(&longer(&short))].concat();
        let mut rng = Rng::new(1);
        let mut draw = || {
            let mut pick = |count: usize| rng.below(count as u64) as usize;
            let end = borders.get(pick(borders.len() + 4)).cloned();
            Permission {
                perm_type: pick(3) as i32,
                key: borders[pick(borders.len())].clone().into(),
                range_end: end.unwrap_or_default().into(),
            }
        };
        let has = |it: &Permission, key: &[u8]| Keys::of(&it.key, &it.range_end).contains(key);
        let mut outcomes = [0; 2];
        for _ in 0..5_000 {
            let drawn = Vec::from_iter(
                std::iter::repeat_with(&mut draw)
                    .filter(is_valid_permission)
                    .take(4),
            );
            let (asked, granted) = drawn.split_first().unwrap();
            let reads = |key: &&Vec<u8>| {
                (granted.iter()).any(|it| it.perm_type != PermissionType::WRITE && has(it, key))
            };
            let expected = all.iter().filter(|key| has(asked, key)).all(|key| reads(&key));
            let read = Rights {
                read: true,
                write: false,
            };
            let found = Granted(granted.chunks(2).map(|some| Role::new(some.to_vec())).collect())
                .allow(Some(Keys::of(&asked.key, &asked.range_end)), read);
            assert_eq!(found, expected, "{asked:?} under {granted:?}");
            outcomes[usize::from(found)] += 1;
        }
        assert!(outcomes.iter().all(|count| *count > 500), "{outcomes:?}");
    }
}
