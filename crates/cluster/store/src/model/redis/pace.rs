//! Speeds up garbage collection when there is a backlog.
//!
//! A *sweep* is a log entry that removes expired or deleted data. One sweep removes a thousand rows, but one command
//! can leave millions. Repeating a sweep is safe: it removes the next rows, or nothing. So each further tick that finds
//! the same garbage proposes one more copy of its sweep, up to a limit.

use std::mem::discriminant;

use quorate_proto::Op;

/// The most repetitions in a tick.
const REPEATS_MAX: usize = 32;
/// The limit for sweeps of expired fields, each of which takes several lookups. More would not fit into a tick, and
/// would only delay the shard's commands.
const FIELD_REPEATS_MAX: usize = 2;

/// A leader's memory of its last sweeps.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The last sweeps of each kind, and how many times each was repeated.
    last: Vec<(Op, usize)>,
    /// The approximate log index of the last repetition. No more are added until it is applied.
    end_index: u64,
}

impl Pace {
    /// Adds repetitions to the sweeps of a tick.
    pub(super) fn repeat(&mut self, sweeps: &mut Vec<Op>, applied_index: u64, last_index: u64) {
        if sweeps.is_empty() || applied_index < self.end_index {
            return;
        }
        let with_streak = |sweep: &Op| {
            let streak = self
                .last
                .iter()
                .find_map(|(before, streak)| Some(repeats_max(before, sweep)?.min(streak + 1)));
            (sweep.clone(), streak.unwrap_or(0))
        };
        let now: Vec<_> = sweeps.iter().map(with_streak).collect();
        self.last.retain(|(before, _)| {
            sweeps
                .iter()
                .all(|sweep| discriminant(sweep) != discriminant(before))
        });
        let repeats = now
            .iter()
            .flat_map(|(sweep, streak)| std::iter::repeat_n(sweep, *streak));
        sweeps.extend(repeats.take(REPEATS_MAX).cloned());
        self.end_index = last_index + sweeps.len() as u64;
        self.last.extend(now);
    }
}

/// How many times `sweep` may be repeated. `None` unless it continues work that the earlier sweep `before` left
/// unfinished.
fn repeats_max(before: &Op, sweep: &Op) -> Option<usize> {
    match (before, sweep) {
        (Op::SweepElements { .. }, _) => (before == sweep).then_some(REPEATS_MAX),
        // The same key is still the first that is due, so it is a hash with more expired fields.
        (Op::Sweep { due: before }, Op::Sweep { due }) => {
            (before.first() == due.first()).then_some(FIELD_REPEATS_MAX)
        }
        // The same case in the databases 1 to 15.
        (Op::SweepDatabases { due_from: before, .. }, Op::SweepDatabases { due_from, .. })
            if due_from.is_some() && due_from == before =>
        {
            Some(FIELD_REPEATS_MAX)
        }
        // `buried` lists deleted collections and databases whose rows await garbage collection. One is still there.
        (Op::SweepDatabases { buried: before, .. }, Op::SweepDatabases { buried, .. }) => buried
            .iter()
            .any(|left| before.contains(left))
            .then_some(REPEATS_MAX),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweeps_of_fields_do_not_pile_up() {
        let of_databases = Op::SweepDatabases {
            until_ms: 9,
            due_from: Some("k".into()),
            buried: vec![1],
        };
        for sweep in [
            Op::Sweep {
                due: vec![(1, "k".into())],
            },
            of_databases,
        ] {
            let mut pace = Pace::default();
            let counts = [(); 5].map(|()| {
                let mut sweeps = vec![sweep.clone()];
                pace.repeat(&mut sweeps, u64::MAX, 0);
                sweeps.len()
            });
            assert_eq!(counts, [1, 2, 3, 3, 3]);
        }
    }

    #[test]
    fn a_sweep_is_repeated_only_for_the_same_garbage_and_after_the_last_ones_are_applied() {
        let (mut pace, mut index) = (Pace::default(), 0);
        let mut tick = |generation, unapplied| {
            let mut sweeps = vec![Op::SweepElements { slot: 0, generation }];
            pace.repeat(&mut sweeps, index - unapplied, index);
            index += sweeps.len() as u64;
            sweeps.len()
        };
        assert!((1..9).all(|generation| tick(generation, 0) == 1));
        assert!((0..50).map(|_| tick(9, 0)).sum::<usize>() > 1000);
        assert_eq!([tick(9, 0), tick(9, 1), tick(10, 0)], [1 + REPEATS_MAX, 1, 1]);
    }
}
