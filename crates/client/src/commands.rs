//! The methods of [`Client`] for strings and keys, and for resolving writes with an unknown outcome.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_client_core::{Effect, unexpected};
use tokio::task::JoinSet;

use crate::client::{Client, RoutedCommand};
use crate::replies::{count, flag, int, value};
use crate::resp::Reply;
use crate::{Error, Reason, WriteId};

/// What happens to a key's expiry when the key is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Expiry {
    /// The key never expires.
    #[default]
    Never,
    /// The key keeps its expiry.
    Keep,
    /// The key expires after this time, by the leader's clock. At least a millisecond; fractions of a millisecond are
    /// dropped.
    After(Duration),
}

/// The condition under which a key is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum When {
    /// No condition.
    #[default]
    Always,
    /// Only if it does not exist.
    Absent,
    /// Only if it exists.
    Present,
}

/// Options of [`Client::set_with`].
///
/// ```
/// use std::time::Duration;
/// use quorate_client::{Expiry, SetOptions, When};
///
/// let lease = SetOptions { when: When::Absent, expiry: Expiry::After(Duration::from_secs(30)) };
/// # let _ = lease;
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SetOptions {
    /// The condition.
    pub when: When,
    /// The expiry.
    pub expiry: Expiry,
}

/// The result of [`Client::compare_and_set`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Swapped {
    /// The key had the expected value, and has the new one now.
    Yes,
    /// The key has another value.
    Different,
    /// The key does not exist.
    Absent,
}

/// The outcome of a write, from [`Client::status`]. It is final.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Status {
    /// The write ran, with this reply.
    Ran(Reply),
    /// The write has not run and never will.
    NeverRuns,
    /// The shard has forgotten the session (the identity for exactly-once writes), and cannot tell.
    Forgotten,
}

/// Some of several writes failed. The others were applied.
#[derive(Clone, PartialEq, Debug)]
pub struct MultiError {
    /// The positions of the keys that failed, in ascending order, with the reasons.
    pub failed: Vec<(usize, Error)>,
}

impl fmt::Display for MultiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of the writes failed", self.failed.len())?;
        match self.failed.first() {
            Some((at, error)) => write!(f, "; number {at}: {error}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for MultiError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.failed.first().map(|(_, error)| error as _)
    }
}

impl Expiry {
    fn push(self, args: &mut Vec<Vec<u8>>) {
        match self {
            Self::Never => {}
            Self::Keep => args.push(b"KEEPTTL".to_vec()),
            Self::After(time) => {
                args.push(b"PX".to_vec());
                args.push(ms(time));
            }
        }
    }
}

fn ms(time: Duration) -> Vec<u8> {
    time.as_millis()
        .clamp(1, i64::MAX as u128)
        .to_string()
        .into_bytes()
}

/// See [`Error`] for the errors of all methods.
#[allow(clippy::missing_errors_doc, reason = "documented once, above")]
impl Client {
    async fn ask(&self, effect: Effect, key: &[u8], args: &[&[u8]]) -> Result<Reply, Error> {
        let key = Some(key);
        self.run(RoutedCommand { effect, key, args }).await
    }

    async fn read(&self, name: &str, key: impl AsRef<[u8]>) -> Result<Reply, Error> {
        let key = key.as_ref();
        self.ask(Effect::Read, key, &[name.as_bytes(), key]).await
    }

    async fn write(&self, name: &str, key: impl AsRef<[u8]>, args: &[&[u8]]) -> Result<Reply, Error> {
        let key = key.as_ref();
        let mut whole = vec![name.as_bytes(), key];
        whole.extend_from_slice(args);
        self.ask(Effect::Once, key, &whole).await
    }

