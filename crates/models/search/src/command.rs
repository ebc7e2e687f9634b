//! The arguments of the commands that read an index, as far as they can be parsed without its schema.

use bytes::Bytes;

use crate::args::{Args, check_language, keyword, unsupported};
use crate::error::{Refusal, refuse, shown};
use crate::query::{Proximity, Syntax};
use crate::scoring::Formula;

/// The most that LIMIT may skip and return together in FT.SEARCH, as in Redis.
const RESULTS_MAX: usize = 1_000_000;
/// The longest command, in arguments. Several of its lists are searched for each element of another.
const ARGUMENTS_MAX: usize = 16_384;
const CURSOR_ROWS: usize = 1000;
const CURSOR_IDLE_MS_MAX: u64 = 300_000;

pub(crate) enum Command<'a> {
    List,
    Info,
    TagValues(&'a Bytes),
    /// With whether the reply is a list of lines.
    Explain(Options<'a>, bool),
    Search(Options<'a>, Search<'a>),
    Aggregate(Options<'a>, Aggregate<'a>),
}

/// What FT.SEARCH and FT.AGGREGATE have in common.
#[derive(Default)]
pub(crate) struct Options<'a> {
    pub(crate) query: &'a [u8],
    pub(crate) syntax: Syntax<'a>,
    pub(crate) formula: Formula,
    pub(crate) timeout_ms: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Search<'a> {
    pub(crate) has_content: bool,
    pub(crate) has_scores: bool,
    pub(crate) has_payloads: bool,
    pub(crate) has_sort_keys: bool,
    /// FILTER: a field, and two bounds.
    pub(crate) ranges: Vec<&'a [Bytes; 3]>,
    /// GEOFILTER: a field, a longitude, a latitude, a radius and its unit.
    pub(crate) circles: Vec<&'a [Bytes; 5]>,
    pub(crate) keys: Option<&'a [Bytes]>,
    pub(crate) returned: Option<Vec<Named<'a>>>,
    /// A field, and whether it descends.
    pub(crate) order: Option<(&'a Bytes, bool)>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
}

#[derive(Default)]
pub(crate) struct Aggregate<'a> {
    pub(crate) has_scores: bool,
    pub(crate) clauses: Vec<Clause<'a>>,
    pub(crate) cursor: Option<Paging>,
}

/// WITHCURSOR.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Paging {
    pub(crate) rows: usize,
    pub(crate) idle_ms: u64,
}

/// Something that is loaded or computed, and its name in the result.
pub(crate) struct Named<'a> {
    pub(crate) text: &'a Bytes,
    pub(crate) alias: Option<&'a Bytes>,
}

