//! Reads the history of changes. A watch is nothing but a cursor into it, so no event can be lost on its way.

use prost::Message;
use quorate_storage::engine::{EngineError, View};

use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::messages::etcd::{Event, EventType, KeyValue};
use crate::messages::inner::{EventsPage, EventsQuery, State};
use crate::range::page_bytes;
use crate::rows::{Change, EventId, Rows};

/// What looking at an event counts towards the size of a page. It bounds the work for a watch that matches few keys.
const SCAN_BYTES: usize = 64;

/// The events from the query's cursor on. If that is compacted, the page has no events, and its `next_revision` is 0.
pub(crate) fn page(
    view: &dyn View,
    rows: &Rows,
    state: &State,
    query: &EventsQuery,
) -> Result<EventsPage, Stop> {
    let start = EventId {
        revision: query.revision,
        position: query.position,
    };
    let mut page = EventsPage {
        state: Some(state.clone()),
        ..EventsPage::default()
    };
    // Without this exception, a compaction right after a write would cancel watches that are only a moment behind.
    let oldest = if query.follows {
        state.sweep_cursor()
    } else {
        EventId::first_of(state.first_event())
    };
    if start.revision <= 0 {
        return Err(Error::Malformed.into());
    } else if start < oldest {
        return Ok(page);
    }
    let (keys, end) = (
        Keys::of(&query.key, &query.range_end),
        EventId::first_of(state.revision + 1),
    );
    let (mut next, mut bytes) = (end.max(start), 0);
    for found in rows.events(view, start, end) {
        let (id, change) = found?;
        if bytes >= page_bytes() {
            next = id;
            break;
        }
        bytes += SCAN_BYTES;
        if keys.contains(&change.key) {
            // The previous pair is that of the revision before, which must be readable.
            let has_previous = query.prev_kv && (query.follows || id.revision > state.compacted);
            let event = event(view, rows, id, &change, has_previous)?;
            bytes += event.encoded_len();
            page.events.push(event);
        }
    }
    (page.next_revision, page.next_position) = (next.revision, next.position);
    Ok(page)
}

fn event(
    view: &dyn View,
    rows: &Rows,
    id: EventId,
    change: &Change,
    has_previous: bool,
) -> Result<Event, EngineError> {
    let key = &change.key;
    let pair = match change.is_delete {
        true => KeyValue {
            key: key.clone(),
            mod_revision: id.revision,
            ..KeyValue::default()
        },
        false => rows.version(view, key, id)?,
    };
    let previous = match change
        .replaced
        .filter(|_| has_previous && pair.create_revision != id.revision)
    {
        Some((replaced, _)) if replaced.revision < id.revision => Some(replaced),
        Some(_) => rows
            .record_at(view, key, id.revision - 1)?
            .map(|record| record.id),
        None => None,
    };
    Ok(Event {
        r#type: if change.is_delete {
            EventType::DELETE
        } else {
            EventType::PUT
        },
        kv: Some(pair),
        prev_kv: previous.map(|id| rows.version(view, key, id)).transpose()?,
    })
}
