//! The reply of FT.AGGREGATE.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Token};
use serde::{Deserialize, Serialize};

use super::{Memory, Row};
use crate::command::Paging;
use crate::error::Refusal;
use crate::plan::KEY;
use crate::rounds::Output;
use crate::rows::{Id, id_of};
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct Table {
    /// The columns of the reply.
    pub(crate) named: Vec<(Bytes, usize)>,
    /// The column of LOAD *. Its fields follow, unless a column has their name.
    pub(crate) fields: Option<usize>,
    pub(crate) paging: Option<Paging>,
    /// Whether the rows are only one page of the cursor.
    pub(crate) is_streamed: bool,
    pub(crate) prefixes: Vec<Bytes>,
}

/// Rows for a cursor.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    /// The name of the index. Later pages use it, and not an alias, which may move meanwhile.
    pub index: Bytes,
    /// The prefixes of the index's keys, which the user must be allowed to read for as long as it fetches rows.
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) total: u64,
    /// Each is an encoded [`Reply`].
    pub(crate) rows: VecDeque<Bytes>,
    pub(crate) paging: Paging,
    /// The document with which the query continues, if it may have further rows.
    pub(crate) next: Option<Id>,
}

impl Table {
    pub(crate) fn output(
        &self,
        index: &Bytes,
        (total, rows): (u64, &[Row]),
        is_resp3: bool,
        memory: &Memory,
    ) -> Result<Output, Refusal> {
        let (mut encoded, mut bytes) = (Vec::new(), 0);
        for row in rows {
            bytes += encoded
                .push_mut(Reply::of(|reply| self.write_row(row, reply)))
                .as_bytes()
                .len();
            memory.check(bytes)?;
        }
        let Some(paging) = self.paging else {
            return Ok(Output::Reply(Reply::of(|reply| {
                Page::write(reply, total, &encoded, is_resp3)
            })));
        };
        let last = rows
            .last()
            .filter(|_| self.is_streamed && rows.len() == paging.rows);
        Ok(Output::Page(Page {
            index: index.clone(),
            prefixes: self
                .prefixes
                .iter()
                .map(|prefix| Bytes::copy_from_slice(prefix))
                .collect(),
            total,
            rows: encoded.iter().map(|row| row.as_bytes().clone()).collect(),
            paging,
            next: last.and_then(|row| row[KEY].as_text()).map(|key| id_of(&key) + 1),
        }))
    }

    fn write_row(&self, row: &[Value], reply: &mut ReplyWriter) {
        let named = self.named.iter().map(|(name, column)| (name, &row[*column]));
        let fields = self
            .fields
            .map_or(&[][..], |column| row[column].elements().as_chunks().0);
        let fields = fields.iter().filter_map(|pair| match pair {
            [Value::Text(name), value] if self.named.iter().all(|(own, _)| own != name) => {
                Some((name, value))
            }
            _ => None,
        });
        let pairs = named
            .filter(|(_, value)| !matches!(value, Value::Missing))
            .chain(fields);
        reply.map(pairs.clone().count());
        for (name, value) in pairs {
            reply.bulk(name);
            value.write(reply);
        }
    }
}

impl Page {
    /// The keys in a page of [`Request::of_keys`](crate::Request::of_keys).
    pub fn keys(&self) -> impl Iterator<Item = Bytes> {
        self.rows
            .iter()
            .filter_map(|row| match Reply::decode(row.clone()).ok()?.tokens().last()? {
                Token::Bulk(key) => Some(key),
                _ => None,
            })
    }

    pub(crate) fn write(reply: &mut ReplyWriter, total: u64, rows: &[Reply], is_resp3: bool) {
        write_results(reply, total, (rows.len(), 1), is_resp3, |reply| {
            for row in rows {
                if is_resp3 {
                    reply.map(2);
                    reply.status("extra_attributes");
                }
                reply.reply(row);
                if is_resp3 {
                    reply.status("values");
                    reply.array(0);
                }
            }
        });
    }
}

/// Writes what surrounds the results of FT.SEARCH and FT.AGGREGATE. In RESP2 each of the `count` results has so many `parts`.
pub(crate) fn write_results(
    reply: &mut ReplyWriter,
    total: u64,
    (count, parts): (usize, usize),
    is_resp3: bool,
    write: impl FnOnce(&mut ReplyWriter),
) {
    if !is_resp3 {
        reply.array(1 + count * parts);
        reply.length(total);
        return write(reply);
    }
    reply.map(5);
    reply.status("attributes");
    reply.array(0);
    reply.status("total_results");
    reply.length(total);
    reply.status("format");
    reply.status("STRING");
    reply.status("results");
    reply.array(count);
    write(reply);
    reply.status("warning");
    reply.array(0);
}
