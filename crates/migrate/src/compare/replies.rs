//! Helpers with which `compare` takes RESP replies apart, as it reads values in pages. A reply of another shape gives `None`.

use bytes::Bytes;
use quorate_client::resp::Reply;

use crate::stream::{Id, parse_id};

pub(super) fn items(reply: &Reply) -> Option<&[Reply]> {
    let Reply::Array(items) = reply else { return None };
    Some(items)
}

pub(super) fn all<T>(reply: &Reply, one: impl Fn(&Reply) -> Option<T>) -> Option<Vec<T>> {
    items(reply)?.iter().map(one).collect()
}

pub(super) fn field<'r>(reply: &'r Reply, name: &str) -> Option<&'r Reply> {
    let mut pairs = items(reply)?.as_chunks().0.iter();
    pairs.find_map(|[of, value]| (string(of)? == name).then_some(value))
}

pub(super) fn string(reply: &Reply) -> Option<Bytes> {
    let Reply::Bulk(bytes) = reply else { return None };
    Some(Bytes::copy_from_slice(bytes))
}

pub(super) fn int(reply: &Reply) -> Option<i64> {
    let Reply::Int(number) = reply else { return None };
    Some(*number)
}

pub(super) fn id(reply: &Reply) -> Option<Id> {
    parse_id(&string(reply)?)
}

pub(super) fn is_too_long(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(why) if why.starts_with(quorate_text::phrases::REPLY_TOO_LONG))
}

pub(super) fn has_other_type(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(why) if why.starts_with("WRONGTYPE"))
}
