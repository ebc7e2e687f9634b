//! A gathered pipeline: commands of one connection that must keep their order, and travel as one [`Run`] (Q6).
//!
//! Each command, script or MULTI is a *step*, and an internal command marks where a step begins. Like a script, a
//! gathered pipeline runs at a shard's leader or at the coordinator, and only its effects are replicated. It is no
//! transaction: it may end after any step. Its answer has the replies of the steps that have run, and the client's node
//! sends the others again.
//!
//! Codes such as Q6 name rules in `docs/internals/rules.md`.

use bytes::{Buf, BufMut, Bytes};
use quorate_proto::{Elements, Reply, Run, Session, SessionWrite, Token};
use quorate_storage::engine::EngineError;

use crate::commands::BEGIN_STEP;
use crate::layout::{FLUSHED, Space};
use crate::txn::Txn;

/// A pipeline ends with the step that takes its writes, messages and replies beyond this size, and before a step that
/// is larger by itself. So the replies that its session stores stay small, and a long reply can be sent in parts.
pub const BYTES_MAX: usize = 1 << 20;

const IS_TRANSACTION: u8 = 1;
const LISTS_CHANGES: u8 = 2;

/// What the marker of a step says.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Step {
    /// Whether its commands come from MULTI and EXEC.
    pub is_transaction: bool,
    /// Whether the answer is to list the keys that the pipeline has changed. Only the first step's counts.
    pub lists_changes: bool,
    /// Under ONCE: the slot that stores the step's answer, and its identity in the client's session.
    pub once: Option<(u16, SessionWrite)>,
}

impl Step {
    /// The marker that precedes the step's commands.
    #[must_use]
    pub fn marker(self) -> Vec<Bytes> {
        let flags =
            u8::from(self.is_transaction) * IS_TRANSACTION + u8::from(self.lists_changes) * LISTS_CHANGES;
        let mut bytes = vec![flags];
        if let Some((slot, SessionWrite { session, fingerprint })) = self.once {
            bytes.put_u16_le(slot);
            bytes.put_u128_le(session.client);
            bytes.put_u64_le(session.seq);
            bytes.put_u64_le(session.lowest);
            bytes.put_u32_le(session.position);
            bytes.put_u64_le(fingerprint);
        }
        vec![BEGIN_STEP.into(), bytes.into()]
    }

    /// Decodes a marker; `None` for any other command.
    #[must_use]
    pub fn of(command: &[Bytes]) -> Option<Self> {
        let (flags, mut once) = match command {
            [name, bytes] if name == BEGIN_STEP => bytes.split_first()?,
            _ => return None,
        };
        let mut identity = || {
            let slot = once.try_get_u16_le().ok()?;
            let session = Session {
                client: once.try_get_u128_le().ok()?,
                seq: once.try_get_u64_le().ok()?,
                lowest: once.try_get_u64_le().ok()?,
                position: once.try_get_u32_le().ok()?,
            };
            let fingerprint = once.try_get_u64_le().ok()?;
            Some((slot, SessionWrite { session, fingerprint }))
        };
        Some(Self {
            is_transaction: flags & IS_TRANSACTION != 0,
            lists_changes: flags & LISTS_CHANGES != 0,
            once: identity(),
        })
    }
}

/// The steps of a gathered pipeline with their commands. Any other run has none.
pub fn steps(run: &Run) -> impl Iterator<Item = (Step, &[Vec<Bytes>])> {
    let mut rest = &run.commands[..];
    std::iter::from_fn(move || {
        let (marker, after) = rest.split_first()?;
        let step = Step::of(marker)?;
        let count = after
            .iter()
            .take_while(|command| Step::of(command).is_none())
            .count();
        let commands;
        (commands, rest) = after.split_at(count);
        Some((step, commands))
    })
}

/// The answer to a gathered pipeline.
#[derive(Debug)]
pub struct Replies {
    /// The keys that have changed, if the pipeline has asked for them. `None` after a flush.
    pub changed: Option<Vec<Bytes>>,
    /// The replies of the steps that have run: at least the first.
    pub replies: Elements,
}

impl Replies {
    /// Decodes an answer. `None` for an error, which means that no step has run.
    #[must_use]
    pub fn of(answer: &Reply) -> Option<Self> {
        let mut replies = answer.elements()?;
        let changed = replies.next()?;
        let key = |token| {
            if let Token::Bulk(key) = token {
                Some(key)
            } else {
                None
            }
        };
        let changed = (!changed.is_nil()).then(|| changed.tokens().filter_map(key).collect());
        Some(Self { changed, replies })
    }
}

/// Encodes the answer that [`Replies::of`] reads. `txn` has the pipeline's changes.
pub(super) fn answer(
    txn: &Txn<'_>,
    sessions: Space,
    pipeline: &Run,
    replies: &[Reply],
) -> Result<Reply, EngineError> {
    let lists_changes = steps(pipeline)
        .next()
        .is_some_and(|(first, _)| first.lists_changes);
    let changes = txn.as_layer().1.iter().filter(|_| lists_changes);
    let rows = Vec::from_iter(changes.map(|(row, _)| row.clone()));
    let changed = crate::changed_keys(txn, sessions, &rows)?;
    Ok(Reply::of(|answer| {
        answer.array(1 + replies.len());
        match changed.filter(|_| !rows.iter().any(|row| row[0] == FLUSHED)) {
            Some(keys) => {
                answer.array(keys.len());
                keys.iter().for_each(|key| answer.bulk(key));
            }
            None => answer.nil_array(),
        }
        replies.iter().for_each(|reply| answer.reply(reply));
    }))
}
