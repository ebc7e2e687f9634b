//! A gathered pipeline: commands of one connection that must keep their order, and travel as one [`Run`] (Q6).
//!
//! Each command, script or MULTI is a *step*, and an internal command marks where a step begins. Like a script, a
//! gathered pipeline runs at a shard's leader or at the coordinator, and only its effects are replicated. It is no
//! transaction: it may end after any step. Its answer has the replies of the steps that have run, and the client's node
//! sends the others again.
//!
//! Codes such as Q6 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{Elements, Reply, Run, Token};
use quorate_storage::engine::EngineError;

use crate::commands::Args;
use crate::layout::{FLUSHED, Space};
use crate::request::StepView;
use crate::request::wire::Marker;
use crate::txn::Txn;

pub use crate::request::wire::gathered_steps as steps;

/// A pipeline ends with the step that takes its writes, messages and replies beyond this size, and before a step that
/// is larger by itself. So the replies that its session stores stay small, and a long reply can be sent in parts.
#[must_use]
pub fn bytes_max() -> usize {
    quorate_proto::limits::current().batch_target
}

/// A pipeline ends before a [plain read](is_plain_read) of more rows.
pub(super) const READ_ROWS_MAX: u64 = 2048;

/// Whether a step is one command that only reads the keys that it names, and whose answer is not recorded.
pub(super) fn is_plain_read(marker: Marker, commands: &[Vec<Bytes>]) -> bool {
    let [words] = commands else { return false };
    let spec = StepView::of(words).spec();
    !marker.is_transaction
        && marker.once.is_none()
        && spec.is_some_and(|spec| {
            !spec.keys.is_empty() && (!spec.writes || spec.only_reads.holds(&Args(words)))
        })
}

/// The answer to a gathered pipeline.
#[derive(Debug)]
pub struct Replies {
    /// The keys that have changed, if the pipeline has asked for them. `None` after a flush.
    pub changed: Option<Vec<Bytes>>,
    /// The replies of the steps that have run: at least the first, unless that is a long read.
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
