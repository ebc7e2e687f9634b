//! An online linearizability checker for a key that is only appended to, like Jepsen's list-append workload. Each
//! append adds a unique token of fixed width, so the value's length is its version. A history is linearizable exactly
//! if:
//!
//! - All values seen are prefixes of one list, which has no duplicate and no refused token.
//! - No operation sees an older version than an operation that ended before it began, and an append creates a newer
//!   one.

use std::collections::BTreeMap;

use super::{LINEARIZABLE, OUTCOME};
use crate::violation::Violation;

/// Bytes of a token.
const TOKEN_BYTES: usize = 4;

/// What is known of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    /// In flight, or with an unknown outcome.
    Open,
    Acknowledged,
    Refused,
}

#[derive(Clone, Copy, Debug)]
struct Append {
    /// The newest version that had been seen when it began.
    floor: usize,
    fate: Fate,
    /// The token's position in the list, once known.
    position: Option<usize>,
}

/// What is known of a list's history.
#[derive(Debug, Default)]
pub(crate) struct List {
    appends: BTreeMap<u32, Append>,
    /// The longest content seen.
    known: Vec<u32>,
    /// The tokens by acknowledged position, which may be beyond the end of `known`.
    places: BTreeMap<usize, u32>,
    /// The newest version that an ended operation saw.
    newest: usize,
}

impl List {
    /// The lowest version that an operation which begins now may see.
    pub(crate) fn floor(&self) -> usize {
        self.newest
    }

    pub(crate) fn begin_append(&mut self, token: u32) {
        self.appends.insert(
            token,
            Append {
                floor: self.newest,
                fate: Fate::Open,
                position: None,
            },
        );
    }

    fn stands(&mut self, token: u32, position: usize) -> Result<(), Violation> {
        let Some(append) = self.appends.get_mut(&token) else {
            let detail = format!("token {token}, which nobody appended, stands at {position}");
            return Violation::err(LINEARIZABLE, detail);
        };
        if append.fate == Fate::Refused {
            let detail = format!("token {token} stands at {position} although it was said not to be applied");
            return Violation::err(OUTCOME, detail);
        }
        if let Some(first) = append.position.replace(position)
            && first != position
        {
            let detail = format!("token {token} stands at {first} and at {position}");
            return Violation::err(LINEARIZABLE, detail);
        }
        if position < append.floor {
            let detail = format!(
                "token {token} stands at {position}, but when its append began, {} tokens had been seen already",
                append.floor
            );
            return Violation::err(LINEARIZABLE, detail);
        }
        Ok(())
    }

    /// Checks an acknowledged append that returned the new length `bytes`.
    pub(crate) fn appended(&mut self, token: u32, bytes: i64) -> Result<(), Violation> {
        let version = bytes as usize / TOKEN_BYTES;
        if bytes <= 0 || !(bytes as usize).is_multiple_of(TOKEN_BYTES) {
            let detail = format!("the append of token {token} answers a length of {bytes}");
            return Violation::err(LINEARIZABLE, detail);
        }
        self.stands(token, version - 1)?;
        if let Some(append) = self.appends.get_mut(&token) {
            append.fate = Fate::Acknowledged;
        }
        let other = *self.places.entry(version - 1).or_insert(token);
        let seen = self.known.get(version - 1).copied().unwrap_or(other);
        if other != token || seen != token {
            let other = if other == token { seen } else { other };
            let detail = format!("tokens {token} and {other} both stand at {}", version - 1);
            return Violation::err(LINEARIZABLE, detail);
        }
        self.newest = self.newest.max(version);
        Ok(())
    }

    /// Checks an append that was reported as not applied.
    pub(crate) fn refused(&mut self, token: u32) -> Result<(), Violation> {
        let Some(append) = self.appends.get_mut(&token) else {
            return Ok(());
        };
        append.fate = Fate::Refused;
        match append.position {
            Some(position) => self.stands(token, position),
            None => Ok(()),
        }
    }

