//! Gives search indexes the hashes and JSON documents of database 0.

use bytes::Bytes;
use quorate_model_search::{Document, Error, Keyspace, ListedKey, Refusal, Source};
use quorate_storage::engine::{EngineError, View};

use crate::collections::Hash;
use crate::error::Stop;
use crate::json::{self, Allowance, Path, Reader};
use crate::keys::{Keys, Revision};
use crate::layout::field_times::NEVER;
use crate::layout::{
    DATA, Generations, HEADER_BYTES, Kind, ReadTime, Space, Stored, data_key, malformed, prefix_of,
    split_data_key,
};
use crate::txn::Txn;

/// The memory of a value besides its text.
const VALUE_BYTES: usize = size_of::<Bytes>();

/// The documents in a space (the prefix of a shard's rows).
#[derive(Clone, Copy, Debug)]
pub struct Documents(pub Space);

/// Counts what is read of one document.
struct Limit(usize, usize);

impl Limit {
    fn take(&mut self, bytes: usize) -> Result<(), Error> {
        self.0 = self.0.saturating_add(bytes + VALUE_BYTES);
        match self.0 > self.1 {
            true => Err(Refusal(format!(
                "ERR the values of a document take more than {} KiB",
                self.1 >> 10
            ))
            .into()),
            false => Ok(()),
        }
    }
}

impl From<Stop> for Error {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Refused(failure) => Refusal(String::from_utf8_lossy(failure.text()).into_owned()).into(),
            Stop::Engine(error) => error.into(),
            Stop::Expired(_) => unreachable!("documents are read at a time at which nothing has expired"),
        }
    }
}

/// Parses a path as all indexes do. What a stored path selects must never change.
pub(crate) fn parse_path(text: &[u8]) -> Result<Path<'_>, Stop> {
    Ok(Path::parse(text, Revision::Redis88)?)
}

impl Documents {
    /// Calls `read` with the value of a key, if it has this type and a field that has not expired.
    fn with<T>(
        self,
        view: &dyn View,
        (key, kind): (&[u8], Kind),
        now_ms: u64,
        read: impl FnOnce(&mut Keys<'_, '_>, Stored) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let stored = view
            .get(&data_key(self.0, key))?
            .map(|row| Stored::decode(&row))
            .transpose()?;
        let is_empty = |stored: &Stored| now_ms > 0 && stored.has_no_field_left(now_ms);
        let Some(stored) = stored.filter(|stored| stored.kind == kind && !is_empty(stored)) else {
            return Ok(None);
        };
        let (mut txn, mut generations) = (Txn::new(view), Generations::new(self.0));
        let before_all = ReadTime {
            shard_ms: 0,
            wall_ms: 0,
        };
        read(
            &mut Keys::for_read(&mut txn, self.0, before_all, &mut generations, 0),
            stored,
        )
        .map(Some)
    }
}

impl Keyspace for Documents {
    fn document(
        &self,
        view: &dyn View,
        (key, source): (&[u8], Source),
        identifiers: &[Bytes],
        now_ms: u64,
        bytes_max: usize,
    ) -> Result<Option<Document>, Error> {
        let (kind, limit) = (
            if source == Source::Hash {
                Kind::Hash
            } else {
                Kind::Json
            },
            &mut Limit(0, bytes_max),
        );
        self.with(view, (key, kind), now_ms, |keys, stored| {
            Ok(Document {
                deadline_ms: stored.deadline_ms,
                field_deadline_ms: stored
                    .field_times()
                    .map(|times| times.next_ms)
                    .filter(|next_ms| *next_ms != NEVER),
                values: match source {
                    _ if identifiers.is_empty() => Vec::new(),
                    Source::Hash => {
                        hash_values(keys, &keys.unpack(key, &stored)?, identifiers, now_ms, limit)?
                    }
                    Source::Json => json_values(keys, key, identifiers, limit)?,
                },
            })
        })
    }

    fn fields(
        &self,
        view: &dyn View,
        key: &[u8],
        now_ms: u64,
        bytes_max: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let fields = self.with(view, (key, Kind::Hash), now_ms, |keys, stored| {
            let (hash, mut limit, mut fields) = (
                keys.unpack::<Hash>(key, &stored)?,
                Limit(0, bytes_max),
                Vec::new(),
            );
            for field in hash.iter(keys) {
                let field = field?;
                if field.deadline_ms.is_none_or(|deadline_ms| deadline_ms > now_ms) {
                    limit.take(VALUE_BYTES + field.name.len() + field.value.len())?;
                    fields.push((field.name, field.value));
                }
            }
            Ok(fields)
        });
        Ok(fields?.unwrap_or_default())
    }

    fn keys<'v>(
        &self,
        view: &'v dyn View,
        from: &[u8],
        end: u16,
    ) -> Box<dyn Iterator<Item = Result<ListedKey, EngineError>> + 'v> {
        let [start, end] =
            [from, &end.to_be_bytes()].map(|position| [&prefix_of(DATA, self.0), position].concat());
        Box::new(view.scan(&start, &end).map(|pair| {
            let (row, value) = pair?;
            Ok(ListedKey {
                key: split_data_key(&row).ok_or_else(|| malformed("key"))?.1,
                position: row.slice(HEADER_BYTES..),
                bytes: row.len() + value.len(),
            })
        }))
    }
}

fn hash_values(
    keys: &Keys<'_, '_>,
    hash: &Hash,
    fields: &[Bytes],
    now_ms: u64,
    limit: &mut Limit,
) -> Result<Vec<Vec<Bytes>>, Error> {
    let value_of = |field: &Bytes| {
        if now_ms > 0
            && hash
                .deadline_ms(keys, field)?
                .is_some_and(|deadline_ms| deadline_ms <= now_ms)
        {
            return Ok(Vec::new());
        }
        let value = hash.get(keys, field)?;
        limit.take(value.as_ref().map_or(0, Bytes::len))?;
        Ok(Vec::from_iter(value))
    };
    fields.iter().map(value_of).collect()
}

fn json_values(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    paths: &[Bytes],
    limit: &mut Limit,
) -> Result<Vec<Vec<Bytes>>, Error> {
    let paths: Vec<Path<'_>> = paths
        .iter()
        .map(|path| parse_path(path))
        .collect::<Result<_, _>>()?;
    let allowance = &mut Allowance::default();
    let document =
        json::Document::open_for(keys, key, &paths, allowance)?.ok_or_else(|| malformed("document"))?;
    let mut reader = Reader::new(keys, &document, allowance);
    let matches_of = |path: &Path<'_>| {
        let mut values = Vec::new();
        for span in reader.select_next(path)? {
            limit.take(span.bytes())?;
            values.push(reader.text(span)?.into_owned().into());
        }
        Ok(values)
    };
    paths.iter().map(matches_of).collect()
}
