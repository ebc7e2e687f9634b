//! ONCE session ids, which are bound to the user who opened the session (S7).
//!
//! ```text
//! mark:4  opened_ms:44  random:52  check:28     the check is a hash of the rest and the owner
//! ```
//!
//! The mark distinguishes these ids from those of older releases and of nodes, which have no owner. In those the same
//! bits are part of the time, and would denote a time that no shard accepts. So no id that was ever used is mistaken
//! for an owned one, and ids without an owner reach the shards unchanged.
//!
//! Shards know an owned session by its id without the mark, and by sequence numbers from 2^63 on. Clients cannot send
//! such numbers, so removing the mark gives no access to another user's answers.
//!
//! Codes such as S7 name rules in `docs/internals/rules.md`.

use quorate_acl::User;
use quorate_proto::Session;
use quorate_request::session_of_raw;
use siphasher::sip::SipHasher24;

use crate::failure::Failure;

const MARK_BITS: u128 = 0xf << 124;
const MARK: u128 = 0xa << 124;
const CHECK_BITS: u128 = (1 << 28) - 1;
const OWNED_NUMBERS: u64 = 1 << 63;

/// Binds a new id to its owner.
pub(crate) fn owned_by(id: u128, user: &User) -> u128 {
    let rest = MARK | id & !MARK_BITS & !CHECK_BITS;
    let check = SipHasher24::new_with_key(&rest.to_le_bytes())
        .hash(&[&user.generation().to_le_bytes()[..], user.name()].concat());
    rest | u128::from(check) & CHECK_BITS
}

/// The identity under which shards know a write that `user` sends with this id and `seq`. It must not depend on the
/// cluster's version: a retry has to find its first run across an upgrade, and on a node that has not heard of the
/// upgrade.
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
