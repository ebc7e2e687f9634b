//! Replays the coprocessor calls that the real TinySQL made to its built-in store, and compares the answers with that
//! store's. The README beside the recording says what may differ.

use std::process::Command;

use bytes::Bytes;
use prost::Message;
use quorate_coprocessor::messages::{
    AnalyzeRequest, ColumnStatistics, DagRequest, Executor, IndexStatistics, SelectResponse,
};
use quorate_coprocessor::{ANALYZE, Error, Evaluation, QUERY};
use serde_json::Value;

use crate::harness::Datum::{Int, Null, Real};
use crate::harness::{Answer, answer, run};

/// The response that the built-in store gave.
#[derive(Message)]
struct Response {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

struct Call(Value);

fn calls() -> Option<Vec<Call>> {
    let path = quorate_testing::shared_or_skip("conformance/tinysql/coprocessor.jsonl.xz")?;
    let unpacked = Command::new("xz").arg("-dc").arg(path).output().expect("xz runs");
    assert!(unpacked.status.success());
    let calls = serde_json::Deserializer::from_slice(&unpacked.stdout).into_iter();
    Some(calls.map(|call| Call(call.unwrap())).collect())
}

fn unhex(text: &Value) -> Vec<u8> {
    let text = text.as_str().unwrap();
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

impl Call {
    fn line(&self) -> u64 {
        self.0["line"].as_u64().unwrap()
    }

    fn is_suspect(&self) -> bool {
        self.0.get("suspect").is_some()
    }

    fn data(&self) -> Bytes {
        unhex(&self.0["data"]).into()
    }

    fn expected(&self) -> Bytes {
        Response::decode(&unhex(&self.0["response"])[..]).unwrap().data
    }

    fn run(&self) -> Result<Bytes, Error> {
        let evaluation = Evaluation::new(self.0["tp"].as_i64().unwrap(), self.data())?;
        let pairs = self.0["pairs"].as_array().unwrap().iter();
        let mut pairs: Vec<_> = pairs.map(|pair| (unhex(&pair[0]), unhex(&pair[1]))).collect();
        if evaluation.is_descending() {
            pairs.reverse();
        }
        run(evaluation, pairs)
    }

    /// Decodes a query's answer, or its error's code. Groups come in any order, so they are sorted.
    fn decode(&self, data: Bytes) -> Result<Answer, i32> {
        let (plan, response) = (
            DagRequest::decode(self.data()).unwrap(),
            SelectResponse::decode(data).unwrap(),
        );
        if let Some(error) = response.error {
            return Err(error.code);
        }
        let mut answer = answer(&response, plan.output_offsets.len());
        if plan
            .executors
            .into_iter()
            .any(|executor| Executor::decode(executor).unwrap().tp == 3)
        {
            answer
                .rows
                .sort_by(|left, right| left.partial_cmp(right).unwrap());
        }
        Ok(answer)
    }

    fn query(&self) -> Result<Answer, i32> {
        let reported = |error: Error| {
            error
                .answer()
                .unwrap_or_else(|| panic!("line {}: {error}", self.line()))
                .into()
        };
        self.decode(self.run().unwrap_or_else(reported))
    }
}

#[test]
#[ignore = "needs the shared data"]
fn recorded_queries_agree() {
    let Some(mut calls) = calls() else { return };
    calls.retain(|call| call.0["tp"] == QUERY && !call.is_suspect());
    assert_eq!(calls.len(), 267);
    let mut differences = String::new();
    for call in calls {
        let (ours, mut expected) = (call.query(), call.decode(call.expected()));
        // The built-in store answers an unsigned handle from an index as the signed integer with the same bits.
        if let (298, Ok(expected)) = (call.line(), &mut expected) {
            for row in &mut expected.rows {
                let Int(handle) = row[1] else { panic!("{row:?}") };
                row[1] = Int((handle as u64).into());
            }
        }
        if ours != expected {
            differences += &format!("line {}: {ours:?}\n  expected {expected:?}\n", call.line());
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
#[ignore = "needs the shared data"]
fn recorded_statistics_agree() {
    let Some(mut calls) = calls() else { return };
    calls.retain(|call| call.0["tp"] == ANALYZE);
    assert_eq!(calls.len(), 32);
    for call in calls {
        let (line, answers) = (call.line(), [call.run().unwrap(), call.expected()]);
        if AnalyzeRequest::decode(call.data()).unwrap().tp == 0 {
            let [ours, expected] = answers.map(|data| IndexStatistics::decode(data).unwrap());
            assert!(ours == expected, "line {line}: {ours:?}\n{expected:?}");
            continue;
        }
        let [ours, expected] = answers.map(|data| {
            let mut statistics = ColumnStatistics::decode(data).unwrap();
            for collector in &mut statistics.collectors {
                collector.fm_sketch.as_mut().unwrap().hashes.sort_unstable();
                // Only the number of samples is fixed once they are drawn at random.
                if collector.values > collector.samples.len() as u64 {
                    collector.samples.fill(Bytes::new());
                }
            }
            statistics
        });
        assert!(ours == expected, "line {line}: {ours:?}\n{expected:?}");
    }
}

/// The expected results are worked out by MySQL's rules from the rows that `workload.sql` inserts.
#[test]
#[ignore = "needs the shared data"]
fn calls_that_the_built_in_store_gets_wrong_follow_mysql() {
    let Some(mut calls) = calls() else { return };
    calls.retain(Call::is_suspect);
    assert_eq!(calls.len(), 21);
    let ints = |ints: &[i128]| ints.iter().map(|&int| Int(int)).collect::<Vec<_>>();
    for call in calls {
        let line = call.line();
        let first_column = match line {
            76 => vec![Null, Null, Int(-2_147_483_649)],
            132 | 384 => ints(&[-5, 1, 2, 3, 4, 7, 8, 9, 70_000]),
            169 => ints(&[2_147_483_647, 1]),
            170 | 382 => Vec::new(),
            229 => {
                assert_eq!(call.query(), Err(1690));
                continue;
            }
            233 => vec![Real(
                f64::from(-0.1f32) + f64::from("3.14159".parse::<f32>().unwrap()) + 16_777_216.0,
            )],
            374 | 378 => ints(&[2, 4, 7, 8, 70_000]),
            375 | 376 => ints(&[2, 4, 7, 8]),
            377 => ints(&[8]),
            379 => ints(&[2, 7, 8]),
            380 => ints(&[7, 8]),
            381 => ints(&[-5, 0, 1, 2, 3, 4, 7, 8, 9, 300]),
            383 => ints(&[0, 1, 7, 8, 70_000]),
            385 => ints(&[-5, 1, 2, 3, 4, 7, 8, 70_000]),
            386 => ints(&[-1, 1, 2, 4, 7, 8, 9, 70_000]),
            387 => vec![Real(0.0)],
            402 => {
                assert!(matches!(call.run(), Err(Error::Data(_))));
                continue;
            }
            _ => panic!("line {line} has no expected result"),
        };
        let rows = call.query().unwrap().rows;
        let ours: Vec<_> = rows.iter().map(|row| row[0].clone()).collect();
        assert_eq!(ours, first_column, "line {line}");
    }
}
