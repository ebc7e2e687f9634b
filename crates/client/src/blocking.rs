//! The client for programs without an asynchronous runtime.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Runtime;

use crate::resp::Reply;
use crate::{
    Command, Counters, Error, Expiry, MultiError, Options, Reason, SetOptions, Shard, Status, Store, Swapped,
    WriteId,
};

/// A [`Client`](crate::Client) whose methods wait for their result. It has a runtime of its own, which runs on the
/// caller's thread. Clones share it, and threads may use them at the same time.
///
/// Its methods panic inside of an asynchronous task.
///
/// ```no_run
/// use quorate_client::{Options, blocking::Client};
///
/// # fn main() -> Result<(), quorate_client::Error> {
/// let client = Client::connect(["127.0.0.1:7001"], Options::default())?;
/// client.set("greeting", "hello")?;
/// println!("{} visits", client.increment("visits", 1)?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    // Declared before the runtime, so that the connections are closed first.
    client: crate::Client,
    runtime: Arc<Runtime>,
}

impl Client {
    /// As [`Client::connect_with`](crate::Client::connect_with).
    ///
    /// # Errors
    ///
    /// As there, and if the system cannot provide a runtime.
    pub fn connect<A: Into<String>>(
        nodes: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Error::Unavailable(Reason::Runtime(error.to_string())))?;
        let client = runtime.block_on(crate::Client::connect_with(nodes, options))?;
        let runtime = Arc::new(runtime);
        Ok(Self { client, runtime })
    }

    /// Runs `work` with the asynchronous client, and waits until it ends.
    ///
    /// # Errors
    ///
    /// Those of `work`.
    ///
    /// # Panics
    ///
    /// Panics inside of an asynchronous task.
    pub fn run<T>(&self, work: impl AsyncFnOnce(&crate::Client) -> Result<T, Error>) -> Result<T, Error> {
        self.runtime.block_on(work(&self.client))
    }

    /// A handle whose commands have this deadline.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self {
            client: self.client.within(deadline),
            runtime: self.runtime.clone(),
        }
    }

    /// Counts of what the client has done so far.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.client.counters()
    }

    /// As [`Client::scan`](crate::Client::scan), key by key.
    pub fn scan(&self) -> Scan {
        Scan {
            pages: Some(self.client.scan()),
            page: Vec::new().into_iter(),
            runtime: self.runtime.clone(),
        }
    }
}

/// Methods that wait for those of the same name of the asynchronous client.
macro_rules! blocking {
    ($(fn $name:ident($($arg:ident: $type:ty),*) -> $result:ty;)*) => {
        impl Client {$(
            #[doc = concat!("As [`Client::", stringify!($name), "`](crate::Client::", stringify!($name), ").")]
            pub fn $name(&self, $($arg: $type),*) -> $result {
                self.runtime.block_on(self.client.$name($($arg),*))
            }
        )*}
    };
}

blocking! {
    fn get(key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error>;
    fn set(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error>;
    fn set_with(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, options: SetOptions) -> Result<bool, Error>;
    fn compare_and_set(
        key: impl AsRef<[u8]>, expected: impl AsRef<[u8]>, value: impl AsRef<[u8]>
    ) -> Result<Swapped, Error>;
    fn compare_and_set_with(
        key: impl AsRef<[u8]>, expected: impl AsRef<[u8]>, value: impl AsRef<[u8]>, expiry: Expiry
    ) -> Result<Swapped, Error>;
    fn append(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<u64, Error>;
    fn increment(key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error>;
    fn delete(key: impl AsRef<[u8]>) -> Result<bool, Error>;
    fn get_delete(key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error>;
    fn exists(key: impl AsRef<[u8]>) -> Result<bool, Error>;
    fn length(key: impl AsRef<[u8]>) -> Result<u64, Error>;
    fn expire(key: impl AsRef<[u8]>, after: Duration) -> Result<bool, Error>;
    fn persist(key: impl AsRef<[u8]>) -> Result<bool, Error>;
    fn time_to_live(key: impl AsRef<[u8]>) -> Result<Option<Duration>, Error>;
    fn get_many(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Vec<Option<Bytes>>, Error>;
    fn set_many(pairs: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>) -> Result<(), MultiError>;
    fn delete_many(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<u64, MultiError>;
    fn status(write: &WriteId) -> Result<Status, Error>;
    fn command(command: &Command) -> Result<Reply, Error>;
    fn transaction(commands: &[Command]) -> Result<Vec<Reply>, Error>;
    fn shard_of(key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error>;
    fn shard_before(key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error>;
    fn shard(id: u64) -> Result<Option<Shard>, Error>;
    fn shards_from(slot: u16, limit: u16) -> Result<Vec<Shard>, Error>;
    fn store(id: u64) -> Result<Option<Store>, Error>;
    fn timestamps(count: u32) -> Result<u64, Error>;
}

/// Iterates over the keys, and ends after an error. [`Client::scan`] creates it.
#[derive(Debug)]
#[must_use]
pub struct Scan {
    /// `None` after an error, so that a loop that skips errors ends.
    pages: Option<crate::Scan>,
    page: std::vec::IntoIter<Bytes>,
    runtime: Arc<Runtime>,
}

impl Scan {
    /// Returns only keys that match a glob pattern, as in Redis.
    pub fn matching(mut self, pattern: impl AsRef<[u8]>) -> Self {
        self.pages = self.pages.map(|pages| pages.matching(pattern));
        self
    }
}

impl Iterator for Scan {
    type Item = Result<Bytes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(key) = self.page.next() {
                return Some(Ok(key));
            }
            match self.runtime.block_on(self.pages.as_mut()?.next_page()) {
                Ok(page) => self.page = page?.into_iter(),
                Err(error) => {
                    self.pages = None;
                    return Some(Err(error));
                }
            }
        }
    }
}
