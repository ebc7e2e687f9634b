//! Parses the time of `restore --at`, in the forms that `docs/backup.md` lists.
//!
//! Nothing is guessed: a restore to a time that is off by some hours looks like a success.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::DateTime;

/// RFC 3339, also without seconds or with spaces, and what `date -u` prints in English locales.
const FORMATS: [&str; 8] = [
    "%FT%T%.f %#z",
    "%F %T%.f %#z",
    "%FT%R %#z",
    "%F %R %#z",
    "%a %b %e %T %#z %Y",
    "%a %b %e %r %#z %Y",
    "%a %e %b %T %#z %Y",
    "%a %e %b %Y %r %#z",
];

const REFUSAL: &str = "give a date with the year first, a time, and UTC or an offset; or a Unix time, or an age. Examples: \
                       2027-03-01T14:05:00+01:00, '2027-03-01 13:05 UTC', 1803906300, '10m ago'";

/// Returns milliseconds since the Unix epoch, rounding down.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    parse_at(text, now.as_millis() as u64)
}

fn parse_at(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    let time_ms = if let Some(age) = text.strip_suffix("ago") {
        let age = humantime::parse_duration(age.trim()).map_err(|error| error.to_string())?;
        i128::from(now_ms) - age.as_millis() as i128
    } else if let Some(time_ms) = unix_time(text) {
        time_ms.into()
    } else {
        calendar_time(text).ok_or(REFUSAL)?.into()
    };
    u64::try_from(time_ms).map_err(|_| "the time is before 1970".to_owned())
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Seconds, milliseconds, microseconds or nanoseconds. From 2001 to 2286 the number of digits tells which.
fn unix_time(text: &str) -> Option<u64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !is_digits(whole) || !is_digits(fraction) || ![10, 13, 16, 19].contains(&whole.len()) {
        return None;
    }
    format!("{whole}{fraction}000")[..13].parse().ok()
}

/// UTC is the only name of a zone that is taken, because others are ambiguous: CST is used in America and in China.
fn calendar_time(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase().replace("UTC", "Z").replace(',', ".");
    let time = FORMATS
        .iter()
        .find_map(|format| DateTime::parse_from_str(&text, format).ok())?;
    Some(time.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::{REFUSAL, parse_at};

    const TIME_MS: u64 = 1_803_906_300_000;

    #[test]
    fn unambiguous_spellings_give_the_same_time() {
        let whole = [
            "2027-03-01T13:05:00Z",
            "2027-03-01t13:05z",
            " 2027-03-01  13:05:00 UTC\n",
            "2027-03-01T13:05:00+0000",
            "2027-03-01 14:05:00+01",
            "Mon Mar  1 13:05:00 UTC 2027",
            "Mon Mar  1 01:05:00 PM UTC 2027",
            "Mon  1 Mar 13:05:00 UTC 2027",
            "Mon 01 Mar 2027 01:05:00 PM UTC",
            "2027-03-01 13:05 UTC",
            "2027-03-01 09:35 -03:30",
            "1803906300",
            "@1803906300",
            "90 minutes ago",
            "1h 30m ago",
        ];
        let with_fraction = [
            "2027-03-01 14:35:00.2509+01:30",
            "2027-03-01T13:05:00,250999999+00:00",
            "1803906300.25",
            "1803906300250",
            "1803906300250999",
            "1803906300250999999",
        ];
        for (texts, time_ms) in [(&whole[..], TIME_MS), (&with_fraction[..], TIME_MS + 250)] {
            for text in texts {
                assert_eq!(parse_at(text, TIME_MS + 90 * 60_000), Ok(time_ms), "{text}");
            }
        }
    }

    #[test]
    fn an_ambiguous_time_is_refused() {
        for text in [
            "2027-03-01T13:05:00",
            "01 Mar 2027 13:05:00.250",
            "2027-03-01",
            "20270301",
            "13:05 UTC",
            "10m",
            "2027-03-01 13:05 CST",
            "2027-03-01 13:05 UTC+1",
            "2027-03-01 13:05 +130",
            "2027-03-01 1:05 +0100 PM",
            "01/03/2027 13:05 UTC",
            "01/03/27 13:05 UTC",
            "2027-02-30 13:05 UTC",
            "2027-03-01 13:65 UTC",
            "Tue Mar  1 13:05:00 UTC 2027",
            "20270301T130Z",
            "180390630",
            "yesterday",
            "２０２７年",
            "",
        ] {
            assert_eq!(parse_at(text, TIME_MS), Err(REFUSAL.to_owned()), "{text}");
        }
        for text in ["1969-12-31T23:59:59Z", "100 years ago", "27-03-01 13:05 UTC"] {
            assert!(parse_at(text, TIME_MS).expect_err(text).contains("before 1970"));
        }
    }
}
