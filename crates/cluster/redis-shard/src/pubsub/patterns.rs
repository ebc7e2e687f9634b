//! Finds the subscribed patterns that match a channel, without trying them all and without stalling the reactor (E15).
//!
//! [`Patterns`] is an n-gram index. A channel that matches a pattern contains all of the pattern's literal text, so each pattern
//! is filed under one piece of that text (a *gram*), and a channel is looked up by all its pieces. The gram is the one that the
//! fewest other patterns have. So it does not matter whether patterns differ at their start, at their end or in the middle.
//!
//! Patterns with hardly any literal text cannot be told apart that way, and a single match may take as many steps as the product of
//! two lengths. So the reactor matches only within the budget of its turn. What exceeds that goes to a [`Matcher`], which does it in
//! jobs of bounded length.
//!
//! Codes such as E15 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::{glob_literals, glob_match_within};
use quorate_store::redis_hooks::{Awaited, JobKind, Searcher, Wake};
use rustc_hash::FxHashMap;

const GRAM_BYTES_MAX: usize = 8;

/// So many patterns are quicker to try than to look up.
const FEW: usize = 8;

/// Work is counted in *steps*, each the comparison of a byte. A match counts for the work that follows from it.
const LOOKUP_STEPS: usize = 4;
const ATTEMPT_STEPS: usize = 16;
const MATCH_STEPS: usize = 128;
const STEPS_PER_ROW: usize = 256;

/// A job tries no further pattern after so many steps, which take some tens of milliseconds.
const JOB_STEPS: usize = 8 << 20;

/// Up to [`GRAM_BYTES_MAX`] bytes: how many, and their value as a number.
type Gram = (usize, u64);

fn gram_of(bytes: &[u8]) -> Gram {
    let value = bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
    (bytes.len(), value)
}

/// A set of glob patterns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Patterns {
    /// The gram of each pattern. It is empty for one without literal text.
    grams: BTreeMap<Bytes, Gram>,
    /// No set is empty.
    by_gram: FxHashMap<Gram, BTreeSet<Bytes>>,
    /// How many patterns have a gram of each length.
    lengths: [usize; GRAM_BYTES_MAX + 1],
}

impl Patterns {
    pub(crate) fn is_empty(&self) -> bool {
        self.grams.is_empty()
    }

    /// Adds a pattern that is not in the set.
    pub(crate) fn insert(&mut self, pattern: Bytes) {
        let runs = glob_literals(&pattern);
        let grams = runs
            .iter()
            .flat_map(|run| run.windows(run.len().min(GRAM_BYTES_MAX)));
        // Of equals the longest and last is taken, because the names of channels have most in common at their start.
        let rank = |gram: &Gram| {
            (
                self.by_gram.get(gram).map_or(0, BTreeSet::len),
                GRAM_BYTES_MAX - gram.0,
            )
        };
        let gram = grams.map(gram_of).rev().min_by_key(rank).unwrap_or_default();
        self.lengths[gram.0] += 1;
        self.by_gram.entry(gram).or_default().insert(pattern.clone());
        self.grams.insert(pattern, gram);
    }

    pub(crate) fn remove(&mut self, pattern: &[u8]) {
        let Some(gram) = self.grams.remove(pattern) else {
            return;
        };
        self.lengths[gram.0] -= 1;
        let others = self.by_gram.get_mut(&gram).expect("each pattern is filed");
        others.remove(pattern);
        if others.is_empty() {
            self.by_gram.remove(&gram);
        }
    }

    /// The patterns that match a channel, in the order of their names.
    pub(crate) fn matching(&self, channel: &[u8]) -> Vec<&Bytes> {
        let mut steps = usize::MAX;
        self.matching_within(channel, &mut steps).unwrap_or_default()
    }

