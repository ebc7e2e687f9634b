//! Ordered keys: raw pairs, and the coordinator of transactions.
//!
//! Transactions follow Percolator (Peng and Dabek, 2010). The client keeps its writes until the commit. Then it locks all
//! keys (the prewrite), takes a timestamp, and commits one of them, the primary. That decides the transaction. Each lock
//! names the primary, so whoever meets the lock of a dead client can finish its work.
//!
//! The functions are `async`, but need no runtime: they only ever wait for a [`Link`]. So the simulator runs them, too.

mod commit;
mod locks;
mod range;
mod raw;
mod transaction;

use std::time::Duration;

use bytes::Bytes;
use quorate_random::SplitMix64;

use crate::resp::Reply;
use crate::{Effect, Error, Moment, backoff, unexpected};

pub use range::{Pair, Range};
pub use raw::Raw;
pub use transaction::{Snapshot, Transaction, Txn};

/// The connection to a cluster, and a clock.
pub trait Link: Clone {
    /// Runs a command on any node. Use [`Effect::Read`] for every command that is safe to run more than once.
    fn call(&self, effect: Effect, words: &[Bytes]) -> impl Future<Output = Result<Reply, Error>> + Send;

    /// Sleeps.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// The monotonic clock.
    fn now(&self) -> Moment;

    /// How long to wait for a lock, and to repeat a transaction.
    fn patience(&self) -> Duration;
}

/// Retries with backoff, until the timeout (`patience`) has passed.
struct Retries {
    since: Moment,
    failures: u32,
}

impl Retries {
    fn new(link: &impl Link) -> Self {
        Self {
            since: link.now(),
            failures: 0,
        }
    }

    /// Returns whether there is time for another attempt.
    async fn pause(&mut self, link: &impl Link) -> bool {
        self.failures += 1;
        let pause = backoff::wait(self.failures, &mut SplitMix64::new(link.now().as_nanos() as u64));
        let has_time = link.now() + pause - self.since < link.patience();
        if has_time {
            link.sleep(pause).await;
        }
        has_time
    }
}

/// The beginning of a `TXN` command.
fn txn_command(name: &'static str, numbers: &[u64]) -> Vec<Bytes> {
    let mut words = vec!["TXN".into(), name.into()];
    words.extend(numbers.iter().map(|number| Bytes::from(number.to_string())));
    words
}

async fn timestamp(link: &impl Link) -> Result<u64, Error> {
    number(&link.call(Effect::Read, &txn_command("TIMESTAMP", &[])).await?)
}

/// Timestamps that other clients have chosen may exceed RESP's integers, and then come as strings.
fn number(reply: &Reply) -> Result<u64, Error> {
    let number = match reply {
        Reply::Int(number) => u64::try_from(*number).ok(),
        Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| unexpected(reply))
}

fn string(reply: Reply) -> Result<Bytes, Error> {
    match reply {
        Reply::Bulk(bytes) => Ok(bytes.into()),
        other => Err(unexpected(&other)),
    }
}

fn items(reply: Reply) -> Result<Vec<Reply>, Error> {
    match reply {
        Reply::Array(items) => Ok(items),
        other => Err(unexpected(&other)),
    }
}

fn tuple<const N: usize>(reply: Reply) -> Result<[Reply; N], Error> {
    items(reply)?
        .try_into()
        .map_err(|items| unexpected(&Reply::Array(items)))
}

fn owned(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

fn has_code(error: &Error, code: &str) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.code() == code)
}