pub(crate) enum Clause<'a> {
    Load(Vec<Named<'a>>),
    LoadAll,
    Apply(Named<'a>),
    Filter(&'a Bytes),
    /// The properties, and for each reducer its name and its arguments.
    Group(&'a [Bytes], Vec<(Named<'a>, &'a [Bytes])>),
    /// Properties, each of which may be followed by a direction, and MAX.
    Sort(&'a [Bytes], Option<usize>),
    Limit(usize, usize),
}

impl<'a> Command<'a> {
    /// Returns the command, and the name of its index.
    pub(crate) fn parse(words: &'a [Bytes]) -> Result<(Self, &'a [u8]), Refusal> {
        if words.len() > ARGUMENTS_MAX {
            refuse!("ERR a query has at most {ARGUMENTS_MAX} arguments");
        }
        let mut args = Args(words);
        let name = keyword(args.value("FT")?);
        if name == "FT._LIST" {
            return Ok((Self::List, &[]));
        }
        let index = args.value(&name)?;
        let command = match &*name {
            "FT.INFO" => Self::Info,
            "FT.TAGVALS" => Self::TagValues(args.value(&name)?),
            "FT.AGGREGATE" => {
                let mut aggregate = Aggregate::default();
                Self::Aggregate(
                    Options::parse(args, |word, args, _| aggregate.parse(word, args))?,
                    aggregate,
                )
            }
            _ => {
                let mut search = Search {
                    has_content: true,
                    count: 10,
                    ..Search::default()
                };
                let options = Options::parse(args, |word, args, syntax| search.parse(word, args, syntax))?;
                match &*name {
                    "FT.SEARCH" => Self::Search(options, search),
                    _ => Self::Explain(options, name == "FT.EXPLAINCLI"),
                }
            }
        };
        Ok((command, index))
    }

    pub(crate) fn timeout_ms(&self) -> Option<u32> {
        match self {
            Self::Search(options, _) | Self::Aggregate(options, _) => options.timeout_ms,
            _ => None,
        }
    }
}

impl<'a> Options<'a> {
    /// `other` parses the options of the one command, and returns whether it knows the keyword.
    fn parse(
        mut args: Args<'a>,
        mut other: impl FnMut(&str, &mut Args<'a>, &mut Syntax<'a>) -> Result<bool, Refusal>,
    ) -> Result<Self, Refusal> {
        let (count, mut options) = (args.0.len(), Self::default());
        (options.query, options.syntax.dialect) = (args.value("the query")?, 1);
        while let Some(word) = args.next() {
            match &*keyword(word) {
                "VERBATIM" => options.syntax.is_verbatim = true,
                "NOSTOPWORDS" => options.syntax.keeps_stop_words = true,
                "LANGUAGE" => check_language(args.value("LANGUAGE")?)?,
                "SCORER" => options.formula = Formula::named(args.value("SCORER")?)?,
                "TIMEOUT" => match args.number::<u64>("TIMEOUT") {
                    Ok(ms) => options.timeout_ms = u32::try_from(ms).ok().filter(|ms| *ms > 0),
                    Err(_) => refuse!("TIMEOUT requires a non negative integer"),
                },
                "DIALECT" => match args.number("DIALECT") {
                    Ok(dialect @ 1..=4) => options.syntax.dialect = dialect,
                    _ => refuse!("DIALECT requires a non negative integer >=1 and <= 4"),
                },
                "PARAMS" => match args.list("PARAMS")? {
                    pairs if pairs.len() % 2 == 0 => options.syntax.parameters = pairs,
                    _ => refuse!("Parameters must be specified in PARAM VALUE pairs"),
                },
                // The count is always exact.
                "WITHCOUNT" | "WITHOUTCOUNT" => {}
                option @ ("SUMMARIZE" | "HIGHLIGHT" | "EXPANDER" | "EXPLAINSCORE" | "PAYLOAD" | "FORMAT") => {
                    return Err(unsupported(option));
                }
                option if other(option, &mut args, &mut options.syntax)? => {}
                _ => refuse!(
                    "Unknown argument `{}` at position {} for <main>",
                    shown(word),
                    count - args.0.len() - 1
                ),
            }
        }
        Ok(options)
    }
}

impl<'a> Search<'a> {
    fn parse(&mut self, option: &str, args: &mut Args<'a>, syntax: &mut Syntax<'a>) -> Result<bool, Refusal> {
        match option {
            "NOCONTENT" => self.has_content = false,
            "WITHSCORES" => self.has_scores = true,
            "WITHPAYLOADS" => self.has_payloads = true,
            "WITHSORTKEYS" => self.has_sort_keys = true,
            "FILTER" => self.ranges.push(args.several(option)?),
            "GEOFILTER" => self.circles.push(args.several(option)?),
            "INKEYS" => self.keys = Some(args.list(option)?),
            "INFIELDS" => syntax.fields = Some(args.list(option)?),
            "RETURN" => self.returned = Some(Named::parse_all(args.list(option)?)?),
            "SLOP" => {
                let slop: i64 = args.number(option)?;
                syntax.proximity.get_or_insert(Proximity::ANYWHERE).slop =
                    slop.try_into().unwrap_or(u32::MAX);
            }
            "INORDER" => syntax.proximity.get_or_insert(Proximity::ANYWHERE).is_ordered = true,
            "SORTBY" => self.order = Some((args.value(option)?, is_descending(args))),
            "LIMIT" => match limit(args)? {
                (offset, count) if offset.saturating_add(count) > RESULTS_MAX => {
                    refuse!("LIMIT exceeds maximum of {RESULTS_MAX}")
                }
                limit => (self.offset, self.count) = limit,
            },
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl<'a> Aggregate<'a> {
    fn parse(&mut self, option: &str, args: &mut Args<'a>) -> Result<bool, Refusal> {
        let clause = match option {
            "LOAD" if args.take("*") => Clause::LoadAll,
            "LOAD" => Clause::Load(Named::parse_all(args.list(option)?)?),
            "APPLY" => Clause::Apply(Named::parse(args.value(option)?, args)?),
            "FILTER" => Clause::Filter(args.value(option)?),
            "GROUPBY" => {
                let (properties, mut reducers) = (args.list(option)?, Vec::new());
                while args.take("REDUCE") {
                    let (function, arguments) = (args.value("REDUCE")?, args.list("REDUCE")?);
                    reducers.push((Named::parse(function, args)?, arguments));
                }
                Clause::Group(properties, reducers)
            }
            "SORTBY" => Clause::Sort(
                args.list(option)?,
                args.take("MAX").then(|| args.number("MAX")).transpose()?,
            ),
            "LIMIT" => limit(args).map(|(offset, count)| Clause::Limit(offset, count))?,
            "ADDSCORES" => {
                self.has_scores = true;
                return Ok(true);
            }
            "WITHCURSOR" => {
                self.cursor = Some(Paging::parse(args)?);
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.clauses.push(clause);
        Ok(true)
    }
}

impl Paging {
    fn parse(args: &mut Args<'_>) -> Result<Self, Refusal> {
        let mut paging = Self {
            rows: CURSOR_ROWS,
            idle_ms: CURSOR_IDLE_MS_MAX,
        };
        loop {
            if args.take("COUNT") {
                paging.set_rows(args.number("COUNT")?);
            } else if args.take("MAXIDLE") {
                paging.idle_ms = args.number::<u64>("MAXIDLE")?.clamp(1, CURSOR_IDLE_MS_MAX);
            } else {
                return Ok(paging);
            }
        }
    }

    /// A count of 0 changes nothing.
    pub(crate) fn set_rows(&mut self, rows: usize) {
        self.rows = if rows > 0 { rows } else { self.rows };
    }
}

impl<'a> Named<'a> {
    fn parse(text: &'a Bytes, args: &mut Args<'a>) -> Result<Self, Refusal> {
        let alias = args.take("AS").then(|| args.value("AS")).transpose()?;
        Ok(Self { text, alias })
    }

    fn parse_all(words: &'a [Bytes]) -> Result<Vec<Self>, Refusal> {
        let mut args = Args(words);
        std::iter::from_fn(|| Some(Self::parse(args.next()?, &mut args))).collect()
    }
}

/// Takes ASC or DESC, if one of them comes next.
pub(crate) fn is_descending(args: &mut Args<'_>) -> bool {
    !args.take("ASC") && args.take("DESC")
}

fn limit(args: &mut Args<'_>) -> Result<(usize, usize), Refusal> {
    match (args.number("LIMIT"), args.number("LIMIT")) {
        (Ok(offset), Ok(count)) => Ok((offset, count)),
        _ => refuse!("LIMIT needs two numeric arguments"),
    }
}
