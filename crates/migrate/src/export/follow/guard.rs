//! Keeps a transaction of `export --follow` from changing a key in place after that key has expired on the *target* (the
//! Redis that is kept up to date). An SADD, for example, would create the set anew with only the new members. Keys that
//! need this protection are *guarded*.
//!
//! The keys cannot be watched themselves: a Quorate target watches only one database at a time, and each field that expires
//! would break the watch of its hash. So one guard key is watched, which expires shortly before the first of them. Its
//! expiry aborts the transaction.

use quorate_client::resp::Reply;

use crate::export::changes::{Sink as _, Transaction};
use crate::failure::Failure;
use crate::item::Key;
use crate::link::{Link, LinkError};
use crate::remote::checked_reply;

/// The guard expires this much earlier, because its shard may go by another clock than the key's.
const MARGIN_MS: i64 = 2_000;
/// The time that a transaction is given before the guard expires. It doubles with each abort.
const TRANSACTION_MS: i64 = 500;

/// The keys that have expired on the target, or would before the transaction is done.
pub(super) fn expiring(link: &mut Link, guarded: &[(Key, i64)], aborts: u32) -> Result<Vec<Key>, LinkError> {
    let (mut expiring, needed_ms) = (Vec::new(), MARGIN_MS + (TRANSACTION_MS << aborts.min(8)));
    for keys in guarded.chunks(2048) {
        for (Key { database, name }, _) in keys {
            link.push(&[b"SELECT", database.to_string().as_bytes()]);
            link.push(&[b"PTTL", name]);
        }
        for (key, _) in keys {
            checked_reply(link, "SELECT")?;
            if !matches!(checked_reply(link, "PTTL")?, Reply::Int(left_ms) if left_ms > needed_ms) {
                expiring.push(key.clone());
            }
        }
    }
    Ok(expiring)
}

/// The transaction that sets the guard, if any key needs it.
pub(super) fn setting(name: &str, guarded: &[(Key, i64)]) -> Result<Option<Transaction>, Failure> {
    let Some(at_ms) = guarded
        .iter()
        .map(|(_, deadline_ms)| deadline_ms - MARGIN_MS)
        .min()
    else {
        return Ok(None);
    };
    let mut transaction = Transaction::default();
    transaction.push(
        ["SET", name, "", "PXAT", &at_ms.to_string()]
            .map(|word| word.to_owned().into())
            .into(),
    )?;
    Ok(Some(transaction))
}

/// Watches the guard. Returns false if it has expired already.
pub(super) fn watch(link: &mut Link, name: &str) -> Result<bool, LinkError> {
    link.push(&[b"WATCH", name.as_bytes()]);
    link.push(&[b"EXISTS", name.as_bytes()]);
    checked_reply(link, "WATCH")?;
    Ok(checked_reply(link, "EXISTS")? == Reply::Int(1))
}
