//! Finds the commands that a Redis has run and Quorate lacks. They hold no data, but an application that sends them breaks.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_resp::{Inspected, inspect};

use super::Import;
use crate::failure::Failure;
use crate::link::LinkError;
use crate::read::masters::masters;

/// What replicas and imports send. Applications do not.
const OF_COPIES: [&str; 3] = ["PSYNC", "SYNC", "REPLCONF"];

impl Import {
    /// The calls of each such command since the source's masters were started. Empty unless the source is a running Redis.
    ///
    /// # Errors
    /// If a master does not answer.
    pub fn unsupported_commands(&self) -> Result<BTreeMap<String, u64>, Failure> {
        let mut all = BTreeMap::new();
        let Some(url) = &self.redis else { return Ok(all) };
        masters(url, |_, server| {
            match server.link.info("INFO commandstats") {
                Err(LinkError::Permanent(failure)) => self.observer.note(&format!(
                    "warning: the source's commands cannot be listed: {failure}"
                )),
                info => {
                    for (name, calls) in info?.iter().filter_map(unsupported) {
                        let sum: &mut u64 = all.entry(name).or_default();
                        *sum = sum.saturating_add(calls);
                    }
                }
            }
            Ok(())
        })?;
        Ok(all)
    }
}

/// Takes a field such as `cmdstat_config|get:calls=1,usec=3`.
fn unsupported((field, counts): &(String, String)) -> Option<(String, u64)> {
    let name = field
        .strip_prefix("cmdstat_")?
        .to_ascii_uppercase()
        .replace('|', " ");
    let calls = counts
        .split(',')
        .find_map(|count| count.strip_prefix("calls=")?.parse().ok())?;
    let words = Vec::from_iter(name.split(' ').map(|word| Bytes::from(word.to_owned())));
    let is_lacking = calls > 0 && inspect(&words) == Inspected::Unknown && !OF_COPIES.contains(&&name[..]);
    is_lacking.then_some((name, calls))
}
