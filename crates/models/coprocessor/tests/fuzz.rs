//! Seeded fuzzers. Random plans run on random pairs, as they are and with damaged bytes. Each run must end with an error
//! or with an answer that decodes.

use bytes::Bytes;
use prost::Message;
use quorate_coprocessor::messages::{
    AnalyzeColumns, AnalyzeIndex, ColumnInfo, ColumnStatistics, DagRequest, Expr, IndexStatistics,
    SelectResponse,
};
use quorate_coprocessor::{ANALYZE, Error, Evaluation, QUERY};
use quorate_random::Rng;
use quorate_testing::effort;

use crate::harness::*;

const TYPES: [i32; 3] = [BIGINT, DOUBLE, VARCHAR];
/// Signatures, by their number of arguments less one.
const FUNCTIONS: [&[i32]; 3] = [
    &[3104, 3116, 7029],
    &[
        100, 141, 153, 200, 203, 204, 207, 208, 210, 211, 218, 3101, 3102, 4101, 4102, 4104,
    ],
    &[4001, 4107, 4108, 4110],
];

fn value(rng: &mut Rng, tp: i32) -> Datum {
    match tp {
        _ if rng.one_in(6) => Datum::Null,
        BIGINT => Datum::Int(*rng.pick(&[0, 1, -1, 7, i64::MIN.into(), i64::MAX.into(), u64::MAX.into()])),
        DOUBLE => Datum::Real(*rng.pick(&[0.0, -0.5, 3.0, 1e300, f64::MIN, f64::INFINITY, f64::NAN])),
        _ => text(rng.pick::<&str>(&["", "a", "12", "-1e", "1e999", "é"])),
    }
}

fn expression(rng: &mut Rng, depth: u64) -> Expr {
    if depth > 0 {
        let count = rng.below(3) as usize;
        let arguments: Vec<_> = (0..=count)
            .map(|_| {
                let depth = rng.below(depth);
                expression(rng, depth)
            })
            .collect();
        return call(*rng.pick(FUNCTIONS[count]), &arguments);
    }
    let tp = *rng.pick(&TYPES);
    if rng.one_in(2) {
        column(rng.below(3) as i64)
    } else {
        constant(&value(rng, tp))
    }
}

/// A plan with three columns at every step, and pairs for it.
fn random_query(rng: &mut Rng) -> (DagRequest, Vec<Pair>) {
    let (scan, pairs) = if rng.one_in(3) {
        let mut columns = columns(&[BIGINT, VARCHAR]);
        columns.push(handle());
        (index_scan(&columns), index_entries(rng))
    } else {
        let mut columns = columns(&TYPES);
        columns[2] = ColumnInfo {
            tp: 254,
            length: 3,
            default_val: Bytes::from_static(b"\x02\x02a"),
            ..columns[2].clone()
        };
        (table_scan(&columns), rows(rng))
    };
    let mut executors = vec![scan];
    for _ in 0..rng.below(4) {
        let [first, second, third] = [2, 1, 0].map(|depth| expression(rng, depth));
        executors.push(match rng.below(4) {
            0 => selection(&[first]),
            1 => aggregation(
                &[aggregate(rng.range(3001, 3006) as i32, &[first])],
                &[second, third],
            ),
            2 => top_n(&[(first, true), (third, false)], rng.below(5)),
            _ => limit(rng.below(8)),
        });
    }
    (
        DagRequest {
            flags: rng.below(512),
            ..plan(&executors, 3)
        },
        pairs,
    )
}

fn rows(rng: &mut Rng) -> Vec<Pair> {
    (0..6)
        .map(|handle| {
            row(
                handle,
                &TYPES.map(|tp| value(rng, tp))[..rng.range(1, 3) as usize],
            )
        })
        .collect()
}

