//! What `backup verify` prints of an archive.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressFinish};
use quorate_archive::replay::format_time;
use quorate_archive::{Archive, Findings};
use serde_json::{Value, json};

use super::{about, block_on};
use crate::cli::Failure;

/// A newest time that is this far ahead of this machine's clock gets a warning.
const AHEAD_MAX: Duration = Duration::from_secs(10);

/// What is checked besides the archive's objects.
#[derive(Clone, Copy)]
pub(crate) struct Checks {
    pub(crate) fail_on_holes: bool,
    /// Whether the newest time is replayed. Only that shows whether the entries apply, and yield keys that a restore takes.
    pub(crate) replay: bool,
}

/// Checks the archive and lists its times. It fails if anything is damaged, or if no time can be restored.
pub(crate) fn verify(archive: &Archive, checks: Checks, is_json: bool) -> Result<(), Failure> {
    let begun = Instant::now();
    let verdict = block_on(async {
        let bar = ProgressBar::no_length().with_finish(ProgressFinish::AndClear);
        crate::output::style(&bar, "  verify [{bar:40}] {percent:>3}%");
        let progress = |done, all| {
            bar.set_length(all);
            bar.set_position(done);
        };
        archive
            .verify(progress)
            .await
            .map_err(|error| about(archive, error))
    })?;
    if checks.replay && verdict.problems.is_empty() && !verdict.times.is_empty() {
        quorate_backup::check_newest_time(archive).map_err(|failure| {
            about(
                archive,
                format!("its newest time cannot be restored: {}", failure.message),
            )
        })?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    if is_json {
        println!("{}", json(&verdict, seconds));
    } else {
        println!("{}", text(&verdict, seconds));
    }
    let holes = verdict.holes();
    for hole in &holes {
        eprintln!(
            "quorate: warning: the archive has a hole: no time {} can be restored",
            period(hole)
        );
    }
    let limit = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + AHEAD_MAX;
    if verdict
        .times
        .last()
        .is_some_and(|times| Duration::from_millis(*times.end()) > limit)
    {
        eprintln!(
            "quorate: warning: the newest time lies in the future, so this machine's clock is wrong or the archiver's was"
        );
    }
    match verdict.problems.first() {
        Some(problem) => Err(about(
            archive,
            format!("{problem}; only the listed times can be restored"),
        )),
        None if verdict.times.is_empty() => Err(about(archive, "no time can be restored yet")),
        None if checks.fail_on_holes && !holes.is_empty() => Err(about(archive, "its times have holes")),
        None => Ok(()),
    }
}

fn period(times: &RangeInclusive<u64>) -> String {
    format!(
        "from {} to {}",
        format_time(*times.start()),
        format_time(*times.end())
    )
}

fn text(verdict: &Findings, seconds: f64) -> String {
    let done = if verdict.problem_count == 0 {
        "verified"
    } else {
        "read"
    };
    let mut lines = vec![
        format!("{done} {} in {seconds:.1} s", HumanBytes(verdict.bytes)),
        format!("cluster  {}", verdict.cluster),
        format!("pieces   {}", HumanCount(verdict.pieces)),
    ];
    let mut list = |heading: &str, items: Vec<String>| {
        let headings = std::iter::once(heading).chain(std::iter::repeat(""));
        lines.extend(
            headings
                .zip(items)
                .map(|(heading, item)| format!("{heading:9}{item}")),
        );
    };
    list("settings", Vec::from_iter(verdict.settings.map(super::describe)));
    list("times", verdict.times.iter().map(period).collect());
    let more = verdict.problem_count - verdict.problems.len() as u64;
    let more = (more > 0).then(|| format!("and {} more", HumanCount(more)));
    list("damage", verdict.problems.iter().cloned().chain(more).collect());
    lines.join("\n")
}

fn json(verdict: &Findings, seconds: f64) -> Value {
    let range = |times: &RangeInclusive<u64>| {
        let (&from, &to) = (times.start(), times.end());
        json!({"from": format_time(from), "to": format_time(to), "from-ms": from, "to-ms": to})
    };
    json!({
        "bytes": verdict.bytes,
        "seconds": seconds,
        "cluster": verdict.cluster.to_string(),
        "pieces": verdict.pieces,
        "checkpoints": verdict.checkpoints,
        "times": verdict.times.iter().map(range).collect::<Vec<_>>(),
        "holes": verdict.holes().iter().map(range).collect::<Vec<_>>(),
        "retention-ms": verdict.settings.map(|settings| settings.retention_ms),
        "has-users": verdict.settings.map(|settings| settings.has_users),
        "single-mode": verdict.settings.map(|settings| settings.is_single_mode),
        "problems": verdict.problems,
        "problem-count": verdict.problem_count,
    })
}
