//! The commands that describe indexes: FT._LIST, FT.INFO, FT.TAGVALS and FT.EXPLAIN. Their replies follow from a [`Summary`].

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter};
use quorate_request::SLOTS;

use crate::aggregate::Memory;
use crate::command::Command;
use crate::entry::Entry;
use crate::error::{Error, Refusal, refuse};
use crate::index::Index;
use crate::query::{Pattern, Query};
use crate::rounds::{Summary, decode};
use crate::rows::{FAILURE, TAG, item_name};
use crate::schema::{Field, Kind, Schema, Source};

/// The memory of a tag in a set, besides its text.
const TAG_BYTES: usize = 64;
/// The tags of one shard may take as much memory as if there were so many shards.
const TAG_SHARES: u64 = 4;

/// Adds to a shard's summary what only this command needs.
pub(crate) fn complete(command: &Command<'_>, index: &Index<'_>, summary: &mut Summary) -> Result<(), Error> {
    match command {
        Command::Info => {
            let mut first = None;
            index.postings(&[FAILURE], |id| first.replace(id).is_some())?;
            if let Some(row) = first.map(|id| index.entry(id)).transpose()? {
                let entry = Entry::decode(&row)?;
                let (field, reason) = decode(entry.failure().unwrap_or_default())?;
                summary.failure = Some((Bytes::copy_from_slice(entry.key), field, reason));
            }
        }
        Command::TagValues(field) => match index.schema.field(field) {
            Some((number, field)) if matches!(field.kind, Kind::Tag { .. }) => {
                add_tags(index, number, summary)?
            }
            Some(_) => refuse!("Not a tag field"),
            None => refuse!("No such field"),
        },
        _ => {}
    }
    Ok(())
}

fn add_tags(index: &Index<'_>, field: u16, summary: &mut Summary) -> Result<(), Error> {
    let (head, memory) = (item_name(TAG, field, &[]), Memory::share(1, TAG_SHARES));
    let (mut bytes, mut with_long_tags) = (0, Vec::new());
    let mut add = |name: Option<&[u8]>| {
        let tag = name.map(|name| &name[head.len()..]);
        if tag.is_none_or(|tag| !summary.names.contains(tag)) {
            summary.names.extend(tag.map(Bytes::copy_from_slice));
            bytes += TAG_BYTES + tag.map_or(0, <[u8]>::len);
        }
        memory.check(bytes)
    };
    let mut checked = Ok(());
    index.expansions(&Pattern::any(head.clone()), |name, id| {
        with_long_tags.extend(name.is_none().then_some(id));
        checked = add(name);
        checked.is_ok()
    })?;
    checked?;
    for id in with_long_tags {
        Entry::decode(&index.entry(id)?)?
            .with_prefix(&head)
            .try_for_each(|item| add(Some(item.name)))?;
    }
    Ok(())
}

/// The reply, from the summary of all shards.
pub(crate) fn reply(command: &Command<'_>, summary: &Summary, is_resp3: bool) -> Result<Reply, Refusal> {
    let mut reply = ReplyWriter::default();
    match (command, &summary.definition) {
        (Command::Info, Some(definition)) => {
            describe(
                &definition.name,
                &Schema::parse(&definition.arguments)?,
                summary,
                is_resp3,
            )
            .write(&mut reply);
        }
        (Command::Explain(options, has_lines), Some(definition)) => {
            let schema = Schema::parse(&definition.arguments)?;
            let mut lines = Query::parse(options.query, options.syntax, &schema)?.explain(&schema);
            lines.push(String::new());
            match has_lines {
                true => Part::List(lines.iter().map(|line| Part::Text(line.as_bytes())).collect())
                    .write(&mut reply),
                false => reply.bulk(lines.join("\n").as_bytes()),
            }
        }
        _ => {
            reply.set(summary.names.len());
            summary.names.iter().for_each(|name| reply.bulk(name));
        }
    }
    Ok(reply.finish())
}

/// A part of the reply of FT.INFO.
enum Part<'a> {
    Word(&'static str),
    Text(&'a [u8]),
    Count(u64),
    Number(f64),
    List(Vec<Part<'a>>),
    Map(Vec<(&'static str, Part<'a>)>),
}

impl Part<'_> {
    fn write(&self, reply: &mut ReplyWriter) {
        match self {
            Self::Word(word) => reply.status(word),
            Self::Text(text) => reply.bulk(text),
            Self::Count(count) => reply.length(*count),
            Self::Number(number) => reply.double(*number),
            Self::List(parts) => {
                reply.array(parts.len());
                parts.iter().for_each(|part| part.write(reply));
            }
            Self::Map(pairs) => {
                reply.map(pairs.len());
                for (name, part) in pairs {
                    reply.status(name);
                    part.write(reply);
                }
            }
        }
    }
}

fn texts<T: AsRef<[u8]>>(texts: &[T]) -> Part<'_> {
    Part::List(texts.iter().map(|text| Part::Text(text.as_ref())).collect())
}

