//! Lists and sorted sets as queues, with pops that wait.

use std::time::Duration;

use bytes::Bytes;
use quorate_client_core::{FOREVER, unexpected};

use crate::replies::{count, string, tuple, value};
use crate::resp::Reply;
use crate::{Client, Command, Error};

/// How long a command blocks if there is nothing to pop or to read.
///
/// A blocking command gets a dedicated connection, so it does not delay other commands. The client's deadline counts
/// from the end of the wait. If the node fails, the command is retried on another one, which returns what the first
/// attempt popped or else waits again for the full time.
///
/// Dropping the future ends the wait, but an element that is popped at that moment is lost. So is an element popped by
/// a command that ends with [`Error::Unknown`]. Use [`Client::pop_and_push`] or a stream's consumer group if that is
/// not acceptable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Wait {
    /// Does not block.
    #[default]
    No,
    /// Blocks for up to this time, and for at least a millisecond.
    For(Duration),
    /// Blocks until there is a result, even through outages.
    Forever,
}

impl Wait {
    /// The timeout in milliseconds as Redis takes it, where 0 means forever. `None` if the command does not block.
    pub(crate) fn ms(self) -> Option<u128> {
        match self {
            Self::No => None,
            Self::For(time) => Some(time.min(FOREVER).as_millis().max(1)),
            Self::Forever => Some(0),
        }
    }

    /// Returns the pop command `name`, or its blocking variant together with the timeout argument.
    fn pop(self, name: &str) -> (Command, Option<String>) {
        let seconds = self.ms().map(|ms| format!("{}.{:03}", ms / 1000, ms % 1000));
        let blocks = if seconds.is_some() { "B" } else { "" };
        (Command::write(format!("{blocks}{name}")), seconds)
    }
}

/// An end of a list, or of a sorted set in the order of its scores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The first element, or the member with the lowest score.
    Left,
    /// The last element, or the member with the highest score.
    Right,
}

impl End {
    fn either(self, left: &'static str, right: &'static str) -> &'static str {
        if self == Self::Left { left } else { right }
    }

    fn of_list(self) -> &'static str {
        self.either("LEFT", "RIGHT")
    }
}

/// See [`Error`] for the errors of all methods.
#[allow(clippy::missing_errors_doc, reason = "documented once, above")]
impl Client {
    /// Adds an element to a list, and returns the new length.
    pub async fn push(
        &self,
        key: impl AsRef<[u8]>,
        end: End,
        element: impl AsRef<[u8]>,
    ) -> Result<u64, Error> {
        let push = Command::write(end.either("LPUSH", "RPUSH")).key(key).arg(element);
        count(self.command(&push).await?)
    }

    /// Takes an element from the first of these lists that has one. Returns the key and the element.
    ///
    /// ```no_run
    /// use quorate_client::{Client, End, Wait};
    ///
    /// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
    /// while let Some((_, job)) = client.pop(["jobs"], End::Left, Wait::Forever).await? {
    ///     println!("{job:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn pop<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        end: End,
        wait: Wait,
    ) -> Result<Option<(Bytes, Bytes)>, Error> {
        let popped = self
            .pop_first(&of_first("LMPOP", keys, end.of_list(), wait))
            .await?;
        popped
            .map(|(key, element)| Ok((key, string(element)?)))
            .transpose()
    }

    /// Takes an element from one list and adds it to another, in one step. Returns it.
    pub async fn pop_and_push(
        &self,
        from: (impl AsRef<[u8]>, End),
        to: (impl AsRef<[u8]>, End),
        wait: Wait,
    ) -> Result<Option<Bytes>, Error> {
        let (command, seconds) = wait.pop("LMOVE");
        let command = command
            .key(from.0)
            .key(to.0)
            .args([from.1.of_list(), to.1.of_list()]);
        value(self.command(&command.args(seconds)).await?)
    }

    /// Takes a member from the first of these sorted sets that has one. Returns the key, the member and its score.
    pub async fn pop_scored<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        end: End,
        wait: Wait,
    ) -> Result<Option<(Bytes, Bytes, f64)>, Error> {
        let command = of_first("ZMPOP", keys, end.either("MIN", "MAX"), wait);
        let Some((key, scored)) = self.pop_first(&command).await? else {
            return Ok(None);
        };
        let [member, score] = tuple(scored)?;
        let number = String::from_utf8_lossy(&string(score.clone())?).parse();
        Ok(Some((
            key,
            string(member)?,
            number.map_err(|_| unexpected(&score))?,
        )))
    }

    /// Returns the key, and what was taken from it.
    async fn pop_first(&self, command: &Command) -> Result<Option<(Bytes, Reply)>, Error> {
        let [key, taken] = match self.command(command).await? {
            Reply::Nil => return Ok(None),
            reply => tuple(reply)?,
        };
        let [one] = tuple(taken)?;
        Ok(Some((string(key)?, one)))
    }
}

/// Builds LMPOP or ZMPOP, or its blocking variant.
fn of_first<K: AsRef<[u8]>>(name: &str, keys: impl IntoIterator<Item = K>, end: &str, wait: Wait) -> Command {
    let keys: Vec<K> = keys.into_iter().collect();
    let (command, seconds) = wait.pop(name);
    command
        .args(seconds)
        .arg(keys.len().to_string())
        .args(keys)
        .arg(end)
}
