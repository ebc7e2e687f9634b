//! One ACL user: its flags, passwords and selectors, its permission checks, and its encoding.
//!
//! Codes such as U4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_etcd::{Keys, Name};
use quorate_proto::KeySpace;

use crate::grants::{GRANT, Grants};
use crate::password::{SlowHash, from_hex, hex};
use crate::roles::{Granted, ROOT, is_role_name};
use crate::rule::{BINDING, ChangeError, Problem, ROLE, Rule, Rules};
use crate::selector::{CheckedCommand, Denial, Rights, Selector, Space};
use crate::table::DEFAULT;

/// What client libraries and their pools send on any connection, also on one that is only for `RAW` and `TXN`.
const OF_POOLS: [&str; 4] = ["ping", "echo", "client|setinfo", "client|setname"];

/// The stored flag for `User::is_delegated`. No rule can set it.
const DELEGATED: &str = "delegated";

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
    /// Its roles in that key space.
    pub(crate) roles: BTreeSet<String>,
    /// The present permissions of its roles. This is not stored; the table keeps it up to date.
    pub(crate) granted: Granted,
    /// Whether etcd's calls have made the user or set its password. An administrator of just that key space may know it.
    pub(crate) is_delegated: bool,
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
            roles: BTreeSet::new(),
            granted: Granted::default(),
            is_delegated: false,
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

    /// A user of one of etcd's key spaces, without a password and without rights.
    pub(crate) fn bound(name: &[u8], born: u64, key_space: &Name) -> Self {
        Self {
            is_on: true,
            etcd: Some(key_space.clone()),
            ..Self::new(name, born)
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

    /// The names of its roles in that key space.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(String::as_str)
    }

    /// Whether the user has the role [`ROOT`] in this key space.
    #[must_use]
    pub fn is_root_of(&self, key_space: &Name) -> bool {
        self.etcd.as_ref() == Some(key_space) && self.roles.contains(ROOT)
    }

    /// Whether the user may manage the users and roles of a key space: as its administrator, by the role [`ROOT`], or as one
    /// of the cluster, by the right to `ACL SETUSER`.
    #[must_use]
    pub fn administers(&self, key_space: &Name) -> bool {
        let setuser = CheckedCommand {
            command: "acl|setuser",
            first_argument: b"setuser",
            ..CheckedCommand::default()
        };
        self.is_root_of(key_space) || self.is_granted(KeySpace::Etcd) && self.authorize(&setuser).is_ok()
    }

    /// Whether the user's roles allow all these keys of a key space; with `None`, whether they allow any.
    #[must_use]
    pub fn has_role_for(&self, key_space: &Name, keys: Option<Keys<'_>>, needed: Rights) -> bool {
        self.etcd.as_ref() == Some(key_space)
            && (self.roles.contains(ROOT) || self.granted.allow(keys, needed))
    }

    /// The default user with or without the grant for etcd's keys. `None` if it would have no grant left.
    pub(crate) fn with_etcd(&self, is_granted: bool) -> Option<Self> {
        let grants = self
            .grants
            .unwrap_or(Grants::ALL)
            .with(KeySpace::Etcd, is_granted)?;
        Some(Self {
            grants: (grants != Grants::ALL).then_some(grants),
            ..self.clone()
        })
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

    pub(crate) fn with_rules(mut self, rules: &Rules) -> Result<Self, ChangeError> {
        for rule in &rules.rules {
            if rule.hash.is_some() {
                if self.has_passwords() && self.salt != rules.salt {
                    return Err(ChangeError(
                        "the user's passwords were replaced meanwhile; repeat the command".into(),
                    ));
                }
                self.salt = rules.salt;
            }
            self.apply(rule).map_err(|problem| rule.refused(problem))?;
            self.salt = self.salt.filter(|_| self.has_passwords());
        }
        Ok(self)
    }

    /// The user with the password that one of etcd's calls sets by these rules.
    pub(crate) fn delegated(mut self, password: &Rules) -> Result<Self, ChangeError> {
        self.is_delegated = true;
        self.with_rules(password)
    }

    /// Roles stay behind in the key space that the user leaves. A user that etcd's calls have set up cannot leave, or the
    /// administrator who knows its password would get the keys of others (U4).
    fn bind(&mut self, key_space: Option<Name>) -> Result<(), Problem> {
        if self.etcd.is_some() && self.etcd != key_space {
            if self.is_delegated {
                return Err(Problem::Delegated);
            }
            self.roles.clear();
        }
        self.etcd = key_space;
        Ok(())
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
            b"resetetcd" => self.bind(None)?,
            b"resetroles" => self.roles.clear(),
            text if text.starts_with(ROLE.as_bytes()) => {
                let name = str::from_utf8(&rule.text[ROLE.len()..])
                    .ok()
                    .filter(|name| is_role_name(name));
                self.roles.insert(name.ok_or(Problem::Role)?.to_owned());
            }
            text if text.starts_with(BINDING.as_bytes()) => {
                self.bind(Some(
                    Name::parse(&rule.text[BINDING.len()..]).map_err(|_| Problem::KeySpace)?,
                ))?;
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
        let roles = self.roles().map(|role| format!("{ROLE}{role}"));
        flags
            .into_iter()
            .map(str::to_owned)
            .chain(binding)
            .chain(roles)
            .collect()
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
        if self.is_delegated {
            flags += &format!(" {DELEGATED}");
        }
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

    /// Whether a node could decode the user's line, and would get the same user.
    pub(crate) fn is_read_as_written(&self) -> bool {
        let granted = self.granted.clone();
        Self::decode(&self.encode()).is_some_and(|read| *self == Self { granted, ..read })
    }

    /// The user has no keys by its roles until the table has set `granted`.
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
            if flag == DELEGATED.as_bytes() {
                user.is_delegated = true;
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
