//! Recognizes the stream state that only [`Redis8Behavior`](quorate_proto::Feature::Redis8Behavior) writes, and that
//! older releases would misread.

use bytes::Bytes;

use super::codec::{BY_AGE, BY_MESSAGE, BY_PRODUCER, BY_TIME, CONSUMER, Decoder, GROUP, PENDING};
use super::groups::Claims;
use super::table::Table;
use super::{Consumer, Delivery, Group, Idempotence, Stream};
use crate::collections::Collection as _;

/// Whether the payload of a stream's key has such state: in its head, or in the rows that a small stream holds inline.
pub(crate) fn is_redis_8_payload(payload: &Bytes) -> bool {
    Stream::decode(payload, 0).is_ok_and(|stream| {
        stream.idempotence != Idempotence::default()
            || matches!(&stream.table, Table::Small(rows) if rows.iter().any(|(name, row)| is_redis_8_row(name, row)))
    })
}

/// Whether a row of a collection is such state. The type of the collection need not be known: only in a stream do names
/// begin with these letters. The others begin with a byte up to 65 or from 127 on.
pub(crate) fn is_redis_8_row(name: &[u8], row: &Bytes) -> bool {
    match name.first().copied() {
        Some(BY_TIME | BY_PRODUCER | BY_MESSAGE | BY_AGE) => true,
        Some(GROUP) => {
            Group::decode(Bytes::new(), row.clone()).is_ok_and(|group| group.claims != Claims::default())
        }
        Some(CONSUMER) => Consumer::decode(b"", Bytes::new(), row.clone())
            .is_ok_and(|consumer| consumer.active_ms != Some(consumer.seen_ms)),
        Some(PENDING) => {
            let mut row = Decoder(row.clone());
            let after_ordinal = row.number().and_then(|_| Delivery::decode(&mut row));
            after_ordinal.is_ok_and(|delivery| delivery.consumer.is_none())
        }
        _ => false,
    }
}
