//! Parses `--log-level`: levels by our names or by Redis's, for the whole program or for parts of it.
//!
//! The filter of `tracing` accepts any word as the name of a module, and then logs nothing else. So a misspelt level
//! would switch the log off.

use std::fmt::Write as _;

/// From the quietest to the most detailed.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Levels in `redis.conf`.
const REDIS: [(&str, &str); 4] = [
    ("nothing", "off"),
    ("warning", "warn"),
    ("notice", "info"),
    ("verbose", "debug"),
];
/// The parts of the program that log.
const PARTS: [&str; 11] = [
    "quorate",
    "quorate_archive",
    "quorate_audit",
    "quorate_client",
    "quorate_controller",
    "quorate_proto",
    "quorate_raft",
    "quorate_server",
    "quorate_storage",
    "quorate_store",
    "quorate_transport",
];

/// Converts the setting into a filter of `tracing`. The error says what is wrong.
pub(crate) fn filter(text: &str) -> Result<String, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let mut parts = parts.map(directive).collect::<Result<Vec<_>, _>>()?;
    // Otherwise a level for one part would silence all others.
    if !parts.iter().any(|part| level(part).is_some()) {
        parts.insert(0, "info".to_owned());
    }
    Ok(parts.join(","))
}

fn directive(part: &str) -> Result<String, String> {
    // Spans and fields are checked by the filter itself.
    if part.contains('[') {
        return Ok(part.to_owned());
    }
    let Some((module, word)) = part.rsplit_once('=') else {
        return match level(part) {
            Some(level) => Ok(level),
            None if is_part(part) => Ok(part.to_owned()),
            None => Err(unknown(part)),
        };
    };
    // Libraries log, too, and their modules are not listed here.
    let is_module = !module.is_empty() && (is_part(module) || !module.starts_with("quorate"));
    match level(word) {
        Some(level) if is_module => Ok(format!("{module}={level}")),
        Some(_) => Err(unknown(module)),
        None => Err(unknown(word)),
    }
}

fn level(word: &str) -> Option<String> {
    let word = word.to_ascii_lowercase();
    let of_redis = REDIS.iter().find(|(redis, _)| *redis == word);
    let is_ours = LEVELS.contains(&&word[..]) || matches!(word.as_bytes(), [b'0'..=b'5']);
    of_redis
        .map(|(_, ours)| (*ours).to_owned())
        .or_else(|| is_ours.then_some(word))
}

/// Whether this is the name of a part of the program, or the beginning of one.
fn is_part(module: &str) -> bool {
    let (name, has_more) = module
        .split_once("::")
        .map_or((module, false), |(name, _)| (name, true));
    name.starts_with("quorate")
        && PARTS.iter().any(|part| {
            if has_more {
                *part == name
            } else {
                part.starts_with(name)
            }
        })
}

fn unknown(word: &str) -> String {
    let mut text = format!(
        "`{word}` is neither a level ({}; in Redis's words ",
        LEVELS.join(", ")
    );
    let words: Vec<&str> = REDIS.iter().map(|(redis, _)| *redis).collect();
    // Writing to a string cannot fail.
    let _ = write!(text, "{}) nor a part ({})", words.join(", "), PARTS.join(", "));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_names_of_levels_and_those_of_redis_are_accepted() {
        for (text, wanted) in [
            ("info", "info"),
            ("WARN", "warn"),
            ("warning", "warn"),
            ("notice", "info"),
            ("verbose", "debug"),
            ("nothing", "off"),
            ("", "info"),
            ("3", "3"),
            // Already in the filter's form.
            ("quorate_store=debug,info", "quorate_store=debug,info"),
            (
                "info, quorate_server::reactor=trace",
                "info,quorate_server::reactor=trace",
            ),
            (
                "warning,quorate_transport=verbose,hyper=warning",
                "warn,quorate_transport=debug,hyper=warn",
            ),
            ("quorate_store", "info,quorate_store"),
            ("store=debug", "info,store=debug"),
            ("info,[turn{shard=3}]=trace", "info,[turn{shard=3}]=trace"),
        ] {
            assert_eq!(filter(text).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn unknown_words_are_refused() {
        for (text, word) in [
            ("debugg", "`debugg`"),
            ("=loud=", "``"),
            ("info,quorate_store=loud", "`loud`"),
            ("info,quorate_shop=debug", "`quorate_shop`"),
            ("info,=debug", "``"),
            ("hyper", "`hyper`"),
            ("6", "`6`"),
        ] {
            let error = filter(text).unwrap_err();
            assert!(
                error.contains(word) && error.contains("warning"),
                "{text}: {error}"
            );
        }
    }
}
