//! The reference model for the cross-shard workload: a single Redis that runs one command at a time. It shares no code
//! with the store.

use super::commands::{
    Command, DOCUMENTS, EXPIRING, Key, KeySet, LISTS, SORTED_SETS, STRINGS, TOKEN_BYTES, Token, array,
    token_text,
};

const NO_SUCH_KEY: &str = "ERR no such key";
const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
const INDEX_EXISTS: &str = "Index already exists";
const UNKNOWN_INDEX: &str = "Unknown Index name";
const NO_SUCH_INDEX: &str = "no such index";

/// Whether an error is a reply that a single Redis gives too.
pub(super) fn is_reply(error: &str) -> bool {
    [
        NO_SUCH_KEY,
        WRONG_TYPE,
        INDEX_EXISTS,
        UNKNOWN_INDEX,
        NO_SUCH_INDEX,
    ]
    .iter()
    .any(|text| error.ends_with(text))
}

#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Redis {
    /// Empty if the key does not exist. A document has one token, and a string in its place has that twice.
    values: [Vec<Token>; DOCUMENTS.end],
    has_index: bool,
    /// Whether [`EXPIRING`] has a deadline.
    has_deadline: bool,
    /// The keys that have not changed since a transaction began to watch them, sorted.
    watches: Vec<(usize, Key)>,
}

impl Redis {
    pub(super) fn watch(&mut self, transaction: usize, key: Key) {
        self.watches.push((transaction, key));
        self.watches.sort_unstable();
    }

    /// Ends a transaction's watches, and returns how many of its keys have not changed.
    pub(super) fn unwatch(&mut self, transaction: usize) -> usize {
        self.watches.extract_if(.., |(of, _)| *of == transaction).count()
    }

    /// The state after the expiring key has expired. Clocks jump, so that may happen at any moment.
    pub(super) fn expired(&self) -> Option<Self> {
        let mut later = self.has_deadline.then(|| self.clone())?;
        later.replace(EXPIRING, Vec::new());
        Some(later)
    }

    fn has(&self, key: Key) -> bool {
        !self.values[key].is_empty()
    }

    fn change(&mut self, key: Key) -> &mut Vec<Token> {
        self.watches.retain(|(_, watched)| *watched != key);
        &mut self.values[key]
    }

    fn replace(&mut self, key: Key, value: Vec<Token>) {
        if self.has(key) || !value.is_empty() {
            *self.change(key) = value;
        }
        self.has_deadline &= key != EXPIRING;
    }

    fn read(&self, key: Key) -> String {
        let tokens = self.values[key].iter().copied().map(token_text);
        match key {
            _ if key >= LISTS.start => array(tokens),
            _ if self.has(key) => tokens.collect(),
            _ => "nil".into(),
        }
    }

    fn add(&mut self, key: Key, token: Token) -> usize {
        let value = self.change(key);
        value.push(token);
        if SORTED_SETS.contains(&key) {
            value.sort_unstable();
            return 1;
        }
        value.len() * if LISTS.contains(&key) { 1 } else { TOKEN_BYTES }
    }

    fn fill(&mut self, keys: impl IntoIterator<Item = Key>, value: &[Token]) -> String {
        keys.into_iter().for_each(|key| self.replace(key, value.to_vec()));
        "OK".into()
    }

    fn count(&self, keys: &[Key]) -> String {
        keys.iter().filter(|key| self.has(**key)).count().to_string()
    }

    /// The first `most` documents in some order, with their number.
    fn search(
        &self,
        set: KeySet,
        order: fn(Token) -> Token,
        most: usize,
        show: fn(String, Token) -> String,
    ) -> String {
        let documents = DOCUMENTS.filter(|key| self.values[*key].len() == 1);
        let mut found = Vec::from_iter(
            documents.map(|key| (order(self.values[key][0]), set.name(key), self.values[key][0])),
        );
        found.sort_unstable();
        found.truncate(most);
        array(
            [found.len().to_string()]
                .into_iter()
                .chain(found.into_iter().map(|(_, key, token)| show(key, token))),
        )
    }

    /// Runs a command and returns its reply.
    pub(super) fn run(&mut self, command: &Command, set: KeySet) -> String {
        match *command {
            Command::Read(key) => self.read(key),
            Command::Add(key, token) => self.add(key, token).to_string(),
            Command::Set(key, token) if DOCUMENTS.contains(&key) => self.fill([key], &[token; 2]),
            Command::Set(key, token) => self.fill([key], &[token]),
            Command::SetExpiring(token, _) => {
                self.replace(EXPIRING, vec![token]);
                self.has_deadline = true;
                "OK".into()
            }
            Command::MGet(ref keys) => array(keys.iter().map(|key| self.read(*key))),
            Command::MSet(ref keys, token) => self.fill(keys.iter().copied(), &[token]),
            Command::Exists(ref keys) => self.count(keys),
            Command::Del(ref keys) => {
                let count = self.count(keys);
                self.fill(keys.iter().copied(), &[]);
                count
            }
            Command::Copy(from, _) if !self.has(from) => "0".into(),
            Command::Copy(from, to) => {
                self.replace(to, self.values[from].clone());
                "1".into()
            }
            Command::Rename(from, _) if !self.has(from) => NO_SUCH_KEY.into(),
            Command::Rename(from, to) => {
                self.replace(to, self.values[from].clone());
                self.fill([from], &[])
            }
            Command::Move(from, _) if !self.has(from) => "nil".into(),
            Command::Move(from, to) => {
                let token = self.change(from).remove(0);
                self.add(to, token);
                token_text(token)
            }
            Command::Pop(ref keys) => match keys.iter().find(|key| self.has(**key)) {
                Some(&key) => array([set.name(key), token_text(self.change(key).remove(0))]),
                None => "nil".into(),
            },
            Command::Unite(into, other) => {
                let mut union = [&self.values[into][..], &self.values[other]].concat();
                union.sort_unstable();
                union.dedup();
                self.replace(into, union);
                self.values[into].len().to_string()
            }
            Command::Find(key) => array(self.has(key).then(|| set.name(key))),
            Command::Flush => {
                self.has_index = false;
                self.fill(0..DOCUMENTS.end, &[])
            }
            Command::Put(key, _) if self.values[key].len() > 1 => WRONG_TYPE.into(),
            Command::Put(key, token) => {
                let new_fields = if self.has(key) { "0" } else { "3" };
                self.replace(key, vec![token]);
                new_fields.into()
            }
            Command::CreateIndex => if std::mem::replace(&mut self.has_index, true) {
                INDEX_EXISTS
            } else {
                "OK"
            }
            .into(),
            Command::DropIndex => if std::mem::take(&mut self.has_index) {
                "OK"
            } else {
                UNKNOWN_INDEX
            }
            .into(),
            Command::Search | Command::Nearest if !self.has_index => {
                format!("i{}: {NO_SUCH_INDEX}", set.number)
            }
            Command::Search => self.search(
                set,
                |token| token,
                DOCUMENTS.len(),
                |key, token| format!("{key} [n {token}]"),
            ),
            Command::Nearest => {
                let length = |token: Token| {
                    token
                        .to_string()
                        .bytes()
                        .map(|digit| Token::from(digit - b'0').pow(2))
                        .sum()
                };
                self.search(set, length, 2, |key, _| key)
            }
            Command::Follow(key, token) => self
                .add(self.values[key].len() % STRINGS.len(), token)
                .to_string(),
            Command::Script(_, ref commands) | Command::Multi(ref commands) => {
                array(commands.iter().map(|command| self.run(command, set)))
            }
        }
    }
}
