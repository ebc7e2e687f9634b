//! One ACL user: its flags, passwords and selectors, its permission checks, and its encoding.

use quorate_model_etcd::Name;
use quorate_proto::KeySpace;

use crate::grants::{GRANT, Grants};
use crate::password::{SlowHash, from_hex, hex};
use crate::rule::{BINDING, Problem, Rule};
use crate::selector::{CheckedCommand, Denial, Rights, Selector, Space};
use crate::table::DEFAULT;

/// What client libraries and their pools send on any connection, also on one that is only for `RAW` and `TXN`.
const OF_POOLS: [&str; 4] = ["ping", "echo", "client|setinfo", "client|setname"];

/// Shown where Redis shows the SHA-256 of a password.
pub const PLACEHOLDER: &str = "<hidden>";

/// A user with its passwords and rules.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    pub(crate) name: Vec<u8>,
    /// The number of the change that created the user. A user that is deleted and recreated is a different user.
    pub(crate) born: u64,
    /// For a join token: the wall-clock time at which it expires.
    pub(crate) expires_ms: Option<u64>,
    /// The wall-clock time of the last change of the user's rules; 0 if unknown.
    pub(crate) ruled_ms: u64,
    is_on: bool,
    /// `None`: any password will do.
    passwords: Option<Vec<SlowHash>>,
    /// The cluster id that the passwords are salted with, if they were restored from another cluster.
    pub(crate) salt: Option<u128>,
    /// Redis's `sanitize-payload` flag for RESTORE. It is only listed: payloads are always checked.
    sanitizes: Option<bool>,
    /// The etcd key space that the user is bound to. Its rules then apply only there, and it may do nothing else.
    etcd: Option<Name>,
    /// Where the rules of an unbound user apply. `None`: everywhere for the default user, and otherwise in Redis.
    grants: Option<Grants>,
    /// Never empty.
    selectors: Vec<Selector>,
}

impl User {
    pub(crate) fn new(name: &[u8], born: u64) -> Self {
        Self {
            name: name.to_vec(),
            born,
            expires_ms: None,
            ruled_ms: 0,
            is_on: false,
            passwords: Some(Vec::new()),
            salt: None,
            sanitizes: None,
            etcd: None,
            grants: None,
            selectors: vec![Selector::nothing()],
        }
    }

    /// A user that needs no password and may do everything.
    pub(crate) fn open(name: &[u8]) -> Self {
        Self {
            is_on: true,
            passwords: None,
            selectors: vec![Selector::everything()],
            ..Self::new(name, 0)
        }
    }

