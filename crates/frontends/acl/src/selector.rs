//! ACL selectors: a set of commands, together with the keys and channels on which they are allowed.

use quorate_model_redis::glob_match;

use crate::commands::Commands;
use crate::rule::{Problem, has_spaces};

/// What a command does with a key, or what a pattern allows. With neither, a command learns only that the key exists, or
/// its type or length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rights {
    /// The value is read.
    pub read: bool,
    /// The key is changed.
    pub write: bool,
}

impl Rights {
    /// Reading and writing.
    pub const BOTH: Self = Self {
        read: true,
        write: true,
    };

    fn cover(self, needed: Self) -> bool {
        self.read >= needed.read && self.write >= needed.write
    }
}

/// The channels that a command names.
#[derive(Debug, Default)]
pub struct Channels<'a> {
    /// Their names.
    pub names: Vec<&'a [u8]>,
    /// Whether the names are patterns. A rule allows a pattern only by naming it literally.
    pub are_patterns: bool,
}

/// What the ACL rules need to know of a command.
#[derive(Debug, Default)]
pub struct CheckedCommand<'a> {
    /// The name in lower case; `container|subcommand` for a subcommand.
    pub command: &'a str,
    /// The first argument; empty if there is none.
    pub first_argument: &'a [u8],
    /// The keys, each with the access that the command needs.
    pub keys: Vec<(&'a [u8], Rights)>,
    /// The pub/sub channels.
    pub channels: Channels<'a>,
    /// Whose keys it is about.
    pub space: Space<'a>,
}

/// The protocol whose keys a request is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Space<'a> {
    /// Redis's keys, or none: all administrative commands count as these.
    #[default]
    Redis,
    /// `raw` or `txn`.
    Tikv,
    /// One of etcd's key spaces.
    Etcd(&'a quorate_model_etcd::Name),
}

/// Why a request is refused. If several selectors refuse it, the greatest reason is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Denial {
    /// The command is not allowed.
    Command,
    /// The key with this index is not allowed.
    Key(usize),
    /// The channel with this index is not allowed.
    Channel(usize),
    /// The user has no grant for the key space.
    KeySpace,
}

/// One set of permissions. A user may run whatever any one of its selectors allows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selector {
    commands: Commands,
    /// The key patterns; `None` allows all keys.
    keys: Option<Vec<(Vec<u8>, Rights)>>,
    channels: Option<Vec<Vec<u8>>>,
}

impl Selector {
    pub(crate) fn nothing() -> Self {
        Self {
            commands: Commands::new(false),
            keys: Some(Vec::new()),
            channels: Some(Vec::new()),
        }
    }

    pub(crate) fn everything() -> Self {
        Self {
            commands: Commands::new(true),
            keys: None,
            channels: None,
        }
    }

