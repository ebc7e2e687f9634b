//! For `compare`: reduces keys to fingerprints that do not depend on how a server stores them.
//!
//! DUMP would not do: its bytes differ between servers, and it blocks Redis for a large value. So values are read in pages,
//! with one pipeline for the next pages of all keys. The digest is the sum of the hashes of a value's elements, so their
//! order counts only where an element is hashed with its position.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::commands::dump::module::{Chunk, FilterHeader};
use serde::Serialize;

use super::replies::{all, field, has_other_type, id, int, is_too_long, items, string};
use crate::bloom;
use crate::import::follow::{true_deadline, true_field_deadline};
use crate::item::{now_ms, parse};
use crate::link::{Link, LinkError, text_of};
use crate::stream::{Id, id_text};

const STRING_PAGE_BYTES: usize = 64 << 10;
/// A key's first page has few elements, because they may be large. Later ones aim at [`STRING_PAGE_BYTES`].
const FIRST_PAGE: usize = 16;
const PAGE_MAX: usize = 1024;
/// The possible error of an expiry time (*deadline*) that is computed from a time to live.
const TTL_TOLERANCE_MS: u64 = 2_000;

/// What is compared of a key.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Fingerprint {
    /// The reply to TYPE.
    #[serde(rename = "type")]
    pub kind: String,
    /// The bytes of a string, a document or a Bloom filter, or the elements of any other value.
    pub length: u64,
    /// When it expires, in milliseconds since the Unix epoch.
    pub deadline_ms: Option<i64>,
    #[serde(skip)]
    tolerance_ms: u64,
    #[serde(skip)]
    pub(super) digest: u64,
    /// The digests of a stream's parts, which add up to `digest`.
    #[serde(skip)]
    parts: BTreeMap<StreamPart, u64>,
    /// Whether the key was replaced while it was read.
    #[serde(skip)]
    pub(super) is_torn: bool,
}

/// A part of a stream that is compared. `--json` shows these names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StreamPart {
    /// The ids and fields of its entries.
    Entries,
    /// The id that the next entry must exceed.
    LastId,
    /// The names and positions of its groups.
    Groups,
    /// The names of their consumers.
    Consumers,
    /// Which entries are pending, and with which consumers.
    Pending,
    /// How often the pending entries were delivered.
    DeliveryCounts,
}

/// How a server shows deadlines.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    /// Redis has PEXPIRETIME from version 7.0 on.
    pub(super) has_expire_time: bool,
    pub(super) has_field_deadlines: bool,
    /// A following import has moved them into the far future.
    pub(super) withholds_deadlines: bool,
}

/// A request for a part of a key.
enum Read {
    Type,
    Deadline,
    String,
    List,
    /// The next members of a set, sorted set or hash, from this cursor.
    Members(Bytes),
    /// The deadlines of these fields, which come with the hashes of their values.
    FieldDeadlines(Vec<(Bytes, u64)>),
    Entries(Id),
    LastId,
    Groups,
    Consumers(Bytes),
    Pending(Bytes, Id),
    Document,
    /// The chunk of a Bloom filter after this cursor.
    Chunk(u64),
}

struct Reader<'a> {
    key: &'a Bytes,
    dialect: Dialect,
    print: Fingerprint,
    /// The number of elements that the requests of the current pipeline ask for.
    page: usize,
    next: Vec<Read>,
}

impl Fingerprint {
    /// The parts in which two streams differ. None for any other type.
    pub(super) fn different_parts(&self, other: &Self) -> Vec<StreamPart> {
        let all = BTreeSet::from_iter(self.parts.keys().chain(other.parts.keys()).copied());
        let mut parts = Vec::from_iter(
            all.into_iter()
                .filter(|part| self.parts.get(part) != other.parts.get(part)),
        );
        // The counts of different sets of entries always differ.
        if parts.contains(&StreamPart::Pending) {
            parts.retain(|part| *part != StreamPart::DeliveryCounts);
        }
        parts
    }

