//! The commands on search indexes in a replication stream or an append-only file. Redis writes them there once they have
//! succeeded, most of them under internal names, and after them the deletions of any documents.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Definition;

/// Each public command, its internal forms, and the fewest words that it has.
const COMMANDS: [(&str, &[&str], usize); 5] = [
    ("FT.CREATE", &["FT._CREATEIFNX"], 2),
    ("FT.ALTER", &["FT._ALTERIFNX"], 2),
    ("FT.DROPINDEX", &["FT._DROPINDEXIFX", "FT._DROPIFX", "FT.DROP"], 2),
    ("FT.ALIASUPDATE", &["FT._ALIASADDIFNX", "FT.ALIASADD"], 3),
    ("FT.ALIASDEL", &["FT._ALIASDELIFX"], 2),
];

/// The command that has the same effect in Quorate. `None` unless the words define an index or an alias.
pub(crate) fn public_form(words: &[Bytes]) -> Option<Vec<Bytes>> {
    let (name, arguments) = words.split_first().filter(|(name, _)| name.starts_with(b"FT."))?;
    let &(public, _, words_min) = COMMANDS
        .iter()
        .find(|(public, others, _)| name == public || others.iter().any(|other| name == other))?;
    let arguments = match public {
        _ if words.len() < words_min => return None,
        "FT.DROPINDEX" => &arguments[..1],
        _ => arguments,
    };
    Some([&[public.into()], arguments].concat())
}

/// The index that an FT.CREATE command creates.
pub(crate) fn created(words: &[Bytes]) -> Definition {
    Definition {
        name: words[1].clone(),
        arguments: words[2..].to_vec(),
        aliases: Vec::new(),
    }
}

/// The indexes at some place of an append-only file, by their names.
#[derive(Default)]
pub(crate) struct Indexes(pub(crate) BTreeMap<Bytes, Definition>);

impl Indexes {
    pub(crate) fn insert(&mut self, index: Definition) {
        self.0.insert(index.name.clone(), index);
    }

    /// Replays a command in its [`public_form`]. One on an index that was left out does nothing.
    pub(crate) fn replay(&mut self, words: &[Bytes]) {
        let name = &words[1];
        match &words[0][..] {
            b"FT.CREATE" => self.insert(created(words)),
            b"FT.DROPINDEX" => _ = self.take(name),
            b"FT.ALTER" => {
                if let Some(mut index) = self.take(name) {
                    let add = words[2..]
                        .iter()
                        .position(|word| word.eq_ignore_ascii_case(b"ADD"));
                    index
                        .arguments
                        .extend_from_slice(add.map_or(&[], |at| &words[at + 3..]));
                    self.insert(index);
                }
            }
            command => {
                for index in self.0.values_mut() {
                    index.aliases.retain(|alias| alias != name);
                    if command == b"FT.ALIASUPDATE" && index.name == words[2] {
                        index.aliases.push(name.clone());
                    }
                }
            }
        }
    }

    /// Removes the index with this name or alias.
    fn take(&mut self, name: &Bytes) -> Option<Definition> {
        self.0.remove(name).or_else(|| {
            let mut with_alias = self.0.extract_if(.., |_, index| index.aliases.contains(name));
            with_alias.next().map(|(_, index)| index)
        })
    }
}
