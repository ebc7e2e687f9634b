//! A differential test: random calls, including repeated, delayed and invalid ones, are compared with a reference model
//! that keeps a plain list for each key and never collects garbage.

use std::collections::BTreeMap;

use quorate_random::Rng;

use crate::harness::*;

const NAMES: [&str; 4] = ["a", "a\0", "abcdefgh", "b"];

#[derive(Clone, Default)]
struct Key {
    lock: Option<(LockInfo, Found)>,
    /// Finished transactions: the start; the commit, or the start again for a rollback; and the new value, if it
    /// changed.
    ended: Vec<(u64, u64, Option<Found>)>,
}

impl Key {
    fn version(&self, ts: u64) -> (u64, Found) {
        let versions = self
            .ended
            .iter()
            .filter_map(|(_, at, found)| Some((*at, found.clone()?)));
        versions
            .filter(|(at, _)| *at <= ts)
            .max_by_key(|(at, _)| *at)
            .unwrap_or((0, Found::Nothing))
    }

    fn read(&self, ts: u64) -> Found {
        match &self.lock {
            Some((lock, _))
                if lock.start_ts <= ts && matches!(lock.kind, LockKind::Put | LockKind::Delete) =>
            {
                Found::Locked(Box::new(lock.clone()))
            }
            _ => self.version(ts).1,
        }
    }

    fn end_of(&self, start_ts: u64) -> Option<u64> {
        self.ended
            .iter()
            .find(|(start, ..)| *start == start_ts)
            .map(|(_, at, _)| *at)
    }

    fn kind_of(&self, start_ts: u64) -> Option<LockKind> {
        self.lock
            .as_ref()
            .filter(|(lock, _)| lock.start_ts == start_ts)
            .map(|(lock, _)| lock.kind)
    }

    /// This and the following return whether they succeed.
    fn lock(&mut self, mut new: LockInfo, value: Found, since_ts: u64) -> bool {
        match &self.lock {
            Some((old, _)) if old.start_ts != new.start_ts => return false,
            Some((old, _)) if old.kind != LockKind::Pessimistic => return true,
            Some((old, _)) if new.kind == LockKind::Pessimistic && new.for_update_ts < old.for_update_ts => {
                return true;
            }
            Some((old, _)) => new.for_update_ts = new.for_update_ts.max(old.for_update_ts),
            None if self
                .ended
                .iter()
                .any(|(start, at, _)| *start == new.start_ts || *at >= since_ts) =>
            {
                return false;
            }
            None => {}
        }
        self.lock = Some((new, value));
        true
    }

    fn commit(&mut self, start_ts: u64, commit_ts: u64) -> bool {
        match self
            .lock
            .take_if(|(lock, _)| lock.start_ts == start_ts && lock.kind != LockKind::Pessimistic)
        {
            Some((lock, value)) => {
                let is_in_order = self.version(NEWEST).0 < commit_ts;
                self.ended.push((
                    start_ts,
                    commit_ts,
                    (lock.kind != LockKind::Lock).then_some(value),
                ));
                is_in_order
            }
            None => self.end_of(start_ts) > Some(start_ts),
        }
    }

    fn roll_back(&mut self, start_ts: u64) -> bool {
        if self.end_of(start_ts).is_none() {
            self.lock.take_if(|(lock, _)| lock.start_ts == start_ts);
            self.ended.push((start_ts, start_ts, None));
        }
        self.end_of(start_ts) == Some(start_ts)
    }

    fn resolve(&mut self, start_ts: u64, outcome: Option<u64>) -> bool {
        match (self.kind_of(start_ts), outcome) {
            (None, _) => true,
            (_, None) => self.roll_back(start_ts),
            (Some(LockKind::Pessimistic), _) => self.lock.take().is_some(),
            (_, Some(commit_ts)) => self.commit(start_ts, commit_ts),
        }
    }
}

type Model = BTreeMap<Bytes, Key>;

