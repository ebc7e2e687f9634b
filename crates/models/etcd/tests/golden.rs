//! The model on a map of rows: its stored bytes, what the sweep, a restore and an import leave, quotas, retentions, and calls with arbitrary bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_model_common::Txn;
use quorate_model_etcd::messages::etcd::{
    CompactionRequest, DeleteRangeRequest, Empty, Event, PutRequest, RangeRequest, SortTarget, TxnRequest,
    TxnResponse,
};
use quorate_model_etcd::messages::inner::{
    BackupPage, BeginImport, EventsPage, EventsQuery, ImportStep, LeaderTime, LeaseCall, LeaseStatus, Quota,
    RangePage, RangeQuery, RestoreStep, Retain, Retained, Revoke, SetRetention, State, UsagePage, UsageQuery,
};
use quorate_model_etcd::{
    Error, Read, Rows, Usage, Write, apply, backup_page, decode_answer, name_of_row, read,
};
use quorate_proto::{Answer, Retention};
use quorate_random::Rng;
use quorate_storage::engine::{EngineError, Pairs, View};

const PREFIX: &[u8] = &[b'.'; quorate_model_common::layout::HEADER_BYTES];
const STAMP_MS: u64 = 1_800_000_000_000;

#[derive(Default, Clone, PartialEq, Debug)]
struct Map(BTreeMap<Vec<u8>, Bytes>);

impl View for Map {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        assert!(
            key.len() <= usize::from(u16::MAX),
            "the engine takes no longer key"
        );
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        assert!(
            start.len().max(end.len()) <= usize::from(u16::MAX),
            "the engine takes no longer key"
        );
        Box::new(
            (self.0.range(start.to_vec()..end.to_vec()))
                .map(|(key, value)| Ok((key.clone().into(), value.clone()))),
        )
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(Vec::from_iter(self.scan(start, end)).into_iter().rev())
    }
}

fn rows() -> Rows {
    Rows::new(PREFIX.to_vec(), b"")
}

impl Map {
    fn apply(&mut self, write: &Write) -> Answer {
        let mut txn = Txn::new(self);
        let answer = apply(&mut txn, &rows(), None, STAMP_MS, write).expect("the rows are sound");
        for (key, value) in txn.into_batch().changes {
            match value {
                Some(value) => self.0.insert(key.into(), value),
                None => self.0.remove(&key[..]),
            };
        }
        answer
    }

    fn write<M: Message + Default>(&mut self, write: Write) -> M {
        decode_answer(self.apply(&write)).expect("the write is accepted")
    }

    fn read<M: Message + Default>(&self, call: Read) -> Result<M, Error> {
        decode_answer(read(self, &rows(), None, &call).expect("the rows are sound").0)
    }

    fn range(&self, request: RangeRequest) -> Result<RangePage, Error> {
        self.read(Read::Range(RangeQuery {
            request: Some(request),
            skips_count: false,
            reads_import: false,
        }))
    }

    fn state(&self) -> State {
        self.read(Read::State(Empty {}))
            .expect("the state can always be read")
    }

    fn events(&self, revision: i64) -> EventsPage {
        let query = EventsQuery {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            prev_kv: true,
            ..EventsQuery::default()
        };
        self.read(Read::Events(query)).expect("the key space is open")
    }

    /// Sends the next step of an import twice, as after a lost answer.
    fn import(&mut self, run: u64, step: ImportStep) -> Result<State, Error> {
        let number = self.state().import.map_or(1, |import| import.step + 1);
        let write = Write::Import(ImportStep { run, number, ..step });
        let (answer, once) = (decode_answer(self.apply(&write)), self.clone());
        self.apply(&write);
        assert!(*self == once);
        answer
    }

    fn set_retention(&mut self, retention: Option<Retention>) {
        let retention = retention.map(Into::into);
        self.write::<State>(Write::SetRetention(SetRetention { retention }));
    }

    /// Returns the compacted revision, and when the next step is due.
    fn retain(&mut self, now_ms: u64, of_cluster: Option<Retention>) -> (i64, u64) {
        let cluster_retention = of_cluster.map(Into::into);
        let retained: Retained = self.write(Write::Retain(Retain {
            now_ms,
            cluster_retention,
        }));
        (self.state().compacted, retained.next_ms)
    }

