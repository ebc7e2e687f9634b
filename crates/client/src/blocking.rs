//! The client for programs without an asynchronous runtime.

use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Runtime;

use crate::resp::Reply;
use crate::{
    Command, Consumer, Counters, End, Entry, EntryId, Error, Event, Expiry, MultiError, Options, Reason,
    ScriptCall, SetOptions, Shard, Status, Store, Swapped, Topic, Wait, Watch, WriteId,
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
    /// Connects like the asynchronous [`Client::connect_with`](crate::Client::connect_with).
    ///
    /// # Errors
    ///
    /// The errors of that method, and [`Error::Unavailable`] if the runtime cannot be created.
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

    /// Runs `work` with the asynchronous client, and blocks until it finishes.
    ///
    /// # Errors
    ///
    /// Any error that `work` returns.
    ///
    /// # Panics
    ///
    /// Panics inside of an asynchronous task.
    pub fn run<T>(&self, work: impl AsyncFnOnce(&crate::Client) -> Result<T, Error>) -> Result<T, Error> {
        self.runtime.block_on(work(&self.client))
    }

    /// Returns a clone of the client whose commands have this deadline. It shares all connections.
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

    /// The blocking form of [`Client::subscribe`](crate::Client::subscribe).
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn subscribe(&self, topics: impl IntoIterator<Item = Topic>) -> Result<Subscription, Error> {
        Ok(Subscription {
            inner: self.runtime.block_on(self.client.subscribe(topics))?,
            runtime: self.runtime.clone(),
        })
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

/// Generates blocking wrappers for the asynchronous client's methods of the same name.
macro_rules! blocking {
    ($(fn $name:ident$(<$generic:ident: $bound:path>)?($($arg:ident: $type:ty),*) -> $result:ty;)*) => {
        impl Client {$(
            #[doc = concat!("As [`Client::", stringify!($name), "`](crate::Client::", stringify!($name), ").")]
            pub fn $name$(<$generic: $bound>)?(&self, $($arg: $type),*) -> $result {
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
    fn eval(call: &ScriptCall) -> Result<Reply, Error>;
    fn publish(channel: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> Result<u64, Error>;
    fn push(key: impl AsRef<[u8]>, end: End, element: impl AsRef<[u8]>) -> Result<u64, Error>;
    fn pop(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>, end: End, wait: Wait
    ) -> Result<Option<(Bytes, Bytes)>, Error>;
    fn pop_and_push(
        from: (impl AsRef<[u8]>, End), to: (impl AsRef<[u8]>, End), wait: Wait
    ) -> Result<Option<Bytes>, Error>;
    fn pop_scored(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>, end: End, wait: Wait
    ) -> Result<Option<(Bytes, Bytes, f64)>, Error>;
    fn stream_add(
        key: impl AsRef<[u8]>, fields: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>
    ) -> Result<EntryId, Error>;
    fn stream_length(key: impl AsRef<[u8]>) -> Result<u64, Error>;
    fn stream_last_id(key: impl AsRef<[u8]>) -> Result<EntryId, Error>;
    fn stream_trim(key: impl AsRef<[u8]>, length: u64) -> Result<u64, Error>;
    fn stream_range(key: impl AsRef<[u8]>, ids: impl RangeBounds<EntryId>, most: u32) -> Result<Vec<Entry>, Error>;
    fn stream_read(key: impl AsRef<[u8]>, after: EntryId, most: u32, wait: Wait) -> Result<Vec<Entry>, Error>;
    fn group_create(key: impl AsRef<[u8]>, group: impl AsRef<[u8]>, after: EntryId) -> Result<bool, Error>;
    fn group_read(consumer: &Consumer, most: u32, wait: Wait) -> Result<Vec<Entry>, Error>;
    fn group_pending(consumer: &Consumer, after: EntryId, most: u32) -> Result<Vec<Entry>, Error>;
    fn group_claim(
        consumer: &Consumer, idle: Duration, from: EntryId, most: u32
    ) -> Result<(Vec<Entry>, Option<EntryId>), Error>;
    fn group_acknowledge(consumer: &Consumer, ids: impl IntoIterator<Item = EntryId>) -> Result<u64, Error>;
    fn status(write: &WriteId) -> Result<Status, Error>;
    fn command(command: &Command) -> Result<Reply, Error>;
    fn transaction(commands: &[Command]) -> Result<Vec<Reply>, Error>;
    fn watch(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Watch, Error>;
    fn transaction_if(watch: &Watch, commands: &[Command]) -> Result<Option<Vec<Reply>>, Error>;
    fn shard_of(key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error>;
    fn shard_before(key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error>;
    fn shard(id: u64) -> Result<Option<Shard>, Error>;
    fn shards_from(slot: u16, limit: u16) -> Result<Vec<Shard>, Error>;
    fn store(id: u64) -> Result<Option<Store>, Error>;
    fn timestamps(count: u32) -> Result<u64, Error>;
}

#[cfg(feature = "json")]
blocking! {
    fn json_set(key: impl AsRef<[u8]>, path: &str, value: &(impl serde::Serialize + ?Sized)) -> Result<bool, Error>;
    fn json_merge(key: impl AsRef<[u8]>, path: &str, patch: &(impl serde::Serialize + ?Sized)) -> Result<bool, Error>;
    fn json_get<T: serde::de::DeserializeOwned>(key: impl AsRef<[u8]>) -> Result<Option<T>, Error>;
    fn json_select<T: serde::de::DeserializeOwned>(key: impl AsRef<[u8]>, path: &str) -> Result<Vec<T>, Error>;
    fn json_delete(key: impl AsRef<[u8]>, path: &str) -> Result<u64, Error>;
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

/// A [`Subscription`](crate::Subscription) whose methods wait. [`Client::subscribe`] creates it.
#[derive(Debug)]
pub struct Subscription {
    // Declared before the runtime, so that the connection is closed first.
    inner: crate::Subscription,
    runtime: Arc<Runtime>,
}

#[allow(clippy::missing_errors_doc, reason = "as in the asynchronous form")]
impl Subscription {
    /// As [`Subscription::receive`](crate::Subscription::receive).
    pub fn receive(&mut self) -> Result<Event, Error> {
        self.runtime.block_on(self.inner.receive())
    }

    /// Like [`Subscription::receive`], but returns `None` if no event arrives within `time`.
    pub fn receive_within(&mut self, time: Duration) -> Result<Option<Event>, Error> {
        let receive = async { tokio::time::timeout(time, self.inner.receive()).await };
        self.runtime.block_on(receive).ok().transpose()
    }

    /// As [`Subscription::add`](crate::Subscription::add).
    pub fn add(&mut self, topic: Topic) -> Result<(), Error> {
        self.runtime.block_on(self.inner.add(topic))
    }

    /// As [`Subscription::remove`](crate::Subscription::remove).
    pub fn remove(&mut self, topic: &Topic) {
        self.runtime.block_on(self.inner.remove(topic));
    }
}
