//! Finds environment variables that are misspelt settings of the node.
//!
//! Unknown flags and keys are errors, but an unknown variable cannot be one: other programs also set variables that
//! begin with our name, such as Kubernetes for a service called `quorate`. So a variable that nearly matches a setting
//! only causes a warning.

use clap::{Args as _, Command};

use crate::credentials::CredentialArgs;
use crate::serve::ServeArgs;

const PREFIX: &str = "QUORATE_";

/// The most letters that may be wrong: two, but one in a short name, where two make another word (`PORT` and `CERT`).
fn wrong_max(setting: &str) -> usize {
    if setting.len() < PREFIX.len() + 6 { 1 } else { 2 }
}

/// The names that nearly match a setting, each with that setting.
pub(crate) fn misspelt(names: impl Iterator<Item = String>) -> Vec<(String, String)> {
    // Those of a login are often set in the same shell.
    let command = CredentialArgs::augment_args(ServeArgs::augment_args(Command::new("serve")));
    let settings = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    let settings: Vec<&str> = settings.collect();
    let names = names.filter(|name| name.starts_with(PREFIX) && !settings.contains(&&name[..]));
    let nearest = |name: &str| {
        let setting = settings.iter().min_by_key(|setting| distance(name, setting))?;
        (distance(name, setting) <= wrong_max(setting)).then(|| (*setting).to_owned())
    };
    names
        .filter_map(|name| nearest(&name).map(|setting| (name, setting)))
        .collect()
}

/// The edit distance: how many letters must be inserted, removed or replaced to turn one name into the other.
fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (above, a) in one.bytes().enumerate() {
        let mut corner = above;
        row[0] = above + 1;
        for (at, b) in other.bytes().enumerate() {
            let replaced = corner + usize::from(a != b);
            corner = row[at + 1];
            row[at + 1] = replaced.min(row[at] + 1).min(corner + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_nearly_settings_are_found() {
        let names = [
            "QUORATE_SHEDULE",
            "QUORATE_TICK_MS",
            "QUORATE_LOG_LEVL",
            "QUORATE_ENDPOINTS",
            "QUORATE_PORT",
            "QUORATE_SERVICE_HOST",
            "QUORATE_PORT_7001_TCP_ADDR",
            "SCHEDULE",
        ];
        let found = misspelt(names.map(str::to_owned).into_iter());
        let found: Vec<(&str, &str)> = found.iter().map(|(a, b)| (&a[..], &b[..])).collect();
        assert_eq!(
            found,
            [
                ("QUORATE_SHEDULE", "QUORATE_SCHEDULE"),
                ("QUORATE_LOG_LEVL", "QUORATE_LOG_LEVEL")
            ]
        );
        assert_eq!((distance("kitten", "sitting"), distance("", "ab")), (3, 2));
    }
}
