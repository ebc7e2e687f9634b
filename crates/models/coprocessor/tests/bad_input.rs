//! Malformed and oversized requests and rows get an error that names the cause.

use bytes::Bytes;
use quorate_coprocessor::messages::{AnalyzeColumns, AnalyzeIndex, ColumnInfo, DagRequest, Executor, Expr};
use quorate_coprocessor::{ANALYZE, Error, Evaluation, Limit, QUERY};

use crate::harness::Datum::Int;
use crate::harness::*;

fn filtered(condition: Expr) -> DagRequest {
    plan(&[table_scan(&columns(&[BIGINT])), selection(&[condition])], 1)
}

#[test]
fn a_malformed_plan_is_refused_before_any_row() {
    let scan = || table_scan(&columns(&[BIGINT]));
    let with_default = |datum| ColumnInfo {
        default_val: Bytes::from_static(datum),
        ..columns(&[DOUBLE]).remove(0)
    };
    let cases = [
        (plan(&[], 0), "no executor"),
        (plan(&[limit(1)], 0), "not a scan"),
        (plan(&[scan(), scan()], 1), "only the first"),
        (
            plan(&[scan(), Executor { tp: 6, ..limit(1) }], 1),
            "executor 6 is not supported",
        ),
        (plan(&[scan()], 2), "output offset"),
        (plan(&vec![scan(); 17], 1), "at most 16 executors"),
        (
            plan(&[table_scan(&columns(&[BIGINT; 4097]))], 1),
            "at most 4096 columns",
        ),
        (
            plan(&[table_scan(&[with_default(&[8, 2])])], 1),
            "request: a datum does not have its column's type",
        ),
        (
            plan(&[scan(), aggregation(&[aggregate(3007, &[])], &[])], 1),
            "aggregate function 3007",
        ),
        (
            plan(&[scan(), aggregation(&[aggregate(SUM, &[])], &[])], 1),
            "takes one argument",
        ),
        (
            filtered(call(4310, &[column(0)])),
            "function 4310 is not supported",
        ),
        (filtered(call(140, &[column(0)])), "cannot have 1 arguments"),
        (filtered(call(4001, &[])), "cannot have 0 arguments"),
        (filtered(column(1)), "names a column"),
        (filtered(column(-1)), "names a column"),
        (filtered(aggregate(COUNT, &[])), "expression type 3001"),
        (
            filtered(Expr {
                tp: 1,
                ..Expr::default()
            }),
            "request: a number does not have eight bytes",
        ),
    ];
    for (plan, cause) in cases {
        let error = start(&plan).err().expect(cause);
        assert!(
            error.to_string().contains(cause) && error.answer().is_none(),
            "{error}"
        );
    }
    let refusal = |request_type, data: Vec<u8>| Evaluation::new(request_type, data.into()).err().unwrap();
    assert!(refusal(105, Vec::new()).to_string().contains("request type 105"));
    assert!(matches!(refusal(QUERY, vec![0x12, 9]), Error::Request(_)));
    assert_eq!(
        refusal(QUERY, vec![0; 9 << 20]),
        Error::TooLarge(Limit::PlanBytes)
    );
    assert_eq!(
        refusal(QUERY, [0x12, 0].repeat(600_000)),
        Error::TooLarge(Limit::PlanFields)
    );
}

#[test]
fn a_malformed_pair_is_an_error() {
    let (key, value) = row(1, &[Int(1), text("abc"), text("de")]);
    let changed = |at: usize, byte| {
        let mut value = value.clone();
        value[at] = byte;
        (key.clone(), value)
    };
    let first_column = |tp| plan(&[table_scan(&columns(&[tp]))], 1);
    let index = |tp| plan(&[index_scan(&[columns(&[tp]).remove(0), handle()])], 2);
    // The three offsets are at 18, 22 and 26. Those of columns that the plan does not read are checked too.
    let cases = [
        (first_column(BIGINT), changed(0, 127), "unknown format"),
        (first_column(BIGINT), changed(3, 1), "cut short"),
        (first_column(BIGINT), changed(22, 7), "offsets"),
        (first_column(BIGINT), changed(26, 12), "offsets"),
        (first_column(BIGINT), changed(27, 1), "offsets"),
        (first_column(BIGINT), changed(18, 3), "1, 2, 4 or 8"),
        (first_column(DOUBLE), changed(18, 4), "eight bytes"),
        (
            first_column(DECIMAL),
            (key.clone(), value.clone()),
            "not supported",
        ),
        (
            first_column(BIGINT),
            (index_key(&[]), value.clone()),
            "not that of a row",
        ),
        (
            index(BIGINT),
            (key.clone(), Vec::new()),
            "not that of an index entry",
        ),
        (index(BIGINT), (index_key(&[]), Vec::new()), "cut short"),
        (
            index(BIGINT),
            (index_key(&[Some(1)]), b"0".to_vec()),
            "eight bytes",
        ),
        (
            index(DOUBLE),
            (index_key(&[Some(1), Some(1)]), Vec::new()),
            "column's type",
        ),
    ];
    for (plan, pair, cause) in cases {
        let error = query(&plan, [pair]).expect_err(cause);
        assert!(
            matches!(error, Error::Data(why) if why.contains(cause)),
            "{cause}: {error}"
        );
    }
}

