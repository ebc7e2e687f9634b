//! The methods of [`Client`] for streams and consumer groups.

use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
use quorate_client_core::{Effect, unexpected};

use crate::client::RoutedCommand;
use crate::replies::{count, items, string, tuple};
use crate::resp::Reply;
use crate::{Client, Command, Error, Wait};

/// The id of an entry. The ids of a stream ascend. It is displayed as in Redis: `1700000000000-0`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EntryId {
    /// When the entry was added, in milliseconds since the Unix epoch.
    pub ms: u64,
    /// The sequence number within that millisecond.
    pub seq: u64,
}

impl EntryId {
    /// The id that precedes all entries.
    pub const ZERO: Self = Self { ms: 0, seq: 0 };

    fn of(reply: Reply) -> Result<Self, Error> {
        let parse = |text: &[u8]| {
            let (ms, seq) = std::str::from_utf8(text).ok()?.split_once('-')?;
            let (ms, seq) = (ms.parse().ok()?, seq.parse().ok()?);
            Some(Self { ms, seq })
        };
        let text = string(reply)?;
        parse(&text).ok_or_else(|| unexpected(&Reply::Bulk(text.into())))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// An entry of a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its id.
    pub id: EntryId,
    /// Names and values. There are none if the entry is pending but was deleted.
    pub fields: Vec<(Bytes, Bytes)>,
}

/// One of the readers that share the entries of a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Consumer {
    key: Vec<u8>,
    group: Vec<u8>,
    name: Vec<u8>,
}

impl Consumer {
    /// Names a consumer in a group of the stream at `key`. The server creates it when it first reads.
    pub fn new(key: impl AsRef<[u8]>, group: impl AsRef<[u8]>, name: impl AsRef<[u8]>) -> Self {
        Self {
            key: key.as_ref().to_vec(),
            group: group.as_ref().to_vec(),
            name: name.as_ref().to_vec(),
        }
    }

    fn read(&self) -> Command {
        Command::write("XREADGROUP")
            .arg("GROUP")
            .arg(&self.group)
            .arg(&self.name)
    }
}

