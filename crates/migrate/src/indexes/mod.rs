//! Search indexes. Only their definitions are moved: the destination builds each index from its own keys.
//!
//! | file | what it does |
//! | --- | --- |
//! | this one | makes the commands that create an index |
//! | `saved` | decodes the definitions that Redis's search module saves in an RDB file |
//! | `described` | derives definitions from FT.INFO |
//! | `replicated` | understands the commands on indexes in a replication stream or an append-only file |
//! | `restore` | creates the indexes of a backup |

pub(crate) mod described;
pub(crate) mod replicated;
mod restore;
pub(crate) mod saved;

use bytes::Bytes;
pub(crate) use quorate_model_redis::backup::Definition;
pub use restore::restore_indexes;

use crate::item::{LeftOut, parse};

/// The FT.CREATE command for an index. It lacks SKIPINITIALSCAN, because the documents may arrive first.
pub(crate) fn create(index: &Definition) -> Vec<Bytes> {
    let (mut words, mut rest) = (vec!["FT.CREATE".into(), index.name.clone()], &index.arguments[..]);
    while let Some(option) = rest.first() {
        let length = match &option.to_ascii_uppercase()[..] {
            b"SCHEMA" => rest.len(),
            b"PREFIX" | b"STOPWORDS" => {
                let count = rest.get(1).and_then(|count| parse(count));
                count.unwrap_or(0_usize).saturating_add(2)
            }
            b"ON" | b"FILTER" | b"LANGUAGE" | b"SCORE" | b"SCORE_FIELD" | b"PAYLOAD_FIELD" => 2,
            _ => 1,
        };
        let (taken, after) = rest.split_at(length.min(rest.len()));
        if !option.eq_ignore_ascii_case(b"SKIPINITIALSCAN") {
            words.extend_from_slice(taken);
        }
        rest = after;
    }
    words
}

/// The commands that remove the index of this name, if there is one. Either may fail.
///
/// FT.DROPINDEX would take the name for an alias of another index if no index has it, so one is created first.
pub(crate) fn clear(name: &Bytes) -> [Vec<Bytes>; 2] {
    let mut create = vec!["FT.CREATE".into(), name.clone()];
    create.extend(["SKIPINITIALSCAN", "SCHEMA", "none", "TAG"].map(Bytes::from));
    [create, vec!["FT.DROPINDEX".into(), name.clone()]]
}

/// The command that gives an index an alias. Unless it `replaces`, it fails if the alias is in use.
pub(crate) fn alias(alias: &Bytes, index: &Bytes, replaces: bool) -> Vec<Bytes> {
    let command = if replaces { "FT.ALIASUPDATE" } else { "FT.ALIASADD" };
    vec![command.into(), alias.clone(), index.clone()]
}

/// Why Quorate cannot have this index, if that can be told without a cluster.
pub(crate) fn refusal(index: &Definition) -> Option<LeftOut> {
    let why = index.check().err()?.0;
    Some(LeftOut::index(&index.name, why.trim_start_matches("ERR ")))
}

/// Whether an error says that a command named an index or an alias that does not exist. That follows from an index that was left
/// out, which has been reported.
pub(crate) fn is_missing(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    error.starts_with("unknown index name") || error.starts_with("alias does not exist")
}

/// Collects the words of a command.
#[derive(Default)]
struct Words(Vec<Bytes>);

impl Words {
    fn word(&mut self, word: impl Into<Bytes>) {
        self.0.push(word.into());
    }

    fn option(&mut self, name: &'static str, value: impl Into<Bytes>) {
        self.0.extend([name.into(), value.into()]);
    }

    /// An option that is followed by a count, and so many words.
    fn list(&mut self, name: &'static str, words: Vec<Bytes>) {
        self.option(name, words.len().to_string());
        self.0.extend(words);
    }

    /// How a field begins.
    fn field(&mut self, identifier: Bytes, name: Bytes) {
        let has_other_name = identifier != name;
        self.word(identifier);
        if has_other_name {
            self.option("AS", name);
        }
    }
}

#[cfg(test)]
mod tests;
