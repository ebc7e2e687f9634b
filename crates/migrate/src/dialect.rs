//! Tells an import where the JSON modules of Redis and Valkey differ from Quorate, so that a command that it replays may
//! give another document.
//!
//! Quorate's JSON commands are those of Redis 8.8. valkey-json has other rules for numbers, wildcards and emptied documents,
//! older versions of Redis differ in some of those, and newer ones have a larger language of paths.

use bytes::Bytes;

use crate::link::field;

/// Whether the server with this INFO runs JSON commands as Redis 8.8 does.
pub(crate) fn has_reference_json(info: &[(String, String)]) -> bool {
    // Valkey reports Redis 7.2.
    field(info, "redis_version").starts_with("8.8.")
}

/// Whether a write is a JSON command that does more than set or delete whole documents.
pub(crate) fn depends_on_dialect(words: &[Bytes]) -> bool {
    let is_root = |path: &Bytes| path == "$" || path == ".";
    match &words[0][..] {
        b"JSON.SET" | b"JSON.DEL" | b"JSON.FORGET" => !words.get(2).is_none_or(is_root),
        b"JSON.MSET" => !words.iter().skip(2).step_by(3).all(is_root),
        name => name.starts_with(b"JSON."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_of_whole_documents_are_the_same_in_all_dialects() {
        for (line, depends) in [
            ("JSON.SET k $ 1", false),
            ("JSON.DEL k", false),
            ("JSON.MSET k . 1 l $ 2", false),
            ("SET k $.a", false),
            ("JSON.MSET k $ 1 l $.a 2", true),
            ("JSON.FORGET k $.a", true),
            ("JSON.NUMINCRBY k $ 0.5", true),
        ] {
            let words = Vec::from_iter(line.split(' ').map(Bytes::from));
            assert_eq!(depends_on_dialect(&words), depends, "{line}");
        }
    }

    #[test]
    fn the_reference_is_redis_8_8() {
        let has = |version: &str| has_reference_json(&[("redis_version".to_owned(), version.to_owned())]);
        assert!(has("8.8.2") && !has("8.10.0") && !has("7.2.4"));
    }
}
