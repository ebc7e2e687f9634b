//! Part of a differential test, which runs a random program in rounds on differently shaped clusters. Counts which
//! features have met which paths through the cluster, because equal results prove nothing about a path that no command
//! took. Only this file looks inside the nodes. A feature and a path meet if they occur in the same round.

use std::collections::{BTreeMap, BTreeSet};

use quorate_store::Counters;

use super::cluster::Cluster;
use super::commands::required_names;
use super::operator::Change;
use super::program::Round;
use super::promises::Expected;
use super::replies::has_error;
use super::route::ROUTES;
use super::step::Feature;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Path {
    Route(&'static str),
    Mechanism(&'static str),
    During(Change),
}

const FEATURES: [Feature; 16] = {
    use Feature::*;
    [
        Transaction,
        Script,
        Once,
        Retry,
        Status,
        Refusal,
        Watch,
        BrokenWatch,
        Wait,
        Contention,
        Blocked,
        OtherDatabase,
        EmptyKey,
        LongValue,
        Message,
        Invalidation,
    ]
};

/// A cluster's counters at one moment.
pub(super) struct Sample {
    mechanisms: [(&'static str, u64); 10],
    invalidations: u64,
}

impl Sample {
    pub(super) fn of(Cluster { world, clients, .. }: &Cluster) -> Self {
        let (seen, mut stores) = (world.counts().coverage, Counters::default());
        (0..world.node_count())
            .filter_map(|node| world.counters(node))
            .for_each(|counters| stores.add_shown(counters));
        Self {
            mechanisms: [
                ("fast read", seen.fast_reads),
                ("fast write", seen.fast_writes),
                ("deferred read", seen.deferred_reads),
                ("shared entry", seen.shared_entries),
                ("gathered in a slot", seen.gathered_in_slot),
                ("gathered across slots", seen.gathered_across_slots),
                ("forwarded", stores.forwards),
                ("follower read", stores.reads_by_follower),
                ("coordinator", stores.batch_transactions),
                ("applied in a job", stores.apply_jobs),
            ],
            invalidations: clients.iter().map(|client| client.invalidations).sum(),
        }
    }
}

#[derive(Default)]
pub(super) struct Coverage {
    rounds: BTreeMap<Path, BTreeMap<Feature, u64>>,
    /// The commands that have run without an error, each by its name and with its first argument.
    succeeded: BTreeSet<Vec<u8>>,
}

impl Coverage {
    pub(super) fn count_commands(&mut self, program: &[Round], expected: &Expected) {
        let steps = program.iter().flat_map(Round::steps);
        let successes = steps.filter(|step| !expected.replies[&step.id].iter().any(has_error));
        for command in successes.flat_map(|step| &step.commands) {
            self.succeeded.insert(command.words[0].to_vec());
            self.succeeded
                .extend(command.words.get(..2).map(|words| words.join(&b'|')));
        }
    }

    pub(super) fn count_round(&mut self, round: &Round, before: &Sample, cluster: &Cluster) {
        let after = Sample::of(cluster);
        let mut features = BTreeSet::from_iter(round.steps().flat_map(|step| step.features.iter().copied()));
        features.extend((after.invalidations > before.invalidations).then_some(Feature::Invalidation));
        let made = cluster.operation.as_ref().map(|operation| operation.change);
        let changes = cluster
            .route
            .changes
            .iter()
            .map(|change| (Path::During(*change), made == Some(*change)));
        let mechanisms = after.mechanisms.iter().zip(before.mechanisms);
        let mechanisms = mechanisms.map(|(after, before)| (Path::Mechanism(after.0), after.1 > before.1));
        for (path, is_taken) in mechanisms
            .chain(changes)
            .chain([(Path::Route(cluster.route.name), true)])
        {
            let counts = self.rounds.entry(path).or_default();
            for feature in FEATURES {
                *counts.entry(feature).or_default() += u64::from(is_taken && features.contains(&feature));
            }
        }
    }

    /// The commands of the table that have never succeeded.
    pub(super) fn missing_commands(&self) -> Vec<String> {
        required_names()
            .into_iter()
            .filter(|name| !self.succeeded.contains(name.as_bytes()))
            .collect()
    }

    /// The pairs that could have met, and have not.
    pub(super) fn missing_pairs(&self) -> Vec<(Path, Feature)> {
        let has_no_cache = |path| {
            ROUTES
                .iter()
                .any(|route| path == Path::Route(route.name) && !route.has_listeners)
        };
        let pairs = self
            .rounds
            .keys()
            .flat_map(|path| FEATURES.map(|feature| (*path, feature)));
        let possible = pairs.filter(|pair| match *pair {
            (path, Feature::Invalidation) => !has_no_cache(path),
            // See `Route::prepare`.
            (Path::During(Change::MoveDatabase), Feature::Watch) => false,
            _ => true,
        });
        possible
            .filter(|(path, feature)| self.rounds[path][feature] == 0)
            .collect()
    }
}

impl std::fmt::Display for Coverage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "rounds with {FEATURES:?}")?;
        self.rounds
            .iter()
            .try_for_each(|(path, counts)| writeln!(f, "{:3?} {path:?}", counts.values()))
    }
}
