//! The column statistics of `ANALYZE TABLE`, for more and longer values than the recording of TinySQL's calls
//! has.

use prost::Message;
use quorate_coprocessor::messages::{AnalyzeColumns, Collector, ColumnStatistics};
use quorate_coprocessor::{ANALYZE, Evaluation};

use crate::harness::*;

fn collect(request: &AnalyzeColumns, values: impl Iterator<Item = Datum>) -> Collector {
    let evaluation = Evaluation::new(ANALYZE, of_columns(request)).unwrap();
    let answer = run(evaluation, values.map(|value| row(0, &[value]))).unwrap();
    ColumnStatistics::decode(answer).unwrap().collectors.remove(0)
}

#[test]
fn samples_are_uniform_and_in_order_and_distinct_values_are_estimated() {
    let request = AnalyzeColumns {
        fm_hashes: 1000,
        ..analyze_columns(&columns(&[BIGINT]))
    };
    let collector = collect(&request, (0..20_000).map(Datum::Int));
    let samples: Vec<_> = collector
        .samples
        .iter()
        .map(|sample| datum(&mut &sample[..]))
        .collect();
    assert!(samples.len() == 1000 && samples.is_sorted_by(|left, right| left < right));
    for quarter in 1..4 {
        let below = samples.partition_point(|sample| *sample < Datum::Int(quarter as i128 * 5000));
        assert!(
            below.abs_diff(quarter * 250) < 60,
            "{below} samples in {quarter} quarters"
        );
    }
    let sketch = collector.fm_sketch.unwrap();
    let distinct = (sketch.mask + 1) * sketch.hashes.len() as u64;
    assert!(
        sketch.hashes.len() <= 1000 && distinct.abs_diff(20_000) < 3000,
        "{distinct}"
    );
}

#[test]
fn long_strings_are_counted_whole_and_sampled_by_their_prefix() {
    let values = (0..3).map(|last| text(&format!("{}{last}", "x".repeat(4999))));
    let collector = collect(&analyze_columns(&columns(&[VARCHAR])), values);
    assert_eq!(
        (collector.total_bytes, collector.fm_sketch.unwrap().hashes.len()),
        (3 * 5002, 3)
    );
    assert_eq!(datum(&mut &collector.samples[0][..]), text(&"x".repeat(1024)));
}
