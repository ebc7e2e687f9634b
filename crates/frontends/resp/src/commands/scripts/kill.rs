//! SCRIPT KILL and FUNCTION KILL. A script runs at its shard's leader or at a coordinator of cross-shard
//! transactions, so all of them are asked.

use quorate_proto::{Answer, ForwardBody, Query};
use quorate_store::{ClientOutcome, ShardRoute};

use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{FinalReply, MultiStep, Next};
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";

/// SCRIPT KILL and FUNCTION KILL
pub(crate) fn kill(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let kill = || ForwardBody::Read(Query::KillScript);
    // The shards without slots in which scripts run: coordinators, and databases that have a shard of their
    // own.
    let is_unsplittable =
        |route: &&ShardRoute| ctx.allows_cross_shard() && route.span.as_unsplittable().is_some();
    let unsplittables = ctx.node.regions.iter().filter(is_unsplittable);
    let parts: Vec<Part> = ctx
        .node
        .covered_slots(ctx.routing().mode)
        .into_iter()
        .map(|slots| Part::to_slot(slots.start, kill()))
        .chain(unsplittables.map(|route| Part::to_shard(route.shard, kill())))
        .collect();
    if parts.is_empty() {
        return Err(Failure::Fixed(NOT_BUSY));
    }
    ctx.start(ScriptKill::new(), parts);
    Ok(())
}

/// Collects from each shard how many scripts it has stopped.
#[derive(Debug)]
struct ScriptKill {
    killed: i64,
    outcomes: Outcomes,
}

impl ScriptKill {
    fn new() -> Self {
        Self {
            killed: 0,
            outcomes: Outcomes::of_reads(0),
        }
    }
}

impl MultiStep for ScriptKill {
    fn take(&mut self, _: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        if let Some(Answer::Int(killed)) = self.outcomes.record(outcome, node) {
            self.killed += killed;
        }
        None
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        self.outcomes.reply(match self.killed {
            0 => FinalReply::Error(NOT_BUSY.into()),
            _ => Answer::Ok.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, reply, round};

    #[test]
    fn no_script_runs_only_if_all_shards_say_so() {
        let kill = |other| reply(round(&mut ScriptKill::new(), [Done(Answer::Int(0)), other]));
        assert_eq!(kill(Done(Answer::Int(1))), "+OK");
        assert_eq!(kill(Done(Answer::Int(0))), format!("-{NOT_BUSY}"));
        assert!(kill(BUSY).starts_with('-') && !kill(BUSY).contains(NOT_BUSY));
    }
}
