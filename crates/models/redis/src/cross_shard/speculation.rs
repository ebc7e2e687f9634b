//! Guesses the values of keys that a coordinator of cross-shard transactions has not fetched yet, to save round trips.
//!
//! The coordinator executes a transaction in *passes*. Each finds *misses*, the keys to fetch for the next one, and only a
//! pass without misses counts. Normally a missed key is guessed to be absent. But a script that sums up keys fails at the
//! first absent one, so each pass would find only one miss. Here it gets the value of a fetched key with a similar name
//! instead.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::rows::key_of;
use crate::layout::{Stored, generations_of};

const EXAMPLES_MAX: usize = 8;

/// A loop may never end on guessed values, so each fetched key allows only this many guesses.
const GUESSES_PER_EXAMPLE: usize = 16;

/// A guessed value may lead back to its own key, so there is a limit to how often keys are looked up on average.
const LOOKUPS_PER_KEY_MAX: usize = 16;

/// What a command finds in a key that is not fetched.
#[derive(Clone)]
pub(super) enum Guess {
    Value(Bytes),
    /// A value with element rows, which another key cannot share. The command ends as if it had missed an element.
    Large,
}

#[derive(Default)]
pub(super) struct Speculation {
    /// The rows that were found last.
    examples: VecDeque<(Bytes, Guess)>,
    /// Earlier guesses, because a command may look a key up twice.
    guessed: BTreeMap<Bytes, Guess>,
    found: usize,
    lookups: usize,
}

impl Speculation {
    pub(super) fn found(&mut self, row: &Bytes, value: &Bytes) {
        if self.guessed.is_empty()
            && key_of(row).is_some()
            && let Ok(stored) = Stored::decode(value)
        {
            let guess = match generations_of(&stored).next() {
                None => Guess::Value(value.clone()),
                Some(_) => Guess::Large,
            };
            self.examples.truncate(EXAMPLES_MAX - 1);
            self.examples.push_front((row.clone(), guess));
            self.found += 1;
        }
    }

    /// `None` if the run must end.
    pub(super) fn guess(&mut self, row: &Bytes) -> Option<Guess> {
        self.lookups += 1;
        let guesses = self.guessed.len();
        if guesses >= GUESSES_PER_EXAMPLE * self.found || self.lookups > LOOKUPS_PER_KEY_MAX * (guesses + 1) {
            return None;
        }
        let key = key_of(row)?;
        let (_, guess) = self
            .examples
            .iter()
            .max_by_key(|(other, _)| key_of(other).map(|other| similarity(key, other)))?;
        Some(
            self.guessed
                .entry(row.clone())
                .or_insert_with(|| guess.clone())
                .clone(),
        )
    }
}

/// The length of the common prefix plus that of the common suffix, without digits. In `user:12:name` the end
/// says more about the type than the number does.
fn similarity(one: &[u8], other: &[u8]) -> usize {
    let start = one.iter().zip(other).take_while(|(a, b)| a == b);
    let end = one
        .iter()
        .rev()
        .zip(other.iter().rev())
        .take_while(|(a, b)| a == b);
    start
        .chain(end)
        .filter(|(byte, _)| !byte.is_ascii_digit())
        .count()
}
