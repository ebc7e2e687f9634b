//! Keyspace notifications: Redis's `notify-keyspace-events`. Commands collect them in `Keys::publications`, next to
//! the messages of PUBLISH.

use bytes::Bytes;
use quorate_proto::{KeyEvents, Publication};
use quorate_storage::engine::EngineError;

use super::Keys;

/// A class of events. Its value is the number of its bit in [`KeyEvents`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    Generic,
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Expired,
    Stream = 8,
    Module = 9,
    New = 10,
}

impl Class {
    const fn bit(self) -> u16 {
        1 << self as u16
    }

    pub(crate) fn is_in(self, events: KeyEvents) -> bool {
        events.0 & self.bit() != 0 && (events.by_key() || events.by_event())
    }
}

impl Keys<'_, '_> {
    /// Publishes an event for a key of the selected database, if its class is enabled. The event is rolled
    /// back if the command fails.
    #[inline]
    pub(crate) fn notify(&mut self, class: Class, event: &'static str, key: &[u8]) {
        if class.is_in(self.key_events) {
            self.publications.push(Publication::KeyEvent {
                database: self.database,
                event: Bytes::from_static(event.as_bytes()),
                key: Bytes::copy_from_slice(key),
            });
        }
    }

    /// Whether the events of hashes are also published with their fields.
    pub(crate) fn notifies_fields(&self) -> bool {
        self.key_events.0 & Class::Hash.bit() != 0 && self.key_events.has_fields()
    }

    /// Like [`Self::notify`], for an event that concerns these fields of a hash.
    pub(crate) fn notify_fields<'f>(
        &mut self,
        event: &'static str,
        key: &[u8],
        fields: impl IntoIterator<Item = &'f Bytes>,
    ) {
        self.notify(Class::Hash, event, key);
        if self.notifies_fields() {
            self.publications.push(Publication::FieldEvent {
                database: self.database,
                event: Bytes::from_static(event.as_bytes()),
                key: Bytes::copy_from_slice(key),
                // Copied, because a slice would pin the whole buffer that the log entry was read into.
                fields: Vec::from_iter(fields.into_iter().map(|field| Bytes::copy_from_slice(field))),
            });
        }
    }

    /// Publishes `new`. It precedes the event of the command that creates the key.
    #[inline]
    pub(crate) fn notify_new(&mut self, key: &[u8]) {
        self.notify(Class::New, "new", key);
    }

    #[inline]
    pub(crate) fn notify_expired(&mut self, key: &[u8]) {
        self.notify(Class::Expired, "expired", key);
    }

    /// Publishes the events for the old value of a key that a *blind* write, which does not read the key, replaces.
    /// This must not change any row: replicas learn of the setting at different times, and must still store the same
    /// bytes.
    ///
    /// Returns whether the key is new, if an enabled event depends on that.
    #[inline]
    pub(crate) fn notify_unread(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        if self.key_events.0
            & (Class::Expired.bit() | Class::New.bit() | Class::Hash.bit() | Class::Generic.bit())
            == 0
        {
            return Ok(false);
        }
        self.use_clock_of(key);
        match self.load_even_expired(&self.location.data_key(key))? {
            Some(old) if old.has_ended(self.read_time()) => self.notify_expired(key),
            Some(old) => {
                self.notify_due_fields(key, &old, self.now_ms())?;
                return Ok(old.has_no_field_left(self.now_ms()));
            }
            None => {}
        }
        Ok(true)
    }

    /// Publishes the events for a result that has replaced a key. `event` is `None` if the result was empty.
    pub(crate) fn notify_stored(
        &mut self,
        key: &[u8],
        was_there: bool,
        event: Option<(Class, &'static str)>,
    ) {
        match event {
            Some((class, event)) => {
                if !was_there {
                    self.notify_new(key);
                }
                self.notify(class, event, key);
            }
            None if was_there => self.notify(Class::Generic, "del", key),
            None => {}
        }
    }
}
