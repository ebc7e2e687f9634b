//! Guesses that a key that is not fetched yet has the same value as a fetched key with a similar name.
//!
//! Normally such a key is guessed to be absent. But a script that sums up keys fails at the first absent one,
//! so each pass would find only one miss.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::rows::key_of;
use crate::layout::{Stored, generations_of};

const EXAMPLES_MAX: usize = 8;

/// A loop may never end on guessed values, so each fetched key allows only this many guesses.
const GUESSES_PER_EXAMPLE: usize = 8;

#[derive(Default)]
pub(super) struct Speculation {
    /// The rows that were found last.
    examples: VecDeque<(Bytes, Bytes)>,
    /// Earlier guesses, because a command may look a key up twice.
    guessed: BTreeMap<Bytes, Bytes>,
    guesses_left: usize,
}

impl Speculation {
    pub(super) fn found(&mut self, row: &Bytes, value: &Bytes) {
        // A value with element rows is no usable guess: another key cannot share them.
        let is_whole = |stored: Stored| generations_of(&stored).next().is_none();
        if self.guessed.is_empty() && key_of(row).is_some() && Stored::decode(value).is_ok_and(is_whole) {
            self.examples.truncate(EXAMPLES_MAX - 1);
            self.examples.push_front((row.clone(), value.clone()));
            self.guesses_left += GUESSES_PER_EXAMPLE;
        }
    }

    pub(super) fn guess(&mut self, row: &Bytes) -> Option<Bytes> {
        self.guesses_left = self.guesses_left.checked_sub(1)?;
        let key = key_of(row)?;
        let (_, value) = self
            .examples
            .iter()
            .max_by_key(|(other, _)| key_of(other).map(|other| similarity(key, other)))?;
        Some(
            self.guessed
                .entry(row.clone())
                .or_insert_with(|| value.clone())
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
