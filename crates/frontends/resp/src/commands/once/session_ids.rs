//! The ids of ONCE, which say whose they are (S7).
//!
//! ```text
//! mark:4  opened_ms:44  random:52  check:28     the check is a hash of the rest and the owner
//! ```
//!
//! In an id of an older version, or of a node, the mark would be a time that no shard takes. So none that has ever run
//! is mistaken for one with an owner, and all of them reach the shards as they always did.
//!
//! Shards know an owned session by its id without the mark, and by numbers from 2^63 on. Clients cannot send those, so it
//! gains nothing to take the mark off.

use quorate_acl::User;
use quorate_proto::Session;
use quorate_request::session_of_raw;
use siphasher::sip::SipHasher24;

use crate::failure::Failure;

const MARK_BITS: u128 = 0xf << 124;
const MARK: u128 = 0xa << 124;
const CHECK_BITS: u128 = (1 << 28) - 1;
const OWNED_NUMBERS: u64 = 1 << 63;

/// Gives a new id its owner.
pub(crate) fn owned_by(id: u128, user: &User) -> u128 {
    let rest = MARK | id & !MARK_BITS & !CHECK_BITS;
    let check = SipHasher24::new_with_key(&rest.to_le_bytes())
        .hash(&[&user.generation().to_le_bytes()[..], user.name()].concat());
    rest | u128::from(check) & CHECK_BITS
}

/// What shards call the write that `user` has named so. It does not depend on the cluster's version: a repeat must find its
/// first run across the switch, and at a node that has not heard of it.
pub(crate) fn identity(id: u128, seq: u64, lowest: u64, user: &User) -> Result<Session, Failure> {
    debug_assert!(seq.max(lowest) < OWNED_NUMBERS);
    let id = session_of_raw(id).unwrap_or(id);
    let (client, numbers) = if id & MARK_BITS != MARK {
        (id, 0)
    } else if id == owned_by(id, user) {
        (id & !MARK_BITS, OWNED_NUMBERS)
    } else {
        return Err(Failure::Fixed(
            "NOPERM this user has not opened the session; nothing was run",
        ));
    };
    Ok(Session {
        client,
        seq: numbers | seq,
        lowest: numbers | lowest,
        position: 0,
    })
}