    fn usage(&self, prefix: &'static [u8], depth: u32) -> Usage {
        let (mut usage, mut cursor) = (Usage::default(), Bytes::new());
        loop {
            let page: UsagePage = self
                .read(Read::Usage(UsageQuery {
                    prefix: prefix.into(),
                    depth,
                    cursor,
                }))
                .expect("the key space is open");
            page.prefixes.into_iter().for_each(|sum| usage.add(sum));
            cursor = page.next;
            if cursor.is_empty() {
                return usage;
            }
        }
    }

    fn backup(&self) -> Vec<BackupPage> {
        let mut cursor = Some(Bytes::new());
        let page = || {
            let (page, next) = backup_page(self, &rows(), &cursor.take()?).expect("the rows are sound");
            cursor = next;
            Some(page)
        };
        std::iter::from_fn(page).collect()
    }
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> Write {
    Write::Txn(TxnRequest::of(PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..PutRequest::default()
    }))
}

fn delete(key: impl Into<Bytes>, range_end: impl Into<Bytes>, prev_kv: bool) -> Write {
    Write::Txn(TxnRequest::of(DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv,
    }))
}

fn grant(id: i64) -> Write {
    let now = Some(LeaderTime {
        start_us: 1,
        now_us: 2,
    });
    Write::Grant(LeaseCall {
        id,
        ttl: 9,
        now,
        ..LeaseCall::default()
    })
}

fn all_at(revision: i64) -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..RangeRequest::default()
    }
}

fn random_write(rng: &mut Rng) -> Write {
    let key = |rng: &mut Rng| Vec::from_iter((0..rng.range(1, 3)).map(|_| *rng.pick(&[0, 1, 255])));
    let id = *rng.pick(&[1, 2, -1]);
    match rng.below(10) {
        0 => grant(id),
        1 => Write::Revoke(Revoke {
            id,
            ..Revoke::default()
        }),
        2 => delete(key(rng), key(rng), false),
        3 => delete(key(rng), "", true),
        nth => put(key(rng), key(rng), if nth < 6 { id } else { 0 }),
    }
}

/// Replicas of all releases must store these bytes.
#[test]
fn calls_rows_and_answers_keep_their_bytes() {
    let (mut map, mut text) = (Map::default(), String::new());
    for write in [
        grant(7),
        put("a\0", "v", 7),
        put("b", "w", 0),
        delete("b", "", true),
    ] {
        let ((kind, data), Answer::Bulk(answer)) = (write.encode(None), map.apply(&write)) else {
            panic!("an answer is bytes")
        };
        text += &format!("{kind} {data:x} -> {answer:x}\n");
    }
    for (key, value) in &map.0 {
        assert_eq!(name_of_row(key), Some(Vec::new()));
        text += &format!("{:x} = {value:x}\n", Bytes::copy_from_slice(&key[PREFIX.len()..]));
    }
    assert_eq!(text.replace(" \n", "\n"), include_str!("golden.txt"));
}

#[test]
fn the_sweep_changes_no_read_and_leaves_only_what_a_restore_would_write() {
    for seed in 0..60 {
        let (mut rng, mut map) = (Rng::new(seed), Map::default());
        for _ in 0..rng.range(1, 600) {
            map.apply(&random_write(&mut rng));
        }
        map.write::<TxnResponse>(put("last", "", 0));
        let newest = map.state().revision;
        for revision in [rng.range(1, newest as u64 - 1) as i64, newest] {
            let reads = |map: &Map| Vec::from_iter((revision..=newest).map(|at| map.range(all_at(at))));
            let before = reads(&map);
            map.write::<State>(Write::Compact(CompactionRequest {
                revision,
                physical: false,
            }));
            while map.state().has_garbage() {
                map.write::<State>(Write::Sweep(Empty {}));
                assert_eq!(reads(&map), before, "seed {seed}");
            }
        }
        let mut restored = Map::default();
        restore(&mut restored, 1, &map.backup());
        // Besides the state, only the event of the compacted revision, and the leases' times, may differ.
        assert_eq!(map.0.len(), restored.0.len() + 1, "seed {seed}");
        assert_eq!(map.state().bytes, restored.state().bytes, "seed {seed}");
        assert_eq!(
            map.state().used_bytes(),
            restored.state().used_bytes(),
            "seed {seed}"
        );
    }
}

