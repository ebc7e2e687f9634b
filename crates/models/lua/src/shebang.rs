//! Parses the shebang line (`#!lua ...`) of a script or a library.

use crate::Flags;

/// Flags that are accepted and ignored. They allow a script to run in states of Redis that Quorate does not have.
const WITHOUT_EFFECT: [&[u8]; 3] = [b"allow-stale", b"no-cluster", b"allow-cross-slot-keys"];

/// The longest first line of a library.
const LINE_BYTES_MAX: usize = 4096;

/// Splits a script into its flags and the text to compile. The text starts with the shebang's newline, so that line
/// numbers stay correct.
pub(crate) fn split(source: &[u8]) -> Result<(Flags, &[u8]), Vec<u8>> {
    let mut flags = Flags::default();
    if !source.starts_with(b"#!") {
        return Ok((flags, source));
    }
    flags.has_shebang = true;
    let refuse = |text: &str, word: &[u8]| Err([b"ERR ", text.as_bytes(), word].concat());
    let Some(end) = crate::text::until_nul(source)
        .iter()
        .position(|&byte| byte == b'\n')
    else {
        return refuse("Invalid script shebang", b"");
    };
    let words = source[..end]
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    if words.clone().any(|word| unquoted(word).is_none()) {
        return refuse("Invalid engine in script shebang", b"");
    }
    let mut words = words.filter_map(unquoted);
    let engine = words.next().unwrap_or_default();
    if engine != b"#!lua" {
        return refuse("Unexpected engine in script shebang: ", &engine);
    }
    for word in words {
        let Some(list) = word.strip_prefix(b"flags=") else {
            return refuse("Unknown lua shebang option: ", &word);
        };
        for flag in list.split(|&byte| byte == b',').filter(|_| !list.is_empty()) {
            match flag {
                b"no-writes" => flags.no_writes = true,
                b"allow-oom" => flags.allows_oom = true,
                _ if WITHOUT_EFFECT.contains(&flag) => {}
                _ => return refuse("Unexpected flag in script shebang: ", flag),
            }
        }
    }
    Ok((flags, &source[end..]))
}

/// The name of a library, and the text to compile.
pub(crate) fn split_library(code: &[u8]) -> Result<(Vec<u8>, &[u8]), Vec<u8>> {
    const INVALID: &str = "ERR Invalid library metadata";
    let rest = code.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    let end = rest
        .iter()
        .take(LINE_BYTES_MAX)
        .position(|&byte| byte == b'\n')
        .ok_or(INVALID)?;
    let mut words = rest[..end].split(u8::is_ascii_whitespace);
    let (engine, mut name) = (words.next().unwrap_or_default(), None);
    for word in words.filter(|word| !word.is_empty()) {
        let word = unquoted(word).ok_or(INVALID)?;
        let Some((_, value)) = word
            .split_at_checked(5)
            .filter(|(key, _)| key.eq_ignore_ascii_case(b"name="))
        else {
            return Err([b"ERR Invalid metadata value given: ", &word[..]].concat());
        };
        if name.replace(value.to_vec()).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    crate::functions::check_name(&name)?;
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err([b"ERR Engine '", engine, b"' not found"].concat());
    }
    Ok((name, &rest[end..]))
}

/// Removes the quotes from a word. A quote may open anywhere in the word, and must close at its end.
fn unquoted(word: &[u8]) -> Option<Vec<u8>> {
    let Some(open) = word.iter().position(|byte| matches!(byte, b'"' | b'\'')) else {
        return Some(word.to_vec());
    };
    let inside = word[open + 1..].strip_suffix(&word[open..=open])?;
    Some([&word[..open], inside].concat())
}
