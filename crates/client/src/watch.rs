//! Optimistic concurrency, as with WATCH: transactions that run only if some keys have not changed.

use bytes::Bytes;
use quorate_client_core::unexpected;

use crate::replies::{items, string};
use crate::resp::Reply;
use crate::{Client, Command, Error};

/// Keys as they were at one moment. [`Client::watch`] creates it.
///
/// A watch is not tied to a connection, and may be dropped at any time.
#[derive(Clone, Debug)]
#[must_use]
pub struct Watch {
    /// Each key with its mark: an opaque token from WATCHMARK, by which the shard detects later changes.
    keys: Vec<(Bytes, Bytes)>,
}

impl Client {
    /// Begins to watch keys, as WATCH does. Read them afterwards, and write with [`Client::transaction_if`].
    ///
    /// ```no_run
    /// use quorate_client::{Client, Command};
    ///
    /// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
    /// loop {
    ///     let watch = client.watch(["name"]).await?;
    ///     let name = client.get("name").await?.unwrap_or_default();
    ///     let set = Command::write("SET").key("name").arg(name.to_ascii_uppercase());
    ///     if client.transaction_if(&watch, &[set]).await?.is_some() {
    ///         break;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`]. [`Error::Refused`] without keys.
    pub async fn watch(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Watch, Error> {
        let keys: Vec<Bytes> = keys
            .into_iter()
            .map(|key| Bytes::copy_from_slice(key.as_ref()))
            .collect();
        let command = keys.iter().fold(Command::read("WATCHMARK"), Command::key);
        let marks = items(self.command(&command).await?)?;
        if marks.len() != keys.len() {
            return Err(unexpected(&Reply::Array(marks)));
        }
        let marked = keys
            .into_iter()
            .zip(marks)
            .map(|(key, mark)| Ok((key, string(mark)?)));
        Ok(Watch {
            keys: marked.collect::<Result<_, Error>>()?,
        })
    }

    /// As [`Client::transaction`], if no watched key was written, removed or expired since [`Client::watch`].
    ///
    /// `None` means that nothing has run: a key has changed, or its shard cannot tell, as after a change of leader. Watch and
    /// read again then. Every attempt carries the same watch, so a repeat never writes what an old read has led to.
    ///
    /// # Errors
    ///
    /// As [`Client::transaction`].
    pub async fn transaction_if(
        &self,
        watch: &Watch,
        commands: &[Command],
    ) -> Result<Option<Vec<Reply>>, Error> {
        self.exec(&watch.keys, commands).await
    }
}
