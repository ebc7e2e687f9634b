//! Transactions (MULTI and EXEC).

use bytes::Bytes;
use quorate_client_core::{Effect, invalid, unexpected};

use crate::client::{Client, RoutedCommand};
use crate::net::Frame;
use crate::resp::{self, Reply};
use crate::{Command, Error};

/// Commands that are refused in a transaction: they would end it early, or change the state of the shared connection.
const NOT_QUEUED: [&str; 14] = [
    "AUTH",
    "CLIENT",
    "DISCARD",
    "EXEC",
    "HELLO",
    "IFUNCHANGED",
    "MULTI",
    "ONCE",
    "QUIT",
    "READONLY",
    "READWRITE",
    "RESET",
    "SELECT",
    "WATCH",
];

impl Client {
    /// Runs commands with nothing in between, as MULTI and EXEC do, and once however often they are sent. In database 0
    /// that is faster if their keys share a slot.
    ///
    /// Returns a reply for each command. One that fails gives a [`Reply::Error`] and changes nothing; the others run.
    ///
    /// ```no_run
    /// use quorate_client::{Client, Command};
    ///
    /// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
    /// let job = Command::write("HSET").key("{mail}job:7").arg("to").arg("ada");
    /// let queue = Command::write("LPUSH").key("{mail}queue").arg("7");
    /// assert_eq!(client.transaction(&[job, queue]).await?.len(), 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`]. [`Error::Refused`] means that no command has run.
    pub async fn transaction(&self, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        self.exec(&[], commands)
            .await?
            .ok_or_else(|| unexpected(&Reply::Nil))
    }

    /// Runs a transaction. `watched` pairs keys with their marks from WATCHMARK; returns `None` if one of them has
    /// changed.
    pub(crate) async fn exec(
        &self,
        watched: &[(Bytes, Bytes)],
        commands: &[Command],
    ) -> Result<Option<Vec<Reply>>, Error> {
        let mut queued = Frame {
            bytes: Vec::new(),
            queued: 1 + watched.len() + commands.len(),
        };
        resp::encode(&mut queued.bytes, &[b"MULTI"]);
        for (key, mark) in watched {
            resp::encode(&mut queued.bytes, &[&b"IFUNCHANGED"[..], &key[..], &mark[..]]);
        }
        if commands.iter().any(|command| command.usage().subscribes) {
            return Err(invalid("subscriptions are not allowed in transactions"));
        }
        for words in commands.iter().map(Command::words) {
            if let Some(name) = NOT_QUEUED
                .iter()
                .find(|name| words[0].eq_ignore_ascii_case(name.as_bytes()))
            {
                return Err(invalid(&format!("{name} is not allowed in transactions")));
            }
            resp::encode(&mut queued.bytes, &words);
        }
        let key = commands.iter().find_map(Command::first_key);
        let key = key.or(watched.first().map(|(key, _)| &key[..]));
        let only_reads = commands.iter().all(|command| command.effect() == Effect::Read);
        let effect = if only_reads { Effect::Read } else { Effect::Once };
        let args: &[&[u8]] = &[b"EXEC"];
        match self
            .run_after(&queued, RoutedCommand { effect, key, args })
            .await?
        {
            Reply::Array(replies) if replies.len() == commands.len() => Ok(Some(replies)),
            Reply::Nil => Ok(None),
            other => Err(unexpected(&other)),
        }
    }
}