    /// Checks a read. `floor` is the result of `floor()` when it began.
    pub(crate) fn read(&mut self, floor: usize, content: &[u8]) -> Result<(), Violation> {
        let tokens: Vec<u32> = content
            .as_chunks::<TOKEN_BYTES>()
            .0
            .iter()
            .map(|token| u32::from_be_bytes(*token))
            .collect();
        if tokens.len() * TOKEN_BYTES != content.len() {
            let detail = format!("a read of {} bytes is no list of tokens", content.len());
            return Violation::err(LINEARIZABLE, detail);
        }
        if tokens.len() < floor {
            let detail = format!(
                "a read saw {} tokens; when it began, {floor} had been seen already (a stale read)",
                tokens.len()
            );
            return Violation::err(LINEARIZABLE, detail);
        }
        let common = tokens.len().min(self.known.len());
        if let Some(at) = (0..common).find(|at| tokens[*at] != self.known[*at]) {
            let detail = format!(
                "at {at} stands token {}, where {} was seen before",
                tokens[at], self.known[at]
            );
            return Violation::err(LINEARIZABLE, detail);
        }
        for (position, token) in tokens.iter().enumerate().skip(self.known.len()) {
            self.stands(*token, position)?;
            if let Some(place) = self.places.get(&position).filter(|place| *place != token) {
                let detail = format!("at {position} stands token {token}, where {place} was acknowledged");
                return Violation::err(LINEARIZABLE, detail);
            }
            self.known.push(*token);
        }
        self.newest = self.newest.max(tokens.len());
        Ok(())
    }

    /// Checks, after the final read, that no acknowledged append was lost.
    pub(crate) fn end(&self) -> Result<(), Violation> {
        for (token, append) in &self.appends {
            let there = append
                .position
                .is_some_and(|position| self.known.get(position) == Some(token));
            if append.fate == Fate::Acknowledged && !there {
                let detail = format!("token {token} was acknowledged and is not there in the end");
                return Violation::err("acknowledged writes are there in the end", detail);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(tokens: &[u32]) -> Vec<u8> {
        tokens.iter().flat_map(|token| token.to_be_bytes()).collect()
    }

    fn list(tokens: &[u32]) -> List {
        let mut list = List::default();
        for token in tokens {
            list.begin_append(*token);
        }
        list
    }

    #[test]
    fn a_history_that_fits_is_accepted() {
        let mut list = list(&[1, 2, 3]);
        assert_eq!(list.appended(2, 4), Ok(()));
        assert_eq!(list.read(0, &content(&[2])), Ok(()));
        let floor = list.floor();
        assert_eq!(list.appended(1, 12), Ok(()));
        assert_eq!(
            list.read(floor, &content(&[2, 3])),
            Ok(()),
            "it began before the last append ended"
        );
        assert_eq!(list.read(floor, &content(&[2, 3, 1])), Ok(()));
        assert_eq!(list.end(), Ok(()));
    }

    #[test]
    fn a_stale_read_is_seen() {
        let mut list = list(&[1, 2]);
        assert_eq!(list.appended(1, 4), Ok(()));
        let floor = list.floor();
        assert!(list.read(floor, &[]).is_err());
        list = self::list(&[1, 2]);
        assert_eq!(list.read(0, &content(&[1, 2])), Ok(()));
        let floor = list.floor();
        assert!(
            list.read(floor, &content(&[1])).is_err(),
            "older than another read"
        );
    }

    #[test]
    fn lost_repeated_swapped_and_made_up_tokens_are_seen() {
        assert!(list(&[1]).read(0, &content(&[1, 1])).is_err(), "twice");
        assert!(list(&[1]).read(0, &content(&[9])).is_err(), "never appended");
        let mut swapped = list(&[1, 2]);
        assert_eq!(swapped.read(0, &content(&[1, 2])), Ok(()));
        assert!(swapped.read(0, &content(&[2, 1])).is_err());
        let mut lost = list(&[1, 2]);
        assert_eq!(lost.appended(2, 8), Ok(()));
        assert!(
            lost.read(0, &content(&[2, 1])).is_err(),
            "not where it was acknowledged"
        );
        assert!(lost.end().is_err(), "not there in the end");
        let mut early = list(&[1]);
        assert_eq!(early.appended(1, 4), Ok(()));
        early.begin_append(2);
        assert!(
            early.appended(2, 4).is_err(),
            "before one that ended before it began"
        );
    }

    #[test]
    fn a_refused_append_that_is_applied_is_seen() {
        let mut early = list(&[1]);
        assert_eq!(early.refused(1), Ok(()));
        assert!(early.read(0, &content(&[1])).is_err());
        let mut late = list(&[1]);
        assert_eq!(late.read(0, &content(&[1])), Ok(()));
        assert!(late.refused(1).is_err());
    }
}
