//! RANDOMKEY outside transactions: gets the pages that the model's [`KeySampler`] asks for from the shards.
//!
//! A *page* is a run of consecutive keys of a shard, as SCAN reads them. The sampler asks in *rounds* of
//! concurrent requests until it has picked a key.

use quorate_model_redis::commands::key_sampler::{KeySampler, Page, Sampling};
use quorate_proto::{Answer, ScanPosition};
use quorate_store::{ClientOutcome, Refusal, RouteMode};

use super::key_scan::{end_slot_of, page_failure, page_request};
use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::{self, Handled};
use crate::wire::Args;

#[derive(Debug)]
struct RandomKey {
    sampler: KeySampler,
    /// The most requests in a round.
    requests_max: usize,
    /// For each request of the round, where it begins, and its outcome.
    round: Vec<(ScanPosition, Option<ClientOutcome>)>,
}

/// RANDOMKEY. In cluster mode it picks among the keys of the shards that this node leads.
pub(super) fn random_key(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let (database, mode) = (ctx.routing().database, ctx.routing().mode);
    let (shards, end_slot) = (ctx.node.covered_slots(mode), end_slot_of(database));
    if shards.is_empty() && mode == RouteMode::Proxy {
        ctx.reply(|writer| writer.error(&failure::unavailable(Refusal::NoShard)));
        return Ok(());
    }
    let slots = shards.iter().map(|slots| slots.start..slots.end.min(end_slot));
    let mut command = RandomKey {
        sampler: KeySampler::new(database, slots.filter(|slots| !slots.is_empty()), ctx.random()),
        requests_max: ctx.window(),
        round: Vec::new(),
    };
    match command.next() {
        Next::Round(parts) => ctx.start(command, parts),
        Next::Reply(reply) => ctx.reply(|writer| reply.write(writer)),
        Next::Retry(_) | Next::Resume(_) => unreachable!("a pick goes in rounds until it replies"),
    }
    Ok(())
}

impl RandomKey {
    fn next(&mut self) -> Next {
        match self.sampler.next_step(self.requests_max) {
            Sampling::Ask(requests) => {
                self.round = requests.iter().map(|asked| (asked.from, None)).collect();
                Next::Round(
                    requests
                        .into_iter()
                        .map(|asked| page_request(asked, None))
                        .collect(),
                )
            }
            Sampling::Done(key) => Next::Reply(key.map_or(Answer::Nil, Answer::Bulk).into()),
        }
    }
}

impl MultiStep for RandomKey {
    fn take(&mut self, index: usize, outcome: ClientOutcome, _: &NodeView) -> Option<(usize, Part)> {
        self.round[index].1 = Some(outcome);
        None
    }

    fn advance(&mut self, _: &NodeView, _: u64) -> Next {
        let mut pages = Vec::new();
        for (from, outcome) in std::mem::take(&mut self.round) {
            match outcome.expect("a round ends when all its requests have outcomes") {
                ClientOutcome::Done(Answer::Page { next, keys, count })
                    if next.is_none_or(|next| next > from) =>
                {
                    pages.push(Page { next, keys, count });
                }
                outcome => return page_failure(outcome),
            }
        }
        self.sampler.take(pages);
        self.next()
    }
}
