//! Commands on a group of keys, as clients of Redis send them, and their replies.

use std::fmt;

use bytes::Bytes;

use super::history::show_value;

/// Commands that run atomically, in order.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Run {
    /// The selected database. The same name in another database is a different key.
    pub database: u8,
    /// The commands with their arguments. Names are in lower case.
    pub commands: Vec<Vec<Bytes>>,
    /// Nothing runs unless each of these reads would get this reply: what the client has read between WATCH and EXEC.
    pub only_if: Vec<(Vec<Bytes>, Reply)>,
}

/// The reply to a command, as in RESP2.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    /// The null reply.
    Nil,
    /// A number.
    Int(i64),
    /// A string or a status.
    Text(Bytes),
    /// The first word of an error. The command has changed nothing.
    Error(Bytes),
    /// Several replies.
    Array(Vec<Reply>),
}

impl Reply {
    /// A string or a status.
    #[must_use]
    pub fn text(text: impl Into<Bytes>) -> Self {
        Self::Text(text.into())
    }
}

/// The name of a command, and its arguments.
pub(super) fn split(command: &[Bytes]) -> Option<(&str, &[Bytes])> {
    let (name, arguments) = command.split_first()?;
    Some((std::str::from_utf8(name).ok()?, arguments))
}

/// Whether a command never changes anything.
pub(super) fn is_read(command: &[Bytes]) -> bool {
    const READS: &[&str] = &[
        "get", "hgetall", "hlen", "llen", "lrange", "scard", "smembers", "zcard", "zrange",
    ];
    split(command).is_some_and(|(name, _)| READS.contains(&name))
}

/// Whether a command that got this reply has changed nothing.
pub(super) fn changed_nothing(command: &[Bytes], reply: &Reply) -> bool {
    let is_one_of = |names: &[&str]| split(command).is_some_and(|(name, _)| names.contains(&name));
    is_read(command)
        || match reply {
            Reply::Error(_) => true,
            Reply::Nil => is_one_of(&["lpop", "rpoplpush"]),
            Reply::Int(0) => is_one_of(&[
                "copy", "del", "hdel", "move", "persist", "pexpire", "sadd", "srem", "zrem",
            ]),
            Reply::Array(popped) => popped.is_empty() && is_one_of(&["zpopmin"]),
            Reply::Int(_) | Reply::Text(_) => false,
        }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.database > 0 {
            write!(f, "in database {}: ", self.database)?;
        }
        for (at, command) in self.commands.iter().enumerate() {
            write!(f, "{}", if at > 0 { "; " } else { "" })?;
            show(f, command)?;
        }
        for (at, (command, reply)) in self.only_if.iter().enumerate() {
            write!(f, "{}", if at > 0 { " and " } else { ", only if " })?;
            show(f, command)?;
            write!(f, " is {reply}")?;
        }
        Ok(())
    }
}

fn show(f: &mut fmt::Formatter<'_>, command: &[Bytes]) -> fmt::Result {
    for (at, word) in command.iter().enumerate() {
        let is_plain = !word.is_empty() && word.len() < 32 && word.iter().all(u8::is_ascii_graphic);
        let space = if at > 0 { " " } else { "" };
        if is_plain {
            write!(f, "{space}{}", word.escape_ascii())?;
        } else {
            write!(f, "{space}{}", show_value(word))?;
        }
    }
    Ok(())
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => write!(f, "nothing"),
            Self::Int(n) => write!(f, "{n}"),
            Self::Text(text) => write!(f, "{}", show_value(text)),
            Self::Error(code) => write!(f, "{}", code.escape_ascii()),
            Self::Array(replies) => {
                write!(f, "[")?;
                show_replies(f, replies, ", ")?;
                write!(f, "]")
            }
        }
    }
}

/// Formats replies with a separator.
pub(super) fn show_replies(f: &mut fmt::Formatter<'_>, replies: &[Reply], between: &str) -> fmt::Result {
    for (at, reply) in replies.iter().enumerate() {
        write!(f, "{}{reply}", if at > 0 { between } else { "" })?;
    }
    Ok(())
}