fn restore(map: &mut Map, restore: u64, pages: &[BackupPage]) {
    while !map
        .write::<State>(Write::Clear(RestoreStep {
            restore,
            ..RestoreStep::default()
        }))
        .clear_from
        .is_empty()
    {}
    for page in pages {
        assert_eq!(map.range(all_at(0)), Err(Error::Restoring));
        map.write::<Empty>(Write::Load(page.clone()));
    }
    map.write::<State>(Write::Open(RestoreStep {
        restore,
        keeps_revision_short: restore > 1,
        run: 0,
    }));
}

#[test]
fn a_restore_replaces_everything_and_repeats_no_revision() {
    let mut map = Map::default();
    map.write::<LeaseStatus>(grant(1));
    (0..3_000).for_each(|nth| _ = map.apply(&put(format!("{nth}"), vec![7; 200], nth % 2)));
    let (pages, pairs) = (map.backup(), map.range(all_at(0)).unwrap().response.unwrap().kvs);
    assert!(pages.len() > 3, "{} pages", pages.len());
    for number in [1, 2] {
        map.apply(&put("lost", "", 0));
        let lost = map.state().revision;
        restore(&mut map, number, &pages);
        // Steps that arrive late do nothing.
        (0..=number).for_each(|restore| {
            _ = map.apply(&Write::Clear(RestoreStep {
                restore,
                ..RestoreStep::default()
            }))
        });
        assert_eq!(map.range(all_at(0)).unwrap().response.unwrap().kvs, pairs);
        assert_eq!(map.range(all_at(lost)), Err(Error::Compacted));
        assert!(map.state().revision >= STAMP_MS as i64 * 1000);
    }
    map.write::<State>(Write::Revoke(Revoke {
        id: 1,
        ..Revoke::default()
    }));
    assert_eq!(map.range(all_at(0)).unwrap().response.unwrap().count, 1_500);
}

#[test]
fn of_two_restores_at_once_only_one_loads_and_opens() {
    let (mut source, mut map) = (Map::default(), Map::default());
    source.apply(&put("a", "", 0));
    let page = source.backup().pop().unwrap();
    let step = |run| RestoreStep {
        restore: 1,
        run,
        ..RestoreStep::default()
    };
    let load = |run| Write::Load(BackupPage { run, ..page.clone() });
    assert!(
        !map.write::<State>(Write::Clear(step(7)))
            .is_restored_by_another(7)
    );
    assert!(
        map.write::<State>(Write::Clear(step(8)))
            .is_restored_by_another(8)
    );
    assert_eq!(
        decode_answer::<Empty>(map.apply(&load(8))),
        Err(Error::OtherImport)
    );
    assert!(map.write::<State>(Write::Open(step(8))).is_restoring);
    map.write::<Empty>(load(7));
    assert!(!map.write::<State>(Write::Open(step(7))).is_restoring);
}

#[test]
fn a_restore_keeps_the_revision_below_fifteen_digits() {
    let mut map = Map::default();
    map.apply(&put("kept", "", 0));
    let pages = map.backup();
    map.write::<State>(Write::Clear(RestoreStep {
        restore: 1,
        ..RestoreStep::default()
    }));
    restore(&mut map, 2, &pages);
    assert!((10i64.pow(12)..10i64.pow(14)).contains(&map.state().revision));
}

