//! [`Command`], for running any command that has no dedicated method on [`Client`].

use quorate_client_core::{Effect, Usage, invalid};

use crate::Error;
use crate::client::{Client, RoutedCommand};
use crate::net::Frame;
use crate::resp::Reply;

/// A command for [`Client::command`].
///
/// For scripts, PUBLISH, XREAD, XREADGROUP and the blocking pops, the client works out by itself which arguments are
/// keys, whether the command writes, and how long it may [block](crate::Wait).
///
/// ```no_run
/// use quorate_client::{Client, Command};
/// use quorate_client::resp::Reply;
///
/// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
/// let set = Command::write("SETRANGE").key("greeting").arg("7").arg("moon");
/// assert_eq!(client.command(&set).await?, Reply::Int(11));
/// let read = Command::read("GETRANGE").key("greeting").arg("0").arg("4");
/// assert_eq!(client.command(&read).await?, Reply::Bulk(b"hello".to_vec()));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    effect: Effect,
    args: Vec<Vec<u8>>,
    /// The position of the first key.
    key: Option<usize>,
    slot: Option<u16>,
}

impl Command {
    /// A command that changes nothing. It can be repeated.
    #[must_use]
    pub fn read(name: impl AsRef<[u8]>) -> Self {
        Self::new(Effect::Read, name)
    }

    /// A command that writes keys. It is sent under a session (the identity for exactly-once writes), so it runs once.
    #[must_use]
    pub fn write(name: impl AsRef<[u8]>) -> Self {
        Self::new(Effect::Once, name)
    }

    /// A command that changes something but cannot run under a session, such as `FLUSHALL`. It is repeated only if the
    /// earlier attempt certainly did not run.
    #[must_use]
    pub fn plain(name: impl AsRef<[u8]>) -> Self {
        Self::new(Effect::Plain, name)
    }

    fn new(effect: Effect, name: impl AsRef<[u8]>) -> Self {
        Self {
            effect,
            args: vec![name.as_ref().to_vec()],
            key: None,
            slot: None,
        }
    }

    pub(crate) fn words(&self) -> Vec<&[u8]> {
        self.args.iter().map(Vec::as_slice).collect()
    }

    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        let usage = self.usage();
        let key = if usage.effect.is_some() {
            usage.key
        } else {
            self.key
        };
        key.map(|at| self.args[at].as_slice())
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage::of(&self.args)
    }

    pub(crate) fn effect(&self) -> Effect {
        let known = self.usage().effect.filter(|_| self.effect != Effect::Plain);
        known.unwrap_or(self.effect)
    }

    /// Adds arguments.
    pub(crate) fn args(self, args: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        args.into_iter().fold(self, Self::arg)
    }

    /// Adds a key as the next argument. The first key decides which node is asked. A command without keys goes to a
    /// node that serves or forwards all shards.
    #[must_use]
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.key = self.key.or(Some(self.args.len()));
        self.arg(key)
    }

    /// Adds a slot as the next argument, for a command that names no key. The slot decides which node is asked.
    ///
    /// # Panics
    ///
    /// Panics if there is no such slot.
    #[must_use]
    pub fn slot(mut self, slot: u16) -> Self {
        assert!(slot < crate::slots::SLOTS, "there is no slot {slot}");
        self.slot = Some(slot);
        self.arg(slot.to_string())
    }

    /// Adds the next argument.
    #[must_use]
    pub fn arg(mut self, arg: impl AsRef<[u8]>) -> Self {
        self.args.push(arg.as_ref().to_vec());
        self
    }
}

impl Client {
    /// Runs any command of the server. An error reply becomes an [`Error`], but an array may contain a
    /// [`Reply::Error`].
    ///
    /// # Errors
    ///
    /// See [`Error`]. SUBSCRIBE and its like are refused: they need [`Client::subscribe`].
    pub async fn command(&self, command: &Command) -> Result<Reply, Error> {
        let usage = command.usage();
        if usage.subscribes {
            return Err(invalid(
                "a subscription needs a connection of its own: use Client::subscribe",
            ));
        }
        let mut words = command.words();
        let last_ids = self.last_ids(&words, &usage).await?;
        for (at, id) in &last_ids {
            words[*at] = id.as_bytes();
        }
        // Messages and scripts without keys go through the shard of the empty key.
        let keyless = (usage.effect == Some(Effect::Once)).then_some(&b""[..]);
        let request = RoutedCommand {
            effect: command.effect(),
            key: command.first_key().or(keyless),
            args: &words,
        };
        match (usage.blocks, command.slot) {
            (Some(timeout), _) => self.run_blocking(request, timeout).await,
            (None, None) => self.run(request).await,
            (None, slot) => self.run_at(slot, &Frame::default(), request).await,
        }
    }

    /// Resolves each `$` of a blocking XREAD to the stream's current last id, and returns these with their argument
    /// positions. Otherwise a retry would skip the entries that were added since the first attempt.
    async fn last_ids(&self, words: &[&[u8]], usage: &Usage) -> Result<Vec<(usize, String)>, Error> {
        let mut ids = Vec::new();
        let is_waiting_read = usage.blocks.is_some() && usage.effect == Some(Effect::Read);
        let Some(first) = usage.key.filter(|_| is_waiting_read) else {
            return Ok(ids);
        };
        let streams = (words.len() - first) / 2;
        for at in (first + streams..words.len()).filter(|at| words[*at] == b"$") {
            ids.push((at, self.stream_last_id(words[at - streams]).await?.to_string()));
        }
        Ok(ids)
    }
}
