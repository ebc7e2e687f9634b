//! What FT.CREATE says about an index: which documents it has, and which of their fields.
//!
//! A shard stores the command's arguments and parses them again, so what [`Schema::parse`] has once accepted must keep its
//! meaning.

mod field;

use bytes::Bytes;

pub(crate) use self::field::{Field, Kind};
use crate::args::{Args, check_language, keyword, unsupported};
use crate::error::{Refusal, refuse, shown};
use crate::expression::Expression;
use crate::text::{STOP_WORDS, folded};

const FIELDS_MAX: usize = 1024;
/// All arguments of a definition together.
const BYTES_MAX: usize = 256 << 10;

/// The type of an index's documents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Source {
    /// Hashes, whose fields are named.
    #[default]
    Hash,
    /// JSON documents, whose values are selected by paths.
    Json,
}

#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub(crate) source: Source,
    /// A document's key begins with one of these.
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) filter: Option<Filter>,
    /// The factor of a document's scores, unless it has its own in `score_field`.
    pub(crate) score: f32,
    pub(crate) score_field: Option<Bytes>,
    pub(crate) payload_field: Option<Bytes>,
    /// Folded and sorted. `None` for the default list.
    pub(crate) stop_words: Option<Vec<Bytes>>,
    /// Whether the documents that exist already are left out until they are written.
    pub(crate) skips_existing: bool,
    /// Options by which Redis saves memory at the cost of some queries. Here all queries work, and FT.INFO repeats them.
    pub(crate) hints: Vec<String>,
    /// Rows name a field by its position here, so FT.ALTER only appends.
    pub(crate) fields: Vec<Field>,
    /// What is read of a document: the identifiers of `fields`, then `score_field`, then the filter's properties.
    pub(crate) identifiers: Vec<Bytes>,
}

/// A condition on the documents of an index.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) text: Bytes,
    /// Its column 0 is the key, and the others are the schema's `identifiers`.
    pub(crate) expression: Expression,
}

impl Schema {
    /// Parses the arguments that follow the name of the index.
    pub(crate) fn parse(words: &[Bytes]) -> Result<Self, Refusal> {
        if words.iter().map(|word| word.len() + 1).sum::<usize>() > BYTES_MAX {
            refuse!(
                "ERR the definition of an index has at most {} KiB",
                BYTES_MAX >> 10
            );
        }
        let (mut args, mut filter) = (Args(words), None);
        let mut schema = Self {
            score: 1.0,
            ..Self::default()
        };
        while !args.take("SCHEMA") {
            if args.take("FILTER") {
                filter = Some(args.value("FILTER")?);
            } else {
                schema.parse_option(&mut args)?;
            }
        }
        if schema.prefixes.is_empty() {
            schema.prefixes.push(Bytes::new());
        }
        schema.parse_fields(args)?;
        let identifiers = schema.fields.iter().map(|field| &field.identifier);
        schema.identifiers = identifiers.chain(&schema.score_field).cloned().collect();
        schema.filter = filter.map(|text| schema.parse_filter(text)).transpose()?;
        Ok(schema)
    }

    fn parse_option(&mut self, args: &mut Args<'_>) -> Result<(), Refusal> {
        let Some(word) = args.next() else {
            refuse!("No schema found");
        };
        match &*keyword(word) {
            "ON" if args.take("HASH") => self.source = Source::Hash,
            "ON" if args.take("JSON") => self.source = Source::Json,
            "ON" => refuse!("Invalid rule type: ON takes HASH or JSON"),
            "PREFIX" => self.prefixes = args.list("PREFIX")?.to_vec(),
            "LANGUAGE" => check_language(args.value("LANGUAGE")?)?,
            "SCORE" => match args.number("SCORE")? {
                score @ 0.0..=1.0 => self.score = score,
                _ => refuse!("Invalid score: it must be between 0 and 1"),
            },
            "SCORE_FIELD" => self.score_field = Some(args.value("SCORE_FIELD")?.clone()),
            "PAYLOAD_FIELD" => self.payload_field = Some(args.value("PAYLOAD_FIELD")?.clone()),
            "STOPWORDS" => {
                let words = args.list("STOPWORDS")?.iter();
                let words = self
                    .stop_words
                    .insert(words.map(|word| folded(word).into_owned().into()).collect());
                words.sort_unstable();
            }
            "SKIPINITIALSCAN" => self.skips_existing = true,
            hint @ ("NOFREQS" | "NOFIELDS" | "NOOFFSETS" | "NOHL" | "MAXTEXTFIELDS") => {
                self.hints.push(hint.to_owned())
            }
            option @ ("TEMPORARY" | "LANGUAGE_FIELD" | "INDEXALL") => return Err(unsupported(option)),
            _ => refuse!("Unknown argument `{}`", shown(word)),
        }
        Ok(())
    }

    pub(crate) fn parse_fields(&mut self, mut args: Args<'_>) -> Result<(), Refusal> {
        if args.0.is_empty() {
            refuse!("Fields arguments are missing");
        }
        while let Some(identifier) = args.next() {
            let field = Field::parse(identifier, self.source, &mut args)?;
            if self.field(&field.name).is_some() {
                refuse!("Duplicate field in schema - {}", shown(&field.name));
            }
            if self.fields.len() == FIELDS_MAX {
                refuse!("Schema is limited to {FIELDS_MAX} fields");
            }
            self.fields.push(field);
        }
        Ok(())
    }

    fn parse_filter(&mut self, text: &Bytes) -> Result<Filter, Refusal> {
        let mut column_of = |name: &[u8]| {
            if name == b"__key" {
                return Ok(0);
            }
            let known = self.fields.iter().position(|field| field.name == name);
            let known = known.or_else(|| self.identifiers.iter().position(|identifier| identifier == name));
            Ok(1 + known.unwrap_or_else(|| {
                self.identifiers.push(Bytes::copy_from_slice(name));
                self.identifiers.len() - 1
            }))
        };
        Ok(Filter {
            expression: Expression::parse(text, &mut column_of)?,
            text: text.clone(),
        })
    }

    /// The field that queries call by this name, and its number.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(u16, &Field)> {
        (0..).zip(&self.fields).find(|(_, field)| field.name == name)
    }

    /// Whether a name that is not in the schema can select something in a document.
    pub(crate) fn can_identify(&self, name: &[u8]) -> bool {
        self.source == Source::Hash || name.starts_with(b"$")
    }

    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        match &self.stop_words {
            Some(words) => words.binary_search_by(|stop| stop[..].cmp(word)).is_ok(),
            None => STOP_WORDS
                .binary_search_by(|stop| stop.as_bytes().cmp(word))
                .is_ok(),
        }
    }
}
