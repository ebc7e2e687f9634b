//! Splits the arguments of `ACL SETUSER` into rules, and defines the errors for invalid ones.

use std::fmt;

use quorate_proto::Feature;

use crate::catalog;
use crate::password::{Digest, SlowHash};

/// Limits of one command. Rules are applied on a thread that serves clients, and each password needs a slow hash.
const WORDS_MAX: usize = 2048;
const BYTES_MAX: usize = 64 << 10;
const PASSWORDS_MAX: usize = 32;

/// How the rule begins that binds a user to an etcd key space.
pub(crate) const BINDING: &str = "etcd=";
/// How the rule begins that gives such a user one of that key space's roles.
pub(crate) const ROLE: &str = "role=";

/// What is wrong with a rule, in Redis's words.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("Unknown command or category name in ACL")]
    Unknown,
    #[error("Syntax error")]
    Syntax,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try \
         'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    Hash,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgument,
    #[error("Invalid name of an etcd key space")]
    KeySpace,
    #[error(
        "This user was set up by etcd's calls in another key space, whose administrator may know its password. Begin with 'reset'"
    )]
    Delegated,
    #[error("Invalid name of a role")]
    Role,
    #[error("The key spaces must be some of redis, raw, txn and etcd, separated by commas")]
    Grant,
}

/// The error reply for a refused change. It may quote a rule with a password, so it must not be logged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("ERR {0}")]
pub struct ChangeError(pub(crate) String);

impl ChangeError {
    /// The text without Redis's error code.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.0
    }
}

/// One rule; a selector in parentheses counts as one.
#[derive(Clone)]
pub(crate) struct Rule {
    pub(crate) text: Vec<u8>,
    /// The hash of the password that the rule adds or removes. Set by [`Rules::hash`].
    pub(crate) hash: Option<SlowHash>,
}

impl Rule {
    fn digest(&self) -> Option<Digest> {
        match self.text.split_first()? {
            (b'>' | b'<', password) => Some(Digest::of(password)),
            (b'#' | b'!', digits) => Digest::from_hex(digits),
            _ => None,
        }
    }

    pub(crate) fn refused(&self, problem: Problem) -> ChangeError {
        let text = self.text.split(|byte| *byte == 0).next().unwrap_or_default();
        let text = String::from_utf8_lossy(text);
        ChangeError(format!("Error in ACL SETUSER modifier '{text}': {problem}"))
    }
}

/// Rules for one user.
#[derive(Clone)]
pub struct Rules {
    pub(crate) user: Vec<u8>,
    pub(crate) rules: Vec<Rule>,
    /// The [salt](crate::Table::salt) of the user, with which the passwords are hashed.
    pub salt: Option<u128>,
}

impl fmt::Debug for Rules {
    /// Without the rules, which may hold passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rules for {}", self.user.escape_ascii())
    }
}

impl Rules {
    /// Groups the words into rules. What they mean is checked when they are applied.
    ///
    /// # Errors
    /// If the name is invalid, a parenthesis is not closed, or there are too many words.
    pub fn new<'a>(user: &[u8], words: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, ChangeError> {
        let words: Vec<&[u8]> = words.into_iter().take(WORDS_MAX + 1).collect();
        if words.len() > WORDS_MAX
            || words.iter().map(|word| word.len()).sum::<usize>() + user.len() > BYTES_MAX
        {
            return Err(ChangeError(format!(
                "ACL SETUSER takes at most {WORDS_MAX} rules and {BYTES_MAX} bytes"
            )));
        }
        if has_spaces(user) {
            return Err(ChangeError(
                "Usernames can't contain spaces or null characters".into(),
            ));
        }
        let (mut rules, mut rest) = (Vec::new(), &words[..]);
        while let Some(first) = rest.first() {
            let last = rest
                .iter()
                .position(|word| !first.starts_with(b"(") || word.ends_with(b")"));
            let last = last.ok_or_else(|| {
                let first = String::from_utf8_lossy(first);
                ChangeError(format!(
                    "Unmatched parenthesis in acl selector starting at '{first}'."
                ))
            })?;
            rules.push(Rule {
                text: rest[..=last].join(&b' '),
                hash: None,
            });
            rest = &rest[last + 1..];
        }
        if rules.iter().filter_map(Rule::digest).count() > PASSWORDS_MAX {
            return Err(ChangeError(format!(
                "ACL SETUSER takes at most {PASSWORDS_MAX} passwords"
            )));
        }
        Ok(Self {
            user: user.to_vec(),
            rules,
            salt: None,
        })
    }

    /// The cluster version from which all nodes know the commands and roles that the rules name, and so can read them.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        if (self.rules.iter()).any(|rule| rule.text.to_ascii_lowercase().starts_with(ROLE.as_bytes())) {
            return Feature::EtcdAdministration.since();
        }
        let words = self
            .rules
            .iter()
            .flat_map(|rule| rule.text.split(|byte| b" ()".contains(byte)));
        let names = words.filter_map(|word| word.strip_prefix(b"+").or_else(|| word.strip_prefix(b"-")));
        let command = |name: &[u8]| match name.strip_prefix(b"@") {
            Some(category) => catalog::later(catalog::of_module(category)?.next()?.as_bytes()),
            None => catalog::later(name),
        };
        names
            .filter_map(command)
            .map(|later| later.version)
            .max()
            .unwrap_or(0)
    }

    /// Hashes the passwords with a function of the user's name and the digest. Must be called before the rules are
    /// applied.
    pub fn hash(&mut self, mut hash: impl FnMut(&[u8], Digest) -> SlowHash) {
        for rule in &mut self.rules {
            rule.hash = rule.digest().map(|digest| hash(&self.user, digest));
        }
    }
}

pub(crate) fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}
