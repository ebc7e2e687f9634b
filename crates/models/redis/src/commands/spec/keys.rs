//! Where a command's keys are.

use super::{Spec, Words};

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
pub const fn behind(word: &'static str, at: i32, flags: &'static str) -> KeySpec {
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

impl Spec {
    /// Of the keys at fixed positions, the first, the last and the step between them. All are zero without any.
    #[must_use]
    pub fn key_range(&self) -> (i32, i32, i32) {
        let ranges = self.keys.iter().map_while(|keys| match keys.find {
            Find::Range { last, step } => Some((keys.at, last, step)),
            _ => None,
        });
        ranges
            .reduce(|(first, ..), (_, last, step)| (first, last, step))
            .unwrap_or_default()
    }

    /// The positions of the keys of a request whose arity fits. `None` if there are fewer keys than it says.
    #[must_use]
    pub fn key_places(&self, args: &dyn Words) -> Option<Vec<usize>> {
        let mut places = Vec::new();
        self.each_key(args, |at, _| places.push(at))?;
        Some(places)
    }

    /// Calls `found` with the position and the declared flags of each key. `None` as above.
    pub fn each_key(&self, args: &dyn Words, mut found: impl FnMut(usize, &'static str)) -> Option<()> {
        let count = args.count();
        for keys in self.keys {
            let at = keys.at as usize;
            let mut found = |at| found(at, keys.flags);
            match keys.find {
                Find::Range { last, step } => {
                    let end = if last < 0 {
                        count.saturating_add_signed(last as isize + 1)
                    } else {
                        last as usize + 1
                    };
                    (at..end).step_by(step as usize).for_each(found);
                }
                Find::Counted => {
                    let keys = usize::try_from(args.int(at).ok()?).ok()?;
                    let end = (at + 1).checked_add(keys).filter(|end| *end <= count)?;
                    (at + 1..end).for_each(found);
                }
                Find::Streams => {
                    let mut at = 1;
                    // The value of an option may be the word, too.
                    while !args.is(at, "streams") {
                        let options = [("group", 3), ("count", 2), ("block", 2), ("noack", 1)];
                        at += options.iter().find(|(word, _)| args.is(at, word))?.1;
                    }
                    let words = Some(count - at - 1).filter(|words| words.is_multiple_of(2))?;
                    (at + 1..=at + words / 2).for_each(found);
                }
                Find::Unknown("") => {}
                Find::Behind(word) | Find::Unknown(word) => {
                    let words = (at..count.saturating_sub(1)).filter(|at| args.is(*at, word));
                    words.for_each(|at| found(at + 1));
                }
            }
        }
        Some(())
    }
}