#[test]
fn only_later_versions_count_an_overhead_and_the_sweep_gives_it_back() {
    for seed in 0..30 {
        let (mut rng, mut map) = (Rng::new(seed), Map::default());
        (0..100).for_each(|_| _ = map.apply(&random_write(&mut rng)));
        let before = map.state().used_bytes();
        map.write::<State>(Write::SetQuota(Quota {
            bytes: 0,
            counts_overhead: true,
        }));
        map.apply(&put("k", "", 0));
        assert_eq!(map.state().used_bytes(), before + 1 + 64);
        if seed % 2 == 0 {
            let pages = map.backup();
            restore(&mut map, 1, &pages);
        }
        (0..100).for_each(|_| _ = map.apply(&random_write(&mut rng)));
        map.apply(&delete("\0", "\0", false));
        let revision = map.write::<TxnResponse>(put("k", "", 0)).header.unwrap().revision;
        map.write::<State>(Write::Compact(CompactionRequest {
            revision,
            physical: false,
        }));
        while map.write::<State>(Write::Sweep(Empty {})).has_garbage() {}
        assert_eq!(map.state().bytes, 1 + 64, "seed {seed}");
    }
}

/// Watches of few keys find their events by the keys' versions, and a node's poll goes through all events.
#[test]
fn pages_of_any_keys_have_whole_revisions_and_the_events_of_the_poll() {
    let revision_of = |event: &Event| event.kv.as_ref().unwrap().mod_revision;
    for seed in 0..40 {
        let (mut rng, mut map) = (Rng::new(seed), Map::default());
        for _ in 0..rng.range(1, 200) {
            map.apply(&random_write(&mut rng));
            if rng.one_in(20) {
                let long = |key: u8| PutRequest {
                    key: vec![1, key].into(),
                    value: vec![0; 400_000].into(),
                    ..PutRequest::default()
                };
                let success = (0..rng.range(1, 5) as u8).map(|key| long(key).into()).collect();
                map.apply(&Write::Txn(TxnRequest {
                    success,
                    ..TxnRequest::default()
                }));
            }
        }
        let newest = map.state().revision;
        let read_all = |mut query: EventsQuery| {
            let mut events = Vec::new();
            while query.revision <= newest {
                let page: EventsPage = map.read(Read::Events(query.clone())).unwrap();
                let is_part = query.position > 0 || page.next_position > 0;
                assert!(
                    !is_part
                        || page
                            .events
                            .iter()
                            .all(|event| revision_of(event) == query.revision),
                    "seed {seed}"
                );
                (query.revision, query.position) = (page.next_revision, page.next_position);
                events.extend(page.events);
            }
            events
        };
        for _ in 0..20 {
            let mut key =
                |least| Vec::from_iter((0..rng.range(least, 3)).map(|_| *rng.pick(&[0, 1, 255]))).into();
            let (key, range_end, revision) = (key(1), key(0), rng.range(1, newest as u64) as i64);
            let query = EventsQuery {
                key,
                range_end,
                revision,
                prev_kv: true,
                ..EventsQuery::default()
            };
            let polled = read_all(EventsQuery {
                follows: true,
                ..query.clone()
            });
            assert!(read_all(query) == polled, "seed {seed}");
        }
    }
}

#[test]
fn a_refusal_changes_nothing_even_halfway_through_a_transaction() {
    let mut map = Map::default();
    (0..40).for_each(|nth| _ = map.apply(&put(format!("{nth}"), vec![0; 1 << 20], 0)));
    let (before, long) = (map.clone(), Bytes::from(vec![0; 100_000]));
    let Write::Txn(mut both) = put("new", "", 0) else {
        unreachable!()
    };
    both.success.push(all_at(0).into());
    let Write::Txn(mut lost) = delete("0", "\0", false) else {
        unreachable!()
    };
    lost.success.push(
        PutRequest {
            key: "1".into(),
            ignore_value: true,
            ..PutRequest::default()
        }
        .into(),
    );
    for (write, error) in [
        (Write::Txn(lost), Error::KeyNotFound),
        (Write::Txn(both), Error::ResponseTooLarge),
        (delete("\0", "\0", true), Error::ResponseTooLarge),
        (put(long.clone(), "", 0), Error::KeyTooLong),
    ] {
        assert_eq!(decode_answer::<Empty>(map.apply(&write)), Err(error));
        assert!(map == before);
    }
    assert!(map.range(all_at(0)).unwrap().is_cut);
    assert_eq!(
        map.range(RangeRequest {
            sort_target: SortTarget::MOD,
            ..all_at(0)
        }),
        Err(Error::ResponseTooLarge)
    );
    let from_long = map.range(RangeRequest {
        key: long,
        count_only: true,
        ..all_at(2)
    });
    assert_eq!(from_long.unwrap().response.unwrap().count, 1);
}

