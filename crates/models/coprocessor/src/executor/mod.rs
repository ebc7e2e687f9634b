//! A query plan: a scan, and a pipeline of executors through which each of its rows is pushed.
//!
//! A selection or a limit passes a row on at once. An aggregation or a top N keeps what it needs, and passes its rows on
//! after the last input. Rows that leave the pipeline are encoded as the answer's chunks.

mod aggregate;
mod aggregation;
mod chunks;
mod top_n;

use bytes::Bytes;
use prost::Message;

use self::aggregation::Aggregation;
use self::chunks::Chunks;
use self::top_n::TopN;
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::expression::{Compiler, Expression};
use crate::messages::{self, DagRequest, Decoder, SelectResponse};
use crate::scan::{Scan, Source};
use crate::value::Value;

pub(crate) struct Query {
    pub(crate) scan: Scan,
    executors: Vec<Executor>,
    chunks: Chunks,
}

enum Executor {
    Selection(Vec<Expression>),
    Limit { rows_left: u64 },
    Aggregation(Aggregation),
    TopN(TopN),
}

impl Query {
    pub(crate) fn new(data: Bytes, decoder: &mut Decoder, context: &mut Context) -> Result<Self, Error> {
        let request: DagRequest = decoder.decode(data)?;
        context.flags = request.flags;
        Limit::Executors.check(request.executors.len())?;
        let mut messages = request.executors.into_iter();
        let first = messages
            .next()
            .ok_or_else(|| Error::request("the plan has no executor"))?;
        let scan = scan(first, decoder)?;
        let padding = scan
            .columns
            .iter()
            .map(|column| column.char_length.filter(|_| context.pads_char()));
        let mut compiler = Compiler {
            decoder,
            columns: padding.collect(),
        };
        let executors = messages.map(|message| Executor::new(message, &mut compiler));
        Ok(Self {
            executors: executors.collect::<Result<_, _>>()?,
            chunks: Chunks::new(request.output_offsets, compiler.columns.len())?,
            scan,
        })
    }

    pub(crate) fn rows_wanted(&self) -> u64 {
        self.executors
            .iter()
            .rfold(u64::MAX, |wanted, executor| match executor {
                Executor::Limit { rows_left } => wanted.min(*rows_left),
                // Any number of rows may be needed for one row of the others' output.
                _ if wanted > 0 => u64::MAX,
                _ => 0,
            })
    }

    pub(crate) fn push(
        &mut self,
        key: &[u8],
        value: &[u8],
        context: &mut Context,
        answer: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let row = self.scan.row(key, value)?;
        if passes(&mut self.executors, &row, context)? {
            self.chunks.push(&row, answer)?;
        }
        Ok(())
    }

    /// Passes on one row of the first executor that still has some. After the last, it completes the answer.
    pub(crate) fn finish(&mut self, context: &mut Context, answer: &mut Vec<u8>) -> Result<bool, Error> {
        let mut rest = &mut self.executors[..];
        while let Some(executor) = rest.split_off_first_mut() {
            if let Some(row) = executor.pop()? {
                if passes(rest, &row, context)? {
                    self.chunks.push(&row, answer)?;
                }
                return Ok(false);
            }
        }
        self.chunks.flush(answer);
        let warnings = SelectResponse {
            warnings: std::mem::take(&mut context.warnings),
            ..SelectResponse::default()
        };
        answer.extend(warnings.encode_to_vec());
        Ok(true)
    }
}

fn scan(message: Bytes, decoder: &mut Decoder) -> Result<Scan, Error> {
    let executor: messages::Executor = decoder.decode(message)?;
    match executor.tp {
        0 => {
            let scan: messages::TableScan = decoder.decode(executor.table_scan)?;
            Scan::new(Source::Table, scan.columns, scan.desc, decoder)
        }
        1 => {
            let scan: messages::IndexScan = decoder.decode(executor.index_scan)?;
            Scan::new(Source::Index, scan.columns, scan.desc, decoder)
        }
        _ => Err(Error::request("the first executor is not a scan")),
    }
}

/// Pushes a row through executors, and returns whether it comes out at the end.
fn passes(executors: &mut [Executor], row: &[Value<'_>], context: &mut Context) -> Result<bool, Error> {
    for executor in executors {
        if !executor.push(row, context)? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Executor {
    /// Makes an executor, and leaves the compiler with the columns of its output.
    fn new(message: Bytes, compiler: &mut Compiler<'_>) -> Result<Self, Error> {
        let executor: messages::Executor = compiler.decoder.decode(message)?;
        Ok(match executor.tp {
            0 | 1 => return Err(Error::request("only the first executor may be a scan")),
            2 => {
                let selection: messages::Selection = compiler.decoder.decode(executor.selection)?;
                Self::Selection(compiler.compile_all(selection.conditions)?)
            }
            3 => {
                let aggregation = Aggregation::new(compiler.decoder.decode(executor.aggregation)?, compiler)?;
                compiler.columns = vec![None; aggregation.columns()];
                Self::Aggregation(aggregation)
            }
            4 => Self::TopN(TopN::new(compiler.decoder.decode(executor.top_n)?, compiler)?),
            5 => {
                let messages::RowLimit { limit } = compiler.decoder.decode(executor.limit)?;
                Self::Limit { rows_left: limit }
            }
            other => return Err(Error::unsupported("executor", other)),
        })
    }

    /// Takes a row, and returns whether it goes on to the next executor at once.
    fn push(&mut self, row: &[Value<'_>], context: &mut Context) -> Result<bool, Error> {
        match self {
            Self::Selection(conditions) => {
                for condition in conditions {
                    if condition.truth(row, context)? != Some(true) {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Self::Limit { rows_left: 0 } => Ok(false),
            Self::Limit { rows_left } => {
                *rows_left -= 1;
                Ok(true)
            }
            Self::Aggregation(aggregation) => aggregation.push(row, context).map(|()| false),
            Self::TopN(top_n) => top_n.push(row, context).map(|()| false),
        }
    }

    /// After the last input: the next of the rows that the executor has kept.
    fn pop(&mut self) -> Result<Option<Vec<Value<'static>>>, Error> {
        match self {
            Self::Selection(_) | Self::Limit { .. } => Ok(None),
            Self::Aggregation(aggregation) => aggregation.pop(),
            Self::TopN(top_n) => Ok(top_n.pop()),
        }
    }
}
