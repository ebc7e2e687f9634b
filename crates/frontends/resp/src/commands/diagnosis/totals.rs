//! The totals of `INFO stats`, and CONFIG RESETSTAT.
//!
//! The same counters are Prometheus metrics, which must never decrease. So CONFIG RESETSTAT only records their current
//! values, and INFO reports the difference.

use super::{Diagnosis, DiagnosisState};
use crate::command_stats;
use crate::commands::table;
use crate::connection::{CommandContext, PendingAction};
use crate::failure::Handled;
use crate::wire::Args;

macro_rules! totals {
    ($($name:ident),+) => {
        /// What workers have counted since the process started.
        #[derive(Clone, Copy, Debug, Default)]
        #[allow(missing_docs, reason = "the fields are those of INFO")]
        pub struct Totals {
            $(pub $name: u64,)+
        }

        impl Totals {
            /// The sum of both.
            #[must_use]
            pub fn plus(self, other: &Self) -> Self {
                Self { $($name: self.$name + other.$name,)+ }
            }

            fn since(&self, earlier: &Self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.saturating_sub(earlier.$name)),)+]
            }
        }
    };
}

totals!(
    total_connections_received,
    total_commands_processed,
    total_net_input_bytes,
    total_net_output_bytes,
    rejected_connections,
    expired_keys,
    keyspace_hits,
    keyspace_misses,
    total_error_replies,
    commands_across_shards,
    held_slots
);

/// Returns whether the command has been postponed until the totals arrive. Each worker is asked, so that every
/// command that was already answered is counted.
pub(crate) fn postpone(ctx: &mut CommandContext<'_>, args: &Args) -> bool {
    let waits = ctx.client().diagnosis.totals.is_none();
    if waits {
        ctx.send_pending_action(|id| PendingAction::Totals { id });
        ctx.run_again(args);
    }
    waits
}

impl DiagnosisState {
    /// Keeps the totals for the command that has waited for them.
    pub(crate) fn set_totals(&mut self, totals: Totals) {
        self.totals = Some(Box::new(totals));
    }

    pub(crate) fn forget_totals(&mut self) {
        self.totals = None;
    }

    /// The totals that the command has waited for, by name, since the last CONFIG RESETSTAT.
    pub(crate) fn totals(&self, diagnosis: &Diagnosis) -> Vec<(&'static str, u64)> {
        self.totals
            .as_ref()
            .map_or_else(Vec::new, |now| now.since(&diagnosis.reset_at.lock()))
    }
}

/// CONFIG RESETSTAT
pub(crate) fn reset(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !postpone(ctx, args)
        && let Some(now) = ctx.client_mut().diagnosis.totals.take()
    {
        // `held_slots`, the number of locked slots, is a gauge and is not reset.
        *ctx.node.diagnosis.reset_at.lock() = Totals {
            held_slots: 0,
            ..*now
        };
        table::with_subcommands().for_each(|spec| spec.counters().reset());
        command_stats::errors().by_code.clear();
        ctx.reply(|writer| writer.ok());
    }
    Ok(())
}
