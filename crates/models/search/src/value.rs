//! The values in the rows of a result, and in expressions.

use std::cmp::Ordering;

use bytes::Bytes;
use jiter::{Jiter, Peek};
use quorate_proto::ReplyWriter;
use serde::{Deserialize, Serialize};

use crate::number::{float, rounded};
use crate::schema::Source;

/// Values of different types sort in the order of the variants.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) enum Value {
    Number(f64),
    Text(Bytes),
    List(Vec<Value>),
    Null,
    /// The document has no such field. A reply leaves it out.
    #[default]
    Missing,
}

impl Value {
    /// The first of the values that a document has at a field or path. A JSON array or object stays JSON.
    pub(crate) fn first_of(source: Source, values: &[Bytes]) -> Self {
        let Some(value) = values.first() else {
            return Self::Missing;
        };
        let mut json = Jiter::new(value);
        let scalar = match (source, json.peek()) {
            (Source::Hash, _) | (_, Ok(Peek::Array | Peek::Object) | Err(_)) => None,
            (_, Ok(Peek::Null)) => Some(Self::Null),
            (_, Ok(peek @ (Peek::True | Peek::False))) => Some((peek == Peek::True).into()),
            (_, Ok(Peek::String)) => json.known_str().ok().map(|text| text.as_bytes().into()),
            (_, Ok(_)) => float(value).map(Self::Number),
        };
        scalar.unwrap_or_else(|| Self::Text(value.clone()))
    }

    pub(crate) fn is_absent(&self) -> bool {
        matches!(self, Self::Null | Self::Missing)
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Number(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(list) => !list.is_empty(),
            Self::Null | Self::Missing => false,
        }
    }

    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Text(text) => float(text),
            _ => None,
        }
    }

    pub(crate) fn as_text(&self) -> Option<Bytes> {
        match self {
            Self::Number(number) => Some(rounded(*number).into()),
            Self::Text(text) => Some(text.clone()),
            _ => None,
        }
    }

    /// The elements of a list, or else the value itself.
    pub(crate) fn elements(&self) -> &[Self] {
        match self {
            Self::List(list) => list,
            single => std::slice::from_ref(single),
        }
    }

    /// A copy that keeps no larger buffer alive, so that [`Self::bytes`] is true of it.
    pub(crate) fn detached(&self) -> Self {
        match self {
            Self::Text(text) => Self::from(&text[..]),
            Self::List(list) => Self::List(list.iter().map(Self::detached).collect()),
            other => other.clone(),
        }
    }

    /// About the memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.len(),
                Self::List(list) => list.iter().map(Self::bytes).sum(),
                _ => 0,
            }
    }

    /// The order of a sort. Absent values come last in both directions.
    pub(crate) fn sort_order(&self, other: &Self, is_descending: bool) -> Ordering {
        match (self.is_absent(), other.is_absent()) {
            (false, false) if is_descending => other.cmp(self),
            (false, false) => self.cmp(other),
            (own, others) => own.cmp(&others),
        }
    }

    pub(crate) fn write(&self, reply: &mut ReplyWriter) {
        match self {
            Self::List(list) => {
                reply.array(list.len());
                list.iter().for_each(|element| element.write(reply));
            }
            single => reply.bulk_or_nil(single.as_text().as_deref()),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Number(_) => 0,
            Self::Text(_) => 1,
            Self::List(_) => 2,
            Self::Null | Self::Missing => 3,
        }
    }
}

/// The JSON array of some JSON texts.
pub(crate) fn json_array(elements: &[Bytes]) -> Bytes {
    [b"[", &elements.join(&b',')[..], b"]"].concat().into()
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            // The sign of a NaN depends on the processor.
            (Self::Number(own), Self::Number(other)) => own
                .partial_cmp(other)
                .unwrap_or_else(|| own.is_nan().cmp(&other.is_nan())),
            (Self::Text(own), Self::Text(other)) => own.cmp(other),
            (Self::List(own), Self::List(other)) => own.cmp(other),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl From<bool> for Value {
    fn from(is_true: bool) -> Self {
        Self::Number(is_true.into())
    }
}

impl From<&[u8]> for Value {
    fn from(text: &[u8]) -> Self {
        Self::Text(Bytes::copy_from_slice(text))
    }
}
