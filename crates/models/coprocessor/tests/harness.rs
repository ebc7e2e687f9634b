//! Builds plans and stored pairs, runs them, and decodes the answers. It shares no codec with the crate.

use bytes::Bytes;
use prost::Message;
use prost::encoding::decode_varint;
use quorate_coprocessor::messages::{
    Aggregation, AnalyzeColumns, AnalyzeIndex, AnalyzeRequest, ByItem, ColumnInfo, DagRequest, Executor,
    Expr, IndexScan, RowLimit, SelectResponse, Selection, TableScan, TopN,
};
use quorate_coprocessor::{Error, Evaluation, QUERY};

pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// The flags that TinySQL sends with a `SELECT`.
pub(crate) const SELECT: u64 = 226;
pub(crate) const BIGINT: i32 = 8;
pub(crate) const DOUBLE: i32 = 5;
pub(crate) const VARCHAR: i32 = 15;
pub(crate) const DECIMAL: i32 = 246;
pub(crate) const COUNT: i32 = 3001;
pub(crate) const SUM: i32 = 3002;
pub(crate) const MAX: i32 = 3005;

#[derive(Clone, PartialEq, PartialOrd, Debug)]
pub(crate) enum Datum {
    Null,
    Int(i128),
    Real(f64),
    Text(Vec<u8>),
}

pub(crate) fn text(text: &str) -> Datum {
    Datum::Text(text.into())
}

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn sortable_int(int: i64) -> [u8; 8] {
    (int as u64 ^ 1 << 63).to_be_bytes()
}

fn sortable_real(real: f64) -> [u8; 8] {
    if real >= 0.0 {
        real.to_bits() | 1 << 63
    } else {
        !real.to_bits()
    }
    .to_be_bytes()
}

pub(crate) fn row_key(handle: i64) -> Vec<u8> {
    [&b"t"[..], &sortable_int(7), b"_r", &sortable_int(handle)].concat()
}

/// A row in the large format. Its columns have the ids 1, 2 and so on.
pub(crate) fn row(handle: i64, columns: &[Datum]) -> Pair {
    let (mut ids, mut null_ids, mut ends, mut data) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (id, column) in (1u32..).zip(columns) {
        match column {
            Datum::Null => {
                null_ids.push(id);
                continue;
            }
            Datum::Int(int) => data.extend((*int as u64).to_le_bytes()),
            Datum::Real(real) => data.extend(sortable_real(*real)),
            Datum::Text(text) => data.extend_from_slice(text),
        }
        ids.push(id);
        ends.push(data.len() as u32);
    }
    let mut value = vec![128, 1];
    value.extend(
        [ids.len(), null_ids.len()]
            .iter()
            .flat_map(|&count| (count as u16).to_le_bytes()),
    );
    value.extend(
        [ids, null_ids, ends]
            .concat()
            .iter()
            .flat_map(|number| number.to_le_bytes()),
    );
    value.append(&mut data);
    (row_key(handle), value)
}

/// The key of an index entry whose datums are integers or NULL.
pub(crate) fn index_key(datums: &[Option<i64>]) -> Vec<u8> {
    let mut key = [&b"t"[..], &sortable_int(7), b"_i", &sortable_int(1)].concat();
    for datum in datums {
        key.extend(datum.map_or(vec![0], |int| [&[3][..], &sortable_int(int)].concat()));
    }
    key
}

/// Columns of these types, with the ids 1, 2 and so on.
pub(crate) fn columns(types: &[i32]) -> Vec<ColumnInfo> {
    let column = |(column_id, &tp)| ColumnInfo {
        column_id,
        tp,
        ..ColumnInfo::default()
    };
    (1..).zip(types).map(column).collect()
}

pub(crate) fn handle() -> ColumnInfo {
    ColumnInfo {
        column_id: -1,
        tp: BIGINT,
        pk_handle: true,
        ..ColumnInfo::default()
    }
}

fn leaf(tp: i32, val: &[u8]) -> Expr {
    Expr {
        tp,
        val: val.to_vec().into(),
        ..Expr::default()
    }
}

pub(crate) fn constant(value: &Datum) -> Expr {
    match value {
        Datum::Null => leaf(0, &[]),
        Datum::Int(int) => match i64::try_from(*int) {
            Ok(int) => leaf(1, &sortable_int(int)),
            Err(_) => leaf(2, &(*int as u64).to_be_bytes()),
        },
        Datum::Real(real) => leaf(4, &sortable_real(*real)),
        Datum::Text(text) => leaf(5, text),
    }
}

pub(crate) fn column(position: i64) -> Expr {
    leaf(201, &sortable_int(position))
}

pub(crate) fn call(sig: i32, arguments: &[Expr]) -> Expr {
    Expr {
        sig,
        ..aggregate(10_000, arguments)
    }
}

pub(crate) fn aggregate(tp: i32, arguments: &[Expr]) -> Expr {
    Expr {
        tp,
        children: all(arguments),
        ..Expr::default()
    }
}

fn all(messages: &[impl Message]) -> Vec<Bytes> {
    messages.iter().map(encoded).collect()
}

pub(crate) fn table_scan(columns: &[ColumnInfo]) -> Executor {
    let table_scan = encoded(&TableScan {
        columns: all(columns),
        desc: false,
    });
    Executor {
        tp: 0,
        table_scan,
        ..Executor::default()
    }
}

pub(crate) fn index_scan(columns: &[ColumnInfo]) -> Executor {
    let index_scan = encoded(&IndexScan {
        columns: all(columns),
        desc: false,
    });
    Executor {
        tp: 1,
        index_scan,
        ..Executor::default()
    }
}

