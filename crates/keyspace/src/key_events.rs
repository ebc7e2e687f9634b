//! Which events of keys are published: Redis's `notify-keyspace-events`.

use bytes::Bytes;
use quorate_proto::Publication;
use quorate_storage::engine::EngineError;

use crate::collections::Collection;
use crate::commands::Stop;
use crate::keys::{Keys, Opened};

/// A class of events. Its number is its place in [`LETTERS`].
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
    New = 10,
}

impl Class {
    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// In the order in which Redis lists them. `A` stands for the first ten.
const LETTERS: &[u8; 14] = b"g$lshzxetdnKEm";
const ALL: u16 = (1 << 10) - 1;
const BY_KEY: u16 = 1 << 11;
const BY_EVENT: u16 = 1 << 12;

/// A value of `notify-keyspace-events`: a bit for each letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeyEvents(pub u16);

impl KeyEvents {
    /// `None` if there is a letter that Redis does not have.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let bits = |letter: &u8| match letter {
            b'A' => Some(ALL),
            _ => LETTERS.iter().position(|of| of == letter).map(|at| 1 << at),
        };
        let all = letters
            .iter()
            .try_fold(0, |all, letter| Some(all | bits(letter)?));
        all.map(Self)
    }

    /// Whether events go to the channel of their key, `__keyspace@…`.
    #[must_use]
    pub fn by_key(self) -> bool {
        self.0 & BY_KEY != 0
    }

    /// Whether events go to the channel of their name, `__keyevent@…`.
    #[must_use]
    pub fn by_event(self) -> bool {
        self.0 & BY_EVENT != 0
    }

    pub(crate) fn has(self, class: Class) -> bool {
        self.0 & class.bit() != 0 && (self.by_key() || self.by_event())
    }
}

impl std::fmt::Display for KeyEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let has_all = self.0 & ALL == ALL;
        // Beside an A, Redis does not list the n, although A does not stand for it.
        let rest = if has_all {
            self.0 & !ALL & !Class::New.bit()
        } else {
            self.0
        };
        let letters = LETTERS.iter().enumerate().filter(|(at, _)| rest & 1 << at != 0);
        let letters: String = letters.map(|(_, letter)| char::from(*letter)).collect();
        write!(f, "{}{letters}", if has_all { "A" } else { "" })
    }
}

impl Keys<'_, '_> {
    /// Publishes an event of a key of the selected database, if its class is switched on. That is taken back if the
    /// command is refused.
    #[inline]
    pub(crate) fn notify(&mut self, class: Class, event: &'static str, key: &[u8]) {
        if self.key_events.has(class) {
            self.publications.push(Publication::KeyEvent {
                database: self.database,
                event: Bytes::from_static(event.as_bytes()),
                key: Bytes::copy_from_slice(key),
            });
        }
    }

    /// Publishes that a key comes into being, before the event of the command that makes it.
    #[inline]
    pub(crate) fn notify_new(&mut self, key: &[u8]) {
        self.notify(Class::New, "new", key);
    }

    #[inline]
    pub(crate) fn notify_expired(&mut self, key: &[u8]) {
        self.notify(Class::Expired, "expired", key);
    }

    /// Publishes what a write that reads nothing would have found. It only looks: replicas learn of the setting at
    /// different times, and must store the same.
    #[inline]
    pub(crate) fn notify_unread(&mut self, key: &[u8]) -> Result<(), EngineError> {
        if self.key_events.0 & (Class::Expired.bit() | Class::New.bit()) == 0 {
            return Ok(());
        }
        match self.load_even_expired(&self.home.data_key(key))? {
            Some(old) if !old.has_ended(self.read_time()) => return Ok(()),
            Some(_) => self.notify_expired(key),
            None => {}
        }
        self.notify_new(key);
        Ok(())
    }

    /// [`Keys::close`] with the command's event, and `del` behind it if nothing is left.
    pub(crate) fn close_with<T: Collection>(
        &mut self,
        key: &[u8],
        opened: Opened<T>,
        class: Class,
        event: &'static str,
    ) {
        let is_empty = opened.value.is_empty();
        self.close(key, opened);
        self.notify(class, event, key);
        if is_empty {
            self.notify(Class::Generic, "del", key);
        }
    }

    /// Stores the result of a command in place of what the key holds, with the command's event. An empty one removes the
    /// key, which is a `del`.
    pub(crate) fn store<T: Collection>(
        &mut self,
        key: &[u8],
        value: T,
        class: Class,
        event: &'static str,
    ) -> Result<(), Stop> {
        let was_there = self.delete(key)?;
        if !value.is_empty() {
            self.write_collection(key, &value, None);
        }
        self.notify_stored(key, was_there, (!value.is_empty()).then_some((class, event)));
        Ok(())
    }

    /// The events of a result that has replaced a key. An empty one has none of its own.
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
