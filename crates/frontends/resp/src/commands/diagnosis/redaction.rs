//! Formats commands and keys for the slow log, MONITOR and hot keys, with secrets redacted and long arguments
//! truncated.

use crate::commands::table::{self, CommandSpec};
use crate::commands::{once, ordered};
use crate::wire::Args;

/// The most keys in the outline of a command.
const OUTLINE_KEYS_MAX: usize = 3;
const KEY_BYTES_MAX: usize = 128;

const DIAGNOSIS_SETTINGS: [&str; 3] = [
    "latency-monitor-threshold",
    "slowlog-log-slower-than",
    "slowlog-max-len",
];

/// At most `words_max` words, each cut at `bytes_max`, with Redis's notes on what is left out.
pub(super) fn words(args: &Args, words_max: usize, bytes_max: usize) -> Vec<Vec<u8>> {
    let spec = table::resolve(args).ok();
    let public = spec.map_or(1, |spec| public_words(spec, args));
    let session_id = spec
        .filter(|spec| spec.name == "once" && args.len() > 3)
        .map(|_| 1);
    let word = |at| {
        if at >= public || Some(at) == session_id {
            b"(redacted)".to_vec()
        } else {
            cut(args.get(at), bytes_max)
        }
    };
    if args.len() <= words_max {
        return (0..args.len()).map(word).collect();
    }
    let rest = format!("... ({} more arguments)", args.len() - words_max + 1);
    (0..words_max - 1).map(word).chain([rest.into_bytes()]).collect()
}

/// How many leading words are safe to show: they cannot be a password, a password hash or a token, even if the command
/// is malformed. Nor are they TiKV's keys or values, for which the viewer may have no grant.
fn public_words(spec: &CommandSpec, args: &Args) -> usize {
    match spec.name.split('|').next().unwrap_or_default() {
        "auth" => 1,
        "once" if write_of_once(spec, args).is_none() => 2,
        "once" if args.is(3, "raw") => 5,
        "acl" | "command" | "debug" | "hello" | "quorate" | "raw" | "sentinel" | "txn" => 2,
        // The settings for diagnosis are numbers.
        "config" if DIAGNOSIS_SETTINGS.iter().any(|name| args.is(2, name)) => 4,
        "config" => 3,
        _ => usize::MAX,
    }
}

/// The command inside ONCE (the exactly-once wrapper), if it is a write of keys.
pub(super) fn write_of_once(spec: &CommandSpec, args: &Args) -> Option<Args> {
    let (inner, args) = (spec.name == "once").then(|| once::inner(args))??;
    (!inner.keys.is_empty() || inner.name == "exec" || ordered::is_raw_write(inner)).then_some(args)
}

/// A summary of a command: its name and first keys, without any value.
pub(super) fn outline(args: &Args) -> String {
    let Ok(spec) = table::resolve(args) else {
        return String::new();
    };
    if let Some(inner) = write_of_once(spec, args) {
        return outline(&inner);
    }
    let mut words = Vec::from_iter(spec.name.split('|').map(str::to_uppercase));
    let keys = spec.key_places(args).unwrap_or_default();
    words.extend(keys.iter().take(OUTLINE_KEYS_MAX).map(|at| key(args.get(*at))));
    if args.len() > words.len() {
        words.push(format!("(+{})", args.len() - words.len()));
    }
    words.join(" ")
}

/// A key as it would be typed into redis-cli. The result is printable ASCII, so it cannot control a terminal.
pub(super) fn key(key: &[u8]) -> String {
    let key = cut(key, KEY_BYTES_MAX);
    if !key.is_empty()
        && key
            .iter()
            .all(|byte| byte.is_ascii_graphic() && !b"\"'\\".contains(byte))
    {
        return String::from_utf8_lossy(&key).into_owned();
    }
    let mut text = String::new();
    quote(&key, &mut text);
    text
}

pub(super) fn cut(word: &[u8], bytes_max: usize) -> Vec<u8> {
    match word.len().saturating_sub(bytes_max) {
        0 => word.to_vec(),
        more => [&word[..bytes_max], format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}

/// Appends a word, quoted and escaped as Redis does it.
pub(super) fn quote(word: &[u8], out: &mut String) {
    out.push('"');
    for byte in word {
        match byte {
            b'\'' => out.push('\''),
            7 => out.push_str("\\a"),
            8 => out.push_str("\\b"),
            _ => out.extend(byte.escape_ascii().map(char::from)),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_cannot_be_secrets_are_shown() {
        for (command, shown) in [
            ("RAW PUT key value", "RAW PUT (redacted) (redacted)"),
            ("TXN GET 5 key", "TXN GET (redacted) (redacted)"),
            ("ONCE 1 2 RAW DEL key", "ONCE (redacted) 2 RAW DEL (redacted)"),
            ("CONFIG SET slowlog-max-len 5", "CONFIG SET slowlog-max-len 5"),
            (
                "CONFIG SET requirepass sesame",
                "CONFIG SET requirepass (redacted)",
            ),
            (
                "CONFIG SET slowlog-max-len 5 requirepass sesame",
                "CONFIG SET slowlog-max-len 5 (redacted) (redacted)",
            ),
        ] {
            let args = Args::of(&Vec::from_iter(command.split(' ').map(bytes::Bytes::from)));
            assert_eq!(words(&args, 32, 128).join(&b' '), shown.as_bytes());
        }
    }
}
