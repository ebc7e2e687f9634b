//! The history of configs. A config is a numbered version of the desired placement: the stores of each group, and the
//! group of each shard. A *group* is a set of stores that shards are assigned to. The history is part of the
//! controller's replicated state.

use quorate_proto::{Config, Delta, GroupId};

/// The newest config, and the deltas that led to it.
///
/// Invariant: applying the deltas in order to the first config yields the newest.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// Config 0.
    first: Config,
    /// Element `n` turns config `n` into config `n + 1`.
    deltas: Vec<Delta>,
    newest: Config,
}

impl History {
    /// The history that begins with config 0.
    #[must_use]
    pub fn new(first: Config) -> Self {
        assert_eq!(first.num, 0, "a history begins with config 0");
        Self {
            newest: first.clone(),
            deltas: Vec::new(),
            first,
        }
    }

    /// The newest config.
    #[must_use]
    pub fn newest(&self) -> &Config {
        &self.newest
    }

    /// The config with this number, or the newest for -1 or a number that is too high. Older configs are recomputed
    /// from the first, in time proportional to their number.
    #[must_use]
    pub fn query(&self, num: i64) -> Config {
        match usize::try_from(num) {
            Ok(num) if num < self.deltas.len() => {
                let mut config = self.first.clone();
                self.deltas[..num].iter().for_each(|delta| config.change(delta));
                config
            }
            _ => self.newest.clone(),
        }
    }

    /// The changes made by each config, from config 1 on.
    #[must_use]
    pub fn deltas(&self) -> &[Delta] {
        &self.deltas
    }

    /// Whether a group existed once and has left. Looks through all configs.
    #[must_use]
    pub fn has_left(&self, group: GroupId) -> bool {
        let has_been = || self.deltas.iter().any(|delta| delta.groups.contains_key(&group));
        !self.newest.groups.contains_key(&group) && has_been()
    }

    /// Adds a config: the newest one, changed by `delta`.
    pub(crate) fn push(&mut self, delta: Delta) {
        self.newest.change(&delta);
        self.deltas.push(delta);
        assert_eq!(
            self.newest.num,
            self.deltas.len() as u64,
            "configs are numbered one after the other"
        );
    }
}
