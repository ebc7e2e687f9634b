//! When two replies are alike. The server's tests use this too.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

/// How the replies of a command are compared, if not byte by byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rule {
    /// So many replies belong together.
    Sorted(usize),
    Membership,
    FullScan,
    TimeLeft,
}

/// What the table in `docs/internals/testing.md` says of a command.
pub(crate) fn rule_of(name: &str) -> Option<Rule> {
    static RULES: LazyLock<BTreeMap<String, Rule>> = LazyLock::new(|| {
        let page = include_str!("../../../../../docs/internals/testing.md");
        let rows = page
            .lines()
            .skip_while(|row| !row.starts_with("| compared |"))
            .skip(2);
        let mut rules = BTreeMap::new();
        for row in rows.take_while(|row| row.starts_with('|')) {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let rule = match cells[1] {
                "sorted" => Rule::Sorted(1),
                "sorted in pairs" => Rule::Sorted(2),
                "by membership" => Rule::Membership,
                "by the full scan" => Rule::FullScan,
                "within the time that has passed" => Rule::TimeLeft,
                other => panic!("no test compares {other}"),
            };
            rules.extend(cells[2].split(' ').map(|name| (name.to_owned(), rule)));
        }
        rules
    });
    RULES.get(&name.to_uppercase()).copied()
}

/// A reply, taken apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    One(Vec<u8>),
    Many(Vec<u8>, Vec<Reply>),
}

impl Reply {
    /// Reads one, and leaves the rest.
    pub(crate) fn take(rest: &mut &[u8]) -> Self {
        let mut header = take_line(rest);
        let count: i64 = std::str::from_utf8(&header[1..header.len() - 2])
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(0);
        match header[0] {
            b'$' if count >= 0 => {
                let (bytes, behind) = rest.split_at(count as usize + 2);
                *rest = behind;
                header.extend_from_slice(bytes);
                Self::One(header)
            }
            b'*' | b'~' | b'%' if count >= 0 => {
                let count = if header[0] == b'%' { 2 * count } else { count };
                let replies = (0..count).map(|_| Self::take(rest)).collect();
                Self::Many(header, replies)
            }
            _ => Self::One(header),
        }
    }

    /// The first byte.
    pub(crate) fn kind(&self) -> u8 {
        let (Self::One(bytes) | Self::Many(bytes, _)) = self;
        bytes[0]
    }

    /// Its strings and numbers, however they are nested.
    pub(crate) fn texts(&self) -> Vec<String> {
        match self {
            Self::Many(_, replies) => replies.iter().flat_map(Self::texts).collect(),
            Self::One(bytes) => {
                let mut rest = &bytes[1..];
                if matches!(self.kind(), b'$' | b'*' | b'_') {
                    take_line(&mut rest);
                }
                Vec::from_iter(
                    rest.strip_suffix(b"\r\n")
                        .map(|text| String::from_utf8_lossy(text).into()),
                )
            }
        }
    }

    /// With the replies of the outermost collection sorted, of which so many belong together.
    fn sorted(&self, together: usize) -> Self {
        let Self::Many(header, replies) = self else {
            return self.clone();
        };
        let mut groups: Vec<&[Reply]> = replies.chunks(together).collect();
        groups.sort();
        Self::Many(header.clone(), groups.concat())
    }

    /// Without the content of its strings and scores.
    fn shape(&self) -> Self {
        match self {
            Self::Many(header, replies) => {
                Self::Many(header.clone(), replies.iter().map(Self::shape).collect())
            }
            Self::One(bytes) if matches!(bytes[..], [b'$', b'0'..=b'9', ..] | [b',', ..]) => {
                Self::One(vec![bytes[0]])
            }
            Self::One(_) => self.clone(),
        }
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::One(bytes) => write!(f, "{}", bytes.escape_ascii()),
            Self::Many(header, replies) => write!(f, "{}{replies:?}", header.escape_ascii()),
        }
    }
}

fn take_line(rest: &mut &[u8]) -> Vec<u8> {
    let end = rest.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    let (line, behind) = rest.split_at(end);
    *rest = behind;
    line.to_vec()
}

/// As far as two replies alone can tell: picks and pages need further commands. `age` is the time since the first command.
pub(crate) fn is_alike(name: &str, ours: &Reply, theirs: &Reply, age: Duration) -> bool {
    ours == theirs
        || match (rule_of(name), ours, theirs) {
            (Some(Rule::Sorted(together)), ..) => ours.sorted(together) == theirs.sorted(together),
            (Some(Rule::Membership), ..) => ours.shape() == theirs.shape(),
            (Some(Rule::FullScan), Reply::Many(_, ours), Reply::Many(_, theirs)) => {
                let together = if matches!(&*name.to_lowercase(), "hscan" | "zscan") {
                    2
                } else {
                    1
                };
                let goes_on = [ours, theirs].iter().any(|page| page[0].texts() != ["0"]);
                goes_on || ours[1].sorted(together) == theirs[1].sorted(together)
            }
            (Some(Rule::TimeLeft), ..) if (ours.kind(), theirs.kind()) == (b':', b':') => {
                let [ours, theirs] = [ours, theirs].map(|left| left.texts()[0].parse::<i128>().unwrap());
                let unit_ms = if name.eq_ignore_ascii_case("ttl") { 1000 } else { 1 };
                ours.min(theirs) >= 0 && ours.abs_diff(theirs) <= (age.as_millis() + 2).div_ceil(unit_ms)
            }
            _ => false,
        }
}

/// The same of replies as they were sent.
pub(crate) fn are_bytes_alike(name: &str, mut ours: &[u8], mut theirs: &[u8], age: Duration) -> bool {
    if rule_of(name).is_none() {
        return ours == theirs;
    }
    let first = (Reply::take(&mut ours), Reply::take(&mut theirs));
    // What follows the first reply has no exception.
    is_alike(name, &first.0, &first.1, age) && ours == theirs
}
