//! Which committed writes can be answered before they are applied, and which reads must then wait for them (A12).
//!
//! A plain SET answers OK whatever its key holds. Only the counts of keys need the old value, which may be on the disk. Once
//! such a SET is answered, every later read is ordered after its entry. But if all unapplied entries up to there name the keys
//! that they write, a read of other keys gets the same answer without them.
//!
//! Codes such as A12 name rules in `docs/internals/rules.md`.

use quorate_model_redis::{commands, keys_of_query};
use quorate_proto::{Op, Query, Run, RunIn};
use quorate_raft::Index;

use crate::reads::written_keys::WrittenKeys;

/// The keys of consecutive committed entries, all of whose operations change only the keys that they name.
#[derive(Debug, Default)]
pub(crate) struct UnappliedWrites(WrittenKeys);

impl quorate_store::redis_hooks::UnappliedWrites for UnappliedWrites {
    fn is_confined(&self, op: &Op) -> bool {
        match op {
            Op::Sets { .. }
            | Op::Set { .. }
            | Op::Append { .. }
            | Op::SetRange { .. }
            | Op::Increment { .. }
            | Op::IncrementFloat { .. }
            | Op::GetDelete { .. }
            | Op::GetExpire { .. }
            | Op::Delete { .. }
            | Op::Expire { .. }
            | Op::Persist { .. }
            | Op::SetAllIfAbsent { .. }
            | Op::CompareAndSet { .. }
            | Op::Each(_)
            | Op::Sweep { .. }
            | Op::SweepElements { .. } => true,
            op => op.commands().is_some_and(|(_, run)| uses_only_named_keys(run)),
        }
    }

    fn add(&mut self, op: &Op, index: Index, applied: Index) {
        match op {
            Op::Sets { sets, .. } => sets
                .iter()
                .for_each(|set| self.0.add(set.key, index.0, applied.0)),
            Op::Each(pairs) => pairs
                .iter()
                .for_each(|(key, _)| self.0.add(key, index.0, applied.0)),
            op => self.0.add_write(op, index.0, applied.0),
        }
    }

    fn needed_by(&self, query: &Query, position: Index, applied: Index) -> Index {
        let is_confined = match query {
            Query::Get { .. }
            | Query::Exists { .. }
            | Query::StrLen { .. }
            | Query::GetRange { .. }
            | Query::Deadline { .. } => true,
            Query::Run(run) | Query::RunIn(RunIn { run, .. }) => uses_only_named_keys(run),
            _ => false,
        };
        if !is_confined || keys_of_query(query).is_empty() {
            return position;
        }
        (self.0.last_write(query, applied.0)).map_or(Index(0), |last| position.min(Index(last)))
    }
}

fn uses_only_named_keys(run: &Run) -> bool {
    let is_on_keys = |spec: &commands::Spec| {
        !spec.keys.is_empty() && spec.reach.is_none() && !spec.is_inner && spec.group != "pubsub"
    };
    let mut specs = run.commands.iter().map(|words| commands::find(words.first()?));
    run.watched.is_empty() && specs.all(|spec| spec.is_some_and(is_on_keys))
}

#[cfg(test)]
mod tests {
    use quorate_proto::properties::always_succeeds;
    use quorate_store::redis_hooks::UnappliedWrites as _;

    use bytes::Bytes;

    use super::*;

    /// A command whose first argument is its key.
    fn run(line: &'static str) -> Run {
        let words = Vec::from_iter(line.split(' ').map(Bytes::from));
        Run {
            keys: words.iter().skip(1).take(1).cloned().collect(),
            commands: vec![words],
            ..Run::default()
        }
    }

    #[test]
    fn a_read_needs_the_writes_of_its_keys_and_all_writes_if_it_may_use_others() {
        let mut writes = UnappliedWrites::default();
        for (index, line) in [(5, "hset a f v"), (9, "sadd b m")] {
            let op = Op::Run(run(line).into());
            assert!(writes.is_confined(&op) && !always_succeeds(&op));
            writes.add(&op, Index(index), Index(3));
        }
        let needed = |line| writes.needed_by(&Query::Run(run(line)), Index(7), Index(3)).0;
        assert_eq!(
            ["hlen a", "scard b", "llen c", "sort c by w*", "dbsize"].map(needed),
            [5, 7, 0, 7, 7]
        );
    }

    #[test]
    fn a_write_that_publishes_or_uses_other_keys_is_not_confined() {
        for line in [
            "publish c m",
            "spublish c m",
            "sort a by w* store b",
            "move a 1",
            "flushdb",
        ] {
            assert!(
                !UnappliedWrites::default().is_confined(&Op::Run(run(line).into())),
                "{line}"
            );
        }
    }
}
