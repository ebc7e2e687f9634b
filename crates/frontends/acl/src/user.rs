//! A user.

use crate::password::{SlowHash, from_hex, hex};
use crate::rule::{Problem, Rule};
use crate::selector::{Denial, Request, Rights, Selector};

/// Stands where Redis shows the SHA-256 of a password.
pub const PLACEHOLDER: &str = "<hidden>";

/// A user with its passwords and rules.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    pub(crate) name: Vec<u8>,
    /// The change that made it. A user that was deleted and made again is another one.
    pub(crate) born: u64,
    /// The wall clock at which a join token ends.
    pub(crate) expires_ms: Option<u64>,
    /// The wall clock at the last change of its rules; 0 if none is known.
    pub(crate) ruled_ms: u64,
    is_on: bool,
    /// `None`: any password will do.
    passwords: Option<Vec<SlowHash>>,
    /// The id of the cluster that they were hashed for, if they have come from another one.
    pub(crate) salt: Option<u128>,
    /// Redis's flag about RESTORE, which is only listed: payloads are always checked.
    sanitizes: Option<bool>,
    /// There is at least one.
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

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Tells it from earlier and later users of its name.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.born
    }

    /// Whether it can still read every key that it could at any time since then.
    #[must_use]
    pub fn has_kept_its_keys(&self, since_ms: u64) -> bool {
        self.ruled_ms < since_ms || self.selectors.iter().all(Selector::reads_all_keys)
    }

    /// Whether it is a join token that has not expired.
    #[must_use]
    pub fn is_token(&self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end_ms| wall_ms < end_ms)
    }

    pub(crate) fn has_expired(&self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end_ms| end_ms <= wall_ms)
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

    /// Whether a login with a certificate in its name succeeds. A join token takes none.
    #[must_use]
    pub fn accepts_certificate(&self) -> bool {
        self.is_on && self.expires_ms.is_none()
    }

    /// How many passwords it has; `None` if any will do.
    #[must_use]
    pub fn passwords(&self) -> Option<usize> {
        self.passwords.as_ref().map(Vec::len)
    }

    pub(crate) fn has_passwords(&self) -> bool {
        self.passwords().is_some_and(|count| count > 0)
    }

    /// Its own rules, and then those in parentheses.
    #[must_use]
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Whether it may run a command.
    ///
    /// # Errors
    /// Why not.
    pub fn judge(&self, request: &Request<'_>) -> Result<(), Denial> {
        let mut told = Denial::Command;
        for selector in &self.selectors {
            match selector.judge(request) {
                Ok(()) => return Ok(()),
                Err(denial) => told = told.max(denial),
            }
        }
        Err(told)
    }

    /// Whether one of its patterns lets it read a key.
    #[must_use]
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.reads_key(key))
    }

    /// Whether it may run a command that also reads keys which it does not name.
    #[must_use]
    pub fn may_read_any_key(&self, request: &Request<'_>) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.reads_all_keys() && selector.judge(request).is_ok())
    }

    /// Whether it may run a command that writes keys which it does not name.
    #[must_use]
    pub fn may_write_any_key(&self, request: &Request<'_>) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.writes_all_keys() && selector.judge(request).is_ok())
    }

    /// Whether it may run a command on all keys in `[start, end)`. An empty end is open.
    #[must_use]
    pub fn may_use_range(&self, request: &Request<'_>, start: &[u8], end: &[u8], needed: Rights) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.covers(start, end, needed) && selector.judge(request).is_ok())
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
            [b'(', .., b')'] => self
                .selectors
                .push(Selector::parse(&rule.text[1..rule.text.len() - 1])?),
            _ => self.selectors[0].apply(&rule.text)?,
        }
        Ok(())
    }

    /// Its flags, as Redis lists them.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.passwords.is_none().then_some("nopass"));
        flags.extend(self.sanitizes.map(|does| {
            if does {
                "sanitize-payload"
            } else {
                "skip-sanitize-payload"
            }
        }));
        flags
    }

    /// Its line in `ACL LIST`, which holds no secret.
    #[must_use]
    pub fn describe(&self) -> Vec<u8> {
        let mut words = vec![
            b"user".to_vec(),
            self.name.clone(),
            self.flags().join(" ").into_bytes(),
        ];
        words.extend(
            self.passwords
                .iter()
                .flatten()
                .map(|_| format!("#{PLACEHOLDER}").into_bytes()),
        );
        words.push(self.selectors[0].describe("~"));
        let others = self.selectors[1..].iter();
        words.extend(others.map(|selector| [b"(", &selector.describe("~")[..], b")"].concat()));
        words.join(&b' ')
    }

    /// Its line in the stored table.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut flags = self.flags().join(" ");
        for hash in self.passwords.iter().flatten() {
            flags += &format!(" #{}", hex(&hash.0));
        }
        flags.extend(self.salt.map(|salt| format!(" salt={salt:032x}")));
        if self.ruled_ms > 0 {
            flags += &format!(" ruled={}", self.ruled_ms);
        }
        let head = format!("{}\t{}\t{flags}", self.born, self.expires_ms.unwrap_or(0));
        let mut fields = vec![self.name.clone(), head.into_bytes()];
        // `~*` would refuse the patterns behind it.
        fields.extend(self.selectors.iter().map(|selector| selector.describe("%RW~")));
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
        user.selectors = fields.map(Selector::parse).collect::<Result<_, _>>().ok()?;
        (!user.selectors.is_empty()).then_some(user)
    }
}
