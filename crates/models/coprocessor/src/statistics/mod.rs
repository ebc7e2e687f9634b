//! `ANALYZE TABLE`: the statistics of an index or of a table's columns in one region. TinySQL merges those of all regions.
//!
//! An index, and a table's handle, are read in order, so they get an exact histogram. For other columns TinySQL builds the
//! histogram itself, from a sample. It does not check for missing histograms or FM sketches, so empty ones are sent too.
//!
//! TinySQL is the SQL server that sends the request. A *handle* is a row's integer primary key or hidden id, and an FM
//! (Flajolet-Martin) sketch estimates the number of distinct values.

mod collector;
mod histogram;
mod sketches;

use bytes::Bytes;
use prost::Message;

use self::collector::Collector;
use self::histogram::Histogram;
use self::sketches::CountMin;
use crate::codec::{datum, key};
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::messages::{
    AnalyzeColumns, AnalyzeIndex, AnalyzeRequest, ColumnStatistics, Decoder, IndexStatistics,
};
use crate::scan::{Scan, Source};
use crate::value::Value;

pub(crate) enum Analysis {
    Index(Index),
    Columns(Columns),
}

pub(crate) struct Index {
    columns: usize,
    histogram: Histogram,
    count_min: Option<CountMin>,
}

pub(crate) struct Columns {
    scan: Scan,
    /// The histogram of the first column, if that is the handle.
    handle: Option<Histogram>,
    /// One for each other column.
    collectors: std::vec::IntoIter<Collector>,
}

impl Analysis {
    pub(crate) fn new(data: Bytes, decoder: &mut Decoder, context: &mut Context) -> Result<Self, Error> {
        let request: AnalyzeRequest = decoder.decode(data)?;
        match request.tp {
            0 => Index::new(&decoder.decode(request.index)?, context).map(Self::Index),
            1 => Columns::new(decoder.decode(request.columns)?, decoder, context).map(Self::Columns),
            other => Err(Error::unsupported("analyze type", other)),
        }
    }

    /// The scan that decodes the rows. An index's keys are analyzed as they are.
    pub(crate) fn scan(&self) -> Option<&Scan> {
        match self {
            Self::Index(_) => None,
            Self::Columns(columns) => Some(&columns.scan),
        }
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8], context: &mut Context) -> Result<(), Error> {
        match self {
            Self::Index(index) => index.push(key, context),
            Self::Columns(columns) => columns.push(key, value, context),
        }
    }

    /// Appends the statistics of the index or of one column, and returns whether the answer is complete.
    pub(crate) fn finish(&mut self, answer: &mut Vec<u8>) -> bool {
        match self {
            Self::Index(index) => {
                let statistics = IndexStatistics {
                    histogram: Some(index.histogram.finish()),
                    count_min: index.count_min.take().map(CountMin::finish),
                };
                answer.extend(statistics.encode_to_vec());
                true
            }
            Self::Columns(columns) => {
                let part = ColumnStatistics {
                    collectors: columns
                        .collectors
                        .next()
                        .map(Collector::finish)
                        .into_iter()
                        .collect(),
                    handle_histogram: columns.handle.take().as_mut().map(Histogram::finish),
                };
                answer.extend(part.encode_to_vec());
                columns.collectors.len() == 0
            }
        }
    }
}

impl Index {
    fn new(request: &AnalyzeIndex, context: &mut Context) -> Result<Self, Error> {
        Ok(Self {
            columns: size(request.columns.into(), Limit::Columns, "columns")?,
            histogram: Histogram::new(size(request.buckets, Limit::Buckets, "buckets")?),
            count_min: CountMin::new(request.count_min_depth, request.count_min_width, context)?,
        })
    }

    fn push(&mut self, key: &[u8], context: &mut Context) -> Result<(), Error> {
        let datums = key::index_datums(key)?;
        let (mut rest, mut prefix) = (datums, &datums[..0]);
        // Each prefix is counted, so that TinySQL can estimate conditions on the leading columns alone.
        for _ in 0..self.columns {
            datum::decode(&mut rest)?;
            prefix = &datums[..datums.len() - rest.len()];
            if let Some(count_min) = &mut self.count_min {
                count_min.insert(prefix);
            }
        }
        self.histogram.push(prefix, context)
    }
}

impl Columns {
    fn new(mut request: AnalyzeColumns, decoder: &mut Decoder, context: &mut Context) -> Result<Self, Error> {
        let scan = Scan::new(
            Source::Table,
            std::mem::take(&mut request.columns),
            false,
            decoder,
        )?;
        let first = scan
            .columns
            .first()
            .ok_or_else(|| Error::request("there are no columns to analyze"))?;
        let buckets = size(request.buckets, Limit::Buckets, "buckets")?;
        let handle = first.is_handle.then(|| Histogram::new(buckets));
        let others = scan.columns[usize::from(first.is_handle)..].iter();
        let collectors = others.map(|column| Collector::new(&request, column.is_unsigned, context));
        Ok(Self {
            collectors: collectors.collect::<Result<Vec<_>, _>>()?.into_iter(),
            scan,
            handle,
        })
    }

    fn push(&mut self, key: &[u8], value: &[u8], context: &mut Context) -> Result<(), Error> {
        let mut row = self.scan.row(key, value)?.into_iter();
        if let Some(histogram) = &mut self.handle
            && let Some(Value::Int(handle)) = row.next()
        {
            histogram.push(
                &datum::sortable_int(handle, self.scan.columns[0].is_unsigned),
                context,
            )?;
        }
        for (collector, value) in self.collectors.as_mut_slice().iter_mut().zip(row) {
            collector.push(&value, context)?;
        }
        Ok(())
    }
}

/// Checks a size that the request asks for.
fn size(wanted: u64, limit: Limit, what: &str) -> Result<usize, Error> {
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
    if wanted == 0 {
        return Err(Error::request(format_args!("the number of {what} is 0")));
    }
    limit.check(wanted).map(|()| wanted)
}
