//! Reads a shard of Redis's keys that no replica serves, with the answers that a backup would get from its leader.

use bytes::Bytes;
use quorate_model_common::layout::malformed;
use quorate_model_redis::backup::{self, Cursor};
use quorate_model_redis::commands::dump::libraries;
use quorate_model_redis::request::{Internal, Step, wire};
use quorate_model_redis::{self as kv, Read, ReadTime};
use quorate_proto::{Answer, ForwardBody, Token};
use quorate_storage::engine::{EngineError, View};

use crate::records::descriptor::{Applied, Descriptor};

fn time_of(applied: Applied, wall_ms: u64) -> ReadTime {
    ReadTime {
        shard_ms: applied.stamp_ms,
        wall_ms,
    }
}

/// The pages of records of a shard of Redis's keys, without what has expired at `wall_ms`.
pub(crate) fn pages<'a>(
    view: &'a dyn View,
    (of, applied): (&'a Descriptor, Applied),
    wall_ms: u64,
) -> impl Iterator<Item = Result<Bytes, EngineError>> + 'a {
    let state = (of.spaces(), time_of(applied, wall_ms));
    let mut cursor = Some(Cursor::first(of.span.first_slot()));
    std::iter::from_fn(move || {
        let page = backup::page(view, state, &of.span.slots(), &cursor.take()?);
        Some(page.map(|page| {
            cursor = page.next;
            page.records
        }))
    })
}

/// The payload of FUNCTION DUMP, if the shard has any library.
pub(crate) fn functions(
    view: &dyn View,
    (of, applied): (&Descriptor, Applied),
) -> Result<Option<Bytes>, EngineError> {
    let step = Step::on_libraries(Internal::ShowLibraries, false, ["dump".into()]);
    let time = time_of(applied, applied.stamp_ms);
    if let ForwardBody::Read(query) = wire::encode_step(0, step)
        && let Read::Answer(Answer::Reply(reply)) = kv::query(view, of.spaces(), time, &query)?
        && let Some(Token::Bulk(dump)) = reply.tokens().next()
        && let Ok(codes) = libraries::read(&dump)
    {
        return Ok((!codes.is_empty()).then_some(dump));
    }
    Err(malformed("libraries of functions"))
}