    /// Like [`Self::matching`], on the reactor. `None` if that exceeds the budget of its turn.
    pub(crate) fn try_matching(&self, searcher: &mut dyn Searcher, channel: &[u8]) -> Option<Vec<&Bytes>> {
        if self.is_empty() {
            return Some(Vec::new());
        }
        searcher.compute_here(STEPS_PER_ROW, |steps| self.matching_within(channel, steps))
    }

    fn matching_within(&self, channel: &[u8], steps: &mut usize) -> Option<Vec<&Bytes>> {
        let mut found = Vec::new();
        for pattern in self.candidates(channel, steps)? {
            if is_match(pattern, channel, steps)? {
                found.push(pattern);
            }
        }
        found.sort_unstable();
        Some(found)
    }

    /// The patterns that may match a channel, each once. `None` if the steps run out.
    fn candidates<'a>(
        &'a self,
        channel: &[u8],
        steps: &mut usize,
    ) -> Option<impl Iterator<Item = &'a Bytes> + use<'a>> {
        let (are_few, mut grams) = (self.grams.len() <= FEW, Vec::new());
        if !are_few {
            grams.extend((self.lengths[0] > 0).then(Gram::default));
            for length in (1..=GRAM_BYTES_MAX).filter(|length| self.lengths[*length] > 0) {
                *steps = steps.checked_sub(channel.len() * LOOKUP_STEPS)?;
                let pieces = channel.windows(length).map(gram_of);
                grams.extend(pieces.filter(|gram| self.by_gram.contains_key(gram)));
            }
            grams.sort_unstable();
            grams.dedup();
        }
        let all = self.grams.keys().take(if are_few { FEW } else { 0 });
        Some(all.chain(grams.into_iter().flat_map(|gram| &self.by_gram[&gram])))
    }
}

fn is_match(pattern: &[u8], channel: &[u8], steps: &mut usize) -> Option<bool> {
    *steps = steps.checked_sub(ATTEMPT_STEPS)?;
    let is_match = glob_match_within(pattern, channel, steps)?;
    *steps = steps.checked_sub(if is_match { MATCH_STEPS } else { 0 })?;
    Some(is_match)
}

/// A channel, and the patterns that match it.
pub(crate) type Matched = (Bytes, Vec<Bytes>);

/// Matches channels in the order in which it gets them, in one job after the other. Dropping it ends that.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    /// Empty while a job has it.
    backlog: Backlog,
    job: Option<Awaited<(Backlog, Vec<Matched>)>>,
    /// The results that were not taken yet.
    pub(crate) done: VecDeque<Matched>,
}

#[derive(Debug, Default)]
struct Backlog {
    channels: VecDeque<Bytes>,
    /// Once the first channel is begun, the candidates that are left for it.
    untried: Option<Vec<Bytes>>,
    found: Vec<Bytes>,
}

impl Matcher {
    /// Whether all its channels are done.
    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none() && self.backlog.channels.is_empty()
    }

    /// Whether a job is under way, so that nothing can be done now.
    pub(crate) fn awaits_job(&self) -> bool {
        self.job.as_ref().is_some_and(|job| !job.has_ended())
    }

    pub(crate) fn push(&mut self, channel: Bytes) {
        assert!(self.job.is_none(), "channels are added between jobs");
        self.backlog.channels.push_back(channel);
    }

    /// Takes the results of the job, if it has ended.
    pub(crate) fn collect(&mut self) {
        if let Some((backlog, done)) = self.job.as_ref().and_then(Awaited::take) {
            (self.backlog, self.job) = (backlog, None);
            self.done.extend(done);
        }
    }

    /// Begins the next job, if one is needed.
    pub(crate) fn go_on(&mut self, searcher: &mut dyn Searcher, wake: Wake, patterns: &Arc<Patterns>) {
        if !self.backlog.channels.is_empty() {
            let (mut backlog, patterns) = (std::mem::take(&mut self.backlog), Arc::clone(patterns));
            self.job = Some(searcher.begin_computing(JobKind::Medium, wake, move || {
                let done = backlog.advance(&patterns, JOB_STEPS);
                (backlog, done)
            }));
        }
    }
}

