//! Reads the template hashes of Redis 8.10, which store their field names apart from their values.
//!
//! | type | layout |
//! | --- | --- |
//! | 29 | the names; a listpack of an unused id and the values |
//! | 30 | a listpack of a template's id and the values |
//! | 31 | the names; a string for each value |
//! | 32 | a template's id; a string for each value |
//!
//! The names are 0 and a listpack, or 1, a count and strings. An RDB file defines its templates before its keys.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Input, Reader};

use crate::item::{parse, weight};

const PACKED: u8 = 29;
const PACKED_BY_ID: u8 = 30;
const PLAIN: u8 = 31;
const PLAIN_BY_ID: u8 = 32;
pub(super) const ENCODINGS: RangeInclusive<u8> = PACKED..=PLAIN_BY_ID;

/// The limit on the names of all templates together, which stay in memory.
const NAMES_BYTES_MAX: usize = 1 << 30;

/// The field names of each template in a file, by its id.
#[derive(Default)]
pub(super) struct Templates {
    names: HashMap<u64, Arc<[Bytes]>>,
    bytes: usize,
}

/// A hash that is being read.
pub(super) struct TemplateHash {
    names: Arc<[Bytes]>,
    /// The values, if they came in a listpack.
    packed: Option<Vec<Bytes>>,
    next: usize,
}

impl Templates {
    /// Reads the definition of a template.
    pub(super) fn define(&mut self, reader: &mut Reader<impl Input>) -> Option<()> {
        reader.renew();
        let (id, names) = (reader.number()?, counted(reader)?);
        self.bytes += weight(names.len() + 1, reader.held()?.1);
        (self.names.insert(id, names.into()).is_none() && self.bytes <= NAMES_BYTES_MAX).then_some(())
    }

    /// Starts reading a hash. Also returns how many fields it has.
    pub(super) fn begin(&self, reader: &mut Reader<impl Input>, encoding: u8) -> Option<(TemplateHash, u64)> {
        reader.renew();
        let (names, packed) = match encoding {
            PACKED => (own_names(reader)?, Some(reader.listpack()?.get(1..)?.to_vec())),
            PACKED_BY_ID => {
                let all = reader.listpack()?;
                let (id, values) = all.split_first()?;
                (self.names.get(&parse(id)?)?.clone(), Some(values.to_vec()))
            }
            PLAIN => (own_names(reader)?, None),
            _ => (self.names.get(&reader.number()?)?.clone(), None),
        };
        let count = names.len();
        let is_valid = count > 0
            && reader.held().is_some()
            && packed.as_ref().is_none_or(|values| values.len() == count);
        is_valid.then_some((
            TemplateHash {
                names,
                packed,
                next: 0,
            },
            count as u64,
        ))
    }
}

impl TemplateHash {
    /// Reads the next field's name and value.
    pub(super) fn field(&mut self, reader: &mut Reader<impl Input>) -> Option<(Bytes, Bytes)> {
        let name = self.names.get(self.next)?.clone();
        let value = match &self.packed {
            Some(values) => values[self.next].clone(),
            None => reader.string()?,
        };
        self.next += 1;
        Some((name, value))
    }
}

fn own_names(reader: &mut Reader<impl Input>) -> Option<Arc<[Bytes]>> {
    match reader.number()? {
        0 => reader.listpack().map(Into::into),
        1 => counted(reader).map(Into::into),
        _ => None,
    }
}

fn counted(reader: &mut Reader<impl Input>) -> Option<Vec<Bytes>> {
    let count = reader.number()?;
    let name = |_| {
        reader
            .string()
            .filter(|_| reader.held().is_some_and(|(_, bytes)| bytes <= NAMES_BYTES_MAX))
    };
    (0..count).map(name).collect()
}
