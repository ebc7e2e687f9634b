//! etcd's roles: named sets of permissions for ranges of keys.
//!
//! A role belongs to one of etcd's key spaces, and only users that are bound to that key space can have it. What it allows
//! comes on top of the user's rules.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use quorate_model_etcd::messages::etcd::{Permission, PermissionType};
use quorate_model_etcd::{Keys, Name};

use crate::password::hex;
use crate::selector::Rights;

/// The role that may use all keys of its key space, and manage its users and roles. As in etcd, it need not be created.
pub const ROOT: &str = "root";

/// How the line of a role begins in the stored table. A user's name has no space.
const LINE: &str = "role ";
/// No key is empty, so this is the least one.
const LEAST_KEY: &[u8] = &[0];

/// The permissions of each role, by its key space and its name. They are sorted by their keys.
pub(crate) type Roles = BTreeMap<(Name, String), Vec<Permission>>;

/// Whether a role can have this name. It must be one word in a rule.
pub(crate) fn is_role_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(|letter: char| letter.is_control() || letter == ' ')
}

/// Whether a permission has a known type, and names at least one key.
#[must_use]
pub fn is_valid_permission(permission: &Permission) -> bool {
    (PermissionType::READ..=PermissionType::READWRITE).contains(&permission.perm_type)
        && !permission.key.is_empty()
        && Keys::of(&permission.key, &permission.range_end).contains(&permission.key)
}

pub(crate) fn encode_role(((key_space, name), permissions): (&(Name, String), &Vec<Permission>)) -> Vec<u8> {
    let mut line = format!("{LINE}{key_space} {name}");
    for permission in permissions {
        let [key, end] = [&permission.key, &permission.range_end].map(|bytes| hex(bytes));
        line += &format!("\t{} {key} {end}", permission.perm_type);
    }
    line.into_bytes()
}

pub(crate) fn is_role_line(line: &[u8]) -> bool {
    line.starts_with(LINE.as_bytes())
}

pub(crate) fn decode_role(line: &[u8]) -> Option<((Name, String), Vec<Permission>)> {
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
    let permissions = fields.map(permission).collect::<Option<_>>()?;
    Some((
        (Name::parse(key_space.as_bytes()).ok()?, name.to_owned()),
        permissions,
    ))
}

/// The keys that all roles of a user allow together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Allowed {
    read: Ranges,
    write: Ranges,
}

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

    fn cover(&self, keys: Keys<'_>) -> bool {
        let (Keys::One(start) | Keys::From(start) | Keys::Between(start, _)) = keys;
        let start = start.max(LEAST_KEY);
        let begun = &self.0[..self.0.partition_point(|(own, _)| **own <= *start)];
        begun
            .last()
            .is_some_and(|(_, own_end)| match (own_end.as_deref(), keys) {
                (None, _) => true,
                (Some(_), Keys::From(_)) => false,
                (Some(own_end), Keys::One(_)) => start < own_end,
                (Some(own_end), Keys::Between(_, end)) => start < own_end && end <= own_end,
            })
    }
}

impl Allowed {
    pub(crate) fn of(permissions: &[&Permission]) -> Self {
        let but = |other| Ranges::merged(permissions.iter().copied().filter(|it| it.perm_type != other));
        Self {
            read: but(PermissionType::WRITE),
            write: but(PermissionType::READ),
        }
    }

    /// Whether all these keys are allowed; with `None`, whether any key is.
    pub(crate) fn has(&self, keys: Option<Keys<'_>>, needed: Rights) -> bool {
        let has = |ranges: &Ranges| keys.map_or(!ranges.0.is_empty(), |keys| ranges.cover(keys));
        (!needed.read || has(&self.read)) && (!needed.write || has(&self.write))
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
            let found =
                Allowed::of(&Vec::from_iter(granted)).has(Some(Keys::of(&asked.key, &asked.range_end)), read);
            assert_eq!(found, expected, "{asked:?} under {granted:?}");
            outcomes[usize::from(found)] += 1;
        }
        assert!(outcomes.iter().all(|count| *count > 500), "{outcomes:?}");
    }
}
