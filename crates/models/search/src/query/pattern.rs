//! Query terms that stand for many words or tags: `abc*`, `*abc`, `*abc*`, wildcards and fuzzy terms.
//!
//! A pattern is matched against the names of *items*, the words and tags as the index stores them. Such a name is a
//! *head* (a byte for the kind, and for a tag two more for the field), followed by the text.

use wildmatch::WildMatch;

/// The longest pattern. Matching one takes time in proportion to its length.
pub(super) const BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Pattern {
    /// What the names of all matching items begin with: their kind and field, and any literal text.
    pub(crate) prefix: Vec<u8>,
    /// The length of the kind and the field.
    head_bytes: usize,
    pub(super) shape: Shape,
    pub(super) text: Vec<u8>,
}

#[derive(Debug)]
pub(super) enum Shape {
    Prefix,
    Suffix,
    Infix,
    Wildcard(WildMatch),
    /// With the most insertions, deletions and substitutions.
    Fuzzy(usize),
}

impl Pattern {
    /// `head` is the kind of the items, with their field if they have one.
    pub(super) fn new(head: Vec<u8>, shape: Shape, text: Vec<u8>) -> Self {
        let literal = match shape {
            Shape::Prefix => &text[..],
            Shape::Wildcard(_) => text.split(|byte| b"*?".contains(byte)).next().unwrap_or_default(),
            _ => &[],
        };
        Self {
            head_bytes: head.len(),
            prefix: [&head, literal].concat(),
            shape,
            text,
        }
    }

    /// Matches all items whose names begin with `head`.
    pub(crate) fn any(head: Vec<u8>) -> Self {
        Self::new(head, Shape::Prefix, Vec::new())
    }

    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        let (own, text) = (&self.text[..], &name[self.head_bytes..]);
        let lossy = String::from_utf8_lossy;
        match &self.shape {
            Shape::Prefix => text.starts_with(own),
            Shape::Suffix => text.ends_with(own),
            Shape::Infix => own.is_empty() || text.windows(own.len()).any(|part| part == own),
            Shape::Wildcard(pattern) => pattern.matches(&lossy(text)),
            Shape::Fuzzy(edits) => {
                let may_be_near = text.len().abs_diff(own.len()) <= edits * char::MAX_LEN_UTF8;
                may_be_near && strsim::levenshtein(&lossy(own), &lossy(text)) <= *edits
            }
        }
    }
}
