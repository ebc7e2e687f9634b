//! The patterns of SORT's BY and GET options.

use bytes::Bytes;

use crate::collections::Hash;
use crate::commands::Stop;
use crate::keys::{Keys, absent_if_missed};
use crate::layout::{Kind, slot_of};

/// What a pattern stands for.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Pattern {
    /// `#`: the element itself.
    Element,
    /// A pattern without `*`, which names no key.
    Nothing,
    /// `prefix*suffix`, optionally followed by `->field`: the value of the key that has the element in place
    /// of the star.
    Key {
        before: Bytes,
        after: Bytes,
        field: Option<Bytes>,
    },
}

impl Pattern {
    /// Parses a pattern. `None` if `slot` is given and the pattern may name keys outside it.
    pub(super) fn parse(text: &Bytes, slot: Option<u16>) -> Option<Self> {
        if text == "#" {
            return Some(Self::Element);
        }
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return Some(Self::Nothing);
        };
        let before = text.slice(..star);
        if slot.is_some_and(|slot| !has_tag(&before) || slot_of(&before) != slot) {
            return None;
        }
        let after = text.slice(star + 1..);
        let arrow = after.windows(2).position(|bytes| bytes == b"->");
        Some(match arrow.filter(|arrow| arrow + 2 < after.len()) {
            Some(arrow) => Self::Key {
                before,
                after: after.slice(..arrow),
                field: Some(after.slice(arrow + 2..)),
            },
            None => Self::Key {
                before,
                after,
                field: None,
            },
        })
    }

    /// The value that the pattern names for an element; `None` if there is no such string or field.
    pub(super) fn value(&self, keys: &mut Keys<'_, '_>, element: &Bytes) -> Result<Option<Bytes>, Stop> {
        let (before, after, field) = match self {
            Self::Element => return Ok(Some(element.clone())),
            Self::Nothing => return Ok(None),
            Self::Key { before, after, field } => (before, after, field),
        };
        let key = [&before[..], element, after].concat();
        let Some(stored) = keys.find(&key)? else {
            return Ok(None);
        };
        match (stored.kind, field) {
            (Kind::String, None) => Ok(Some(keys.whole(&key, &stored)?)),
            (Kind::Hash, Some(field)) => {
                let hash: Hash = keys.unpack(&key, &stored)?;
                // In a cross-shard transaction the field may not be fetched yet. The command then runs again, and
                // going on finds the other missing ones.
                Ok(absent_if_missed(hash.get(keys, field))?)
            }
            _ => Ok(None),
        }
    }
}

/// Whether a key prefix contains a complete hash tag, which fixes the slot whatever follows.
fn has_tag(start: &[u8]) -> bool {
    let Some(open) = start.iter().position(|byte| *byte == b'{') else {
        return false;
    };
    let length = start[open + 1..].iter().position(|byte| *byte == b'}');
    length.is_some_and(|length| length > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_other_slots_are_never_named() {
        let slot = Some(slot_of(b"{k}list"));
        for allowed in ["#", "nosort", "{k}*", "a{k}b*c->d", "{k}{*}", "other->x"] {
            assert!(Pattern::parse(&allowed.into(), slot).is_some(), "{allowed}");
        }
        // An element may have a tag of its own, which counts if it comes first.
        for refused in [
            "*", "*{k}", "{*k}", "{k*}", "{}*{k}", "{}{k}*", "k*", "{other}*", "a*{k}",
        ] {
            assert_eq!(Pattern::parse(&refused.into(), slot), None, "{refused}");
            assert!(Pattern::parse(&refused.into(), None).is_some(), "{refused}");
        }
    }
}