impl Backlog {
    /// Works for about `allowed` steps, and returns the channels that it has finished.
    fn advance(&mut self, patterns: &Patterns, allowed: usize) -> Vec<Matched> {
        let (mut steps, mut done) = (usize::MAX, Vec::new());
        while usize::MAX - steps < allowed
            && let Some(channel) = self.channels.front()
        {
            let untried = (self.untried).get_or_insert_with(|| {
                patterns
                    .candidates(channel, &mut steps)
                    .into_iter()
                    .flatten()
                    .cloned()
                    .collect()
            });
            match untried.pop() {
                Some(pattern) if is_match(&pattern, channel, &mut steps) == Some(true) => {
                    self.found.push(pattern)
                }
                Some(_) => {}
                None => {
                    self.untried = None;
                    self.found.sort_unstable();
                    done.extend(
                        self.channels
                            .pop_front()
                            .zip(Some(std::mem::take(&mut self.found))),
                    );
                }
            }
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use quorate_model_redis::glob_match;

    use super::*;

    /// All words of up to `length` letters.
    fn words(letters: &[&str], length: usize) -> BTreeSet<Bytes> {
        let longer = |words: BTreeSet<Bytes>, _| {
            let each = |word: &Bytes| {
                Vec::from_iter(
                    letters
                        .iter()
                        .map(|letter| [word, letter.as_bytes()].concat().into()),
                )
            };
            words.iter().flat_map(each).chain([Bytes::new()]).collect()
        };
        (0..length).fold(BTreeSet::from([Bytes::new()]), longer)
    }

    #[test]
    fn the_index_and_the_jobs_find_what_trying_all_patterns_finds() {
        let mut all = words(&["*", "?", "a", "b", "[", "]", "\\", "abababa"], 4);
        let (channels, mut patterns) = (words(&["a", "b", "[", "\\", "abababa"], 3), Patterns::default());
        all.iter().for_each(|pattern| patterns.insert(pattern.clone()));
        while !all.is_empty() {
            let mut backlog = Backlog {
                channels: channels.iter().cloned().collect(),
                ..Backlog::default()
            };
            let mut done = Vec::new();
            while !backlog.channels.is_empty() {
                done.append(&mut backlog.advance(&patterns, 500));
            }
            assert_eq!(done.len(), channels.len());
            for (channel, by_jobs) in done {
                let expected = Vec::from_iter(all.iter().filter(|pattern| glob_match(pattern, &channel)));
                assert_eq!(patterns.matching(&channel), expected, "{channel:?}");
                assert_eq!(Vec::from_iter(&by_jobs), expected, "{channel:?}");
            }
            let kept = BTreeSet::from_iter(all.iter().skip(1).step_by(9).cloned());
            all.difference(&kept).for_each(|pattern| patterns.remove(pattern));
            all = kept;
        }
        assert!(patterns.by_gram.is_empty() && patterns.lengths == [0; GRAM_BYTES_MAX + 1]);
    }

    #[test]
    fn many_patterns_cost_no_more_than_a_turn_always_allows_wherever_they_differ() {
        const STEPS_MAX: usize = 12 * STEPS_PER_ROW;
        for form in [
            "__keyspace@0__:deviceN:*",
            "__keyspace@*__:deviceN:*",
            "*:deviceN:state",
            "*ceN:*",
        ] {
            let (pattern, mut patterns) = (
                |number: u32| form.replace('N', &number.to_string()),
                Patterns::default(),
            );
            (0..10_000).for_each(|number| patterns.insert(pattern(number).into()));
            for number in (0..10_000).step_by(7) {
                let (channel, mut steps) = (format!("__keyspace@0__:device{number}:state"), STEPS_MAX);
                let found = patterns.matching_within(channel.as_bytes(), &mut steps);
                assert_eq!(found, Some(vec![&pattern(number).into()]), "{form}");
            }
        }
    }
}
