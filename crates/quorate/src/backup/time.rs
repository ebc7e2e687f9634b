//! Parses the time of `restore --at`, as people type it or copy it from a log.
//!
//! Nothing is guessed: a restore to a time that is off by some hours looks like a success.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{NaiveDate, NaiveDateTime, NaiveTime};

/// The ways to write a date, in the notation of `strftime`. `%B` and `%A` also match abbreviated names.
const DATES: [&str; 9] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y%m%d",
    "%d %B %Y",
    "%B %d %Y",
    "%A %d %B %Y",
    "%A %B %d %Y",
    "%A %Y-%m-%d",
    "%d/%B/%Y",
];
const TIMES: [&str; 6] = [
    "%H:%M:%S%.f",
    "%H:%M",
    "%I:%M:%S%.f %p",
    "%I:%M %p",
    "%H%M%S%.f",
    "%H%M",
];
const UTC_NAMES: [&str; 3] = ["UTC", "GMT", "Z"];

/// Returns milliseconds since the Unix epoch, rounding down.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    parse_at(text, now.as_millis() as u64)
}

fn parse_at(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    let time_ms = if let Ok(time) = chrono::DateTime::parse_from_rfc3339(text) {
        time.timestamp_millis().into()
    } else if let Some(age) = text.strip_suffix("ago") {
        let age = humantime::parse_duration(age.trim()).map_err(|error| error.to_string())?;
        i128::from(now_ms) - age.as_millis() as i128
    } else if let Some(time_ms) = unix_time(text) {
        time_ms.into()
    } else {
        calendar_time(&normalize(text))?.into()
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

/// Upper case, single spaces, a decimal point, and no comment in parentheses at the end.
fn normalize(text: &str) -> String {
    let text = text
        .split_once(" (")
        .filter(|_| text.ends_with(')'))
        .map_or(text, |(time, _)| time);
    let text = text.to_ascii_uppercase().replace(", ", " ").replace(',', ".");
    let mut words = Vec::from_iter(text.split_whitespace());
    // `date` and `git log` put the year after the time.
    let is_year = |word: &&str| word.len() == 4 && is_digits(word);
    if let Some(time) = words.iter().position(|word| word.contains(':'))
        && let Some(year) = words[time..].iter().position(is_year)
    {
        words[time..=time + year].rotate_right(1);
    }
    words.join(" ")
}

fn calendar_time(text: &str) -> Result<i64, String> {
    // The longest local time counts, and what follows it is the zone.
    let mut splits = (1..=text.len().min(64))
        .rev()
        .filter_map(|at| text.split_at_checked(at));
    let found = splits.find_map(|(local, zone)| Some((local_time(local)?, zone.trim())));
    let found = found.filter(|(_, zone)| !zone.starts_with(|c: char| c.is_ascii_digit()));
    let (local, zone) = found.ok_or_else(|| what_is_missing(text))?;
    match offset_minutes(zone) {
        Some(minutes) => Ok(local.and_utc().timestamp_millis() - minutes * 60_000),
        None if zone.is_empty() => {
            Err("it lacks a time zone; add UTC, or an offset such as +01:00".to_owned())
        }
        None => Err(format!(
            "`{zone}` is no unambiguous time zone; give UTC, or an offset such as +01:00"
        )),
    }
}

fn local_time(text: &str) -> Option<NaiveDateTime> {
    let mut separators = text.match_indices([' ', 'T', '_', ':']);
    separators.find_map(|(at, _)| Some(date(&text[..at])?.and_time(time_of_day(&text[at + 1..])?)))
}

/// The first format that matches all of the text.
fn fields(text: &str, formats: &[&str]) -> Option<Parsed> {
    formats.iter().find_map(|format| {
        let mut parsed = Parsed::new();
        parse(&mut parsed, text, StrftimeItems::new(format))
            .ok()
            .map(|()| parsed)
    })
}

fn date(text: &str) -> Option<NaiveDate> {
    // The library also takes years of two digits, and 2027111 as a day in November.
    let parsed = fields(text, &DATES).filter(|parsed| parsed.year() >= Some(1000) && text.len() >= 8)?;
    parsed.to_naive_date().ok()
}

fn time_of_day(text: &str) -> Option<NaiveTime> {
    // The library also takes 130 as 13:00.
    let is_clear =
        text.contains(':') || [4, 6].contains(&text.find('.').unwrap_or(text.len())) && !text.contains(' ');
    fields(text, &TIMES).filter(|_| is_clear)?.to_naive_time().ok()
}

/// How far a zone is ahead of UTC. Other names than UTC's are ambiguous: CST is used in America and in China.
fn offset_minutes(zone: &str) -> Option<i64> {
    let offset = match UTC_NAMES.iter().find_map(|name| zone.strip_prefix(name)) {
        Some("") => return Some(0),
        // UTC+1 is east of Greenwich for people, and west of it in the variable TZ.
        Some(offset) if offset.len() < "+0100".len() => return None,
        offset => offset.unwrap_or(zone),
    };
    // Go prints the zone's name after its offset.
    let (offset, name) = offset.split_once(' ').unwrap_or((offset, ""));
    let is_name = name.len() != "PM".len() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    let digits = offset.strip_prefix(['+', '-']).filter(|_| is_name)?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() <= 2 => (digits, "00"),
        None => digits.split_at_checked(2)?,
    };
    let number = |text: &str, limit| {
        text.parse::<i64>()
            .ok()
            .filter(|number| is_digits(text) && *number < limit)
    };
    let total = number(hours, 24)? * 60 + number(minutes, 60).filter(|_| minutes.len() == 2)?;
    Some(if offset.starts_with('-') { -total } else { total })
}

fn what_is_missing(text: &str) -> String {
    let local = UTC_NAMES
        .iter()
        .find_map(|name| text.strip_suffix(name))
        .unwrap_or(text)
        .trim();
    let first = local.split([' ', '+']).next().unwrap_or_default();
    let problem = if date(local).is_some() {
        "it lacks the time of day"
    } else if first.contains(':') && time_of_day(first).is_some() {
        "it lacks the date"
    } else if matches!(Vec::from_iter(first.split(['/', '.', '-']))[..], [day, _, _] if day.len() <= 2) {
        "the order of day and month is unclear, so put the year first"
    } else if humantime::parse_duration(&text.to_ascii_lowercase()).is_ok() {
        "it lacks the word `ago`"
    } else {
        "this is no valid date and time"
    };
    format!("{problem}; examples: 2027-03-01T14:05:00+01:00, '2027-03-01 13:05 UTC', 1803906300, '10m ago'")
}

#[cfg(test)]
mod tests {
    use super::parse_at;

    const TIME_MS: u64 = 1_803_906_300_000;

    #[test]
    fn unambiguous_spellings_give_the_same_time() {
        let whole = [
            "2027-03-01T13:05:00Z",
            "2027-03-01t13:05z",
            " 2027-03-01  13:05:00 UTC\n",
            "2027-03-01T13:05:00+0000",
            "2027-03-01 14:05:00+01",
            "2027-03-01 9:35 -3:30",
            "2027-03-01_13:05 gmt",
            "2027-03-01 14:05 UTC+01:00",
            "2027-03-01 14:05:00 +0100 CET",
            "2027/03/01 13:05:00 UTC",
            "20270301T130500Z",
            "20270301T0805-0500",
            "Mon, 01 Mar 2027 13:05:00 GMT",
            "Mon Mar  1 13:05:00 UTC 2027",
            "Mon Mar  1 01:05:00 PM UTC 2027",
            "Mon Mar 1 14:05:00 2027 +0100",
            "Mon 2027-03-01 13:05:00 UTC",
            "Mon Mar 01 2027 14:05:00 GMT+0100 (Central European Time)",
            "March 1, 2027 1:05pm UTC",
            "01/Mar/2027:13:05:00 +0000",
            "1803906300",
            "@1803906300",
            "90 minutes ago",
            "1h 30m ago",
        ];
        let with_fraction = [
            "2027-03-01 14:35:00.2509+01:30",
            "2027-03-01T13:05:00,250000000+00:00",
            "01 Mar 2027 13:05:00.250 UTC",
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
    fn an_ambiguous_time_is_told_what_it_lacks() {
        for (text, problem) in [
            ("2027-03-01T13:05:00", "lacks a time zone"),
            ("01 Mar 2027 13:05:00.250", "lacks a time zone"),
            ("2027-03-01", "lacks the time of day"),
            ("20270301", "lacks the time of day"),
            ("13:05 UTC", "lacks the date"),
            ("10m", "lacks the word `ago`"),
            ("2027-03-01 13:05 CST", "`CST` is no unambiguous"),
            ("2027-03-01 13:05 UTC+1", "`UTC+1` is no unambiguous"),
            ("2027-03-01 13:05 +130", "`+130` is no unambiguous"),
            ("2027-03-01 1:05 +0100 PM", "no unambiguous"),
            ("01/03/2027 13:05 UTC", "year first"),
            ("01/03/27 13:05 UTC", "year first"),
            ("2027-02-30 13:05 UTC", "no valid date"),
            ("2027-03-01 13:65 UTC", "no valid date"),
            ("Tue, 01 Mar 2027 13:05:00 GMT", "no valid date"),
            ("20270301T130Z", "no valid date"),
            ("180390630", "no valid date"),
            ("yesterday", "no valid date"),
            ("２０２７年", "no valid date"),
            ("", "no valid date"),
            ("1969-12-31T23:59:59Z", "before 1970"),
            ("100 years ago", "before 1970"),
        ] {
            let error = parse_at(text, TIME_MS).expect_err(text);
            assert!(error.contains(problem), "{text}: {error}");
        }
    }
}
