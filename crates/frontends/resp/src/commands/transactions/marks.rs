//! Fetches the marks of the keys of a WATCH or WATCHMARK: the version tokens by which EXEC later detects a
//! change. That takes one request, or one for each key if the keys are in several slots of database 0 (the
//! only sharded one) and the connection allows that. A `Shape` says how a shard's answer becomes the client's
//! reply.

use quorate_model_redis::request::{Step, Work, wire};
use quorate_model_redis::slot_of;
use quorate_proto::{Answer, Reply};
use quorate_store::ClientOutcome;

use crate::commands::data::multi_key;
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{FinalReply, MultiStep, Next};
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::Handled;
use crate::wire::Args;

/// Requests the marks of a command's keys. They become one answer, which is replied in this shape.
pub(super) fn ask(ctx: &mut CommandContext<'_>, args: &Args, shape: Shape) -> Handled {
    if ctx.routing().database > 0 || !ctx.allows_cross_shard() || multi_key::one_slot(ctx, args, 1).is_ok() {
        let marks = Step::marks(args.bytes_from(1).collect());
        return ctx.submit(Work::Single(marks), shape);
    }
    let keys = args.len() - 1;
    ctx.start_per_key(Marks::new(keys, shape), args, keys, |args, index| {
        let key = args.bytes(index + 1);
        Part::to_slot(slot_of(&key), wire::encode_step(0, Step::marks(vec![key])))
    });
    Ok(())
}

/// Collects the marks of keys in several slots, each of which has a request of its own.
#[derive(Debug)]
struct Marks {
    by_key: Vec<Option<Reply>>,
    shape: Shape,
    outcomes: Outcomes,
}

impl Marks {
    fn new(keys: usize, shape: Shape) -> Self {
        Self {
            by_key: vec![None; keys],
            shape,
            outcomes: Outcomes::of_reads(0),
        }
    }
}

impl MultiStep for Marks {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        if let Some(Answer::Reply(mark)) = self.outcomes.record(outcome, node) {
            self.by_key[index] = Some(mark);
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        let marks = Reply::of(|all| self.by_key.iter().flatten().for_each(|mark| all.reply(mark)));
        self.outcomes
            .reply(FinalReply::Answer(self.shape, Answer::Reply(marks)))
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, replied, reply, round};

    #[test]
    fn marks_are_joined_in_the_order_of_their_keys_unless_one_is_missing() {
        let mark = |number| replied(|reply| reply.int(number));
        let marks = |second| reply(round(&mut Marks::new(2, Shape::Plain), [mark(1), second]));
        assert_eq!(marks(mark(2)), ":1 :2");
        assert!(marks(BUSY).starts_with('-'));
    }
}
