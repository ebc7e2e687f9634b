//! The key spaces in which a user's rules apply: the rule `keyspaces=redis,raw,txn,etcd`.
//!
//! Rules name Redis's commands and key patterns, and say nothing about the protocol that they were meant for. So access to
//! the keys of TiKV's and etcd's clients is granted separately.

use std::fmt;

use quorate_proto::KeySpace;

use crate::rule::Problem;
use crate::selector::Selector;

/// How the rule begins.
pub(crate) const GRANT: &str = "keyspaces=";

/// `None` stands for Redis's keys and commands.
const SPACES: [Option<KeySpace>; 4] = [
    None,
    Some(KeySpace::Raw),
    Some(KeySpace::Txn),
    Some(KeySpace::Etcd),
];

/// Which of [`SPACES`] are granted; at least one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grants([bool; 4]);

fn name(space: Option<KeySpace>) -> &'static str {
    space.map_or("redis", KeySpace::name)
}

impl Grants {
    /// Parses a rule in lower case.
    pub(crate) fn parse(rule: &[u8]) -> Result<Self, Problem> {
        let names = rule.strip_prefix(GRANT.as_bytes()).ok_or(Problem::Grant)?;
        let mut granted = [false; 4];
        for given in names.split(|byte| *byte == b',') {
            let at = SPACES.iter().position(|space| name(*space).as_bytes() == given);
            granted[at.ok_or(Problem::Grant)?] = true;
        }
        Ok(Self(granted))
    }

    pub(crate) const ALL: Self = Self([true; 4]);

    /// The same with a key space added or taken away. `None` if none would be left.
    pub(crate) fn with(self, changed: KeySpace, is_granted: bool) -> Option<Self> {
        let granted = SPACES.map(|space| {
            if space == Some(changed) {
                is_granted
            } else {
                self.has(space)
            }
        });
        granted.contains(&true).then_some(Self(granted))
    }

    pub(crate) fn has(self, space: Option<KeySpace>) -> bool {
        SPACES.into_iter().zip(self.0).any(|pair| pair == (space, true))
    }

    /// The stored form: a selector without commands, whose only channel pattern is the rule. It allows nothing, and every
    /// release reads and keeps it. So grants can be made while an upgrade is held, and they survive a rollback.
    pub(crate) fn encode(self) -> Vec<u8> {
        format!("resetchannels &{self} -@all").into_bytes()
    }

    /// The grants that a selector is the stored form of, if any.
    pub(crate) fn stored_in(selector: &Selector) -> Option<Self> {
        let rules = selector.describe("~");
        Self::parse(rules.strip_prefix(b"resetchannels &")?.strip_suffix(b" -@all")?).ok()
    }
}

impl fmt::Display for Grants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = SPACES.into_iter().filter(|space| self.has(*space)).map(name);
        write!(f, "{GRANT}{}", Vec::from_iter(names).join(","))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Change, Rules, Table};

    fn with(words: &str) -> Result<Table, crate::ChangeError> {
        let rules = Rules::new(b"app", words.split(' ').map(str::as_bytes))?;
        Table::default().changed(&Change::Set(rules), 1, 0)
    }

    #[test]
    fn grants_are_stored_as_a_selector_that_allows_nothing() {
        let table = with("on KEYSPACES=txn,raw ~a* +get").unwrap();
        let stored = "1\napp\t1\t0\ton\t%RW~a* resetchannels -@all +get\tresetchannels &keyspaces=raw,txn -@all\n\
                      default\t0\t0\ton nopass\t~* &* +@all";
        assert_eq!(String::from_utf8(table.encode()).unwrap(), stored);
        assert_eq!(
            Table::default().decode_next(stored.as_bytes()).as_ref(),
            Some(&table)
        );
        assert_eq!(with("on ~a* +get (&keyspaces=raw,txn)").as_ref(), Ok(&table));
        assert_eq!(
            table.get(b"app").unwrap().describe(),
            b"user app on sanitize-payload keyspaces=raw,txn ~a* resetchannels -@all +get"
        );
        let may = |command| {
            let request = crate::CheckedCommand {
                command,
                ..Default::default()
            };
            let table = with("on keyspaces=raw ~* +@all").unwrap();
            table.get(b"app").unwrap().authorize(&request).is_ok()
        };
        assert!(may("ping") && !may("dbsize"));
        for wrong in ["keyspaces=", "keyspaces=raw,", "keyspaces=alpha"] {
            assert!(with(wrong).is_err(), "{wrong}");
        }
    }
}
