//! The reducers of GROUPBY. Each row becomes an accumulator of its own, so adding a row and merging two shards are one operation.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::args::{Args, keyword};
use crate::command::is_descending;
use crate::error::{Refusal, refuse, shown};
use crate::plan::KEY;
use crate::rounds::encode;
use crate::rows::hash;
use crate::value::Value;

const SAMPLE_MAX: usize = 1000;

#[derive(Debug)]
pub(crate) struct Reducer {
    function: Function,
    column: usize,
}

#[derive(Clone, Copy, Debug)]
enum Function {
    Count,
    Sum,
    Average,
    Deviation,
    Min,
    Max,
    CountDistinct,
    ToList,
    Quantile(f64),
    /// With the column that decides which is first, and whether that descends.
    First(Option<(usize, bool)>),
    Sample(usize),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Accumulator {
    Empty,
    Numbers(Summary),
    All(Vec<f64>),
    Distinct(BTreeSet<Value>),
    /// The value by which it is ordered, and the value itself.
    First(Box<(Value, Value)>),
    /// The values whose rows have the least hashes.
    Sample(BTreeMap<u128, Value>),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    count: f64,
    /// The sum, and what its rounding has lost. Together they hardly depend on the order of the additions.
    sum: (f64, f64),
    /// The sum of the squares of the deviations from the mean.
    squares: f64,
    min: f64,
    max: f64,
}

impl Reducer {
    pub(crate) fn parse(
        name: &[u8],
        arguments: &[Bytes],
        column_of: &mut dyn FnMut(&Bytes) -> Result<usize, Refusal>,
    ) -> Result<Self, Refusal> {
        let (mut args, upper) = (Args(arguments), keyword(name));
        let column = if upper == "COUNT" {
            KEY
        } else {
            column_of(args.value(&upper)?)?
        };
        let function = match &*upper {
            "COUNT" => Function::Count,
            "SUM" => Function::Sum,
            "AVG" => Function::Average,
            "STDDEV" => Function::Deviation,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::CountDistinct,
            "TOLIST" => Function::ToList,
            "QUANTILE" => match args.number(&upper)? {
                share @ 0.0..=1.0 => Function::Quantile(share),
                _ => refuse!("Percentage must be between 0.0 and 1.0"),
            },
            "FIRST_VALUE" if args.take("BY") => {
                Function::First(Some((column_of(args.value("BY")?)?, is_descending(&mut args))))
            }
            "FIRST_VALUE" => Function::First(None),
            "RANDOM_SAMPLE" => match args.number(&upper)? {
                size @ ..=SAMPLE_MAX => Function::Sample(size),
                _ => refuse!("Sample size too large: at most {SAMPLE_MAX}"),
            },
            _ => refuse!("No such reducer `{}`", shown(name)),
        };
        match args.next() {
            Some(word) => refuse!("Unknown argument `{}` for {upper}", shown(word)),
            None => Ok(Self { function, column }),
        }
    }

    /// The accumulator of a single row.
    pub(super) fn accumulate(&self, row: &[Value]) -> Accumulator {
        let value = &row[self.column];
        match (self.function, value.as_number().filter(|number| !number.is_nan())) {
            (Function::Count, _) => Accumulator::Numbers(Summary::of(1.0)),
            _ if value.is_absent() => Accumulator::Empty,
            (Function::CountDistinct, _) => Accumulator::Distinct([value.clone()].into()),
            (Function::ToList, _) => Accumulator::Distinct(value.elements().iter().cloned().collect()),
            (Function::First(by), _) => Accumulator::First(Box::new((
                by.map_or(Value::Null, |(by, _)| row[by].detached()),
                value.detached(),
            ))),
            (Function::Sample(_), _) => Accumulator::Sample([(hash(&encode(&row)), value.detached())].into()),
            (_, None) => Accumulator::Empty,
            (Function::Quantile(_), Some(number)) => Accumulator::All(vec![number]),
            (_, Some(number)) => Accumulator::Numbers(Summary::of(number)),
        }
    }