/// Any peer can send any bytes.
#[test]
fn no_call_panics_or_damages_the_rows() {
    let (mut rng, mut map) = (Rng::new(1), Map::default());
    let reads = [Read::Range(RangeQuery {
        request: Some(all_at(3)),
        skips_count: true,
        reads_import: false,
    })
    .encode(None)];
    for _ in 0..30_000 {
        let (kind, data) = if rng.one_in(3) {
            rng.pick(&reads).clone()
        } else {
            random_write(&mut rng).encode(None)
        };
        let (kind, mut data) = (
            if rng.one_in(2) {
                kind
            } else {
                (rng.below(40) + 64 * rng.below(2)) as u8
            },
            data.to_vec(),
        );
        for _ in 0..rng.below(3) {
            let at = rng.below(data.len() as u64) as usize;
            data[at] = rng.below(256) as u8;
        }
        if let Some(call) = Read::decode_parts(kind, data.clone().into()) {
            read(&map, &rows(), None, &call).expect("the rows are sound");
        } else if let Some(write) = Write::decode_parts(kind, data.into()) {
            map.apply(&write);
        }
        if map.state().is_restoring || map.0.len() > 500 {
            map = Map::default();
        }
    }
}

#[test]
fn a_full_key_space_takes_only_what_leads_to_room() {
    let mut map = Map::default();
    map.write::<State>(Write::SetQuota(Quota {
        bytes: 1_000,
        counts_overhead: false,
    }));
    map.write::<LeaseStatus>(grant(1));
    map.write::<TxnResponse>(put("large", vec![0; 900], 0));
    for write in [put("a", "", 0), grant(2), put("compact_rev_key", vec![0; 21], 0)] {
        assert_eq!(decode_answer::<Empty>(map.apply(&write)), Err(Error::NoSpace));
    }
    assert_eq!(map.range(all_at(0)).unwrap().response.unwrap().count, 1);
    map.write::<TxnResponse>(delete("large", "", false));
    map.write::<TxnResponse>(put("compact_rev_key", "3", 0));
    assert!(map.state().is_full(), "the history counts");
    map.write::<State>(Write::Compact(CompactionRequest {
        revision: 3,
        physical: false,
    }));
    map.write::<State>(Write::Sweep(Empty {}));
    map.write::<TxnResponse>(put("a", "", 0));
}

#[test]
fn a_retention_by_age_keeps_that_age_and_little_more_in_a_few_marks() {
    const AGE_MS: u64 = 16_000;
    for seed in 0..20 {
        let (mut rng, mut map, mut now_ms) = (Rng::new(seed), Map::default(), 1_000_000);
        map.set_retention(Some(Retention::Age(AGE_MS)));
        // The time of each revision, from revision 2 on.
        let mut times = Vec::new();
        for _ in 0..600 {
            now_ms += rng.range(1, 200);
            if rng.one_in(2) {
                map.apply(&put("k", "", 0));
                times.push(now_ms);
            }
            let revision_at = |ms| 1 + times.partition_point(|at_ms| *at_ms <= ms) as i64;
            let compacted = map.retain(now_ms, None).0.max(1);
            assert!(
                (revision_at(now_ms - AGE_MS - 1_500)..=revision_at(now_ms - AGE_MS)).contains(&compacted),
                "seed {seed}"
            );
            assert!(map.0.values().all(|row| row.len() < 250));
        }
        // Without writes, the steps that each one names are enough, and they end.
        let steps = std::iter::successors(Some(now_ms), |now_ms| {
            Some(map.retain(*now_ms, None).1).filter(|next_ms| *next_ms > 0)
        });
        assert!(steps.take(100).count() < 20);
        assert_eq!(map.state().compacted, map.state().revision);
    }
}

