//! Reads a hash whose fields have deadlines, page by page.

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::commands::dump::Value;
use quorate_proto::Field;

use super::walk::{MEMBERS, Take, has_other_type, is_still_large, is_too_long, scan_head};
use crate::item::{Item, Key, PART_BYTES, Part, weight};
use crate::link::{Head, Link, LinkError};

/// Reads the reply to OBJECT ENCODING, and returns whether the hash has fields with deadlines.
pub(super) fn has_deadlines(link: &mut Link) -> Result<bool, LinkError> {
    match link.reply()? {
        Reply::Bulk(encoding) => Ok(encoding == b"listpackex"),
        Reply::Nil => Ok(false),
        other => Err(link.unexpected("OBJECT ENCODING", &other)),
    }
}

/// Passes the hash to `take` in parts. Returns false if the key was replaced and must be read again. `open` holds the
/// key while only some of its parts have been passed on.
pub(super) fn read(
    link: &mut Link,
    first: Part,
    open: &mut Option<Key>,
    take: &mut Take<'_>,
) -> Result<bool, LinkError> {
    let name = &first.key.name;
    let mut hand_on = |fields: Vec<Field>, is_last: bool| {
        if fields.is_empty() && open.is_none() {
            return Ok(());
        }
        let is_first = std::mem::replace(open, (!is_last).then(|| first.key.clone())).is_none();
        take(Item::Part(Part {
            key: first.key.clone(),
            deadline_ms: first.deadline_ms,
            value: Value::TimedHash(fields),
            is_first,
            is_last,
        }))
    };
    let (mut cursor, mut wanted) = (Bytes::from("0"), MEMBERS);
    loop {
        link.push(&[b"HSCAN", name, &cursor, b"COUNT", wanted.to_string().as_bytes()]);
        let (next, count) = match link.head()? {
            Head::Array(_) => scan_head(link)?,
            Head::Whole(reply) if is_too_long(&reply) && wanted > 1 => {
                wanted /= 2;
                continue;
            }
            Head::Whole(reply) if has_other_type(&reply) => return Ok(false),
            Head::Whole(other) => return Err(link.unexpected("HSCAN", &other)),
            Head::Bulk(_) => return Err(link.unreadable()),
        };
        let page = (0..count / 2).map(|_| Ok((link.string()?, link.string()?)));
        let page = page.collect::<Result<Vec<_>, LinkError>>()?;
        // A hash that has become small is answered whole, and fields would come twice.
        if next == "0" && cursor != "0" && !is_still_large(link, "HSCAN", name)? {
            return Ok(false);
        }
        let longest = page.iter().map(|(field, _)| field.len()).max().unwrap_or(0);
        for pairs in page.chunks(PART_BYTES.div_ceil(weight(1, longest))) {
            let Some(fields) = with_deadlines(link, name, pairs)? else {
                return Ok(false);
            };
            hand_on(fields, false)?;
        }
        if next == "0" {
            // A separate last part makes even a small hash be written with commands. RESTORE would not do, because
            // Redis and Valkey encode field deadlines differently.
            hand_on(Vec::new(), true)?;
            return Ok(true);
        }
        cursor = next;
    }
}

/// Fetches the deadlines of these fields, and drops the fields that are gone. `None` if the key has another type by
/// now.
fn with_deadlines(
    link: &mut Link,
    name: &[u8],
    pairs: &[(Bytes, Bytes)],
) -> Result<Option<Vec<Field>>, LinkError> {
    let count = pairs.len().to_string();
    let mut words: Vec<&[u8]> = vec![b"HPEXPIRETIME", name, b"FIELDS", count.as_bytes()];
    words.extend(pairs.iter().map(|(field, _)| &field[..]));
    let fields = pairs.iter().cloned().map(Field::from);
    let timed = |(field, time): (Field, Reply)| match time {
        Reply::Int(at_ms @ -1..) => Some(Field {
            deadline_ms: at_ms.try_into().ok(),
            ..field
        }),
        _ => None,
    };
    match link.ask(&words)? {
        Reply::Array(times) => Ok(Some(fields.zip(times).filter_map(timed).collect())),
        reply if has_other_type(&reply) => Ok(None),
        other => Err(link.unexpected("HPEXPIRETIME", &other)),
    }
}
