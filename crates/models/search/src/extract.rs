//! Turns a document into its *entry*, by the schema of an index. The entry is the row that lists the document's *items*: the
//! words, tags, numbers and other values by which queries find or sort it.
//!
//! As in Redis, a value of the wrong type does not fail the write. The document is left out of the index, and its entry only
//! says why.

use std::borrow::Cow;

use bytes::Bytes;
use jiter::{Jiter, JiterError, Peek};

use crate::entry::{Draft, Head};
use crate::error::{Refusal, refuse, shown};
use crate::expression::Work;
use crate::geo::Place;
use crate::keyspace::Document;
use crate::number::{float, sortable};
use crate::rounds::encode;
use crate::rows::{
    self, DEADLINE, FAILURE, MISSING, NUMBER, PLACE, REJECTED, SORT_KEY, STEM, TAG, VECTOR, WORD,
};
use crate::schema::{Field, Kind, Schema, Source};
use crate::scoring::frequency;
use crate::text::{folded, stem, words};
use crate::value::Value;
use crate::vector::VectorField;

/// The most that the indexed values of one document may have together. It bounds the memory and the time of a write.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// The distance between the positions of two texts of one field, so that no phrase spans them.
const GAP_BETWEEN_VALUES: u32 = 100;

/// What an index stores for a document, besides the postings that follow from the entry.
pub(crate) struct Extract {
    pub(crate) entry: Vec<u8>,
    pub(crate) vectors: Vec<Vectors>,
}

/// The vectors of one field, and their codes.
pub(crate) struct Vectors {
    pub(crate) field: u16,
    pub(crate) stored: Bytes,
    pub(crate) codes: Vec<u8>,
}

/// What the index stores for a document; `None` if the filter of the index rejects it until it is next written.
pub(crate) fn extract(schema: &Schema, key: &[u8], document: &Document) -> Option<Extract> {
    if let Some(filter) = &schema.filter {
        let values = document
            .values
            .iter()
            .map(|values| Value::first_of(schema.source, values));
        let row = Vec::from_iter([Value::from(key)].into_iter().chain(values));
        match filter.expression.evaluate(&row, &mut Work::default()) {
            Ok(value) if value.is_true() => {}
            Ok(_) => {
                let mut extractor = document
                    .field_deadline_ms
                    .map(|_| Extractor::new(schema, document))?;
                extractor.draft.add(&[&[REJECTED]], &[]);
                return Some(extractor.finish(key));
            }
            Err(refusal) => return Some(failure(schema, key, document, (None, refusal))),
        }
    }
    let mut extractor = Extractor::new(schema, document);
    for ((number, field), values) in (0..).zip(&schema.fields).zip(&document.values) {
        if let Err(refusal) = extractor.add_field(number, field, values) {
            return Some(failure(schema, key, document, (Some(number), refusal)));
        }
    }
    Some(extractor.finish(key))
}

/// The entry of a document that cannot be indexed, with the field that is at fault and the reason.
pub(crate) fn failure(
    schema: &Schema,
    key: &[u8],
    document: &Document,
    cause: (Option<u16>, Refusal),
) -> Extract {
    let mut extractor = Extractor::new(schema, document);
    extractor.draft.add(&[&[FAILURE]], &encode(&cause));
    extractor.finish(key)
}

struct Extractor<'a> {
    schema: &'a Schema,
    head: Head,
    draft: Draft,
    vectors: Vec<Vectors>,
    /// The position of the last word. As in Redis, it runs on from one field to the next, and stop words take none.
    position: u32,
}

impl<'a> Extractor<'a> {
    fn new(schema: &'a Schema, document: &Document) -> Self {
        let mut draft = Draft::default();
        if let Some(due_ms) = document
            .deadline_ms
            .into_iter()
            .chain(document.field_deadline_ms)
            .min()
        {
            draft.add(&[&[DEADLINE], &due_ms.to_be_bytes()], &[]);
        }
        let own_score = (schema
            .score_field
            .as_ref()
            .and(document.values.get(schema.fields.len())))
        .and_then(|values| Value::first_of(schema.source, values).as_number());
        Self {
            schema,
            head: Head {
                deadline_ms: document.deadline_ms.unwrap_or(u64::MAX),
                score: own_score.map_or(schema.score, |score| score as f32),
                length: 0,
                frequency_max: 0,
            },
            draft,
            vectors: Vec::new(),
            position: 0,
        }
    }

    fn add_field(&mut self, number: u16, field: &Field, values: &[Bytes]) -> Result<(), Refusal> {
        if values.is_empty() && field.indexes_missing {
            self.add(MISSING, number, &[], &[]);
        }
        if let Kind::Vector(vector_field) = &field.kind {
            return self.add_vectors(number, vector_field, values);
        }
        let mut is_first = true;
        let source = self.schema.source;
        let mut add = |text: &[u8]| self.add_value(number, field, text, std::mem::take(&mut is_first));
        values.iter().try_for_each(|value| match source {
            Source::Hash => add(value),
            Source::Json => for_each_scalar(value, &field.kind, &mut add),
        })
    }