    /// Adds the accumulator of later rows. Returns by how many bytes `own` has grown.
    pub(super) fn merge(&self, own: &mut Accumulator, other: Accumulator) -> isize {
        let bytes = |value: &Value| 2 * value.bytes() as isize;
        match (&mut *own, other, self.function) {
            (_, Accumulator::Empty, _) => 0,
            (Accumulator::Numbers(own), Accumulator::Numbers(other), _) => {
                *own = own.plus(other);
                0
            }
            (Accumulator::All(own), Accumulator::All(other), _) => {
                own.extend_from_slice(&other);
                2 * size_of_val(&*other) as isize
            }
            (Accumulator::Distinct(own), Accumulator::Distinct(other), _) => other
                .iter()
                .filter(|value| !own.contains(value) && own.insert(value.detached()))
                .map(bytes)
                .sum(),
            (Accumulator::Sample(own), Accumulator::Sample(other), Function::Sample(size)) => {
                let added: isize = other.values().map(bytes).sum();
                own.extend(other);
                let surplus = own.len().saturating_sub(size);
                added
                    - (0..surplus)
                        .filter_map(|_| own.pop_last())
                        .map(|(_, value)| bytes(&value))
                        .sum::<isize>()
            }
            (Accumulator::First(own), Accumulator::First(other), Function::First(by)) => {
                if !by.is_some_and(|(_, descends)| other.0.sort_order(&own.0, descends).is_lt()) {
                    return 0;
                }
                let old = std::mem::replace(own, other);
                bytes(&own.0) + bytes(&own.1) - bytes(&old.0) - bytes(&old.1)
            }
            (_, other, _) => self.begin(own, other),
        }
    }

    /// Like [`Self::merge`], for the first value of a group.
    fn begin(&self, own: &mut Accumulator, other: Accumulator) -> isize {
        *own = match &other {
            Accumulator::All(_) => Accumulator::All(Vec::new()),
            Accumulator::Distinct(_) => Accumulator::Distinct(BTreeSet::new()),
            Accumulator::Sample(_) if matches!(self.function, Function::Sample(_)) => {
                Accumulator::Sample(BTreeMap::new())
            }
            _ => {
                *own = other;
                return if let Accumulator::First(first) = own {
                    2 * (first.0.bytes() + first.1.bytes()) as isize
                } else {
                    0
                };
            }
        };
        // The first node of a tree has room for a dozen values.
        self.merge(own, other) + 12 * size_of::<Value>() as isize
    }

    pub(super) fn finish(&self, accumulator: Accumulator) -> Value {
        Value::Number(match (self.function, accumulator) {
            (Function::Count, Accumulator::Numbers(numbers)) => numbers.count,
            (Function::Sum, Accumulator::Numbers(numbers)) => numbers.sum(),
            (Function::Average, Accumulator::Numbers(numbers)) => numbers.sum() / numbers.count,
            (Function::Min, Accumulator::Numbers(numbers)) => numbers.min,
            (Function::Max, Accumulator::Numbers(numbers)) => numbers.max,
            (_, Accumulator::Numbers(numbers)) => (numbers.squares / (numbers.count - 1.0).max(1.0)).sqrt(),
            (Function::Quantile(share), Accumulator::All(mut numbers)) => {
                let rank = ((share * numbers.len() as f64).ceil() as usize).max(1);
                *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
            }
            (Function::CountDistinct, Accumulator::Distinct(values)) => values.len() as f64,
            (_, Accumulator::Distinct(values)) => return Value::List(values.into_iter().collect()),
            (_, Accumulator::Sample(values)) => return Value::List(values.into_values().collect()),
            (_, Accumulator::First(first)) => return first.1,
            (Function::ToList | Function::Sample(_), _) => return Value::List(Vec::new()),
            (Function::First(_), _) => return Value::Null,
            (Function::Count | Function::CountDistinct | Function::Sum | Function::Deviation, _) => 0.0,
            _ => f64::NAN,
        })
    }
}

impl Summary {
    fn of(number: f64) -> Self {
        Self {
            count: 1.0,
            sum: (number, 0.0),
            squares: 0.0,
            min: number,
            max: number,
        }
    }

    fn sum(&self) -> f64 {
        if self.sum.0.is_finite() {
            self.sum.0 + self.sum.1
        } else {
            self.sum.0
        }
    }

    /// The sums are joined as by Neumaier, and the squares as by Chan, Golub and LeVeque.
    fn plus(self, other: Self) -> Self {
        let (count, sum) = (self.count + other.count, self.sum.0 + other.sum.0);
        let (large, small) = if self.sum.0.abs() >= other.sum.0.abs() {
            (self, other)
        } else {
            (other, self)
        };
        let between = other.sum() / other.count - self.sum() / self.count;
        Self {
            count,
            sum: (sum, self.sum.1 + other.sum.1 + (large.sum.0 - sum + small.sum.0)),
            squares: self.squares + other.squares + between * between * self.count * other.count / count,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }
}
