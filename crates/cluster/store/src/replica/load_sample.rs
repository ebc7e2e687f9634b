//! Samples the requests of a shard, to find a border that divides its load, and each database's share of it.
//!
//! Samples are collected in windows of at least two heartbeats. The best border of one window is reported only if it also
//! divides the next, and if the load has stayed in place meanwhile (M8). The middle of a single window would not do: with
//! rising keys all later requests fall on one side of it, and both ends of a queue soon do. So the shard would be split for
//! ever. Requests that straddle a border count for neither side.
//!
//! Codes such as M8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_random::mix;
use quorate_request::Address;

use crate::model::Extent;

/// About this many requests are sampled between two heartbeats, and never more than twice as many.
const SAMPLES_PER_BEAT: u64 = 64;
/// A window ends once it has this many heartbeats and samples.
const WINDOW_BEATS_MIN: u32 = 2;
const WINDOW_SAMPLES_MIN: usize = 20;
/// After this many heartbeats with too few samples, the shard counts as idle.
const WINDOW_BEATS_MAX: u32 = 8;

/// Sampled requests, each with its weight.
#[derive(Debug, Default)]
struct Window(Vec<(Extent, u64)>);

impl Window {
    fn weight_of(&self, counts: impl Fn(&Extent) -> bool) -> u64 {
        let counted = self.0.iter().filter(|(extent, _)| counts(extent));
        counted.map(|(_, weight)| weight).sum()
    }

    /// Whether each side of the border has at least a quarter of the load to itself.
    fn is_divided_by(&self, border: &Address) -> bool {
        let below = self.weight_of(|extent| extent.last < *border);
        let above = self.weight_of(|extent| extent.first >= *border);
        4 * below.min(above) >= self.weight_of(|_| true)
    }

    /// Whether the shares of the two windows below any address differ by less than a third. That difference is the
    /// Kolmogorov-Smirnov distance. It is about a half or more if the load moves in one or two places.
    fn resembles(&self, other: &Self) -> bool {
        let totals = [self, other].map(|window| window.weight_of(|_| true));
        let mut all = Vec::new();
        for (nth, window) in [self, other].into_iter().enumerate() {
            all.extend(
                window
                    .0
                    .iter()
                    .map(|(extent, weight)| (&extent.first, nth, weight)),
            );
        }
        all.sort_unstable();
        let mut below = [0, 0];
        all.chunk_by(|one, next| one.0 == next.0).all(|at_address| {
            at_address
                .iter()
                .for_each(|(_, nth, weight)| below[*nth] += *weight);
            3 * u64::abs_diff(below[0] * totals[1], below[1] * totals[0]) < totals[0] * totals[1]
        })
    }

    /// The border whose lighter side is heaviest.
    fn best_border(&self) -> Option<Address> {
        let mut firsts = Vec::from_iter(self.0.iter().map(|(extent, weight)| (&extent.first, weight)));
        let mut lasts = Vec::from_iter(self.0.iter().map(|(extent, weight)| (&extent.last, weight)));
        firsts.sort_unstable();
        lasts.sort_unstable();
        let (mut lasts, mut below, mut above) = (lasts.into_iter().peekable(), 0, self.weight_of(|_| true));
        let borders = firsts.into_iter().map(|(border, weight)| {
            while let Some((_, weight)) = lasts.next_if(|(last, _)| *last < border) {
                below += weight;
            }
            let lighter = below.min(above);
            above -= weight;
            (lighter, border)
        });
        borders.max().map(|(_, border)| border.clone())
    }
}

/// The recent requests of a shard.
#[derive(Debug, Default)]
pub(super) struct LoadSample {
    /// Requests that pass before the next one is sampled.
    skipped: u64,
    /// The mean of that. Its values are random, so that no pattern of requests can evade the sample.
    mean_skipped: u64,
    random: u64,
    /// Samples since the last heartbeat.
    taken: u64,
    current: Window,
    current_beats: u32,
    /// The last complete window.
    previous: Window,
    border: Option<Address>,
}

impl LoadSample {
    /// Samples a request if it is its turn. Only then is `extent` called.
    #[inline(always)]
    pub(super) fn offer(&mut self, weight: u64, extent: impl FnOnce() -> Option<Extent>) {
        match self.skipped.checked_sub(1) {
            Some(left) => self.skipped = left,
            None => self.take(weight, extent),
        }
    }