    fn add_value(&mut self, number: u16, field: &Field, text: &[u8], is_first: bool) -> Result<(), Refusal> {
        if is_first && field.is_sortable && !matches!(field.kind, Kind::Numeric) {
            self.add(
                SORT_KEY,
                number,
                &[],
                &if field.sorts_by_case() {
                    text.into()
                } else {
                    folded(text)
                },
            );
        }
        match field.kind {
            Kind::Numeric => {
                let Some(value) = float(text).map(sortable) else {
                    refuse!("Invalid numeric value: '{}'", shown(text));
                };
                if is_first {
                    self.add(SORT_KEY, number, &[], &value);
                }
                if field.is_indexed {
                    self.add(NUMBER, number, &value, &[]);
                }
            }
            _ if !field.is_indexed => {}
            Kind::Text { has_stems, .. } => {
                self.position += if is_first { 0 } else { GAP_BETWEEN_VALUES };
                let empty = (text.is_empty() && field.indexes_empty).then_some(Cow::Borrowed(text));
                for word in words(text)
                    .filter(|word| !self.schema.is_stop_word(word))
                    .chain(empty)
                {
                    self.position += 1;
                    self.draft.add_occurrence(WORD, &word, number, self.position);
                    if has_stems && let Some(stem) = stem(&word) {
                        self.draft.add_occurrence(STEM, &stem, number, self.position);
                    }
                }
            }
            Kind::Tag {
                separator,
                is_case_sensitive,
            } => {
                let tags = text
                    .split(|byte| Some(*byte) == separator)
                    .map(<[u8]>::trim_ascii);
                for tag in tags.filter(|tag| field.indexes_empty || !tag.is_empty()) {
                    self.add(
                        TAG,
                        number,
                        &if is_case_sensitive {
                            tag.into()
                        } else {
                            folded(tag)
                        },
                        &[],
                    );
                }
            }
            Kind::Geo => match Place::parse(text) {
                Some(place) => self.add(PLACE, number, &place.encode(), &[]),
                None => refuse!("Invalid geo string"),
            },
            Kind::Vector(_) => unreachable!("a vector is no scalar"),
        }
        Ok(())
    }

    fn add_vectors(&mut self, number: u16, field: &VectorField, values: &[Bytes]) -> Result<(), Refusal> {
        let stored = match (self.schema.source, values) {
            (Source::Hash, [blob]) if blob.len() != field.bytes() => refuse!(
                "Could not add vector with blob size {} (expected size {})",
                blob.len(),
                field.bytes()
            ),
            (Source::Hash, [blob]) => blob.clone(),
            _ => {
                let mut stored = Vec::new();
                for value in values {
                    read_vectors(&mut Jiter::new(value), field, &mut stored, true)?;
                }
                stored.into()
            }
        };
        let mut codes = Vec::new();
        for vector in stored.chunks(field.bytes()) {
            let Some(vector) = field.decode(vector) else {
                refuse!("A vector has an element that is not finite");
            };
            field.put_code(&vector, &mut codes);
        }
        if !stored.is_empty() {
            let (bytes, hash) = ((stored.len() + codes.len()) as u64, rows::hash(&stored));
            self.add(
                VECTOR,
                number,
                &[],
                &[&bytes.to_le_bytes()[..], &hash.to_le_bytes()].concat(),
            );
            self.vectors.push(Vectors {
                field: number,
                stored,
                codes,
            });
        }
        Ok(())
    }

    fn add(&mut self, kind: u8, field: u16, value: &[u8], data: &[u8]) {
        self.draft.add(&[&[kind], &field.to_be_bytes(), value], data);
    }

    fn finish(self, key: &[u8]) -> Extract {
        // Redis raises the greatest frequency by one for each field with a vector, and its scores follow from that.
        let vectors = self.vectors.len() as u32;
        let entry = self
            .draft
            .finish(key, self.head, |head, item| match item.name[0] {
                WORD | STEM => {
                    let frequency = frequency(self.schema, item);
                    head.frequency_max = head.frequency_max.max(frequency.saturating_add(vectors));
                    head.length =
                        head.length
                            .saturating_add(if item.name[0] == WORD { frequency } else { 0 });
                }
                _ => {}
            });
        Extract {
            entry,
            vectors: self.vectors,
        }
    }
}

impl From<JiterError> for Refusal {
    fn from(_: JiterError) -> Self {
        Self("Invalid JSON type: the value does not fit the type of the field".to_owned())
    }
}

/// Passes on the text of a JSON value, or of each element of an array. Nulls are skipped.
fn for_each_scalar(
    value: &[u8],
    kind: &Kind,
    take: &mut impl FnMut(&[u8]) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut json = Jiter::new(value);
    let is_array = json.peek()? == Peek::Array;
    let mut next = if is_array {
        json.known_array()?
    } else {
        Some(json.peek()?)
    };
    while let Some(peek) = next {
        match (peek, kind) {
            (Peek::Null, _) => json.known_null()?,
            (Peek::True | Peek::False, Kind::Tag { .. }) => {
                take(json.known_bool(peek)?.to_string().as_bytes())?
            }
            (Peek::String, Kind::Tag { .. }) | (_, Kind::Text { .. } | Kind::Geo) => {
                take(json.next_str()?.as_bytes())?
            }
            _ => take(json.next_number_bytes()?)?,
        }
        next = if is_array { json.array_step()? } else { None };
    }
    Ok(())
}

/// Appends a JSON array of numbers, or if `may_nest` also an array of such arrays. Nulls are skipped.
fn read_vectors(
    json: &mut Jiter<'_>,
    field: &VectorField,
    stored: &mut Vec<u8>,
    may_nest: bool,
) -> Result<(), Refusal> {
    if json.peek()? == Peek::Null {
        return Ok(json.known_null()?);
    }
    let (mut next, mut numbers) = (json.next_array()?, 0);
    let is_nested = may_nest && matches!(next, Some(Peek::Array | Peek::Null));
    while let Some(peek) = next {
        if is_nested {
            read_vectors(json, field, stored, false)?;
        } else {
            field.element.put(json.known_float(peek)?, stored)?;
            numbers += 1;
        }
        next = json.array_step()?;
    }
    if !is_nested && numbers != field.dimensions {
        refuse!(
            "Invalid vector length. Expected {}, got {numbers}",
            field.dimensions
        );
    }
    Ok(())
}
