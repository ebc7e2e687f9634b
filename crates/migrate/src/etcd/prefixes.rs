//! The part of an etcd's keys that an import or a comparison is about.

use bytes::Bytes;
use quorate_model_etcd::Keys;
use quorate_model_etcd::messages::etcd::{Permission, RangeRequest, RangeResponse};

/// The keys with any of some prefixes. The default has all keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prefixes(
    /// They ascend, and none begins with another. There is at least one, which may be empty.
    Vec<Bytes>,
);

impl Default for Prefixes {
    fn default() -> Self {
        Self(vec![Bytes::new()])
    }
}

impl Prefixes {
    /// Without any prefix, it has all keys.
    #[must_use]
    pub fn new(mut prefixes: Vec<Bytes>) -> Self {
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, kept| longer.starts_with(kept));
        if prefixes.is_empty() {
            Self::default()
        } else {
            Self(prefixes)
        }
    }

    /// Whether it has all keys.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.first().is_empty()
    }

    pub(super) fn first(&self) -> &Bytes {
        &self.0[0]
    }

    /// The form in which a key space stores them, which is empty for all keys.
    pub(super) fn stored(&self) -> &[Bytes] {
        if self.is_all() { &[] } else { &self.0 }
    }

    /// The prefix that a key has, if any.
    pub(super) fn of(&self, key: &[u8]) -> Option<&Bytes> {
        self.0.iter().find(|prefix| key.starts_with(prefix))
    }

    /// The longest start that all prefixes share.
    pub(super) fn common(&self) -> &[u8] {
        let (first, last) = (self.first(), &self.0[self.0.len() - 1]);
        &first[..first
            .iter()
            .zip(last)
            .take_while(|(one, other)| one == other)
            .count()]
    }

    /// Reads the next keys from one on, at a revision. The page is empty only if none is left, and has `more` unless it is
    /// known to be the last. Its count is that of one prefix.
    pub(super) fn page<E>(
        &self,
        from: &Bytes,
        revision: i64,
        mut read: impl FnMut(RangeRequest) -> Result<RangeResponse, E>,
    ) -> Result<RangeResponse, E> {
        for (nth, prefix) in self.0.iter().enumerate() {
            let [start, range_end] = Keys::with_prefix(prefix).map(Bytes::from);
            let key = start.max(from.clone());
            if !key.starts_with(prefix) {
                continue;
            }
            let mut page = read(RangeRequest {
                key,
                range_end,
                revision,
                ..RangeRequest::default()
            })?;
            if !page.kvs.is_empty() {
                page.more |= nth + 1 < self.0.len();
                return Ok(page);
            }
        }
        Ok(RangeResponse::default())
    }

    /// The parts of a permission that are under the prefixes.
    pub(super) fn parts(&self, permission: &Permission) -> impl Iterator<Item = Permission> {
        self.0.iter().filter_map(|prefix| within(permission, prefix))
    }
}

fn within(permission: &Permission, prefix: &[u8]) -> Option<Permission> {
    let [start, end] = Keys::with_prefix(prefix).map(Bytes::from);
    let range_end = match (
        Keys::of(&permission.key, &permission.range_end),
        Keys::of(&start, &end),
    ) {
        (Keys::One(key), _) => return key.starts_with(prefix).then(|| permission.clone()),
        (Keys::From(_), _) => end,
        (_, Keys::From(_)) => permission.range_end.clone(),
        _ => end.min(permission.range_end.clone()),
    };
    let key = start.max(permission.key.clone());
    Keys::of(&key, &range_end).contains(&key).then_some(Permission {
        perm_type: permission.perm_type,
        key,
        range_end,
    })
}

#[cfg(test)]
mod tests {
    use quorate_model_etcd::messages::etcd::KeyValue;

    use super::super::{ZERO, key_after};
    use super::*;

    #[test]
    fn pages_have_each_key_of_the_prefixes_once() {
        let stored = ["/a", "/a/1", "/a/2", "/a/3", "/b/1", "/c/1", "/d", "\u{7f}"];
        let read = |request: RangeRequest| {
            let mut found = stored
                .iter()
                .filter(|key| Keys::of(&request.key, &request.range_end).contains(key.as_bytes()));
            let pair = |key: &&'static str| KeyValue {
                key: (*key).into(),
                ..KeyValue::default()
            };
            let kvs = found.by_ref().take(2).map(pair).collect();
            Ok::<_, ()>(RangeResponse {
                kvs,
                more: found.next().is_some(),
                ..RangeResponse::default()
            })
        };
        for (prefixes, expected) in [
            (vec![], stored.to_vec()),
            (
                vec!["/c/", "/a/", "/a/2", "/aa", "/e"],
                vec!["/a/1", "/a/2", "/a/3", "/c/1"],
            ),
            (vec!["/none"], vec![]),
        ] {
            let (prefixes, mut next, mut keys) = (
                Prefixes::new(prefixes.into_iter().map(Bytes::from).collect()),
                Some(ZERO),
                Vec::new(),
            );
            while let Some(from) = next {
                let page = prefixes.page(&from, 1, read).unwrap();
                next = page.kvs.last().filter(|_| page.more).map(key_after);
                keys.extend(page.kvs.into_iter().map(|pair| pair.key));
            }
            assert_eq!(keys, expected);
        }
    }

    #[test]
    fn a_permission_is_cut_down_to_the_prefix() {
        let permission = |[key, range_end]: [&'static str; 2]| Permission {
            perm_type: 1,
            key: key.into(),
            range_end: range_end.into(),
        };
        for (granted, prefix, kept) in [
            (["/a/x", ""], "/a/", Some(["/a/x", ""])),
            (["/b/x", ""], "/a/", None),
            (["\0", "\0"], "/a/", Some(["/a/", "/a0"])),
            (["/", "/a/m"], "/a/", Some(["/a/", "/a/m"])),
            (["/a/m", "/z"], "/a/", Some(["/a/m", "/a0"])),
            (["/a0", "\0"], "/a/", None),
            (["/", "/a/"], "/a/", None),
            (["", "\0"], "", Some(["\0", "\0"])),
            (["/a", "/b"], "", Some(["/a", "/b"])),
        ] {
            assert_eq!(
                within(&permission(granted), prefix.as_bytes()),
                kept.map(permission),
                "{granted:?}"
            );
        }
    }
}
