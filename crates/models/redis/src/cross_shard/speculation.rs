//! Guesses that a missing key holds what a key with a similar name does.
//!
//! A script that adds up keys fails at the first one that is guessed absent, so each pass would find only one miss.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::rows::key_of;
use crate::layout::value::{Stored, generations_of};

const EXAMPLES_MAX: usize = 8;

/// A loop may never end on such guesses, so each key that was found pays for only so many.
const GUESSES_PER_EXAMPLE: usize = 8;

#[derive(Default)]
pub(super) struct Speculation {
    /// The rows that were found last.
    examples: VecDeque<(Bytes, Bytes)>,
    /// A command may look a key up twice.
    guessed: BTreeMap<Bytes, Bytes>,
    guesses_left: usize,
}

impl Speculation {
    pub(super) fn found(&mut self, row: &Bytes, value: &Bytes) {
        // Another key could not share its elements.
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

/// In `user:12:name` the end says more about the type than the number does.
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
