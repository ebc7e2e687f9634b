//! The reply of FT.SEARCH. Only the documents that it names are read, once their order is known.

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter};
use serde::{Deserialize, Serialize};

use crate::aggregate::{Memory, Row, write_results};
use crate::command::Search;
use crate::error::Error;
use crate::index::Index;
use crate::number::{float, rounded};
use crate::plan::KEY;
use crate::schema::{Kind, Schema, Source};
use crate::value::{Value, json_array};

#[derive(Debug)]
pub(crate) struct Hits {
    score: Option<usize>,
    /// Present with WITHSORTKEYS, and then has the column if there is a SORTBY.
    sort_key: Option<Option<usize>>,
    has_payloads: bool,
    has_content: bool,
    /// The columns of the distances that are returned, with their names.
    distances: Vec<(Bytes, usize)>,
    /// The name of each field that is returned, and whether it is numeric.
    returned: Vec<(Bytes, bool)>,
    /// What is read for those, followed by the field of the payload.
    identifiers: Vec<Bytes>,
    /// Whether all other fields of a hash are returned too.
    has_all_fields: bool,
    /// Whether a JSON path returns an array of all its matches, as from the third dialect on.
    has_arrays: bool,
}

/// What is returned of one document.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Content {
    payload: Option<Bytes>,
    fields: Vec<(Bytes, Option<Bytes>)>,
}

impl Hits {
    /// `columns` are those of the score, of the field that is sorted by, and of the distances.
    pub(crate) fn new(
        search: &Search<'_>,
        schema: &Schema,
        dialect: u8,
        (score, sorted, distances): (Option<usize>, Option<usize>, Vec<(Bytes, usize)>),
    ) -> Self {
        let root = Bytes::from_static(b"$");
        let sorted_field = search
            .order
            .map(|(name, _)| name)
            .filter(|name| schema.field(name).is_some());
        let wanted: Vec<(&Bytes, &Bytes)> = match &search.returned {
            _ if !search.has_content => Vec::new(),
            Some(returned) => returned
                .iter()
                .map(|named| (named.text, named.alias.unwrap_or(named.text)))
                .collect(),
            None => {
                let own = distances.iter().map(|(name, _)| name).chain(sorted_field);
                own.chain((schema.source == Source::Json).then_some(&root))
                    .map(|name| (name, name))
                    .collect()
            }
        };
        let has_content = search.has_content
            && search
                .returned
                .as_ref()
                .is_none_or(|returned| !returned.is_empty());
        let mut hits = Self {
            score: score.filter(|_| search.has_scores),
            sort_key: search.has_sort_keys.then_some(sorted),
            has_payloads: search.has_payloads,
            has_content,
            distances: Vec::new(),
            returned: Vec::new(),
            identifiers: Vec::new(),
            has_all_fields: has_content && search.returned.is_none() && schema.source == Source::Hash,
            has_arrays: dialect >= 3 && schema.source == Source::Json,
        };
        let mut names = std::collections::BTreeSet::new();
        for (property, name) in wanted.into_iter().filter(|(_, name)| names.insert(*name)) {
            let field = schema.field(property).map(|(_, field)| field);
            if let Some((_, column)) = distances.iter().find(|(own, _)| own == property) {
                hits.distances.push((name.clone(), *column));
            } else if field.is_some() || schema.can_identify(property) {
                hits.returned.push((
                    name.clone(),
                    field.is_some_and(|field| matches!(field.kind, Kind::Numeric)),
                ));
                hits.identifiers
                    .push(field.map_or(property, |field| &field.identifier).clone());
            }
        }
        hits.identifiers
            .extend(schema.payload_field.clone().filter(|_| search.has_payloads));
        hits
    }

    /// Whether the reply needs more than the rows have.
    pub(crate) fn reads_documents(&self) -> bool {
        self.has_all_fields || !self.identifiers.is_empty()
    }

    pub(crate) fn load(
        &self,
        index: &Index<'_>,
        keys: &[Bytes],
        memory: &Memory,
    ) -> Result<Vec<Content>, Error> {
        let (mut contents, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let content = contents.push_mut(self.content(index, key, memory.bytes_max())?);
            let length =
                |value: &Option<Bytes>| size_of::<[Bytes; 2]>() + value.as_ref().map_or(0, Bytes::len);
            bytes += length(&content.payload)
                + content
                    .fields
                    .iter()
                    .map(|(name, value)| name.len() + length(value))
                    .sum::<usize>();
            memory.check(bytes)?;
        }
        Ok(contents)
    }

