//! Reads the history of changes of an etcd key space, a page at a time. A watch is nothing but a cursor into it, so no
//! event can be lost on its way.
//!
//! The cursor is an `EventId`: a revision, and a position among its events. A compaction only records a revision, and a
//! *sweep* removes the older events later. A query that `follows` keeps up with the writes, and may read events until the
//! sweep has removed them.

use std::ops::Range;

use prost::Message;
use quorate_storage::engine::{EngineError, View};

use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::messages::etcd::{Event, EventType, KeyValue};
use crate::messages::inner::{EventsPage, EventsQuery, State};
use crate::range::page_bytes;
use crate::rows::{Change, EventId, Record, Rows};

/// What looking at an event counts towards the size of a page. It bounds the work for a watch that matches few keys.
const SCAN_BYTES: usize = 64;
/// `few_changes` may always look at this many keys and versions, because even a single revision may have very many events.
const LOOKUPS_MIN: usize = 16;

type Changes<'a> = Box<dyn Iterator<Item = Result<(EventId, Change), EngineError>> + 'a>;

/// The events from the query's cursor on. If that is compacted, the page has no events, and its `next_revision` is 0.
///
/// A page has whole revisions, or a part of a single one. So a watch can send each page, or each revision, by itself.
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
        state.sweep_cursor().max(EventId::first_of(state.recovered_at))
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
    let changes: Changes<'_> = match few_changes(view, rows, query, start..end)? {
        Some(changes) => Box::new(changes.into_iter().map(Ok)),
        None => Box::new(rows.events(view, start, end)),
    };
    for found in changes {
        let (id, change) = found?;
        if id.revision > start.revision && (bytes >= page_bytes() || start.position > 0) {
            next = EventId::first_of(id.revision);
            let is_whole = |event: &Event| event.kv.iter().all(|pair| pair.mod_revision < id.revision);
            page.events.truncate(page.events.partition_point(is_whole));
            break;
        } else if bytes >= page_bytes() {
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

/// Finds the changes of a watch's keys by their versions, so that it does not pay for the events of all other keys. `None`
/// if they are so many that going through the events is about as fast.
fn few_changes(
    view: &dyn View,
    rows: &Rows,
    query: &EventsQuery,
    ids: Range<EventId>,
) -> Result<Option<Vec<(EventId, Change)>>, EngineError> {
    if ids.is_empty() || query.follows {
        return Ok(None);
    }
    let behind = (ids.end.revision - ids.start.revision) as usize;
    let (mut lookups, mut bytes) = (LOOKUPS_MIN + behind / 2, 0);
    let mut is_affordable = |row_bytes: usize| {
        (lookups, bytes) = (lookups - 1, bytes + SCAN_BYTES + row_bytes);
        lookups > 0 && bytes < page_bytes()
    };
    let mut changes = Vec::new();
    for head in rows.heads(view, Keys::of(&query.key, &query.range_end), false) {
        let (key, head) = head?;
        if !is_affordable(key.len()) {
            return Ok(None);
        } else if head.id < ids.start {
            continue;
        }
        for record in rows.records_since(view, &key, ids.start) {
            let Record { id, value_bytes, .. } = record?;
            if !is_affordable(key.len() + value_bytes as usize) {
                return Ok(None);
            }
            changes.extend(rows.event(view, id)?.map(|change| (id, change)));
        }
    }
    changes.sort_unstable_by_key(|(id, _)| *id);
    Ok(Some(changes))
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