/// A random call, and whether it succeeded in the model. If not, the model must be discarded.
fn random_call(rng: &mut Rng, model: &mut Model, start_ts: u64, later_ts: u64) -> (OrderedWrite, bool) {
    let chosen: Vec<_> = (0..rng.range(1, 2)).map(|_| *rng.pick(&NAMES)).collect();
    let names = chosen.join(" ");
    let lock = |name: &str, kind, for_update_ts| LockInfo {
        kind,
        for_update_ts,
        ..put_lock(name, chosen[0], start_ts)
    };
    let mut on = |names: &[&str], act: &dyn Fn(&str, &mut Key) -> bool| {
        names
            .iter()
            .all(|name| act(name, model.entry(bytes(name)).or_default()))
    };
    match rng.below(10) {
        0..4 => {
            let value = Bytes::from(vec![rng.next_u64() as u8; *rng.pick(&[0, 1, 255, 256])]);
            let (change, kind, found) = match rng.below(5) {
                0 => (Change::Delete, LockKind::Delete, Found::Nothing),
                1 => (Change::Lock, LockKind::Lock, Found::Nothing),
                _ => (Change::Put(value.clone()), LockKind::Put, Found::Value(value)),
            };
            let call = prewrite_with(&names, start_ts, |call| {
                call.mutations
                    .iter_mut()
                    .for_each(|it| it.change = change.clone())
            });
            (
                call,
                on(&chosen, &|name, key| {
                    key.lock(lock(name, kind, 0), found.clone(), start_ts)
                }),
            )
        }
        4 => (
            lock_for_update(&names, start_ts, later_ts),
            on(&chosen, &|name, key| {
                key.lock(
                    lock(name, LockKind::Pessimistic, later_ts),
                    Found::Nothing,
                    later_ts + 1,
                )
            }),
        ),
        5 | 6 => (
            commit(&names, start_ts, later_ts),
            on(&chosen, &|_, key| key.commit(start_ts, later_ts)),
        ),
        7 => (
            rollback(&names, start_ts),
            on(&chosen, &|_, key| key.roll_back(start_ts)),
        ),
        _ => {
            let outcome = (!rng.one_in(4)).then_some(later_ts);
            (
                resolve(start_ts, outcome),
                on(&NAMES, &|_, key| key.resolve(start_ts, outcome)),
            )
        }
    }
}

fn shows_snapshot(region: &Region, model: &Model, ts: u64, is_reverse: bool) -> bool {
    let values = model.values().map(|key| key.read(ts));
    let mut pairs: Vec<_> = model
        .keys()
        .cloned()
        .zip(values.clone())
        .filter(|(_, found)| *found != Found::Nothing)
        .collect();
    if is_reverse {
        pairs.reverse();
    }
    let get = OrderedRead::Get {
        at: ts.into(),
        keys: model.keys().cloned().collect(),
    };
    let scan = OrderedRead::Scan {
        at: ts.into(),
        scan: Scan {
            is_reverse,
            ..Scan::new(all(), 9)
        },
    };
    region.read(get) == OrderedAnswer::Values(values.collect()) && region.page(scan).pairs == pairs
}

/// Returns how many versions it has made.
fn run(seed: u64) -> usize {
    let (mut rng, mut region, mut model) = (Rng::new(seed), empty(), Model::new());
    let (mut log, mut safe_point) = (Vec::new(), 1);
    for now in 1..300u64 {
        let locks: Vec<_> = model
            .values()
            .filter_map(|key| Some(key.lock.clone()?.0))
            .collect();
        assert_eq!(region.locks(), locks, "seed {seed} at {now}");
        if rng.one_in(25) {
            safe_point = locks
                .iter()
                .map(|lock| lock.start_ts)
                .fold(rng.range(safe_point, now), u64::min);
            log.extend([
                OrderedWrite::RaiseSafePoint {
                    range: all(),
                    ts: safe_point,
                },
                OrderedWrite::Collect {
                    range: all(),
                    resolved_ts: safe_point,
                },
            ]);
            region.collect(safe_point);
        }
        let start_ts = match rng.below(4) {
            0 => rng.range(safe_point, now),
            1 | 2 if !locks.is_empty() => rng.pick(&locks).start_ts,
            _ => now,
        };
        let later_ts = 1 + if rng.one_in(4) {
            rng.range(start_ts, now)
        } else {
            now
        };
        let mut changed = model.clone();
        let (call, succeeds) = random_call(&mut rng, &mut changed, start_ts, later_ts);
        let mut entry = Vec::new();
        call.encode(&mut entry);
        log.push(OrderedWrite::decode(&entry.into()).unwrap());
        let answer = region.apply(call);
        assert_eq!(
            !matches!(answer, OrderedAnswer::Refused(_)),
            succeeds,
            "seed {seed} at {now}: {:?} gets {answer:?}",
            log.last()
        );
        if succeeds {
            model = changed;
        }
        let ts = rng.range(safe_point, now + 1);
        assert!(
            shows_snapshot(&region, &model, ts, rng.one_in(2)),
            "seed {seed} at {now}: snapshot {ts}"
        );
    }
    let mut replica = empty();
    log.chunks(rng.range(2, 300) as usize)
        .for_each(|batch| drop(replica.apply_all(batch)));
    assert_eq!(replica.rows, region.rows, "seed {seed}: in other batches");
    region.ok(OrderedWrite::DestroyRange { range: all() });
    assert!(
        region.rows.keys().all(|key| key[5] == 8),
        "seed {seed}: rows without a head"
    );
    model
        .values()
        .flat_map(|key| &key.ended)
        .filter(|(.., found)| found.is_some())
        .count()
}

#[test]
fn calls_succeed_and_snapshots_look_as_in_the_model() {
    let versions: usize = (0..200).map(run).sum();
    assert!(versions > 3000, "only {versions} commits have succeeded");
}
