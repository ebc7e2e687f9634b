//! The statistics of a column whose values come in no order: counts, sketches, and a reservoir sample.

use bytes::Bytes;
use quorate_random::Rng;

use super::size;
use super::sketches::{CountMin, FmSketch};
use crate::codec::datum;
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::messages::{self, AnalyzeColumns};
use crate::value::Value;

/// A longer string is sampled by its prefix. Samples only become a histogram's bounds, for which a prefix will do, and
/// whole values would make a table with long strings too large to analyze.
const SAMPLED_BYTES_MAX: usize = 1024;

pub(super) struct Collector {
    is_unsigned: bool,
    nulls: u64,
    values: u64,
    total_bytes: u64,
    /// Datums, each with its position among the column's values.
    samples: Vec<(u64, Vec<u8>)>,
    samples_max: usize,
    rng: Rng,
    fm_sketch: FmSketch,
    count_min: Option<CountMin>,
}

impl Collector {
    pub(super) fn new(
        request: &AnalyzeColumns,
        is_unsigned: bool,
        context: &mut Context,
    ) -> Result<Self, Error> {
        Ok(Self {
            is_unsigned,
            nulls: 0,
            values: 0,
            total_bytes: 0,
            samples: Vec::new(),
            samples_max: size(request.samples, Limit::SketchSize, "samples")?,
            // With a fixed seed, the same rows give the same answer.
            rng: Rng::new(0),
            fm_sketch: FmSketch::new(size(request.fm_hashes, Limit::SketchSize, "hashes")?),
            count_min: CountMin::new(request.count_min_depth, request.count_min_width, context)?,
        })
    }

    pub(super) fn push(&mut self, value: &Value<'_>, context: &mut Context) -> Result<(), Error> {
        if value.is_null() {
            self.nulls += 1;
            return Ok(());
        }
        context.work(value.string_bytes())?;
        let datum = self.datum(value);
        self.values += 1;
        self.total_bytes += datum.len() as u64 - 1;
        if let Some(count_min) = &mut self.count_min {
            count_min.insert(&datum);
        }
        // TinySQL's built-in store hashes the datum wrapped as a string, and sketches of both can then be compared.
        self.fm_sketch
            .insert(&self.datum(&Value::Bytes(datum.into())), context)?;
        self.sample(value, context)
    }

    /// Encodes a value exactly as TinySQL does when it looks the value up.
    fn datum(&self, value: &Value<'_>) -> Vec<u8> {
        let mut datum = Vec::with_capacity(value.string_bytes() + 11);
        match value {
            Value::Int(int) if self.is_unsigned => datum::encode_unsigned(*int as u64, &mut datum),
            other => datum::encode(other, &mut datum),
        }
        datum
    }

    /// Vitter's algorithm R: once the reservoir is full, the nth value replaces a sample with probability size / n.
    fn sample(&mut self, value: &Value<'_>, context: &mut Context) -> Result<(), Error> {
        if self.samples.len() == self.samples_max {
            let at = self.rng.below(self.values);
            if at >= self.samples_max as u64 {
                return Ok(());
            }
            context.release(memory_bytes(&self.samples.swap_remove(at as usize)));
        }
        let datum = match value {
            Value::Bytes(text) => self.datum(&Value::Bytes(text[..text.len().min(SAMPLED_BYTES_MAX)].into())),
            other => self.datum(other),
        };
        let sample = (self.values, datum);
        context.reserve(memory_bytes(&sample))?;
        self.samples.push(sample);
        Ok(())
    }

    pub(super) fn finish(mut self) -> messages::Collector {
        // TinySQL derives from the samples' order how the column correlates with the handle.
        self.samples.sort_unstable();
        messages::Collector {
            samples: self
                .samples
                .into_iter()
                .map(|(_, datum)| Bytes::from(datum))
                .collect(),
            nulls: self.nulls,
            values: self.values,
            fm_sketch: Some(self.fm_sketch.finish()),
            count_min: self.count_min.map(CountMin::finish),
            total_bytes: self.total_bytes,
        }
    }
}

fn memory_bytes(sample: &(u64, Vec<u8>)) -> usize {
    size_of_val(sample) + sample.1.capacity()
}
