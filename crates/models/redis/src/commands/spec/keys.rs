//! Key specifications: which arguments of a command are keys.

/// Where some of a command's keys are.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// Redis's flags for what the command does to these keys, separated by spaces.
    pub flags: &'static str,
    /// The index of the argument at which the search begins.
    pub at: i32,
    /// How the keys are found from there.
    pub find: Find,
    /// The notes that COMMAND INFO shows.
    pub notes: &'static str,
}

/// How the keys of a [`KeySpec`] are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Find {
    /// The keys are at regular intervals.
    Range {
        /// The last position. A negative one counts from the end.
        last: i32,
        /// The distance from one key to the next.
        step: i32,
    },
    /// The argument is the number of keys, which follow it.
    Counted {
        /// The distance from one key to the next.
        step: i32,
    },
    /// The first half of the arguments after STREAMS.
    Streams,
    /// The argument after each occurrence of this keyword.
    After(&'static str),
    /// Like [`Find::After`], but COMMAND INFO reports the position as unknown. An empty keyword finds no
    /// key.
    Unknown(&'static str),
}

/// One key.
#[must_use]
pub const fn key(at: i32, flags: &'static str) -> KeySpec {
    key_range(at, at, 1, flags)
}

/// All arguments from `at` on.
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
    KeySpec::new(at, Find::Counted { step: 1 }, flags)
}

/// Like [`counted`], with a value after each key.
#[must_use]
pub const fn counted_pairs(at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Counted { step: 2 }, flags)
}

/// See [`Find::Streams`].
#[must_use]
pub const fn streams(at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::Streams, flags)
}

/// See [`Find::After`].
#[must_use]
pub const fn after(word: &'static str, at: i32, flags: &'static str) -> KeySpec {
    KeySpec::new(at, Find::After(word), flags)
}

/// See [`Find::Unknown`]. The search begins after the first key, whose name may equal the keyword.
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

    /// Adds notes for COMMAND INFO.
    #[must_use]
    pub const fn notes(self, notes: &'static str) -> Self {
        Self { notes, ..self }
    }
}
