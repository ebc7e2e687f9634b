//! Samples Redis commands for this node's next heartbeat to the controller, the shard that manages the
//! cluster. Its schedulers, which place and split shards, learn from the samples where clients connect, and
//! which slots they use together.

use quorate_model_redis::slot_of;
use quorate_proto::{CommandSample, SAMPLED_ONE_IN, TRAFFIC_SAMPLES_MAX, Traffic};
use quorate_random::mix;
use quorate_request::DATABASES_SLOT;
use quorate_store::RouteMode;

use crate::commands::table::CommandSpec;
use crate::connection::routing::Routing;
use crate::wire::Args;

/// A uniform sample of the commands that were added since the last report (reservoir sampling).
#[derive(Debug, Default)]
pub(super) struct Reservoir {
    added: u64,
    random: u64,
    samples: Vec<CommandSample>,
}

impl Reservoir {
    pub(super) fn add(&mut self, sample: CommandSample) {
        self.added += 1;
        self.random = mix(self.random, self.added);
        if self.samples.len() < TRAFFIC_SAMPLES_MAX {
            self.samples.push(sample);
        } else if let Some(kept) = self.samples.get_mut((self.random % self.added) as usize) {
            *kept = sample;
        }
    }

    pub(super) fn take(&mut self) -> Traffic {
        Traffic {
            commands: u32::try_from(std::mem::take(&mut self.added) * SAMPLED_ONE_IN).unwrap_or(u32::MAX),
            samples: std::mem::take(&mut self.samples),
            processors: None,
        }
    }
}

/// Describes a command, which runs in one transaction with the `queued` ones. `None` if it names no key.
pub(super) fn describe(
    (spec, args): (&CommandSpec, &Args),
    queued: impl Iterator<Item = (&'static CommandSpec, Args)>,
    routing: &Routing,
) -> Option<CommandSample> {
    let mut slots = slots_of(spec, args);
    let keys = u8::try_from(slots.len()).ok().filter(|keys| *keys > 0)?;
    if routing.database == 0 {
        slots.extend(queued.flat_map(|(spec, args)| slots_of(spec, &args)));
    } else {
        slots = vec![DATABASES_SLOT];
    }
    Some(CommandSample {
        database: routing.database,
        first_slot: *slots.iter().min()?,
        last_slot: *slots.iter().max()?,
        keys,
        is_write: spec.may_write() && !spec.only_reads.holds(args),
        is_script: spec.name.starts_with("eval") || spec.name.starts_with("fcall"),
        follows_leader: routing.mode == RouteMode::Redirect,
    })
}

/// Extends a sample to the slots of the command that it must follow. A shard boundary between the two
/// commands costs about as much as one between the keys of a command: the later command waits, or goes
/// through a coordinator of cross-shard transactions.
pub(super) fn after(earlier: Option<CommandSample>, mut sample: CommandSample) -> CommandSample {
    if let Some(earlier) = earlier.filter(|earlier| earlier.database == sample.database) {
        sample.first_slot = sample.first_slot.min(earlier.first_slot);
        sample.last_slot = sample.last_slot.max(earlier.last_slot);
    }
    sample
}

/// The slots of a command's first 255 keys.
fn slots_of(spec: &CommandSpec, args: &Args) -> Vec<u16> {
    let mut slots = Vec::new();
    spec.each_key(args, |at, _| {
        if slots.len() < usize::from(u8::MAX) {
            slots.push(slot_of(args.get(at)));
        }
    });
    slots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_an_ordered_pipeline_crosses_the_borders_to_the_one_before() {
        let at = |database, first_slot, last_slot| CommandSample {
            database,
            first_slot,
            last_slot,
            ..CommandSample::default()
        };
        assert_eq!(after(Some(at(0, 9, 9)), at(0, 5, 5)), at(0, 5, 9));
        assert_eq!(after(Some(at(1, 9, 9)), at(0, 5, 5)), at(0, 5, 5));
        assert_eq!(after(None, at(0, 5, 5)), at(0, 5, 5));
    }

    #[test]
    fn early_and_late_commands_are_sampled_alike() {
        let mut reservoir = Reservoir::default();
        for first_slot in 0..10_000 {
            reservoir.add(CommandSample {
                first_slot,
                ..CommandSample::default()
            });
        }
        let traffic = reservoir.take();
        assert_eq!(u64::from(traffic.commands), 10_000 * SAMPLED_ONE_IN);
        assert_eq!(traffic.samples.len(), TRAFFIC_SAMPLES_MAX);
        let early = traffic.samples.iter().filter(|sample| sample.first_slot < 5_000);
        assert!((20..=44).contains(&early.count()));
        assert_eq!(reservoir.take(), Traffic::default());
    }
}