#[test]
fn a_retention_of_its_own_replaces_that_of_the_cluster_and_is_restored() {
    let (mut map, of_cluster) = (Map::default(), Some(Retention::Revisions(10)));
    (0..99).for_each(|_| _ = map.apply(&put("k", "", 0)));
    assert_eq!(map.retain(1, None), (-1, 0));
    map.set_retention(Some(Retention::Forever));
    assert_eq!(map.retain(1, of_cluster), (-1, 0));
    map.set_retention(Some(Retention::Revisions(50)));
    assert_eq!(map.retain(1, of_cluster), (50, 0));
    let mut restored = Map::default();
    restore(&mut restored, 1, &map.backup());
    assert_eq!(restored.state().effective_retention(), Retention::Revisions(50));
    map.set_retention(None);
    assert_eq!(map.retain(1, of_cluster), (90, 0));
    assert_eq!(map.retain(1, Some(Retention::Revisions(20))), (90, 0));
}

#[test]
fn under_a_retention_history_gives_way_to_puts_the_oldest_first() {
    for seed in 0..20 {
        let (mut rng, mut map) = (Rng::new(seed), Map::default());
        map.write::<State>(Write::SetQuota(Quota {
            bytes: 50_000,
            counts_overhead: true,
        }));
        map.set_retention(Some(Retention::Age(3_600_000)));
        for _ in 0..500 {
            let key = vec![rng.range(1, 5) as u8];
            match rng.one_in(5) {
                true => map.write::<TxnResponse>(delete(key, "", false)),
                false => map.write::<TxnResponse>(put(key, vec![0; rng.range_log(1, 6_000) as usize], 0)),
            };
            let state = map.state();
            assert!(
                !state.is_full() && state.compacted < state.revision - 1,
                "seed {seed}: {state:?}"
            );
            assert!(map.range(all_at(state.compacted.max(1))).is_ok());
            assert_eq!(
                map.usage(b"", 1).largest(0).1.bytes(),
                state.used_bytes(),
                "seed {seed}"
            );
        }
        assert!(map.state().compacted > 1);
        map.write::<TxnResponse>(put("large", vec![0; 50_000], 0));
        assert_eq!(
            decode_answer::<Empty>(map.apply(&put("a", "", 0))),
            Err(Error::NoSpace)
        );
        assert_eq!(map.retain(1, None).1, 0, "no history is left to remove");
    }
}

/// The oldest events are those of new keys, so it takes several entries until their removal frees anything.
#[test]
fn no_put_is_refused_while_a_long_history_is_being_given_up() {
    let mut map = Map::default();
    map.write::<State>(Write::SetQuota(Quota {
        bytes: 1_000_000,
        counts_overhead: false,
    }));
    map.set_retention(Some(Retention::Age(3_600_000)));
    (0..20_000).for_each(|nth| _ = map.apply(&put(format!("{nth}"), "", 0)));
    for _ in 0..50 {
        map.write::<TxnResponse>(put("large", vec![0; 50_000], 0));
        assert!(map.state().used_bytes() < 1_150_000);
    }
    assert!(map.state().used_bytes() < 1_000_000);
}

#[test]
fn a_key_space_whose_live_keys_nearly_fill_it_keeps_the_history_that_fits() {
    let mut map = Map::default();
    map.write::<State>(Write::SetQuota(Quota {
        bytes: 100_000,
        counts_overhead: false,
    }));
    map.set_retention(Some(Retention::Age(3_600_000)));
    map.apply(&put("live", vec![0; 97_000], 0));
    for nth in 0..200 {
        map.write::<TxnResponse>(put("k", vec![0; 99], 0));
        let state = map.state();
        assert!(nth < 30 || state.revision - state.compacted >= 27, "{state:?}");
    }
}

#[test]
fn the_usage_of_prefixes_tells_live_keys_from_history_over_many_pages() {
    let mut map = Map::default();
    (0..3_000).for_each(|nth| _ = map.apply(&put(format!("/a/x/{nth:04}"), "v", 0)));
    (0..3_000).for_each(|_| _ = map.apply(&put("/b/y", "123456", 0)));
    map.apply(&put("/c", "", 0));
    map.apply(&delete("/c", "", false));
    let listed = |prefix, depth| {
        let all = map.usage(prefix, depth).largest(9).0.into_iter();
        Vec::from_iter(all.map(|sum| {
            format!(
                "{} {} {} {}",
                sum.prefix.escape_ascii(),
                sum.keys,
                sum.live_bytes,
                sum.history_bytes
            )
        }))
    };
    assert_eq!(
        listed(b"", 2),
        ["/a/x/ 3000 30000 0", "/b/ 1 10 29990", "/c 0 0 4"]
    );
    assert_eq!(listed(b"/b", 1), ["/b/y 1 10 29990"]);
}

