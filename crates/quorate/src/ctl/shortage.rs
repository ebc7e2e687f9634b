//! For the commands of `ctl`: finds out whether the cluster has a *shortage*, that is, shards with too few replicas, or too
//! few stores for them. Also asks the user for confirmation before a command that would cause one.

use std::io::{BufRead, IsTerminal as _};
use std::time::Instant;

use clap::Args;
use quorate_server::health::{Capacity, all_stores, replicas};

use super::rows::{self, Fields as _, rows};
use super::wait::{MAP_TIMEOUT, POLL_INTERVAL};
use crate::cli::Failure;
use crate::kv::Target;

/// Whether to go on without a question.
#[derive(Args, Clone, Copy, Default, Debug)]
pub(super) struct Yes {
    /// Do not ask for confirmation if shards would be left with too few replicas
    #[arg(long)]
    yes: bool,
}

/// Asks the cluster. `None` if the controller has no leader, or the nodes do not report the wanted number of
/// replicas.
pub(super) fn capacity(target: &Target) -> Option<Capacity> {
    // Every shard reports that number. Right after an election the controller may not know any shard yet.
    let deadline = Instant::now() + MAP_TIMEOUT;
    let shard = loop {
        match rows(target, &["MAP", "FROM", "0", "1"]).ok()?.pop() {
            Some(shard) => break shard,
            None if Instant::now() >= deadline => return None,
            None => std::thread::sleep(POLL_INTERVAL),
        }
    };
    let replicas = shard.number("replicas-wanted")?;
    let config = rows::config(target, None).ok()?;
    let stores = rows(target, &["REGISTRY"]).ok()?;
    Some(Capacity::of(replicas as usize, &config, &stores))
}

/// The current shortage of the cluster, with the reason if it is known.
pub(super) fn current(target: &Target) -> Option<String> {
    let (registered, shards) = (rows(target, &["REGISTRY"]).ok()?, rows(target, &["MAP"]).ok()?);
    let config = rows::config(target, None).unwrap_or_default();
    let capacity = Capacity::of_lists(&shards, &config, &registered);
    let stores = all_stores(
        registered,
        &rows::stores_of_node(target).unwrap_or_default(),
        &config,
    );
    replicas::shortage(&shards, &stores, capacity.as_ref())
}

impl Yes {
    /// Asks a user at a terminal whether to go on. In a script it only prints the warning.
    pub(super) fn confirm(self, warning: &str) -> Result<(), Failure> {
        let stdin = std::io::stdin();
        if self.yes || !stdin.is_terminal() || !std::io::stderr().is_terminal() {
            eprintln!("quorate: {warning}");
            return Ok(());
        }
        eprint!("{warning}\nContinue? [y/N] ");
        if is_yes(stdin.lock()) {
            return Ok(());
        }
        Err(Failure::new("nothing was changed"))
    }
}

fn is_yes(mut from: impl BufRead) -> bool {
    let mut line = String::new();
    let answer = from
        .read_line(&mut line)
        .is_ok()
        .then(|| line.trim().to_lowercase());
    matches!(answer.as_deref(), Some("y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_y_and_yes_agree() {
        for (answer, is) in [
            ("y\n", true),
            ("Yes\n", true),
            ("\n", false),
            ("", false),
            ("no\n", false),
        ] {
            assert_eq!(is_yes(answer.as_bytes()), is, "{answer:?}");
        }
    }
}