/// See [`Error`] for the errors of all methods. The argument `most` limits the number of entries returned; 0 counts as
/// 1.
#[allow(clippy::missing_errors_doc, reason = "documented once, above")]
impl Client {
    /// Adds an entry with at least one field, and returns its id.
    pub async fn stream_add<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (N, V)>,
    ) -> Result<EntryId, Error> {
        let add = Command::write("XADD").key(key).arg("*");
        let add = fields
            .into_iter()
            .fold(add, |add, (name, value)| add.arg(name).arg(value));
        EntryId::of(self.command(&add).await?)
    }

    /// The number of entries.
    pub async fn stream_length(&self, key: impl AsRef<[u8]>) -> Result<u64, Error> {
        count(self.command(&Command::read("XLEN").key(key)).await?)
    }

    /// The id of the last entry, or [`EntryId::ZERO`] if there is none. All that is added from now on comes after it.
    pub async fn stream_last_id(&self, key: impl AsRef<[u8]>) -> Result<EntryId, Error> {
        let request = RoutedCommand {
            effect: Effect::Read,
            key: Some(key.as_ref()),
            args: &[b"XREVRANGE", key.as_ref(), b"+", b"-", b"COUNT", b"1"],
        };
        let last = entries(self.run(request).await?)?.pop();
        Ok(last.map_or(EntryId::ZERO, |entry| entry.id))
    }

    /// Removes the oldest entries until at most `length` are left. Returns how many it removed.
    pub async fn stream_trim(&self, key: impl AsRef<[u8]>, length: u64) -> Result<u64, Error> {
        let trim = Command::write("XTRIM")
            .key(key)
            .arg("MAXLEN")
            .arg(length.to_string());
        count(self.command(&trim).await?)
    }

    /// The first entries within a range of ids.
    pub async fn stream_range(
        &self,
        key: impl AsRef<[u8]>,
        ids: impl RangeBounds<EntryId>,
        most: u32,
    ) -> Result<Vec<Entry>, Error> {
        let text = |bound: Bound<&EntryId>, open: &str| match bound {
            Bound::Included(id) => id.to_string(),
            Bound::Excluded(id) => format!("({id}"),
            Bound::Unbounded => open.to_owned(),
        };
        let ends = [text(ids.start_bound(), "-"), text(ids.end_bound(), "+")];
        entries(
            self.command(&Command::read("XRANGE").key(key).args(ends).args(limit(most)))
                .await?,
        )
    }

    /// The entries after an id. To follow a stream, pass the id of the last entry that you have.
    pub async fn stream_read(
        &self,
        key: impl AsRef<[u8]>,
        after: EntryId,
        most: u32,
        wait: Wait,
    ) -> Result<Vec<Entry>, Error> {
        self.read_stream(
            Command::read("XREAD"),
            key.as_ref(),
            &after.to_string(),
            most,
            wait,
        )
        .await
    }

    /// Creates a group that reads the entries after an id, and the stream if it is missing. Returns false if the group
    /// exists already.
    pub async fn group_create(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        after: EntryId,
    ) -> Result<bool, Error> {
        let create = Command::write("XGROUP").arg("CREATE").key(key).arg(group);
        match self.command(&create.arg(after.to_string()).arg("MKSTREAM")).await {
            Err(Error::Refused(error)) if error.code() == "BUSYGROUP" => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Takes entries that no consumer of the group has had. They are pending until they are acknowledged.
    ///
    /// ```no_run
    /// use quorate_client::{Client, Consumer, EntryId, Wait};
    ///
    /// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
    /// client.group_create("orders", "billing", EntryId::ZERO).await?;
    /// let me = Consumer::new("orders", "billing", "worker-1");
    /// for entry in client.group_read(&me, 10, Wait::Forever).await? {
    ///     println!("{:?}", entry.fields);
    ///     client.group_acknowledge(&me, [entry.id]).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn group_read(&self, consumer: &Consumer, most: u32, wait: Wait) -> Result<Vec<Entry>, Error> {
        self.read_stream(consumer.read(), &consumer.key, ">", most, wait)
            .await
    }

    /// The consumer's pending entries after an id: what it has to finish after a restart.
    pub async fn group_pending(
        &self,
        consumer: &Consumer,
        after: EntryId,
        most: u32,
    ) -> Result<Vec<Entry>, Error> {
        self.read_stream(consumer.read(), &consumer.key, &after.to_string(), most, Wait::No)
            .await
    }

    /// Claims the group's entries that have been pending for at least `idle`, starting at the id `from` (XAUTOCLAIM).
    /// Also returns the id at which to continue, or `None` if the scan is complete.
    pub async fn group_claim(
        &self,
        consumer: &Consumer,
        idle: Duration,
        from: EntryId,
        most: u32,
    ) -> Result<(Vec<Entry>, Option<EntryId>), Error> {
        let claim = Command::write("XAUTOCLAIM")
            .key(&consumer.key)
            .args([&consumer.group, &consumer.name]);
        let idle_ms = idle.as_millis().min(i64::MAX as u128);
        let claim = claim
            .args([idle_ms.to_string(), from.to_string()])
            .args(limit(most));
        let [next, claimed, _deleted] = tuple(self.command(&claim).await?)?;
        let next = Some(EntryId::of(next)?).filter(|next| *next != EntryId::ZERO);
        Ok((entries(claimed)?, next))
    }

    /// Acknowledges these entries as processed. Returns how many of them were pending.
    pub async fn group_acknowledge(
        &self,
        consumer: &Consumer,
        ids: impl IntoIterator<Item = EntryId>,
    ) -> Result<u64, Error> {
        let ids: Vec<String> = ids.into_iter().map(|id| id.to_string()).collect();
        if ids.is_empty() {
            return Ok(0);
        }
        let acknowledge = Command::write("XACK").key(&consumer.key).arg(&consumer.group);
        count(self.command(&acknowledge.args(ids)).await?)
    }

    async fn read_stream(
        &self,
        read: Command,
        key: &[u8],
        after: &str,
        most: u32,
        wait: Wait,
    ) -> Result<Vec<Entry>, Error> {
        let block = wait
            .ms()
            .into_iter()
            .flat_map(|ms| ["BLOCK".to_owned(), ms.to_string()]);
        let read = read
            .args(limit(most))
            .args(block)
            .arg("STREAMS")
            .key(key)
            .arg(after);
        let Some(stream) = items(self.command(&read).await?)?.pop() else {
            return Ok(Vec::new());
        };
        let [_key, found] = tuple(stream)?;
        entries(found)
    }
}

fn limit(most: u32) -> [String; 2] {
    ["COUNT".to_owned(), most.max(1).to_string()]
}

fn entries(reply: Reply) -> Result<Vec<Entry>, Error> {
    let entry = |reply| {
        let [id, strings] = tuple(reply)?;
        let (mut strings, mut fields) = (items(strings)?.into_iter().map(string), Vec::new());
        while let (Some(name), Some(value)) = (strings.next(), strings.next()) {
            fields.push((name?, value?));
        }
        EntryId::of(id).map(|id| Entry { id, fields })
    };
    items(reply)?.into_iter().map(entry).collect()
}