    pub(super) fn has_deadline_of(&self, other: &Self) -> bool {
        match (self.deadline_ms, other.deadline_ms) {
            (Some(one), Some(two)) => one.abs_diff(two) <= self.tolerance_ms.max(other.tolerance_ms),
            (one, two) => one == two,
        }
    }
}

/// The fingerprints of keys of the selected database; `None` for those that do not exist.
pub(super) fn read(
    link: &mut Link,
    dialect: Dialect,
    keys: &[Bytes],
) -> Result<Vec<Option<Fingerprint>>, LinkError> {
    let mut readers = Vec::from_iter(keys.iter().map(|key| Reader {
        key,
        dialect,
        print: Fingerprint::default(),
        page: FIRST_PAGE,
        next: vec![Read::Type, Read::Deadline],
    }));
    while readers.iter().any(|reader| !reader.next.is_empty()) {
        for reader in &readers {
            reader.next.iter().for_each(|read| reader.send(read, link));
        }
        readers.iter_mut().try_for_each(|reader| reader.receive(link))?;
    }
    Ok(readers.into_iter().map(Reader::finish).collect())
}

impl Reader<'_> {
    fn send(&self, read: &Read, link: &mut Link) {
        let text = |number: usize| number.to_string().into_bytes();
        let (key, at, page) = (&self.key[..], self.print.length as usize, self.page);
        match read {
            Read::Type => link.push(&[b"TYPE", key]),
            Read::Deadline if self.dialect.has_expire_time => link.push(&[b"PEXPIRETIME", key]),
            Read::Deadline => link.push(&[b"PTTL", key]),
            Read::String => link.push(&[b"GETRANGE", key, &text(at), &text(at + STRING_PAGE_BYTES - 1)]),
            Read::List => link.push(&[b"LRANGE", key, &text(at), &text(at + page - 1)]),
            Read::Members(cursor) => {
                let scan = match &self.print.kind[..] {
                    "set" => b"SSCAN",
                    "zset" => b"ZSCAN",
                    _ => b"HSCAN",
                };
                link.push(&[scan, key, cursor, b"COUNT", &text(page)]);
            }
            Read::FieldDeadlines(fields) => {
                let head: [&[u8]; 4] = [b"HPEXPIRETIME", key, b"FIELDS", &text(fields.len())];
                link.push(&Vec::from_iter(
                    head.into_iter().chain(fields.iter().map(|(name, _)| &name[..])),
                ));
            }
            Read::Entries(from) => link.push(&[b"XRANGE", key, &id_text(*from), b"+", b"COUNT", &text(page)]),
            Read::Document => link.push(&[b"JSON.GET", key]),
            Read::Chunk(cursor) => link.push(&[b"BF.SCANDUMP", key, &text(*cursor as usize)]),
            Read::LastId => link.push(&[b"XINFO", b"STREAM", key]),
            Read::Groups => link.push(&[b"XINFO", b"GROUPS", key]),
            Read::Consumers(group) => link.push(&[b"XINFO", b"CONSUMERS", key, group]),
            Read::Pending(group, from) => {
                link.push(&[b"XPENDING", key, group, &id_text(*from), b"+", &text(page)])
            }
        }
    }

    fn receive(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let mut next_page = if self.print.kind.is_empty() {
            FIRST_PAGE
        } else {
            PAGE_MAX
        };
        for read in std::mem::take(&mut self.next) {
            let reply = link.reply()?;
            next_page = next_page.min(self.page * STRING_PAGE_BYTES / bytes_of(&reply).max(1));
            let is_gone =
                matches!(&reply, Reply::Error(why) if why == "ERR no such key" || why.starts_with("NOGROUP"));
            if is_gone || bloom::is_missing(&reply) || has_other_type(&reply) {
                self.print.is_torn = true;
            } else if is_too_long(&reply) && self.page > 1 {
                next_page = 1;
                self.next.push(read);
            } else if matches!(reply, Reply::Error(_)) || self.take(read, &reply).is_none() {
                return Err(link.unexpected("a read", &reply));
            }
        }
        self.page = next_page.max(1);
        Ok(())
    }

    /// Takes a reply, and queues the requests that follow from it. Returns `None` if it has an unknown form.
    fn take(&mut self, read: Read, reply: &Reply) -> Option<()> {
        match read {
            Read::Type => {
                self.print.kind = text_of(reply);
                self.next = match &self.print.kind[..] {
                    "string" => vec![Read::String],
                    "list" => vec![Read::List],
                    "set" | "zset" | "hash" => vec![Read::Members("0".into())],
                    "stream" => vec![Read::Entries(0), Read::LastId, Read::Groups],
                    "ReJSON-RL" => vec![Read::Document],
                    "MBbloom--" => vec![Read::Chunk(0)],
                    _ => Vec::new(),
                };
            }
            Read::Deadline => self.take_deadline(int(reply)?),
            Read::String => {
                let mut page = Vec::from(string(reply)?);
                // These bytes of a HyperLogLog cache its count, and change when it is read.
                if self.print.length == 0 && page.starts_with(b"HYLL") && page.len() > 16 {
                    page[8..16].fill(0);
                }
                self.add(page.len(), (self.print.length, &page));
                self.next
                    .extend((page.len() == STRING_PAGE_BYTES).then_some(Read::String));
            }
            Read::List => {
                let elements = all(reply, string)?;
                elements
                    .iter()
                    .for_each(|element| self.add(1, (self.print.length, element)));
                self.next
                    .extend((elements.len() == self.page).then_some(Read::List));
            }
            Read::Members(_) => {
                let [cursor, members] = items(reply)? else {
                    return None;
                };
                self.take_members(&all(members, string)?)?;
                self.next.extend(
                    Some(string(cursor)?)
                        .filter(|cursor| cursor != "0")
                        .map(Read::Members),
                );
            }
            Read::FieldDeadlines(fields) => {
                for (field, mut at_ms) in fields.into_iter().zip(all(reply, int)?) {
                    if self.dialect.withholds_deadlines {
                        at_ms = true_field_deadline(at_ms);
                    }
                    if at_ms == -1 || at_ms >= 0 && !self.is_withheld_and_past(at_ms) {
                        self.add(1, (field, at_ms));
                    }
                }
            }
            Read::Entries(_) => {
                for entry in items(reply)? {
                    let [at, fields] = items(entry)? else { return None };
                    self.add_part(StreamPart::Entries, (id(at)?, all(fields, string)?));
                }
                self.next.extend(self.next_id(reply).map(Read::Entries));
            }
            Read::Document if *reply == Reply::Nil => self.print.is_torn = true,
            Read::Document => {
                // Servers differ in the order of members after a deletion, and in how they print numbers. serde_json sorts and
                // reprints them. It refuses the deepest documents, which are compared as they are.
                let text = string(reply)?;
                let text = serde_json::from_slice::<serde_json::Value>(&text)
                    .map_or(text, |value| value.to_string().into());
                self.add(text.len(), text);
            }
            Read::Chunk(_) => self.take_chunk(bloom::chunk_of(reply)?)?,
            Read::LastId => self.add_part(StreamPart::LastId, id(field(reply, "last-generated-id")?)?),
            Read::Groups => {
                for group in items(reply)? {
                    let name = string(field(group, "name")?)?;
                    self.add_part(
                        StreamPart::Groups,
                        (&name, id(field(group, "last-delivered-id")?)?),
                    );
                    self.next
                        .extend([Read::Consumers(name.clone()), Read::Pending(name, 0)]);
                }
            }
            Read::Consumers(group) => {
                // The consumer with the empty name stands in for none where XNACK cannot be repeated.
                let names = all(reply, |consumer| string(field(consumer, "name")?))?;
                for name in names.iter().filter(|name| !name.is_empty()) {
                    self.add_part(StreamPart::Consumers, (&group, name));
                }
            }
            Read::Pending(group, _) => {
                for pending in items(reply)? {
                    let [at, consumer, _idle, deliveries] = items(pending)? else {
                        return None;
                    };
                    self.add_part(StreamPart::Pending, (&group, id(at)?, string(consumer)?));
                    self.add_part(StreamPart::DeliveryCounts, (&group, id(at)?, int(deliveries)?));
                }
                self.next
                    .extend(self.next_id(reply).map(|from| Read::Pending(group, from)));
            }
        }
        Some(())
    }

    /// Servers cut a filter into different chunks, so its words are hashed one by one.
    fn take_chunk(&mut self, (cursor, bytes): Chunk) -> Option<()> {
        match cursor {
            0 => return Some(()),
            FilterHeader::CURSOR => match FilterHeader::decode(&bytes) {
                Some(header) => self.add(header.bytes() as usize, (header.capacity(), header.items())),
                None => self.add(0, bytes),
            },
            _ => {
                let words = (cursor.checked_sub(bytes.len() as u64)?..)
                    .step_by(8)
                    .zip(bytes.chunks(8));
                words
                    .filter(|(_, word)| *word != [0; 8])
                    .for_each(|word| self.add(0, word));
            }
        }
        self.next.push(Read::Chunk(cursor));
        Some(())
    }

    fn take_deadline(&mut self, reply: i64) {
        self.print.deadline_ms = match self.dialect {
            _ if reply < 0 => None,
            Dialect {
                withholds_deadlines: true,
                ..
            } => Some(true_deadline(reply)),
            Dialect {
                has_expire_time: true,
                ..
            } => Some(reply),
            _ => {
                self.print.tolerance_ms = TTL_TOLERANCE_MS;
                Some(now_ms().saturating_add(reply))
            }
        };
    }

    fn take_members(&mut self, strings: &[Bytes]) -> Option<()> {
        let pairs = strings.as_chunks().0.iter();
        let fields = pairs.clone().map(|[name, value]| (name.clone(), hash(value)));
        match &self.print.kind[..] {
            _ if strings.is_empty() => {}
            "set" => strings.iter().for_each(|member| self.add(1, member)),
            "zset" => {
                // Servers print scores differently, and some turn -0 into 0.
                for [member, score] in pairs {
                    self.add(1, (member, (parse::<f64>(score)? + 0.0).to_bits()));
                }
            }
            _ if self.dialect.has_field_deadlines => self.next.push(Read::FieldDeadlines(fields.collect())),
            _ => fields.for_each(|field| self.add(1, (field, -1_i64))),
        }
        Some(())
    }

    /// The id after the last one of a full page of entries.
    fn next_id(&self, reply: &Reply) -> Option<Id> {
        id(items(items(reply)?.get(self.page - 1)?)?.first()?)?.checked_add(1)
    }

    fn add(&mut self, length: usize, element: impl Hash) {
        self.print.length += length as u64;
        self.print.digest = self.print.digest.wrapping_add(hash(element));
    }

    fn add_part(&mut self, part: StreamPart, element: impl Hash) {
        let digest = hash((part, element));
        let sum = self.print.parts.entry(part).or_default();
        *sum = sum.wrapping_add(digest);
        self.print.digest = self.print.digest.wrapping_add(digest);
        self.print.length += u64::from(part == StreamPart::Entries);
    }

    fn is_withheld_and_past(&self, at_ms: i64) -> bool {
        self.dialect.withholds_deadlines && at_ms <= now_ms()
    }

    fn finish(self) -> Option<Fingerprint> {
        let Fingerprint {
            kind,
            length,
            deadline_ms,
            ..
        } = &self.print;
        // A hash can outlive its last field until the server removes it.
        let is_absent = kind == "none"
            || kind == "hash" && *length == 0
            || deadline_ms.is_some_and(|at_ms| self.is_withheld_and_past(at_ms));
        (!is_absent).then_some(self.print)
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn bytes_of(reply: &Reply) -> usize {
    match reply {
        Reply::Bulk(bytes) => bytes.len(),
        Reply::Array(items) => items.iter().map(bytes_of).sum(),
        _ => 0,
    }
}
