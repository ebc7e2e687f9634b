//! Tells the operator which keys and search indexes of an export only a server with modules can take, or leaves them out.

use quorate_model_redis::commands::dump::Value;

use crate::item::{Item, Key};
use crate::observer::Observer;

/// RedisJSON 8.8 refuses a whole RDB file if a document is nested more deeply.
const LEVELS_MAX: usize = 127;

pub(super) const ADVICE: &str = "--no-modules leaves out documents, Bloom filters and search indexes";

pub(super) struct ModuleTypes<'a> {
    is_skipping: bool,
    is_for_rdb: bool,
    observer: &'a dyn Observer,
    /// The number of such keys, and the first of them.
    count: u64,
    first: Option<String>,
}

impl<'a> ModuleTypes<'a> {
    pub(super) fn new(is_skipping: bool, is_for_rdb: bool, observer: &'a dyn Observer) -> Self {
        Self {
            is_skipping,
            is_for_rdb,
            observer,
            count: 0,
            first: None,
        }
    }

    /// Whether an item is to be exported.
    pub(super) fn admits(&mut self, item: &Item) -> bool {
        if let Item::Index(_, index) = item
            && self.is_skipping
        {
            let name = index.name.escape_ascii();
            self.observer
                .note(&format!("note: the search index \"{name}\" is left out"));
            return false;
        }
        let Item::Part(part) = item else { return true };
        match &part.value {
            Value::Json(text) if self.is_for_rdb && !self.is_skipping && levels(text) > LEVELS_MAX => {
                self.observer.note(&format!(
                    "warning: {} is nested more than {LEVELS_MAX} levels deep, so RedisJSON refuses the whole file; {ADVICE}",
                    named(&part.key)
                ));
            }
            Value::Json(_) | Value::Bloom(_) => {}
            _ => return true,
        }
        self.count += u64::from(part.is_first);
        self.first.get_or_insert_with(|| named(&part.key));
        !self.is_skipping
    }

    /// Says what was left out, or else what a server needs to load the file, if there is one.
    pub(super) fn report(&self, is_file: bool) {
        let Some(first) = &self.first else { return };
        let keys = match self.count {
            1 => first.clone(),
            count => format!("{first} and {} more", count - 1),
        };
        if self.is_skipping {
            self.observer
                .note(&format!("note: documents and Bloom filters are left out: {keys}"));
        } else if is_file {
            self.observer.note(&format!(
                "warning: only a server with the modules RedisJSON and RedisBloom can load the file, because of {keys}; {ADVICE}"
            ));
        }
    }
}

fn named(key: &Key) -> String {
    let shown = &key.name[..key.name.len().min(200)];
    format!("key \"{}\" of database {}", shown.escape_ascii(), key.database)
}

/// How deeply the arrays and objects of a valid document are nested.
fn levels(text: &[u8]) -> usize {
    let (mut level, mut deepest, mut is_quoted) = (0, 0, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => level += 1,
            b']' | b'}' if !is_quoted => level -= 1,
            _ => {}
        }
        deepest = deepest.max(level);
    }
    deepest
}

#[cfg(test)]
mod tests {
    #[test]
    fn brackets_in_strings_are_no_levels() {
        let documents = [r"1", r"[[],[[]]]", r#"{"[\"[":["\\",{}]}"#];
        assert_eq!(documents.map(|text| super::levels(text.as_bytes())), [0, 3, 3]);
    }
}
