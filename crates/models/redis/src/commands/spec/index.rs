//! A fast, case-insensitive lookup table for command names.

/// The longest name.
const NAME_BYTES_MAX: usize = 32;
const PLACES: usize = 1024;

/// An open-addressing hash table of names, ignoring case. Every request is looked up here, so short names are
/// compared as integers.
#[derive(Debug)]
pub struct Index<T> {
    /// Each name with its [`number`]. At least half of the places are empty.
    places: Vec<Option<(u64, &'static str, T)>>,
}

impl<T: Copy> Index<T> {
    /// An index of these names.
    ///
    /// # Panics
    ///
    /// If a name is there twice or too long, or if there are too many.
    pub fn new(named: impl Iterator<Item = (&'static str, T)>) -> Self {
        let mut index = Self {
            places: vec![None; PLACES],
        };
        for (count, (name, value)) in named.enumerate() {
            assert!(
                count < PLACES / 2 && name.len() <= NAME_BYTES_MAX,
                "the index cannot hold {name}"
            );
            assert!(index.get(name.as_bytes()).is_none(), "{name} is declared twice");
            let number = number(name.as_bytes());
            let mut at = first_place(number);
            while index.places[at].is_some() {
                at = (at + 1) % PLACES;
            }
            index.places[at] = Some((number, name, value));
        }
        index
    }

    /// Looks up a name.
    #[inline]
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<T> {
        if name.len() > NAME_BYTES_MAX {
            return None;
        }
        let wanted = number(name);
        let mut at = first_place(wanted);
        loop {
            let (number, known, value) = self.places[at]?;
            if number == wanted && (name.len() < 8 || name.eq_ignore_ascii_case(known.as_bytes())) {
                return Some(value);
            }
            at = (at + 1) % PLACES;
        }
    }
}

/// Packs the last eight bytes, in lower case, into an integer. A shorter name is prefixed by a 1, which makes
/// its number unique.
#[inline]
fn number(name: &[u8]) -> u64 {
    name.iter().fold(1, |number, byte| {
        number << 8 | u64::from(byte.to_ascii_lowercase())
    })
}

/// Fibonacci hashing.
#[inline]
fn first_place(number: u64) -> usize {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - PLACES.ilog2())) as usize
}
