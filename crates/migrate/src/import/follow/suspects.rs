//! During `import --follow`, marks the keys that may differ from the source Redis's although all its commands were replayed.
//! The import goes on, and [compares and repairs](super::repair) these *suspects* when it ends (the *cutover*).
//!
//! | a key becomes a suspect when | for example |
//! | --- | --- |
//! | a JSON command on it depends on the [dialect](crate::dialect), and the two sides' may differ | valkey-json's `JSON.CLEAR` |
//! | the cluster refuses a command on a document or a filter | a path that only Redis 8.10 knows; an addition to a filter that was left out |
//! | a replayed command misses a key that the source had | Redis does not replicate that a `BITFIELD` whose operations all overflow has created a string |
//! | a geo search stores distances, or only some of its results | `GEOSEARCHSTORE … COUNT 2`, where two members tie for the second place |
//! | it gets the value of another key, which may be a suspect | `RENAME` |
//!
//! The marks are members of each database's [index](super::deadlines), so they follow flushes and SWAPDB.

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_resp::{Inspected, inspect};

use super::batch::Batch;
use super::deadlines::{SUSPECT_SCORE, SUSPECT_TAG, member};
use crate::item::parse;

pub(super) fn mark(batch: &mut Batch, database: u64, key: &[u8]) {
    batch.set_score(database, member(SUSPECT_TAG, key), Some(SUSPECT_SCORE));
}

pub(super) fn unmark(batch: &mut Batch, database: u64, key: &[u8]) {
    batch.set_score(database, member(SUSPECT_TAG, key), None);
}

/// The database and the key to which a command passes on a string, a sorted set, a document or a filter. Its arity must be
/// right.
pub(super) fn heir(database: u64, words: &[Bytes]) -> Option<(u64, &Bytes)> {
    match &words[0][..] {
        b"RENAME" | b"RENAMENX" | b"BITOP" => Some((database, &words[2])),
        b"ZUNIONSTORE" | b"ZINTERSTORE" | b"ZDIFFSTORE" | b"ZRANGESTORE" | b"GEOSEARCHSTORE" => {
            Some((database, &words[1]))
        }
        b"GEORADIUS" | b"GEORADIUSBYMEMBER" | b"SORT" => {
            let stores = |pair: &&[Bytes]| is_any(&pair[0], &["STORE", "STOREDIST"]);
            Some((database, &words[2..].windows(2).rfind(stores)?[1]))
        }
        b"MOVE" => Some((parse(&words[2])?, &words[1])),
        b"COPY" => {
            let option = words[3..]
                .windows(2)
                .find(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
            Some((option.map_or(Some(database), |pair| parse(&pair[1]))?, &words[2]))
        }
        _ => None,
    }
}

/// Whether this is a geo search that may store something else than the source did. Distances may differ in their last
/// digit, and `COUNT` may choose others among members at the same distance.
pub(super) fn is_inexact_geo_search(words: &[Bytes]) -> bool {
    matches!(
        &words[0][..],
        b"GEOSEARCHSTORE" | b"GEORADIUS" | b"GEORADIUSBYMEMBER"
    ) && words[2..]
        .iter()
        .any(|word| is_any(word, &["COUNT", "STOREDIST"]))
}

fn is_any(word: &[u8], options: &[&str]) -> bool {
    options
        .iter()
        .any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

/// The suspects that the replies to the replayed commands of one transaction reveal.
#[derive(Default)]
pub(super) struct Revealed {
    keys: Vec<(u64, Bytes)>,
    /// What happened to the first of them.
    pub(super) cause: Option<String>,
}

impl Revealed {
    /// Takes the next command with its reply, and returns whether that makes suspects of its keys. If so, an error in the
    /// reply is no reason to stop. `lacks_keys` says whether the import has left out keys, which commands then miss.
    pub(super) fn take(
        &mut self,
        database: u64,
        words: &[Bytes],
        reply: &Reply,
        error: Option<&str>,
        lacks_keys: bool,
    ) -> bool {
        if !self.keys.is_empty() {
            self.pass_on(database, words);
        }
        let outcome = match (&words[0][..], error) {
            (name, Some(why)) if name.starts_with(b"JSON.") || name.starts_with(b"BF.") => why,
            (b"RENAME" | b"RENAMENX", Some(why @ "ERR no such key")) => why,
            (_, None) if !lacks_keys && had_no_effect(words, reply) => "no effect",
            _ => return false,
        };
        if let Inspected::Write(places) = inspect(words) {
            self.keys
                .extend(places.into_iter().map(|at| (database, words[at].clone())));
        }
        self.pass_on(database, words);
        self.cause.get_or_insert_with(|| {
            let (name, key) = (words[0].escape_ascii(), words[1].escape_ascii().to_string());
            format!("the source has run {name} on \"{key:.200}\", and the cluster answers \"{outcome:.200}\"")
        });
        true
    }

    /// Follows the suspects' values through a later command of the transaction.
    fn pass_on(&mut self, database: u64, words: &[Bytes]) {
        self.keys
            .extend(heir(database, words).map(|(database, key)| (database, key.clone())));
        if let [name, one, other] = words
            && name == "SWAPDB"
            && let Some((one, other)) = parse::<u64>(one).zip(parse(other))
        {
            for (database, _) in self.keys.iter_mut().filter(|(of, _)| [one, other].contains(of)) {
                *database = if *database == one { other } else { one };
            }
        }
    }

    /// The writes that mark them.
    pub(super) fn marks(&self) -> Batch {
        let mut batch = Batch::default();
        self.keys
            .iter()
            .for_each(|(database, key)| mark(&mut batch, *database, key));
        batch
    }
}

/// Whether a command has done nothing here, although Redis replicates it only if it has an effect.
fn had_no_effect(words: &[Bytes], reply: &Reply) -> bool {
    match &words[0][..] {
        b"PEXPIREAT" | b"COPY" | b"MOVE" | b"RENAMENX" => *reply == Reply::Int(0),
        b"SET" => *reply == Reply::Nil && !words[3..].iter().any(|word| word.eq_ignore_ascii_case(b"GET")),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_is_followed_through_the_rest_of_its_transaction() {
        let mut revealed = Revealed::default();
        for (line, error, is_suspect) in [
            ("RENAME before unrelated", None, false),
            ("RPUSH list 1", Some("WRONGTYPE"), false),
            ("JSON.SET doc $.* 1", Some("ERR wrong static path"), true),
            ("COPY doc copy db 3", None, false),
            ("SWAPDB 1 2", None, false),
        ] {
            let words = Vec::from_iter(line.split(' ').map(Bytes::from));
            assert_eq!(
                revealed.take(1, &words, &Reply::Int(1), error, false),
                is_suspect,
                "{line}"
            );
        }
        assert_eq!(revealed.keys, [(2, "doc".into()), (3, "copy".into())]);
    }
}
