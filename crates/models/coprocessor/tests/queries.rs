//! The answers to SQL query plans, for cases that the recording of TinySQL's calls in `recorded.rs` lacks.

use quorate_coprocessor::Error;
use quorate_coprocessor::messages::{ColumnInfo, DagRequest, Expr, FieldType, UNSIGNED_FLAG};
use quorate_random::Rng;

use crate::harness::Datum::{Int, Null, Real};
use crate::harness::*;

/// The value of a function of constants, and its warnings.
fn evaluate(flags: u64, expr: Expr) -> Result<(Datum, Vec<i32>), Error> {
    let plan = DagRequest {
        flags,
        ..plan(&[table_scan(&[handle()]), aggregation(&[], &[expr])], 1)
    };
    let Answer { mut rows, warnings } = query(&plan, [row(1, &[])])?;
    Ok((rows.remove(0).remove(0), warnings))
}

/// A call of a function on constants. `sig` is the number by which TinySQL's protocol names the function and
/// its types.
fn of(sig: i32, arguments: &[Datum]) -> Expr {
    call(sig, &arguments.iter().map(constant).collect::<Vec<_>>())
}

fn code<T>(result: Result<T, Error>) -> Option<i32> {
    match result {
        Err(Error::Sql { code, .. }) => Some(code),
        _ => None,
    }
}

#[test]
fn operands_of_any_type_are_converted() {
    let cases = [
        (of(121, &[Int(2), Real(1.5)]), Int(1)),
        (of(141, &[Int(7), text("7.0")]), Int(1)),
        (of(143, &[text("7"), text("7.0")]), Int(0)),
        (of(100, &[Int(-1), Int(u64::MAX.into())]), Int(1)),
        (of(141, &[Real(-0.0), Real(0.0)]), Int(1)),
        (of(211, &[Int(7), Int(2)]), Real(3.5)),
        (of(3101, &[Real(0.25), Null]), Null),
        (of(3101, &[Null, Int(0)]), Int(0)),
        (of(3102, &[Null, Real(0.25)]), Int(1)),
        (of(4001, &[Int(2), Int(9), Real(2.0)]), Int(1)),
        (of(4002, &[Real(2.0), Int(9), Int(2), Int(5)]), Int(1)),
        (of(4001, &[Int(2), Null, Int(9)]), Null),
        // The result has the signature's type, because TinySQL would misread any other.
        (of(4102, &[Int(3), Real(0.5)]), Real(3.0)),
        (of(4110, &[Int(0), text("a"), Int(12)]), text("12")),
        (of(7029, &[Int(-12)]), Int(3)),
        (
            Expr {
                tp: 3,
                ..constant(&Real(0.5))
            },
            Real(0.5),
        ),
        (
            Expr {
                tp: 6,
                ..constant(&text("\0"))
            },
            text("\0"),
        ),
    ];
    for (at, (expr, value)) in cases.into_iter().enumerate() {
        assert_eq!(evaluate(SELECT, expr), Ok((value, Vec::new())), "case {at}");
    }
}

#[test]
fn the_flags_decide_whether_a_truncated_number_is_an_error() {
    let sum = || of(200, &[text("1x"), Real(1.0)]);
    assert_eq!(evaluate(1, sum()), Ok((Real(2.0), Vec::new())));
    assert_eq!(evaluate(2, sum()), Ok((Real(2.0), vec![1292])));
    assert_eq!(code(evaluate(0, sum())), Some(1292));
}

#[test]
fn the_type_of_the_result_decides_what_overflows() {
    let unsigned = |expr| Expr {
        field_type: Some(FieldType { flag: UNSIGNED_FLAG }),
        ..expr
    };
    let (difference, most) = (of(207, &[Int(1), Int(2)]), Int(u64::MAX.into()));
    assert_eq!(evaluate(SELECT, difference.clone()), Ok((Int(-1), Vec::new())));
    assert_eq!(code(evaluate(SELECT, unsigned(difference))), Some(1690));
    assert_eq!(code(evaluate(SELECT, of(218, &[most.clone(), most]))), Some(1690));
}

#[test]
fn a_sum_overflows_only_if_its_total_does() {
    let plan = plan(
        &[
            table_scan(&columns(&[BIGINT])),
            aggregation(&[aggregate(SUM, &[column(0)])], &[]),
        ],
        1,
    );
    let sum = |ints: &[i64]| query(&plan, ints.iter().map(|&int| row(0, &[Int(int.into())])));
    assert_eq!(
        sum(&[i64::MAX, 1, -2]).unwrap().rows,
        [[Int(i128::from(i64::MAX) - 1)]]
    );
    assert_eq!(code(sum(&[i64::MAX, 1])), Some(1690));
}

#[test]
fn functions_see_a_char_column_padded_if_the_flags_say_so() {
    let scan = table_scan(&[ColumnInfo {
        length: 4,
        ..columns(&[254]).remove(0)
    }]);
    for (flags, length) in [(SELECT, 3), (SELECT | 4, 5)] {
        let executors = [scan.clone(), aggregation(&[], &[call(7029, &[column(0)])])];
        let answer = query(
            &DagRequest {
                flags,
                ..plan(&executors, 1)
            },
            [row(1, &[text("aé")])],
        );
        assert_eq!(answer.unwrap().rows, [[Int(length)]]);
    }
}

