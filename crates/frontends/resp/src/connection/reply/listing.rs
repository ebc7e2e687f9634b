//! Encodes the controller's listings (QUORATE MAP, REGISTRY and others) as RESP. The *controller* is the
//! shard that manages the cluster. A *listing* is a table that it reports to operators, such as that of all
//! shards or all nodes.

use bytes::Bytes;
use quorate_api::{Field, Listing};

use crate::wire::Writer;

/// Decodes the controller's answer, and writes it.
pub(crate) fn write_answer(listing: Listing, bytes: &Bytes, writer: &mut Writer<'_>) {
    match listing.read(bytes) {
        Ok(field) => write_field(field, writer),
        Err(text) => writer.error(text.as_bytes()),
    }
}

/// Writes a field of a listing, with all that it contains.
pub fn write_field(field: Field, writer: &mut Writer<'_>) {
    match field {
        Field::Number(Some(number)) => writer.int(i64::try_from(number).unwrap_or(i64::MAX)),
        Field::Number(None) => writer.null(),
        Field::Text(text) => writer.bulk(&text),
        Field::Numbers(numbers) => {
            writer.array(numbers.len());
            numbers.into_iter().for_each(|number| writer.int(number as i64));
        }
        Field::Texts(texts) => {
            writer.array(texts.len());
            texts.iter().for_each(|text| writer.bulk(text));
        }
        Field::Row(row) => {
            writer.map(row.len());
            for (name, field) in row {
                writer.bulk(name.as_bytes());
                write_field(field, writer);
            }
        }
        Field::Rows(rows) => {
            writer.array(rows.len());
            rows.into_iter()
                .for_each(|row| write_field(Field::Row(row), writer));
        }
    }
}
