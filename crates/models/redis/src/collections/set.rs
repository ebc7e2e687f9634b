//! Redis's sets, stored as `Members`: the map from members to values that hashes and sorted sets use too.
//! Redis lists a small set of integers in ascending order (its intset encoding), and this file reproduces
//! that order.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::packed::Packed;
use super::{Collection, Members};
use crate::keys::Keys;
use crate::layout::Kind;
use crate::text::integer;

/// Redis keeps a set of up to this many integers sorted.
const SORTED_INTEGERS_MAX: u64 = 512;

/// A set: members whose values are empty.
#[derive(Default, Debug)]
pub(crate) struct Set(pub(crate) Members);

impl Set {
    /// The members in ascending order, if all are integers and Redis would keep them sorted.
    pub(crate) fn sorted_integers(&self, keys: &Keys<'_, '_>) -> Result<Option<Vec<Bytes>>, EngineError> {
        if self.0.len() > SORTED_INTEGERS_MAX {
            return Ok(None);
        }
        let mut members = Vec::new();
        for member in self.0.iter(keys) {
            let (member, _) = member?;
            if integer::parse(&member).is_none() {
                return Ok(None);
            }
            members.push(member);
        }
        Self::sort_if_integers(&mut members);
        Ok(Some(members))
    }

    /// Sorts the members of a set if Redis would keep them sorted.
    pub(crate) fn sort_if_integers(members: &mut [Bytes]) {
        let is_small = members.len() as u64 <= SORTED_INTEGERS_MAX;
        if is_small && members.iter().all(|member| integer::parse(member).is_some()) {
            members.sort_by_cached_key(|member| integer::parse(member));
        }
    }

    /// The set in the order in which the current command lists it. The result must not be stored.
    pub(crate) fn for_listing(self, keys: &Keys<'_, '_>) -> Result<Self, EngineError> {
        if keys.follows_redis_8()
            && let Some(members) = self.sorted_integers(keys)?
        {
            let members = members.into_iter().map(|member| (member, Bytes::new()));
            return Ok(Self(Members::Small(Packed::of(&Vec::from_iter(members)))));
        }
        Ok(self)
    }
}

impl Collection for Set {
    const KIND: Kind = Kind::Set;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        Members::decode(payload, slot).map(Self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn is_empty(&self) -> bool {
        self.0.len() == 0
    }
}
