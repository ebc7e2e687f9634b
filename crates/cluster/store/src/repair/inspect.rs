//! Reads what the log and the engine of a stopped store hold of each shard.
//!
//! For operators and bug reports (`quorate debug`). Nothing is modified, and inconsistencies are reported as found.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_proto::{Command, Commands, properties};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, View};
use quorate_storage::log::{Recovered, RecoveredShard};

use crate::records::descriptor::{Applied, Descriptor};
use crate::records::marks::load_mark;

/// What a store holds of one shard.
#[derive(Clone, Debug)]
pub struct ShardReport {
    /// The shard.
    pub shard: ShardId,
    /// The engine's part; `None` if only the log knows the shard (P4).
    pub state: Option<StateReport>,
    /// The log's part; `None` if only the engine knows the shard, so the log has lost it (P3).
    pub log: Option<RecoveredShard>,
}

/// What the engine holds of a shard.
#[derive(Clone, Debug)]
pub struct StateReport {
    /// Its members, slots and epoch.
    pub descriptor: Descriptor,
    /// The position up to which entries are applied.
    pub applied: Applied,
    /// The highest term in which the replica may have lost a vote, while it is rebuilt from its peers (P3).
    pub rebuilt_from: Option<Term>,
}

/// All shards that the log or the engine knows, in order.
///
/// # Errors
///
/// If the engine cannot be read, or its metadata is damaged.
pub fn shards(view: &dyn View, recovered: &Recovered) -> Result<Vec<ShardReport>, EngineError> {
    let descriptors = Descriptor::load_all(view)?;
    let known: BTreeSet<ShardId> = descriptors
        .iter()
        .map(|descriptor| descriptor.shard)
        .chain(recovered.shards.keys().copied())
        .collect();
    known
        .into_iter()
        .map(|shard| {
            let descriptor = descriptors.iter().find(|descriptor| descriptor.shard == shard);
            let state = descriptor
                .map(|descriptor| {
                    Ok::<_, EngineError>(StateReport {
                        descriptor: descriptor.clone(),
                        applied: Applied::load(view, shard)?,
                        rebuilt_from: load_mark(view, shard)?,
                    })
                })
                .transpose()?;
            Ok(ShardReport {
                shard,
                state,
                log: recovered.shards.get(&shard).cloned(),
            })
        })
        .collect()
}

/// One entry of a log, decoded.
#[derive(Clone, Debug)]
pub struct LoggedEntry {
    /// Its index.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// Its payload.
    pub content: Content,
}

/// The payload of an entry.
#[derive(Clone, Debug)]
pub enum Content {
    /// A write.
    Command(Command),
    /// Several writes that share the entry, in their order.
    Commands(Vec<Command>),
    /// Nothing: a leader's first entry.
    Empty,
    /// A membership change.
    ConfChange(quorate_raft::ConfChange),
    /// Bytes that this version cannot decode, with the reason.
    Unreadable(String),
}

impl LoggedEntry {
    /// Decodes an entry.
    #[must_use]
    pub fn new(entry: &Entry) -> Self {
        let content = match &entry.payload {
            Payload::Normal(data) if data.is_empty() => Content::Empty,
            Payload::Normal(data) => match Commands::decode(data).collect::<Result<Vec<_>, _>>() {
                Ok(mut commands) if commands.len() == 1 => Content::Command(commands.remove(0)),
                Ok(commands) => Content::Commands(commands),
                Err(error) => Content::Unreadable(error.to_string()),
            },
            Payload::ConfChange(change) => Content::ConfChange((**change).clone()),
        };
        Self {
            index: entry.index,
            term: entry.term,
            content,
        }
    }

    /// Whether it may change the value of a key.
    #[must_use]
    pub fn concerns(&self, key: &[u8]) -> bool {
        let concerns = |command: &Command| properties::may_change(&command.op, key);
        match &self.content {
            Content::Command(command) => concerns(command),
            Content::Commands(commands) => commands.iter().any(concerns),
            Content::Unreadable(_) => true,
            Content::Empty | Content::ConfChange(_) => false,
        }
    }
}
