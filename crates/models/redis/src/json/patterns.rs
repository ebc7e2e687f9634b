//! Matches the regular expressions of JSONPath's operator `=~`, within the limits on a command's work and memory.

use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};

use super::work::Work;
use crate::error::{Failure, Stop};
use crate::keys::Revision;

const PATTERN_BYTES_MAX: usize = 1024;
/// About the size of one state of a compiled expression.
const STATE_BYTES: usize = 32;
/// Counted repetitions are unrolled, so `.{1,500}` alone has more states than the longest pattern has bytes.
const STATES_MAX: usize = 32 * PATTERN_BYTES_MAX;
/// A match uses tables with an entry for each state and group. No pattern without counted repetitions has more entries.
const TABLE_ENTRIES_MAX: usize = PATTERN_BYTES_MAX * PATTERN_BYTES_MAX / 2;
const COMPILED_KEPT: usize = 16;

/// The expressions that a path has compiled. There can be many, since a document can supply them.
pub(super) struct Patterns {
    revision: Revision,
    compiled: BTreeMap<String, Compiled>,
}

struct Compiled {
    regex: Regex,
    /// An upper bound on its states.
    states: usize,
    /// If it is known, how many more states each further byte of a string can make reachable.
    states_per_byte: Option<usize>,
}

impl Patterns {
    pub(super) fn new(revision: Revision) -> Self {
        Self {
            revision,
            compiled: BTreeMap::new(),
        }
    }

    pub(super) fn is_match(
        &mut self,
        string: &str,
        pattern: &str,
        work: &mut Work<'_>,
    ) -> Result<bool, Stop> {
        if !self.compiled.contains_key(pattern) {
            if self.compiled.len() == COMPILED_KEPT {
                self.compiled.pop_last();
            }
            let compiled = self.compile(pattern, work)?;
            self.compiled.insert(pattern.to_owned(), compiled);
        }
        let compiled = &self.compiled[pattern];
        let reachable = compiled.states_per_byte.map_or(compiled.states, |per_byte| {
            compiled.states.min(pattern.len() + per_byte * string.len())
        });
        // At worst each byte visits each state that the string can reach.
        work.spend(string.len() * (16 + reachable))?;
        Ok(compiled.regex.is_match(string))
    }

    fn compile(&self, pattern: &str, work: &mut Work<'_>) -> Result<Compiled, Stop> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(Failure::new("ERR the regular expression is longer than 1024 bytes").into());
        }
        let is_revised = self.revision >= Revision::Redis88;
        // The library does not tell an expression's size, so that is found by trying limits.
        let build = |states| {
            RegexBuilder::new(pattern)
                .size_limit(states * STATE_BYTES)
                .build()
        };
        let mut limit = PATTERN_BYTES_MAX;
        let regex = loop {
            work.spend(limit * STATE_BYTES)?;
            match build(limit) {
                Ok(regex) => break regex,
                Err(_) if is_revised && limit < STATES_MAX => limit *= 2,
                Err(error) => {
                    return Err(Failure::from(format!("ERR invalid regular expression: {error}")).into());
                }
            }
        };
        let mut states = limit;
        if limit == PATTERN_BYTES_MAX {
            // Only counted repetitions make more states than the pattern has bytes.
            states = pattern.len();
            while pattern.contains('{') && build(states).is_err() {
                work.spend(limit * STATE_BYTES)?;
                states *= 2;
            }
        }
        let entries = regex.captures_len() * limit;
        if entries > TABLE_ENTRIES_MAX {
            return Err(Failure::new("ERR the regular expression has too many groups for its size").into());
        }
        work.spend(8 * entries)?;
        Ok(Compiled {
            regex,
            states,
            states_per_byte: states_per_byte(pattern).filter(|_| is_revised),
        })
    }
}

/// A counted repetition of one character, such as `[a-z]{1,255}`, is a chain with two states for each copy, and each byte
/// advances by at most one copy. `None` if something else may be repeated: a group, an assertion or another repetition.
fn states_per_byte(pattern: &str) -> Option<usize> {
    let mut repeated = pattern
        .match_indices('{')
        .map(|(at, _)| &pattern.as_bytes()[..at]);
    repeated.try_fold(0, |states, before| match before {
        [.., b'\\', b'A' | b'z' | b'b' | b'B'] => None,
        [.., last] if last.is_ascii_alphanumeric() || b"].".contains(last) => Some(states + 2),
        _ => None,
    })
}