fn describe<'a>(name: &'a [u8], schema: &'a Schema, summary: &'a Summary, is_resp3: bool) -> Part<'a> {
    let totals = summary.statistics.totals;
    let mebibytes = |bytes: u64| Part::Number(bytes as f64 / f64::from(1 << 20));
    let mean = |sum: u64, count: u64| Part::Number(sum as f64 / count.max(1) as f64);
    let mut definition = vec![
        (
            "key_type",
            Part::Word(if schema.source == Source::Hash {
                "HASH"
            } else {
                "JSON"
            }),
        ),
        ("prefixes", texts(&schema.prefixes)),
    ];
    definition.extend(
        schema
            .filter
            .as_ref()
            .map(|filter| ("filter", Part::Text(&filter.text))),
    );
    definition.push(("default_score", Part::Number(schema.score.into())));
    definition.extend(
        schema
            .score_field
            .as_ref()
            .map(|field| ("score_field", Part::Text(field))),
    );
    definition.extend(
        schema
            .payload_field
            .as_ref()
            .map(|field| ("payload_field", Part::Text(field))),
    );
    let (key, reason): (&[u8], &[u8]) = match &summary.failure {
        Some((key, _, reason)) => (key, reason.0.as_bytes()),
        None => (b"N/A", b"N/A"),
    };
    let field = summary
        .failure
        .as_ref()
        .and_then(|(_, field, _)| schema.fields.get(usize::from((*field)?)));
    let mut errors = vec![
        ("indexing failures", Part::Count(totals.failures)),
        ("last indexing error", Part::Text(reason)),
        ("last indexing error key", Part::Text(key)),
    ];
    errors.extend(field.map(|field| ("last indexing error field", Part::Text(&field.name))));
    let mut info = vec![
        ("index_name", Part::Text(name)),
        ("index_options", texts(&schema.hints)),
        ("index_definition", Part::Map(definition)),
        (
            "attributes",
            Part::List(
                schema
                    .fields
                    .iter()
                    .map(|field| describe_field(field, is_resp3))
                    .collect(),
            ),
        ),
        ("num_docs", Part::Count(totals.documents)),
        ("max_doc_id", Part::Count(totals.documents)),
        ("num_records", Part::Count(totals.postings)),
        ("inverted_sz_mb", mebibytes(totals.posting_bytes)),
        ("vector_index_sz_mb", mebibytes(totals.vector_bytes)),
        ("doc_table_size_mb", mebibytes(totals.entry_bytes)),
        (
            "total_index_memory_sz_mb",
            mebibytes(totals.posting_bytes + totals.vector_bytes + totals.entry_bytes),
        ),
        ("records_per_doc_avg", mean(totals.postings, totals.documents)),
        (
            "bytes_per_record_avg",
            mean(totals.posting_bytes, totals.postings),
        ),
        ("hash_indexing_failures", Part::Count(totals.failures)),
        ("indexing", Part::Count((summary.unfilled_slots > 0).into())),
        (
            "percent_indexed",
            mean(u64::from(SLOTS - summary.unfilled_slots), SLOTS.into()),
        ),
        ("Index Errors", Part::Map(errors)),
    ];
    info.extend(
        schema
            .stop_words
            .as_ref()
            .map(|words| ("stopwords_list", texts(words))),
    );
    // Client libraries expect these. They describe structures that only Redis has.
    info.push(("num_terms", Part::Count(0)));
    let sizes = [
        "offset_vectors_sz_mb",
        "key_table_size_mb",
        "sortable_values_size_mb",
    ];
    let means = ["offsets_per_term_avg", "offset_bits_per_record_avg"];
    info.extend(
        sizes
            .into_iter()
            .chain(means)
            .map(|name| (name, Part::Number(0.0))),
    );
    Part::Map(info)
}

fn describe_field(field: &Field, is_resp3: bool) -> Part<'_> {
    let mut pairs = vec![
        ("identifier", Part::Text(&field.identifier)),
        ("attribute", Part::Text(&field.name)),
        ("type", Part::Word(field.kind.name())),
    ];
    match &field.kind {
        Kind::Text { weight, .. } => pairs.push(("WEIGHT", Part::Number(*weight))),
        Kind::Tag { separator, .. } => pairs.push(("SEPARATOR", Part::Text(separator.as_slice()))),
        Kind::Vector(vector) => {
            pairs.extend([
                (
                    "algorithm",
                    Part::Word(if vector.graph.is_some() { "HNSW" } else { "FLAT" }),
                ),
                ("data_type", Part::Word(vector.element.name())),
                ("dim", Part::Count(vector.dimensions as u64)),
                ("distance_metric", Part::Word(vector.metric.name())),
            ]);
            let graph = vector.graph.map(|graph| {
                [
                    ("M", graph.neighbors),
                    ("ef_construction", graph.construction_effort),
                ]
            });
            pairs.extend(
                graph
                    .into_iter()
                    .flatten()
                    .map(|(name, count)| (name, Part::Count(count.into()))),
            );
        }
        Kind::Numeric | Kind::Geo => {}
    }
    let flags = [
        (
            "CASESENSITIVE",
            matches!(
                field.kind,
                Kind::Tag {
                    is_case_sensitive: true,
                    ..
                }
            ),
        ),
        ("SORTABLE", field.is_sortable),
        ("UNF", field.is_sortable && field.sorts_by_case()),
        (
            "NOSTEM",
            matches!(field.kind, Kind::Text { has_stems: false, .. }),
        ),
        ("NOINDEX", !field.is_indexed),
        ("WITHSUFFIXTRIE", field.has_suffix_trie),
        ("INDEXEMPTY", field.indexes_empty),
        ("INDEXMISSING", field.indexes_missing),
    ];
    let flags = flags
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(flag, _)| Part::Word(flag));
    if is_resp3 {
        pairs.push(("flags", Part::List(flags.collect())));
        return Part::Map(pairs);
    }
    Part::List(
        pairs
            .into_iter()
            .flat_map(|(name, part)| [Part::Word(name), part])
            .chain(flags)
            .collect(),
    )
}
