//! The final report of an import, export or partial restore, and its exit code.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use quorate_migrate::Tally;

use crate::cli::Failure;

/// The exit code if the run finished but had to leave something out.
pub(crate) const INCOMPLETE: u8 = 5;

/// The report, without a line break at its end.
pub(crate) fn report(tally: &Tally, verb: &str, time: Duration, as_json: bool) -> String {
    if as_json {
        return json_of(tally, time).to_string();
    }
    let mut text = format!("{verb} {} in {:.1} s", tally.moved(), time.as_secs_f64());
    let mut line = |count: u64, what: &str| {
        if count > 0 {
            let _ = write!(text, "\n{count:>10}  {what}");
        }
    };
    for (of, count) in &tally.types {
        line(*count, &format!("{of:?}").to_lowercase());
    }
    line(tally.kept, "there already, and kept");
    line(tally.libraries, "library of functions");
    line(
        tally.libraries_kept,
        "library that was there already, and is kept",
    );
    line(tally.indexes, "search index");
    line(
        tally.indexes_kept,
        "search index that was there already, and is kept",
    );
    line(tally.users, "user");
    line(tally.expired, "expired");
    line(tally.ignored, "ignored: command that changes nothing");
    for (reason, count) in &tally.left_out {
        line(*count, &format!("left out: {}", reason.text()));
    }
    text
}

/// The report of an import's dry run. `unsupported` has the calls of the commands that Quorate lacks.
pub(super) fn dry_run(
    tally: &Tally,
    unsupported: &BTreeMap<String, u64>,
    time: Duration,
    as_json: bool,
) -> String {
    if as_json {
        let mut json = json_of(tally, time);
        json["unsupported_commands"] = serde_json::json!(unsupported);
        return json.to_string();
    }
    let mut text = report(tally, "read", time, false);
    if !unsupported.is_empty() {
        text += "\nthe source has run commands that Quorate lacks:";
    }
    for (name, calls) in unsupported {
        let _ = write!(text, "\n{calls:>10}  {}", name.escape_debug());
    }
    text
}

fn json_of(tally: &Tally, time: Duration) -> serde_json::Value {
    let mut json = serde_json::json!(tally);
    json["seconds"] = (time.as_millis() as f64 / 1000.0).into();
    json
}

/// Fails if anything was left out.
pub(crate) fn verdict(tally: &Tally) -> Result<(), Failure> {
    match tally.left_out.values().sum::<u64>() {
        0 => Ok(()),
        count => Err(Failure::new(format!("{count} left out")).with_code(INCOMPLETE)),
    }
}
