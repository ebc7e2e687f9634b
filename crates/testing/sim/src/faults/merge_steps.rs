//! Recognizes the steps of a merge of two shards in what a simulated node has done in one *turn* (iteration of its event
//! loop), so that a fault can hit exactly there. A merge takes a few ticks, so faults at random times would rarely hit it.

use quorate_proto::{Commands, MergeBody, MergeStep, Op, PeerMessage};
use quorate_raft::{Entry, Payload};
use quorate_storage::log::LogOp;

use crate::cluster::Turn;
use crate::rng::Rng;

/// Something that a node does in a merge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moment {
    Copies,
    LogsFreeze,
    AppliesFreeze,
    IsReady,
    LogsCommit,
    AppliesCommit,
    ErasesLog,
}

/// Acts when a moment comes for the nth time.
#[derive(Debug)]
pub(super) struct MergeTrigger {
    pub(super) moment: Moment,
    pub(super) left: u64,
    /// Whether it hits the node, or else makes the clients send a burst.
    pub(super) strikes: bool,
    pub(super) rng: Rng,
}

fn step_of(entry: &Entry) -> Option<MergeStep> {
    let Payload::Normal(data) = &entry.payload else {
        return None;
    };
    match Commands::decode(data).next()?.ok()?.op {
        Op::Merge(step) => Some(step),
        _ => None,
    }
}

impl Moment {
    pub(super) const ALL: [Self; 7] = [
        Self::Copies,
        Self::LogsFreeze,
        Self::AppliesFreeze,
        Self::IsReady,
        Self::LogsCommit,
        Self::AppliesCommit,
        Self::ErasesLog,
    ];

    pub(super) fn is_in(self, turn: &Turn) -> bool {
        let appended = turn.log.iter().flat_map(|op| match op {
            LogOp::Append { entries, .. } => &entries[..],
            _ => &[],
        });
        let (mut logged, mut applied) = (
            appended.filter_map(step_of),
            turn.applied.iter().filter_map(|(_, entry)| step_of(entry)),
        );
        let is_freeze = |step| matches!(step, MergeStep::Freeze(_));
        let is_commit = |step| matches!(step, MergeStep::Commit(_));
        let sends = |is_it: fn(MergeBody) -> bool| {
            (turn.sends.iter())
                .any(|(_, message)| matches!(message, PeerMessage::Merge(message) if is_it(message.body)))
        };
        match self {
            Self::LogsFreeze => logged.any(is_freeze),
            Self::AppliesFreeze => applied.any(is_freeze),
            Self::Copies => sends(|body| matches!(body, MergeBody::Copying { .. })),
            Self::IsReady => sends(|body| matches!(body, MergeBody::Ready { .. })),
            Self::LogsCommit => logged.any(is_commit),
            Self::AppliesCommit => applied.any(is_commit),
            Self::ErasesLog => turn.log.iter().any(|op| matches!(op, LogOp::Tombstone { .. })),
        }
    }
}