    /// Reads rules with spaces between them.
    pub(crate) fn parse(rules: &[u8]) -> Result<Self, Problem> {
        let mut selector = Self::nothing();
        for rule in rules
            .split(u8::is_ascii_whitespace)
            .filter(|rule| !rule.is_empty())
        {
            selector.apply(rule)?;
        }
        Ok(selector)
    }

    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<(), Problem> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => self.keys = None,
            b"resetkeys" => self.keys = Some(Vec::new()),
            b"allchannels" | b"&*" => self.channels = None,
            b"resetchannels" => self.channels = Some(Vec::new()),
            b"allcommands" => self.commands = Commands::new(true),
            b"nocommands" => self.commands = Commands::new(false),
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] => {
                let channels = self.channels.as_mut().ok_or(Problem::AfterAllChannels)?;
                let pattern = pattern(&rule[1..])?;
                if !channels.contains(&pattern) {
                    channels.push(pattern);
                }
            }
            [sign @ (b'+' | b'-'), ..] => {
                let name = std::str::from_utf8(&rule[1..]).map_err(|_| Problem::Unknown)?;
                self.commands.apply(name, *sign == b'+')?;
            }
            _ => return Err(Problem::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), Problem> {
        let keys = self.keys.as_mut().ok_or(Problem::AfterAllKeys)?;
        let mut parts = rule.splitn(2, |byte| *byte == b'~');
        let (read, write) = match &parts.next().unwrap_or_default().to_ascii_uppercase()[..] {
            b"" | b"%RW" | b"%WR" => (true, true),
            b"%R" => (true, false),
            b"%W" => (false, true),
            _ => return Err(Problem::Syntax),
        };
        let pattern = pattern(parts.next().unwrap_or_default())?;
        match keys.iter_mut().find(|(known, _)| *known == pattern) {
            Some((_, rights)) => {
                *rights = Rights {
                    read: rights.read || read,
                    write: rights.write || write,
                }
            }
            None => keys.push((pattern, Rights { read, write })),
        }
        Ok(())
    }

    pub(crate) fn allows_all(&self) -> bool {
        self.keys.is_none() && self.channels.is_none() && self.commands.are_all()
    }

    pub(crate) fn reads_all_keys(&self) -> bool {
        let has_all = |(pattern, rights): &(Vec<u8>, Rights)| rights.read && pattern == b"*";
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(has_all))
    }

    pub(crate) fn reads_key(&self, key: &[u8]) -> bool {
        let has_it = |(pattern, rights): &(Vec<u8>, Rights)| rights.read && glob_match(pattern, key);
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(has_it))
    }

    pub(crate) fn writes_all_keys(&self) -> bool {
        let has_all = |(pattern, rights): &(Vec<u8>, Rights)| rights.write && pattern == b"*";
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(has_all))
    }

    /// Whether a single pattern of the form `prefix*` covers all keys in `[start, end)`.
    pub(crate) fn covers(&self, start: &[u8], end: &[u8], needed: Rights) -> bool {
        self.prefixes(needed).any(|prefix| {
            let ends_within = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
                Some(last) => !end.is_empty() && *end <= *[&prefix[..last], &[prefix[last] + 1]].concat(),
                None => true,
            };
            start.starts_with(prefix) && ends_within
        })
    }

    /// The prefixes of the patterns of the form `prefix*` that have these rights.
    pub(crate) fn prefixes(&self, needed: Rights) -> impl Iterator<Item = &[u8]> {
        let patterns = self
            .keys
            .iter()
            .flatten()
            .filter(move |(_, rights)| rights.cover(needed));
        let prefixes = patterns.filter_map(|(pattern, _)| pattern.strip_suffix(b"*"));
        let literal = prefixes.filter(|prefix| !prefix.iter().any(|byte| br"*?[\".contains(byte)));
        literal.chain(self.keys.is_none().then_some(&[][..]))
    }

    pub(crate) fn authorize(&self, request: &CheckedCommand<'_>) -> Result<(), Denial> {
        if !self.commands.allow(request.command, request.first_argument) {
            return Err(Denial::Command);
        }
        if let Some(patterns) = &self.keys {
            let is_allowed = |(key, needed): &(&[u8], Rights)| {
                patterns
                    .iter()
                    .any(|(pattern, rights)| rights.cover(*needed) && glob_match(pattern, key))
            };
            if let Some(at) = request.keys.iter().position(|key| !is_allowed(key)) {
                return Err(Denial::Key(at));
            }
        }
        if let Some(patterns) = &self.channels {
            let Channels { names, are_patterns } = &request.channels;
            let matches = if *are_patterns { <[u8]>::eq } else { glob_match };
            let is_allowed = |name| patterns.iter().any(|pattern| matches(pattern, name));
            if let Some(at) = names.iter().position(|name| !is_allowed(name)) {
                return Err(Denial::Channel(at));
            }
        }
        Ok(())
    }

    /// The rules for commands, keys and channels, as in `ACL GETUSER`.
    #[must_use]
    pub fn fields(&self) -> [(&'static str, Vec<u8>); 3] {
        [
            ("commands", self.commands.describe().into_bytes()),
            ("keys", self.key_rules("~").join(&b' ')),
            ("channels", self.channel_rules().join(&b' ')),
        ]
    }

    /// All rules of the selector. `both` is the prefix for key patterns that allow reading and writing.
    pub(crate) fn describe(&self, both: &str) -> Vec<u8> {
        let mut rules = self.key_rules(both);
        rules.extend(self.channels.as_ref().map(|_| b"resetchannels".to_vec()));
        rules.extend(self.channel_rules());
        rules.push(self.commands.describe().into_bytes());
        rules.join(&b' ')
    }

    fn key_rules(&self, both: &str) -> Vec<Vec<u8>> {
        let Some(keys) = &self.keys else {
            return vec![b"~*".to_vec()];
        };
        let rule = |(pattern, rights): &(Vec<u8>, Rights)| {
            let prefix = match (rights.read, rights.write) {
                (true, true) => both,
                (true, false) => "%R~",
                (false, _) => "%W~",
            };
            [prefix.as_bytes(), pattern].concat()
        };
        keys.iter().map(rule).collect()
    }

    fn channel_rules(&self) -> Vec<Vec<u8>> {
        let Some(channels) = &self.channels else {
            return vec![b"&*".to_vec()];
        };
        channels
            .iter()
            .map(|pattern| [b"&", &pattern[..]].concat())
            .collect()
    }
}

fn pattern(text: &[u8]) -> Result<Vec<u8>, Problem> {
    if has_spaces(text) {
        Err(Problem::Syntax)
    } else {
        Ok(text.to_vec())
    }
}
