//! The flags of a [`KeyEventsSetting`](crate::KeyEventsSetting), and their letters.

/// The flag letters, in the order in which Redis lists them. `A` stands for the first ten.
const LETTERS: &[u8; 14] = b"g$lshzxetdnKEm";
const ALL: u16 = (1 << 10) - 1;
const NEW: u16 = 1 << 10;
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