    #[cold]
    #[inline(never)]
    fn take(&mut self, weight: u64, extent: impl FnOnce() -> Option<Extent>) {
        self.current.0.extend(extent().map(|extent| (extent, weight)));
        self.taken += 1;
        self.draw_skipped();
    }

    fn draw_skipped(&mut self) {
        self.random = mix(self.random, self.taken);
        self.skipped = if self.taken < 2 * SAMPLES_PER_BEAT {
            self.random % (2 * self.mean_skipped + 1)
        } else {
            u64::MAX
        };
    }

    /// Ends an interval that had so many requests.
    pub(super) fn beat(&mut self, requests: u64, seed: u64) {
        self.current_beats += 1;
        if self.current_beats > WINDOW_BEATS_MAX {
            *self = Self::default();
        } else if self.current_beats >= WINDOW_BEATS_MIN && self.current.0.len() >= WINDOW_SAMPLES_MIN {
            self.end_window();
        }
        (self.mean_skipped, self.random, self.taken) = (requests / SAMPLES_PER_BEAT, seed, 0);
        self.draw_skipped();
    }

    fn end_window(&mut self) {
        let best = self.previous.best_border();
        self.border =
            best.filter(|best| self.current.is_divided_by(best) && self.current.resembles(&self.previous));
        self.previous = std::mem::take(&mut self.current);
        self.current_beats = 0;
    }

    /// A border that has divided the load of the last two windows.
    pub(super) fn border(&self) -> Option<&Address> {
        self.border.as_ref()
    }

    /// Divides `total` among the databases from 1 on, by their shares of the last window.
    pub(super) fn by_database(&self, total: u64) -> BTreeMap<u8, u64> {
        let mut weights = BTreeMap::<u8, u64>::new();
        for (extent, weight) in &self.previous.0 {
            if let Some(number) = extent.database {
                *weights.entry(number).or_default() += weight;
            }
        }
        let all = self.previous.weight_of(|_| true);
        let shares = weights
            .into_iter()
            .map(|(number, weight)| (number, total * weight / all));
        shares.filter(|(_, share)| *share > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The border after each of 20 heartbeats, when the `n`th request is on the slots `slots_of(n)`.
    fn borders(per_beat: u64, slots_of: impl Fn(u64) -> (u64, u64)) -> Vec<Option<u16>> {
        let mut sample = LoadSample::default();
        let beats = (0..20).map(|beat| {
            for n in beat * per_beat..(beat + 1) * per_beat {
                let (first, last) = slots_of(n);
                let extent = Extent {
                    last: Address::from_slot(last as u16),
                    ..Extent::of_slot(first as u16)
                };
                sample.offer(1, || Some(extent));
            }
            assert!(sample.taken <= 2 * SAMPLES_PER_BEAT);
            sample.beat(per_beat, beat);
            sample.border().map(Address::slot)
        });
        beats.collect()
    }

    fn one(slot: u64) -> (u64, u64) {
        (slot, slot)
    }

    #[test]
    fn an_even_load_is_divided_near_its_middle_after_four_heartbeats() {
        let found = borders(2_000, |n| one(1_000 + mix(0, n) % 1_000));
        assert_eq!(found[..3], [None; 3]);
        assert!(
            found[3..].iter().all(|slot| matches!(slot, Some(1_350..1_650))),
            "{found:?}"
        );
        let light = borders(10, |n| one(mix(0, n) % 1_000));
        assert!(light.iter().flatten().count() >= 10, "{light:?}");
    }

    #[test]
    fn loads_that_a_split_would_not_divide_for_long_have_no_border() {
        type Load = fn(u64) -> (u64, u64);
        let loads: [(&str, Load); 6] = [
            ("one key", |_| one(7)),
            ("one hot key", |n| {
                one(if n % 10 > 0 { 7 } else { mix(0, n) % 1_000 })
            }),
            ("rising keys", |n| one(n / 10)),
            ("falling keys", |n| one(9_000 - n / 10)),
            ("both ends of a queue", |n| one(n / 10 + n % 2 * 5_000)),
            ("requests that straddle", |n| {
                (mix(0, n) % 500, 500 + mix(1, n) % 500)
            }),
        ];
        for (name, load) in loads {
            assert_eq!(borders(2_000, load), [None; 20], "{name}");
        }
    }

    #[test]
    fn the_border_lies_between_the_keys_that_are_used_together() {
        let found = borders(2_000, |n| [(0, 450), (0, 450), (600, 900)][n as usize % 3]);
        assert!(found.contains(&Some(600)) && found.iter().flatten().all(|slot| *slot == 600));
    }
}
