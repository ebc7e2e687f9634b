//! One field of a schema.

use bytes::Bytes;

use super::Source;
use crate::args::{Args, keyword, unsupported};
use crate::error::{Refusal, refuse, shown};
use crate::vector::{Element, Graph, Metric, VectorField};

const DIMENSIONS_MAX: usize = 32_768;

#[derive(Debug)]
pub(crate) struct Field {
    /// The field of a hash, or a JSON path.
    pub(crate) identifier: Bytes,
    /// What queries call it.
    pub(crate) name: Bytes,
    pub(crate) kind: Kind,
    /// Whether the index has a copy of the value, to sort by.
    pub(crate) is_sortable: bool,
    /// Whether that copy keeps its case (UNF).
    pub(crate) is_unnormalized: bool,
    /// Whether queries can match it. False with NOINDEX.
    pub(crate) is_indexed: bool,
    pub(crate) indexes_missing: bool,
    pub(crate) indexes_empty: bool,
    /// Only repeated by FT.INFO. Suffixes are searched the same way with and without it.
    pub(crate) has_suffix_trie: bool,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Text {
        weight: f64,
        has_stems: bool,
    },
    Tag {
        separator: Option<u8>,
        is_case_sensitive: bool,
    },
    Numeric,
    Geo,
    Vector(VectorField),
}

impl Kind {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Text { .. } => "TEXT",
            Self::Tag { .. } => "TAG",
            Self::Numeric => "NUMERIC",
            Self::Geo => "GEO",
            Self::Vector(_) => "VECTOR",
        }
    }
}

impl Field {
    pub(super) fn parse(identifier: &Bytes, source: Source, args: &mut Args<'_>) -> Result<Self, Refusal> {
        let name = if args.take("AS") {
            args.value("AS")?
        } else {
            identifier
        };
        let Some(kind) = args.next() else {
            refuse!("Field `{}` does not have a type", shown(name));
        };
        let kind = match &*keyword(kind) {
            "TEXT" => Kind::Text {
                weight: 1.0,
                has_stems: true,
            },
            "TAG" => Kind::Tag {
                separator: (source == Source::Hash).then_some(b','),
                is_case_sensitive: false,
            },
            "NUMERIC" => Kind::Numeric,
            "GEO" => Kind::Geo,
            "VECTOR" => Kind::Vector(parse_vector(args)?),
            "GEOSHAPE" => return Err(unsupported("GEOSHAPE")),
            _ => refuse!("Invalid field type for field `{}`", shown(name)),
        };
        let mut field = Self {
            identifier: identifier.clone(),
            name: name.clone(),
            kind,
            is_sortable: false,
            is_unnormalized: false,
            is_indexed: true,
            indexes_missing: false,
            indexes_empty: false,
            has_suffix_trie: false,
        };
        while field.parse_option(args)? {}
        if !field.is_indexed && field.indexes_missing {
            refuse!(
                "Field `{}` cannot be defined with both `NOINDEX` and `INDEXMISSING`",
                shown(name)
            );
        }
        Ok(field)
    }

    /// Returns false if the next argument is no option, and so begins another field.
    fn parse_option(&mut self, args: &mut Args<'_>) -> Result<bool, Refusal> {
        match &mut self.kind {
            _ if args.take("INDEXMISSING") => self.indexes_missing = true,
            Kind::Vector(_) => return Ok(false),
            _ if args.take("SORTABLE") => (self.is_sortable, self.is_unnormalized) = (true, args.take("UNF")),
            _ if args.take("NOINDEX") => self.is_indexed = false,
            Kind::Numeric | Kind::Geo => return Ok(false),
            _ if args.take("INDEXEMPTY") => self.indexes_empty = true,
            _ if args.take("WITHSUFFIXTRIE") => self.has_suffix_trie = true,
            Kind::Text { has_stems, .. } if args.take("NOSTEM") => *has_stems = false,
            Kind::Text { weight, .. } if args.take("WEIGHT") => match args.number("WEIGHT")? {
                number @ 0.0..=f64::MAX => *weight = number,
                _ => refuse!("Bad arguments for WEIGHT: it must be finite and not negative"),
            },
            Kind::Text { .. } if args.take("PHONETIC") => return Err(unsupported("PHONETIC")),
            Kind::Tag {
                is_case_sensitive, ..
            } if args.take("CASESENSITIVE") => *is_case_sensitive = true,
            Kind::Tag { separator, .. } if args.take("SEPARATOR") => match args.value("SEPARATOR")?[..] {
                [byte] => *separator = Some(byte),
                ref other => refuse!("Tag separator must be a single character. Got `{}`", shown(other)),
            },
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the copy to sort by keeps the case of the value.
    pub(crate) fn sorts_by_case(&self) -> bool {
        self.is_unnormalized
            || !matches!(
                self.kind,
                Kind::Text { .. }
                    | Kind::Tag {
                        is_case_sensitive: false,
                        ..
                    }
            )
    }
}

fn parse_vector(args: &mut Args<'_>) -> Result<VectorField, Refusal> {
    let algorithm = keyword(args.value("vector similarity algorithm")?);
    let mut graph = match &*algorithm {
        "FLAT" => None,
        "HNSW" => Some(Graph::default()),
        "SVS-VAMANA" => return Err(unsupported("SVS-VAMANA")),
        _ => refuse!("Bad arguments for vector similarity algorithm: Unknown argument"),
    };
    let mut args = Args(args.list("vector similarity number of parameters")?);
    let (mut element, mut dimensions, mut metric) = (None, None, None);
    while let Some(word) = args.next() {
        let option = keyword(word);
        let invalid = || {
            Refusal(format!(
                "Bad arguments for vector similarity {algorithm} index {option}"
            ))
        };
        match (&*option, &mut graph) {
            ("TYPE", _) => element = Some(Element::named(&keyword(args.value("TYPE")?)).ok_or_else(invalid)?),
            ("DISTANCE_METRIC", _) => {
                metric = Some(Metric::named(&keyword(args.value(&option)?)).ok_or_else(invalid)?)
            }
            ("DIM", _) => match args.number("DIM")? {
                number @ 1..=DIMENSIONS_MAX => dimensions = Some(number),
                _ => refuse!("Bad arguments for DIM: a vector has 1 to {DIMENSIONS_MAX} dimensions"),
            },
            ("M", Some(graph)) => graph.neighbors = args.number("M")?,
            ("EF_CONSTRUCTION", Some(graph)) => graph.construction_effort = args.number(&option)?,
            ("EF_RUNTIME", Some(graph)) => graph.effort = args.number(&option)?,
            // These tune how Redis allocates memory and walks its graph. No answer depends on them.
            ("INITIAL_CAP" | "BLOCK_SIZE", _) => _ = args.number::<u64>(&option)?,
            ("EPSILON", Some(_)) => _ = args.number::<f64>(&option)?,
            _ => refuse!("Bad arguments for algorithm {algorithm}: {}", shown(word)),
        }
    }
    let missing = |option| {
        Refusal(format!(
            "Missing mandatory parameter: cannot create {algorithm} index without specifying {option} argument"
        ))
    };
    Ok(VectorField {
        element: element.ok_or_else(|| missing("TYPE"))?,
        dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
        graph,
    })
}
