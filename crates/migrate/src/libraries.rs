//! Reads and writes Redis function libraries (FUNCTION DUMP and LOAD).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::commands::dump::libraries;

use crate::link::{Link, LinkError};

/// The code of each library, by its name.
#[derive(Default)]
pub(crate) struct Libraries(pub(crate) BTreeMap<String, Bytes>);

impl Libraries {
    /// Fetches a server's libraries. The inner error is the server's refusal.
    pub(crate) fn ask(link: &mut Link) -> Result<Result<Self, String>, LinkError> {
        let mut all = Self::default();
        match link.ask(&[b"FUNCTION", b"DUMP"])? {
            Reply::Bulk(dump) => all
                .restore(&dump.into())
                .map(|()| Ok(all))
                .ok_or_else(|| link.unreadable()),
            Reply::Error(why) if !LinkError::is_transient(&why) => Ok(Err(why)),
            other => Err(link.unexpected("FUNCTION DUMP", &other)),
        }
    }

    pub(crate) fn insert(&mut self, code: Bytes) {
        self.0.insert(name_of(&code), code);
    }

    pub(crate) fn restore(&mut self, dump: &Bytes) -> Option<()> {
        libraries::read(dump)
            .ok()?
            .into_iter()
            .for_each(|code| self.insert(code));
        Some(())
    }

    /// Replays a FUNCTION command of an append-only file. Returns `None` if it is unknown or invalid.
    pub(crate) fn replay(&mut self, words: &[Bytes]) -> Option<()> {
        match (&words.get(1)?.to_ascii_uppercase()[..], &words[2..]) {
            (b"FLUSH", _) => self.0.clear(),
            (b"DELETE", [name]) => _ = self.0.remove(&name.escape_ascii().to_string()),
            (b"LOAD", [.., code]) => self.insert(code.clone()),
            (b"RESTORE", [dump, policy @ ..]) => {
                if policy.iter().any(|word| word.eq_ignore_ascii_case(b"flush")) {
                    self.0.clear();
                }
                self.restore(dump)?;
            }
            _ => return None,
        }
        Some(())
    }
}

/// Extracts a library's name from its first line, `#!lua name=…`.
pub(crate) fn name_of(code: &[u8]) -> String {
    let word = code
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty())
        .nth(1);
    let name = word
        .and_then(|word| word.split(|byte| *byte == b'=').nth(1))
        .unwrap_or(b"?");
    let unquoted = Vec::from_iter(name.iter().copied().filter(|byte| !b"\"'".contains(byte)));
    unquoted.escape_ascii().to_string()
}

/// The FUNCTION LOAD command for a library.
pub(crate) fn load(code: Bytes, replaces: bool) -> Vec<Bytes> {
    let words = ["FUNCTION", "LOAD"]
        .into_iter()
        .chain(replaces.then_some("REPLACE"));
    words.map(Bytes::from).chain([code]).collect()
}
