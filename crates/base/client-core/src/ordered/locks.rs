//! Percolator's lock resolution. A client that meets another transaction's lock asks that transaction's primary key for
//! its status, and then commits the lock, rolls it back, or waits.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Link, Retries, has_code, number, string, timestamp, tuple, txn_command};
use crate::resp::Reply;
use crate::{Effect, Error, Reason};

/// The transaction that holds a lock.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    start_ts: u64,
    primary: Bytes,
    ttl_ms: u64,
    /// 0 unless the lock is pessimistic.
    for_update_ts: u64,
}

/// Resolves the locks of transactions that have ended or expired, and pauses if one is alive. The caller then repeats the
/// command that has met them.
pub(super) async fn clear(link: &impl Link, locks: Vec<Reply>, retries: &mut Retries) -> Result<(), Error> {
    let mut holders = BTreeMap::<Holder, Vec<Bytes>>::new();
    for lock in locks {
        let [key, primary, start_ts, ttl_ms, for_update_ts] = tuple(lock)?;
        let holder = Holder {
            start_ts: number(&start_ts)?,
            primary: string(primary)?,
            ttl_ms: number(&ttl_ms)?,
            for_update_ts: number(&for_update_ts)?,
        };
        holders.entry(holder).or_default().push(string(key)?);
    }
    let now_ts = timestamp(link).await?;
    let mut are_gone = true;
    for (holder, keys) in holders {
        are_gone &= match resolve(link, holder, keys, now_ts).await {
            // A user without permission for the primary key can still wait for the holder.
            Err(error) if has_code(&error, "NOPERM") => false,
            result => result?,
        };
    }
    if are_gone {
        retries.failures = 0;
    }
    if retries.pause(link).await {
        Ok(())
    } else {
        Err(Error::Unavailable(Reason::Locked))
    }
}

/// Resolves one transaction's locks on `keys`. Returns false if it is still alive.
async fn resolve(link: &impl Link, holder: Holder, keys: Vec<Bytes>, now_ts: u64) -> Result<bool, Error> {
    let is_pessimistic = holder.for_update_ts > 0;
    let mut question = txn_command("STATUS", &[holder.start_ts, holder.ttl_ms, now_ts]);
    question.push(holder.primary);
    question.extend(is_pessimistic.then(|| "PESSIMISTIC".into()));
    let mut words = match link.call(Effect::Read, &question).await? {
        Reply::Simple(status) if status == "ALIVE" || !is_pessimistic => return Ok(false),
        _ if is_pessimistic => txn_command("UNLOCK", &[holder.start_ts, holder.for_update_ts]),
        commit_ts => txn_command("RESOLVE", &[holder.start_ts, number(&commit_ts)?]),
    };
    words.extend(keys);
    // If a split has divided the keys, this does nothing, and the caller meets them again shard by shard.
    link.call(Effect::Read, &words).await?;
    Ok(true)
}
