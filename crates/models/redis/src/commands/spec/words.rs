//! A request's arguments, wherever they lie.

use bytes::Bytes;

use crate::error::Failure;
use crate::text::integer;

/// The arguments of a request, in a connection's input or in an entry of the log. The first one is the command's name.
pub trait Words {
    /// How many there are.
    fn count(&self) -> usize;

    /// One that is there.
    fn word(&self, at: usize) -> &[u8];

    /// The same, sharing its memory.
    fn shared(&self, at: usize) -> Bytes;

    /// The same, as an error quotes it.
    fn quoted(&self, at: usize) -> Vec<u8>;
}

impl dyn Words + '_ {
    /// The command's name, in lower case.
    pub(crate) fn name(&self) -> String {
        String::from_utf8_lossy(self.word(0)).to_ascii_lowercase()
    }

    /// Whether an argument is there, and is this word in any case.
    pub(crate) fn is(&self, at: usize, word: &str) -> bool {
        at < self.count() && self.word(at).eq_ignore_ascii_case(word.as_bytes())
    }

    pub(crate) fn int(&self, at: usize) -> Result<i64, Failure> {
        let word = (at < self.count()).then(|| self.word(at));
        word.and_then(integer::parse).ok_or(Failure::NOT_AN_INTEGER)
    }
}
