//! Scatter-gather: commands that send one request for each key or shard, and combine the answers.
//! [`MultiStep::take`] gets each outcome, and [`MultiStep::advance`] replies after the last.

use quorate_proto::{Answer, CommandError};
use quorate_store::ClientOutcome;

use super::outcomes::Outcomes;
use super::{FinalReply, MultiStep, Next};
use crate::connection::{NodeView, Part};

/// Replies OK once all requests have succeeded, as MSET does.
#[derive(Debug)]
pub(crate) struct AllOk(Outcomes);

impl AllOk {
    pub(crate) fn new(outcomes: Outcomes) -> Self {
        Self(outcomes)
    }
}

impl MultiStep for AllOk {
    fn take(&mut self, _: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        self.0.record_status(outcome, node);
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        self.0.reply(Answer::Ok)
    }
}

/// Replies with the sum of the answers, as DEL and EXISTS do.
#[derive(Debug)]
pub(crate) struct Sum {
    outcomes: Outcomes,
    total: i64,
}

impl Sum {
    pub(crate) fn new(outcomes: Outcomes) -> Self {
        Self { outcomes, total: 0 }
    }
}

impl MultiStep for Sum {
    fn take(&mut self, _: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        if let Some(Answer::Int(number)) = self.outcomes.record(outcome, node) {
            self.total += number;
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        self.outcomes.reply(Answer::Int(self.total))
    }

    fn deferrable_values(&self) -> Option<usize> {
        Some(1)
    }
}

/// Replies with the values in the order of their requests, as MGET does.
#[derive(Debug)]
pub(crate) struct Values {
    outcomes: Outcomes,
    answers: Vec<Answer>,
}

impl Values {
    pub(crate) fn new(outcomes: Outcomes, keys: usize) -> Self {
        Self {
            outcomes,
            answers: vec![Answer::Nil; keys],
        }
    }
}

impl MultiStep for Values {
    #[inline]
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        // MGET replies null for a key of another type.
        if !matches!(
            outcome,
            ClientOutcome::Done(Answer::Error(CommandError::WrongType))
        ) && let Some(answer) = self.outcomes.record(outcome, node)
        {
            self.answers[index] = answer;
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        self.outcomes
            .reply(FinalReply::Array(std::mem::take(&mut self.answers)))
    }

    fn deferrable_values(&self) -> Option<usize> {
        Some(self.answers.len())
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, UNKNOWN, error, reply, round};

    #[test]
    fn values_keep_the_order_of_their_keys_and_another_type_is_null() {
        let answers = [
            Answer::Bulk("a".into()),
            Answer::Error(CommandError::WrongType),
            Answer::Bulk("c".into()),
        ];
        let next = round(&mut Values::new(Outcomes::of_reads(0), 3), answers.map(Done));
        assert_eq!(reply(next), "*3 $1 a $-1 $1 c");
    }

    #[test]
    fn a_sum_needs_all_answers() {
        let sum = |other| {
            reply(round(
                &mut Sum::new(Outcomes::of_reads(0)),
                [Done(Answer::Int(1)), other],
            ))
        };
        assert_eq!(sum(Done(Answer::Int(1))), ":2");
        assert!(sum(BUSY).starts_with('-'));
    }

    #[test]
    fn a_write_is_reported_as_not_applied_only_if_no_part_can_have_run() {
        let write = |outcomes: [_; 2]| reply(round(&mut AllOk::new(Outcomes::of_writes(0)), outcomes));
        assert_eq!(write([Done(Answer::Ok), Done(Answer::Ok)]), "+OK");
        assert_eq!(write([error("ERR no"), error("ERR no")]), "-ERR no");
        assert!(write([BUSY, BUSY]).starts_with("-NOTAPPLIED"));
        for outcomes in [[BUSY, Done(Answer::Ok)], [BUSY, UNKNOWN], [UNKNOWN, BUSY]] {
            let reply = write(outcomes);
            assert!(reply.starts_with("-UNKNOWN"), "{reply}");
        }
    }
}
