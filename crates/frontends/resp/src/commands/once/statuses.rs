//! `ONCE` is Quorate's wrapper for exactly-once writes, and `ONCE STATUS` asks whether such a write has run. This collects
//! the shards' answers, and replies for each key with a state (`ran`, `never` or `forgotten`) and the stored answer.
//!
//! Codes such as W3 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, Reply, UnknownReason};
use quorate_store::ClientOutcome;

use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{FinalReply, MultiStep, Next};
use crate::connection::{NodeView, Part};

const HIDDEN: &[u8] = b"NOPERM this user's rules have changed; repeat the write to get its answer";

/// The reply to ONCE STATUS.
#[derive(Debug)]
pub(crate) struct Statuses {
    /// The stored answer for each key; `None` if the shard has forgotten the write.
    answers: Vec<Option<Answer>>,
    /// The request about the first key.
    question: Part,
    /// The request for the shard of slot 0, if the write has not run in that of its database. A write on what all databases
    /// share, such as a SWAPDB, goes there even if the selected database has a dedicated shard.
    second_place: Option<Part>,
    /// Whether the user may see the answers. Shards do not store the keys of an answer, so it may concern other keys
    /// than those that were named and checked. It is hidden if the user may have lost keys since the session began.
    shows_answers: bool,
    outcomes: Outcomes,
}

impl Statuses {
    /// The state of a command that has asked about so many keys. A MOVED error would name `slot`.
    pub(super) fn new(slot: u16, keys: usize, question: Part, second_place: Option<Part>) -> Self {
        Self {
            answers: vec![None; keys],
            question,
            second_place,
            shows_answers: false,
            // Failures are reported like those of a read, because they say nothing about the write in question.
            outcomes: Outcomes::of_reads(slot),
        }
    }

    pub(super) fn show_answers(&mut self) {
        self.shows_answers = true;
    }

    /// Takes the status of one position of the write, and returns the next request if there is one.
    ///
    /// A blocking command that was woken and found nothing retries at the next position (W3). So a null reply is final
    /// only once the next position is known never to run.
    fn take_status(&mut self, position: usize, answer: Option<Answer>) -> Option<(usize, Part)> {
        let [only] = &mut self.answers[..] else {
            self.answers[position] = answer;
            return None;
        };
        if let Some(question) = self.second_place.take()
            && answer == Some(Answer::NeverRuns)
        {
            return Some((position, question));
        }
        let continues = matches!(&answer, Some(Answer::Reply(reply)) if reply.is_nil());
        if position == 0 || answer != Some(Answer::NeverRuns) {
            *only = answer;
        }
        continues.then(|| (position + 1, self.question.clone()))
    }
}

impl MultiStep for Statuses {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        match outcome {
            ClientOutcome::Done(answer) => self.take_status(index, Some(answer)),
            ClientOutcome::Unknown(UnknownReason::Forgotten) => self.take_status(index, None),
            failed => {
                self.outcomes.record(failed, node);
                None
            }
        }
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        let elements = self.answers.drain(..).flat_map(|answer| {
            let (state, answer) = match answer {
                None => ("forgotten", Answer::Nil),
                Some(Answer::NeverRuns) => ("never", Answer::Nil),
                Some(answer) if self.shows_answers => ("ran", answer),
                Some(_) => ("ran", Answer::Reply(Reply::of(|reply| reply.error(HIDDEN)))),
            };
            [Answer::Bulk(state.into()), answer]
        });
        self.outcomes.reply(FinalReply::Array(elements.collect()))
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::testing::{node, replied, reply, round};

    fn statuses(keys: usize) -> Statuses {
        Statuses::new(0, keys, super::super::settle("k".into()), None)
    }

    #[test]
    fn each_key_has_its_state_and_answers_are_hidden_by_default() {
        let forgotten = ClientOutcome::Unknown(UnknownReason::Forgotten);
        let reply = reply(round(
            &mut statuses(3),
            [forgotten, Done(Answer::NeverRuns), Done(Answer::Ok)],
        ));
        assert!(
            reply.starts_with("*6 $9 forgotten $-1 $5 never $-1 $3 ran -NOPERM"),
            "{reply}"
        );
    }

    #[test]
    fn a_pop_that_found_nothing_is_followed_to_its_next_attempt() {
        let mut command = statuses(1);
        command.show_answers();
        assert!(matches!(
            command.take(0, replied(|reply| reply.nil_array()), &node()),
            Some((1, _))
        ));
        assert!(command.take(1, Done(Answer::Int(7)), &node()).is_none());
        assert_eq!(reply(round(&mut command, [])), "*2 $3 ran :7");
    }
}