#[test]
fn a_column_of_a_type_that_tinysql_cannot_store_reads_as_null() {
    let plan = plan(&[table_scan(&columns(&[DECIMAL, DECIMAL]))], 2);
    assert_eq!(query(&plan, [row(1, &[Null])]).unwrap().rows, [[Null, Null]]);
}

#[test]
fn top_n_gives_the_start_of_a_stable_sort() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let cell = |rng: &mut Rng| rng.below(4).checked_sub(1).map_or(Null, |int| Int(int.into()));
        let mut rows: Vec<_> = (0..40)
            .map(|id| vec![cell(&mut rng), cell(&mut rng), Int(id)])
            .collect();
        let limit = rng.below(50);
        let executors = [
            table_scan(&columns(&[BIGINT; 3])),
            top_n(&[(column(0), true), (column(1), false)], limit),
        ];
        let answer = query(&plan(&executors, 3), rows.iter().map(|cells| row(0, cells)));
        rows.sort_by(|left, right| (&right[0], &left[1]).partial_cmp(&(&left[0], &right[1])).unwrap());
        rows.truncate(limit as usize);
        assert_eq!(answer.unwrap().rows, rows, "seed {seed}");
    }
}

#[test]
fn executors_after_an_aggregation_see_its_rows() {
    let executors = [
        table_scan(&columns(&[BIGINT])),
        aggregation(&[aggregate(COUNT, &[])], &[column(0)]),
        selection(&[call(120, &[column(0), constant(&Int(1))])]),
        top_n(&[(column(1), true)], 5),
        limit(2),
    ];
    let rows = [1, 1, 2, 2, 2, 3, 4, 4, 5].map(|int| row(0, &[Int(int)]));
    assert_eq!(
        query(&plan(&executors, 2), rows).unwrap().rows,
        [[Int(2), Int(4)], [Int(3), Int(2)]]
    );
}

#[test]
fn a_limit_says_how_many_pairs_it_still_wants() {
    let wanted = |executors: &[_]| {
        let mut evaluation = start(&plan(&[&[table_scan(&[handle()])], executors].concat(), 1)).unwrap();
        [1, 2].map(|handle| {
            evaluation.push(&row_key(handle), &[], &mut Vec::new()).unwrap();
            evaluation.rows_wanted()
        })
    };
    assert_eq!(wanted(&[limit(2)]), [1, 0]);
    assert_eq!(wanted(&[selection(&[column(0)]), limit(2)]), [u64::MAX, 0]);
    assert_eq!(wanted(&[top_n(&[(column(0), true)], 1), limit(1)]), [u64::MAX; 2]);
}

#[test]
fn a_unique_index_has_the_handle_in_the_value_except_for_nulls() {
    let plan = plan(&[index_scan(&[columns(&[BIGINT]).remove(0), handle()])], 2);
    let entries = [
        (index_key(&[None, Some(8)]), b"0".to_vec()),
        (index_key(&[Some(5)]), (-9i64).to_be_bytes().to_vec()),
    ];
    assert_eq!(
        query(&plan, entries).unwrap().rows,
        [[Null, Int(8)], [Int(5), Int(-9)]]
    );
}

#[test]
fn only_short_ranges_of_a_table_become_keys() {
    let table = start(&plan(&[table_scan(&[handle()])], 1)).unwrap();
    let keys = |start, end| table.row_keys(&row_key(start), &row_key(end), 3);
    assert_eq!(keys(-1, 2).unwrap(), [-1, 0, 1].map(row_key));
    assert_eq!(
        [keys(-1, 3), keys(2, 1), keys(i64::MIN, i64::MAX)],
        [None, None, None]
    );
    let mut other_table = row_key(2);
    other_table[8] += 1;
    assert_eq!(table.row_keys(&row_key(1), &other_table, 3), None);
    let index = start(&plan(&[index_scan(&[handle()])], 1)).unwrap();
    assert_eq!(index.row_keys(&row_key(1), &row_key(2), 3), None);
}

#[test]
fn a_scan_yields_whole_rows_as_it_goes_and_keeps_nothing() {
    let plan = plan(&[table_scan(&columns(&[VARCHAR, DOUBLE]))], 2);
    let cells = [text(&"x".repeat(1000)), Real(-0.5)];
    let (mut evaluation, mut answer) = (start(&plan).unwrap(), Vec::new());
    let (memory_bytes, (key, value)) = (evaluation.memory_bytes(), row(1, &cells));
    for _ in 0..200 {
        evaluation.push(&key, &value, &mut answer).unwrap();
    }
    assert!(answer.len() > 180_000);
    assert_eq!(evaluation.memory_bytes(), memory_bytes);
    assert_eq!(
        query(&plan, vec![(key, value); 200]).unwrap().rows,
        vec![cells; 200]
    );
}