    fn content(&self, index: &Index<'_>, key: &[u8], bytes_max: usize) -> Result<Content, Error> {
        let (source, keyspace, mut content) = (index.schema.source, index.shard.keyspace, Content::default());
        if !self.identifiers.is_empty() {
            let document = keyspace.document(
                index.view,
                (key, source),
                &self.identifiers,
                index.now_ms,
                bytes_max,
            )?;
            let values = document.unwrap_or_default().values;
            content.payload = values
                .get(self.returned.len())
                .and_then(|values| Value::first_of(source, values).as_text());
            for ((name, is_numeric), values) in self
                .returned
                .iter()
                .zip(values)
                .filter(|(_, values)| !values.is_empty())
            {
                let value = match Value::first_of(source, &values) {
                    _ if self.has_arrays => Some(json_array(&values)),
                    Value::Number(number) => {
                        Some(plain(&values[0]).unwrap_or_else(|| rounded(number).into()))
                    }
                    Value::Text(text) if *is_numeric => plain(&text).or(Some(text)),
                    other => other.as_text(),
                };
                content
                    .fields
                    .push((name.clone(), value.as_deref().map(Bytes::copy_from_slice)));
            }
        }
        if self.has_all_fields {
            let is_new = |name: &Bytes| {
                self.returned.iter().all(|(own, _)| own != name)
                    && index.schema.payload_field.as_ref() != Some(name)
            };
            let all = keyspace
                .fields(index.view, key, index.now_ms, bytes_max)?
                .into_iter();
            content.fields.extend(
                all.filter(|(name, _)| is_new(name))
                    .map(|(name, value)| (name, Some(value))),
            );
        }
        Ok(content)
    }

    /// `contents` has an element for each row, if the reply [reads documents](Self::reads_documents).
    pub(crate) fn reply(&self, total: u64, rows: &[Row], contents: &[Content], is_resp3: bool) -> Reply {
        let optional = [
            self.score.is_some(),
            self.has_payloads,
            self.sort_key.is_some(),
            self.has_content,
        ];
        let (parts, nothing) = (
            1 + optional.into_iter().filter(|is_there| *is_there).count(),
            Content::default(),
        );
        Reply::of(|reply| {
            write_results(reply, total, (rows.len(), parts), is_resp3, |reply| {
                for (at, row) in rows.iter().enumerate() {
                    if is_resp3 {
                        reply.map(parts + 1);
                    }
                    self.write_hit(reply, row, contents.get(at).unwrap_or(&nothing), is_resp3);
                }
            });
        })
    }

    fn write_hit(&self, reply: &mut ReplyWriter, row: &[Value], content: &Content, is_resp3: bool) {
        let label = |reply: &mut ReplyWriter, label| is_resp3.then(|| reply.status(label));
        label(reply, "id");
        row[KEY].write(reply);
        if let Some(score) = self.score {
            label(reply, "score");
            reply.double(row[score].as_number().unwrap_or(0.0));
        }
        if self.has_payloads {
            label(reply, "payload");
            reply.bulk_or_nil(content.payload.as_deref());
        }
        if let Some(column) = self.sort_key {
            label(reply, "sortkey");
            match column.map(|column| &row[column]) {
                Some(Value::Number(number)) => reply.bulk(format!("#{number}").as_bytes()),
                Some(Value::Text(text)) => reply.bulk(&[b"$", &text[..]].concat()),
                _ => reply.nil(),
            }
        }
        if self.has_content {
            label(reply, "extra_attributes");
            let distances = self
                .distances
                .iter()
                .filter(|(_, column)| !row[*column].is_absent());
            let fields = content
                .fields
                .iter()
                .filter(|(name, _)| self.distances.iter().all(|(own, _)| own != name));
            reply.map(distances.clone().count() + fields.clone().count());
            for (name, column) in distances {
                reply.bulk(name);
                row[*column].write(reply);
            }
            for (name, value) in fields {
                reply.bulk(name);
                reply.bulk_or_nil(value.as_deref());
            }
        }
        if label(reply, "values").is_some() {
            reply.array(0);
        }
    }
}

/// A stored number as Redis returns it, such as `1.5` for `1.50`, but without the loss of any digit.
fn plain(text: &[u8]) -> Option<Bytes> {
    let number = float(text)?;
    let is_long_integer =
        number.abs() >= (1u64 << f64::MANTISSA_DIGITS) as f64 && text[1..].iter().all(u8::is_ascii_digit);
    Some(match rounded(number) {
        _ if is_long_integer => Bytes::copy_from_slice(text),
        short if short.parse() == Ok(number) => short.into(),
        _ => format!("{number:?}").into(),
    })
}
