//! Where a command's keys are.

/// Where some of a command's keys are.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// Redis's flags, which say what is done to them. Separated by spaces.
    pub flags: &'static str,
    /// Where the search begins.
    pub at: i32,
    /// How they are found from there.
    pub find: Find,
    /// What COMMAND INFO remarks.
    pub notes: &'static str,
}

/// How the keys of a [`KeySpec`] are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Find {
    /// They follow each other.
    Range {
        /// The last position. A negative one counts from the end.
        last: i32,
        /// From one key to the next.
        step: i32,
    },
    /// The argument is the number of keys, which follow it.
    Counted,
    /// The first half of the arguments behind STREAMS.
    Streams,
    /// One key behind each such word from there on.
    Behind(&'static str),
    /// The same, but COMMAND INFO does not tell how the key is found. No word: no key.
    Unknown(&'static str),
}

/// One key.
#[must_use]
pub const fn key(at: i32, flags: &'static str) -> KeySpec {
    key_range(at, at, 1, flags)
}

/// All arguments from there on.
#[must_use]
pub const fn keys_from(at: i32, flags: &'static str) -> KeySpec {
    key_range(at, -1, 1, flags)
}

/// See [`Find::Range`].
#[must_use]
pub const fn key_range(at: i32, last: i32, step: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Range { last, step }, flags)
}

/// See [`Find::Counted`].
#[must_use]
pub const fn counted(at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Counted, flags)
}

/// See [`Find::Streams`].
#[must_use]
pub const fn streams(at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Streams, flags)
}

/// See [`Find::Behind`].
#[must_use]
pub const fn after(word: &'static str, at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Behind(word), flags)
}

/// See [`Find::Unknown`]. The search begins behind the first key, whose name may be the word.
#[must_use]
pub const fn unknown(word: &'static str, flags: &'static str) -> KeySpec {
    KeySpec::new(2, Find::Unknown(word), flags)
}

impl KeySpec {
    const fn new(at: i32, find: Find, flags: &'static str) -> Self {
        Self {
            flags,
            at,
            find,
            notes: "",
        }
    }

    /// With a remark.
    #[must_use]
    pub const fn notes(self, notes: &'static str) -> Self {
        Self { notes, ..self }
    }
}
