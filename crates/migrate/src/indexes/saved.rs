//! Decodes the definitions of indexes that Redis's search module saves before the keys of an RDB file, into the arguments of
//! FT.CREATE. What Quorate lacks is written as the option that it would refuse.
//!
//! The record is a series of numbers, floats and strings. Names end with a zero byte, and `x?` is 0, or 1 and `x`:
//!
//! ```text
//! count index...
//! index:  name flags count field... type count prefix... filter? language_field? score_field? payload_field? score language
//!         [index_all] [count stop_word...] [synonyms] timeout count alias...
//! field:  name path? type options sort_position, and what its type adds
//! ```

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{Definition, Words};
use crate::item::{Item, LeftOut};

/// The versions of the record that are known: those of RediSearch 2.4 to Redis 8.
const VERSIONS: RangeInclusive<u64> = 20..=27;
/// The versions that have changed it.
const WITH_MULTIPLE_VECTORS: u64 = 21;
const WITH_INDEX_ALL: u64 = 24;
const WITHOUT_CAPACITIES: u64 = 25;
const WITH_RERANK: u64 = 27;

/// The flags of an index. Each of these is set unless its option was given.
const OMISSIONS: [(u64, &str); 4] = [
    (0x10, "NOFREQS"),
    (0x2, "NOFIELDS"),
    (0x1, "NOOFFSETS"),
    (0x40, "NOHL"),
];
const HAS_STOP_WORDS: u64 = 0x8;
const IS_WIDE: u64 = 0x80;
const HAS_SYNONYMS: u64 = 0x100;
const IS_TEMPORARY: u64 = 0x200;

/// The options of a field, in an order that Redis accepts.
const OPTIONS: [(u64, &str); 7] = [
    (0x2, "NOSTEM"),
    (0x40, "WITHSUFFIXTRIE"),
    (0x100, "INDEXEMPTY"),
    (0x200, "INDEXMISSING"),
    (SORTABLE, "SORTABLE"),
    (SORTABLE | 0x20, "UNF"),
    (0x4, "NOINDEX"),
];
const SORTABLE: u64 = 0x1;
const IS_PHONETIC: u64 = 0x8;
const TAGS_KEEP_CASE: u64 = 0x1;

const ELEMENTS: [&str; 6] = ["FLOAT32", "FLOAT64", "BFLOAT16", "FLOAT16", "INT8", "UINT8"];
const METRICS: [&str; 3] = ["L2", "IP", "COSINE"];

/// One value that a module has saved.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Saved {
    Number(u64),
    Float(f64),
    String(Bytes),
}

/// An item for each index. Nothing separates them, so the first that cannot be decoded takes the rest with it.
pub(crate) fn decode(values: &[Saved], version: u64) -> Vec<Item> {
    let mut record = Record { values, version };
    let (count, mut items) = (record.number().unwrap_or(1), Vec::new());
    for left in (0..count).rev() {
        let name = record.name();
        let index = name.clone().and_then(|name| record.index(name));
        match index.filter(|_| VERSIONS.contains(&version) && (left > 0 || record.values.is_empty())) {
            Some(item) => items.push(item),
            None => {
                let others = match left {
                    0 => String::new(),
                    _ => format!(", nor those of {left} more, which FT._LIST names"),
                };
                let why = format!("its definition of version {version} cannot be read{others}");
                items.push(Item::LeftOut(LeftOut::index(&name.unwrap_or_default(), &why)));
                break;
            }
        }
    }
    items
}

/// The values that are not read yet.
struct Record<'a> {
    values: &'a [Saved],
    version: u64,
}

