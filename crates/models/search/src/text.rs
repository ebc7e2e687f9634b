//! Splits text into words, and finds their stems. Documents and queries go through the same functions, and what these return
//! is stored, so it must not change.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use frostem::{Algorithm, Stemmer};
use unicase::UniCase;

/// The words that are not indexed unless the schema has a list of its own, in order.
pub(crate) const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no",
    "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these", "they", "this", "to",
    "was", "will", "with",
];

/// The lengths of the words that have stems. Redis stems no shorter word of a document, and a longer one is not English.
const STEMMED_BYTES: RangeInclusive<usize> = 4..=64;

/// Whether the byte belongs to a word without a backslash before it.
pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The length of the word with which the text begins, including its backslashes.
pub(crate) fn word_length(text: &[u8]) -> usize {
    let mut end = 0;
    loop {
        match text[end..] {
            [b'\\', _, ..] => end += 2,
            [byte, ..] if is_word_byte(byte) => end += 1,
            _ => return end,
        }
    }
}

/// The words of a text, without escapes and with their case folded.
pub(crate) fn words(mut text: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    std::iter::from_fn(move || {
        while !text.is_empty() {
            let length = word_length(text);
            let piece = text.split_off(..length.max(1))?;
            if length > 0 {
                return Some(normalized(piece));
            }
        }
        None
    })
}

/// A word as it is indexed.
pub(crate) fn normalized(word: &[u8]) -> Cow<'_, [u8]> {
    match unescaped(word) {
        Cow::Borrowed(word) => folded(word),
        Cow::Owned(word) => folded(&word).into_owned().into(),
    }
}

/// The text without the backslashes that escape its bytes.
pub(crate) fn unescaped(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied();
    let next = || {
        bytes.next().map(|byte| {
            if byte == b'\\' {
                bytes.next().unwrap_or(byte)
            } else {
                byte
            }
        })
    };
    std::iter::from_fn(next).collect()
}

/// The text in a form that is the same for upper and lower case. Bytes that are not UTF-8 stay as they are.
pub(crate) fn folded(text: &[u8]) -> Cow<'_, [u8]> {
    if text
        .iter()
        .all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
    {
        return text.into();
    }
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        folded.extend_from_slice(UniCase::new(chunk.valid()).to_folded_case().as_bytes());
        folded.extend_from_slice(chunk.invalid());
    }
    folded.into()
}

/// The English stem of a word, unless that is the word itself.
pub(crate) fn stem(word: &[u8]) -> Option<Vec<u8>> {
    let word = str::from_utf8(word)
        .ok()
        .filter(|word| STEMMED_BYTES.contains(&word.len()))?;
    let stem = Stemmer::new(Algorithm::English).stem(word);
    (stem != word).then(|| stem.into_owned().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_and_line_ends_separate_words_unless_escaped() {
        let found = Vec::from_iter(words("foo_bar X-y\r\nÉté\\-B 3.14 \\".as_bytes()).map(Cow::into_owned));
        assert_eq!(
            found,
            ["foo_bar", "x", "y", "été-b", "3", "14"].map(str::as_bytes)
        );
        assert_eq!(&*folded(b"A\xffB"), b"a\xffb");
        assert!(STOP_WORDS.is_sorted());
    }
}