    /// The key's value. `None` if the key does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        value(self.read("GET", key).await?)
    }

    /// Sets the key and removes its expiry.
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.write("SET", key, &[value.as_ref()]).await.map(drop)
    }

    /// Sets the key under a condition, or with an expiry. Returns whether it was set.
    pub async fn set_with(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        options: SetOptions,
    ) -> Result<bool, Error> {
        let mut more = Vec::new();
        match options.when {
            When::Always => {}
            When::Absent => more.push(b"NX".to_vec()),
            When::Present => more.push(b"XX".to_vec()),
        }
        options.expiry.push(&mut more);
        let mut args = vec![value.as_ref()];
        args.extend(more.iter().map(Vec::as_slice));
        Ok(self.write("SET", key, &args).await? != Reply::Nil)
    }

    /// Sets the key if its value is exactly `expected`.
    ///
    /// With a version number in the value this is a versioned write. To create a key, use [`When::Absent`].
    ///
    /// ```no_run
    /// use quorate_client::{Client, Swapped};
    ///
    /// /// Takes a lock. The key's value is the holder's name, or "free".
    /// async fn lock(client: &Client, me: &str) -> Result<bool, quorate_client::Error> {
    ///     Ok(client.compare_and_set("lock", "free", me).await? == Swapped::Yes)
    /// }
    /// ```
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Swapped, Error> {
        let expiry = Expiry::Never;
        self.compare_and_set_with(key, expected, value, expiry).await
    }

    /// As [`Client::compare_and_set`], with an expiry.
    pub async fn compare_and_set_with(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: Expiry,
    ) -> Result<Swapped, Error> {
        let mut more = Vec::new();
        expiry.push(&mut more);
        let mut args = vec![expected.as_ref(), value.as_ref()];
        args.extend(more.iter().map(Vec::as_slice));
        match int(self.write("CAS", key, &args).await?)? {
            1 => Ok(Swapped::Yes),
            0 => Ok(Swapped::Different),
            _ => Ok(Swapped::Absent),
        }
    }

    /// Appends to the value, and returns the new length in bytes. A missing key counts as empty.
    pub async fn append(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<u64, Error> {
        count(self.write("APPEND", key, &[value.as_ref()]).await?)
    }

    /// Adds to the value, a 64-bit integer in decimal, and returns the sum. A missing key counts as 0.
    ///
    /// Fails with [`Error::Refused`] if the value is not such an integer, or the sum does not fit into 64 bits.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        let by = by.to_string();
        int(self.write("INCRBY", key, &[by.as_bytes()]).await?)
    }

    /// Deletes the key. Returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        flag(self.write("DEL", key, &[]).await?)
    }

    /// Deletes the key. Returns its value.
    pub async fn get_delete(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        value(self.write("GETDEL", key, &[]).await?)
    }

    /// Whether the key exists.
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        flag(self.read("EXISTS", key).await?)
    }

    /// The length of the value in bytes, or 0 if the key does not exist.
    pub async fn length(&self, key: impl AsRef<[u8]>) -> Result<u64, Error> {
        count(self.read("STRLEN", key).await?)
    }

    /// Sets the key's expiry. Returns whether the key exists.
    pub async fn expire(&self, key: impl AsRef<[u8]>, after: Duration) -> Result<bool, Error> {
        flag(self.write("PEXPIRE", key, &[&ms(after)]).await?)
    }

    /// Removes the key's expiry. Returns whether it had one.
    pub async fn persist(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        flag(self.write("PERSIST", key, &[]).await?)
    }

    /// The time until the key expires. `None` if it never expires or does not exist.
    pub async fn time_to_live(&self, key: impl AsRef<[u8]>) -> Result<Option<Duration>, Error> {
        let left_ms = int(self.read("PTTL", key).await?)?;
        Ok(u64::try_from(left_ms).ok().map(Duration::from_millis))
    }

    /// The values of several keys, which may be in different shards. Each read is linearizable, but they are not all
    /// from the same moment.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let mut reads = JoinSet::new();
        let mut values = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            let (client, key) = (self.clone(), key.as_ref().to_vec());
            reads.spawn(async move { client.get(key).await.map(|value| (at, value)) });
            values.push(None);
        }
        while let Some(read) = reads.join_next().await {
            let (at, value) = read.map_err(|_| stopped(Error::Unavailable))??;
            values[at] = value;
        }
        Ok(values)
    }

    /// Sets several keys, which may be in different shards. Each is written once, but not all at the same moment.
    ///
    /// # Errors
    ///
    /// The keys that failed, with the reasons.
    pub async fn set_many<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), MultiError> {
        let writes = pairs.into_iter().map(|(key, value)| {
            let (client, key, value) = (self.clone(), key.as_ref().to_vec(), value.as_ref().to_vec());
            async move { client.set(key, value).await }
        });
        all(writes).await.map(drop)
    }

    /// Deletes several keys, which may be in different shards, and returns how many existed. Each is deleted once, but
    /// not all at the same moment.
    ///
    /// # Errors
    ///
    /// The keys that failed, with the reasons.
    pub async fn delete_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<u64, MultiError> {
        let writes = keys.into_iter().map(|key| {
            let (client, key) = (self.clone(), key.as_ref().to_vec());
            async move { client.delete(key).await }
        });
        let deleted = all(writes).await?;
        Ok(deleted.into_iter().map(u64::from).sum())
    }

    /// Resolves a write that ended with [`Error::Unknown`]. If the write has not run yet, this call also fences it:
    /// attempts that are still in flight are refused, so it never runs. After [`Status::NeverRuns`] you can safely send
    /// it again as a new write.
    pub async fn status(&self, write: &WriteId) -> Result<Status, Error> {
        let (session, seq) = (write.session.to_string(), write.seq.to_string());
        let args = [
            &b"ONCE"[..],
            b"STATUS",
            session.as_bytes(),
            seq.as_bytes(),
            &write.key,
        ];
        let reply = self.ask(Effect::Read, &write.key, &args).await?;
        let Reply::Array(parts) = reply else {
            return Err(unexpected(&reply));
        };
        match <[Reply; 2]>::try_from(parts) {
            Ok([Reply::Bulk(state), answer]) if state == b"ran" => Ok(Status::Ran(answer)),
            Ok([Reply::Bulk(state), _]) if state == b"never" => Ok(Status::NeverRuns),
            Ok([Reply::Bulk(state), _]) if state == b"forgotten" => Ok(Status::Forgotten),
            Ok([state, _]) => Err(unexpected(&state)),
            Err(parts) => Err(unexpected(&Reply::Array(parts))),
        }
    }
}