impl Record<'_> {
    fn index(&mut self, name: Bytes) -> Option<Item> {
        let (flags, mut schema, mut words) = (self.number()?, Words::default(), Words::default());
        (0..self.number()?).try_for_each(|_| self.field(&mut schema))?;
        self.rule(&mut words)?;
        let omitted = OMISSIONS.iter().filter(|(flag, _)| flags & flag == 0);
        omitted.for_each(|(_, option)| words.word(*option));
        if flags & IS_WIDE != 0 {
            words.word("MAXTEXTFIELDS");
        }
        if flags & HAS_STOP_WORDS != 0 {
            words.list("STOPWORDS", self.list(Self::string)?);
        }
        let synonyms = match flags & HAS_SYNONYMS {
            0 => Vec::new(),
            // Each term, with its groups.
            _ => self.list(|record| record.string().and_then(|_| record.list(Self::string)))?,
        };
        let timeout_ms = self.number()?;
        if flags & IS_TEMPORARY != 0 {
            words.option("TEMPORARY", (timeout_ms / 1000).to_string());
        }
        let aliases = self.list(Self::name)?;
        if !synonyms.is_empty() {
            return Some(Item::LeftOut(LeftOut::index(&name, "synonyms are not supported")));
        }
        words.word("SCHEMA");
        let arguments = [words.0, schema.0].concat();
        // Redis has indexes only in database 0.
        Some(Item::Index(
            0,
            Definition {
                name,
                arguments,
                aliases,
            },
        ))
    }

    /// Which documents the index has.
    fn rule(&mut self, words: &mut Words) -> Option<()> {
        words.option("ON", self.name()?);
        words.list("PREFIX", self.list(Self::name)?);
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            if self.number()? != 0 {
                words.option(option, self.name()?);
            }
        }
        words.option("SCORE", self.float()?.to_string());
        // English is 0.
        if let language @ 1.. = self.number()? {
            words.option("LANGUAGE", format!("number {language}"));
        }
        if self.version >= WITH_INDEX_ALL && self.number()? != 0 {
            words.option("INDEXALL", "ENABLE");
        }
        Some(())
    }

    fn field(&mut self, words: &mut Words) -> Option<()> {
        let name = self.name()?;
        let identifier = if self.number()? == 0 {
            name.clone()
        } else {
            self.name()?
        };
        words.field(identifier, name);
        let [kind, options, _] = self.numbers()?;
        match kind {
            0x1 => {
                words.word("TEXT");
                self.number()?;
                words.option("WEIGHT", self.float()?.to_string());
                // The record does not say for which language.
                if options & IS_PHONETIC != 0 {
                    words.word("PHONETIC");
                }
            }
            0x2 => words.word("NUMERIC"),
            0x4 => words.word("GEO"),
            0x8 => {
                words.word("TAG");
                let (flags, separator) = (self.number()?, self.name()?);
                if !separator.is_empty() {
                    words.option("SEPARATOR", separator);
                }
                if flags & TAGS_KEEP_CASE != 0 {
                    words.word("CASESENSITIVE");
                }
            }
            0x10 => self.vector(words)?,
            0x20 => {
                words.word("GEOSHAPE");
                self.number()?;
            }
            _ => return None,
        }
        let given = OPTIONS.iter().filter(|(flags, _)| options & flags == *flags);
        given.for_each(|(_, option)| words.word(*option));
        Some(())
    }

    fn vector(&mut self, words: &mut Words) -> Option<()> {
        // The length of a vector comes first. A tiered index (2) names the algorithm behind it, and a threshold.
        let algorithm = match self.numbers()? {
            [_, 2] => self.numbers::<2>()?[0],
            [_, algorithm] => algorithm,
        };
        let ([element, dimensions, metric], mut options) = (self.numbers()?, Words::default());
        options.option("TYPE", *ELEMENTS.get(element as usize)?);
        options.option("DIM", dimensions.to_string());
        options.option("DISTANCE_METRIC", *METRICS.get(metric as usize)?);
        let has_capacities = self.version < WITHOUT_CAPACITIES;
        self.skip((self.version >= WITH_MULTIPLE_VECTORS).into())?;
        let algorithm = match algorithm {
            0 => {
                self.skip(2 * usize::from(has_capacities))?;
                "FLAT"
            }
            1 => {
                self.skip(has_capacities.into())?;
                for option in ["M", "EF_CONSTRUCTION", "EF_RUNTIME"] {
                    options.option(option, self.number()?.to_string());
                }
                // EPSILON and RERANK, on which no answer of Quorate depends.
                self.skip(usize::from(!has_capacities) + usize::from(self.version >= WITH_RERANK))?;
                "HNSW"
            }
            3 => {
                self.skip(6)?;
                "SVS-VAMANA"
            }
            _ => return None,
        };
        words.word("VECTOR");
        words.list(algorithm, options.0);
        Some(())
    }

    fn skip(&mut self, count: usize) -> Option<()> {
        self.values.split_off(..count).map(drop)
    }

    fn number(&mut self) -> Option<u64> {
        match self.values.split_off_first()? {
            Saved::Number(number) => Some(*number),
            _ => None,
        }
    }

    fn numbers<const N: usize>(&mut self) -> Option<[u64; N]> {
        let numbers: Option<Vec<_>> = (0..N).map(|_| self.number()).collect();
        numbers?.try_into().ok()
    }

    fn float(&mut self) -> Option<f64> {
        match self.values.split_off_first()? {
            Saved::Float(float) => Some(*float),
            _ => None,
        }
    }

    fn string(&mut self) -> Option<Bytes> {
        match self.values.split_off_first()? {
            Saved::String(string) => Some(string.clone()),
            _ => None,
        }
    }

    /// A string without its final zero byte.
    fn name(&mut self) -> Option<Bytes> {
        let string = self.string()?;
        Some(string.slice(..string.len() - usize::from(string.ends_with(b"\0"))))
    }

    fn list<T>(&mut self, one: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number()?).map(|_| one(self)).collect()
    }
}
