//! How much of its history one of etcd's key spaces keeps, if no client compacts it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const FOREVER: &str = "forever";
const REVISIONS: &str = "revisions";
/// Ten years. A limit keeps sums of times far from an overflow.
const AGE_MS_MAX: u64 = 10 * 366 * 86_400_000;

/// A rule for automatic compaction. It is written as `forever`, as an age such as `5m`, or as `10000revisions`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Retention {
    /// Only clients compact.
    #[default]
    Forever,
    /// The revisions of the last so many milliseconds can be read.
    Age(u64),
    /// So many revisions before the newest can be read.
    Revisions(u32),
}

impl FromStr for Retention {
    type Err = &'static str;

    /// A number alone is refused, because etcd takes it for hours in one mode and for revisions in the other.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let parsed = match text.strip_suffix(REVISIONS) {
            _ if text == FOREVER => Some(Self::Forever),
            Some(count) => (count.trim_end().parse().ok())
                .filter(|count| *count > 0)
                .map(Self::Revisions),
            None => (humantime::parse_duration(&text).ok())
                .and_then(|age| u64::try_from(age.as_millis()).ok())
                .filter(|ms| (1000..=AGE_MS_MAX).contains(ms))
                .map(Self::Age),
        };
        parsed.ok_or("a retention is `forever`, an age from 1s to 10years such as 5m, or a count such as 10000revisions")
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Forever => f.write_str(FOREVER),
            Self::Age(ms) => {
                let age = humantime::format_duration(Duration::from_millis(ms));
                f.write_str(&age.to_string().replace(' ', ""))
            }
            Self::Revisions(count) => write!(f, "{count}{REVISIONS}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_is_read_as_it_is_shown_and_needs_a_unit() {
        for (text, retention) in [
            ("forever", Retention::Forever),
            ("5m", Retention::Age(300_000)),
            ("1day12h", Retention::Age(129_600_000)),
            ("1000revisions", Retention::Revisions(1000)),
        ] {
            assert_eq!(text.parse(), Ok(retention));
            assert_eq!(retention.to_string(), text);
        }
        assert_eq!(" 10 Revisions ".parse(), Ok(Retention::Revisions(10)));
        for text in [
            "",
            "0",
            "5",
            "0s",
            "999ms",
            "-1h",
            "11years",
            "0revisions",
            "revisions",
        ] {
            assert!(text.parse::<Retention>().is_err(), "{text}");
        }
    }
}