/// A test's thread has a stack of 2 MiB, like those that evaluate requests in a node.
#[test]
fn nesting_works_up_to_its_limit() {
    let nested = |depth| filtered((1..depth).fold(column(0), |inner, _| call(3102, &[inner, column(0)])));
    let deepest = Limit::Depth.max();
    assert_eq!(
        query(&nested(deepest), [row(1, &[Int(5)])]).unwrap().rows,
        [[Int(5)]]
    );
    for depth in [deepest + 1, 5000] {
        assert_eq!(start(&nested(depth)).err(), Some(Error::TooLarge(Limit::Depth)));
    }
}

#[test]
fn a_million_groups_are_refused_at_the_limit() {
    let executors = [
        table_scan(&[handle()]),
        aggregation(&[aggregate(COUNT, &[])], &[column(0)]),
    ];
    let mut evaluation = start(&plan(&executors, 2)).unwrap();
    let mut results = (0..1_000_000).map(|handle| evaluation.push(&row_key(handle), &[], &mut Vec::new()));
    let refusal = results
        .by_ref()
        .enumerate()
        .find_map(|(at, result)| Some((at, result.err()?)));
    assert_eq!(
        refusal,
        Some((Limit::Groups.max(), Error::TooLarge(Limit::Groups)))
    );
}

#[test]
fn long_values_cannot_be_multiplied_beyond_the_limits() {
    let long = [Datum::Text(vec![b'1'; 1 << 20])];
    let wide = |count| table_scan(&vec![columns(&[VARCHAR]).remove(0); count]);
    let equal = call(143, &[column(0), column(0)]);
    let cases = [
        (plan(&[wide(17)], 17), Limit::RowBytes),
        (
            plan(&[wide(1), aggregation(&[], &vec![column(0); 17])], 1),
            Limit::RowBytes,
        ),
        (
            plan(
                &[
                    wide(1),
                    aggregation(&vec![aggregate(MAX, &[column(0)]); 200], &[]),
                ],
                1,
            ),
            Limit::Memory,
        ),
        (
            plan(&[wide(200), top_n(&[(column(0), false)], u64::MAX)], 1),
            Limit::Memory,
        ),
        (plan(&[wide(1), selection(&vec![equal; 300])], 1), Limit::RowWork),
    ];
    for (plan, limit) in cases {
        assert_eq!(query(&plan, [row(1, &long)]), Err(Error::TooLarge(limit)));
    }
}

#[test]
fn rows_that_leave_a_top_n_give_their_memory_back() {
    let executors = [
        table_scan(&[handle(), columns(&[VARCHAR]).remove(0)]),
        top_n(&[(column(0), true)], 2),
    ];
    let long = [Datum::Text(vec![0; 1 << 20])];
    let answer = query(&plan(&executors, 1), (0..200).map(|handle| row(handle, &long)));
    assert_eq!(answer.unwrap().rows, [[Int(199)], [Int(198)]]);
}

#[test]
fn the_sizes_of_statistics_are_limited() {
    let usual = || analyze_columns(&columns(&[BIGINT]));
    let index = AnalyzeIndex {
        buckets: 256,
        columns: u32::MAX,
        count_min_depth: 0,
        count_min_width: 0,
    };
    let cases = [
        (of_columns(&analyze_columns(&[])), "no columns"),
        (
            of_columns(&AnalyzeColumns {
                buckets: 0,
                ..usual()
            }),
            "buckets is 0",
        ),
        (
            of_columns(&AnalyzeColumns {
                buckets: u64::MAX,
                ..usual()
            }),
            "at most 1024 buckets",
        ),
        (
            of_columns(&AnalyzeColumns {
                samples: 1 << 40,
                ..usual()
            }),
            "entries",
        ),
        (
            of_columns(&AnalyzeColumns {
                fm_hashes: 1 << 40,
                ..usual()
            }),
            "entries",
        ),
        (
            of_columns(&AnalyzeColumns {
                count_min_width: u32::MAX,
                ..usual()
            }),
            "entries",
        ),
        (
            of_columns(&AnalyzeColumns {
                count_min_depth: 33,
                ..usual()
            }),
            "at most 32 rows",
        ),
        (
            of_columns(&AnalyzeColumns {
                count_min_width: 200_000,
                ..analyze_columns(&columns(&[BIGINT; 40]))
            }),
            "statistics may take",
        ),
        (of_index(&index), "at most 4096 columns"),
    ];
    for (data, cause) in cases {
        let error = Evaluation::new(ANALYZE, data).err().expect(cause);
        assert!(error.to_string().contains(cause), "{cause}: {error}");
    }
}
