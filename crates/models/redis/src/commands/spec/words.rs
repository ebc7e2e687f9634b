//! Access to a request's arguments, wherever they are stored.

use bytes::Bytes;

use crate::commands::Failure;
use crate::text::integer;

/// The arguments of a request, in a connection's input or in an entry of the log. The first one is the command's name.
pub trait Words {
    /// The number of arguments.
    fn count(&self) -> usize;

    /// The argument at this index, which must exist.
    fn word(&self, at: usize) -> &[u8];

    /// Like [`Self::word`], as `Bytes` that share the request's buffer.
    fn shared(&self, at: usize) -> Bytes;

    /// Like [`Self::word`], as an error message quotes it.
    fn quoted(&self, at: usize) -> Vec<u8>;
}

impl dyn Words + '_ {
    /// The command's name, in lower case.
    pub(crate) fn name(&self) -> String {
        String::from_utf8_lossy(self.word(0)).to_ascii_lowercase()
    }

    /// Whether the argument exists and equals `word`, ignoring case.
    pub(crate) fn is(&self, at: usize, word: &str) -> bool {
        at < self.count() && self.word(at).eq_ignore_ascii_case(word.as_bytes())
    }

    pub(crate) fn int(&self, at: usize) -> Result<i64, Failure> {
        let word = (at < self.count()).then(|| self.word(at));
        word.and_then(integer::parse).ok_or(Failure::NOT_AN_INTEGER)
    }
}