    /// The user's name.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Distinguishes this user from earlier and later users with the same name.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.born
    }

    /// Whether the user can still read every key that it could read at any time since `since_ms`.
    #[must_use]
    pub fn has_kept_its_keys(&self, since_ms: u64) -> bool {
        self.ruled_ms < since_ms || self.selectors.iter().all(Selector::reads_all_keys)
    }

    /// Whether the user is a join token that has not expired.
    #[must_use]
    pub fn is_token(&self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end_ms| wall_ms < end_ms)
    }

    pub(crate) fn has_expired(&self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end_ms| end_ms <= wall_ms)
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether anybody can log in as this user.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_on && self.passwords.is_none()
    }

    /// Whether a login with this password succeeds.
    #[must_use]
    pub fn accepts(&self, password: SlowHash, wall_ms: u64) -> bool {
        self.is_on
            && !self.has_expired(wall_ms)
            && self.passwords.as_ref().is_none_or(|all| all.contains(&password))
    }

    /// Whether a login with a certificate in this user's name succeeds. Join tokens accept no certificate.
    #[must_use]
    pub fn accepts_certificate(&self) -> bool {
        self.is_on && self.expires_ms.is_none()
    }

    /// How many passwords the user has; `None` if any password is accepted.
    #[must_use]
    pub fn passwords(&self) -> Option<usize> {
        self.passwords.as_ref().map(Vec::len)
    }

    pub(crate) fn first_password(&self) -> Option<SlowHash> {
        self.passwords.as_ref()?.first().copied()
    }

    pub(crate) fn has_passwords(&self) -> bool {
        self.passwords().is_some_and(|count| count > 0)
    }

    /// The root selector, followed by those that were given in parentheses.
    #[must_use]
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// The etcd key space that the user is bound to. Other users can only be granted the default one.
    #[must_use]
    pub fn etcd_key_space(&self) -> Option<&Name> {
        self.etcd.as_ref()
    }

    /// Whether the user has a grant for an ordered key space.
    #[must_use]
    pub fn is_granted(&self, space: KeySpace) -> bool {
        match (&self.etcd, self.grants) {
            (Some(_), _) => space == KeySpace::Etcd,
            (None, Some(grants)) => grants.has(Some(space)),
            (None, None) => self.name == DEFAULT,
        }
    }

    /// Whether no rule says which key spaces are meant, so that the user has had all of them before
    /// [`Feature::Grants`](quorate_proto::Feature::Grants), and has only Redis's from then on.
    #[must_use]
    pub fn lacks_grants(&self) -> bool {
        self.etcd.is_none() && self.grants.is_none() && self.name != DEFAULT
    }

    /// Whether the user's rules apply to Redis's keys and commands.
    pub(crate) fn has_redis(&self) -> bool {
        self.etcd.is_none() && self.grants.is_none_or(|grants| grants.has(None))
    }

    /// Whether the user may do everything in the key spaces that it has.
    #[must_use]
    pub fn has_all_rights(&self) -> bool {
        self.selectors.iter().any(Selector::allows_all)
    }

    /// Checks whether the user may run a command. A request on ordered keys also needs [a grant](Self::is_granted).
    ///
    /// # Errors
    /// The part of the request that is not allowed.
    pub fn authorize(&self, request: &CheckedCommand<'_>) -> Result<(), Denial> {
        let is_in_reach = match request.space {
            Space::Redis => self.has_redis() || self.etcd.is_none() && OF_POOLS.contains(&request.command),
            Space::Tikv => self.etcd.is_none(),
            Space::Etcd(name) => *name == *self.etcd.as_ref().unwrap_or(&Name::default()),
        };
        if !is_in_reach {
            return Err(Denial::Command);
        }
        let mut told = Denial::Command;
        for selector in &self.selectors {
            match selector.authorize(request) {
                Ok(()) => return Ok(()),
                Err(denial) => told = told.max(denial),
            }
        }
        Err(told)
    }

    /// Whether one of the user's patterns allows reading a key.
    #[must_use]
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        self.has_redis() && self.selectors.iter().any(|selector| selector.reads_key(key))
    }

    /// Whether the user may run a command that also reads keys which it does not name.
    #[must_use]
    pub fn may_read_any_key(&self, request: &CheckedCommand<'_>) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.reads_all_keys() && selector.authorize(request).is_ok())
    }

    /// Whether the user may run a command that writes keys which it does not name.
    #[must_use]
    pub fn may_write_any_key(&self, request: &CheckedCommand<'_>) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.writes_all_keys() && selector.authorize(request).is_ok())
    }

    /// The prefixes on all of whose keys the user may run a command.
    pub fn prefixes(&self, request: &CheckedCommand<'_>, needed: Rights) -> impl Iterator<Item = &[u8]> {
        let selectors = self
            .selectors
            .iter()
            .filter(|selector| selector.authorize(request).is_ok());
        selectors.flat_map(move |selector| selector.prefixes(needed))
    }

    /// Whether the user may run a command on all keys in `[start, end)`. An empty `end` is unbounded.
    #[must_use]
    pub fn may_use_range(
        &self,
        request: &CheckedCommand<'_>,
        start: &[u8],
        end: &[u8],
        needed: Rights,
    ) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.covers(start, end, needed) && selector.authorize(request).is_ok())
    }

    pub(crate) fn apply(&mut self, rule: &Rule) -> Result<(), Problem> {
        match &rule.text.to_ascii_lowercase()[..] {
            b"" => {}
            b"on" => self.is_on = true,
            b"off" => self.is_on = false,
            b"sanitize-payload" => self.sanitizes = Some(true),
            b"skip-sanitize-payload" => self.sanitizes = Some(false),
            b"nopass" => self.passwords = None,
            b"resetpass" => self.passwords = Some(Vec::new()),
            b"clearselectors" => self.selectors.truncate(1),
            b"resetetcd" => self.etcd = None,
            text if text.starts_with(BINDING.as_bytes()) => {
                self.etcd = Some(Name::parse(&rule.text[BINDING.len()..]).map_err(|_| Problem::KeySpace)?);
            }
            text if text.starts_with(GRANT.as_bytes()) => self.grants = Some(Grants::parse(text)?),
            b"reset" => {
                *self = Self {
                    sanitizes: Some(true),
                    ruled_ms: self.ruled_ms,
                    ..Self::new(&self.name, self.born)
                }
            }
            [b'>' | b'#', ..] => {
                let (hash, all) = (
                    rule.hash.ok_or(Problem::Hash)?,
                    self.passwords.get_or_insert_default(),
                );
                if !all.contains(&hash) {
                    all.push(hash);
                }
            }
            [b'<' | b'!', ..] => {
                let hash = rule.hash.ok_or(Problem::Hash)?;
                let all = self.passwords.as_mut().filter(|all| all.contains(&hash));
                all.ok_or(Problem::NoSuchPassword)?.retain(|other| *other != hash);
            }
            [b'(', .., b')'] => self.add_selector(Selector::parse(&rule.text[1..rule.text.len() - 1])?),
            _ => self.selectors[0].apply(&rule.text)?,
        }
        Ok(())
    }

    fn add_selector(&mut self, selector: Selector) {
        match Grants::stored_in(&selector) {
            Some(grants) => self.grants = Some(grants),
            None => self.selectors.push(selector),
        }
    }

    pub(crate) fn disable(&mut self) {
        self.is_on = false;
    }

    /// The user's flags, as Redis lists them.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let mut flags = self.flags_with(self.sanitizes.or(Some(true)));
        flags.extend(self.grants.map(|grants| grants.to_string()));
        flags
    }

    fn flags_with(&self, sanitizes: Option<bool>) -> Vec<String> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.passwords.is_none().then_some("nopass"));
        flags.extend(sanitizes.map(|does| {
            if does {
                "sanitize-payload"
            } else {
                "skip-sanitize-payload"
            }
        }));
        let binding = self.etcd.as_ref().map(|name| format!("{BINDING}{name}"));
        flags.into_iter().map(str::to_owned).chain(binding).collect()
    }

    /// The user's line in `ACL LIST`. It contains no secret.
    #[must_use]
    pub fn describe(&self) -> Vec<u8> {
        let mut words = vec![
            b"user".to_vec(),
            self.name.clone(),
            self.flags().join(" ").into_bytes(),
        ];
        let passwords = self.passwords.iter().flatten();
        words.extend(passwords.map(|_| format!("#{PLACEHOLDER}").into_bytes()));
        words.push(self.selectors[0].describe("~"));
        let others = self.selectors[1..].iter();
        words.extend(others.map(|selector| [b"(", &selector.describe("~")[..], b")"].concat()));
        words.join(&b' ')
    }

    /// The user's line in the stored table.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut flags = self.flags_with(self.sanitizes).join(" ");
        for hash in self.passwords.iter().flatten() {
            flags += &format!(" #{}", hex(&hash.0));
        }
        flags.extend(self.salt.map(|salt| format!(" salt={salt:032x}")));
        if self.ruled_ms > 0 {
            flags += &format!(" ruled={}", self.ruled_ms);
        }
        let head = format!("{}\t{}\t{flags}", self.born, self.expires_ms.unwrap_or(0));
        let mut fields = vec![self.name.clone(), head.into_bytes()];
        // `%RW~` instead of `~`, because the parser refuses any pattern after `~*`.
        fields.extend(self.selectors.iter().map(|selector| selector.describe("%RW~")));
        fields.extend(self.grants.map(Grants::encode));
        fields.join(&b'\t')
    }

    pub(crate) fn decode(line: &[u8]) -> Option<Self> {
        let number = |text| std::str::from_utf8(text).ok()?.parse::<u64>().ok();
        let mut fields = line.split(|byte| *byte == b'\t');
        let mut user = Self::new(fields.next()?, number(fields.next()?)?);
        user.expires_ms = Some(number(fields.next()?)?).filter(|end_ms| *end_ms > 0);
        for flag in fields.next()?.split(|byte| *byte == b' ') {
            if let Some(digits) = flag.strip_prefix(b"salt=") {
                user.salt = Some(u128::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
                continue;
            }
            if let Some(digits) = flag.strip_prefix(b"ruled=") {
                user.ruled_ms = number(digits)?;
                continue;
            }
            let hash = flag.strip_prefix(b"#").and_then(from_hex).map(SlowHash);
            user.apply(&Rule {
                text: flag.to_vec(),
                hash,
            })
            .ok()?;
        }
        user.selectors = vec![Selector::parse(fields.next()?).ok()?];
        for rules in fields {
            user.add_selector(Selector::parse(rules).ok()?);
        }
        Some(user)
    }
}
