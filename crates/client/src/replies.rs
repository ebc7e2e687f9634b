//! Converts RESP replies to Rust values. A reply of the wrong type is an error.

use bytes::Bytes;
use quorate_client_core::unexpected;

use crate::Error;
use crate::resp::Reply;

pub(crate) fn flag(reply: Reply) -> Result<bool, Error> {
    match reply {
        Reply::Int(number) => Ok(number == 1),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn int(reply: Reply) -> Result<i64, Error> {
    match reply {
        Reply::Int(number) => Ok(number),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn count(reply: Reply) -> Result<u64, Error> {
    let number = int(reply)?;
    u64::try_from(number).map_err(|_| unexpected(&Reply::Int(number)))
}

pub(crate) fn value(reply: Reply) -> Result<Option<Bytes>, Error> {
    match reply {
        Reply::Bulk(value) => Ok(Some(value.into())),
        Reply::Nil => Ok(None),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn string(reply: Reply) -> Result<Bytes, Error> {
    value(reply)?.ok_or_else(|| unexpected(&Reply::Nil))
}

/// The items of an array. Nil has none.
pub(crate) fn items(reply: Reply) -> Result<Vec<Reply>, Error> {
    match reply {
        Reply::Array(items) => Ok(items),
        Reply::Nil => Ok(Vec::new()),
        other => Err(unexpected(&other)),
    }
}

/// The items of an array of a known length.
pub(crate) fn tuple<const N: usize>(reply: Reply) -> Result<[Reply; N], Error> {
    items(reply)?
        .try_into()
        .map_err(|items| unexpected(&Reply::Array(items)))
}
