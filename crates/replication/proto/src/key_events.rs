//! The flags of a [`KeyEventsSetting`](crate::KeyEventsSetting) with their letters, and the messages that subscribers get
//! for an event.

use bytes::Bytes;

use crate::Publication;

/// The flag letters, in the order in which Redis lists them. `A` stands for the first ten.
const LETTERS: &[u8; 16] = b"g$lshzxetdnKEmST";
const ALL: u16 = (1 << 10) - 1;
const NEW: u16 = 1 << 10;
const BY_KEY: u16 = 1 << 11;
const BY_EVENT: u16 = 1 << 12;
const FIELDS_BY_KEY: u16 = 1 << 14;
const FIELDS_BY_EVENT: u16 = 1 << 15;

/// A value of `notify-keyspace-events`: a bit for each letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeyEvents(pub u16);

impl KeyEvents {
    /// `None` if a letter is unknown. So are Redis's `m`, `o`, `c`, `I` and `V`, because those events are not published.
    /// `a` and `e` are accepted: they are for arrays and eviction, whose events cannot occur.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let bits = |letter: &u8| match letter {
            b'A' => Some(ALL),
            b'a' => Some(0),
            b'm' => None,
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

    /// Whether events go out with the fields that they concern, to `__subkeyspace@…` or `__subkeyevent@…`.
    #[must_use]
    pub fn has_fields(self) -> bool {
        self.0 & (FIELDS_BY_KEY | FIELDS_BY_EVENT) != 0
    }
}

impl std::fmt::Display for KeyEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let has_all = self.0 & ALL == ALL;
        // With an A, Redis does not list the n, although A does not include it.
        let rest = if has_all { self.0 & !ALL & !NEW } else { self.0 };
        let letters = LETTERS.iter().enumerate().filter(|(at, _)| rest & 1 << at != 0);
        let letters: String = letters.map(|(_, letter)| char::from(*letter)).collect();
        write!(f, "{}{letters}", if has_all { "A" } else { "" })
    }
}

/// One of the channels on which an event is published.
#[derive(Clone, Copy, Debug)]
pub struct Notification<'p> {
    /// The database of the key.
    pub database: u8,
    /// The channel's flag in [`KeyEvents`].
    flag: u16,
    event: &'p [u8],
    key: &'p [u8],
    fields: &'p [Bytes],
}

impl Publication {
    /// The notifications that a setting makes of this publication. There are none unless it is an event.
    pub fn notifications(&self, setting: KeyEvents) -> impl Iterator<Item = Notification<'_>> {
        let (flags, database, event, key, fields): (_, _, &[u8], &[u8], &[Bytes]) = match self {
            Self::KeyEvent { database, event, key } => ([BY_KEY, BY_EVENT], *database, event, key, &[]),
            Self::FieldEvent {
                database,
                event,
                key,
                fields,
            } => ([FIELDS_BY_KEY, FIELDS_BY_EVENT], *database, event, key, fields),
            Self::Message { .. } | Self::Read { .. } | Self::Overdue(_) => ([0; 2], 0, &[], &[], &[]),
        };
        let enabled = flags.into_iter().filter(move |flag| setting.0 & flag != 0);
        enabled.map(move |flag| Notification {
            database,
            flag,
            event,
            key,
            fields,
        })
    }
}

impl Notification<'_> {
    /// The channel's name, for a subscriber that knows the database by this number.
    #[must_use]
    pub fn channel(&self, database: u8) -> Vec<u8> {
        let (kind, name) = match self.flag {
            BY_KEY => ("keyspace", self.key),
            BY_EVENT => ("keyevent", self.event),
            FIELDS_BY_KEY => ("subkeyspace", self.key),
            _ => ("subkeyevent", self.event),
        };
        [format!("__{kind}@{database}__:").as_bytes(), name].concat()
    }

    /// The message: the event or the key, whichever the channel does not name, and any fields.
    #[must_use]
    pub fn payload(&self) -> Vec<u8> {
        let counted = |name: &[u8]| [format!("{}:", name.len()).as_bytes(), name].concat();
        let fields = || Vec::from_iter(self.fields.iter().map(|field| counted(field))).join(&b',');
        match self.flag {
            BY_KEY => self.event.to_vec(),
            BY_EVENT => self.key.to_vec(),
            FIELDS_BY_KEY => [self.event.to_vec(), fields()].join(&b'|'),
            _ => [counted(self.key), fields()].join(&b'|'),
        }
    }
}