pub(crate) fn selection(conditions: &[Expr]) -> Executor {
    let selection = encoded(&Selection {
        conditions: all(conditions),
    });
    Executor {
        tp: 2,
        selection,
        ..Executor::default()
    }
}

pub(crate) fn aggregation(aggregates: &[Expr], group_by: &[Expr]) -> Executor {
    let aggregation = encoded(&Aggregation {
        group_by: all(group_by),
        agg_func: all(aggregates),
    });
    Executor {
        tp: 3,
        aggregation,
        ..Executor::default()
    }
}

/// Each sort key comes with whether it is descending.
pub(crate) fn top_n(order_by: &[(Expr, bool)], limit: u64) -> Executor {
    let order_by = order_by.iter().map(|(expr, desc)| {
        encoded(&ByItem {
            expr: encoded(expr),
            desc: *desc,
        })
    });
    let top_n = encoded(&TopN {
        order_by: order_by.collect(),
        limit,
    });
    Executor {
        tp: 4,
        top_n,
        ..Executor::default()
    }
}

pub(crate) fn limit(limit: u64) -> Executor {
    Executor {
        tp: 5,
        limit: encoded(&RowLimit { limit }),
        ..Executor::default()
    }
}

/// A plan whose answer has the first `width` columns of its last executor.
pub(crate) fn plan(executors: &[Executor], width: u32) -> DagRequest {
    DagRequest {
        executors: all(executors),
        flags: SELECT,
        output_offsets: (0..width).collect(),
    }
}

/// The sizes that TinySQL asks for.
pub(crate) fn analyze_columns(columns: &[ColumnInfo]) -> AnalyzeColumns {
    AnalyzeColumns {
        buckets: 256,
        samples: 1000,
        fm_hashes: 10_000,
        columns: all(columns),
        count_min_depth: 5,
        count_min_width: 2048,
    }
}

pub(crate) fn of_columns(request: &AnalyzeColumns) -> Bytes {
    encoded(&AnalyzeRequest {
        tp: 1,
        columns: encoded(request),
        ..AnalyzeRequest::default()
    })
}

pub(crate) fn of_index(request: &AnalyzeIndex) -> Bytes {
    encoded(&AnalyzeRequest {
        tp: 0,
        index: encoded(request),
        ..AnalyzeRequest::default()
    })
}

pub(crate) fn start(plan: &DagRequest) -> Result<Evaluation, Error> {
    Evaluation::new(QUERY, encoded(plan))
}

/// Pushes the pairs as a node does, and returns the encoded answer.
pub(crate) fn run(mut evaluation: Evaluation, pairs: impl IntoIterator<Item = Pair>) -> Result<Bytes, Error> {
    let mut answer = Vec::new();
    for (key, value) in pairs {
        if evaluation.rows_wanted() == 0 {
            break;
        }
        let value = if evaluation.needs_values() {
            &value[..]
        } else {
            &[]
        };
        evaluation.push(&key, value, &mut answer)?;
    }
    while !evaluation.finish(&mut answer)? {}
    Ok(answer.into())
}

/// A query's answer.
#[derive(PartialEq, Debug)]
pub(crate) struct Answer {
    pub(crate) rows: Vec<Vec<Datum>>,
    /// The warnings' codes.
    pub(crate) warnings: Vec<i32>,
}

pub(crate) fn query(plan: &DagRequest, pairs: impl IntoIterator<Item = Pair>) -> Result<Answer, Error> {
    let response = SelectResponse::decode(run(start(plan)?, pairs)?).unwrap();
    Ok(answer(&response, plan.output_offsets.len()))
}

pub(crate) fn answer(response: &SelectResponse, width: usize) -> Answer {
    let mut rows = Vec::new();
    for chunk in &response.chunks {
        let mut data = &chunk.rows_data[..];
        while !data.is_empty() {
            rows.push((0..width).map(|_| datum(&mut data)).collect());
        }
    }
    Answer {
        rows,
        warnings: response.warnings.iter().map(|warning| warning.code).collect(),
    }
}

pub(crate) fn datum(data: &mut &[u8]) -> Datum {
    let fixed = |data: &mut &[u8]| u64::from_be_bytes(data.split_off(..8).unwrap().try_into().unwrap());
    let zigzag = |data: &mut &[u8]| {
        let bits = i128::from(decode_varint(data).unwrap());
        if bits % 2 == 0 { bits / 2 } else { -bits / 2 - 1 }
    };
    match data.split_off_first().unwrap() {
        0 => Datum::Null,
        1 => {
            let mut text = Vec::new();
            loop {
                let group = data.split_off(..9).unwrap();
                text.extend(&group[..usize::from(group[8] - 247)]);
                if group[8] < 255 {
                    return Datum::Text(text);
                }
            }
        }
        2 => {
            let length = zigzag(data) as usize;
            Datum::Text(data.split_off(..length).unwrap().to_vec())
        }
        3 => Datum::Int(i128::from(fixed(data)) - (1 << 63)),
        4 => Datum::Int(fixed(data).into()),
        5 => {
            let bits = fixed(data);
            Datum::Real(f64::from_bits(if bits >> 63 == 1 {
                bits << 1 >> 1
            } else {
                !bits
            }))
        }
        8 => Datum::Int(zigzag(data)),
        9 => Datum::Int(decode_varint(data).unwrap().into()),
        other => panic!("a datum of type {other}"),
    }
}
