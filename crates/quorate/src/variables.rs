//! Finds environment variables that look like ours and that nothing reads.
//!
//! Unknown flags and keys are errors, but an unknown variable cannot be one: other programs also set variables that
//! begin with our name. So it only causes a warning.

use std::collections::BTreeSet;
use std::fmt;

use clap::Command;

const PREFIX: &str = "QUORATE_";
/// The variables that stand for no flag.
const WITHOUT_FLAG: [&str; 2] = ["QUORATE_PASSWORD", crate::shell::HISTORY_VARIABLE];

/// A variable that does nothing.
pub(crate) struct Unknown {
    name: String,
    /// The variable that it nearly matches.
    pub(crate) meant: Option<String>,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the variable {} is no setting and does nothing", self.name)?;
        match &self.meant {
            Some(meant) => write!(f, "; did you mean {meant}?"),
            None => Ok(()),
        }
    }
}

/// The unknown `QUORATE_` variables in this process's environment.
pub(crate) fn unknown() -> Vec<Unknown> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    among(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
}

fn among(variables: impl Iterator<Item = (String, String)>) -> Vec<Unknown> {
    let ours = variables.filter(|(name, value)| name.starts_with(PREFIX) && !is_of_kubernetes(name, value));
    let names: BTreeSet<String> = ours.map(|(name, _)| name).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let mut known = WITHOUT_FLAG.map(str::to_owned).into();
    add_variables(&crate::cli::definition(), &mut known);
    let unknown = names.difference(&known).map(|name| Unknown {
        name: name.clone(),
        meant: nearest(name, &known),
    });
    unknown.collect()
}

fn add_variables(command: &Command, known: &mut BTreeSet<String>) {
    let variables = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    known.extend(variables.map(str::to_owned));
    for command in command.get_subcommands() {
        add_variables(command, known);
    }
}

/// Kubernetes describes each service in variables that begin with its name, such as `quorate` or `quorate-peers`.
fn is_of_kubernetes(name: &str, value: &str) -> bool {
    let numbered = name
        .split("_PORT_")
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    numbered
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && value.contains("://"))
}

fn nearest(name: &str, known: &BTreeSet<String>) -> Option<String> {
    let name = name.to_uppercase();
    let distances = known
        .iter()
        .map(|known| (strsim::osa_distance(&name, known), known));
    let (distance, nearest) = distances.min()?;
    // In a short name two letters make another word: `PORT` and `CERT`.
    let wrong_max = if nearest.len() < PREFIX.len() + 6 { 1 } else { 2 };
    (distance <= wrong_max).then(|| nearest.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variables: &str) -> Vec<String> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let unknown = among(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let told = |Unknown { name, meant }| format!("{name}>{}", meant.unwrap_or_default());
        unknown.into_iter().map(told).collect()
    }

    #[test]
    fn unknown_names_are_found_with_what_was_meant() {
        assert_eq!(
            found("QUORATE_SHEDULE=1 QUORATE_TICKMS=1 QUORATE_ENDPOINT=1 QUORATE_PORT=7001"),
            [
                "QUORATE_ENDPOINT>QUORATE_ENDPOINTS",
                "QUORATE_PORT>",
                "QUORATE_SHEDULE>QUORATE_SCHEDULE",
                "QUORATE_TICKMS>QUORATE_TICK_MS",
            ]
        );
    }

    #[test]
    fn those_of_all_commands_and_of_kubernetes_are_no_noise() {
        let variables = "QUORATE_TICK_MS=1 QUORATE_ENDPOINTS=a QUORATE_PASSWORD=a QUORATE_CERT=a SCHEDULE=1 \
                         QUORATE_PORT=tcp://a:1 QUORATE_SERVICE_HOST=a QUORATE_SERVICE_PORT_REDIS=1 \
                         QUORATE_PORT_7001_TCP_ADDR=a QUORATE_PEERS_PORT=tcp://a:1 QUORATE_PEERS_SERVICE_PORT=1";
        assert_eq!(found(variables), [""; 0]);
    }
}