#[test]
fn a_deletion_leaves_no_row_and_ends_the_id() {
    let mut map = Map::default();
    map.set_retention(Some(Retention::Age(1_000)));
    map.apply(&put("marked", "", 0));
    map.retain(1, None);
    map.write::<LeaseStatus>(grant(1));
    (0..3_000).for_each(|nth| _ = map.apply(&put(format!("{nth}"), "", 1)));
    map.write::<State>(Write::Delete(Empty {}));
    while map.state().is_deleted {
        assert_eq!(map.range(all_at(0)), Err(Error::UnknownKeySpace));
        map.write::<State>(Write::Purge(Empty {}));
    }
    assert!(map.state().is_unused() && map.0.len() == 1);
    let (answer, _) = read(&map, &rows(), Some(0), &Read::State(Empty {})).unwrap();
    assert_eq!(answer, Error::UnknownKeySpace.into());
}

#[test]
fn an_import_in_any_steps_has_the_history_since_its_copy_and_notices_a_gap() {
    let nothing = ImportStep::default;
    let begin = |revision, last_run| ImportStep {
        begin: Some(BeginImport {
            source: 9,
            revision,
            last_run,
            prefixes: Vec::new(),
        }),
        ..nothing()
    };
    for seed in 0..40 {
        let (mut rng, mut source, mut map) = (Rng::new(seed), Map::default(), Map::default());
        (0..200).for_each(|_| _ = source.apply(&random_write(&mut rng)));
        assert_eq!(source.import(1, begin(5, 0)), Err(Error::NotEmpty));
        let (newest, mut run) = (source.state().revision, 2);
        let first = rng.range(2, newest as u64 - 2) as i64;
        // The first copy is abandoned.
        for (run, revision) in [(1, newest), (run, first)] {
            map.import(run, begin(revision, run - 1)).unwrap();
            let kvs = source.range(all_at(revision)).unwrap().response.unwrap().kvs;
            map.import(
                run,
                ImportStep {
                    kvs,
                    ends_copy: true,
                    ..nothing()
                },
            )
            .unwrap();
        }
        let events = source.events(first + 2).events;
        assert_eq!(
            map.import(run, ImportStep { events, ..nothing() }),
            Err(Error::Diverged)
        );
        let mut left = source.events(first + 1).events;
        while !left.is_empty() {
            let events = Vec::from_iter(left.drain(..left.len().min(rng.range(1, 4) as usize)));
            let [last, next] =
                [events.last(), left.first()].map(|event| Some(event?.kv.as_ref()?.mod_revision));
            map.import(
                run,
                ImportStep {
                    events,
                    is_cut: last == next,
                    ..nothing()
                },
            )
            .unwrap();
            map.import(run + 1, begin(0, run)).unwrap();
            assert_eq!(map.import(run, nothing()), Err(Error::OtherImport));
            assert_eq!(map.range(all_at(0)), Err(Error::Restoring));
            run += 1;
        }
        let state = map
            .import(
                run,
                ImportStep {
                    ends: true,
                    ..nothing()
                },
            )
            .unwrap();
        for revision in first..=newest {
            assert_eq!(
                map.range(all_at(revision)),
                source.range(all_at(revision)),
                "seed {seed}"
            );
        }
        assert_eq!(map.events(first + 1).events, source.events(first + 1).events);
        assert_eq!(
            map.events(first).next_revision,
            0,
            "the copy lacks the events of its own revision"
        );
        let pairs = map.range(all_at(0)).unwrap().response.unwrap().kvs;
        let attached = [1, 2, -1]
            .into_iter()
            .filter(|id| pairs.iter().any(|pair| pair.lease == *id));
        assert_eq!(
            state.leases,
            attached.count() as u64,
            "a key never outlives its lease"
        );
    }
}
