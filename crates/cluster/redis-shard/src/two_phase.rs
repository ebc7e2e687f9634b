//! The answers that a coordinator of cross-shard transactions and the shards (its participants) give each other, in
//! two-phase locking and two-phase commit. Both work on a *batch*: a set of transactions that commit together.
//!
//! They travel as an [`Answer`], like the replies to clients, and only this file converts them. Nodes of the previous
//! release read the same values, so a change of the encoding needs a cluster version.

use quorate_proto::{Answer, CommandError, LockSlots, TimedLockedSlots};

/// A participant's answer to `LockSlots`.
#[derive(PartialEq, Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly every result is the large one")]
pub(crate) enum LockResult {
    /// The batch has the locks that the answer does not list as refused, and gets their rows.
    Granted(TimedLockedSlots),
    /// Other batches stand in the way of all requested locks. The batch keeps its earlier ones.
    Busy,
    /// The batch has lost its locks in this shard, for example by a timeout or an election, and must abort.
    Lost,
    /// Reading the rows has met a bug.
    Panicked,
}

/// A participant's answer to `Prepare`, or to `Release` if the batch has only read its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Vote {
    /// The locks have held, and any writes are prepared.
    Yes,
    /// The batch must abort.
    No,
}

/// The coordinator's answer to a participant that asks about a prepared batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    Commit,
    Abort,
    /// The participant must keep its locks and ask again.
    Pending,
}

impl From<LockResult> for Answer {
    fn from(result: LockResult) -> Self {
        match result {
            LockResult::Granted(locked) => locked.to_answer(),
            LockResult::Busy => LockSlots::BUSY,
            LockResult::Lost => Self::Nil,
            LockResult::Panicked => Self::Error(CommandError::Internal),
        }
    }
}

impl From<&Answer> for LockResult {
    fn from(answer: &Answer) -> Self {
        match answer {
            Answer::Error(CommandError::Internal) => Self::Panicked,
            _ if *answer == LockSlots::BUSY => Self::Busy,
            _ => TimedLockedSlots::of(answer).map_or(Self::Lost, Self::Granted),
        }
    }
}

impl From<Vote> for Answer {
    fn from(vote: Vote) -> Self {
        match vote {
            Vote::Yes => Self::Ok,
            Vote::No => Self::Nil,
        }
    }
}

impl From<&Answer> for Vote {
    fn from(answer: &Answer) -> Self {
        match answer {
            Answer::Ok => Self::Yes,
            _ => Self::No,
        }
    }
}

impl From<Decision> for Answer {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Commit => Self::Int(1),
            Decision::Abort => Self::Int(0),
            Decision::Pending => Self::Nil,
        }
    }
}

impl From<&Answer> for Decision {
    fn from(answer: &Answer) -> Self {
        match answer {
            Answer::Int(1) => Self::Commit,
            Answer::Int(_) => Self::Abort,
            _ => Self::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_encoding<T>(value: T, answer: Answer)
    where
        T: Into<Answer> + for<'a> From<&'a Answer> + PartialEq + std::fmt::Debug,
    {
        assert_eq!(T::from(&answer), value);
        assert_eq!(value.into(), answer);
    }

    #[test]
    fn answers_keep_their_released_encoding() {
        assert_encoding(Vote::Yes, Answer::Ok);
        assert_encoding(Vote::No, Answer::Nil);
        assert_encoding(LockResult::Busy, Answer::Int(0));
        assert_encoding(LockResult::Lost, Answer::Nil);
        assert_encoding(LockResult::Panicked, Answer::Error(CommandError::Internal));
        assert_encoding(Decision::Commit, Answer::Int(1));
        assert_encoding(Decision::Abort, Answer::Int(0));
        assert_encoding(Decision::Pending, Answer::Nil);
    }
}