fn index_entries(rng: &mut Rng) -> Vec<Pair> {
    let entry = |handle: i64| {
        let key = [&index_key(&[Some(handle / 2)])[..], b"\x01abc\0\0\0\0\0\xfa"].concat();
        if rng.one_in(2) {
            (key, handle.to_be_bytes().to_vec())
        } else {
            ([key, vec![8, 2]].concat(), b"0".to_vec())
        }
    };
    (0..6).map(entry).collect()
}

fn damage(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let at = rng.below(bytes.len() as u64) as usize;
    let byte = [0, 1, 2, 9, 0x7f, 0x80, 0xff, rng.next_u64() as u8][rng.below(8) as usize];
    match rng.below(8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, byte),
        _ => bytes.iter_mut().skip(at).take(1).for_each(|old| *old = byte),
    }
}

/// How the runs have ended. A fuzzer that only ever reached one kind of ending would show little.
#[derive(Default, Debug)]
struct Endings {
    answers: u64,
    bad_requests: u64,
    bad_pairs: u64,
}

impl Endings {
    fn run(
        &mut self,
        rng: &mut Rng,
        request_type: i64,
        mut data: Vec<u8>,
        mut pairs: Vec<Pair>,
    ) -> Option<Bytes> {
        let (key, value) = &mut pairs[rng.below(6) as usize];
        let target = [Some(&mut data), Some(key), Some(value), None]
            .into_iter()
            .nth(rng.below(4) as usize)
            .flatten();
        let is_intact = target.map(|bytes| damage(rng, bytes)).is_none();
        let result = Evaluation::new(request_type, data.into()).and_then(|evaluation| run(evaluation, pairs));
        match &result {
            Ok(_) => self.answers += 1,
            Err(Error::Sql { .. }) => {}
            Err(error) if is_intact => panic!("{error}"),
            Err(Error::Request(_) | Error::TooLarge(_)) => self.bad_requests += 1,
            Err(Error::Data(_)) => self.bad_pairs += 1,
        }
        result.ok()
    }

    fn assert_varied(&self, runs: u64) {
        assert!(
            self.answers.min(self.bad_requests).min(self.bad_pairs) > runs / 50,
            "{self:?}"
        );
    }
}

#[test]
fn queries_end_with_an_error_or_whole_datums() {
    let (mut endings, runs) = (Endings::default(), effort(5000, 500_000));
    for seed in 0..runs {
        let rng = &mut Rng::new(seed);
        let (plan, pairs) = random_query(rng);
        if let Some(data) = endings.run(rng, QUERY, plan.encode_to_vec(), pairs) {
            answer(&SelectResponse::decode(data).unwrap(), 1);
        }
    }
    endings.assert_varied(runs);
}

#[test]
fn statistics_end_with_an_error_or_an_answer() {
    let (mut endings, runs) = (Endings::default(), effort(2000, 200_000));
    for seed in 0..runs {
        let rng = &mut Rng::new(seed);
        let (buckets, count_min_depth, count_min_width) = (rng.range(1, 4), rng.below(3) as u32, 7);
        let (data, pairs) = if rng.one_in(2) {
            (
                of_index(&AnalyzeIndex {
                    buckets,
                    columns: 2,
                    count_min_depth,
                    count_min_width,
                }),
                index_entries(rng),
            )
        } else {
            let usual = analyze_columns(&[vec![handle()], columns(&TYPES)].concat());
            let request = AnalyzeColumns {
                buckets,
                samples: 2,
                fm_hashes: 2,
                count_min_depth,
                count_min_width,
                ..usual
            };
            (of_columns(&request), rows(rng))
        };
        if let Some(data) = endings.run(rng, ANALYZE, data.to_vec(), pairs) {
            let has_histogram =
                IndexStatistics::decode(data.clone()).is_ok_and(|index| index.histogram.is_some());
            assert!(
                has_histogram || ColumnStatistics::decode(data).is_ok(),
                "seed {seed}"
            );
        }
    }
    endings.assert_varied(runs);
}