/// Runs writes concurrently.
async fn all<T: Send + 'static>(
    writes: impl Iterator<Item = impl Future<Output = Result<T, Error>> + Send + 'static>,
) -> Result<Vec<T>, MultiError> {
    let mut running = JoinSet::new();
    for (at, write) in writes.enumerate() {
        running.spawn(async move { (at, write.await) });
    }
    let (mut answers, mut failed) = (Vec::new(), Vec::new());
    let mut unfinished: BTreeSet<usize> = (0..running.len()).collect();
    while let Some(ended) = running.join_next().await {
        // A task that was cancelled does not say which write it ran.
        let Ok((at, result)) = ended else { continue };
        unfinished.remove(&at);
        match result {
            Ok(answer) => answers.push(answer),
            Err(error) => failed.push((at, error)),
        }
    }
    let unknown = |reason| Error::Unknown { reason, write: None };
    failed.extend(unfinished.into_iter().map(|at| (at, stopped(unknown))));
    failed.sort_by_key(|(at, _)| *at);
    if failed.is_empty() {
        Ok(answers)
    } else {
        Err(MultiError { failed })
    }
}

/// The error of a task that was ended by the runtime.
fn stopped(kind: impl FnOnce(Reason) -> Error) -> Error {
    kind(Reason::Server("the client is shutting down".to_owned()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_write_whose_task_dies_is_reported_at_its_own_position() {
        let writes = (0..3).map(|at| async move {
            assert_ne!(at, 1, "this task dies");
            Ok(())
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let failed = runtime.block_on(super::all(writes)).unwrap_err().failed;
        assert!(
            matches!(failed[..], [(1, super::Error::Unknown { .. })]),
            "{failed:?}"
        );
    }
}
