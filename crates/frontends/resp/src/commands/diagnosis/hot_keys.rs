//! Finds the most frequent of the sampled keys of the last minute, in bounded memory, with the Misra-Gries heavy
//! hitters algorithm. The minute is a ring of twelve periods.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_api::SURVEY_ROWS_MAX;
use quorate_model_redis::{DATABASES_SLOT, KEY_BYTES_MAX, slot_of};
use quorate_proto::HotKey;
use siphasher::sip::SipHasher13;

use super::redaction;

pub(super) const KEYS_PER_SAMPLE_MAX: usize = 256;
const PERIOD_MS: u64 = 5_000;
const PERIODS: usize = 12;
/// The most keys that a period tracks. A key's count is too low by at most `1 / KEYS_MAX` of all samples.
const KEYS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct HotKeys([Period; PERIODS]);

#[derive(Debug, Default)]
struct Period {
    number: u64,
    /// The samples by database and digest.
    keys: BTreeMap<(u8, u64), Samples>,
}

/// A key's number of samples, and its description. Most keys are seen only once, so the description is made at the
/// second sample.
type Samples = (u64, Option<Box<HotKey>>);

impl HotKeys {
    pub(super) fn add(&mut self, database: u8, key: &[u8], wall_ms: u64) {
        if key.len() <= KEY_BYTES_MAX {
            let slot = || {
                if database == 0 {
                    slot_of(key)
                } else {
                    DATABASES_SLOT
                }
            };
            self.count(database, key, wall_ms, || (slot(), redaction::key(key)));
        }
    }

    pub(super) fn add_of_etcd(&mut self, key_space: &str, key: &[u8], wall_ms: u64) {
        let whole = [key_space.as_bytes(), b" ", key].concat();
        self.count(HotKey::OF_ETCD, &whole, wall_ms, || {
            (0, format!("{key_space} {}", redaction::key(key)))
        });
    }

    /// `describe` gives the key's slot and its text.
    fn count(&mut self, database: u8, key: &[u8], wall_ms: u64, describe: impl FnOnce() -> (u16, String)) {
        let number = wall_ms / PERIOD_MS;
        let period = &mut self.0[number as usize % PERIODS];
        if std::mem::replace(&mut period.number, number) != number {
            period.keys.clear();
        }
        let digest = SipHasher13::new().hash(key);
        let (samples, described) = period.keys.entry((database, digest)).or_default();
        *samples += 1;
        if *samples > 1 && described.is_none() {
            let (slot, text) = describe();
            *described = Some(Box::new(HotKey {
                database,
                digest,
                slot,
                text: text.into(),
                samples: 0,
            }));
        }
        // Misra-Gries: when the table is full, decrement all counts and drop those that reach zero.
        if period.keys.len() > KEYS_MAX {
            let all = std::mem::take(&mut period.keys).into_iter();
            period.keys = all
                .filter_map(|(id, (samples, key))| (samples > 1).then(|| (id, (samples - 1, key))))
                .collect();
        }
    }

    pub(super) fn hottest(&self, wall_ms: u64) -> Vec<HotKey> {
        let is_recent = |period: &&Period| period.number.abs_diff(wall_ms / PERIOD_MS) < PERIODS as u64;
        let mut sums = BTreeMap::<_, (u64, Option<&HotKey>)>::new();
        for (id, (samples, key)) in self.0.iter().filter(is_recent).flat_map(|period| &period.keys) {
            let sum = sums.entry(id).or_default();
            *sum = (sum.0 + samples, sum.1.or(key.as_deref()));
        }
        let mut keys = Vec::from_iter(sums.into_values().filter_map(|(samples, key)| {
            Some(HotKey {
                samples,
                ..key?.clone()
            })
        }));
        keys.sort_by_key(|key| Reverse(key.samples));
        keys.truncate(SURVEY_ROWS_MAX);
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_stands_out_of_many_cold_ones_for_a_minute() {
        let mut hot = HotKeys::default();
        for ms in 0..20_000 {
            // The cold keys differ only after the prefix that is displayed.
            let key = if ms % 20 == 0 {
                "hot".into()
            } else {
                format!("{ms:0200}")
            };
            hot.add(0, key.as_bytes(), ms);
        }
        assert!(hot.0.iter().all(|period| period.keys.len() <= KEYS_MAX));
        let found = hot.hottest(59_999);
        assert!(found.len() == 1 && found[0].text == "hot", "{found:?}");
        assert!((1000 - 20_000 / KEYS_MAX as u64..=1000).contains(&found[0].samples));
        assert_eq!(hot.hottest(80_000), []);
    }
}
