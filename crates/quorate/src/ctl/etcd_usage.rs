//! `ctl etcd usage`: shows which prefixes take the space of one of etcd's key spaces, as live keys and as history.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::inner::PrefixUsage;
use serde_json::{Value, json};

use super::etcd::parse_name;
use super::table::{self, Format, size};
use crate::cli::Failure;
use crate::kv::Target;
use crate::migrate::nodes;

/// Rows in the short format, and in the others.
const ROWS_MAX: usize = 20;
const WIDE_ROWS_MAX: usize = 1_000;

#[derive(Args, Debug)]
pub(super) struct UsageArgs {
    /// Its name, or `default`
    #[arg(value_parser = parse_name)]
    name: Name,
    /// Count only the keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Group the keys by so many parts of their paths, after the prefix [default: 2, or 1 with --prefix]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    depth: Option<u32>,
}

pub(super) fn run(target: &Target, args: UsageArgs, format: Format) -> Result<(), Failure> {
    let depth = args.depth.unwrap_or(if args.prefix.is_some() { 1 } else { 2 });
    let prefix = args.prefix.unwrap_or_default().into_encoded_bytes();
    let usage = quorate_migrate::etcd::usage(
        &nodes(target, Duration::from_secs(10))?,
        args.name,
        prefix.into(),
        depth,
    )?;
    let (largest, rest) = usage.largest(if format == Format::Short {
        ROWS_MAX
    } else {
        WIDE_ROWS_MAX
    });
    let mut total = rest.clone();
    largest.iter().for_each(|sum| total.add(sum));
    if format == Format::Json {
        let prefixes = Vec::from_iter(largest.iter().map(json_of));
        let figures = |sum: &PrefixUsage| json!({ "keys": sum.keys, "live-bytes": sum.live_bytes, "history-bytes": sum.history_bytes });
        println!(
            "{}",
            json!({ "prefixes": prefixes, "others": figures(&rest), "total": figures(&total) })
        );
        return Ok(());
    }
    let line = |sum: &PrefixUsage, name: String| {
        vec![
            ("keys", sum.keys.to_string()),
            ("live", size(sum.live_bytes)),
            ("history", size(sum.history_bytes)),
            ("prefix", name),
        ]
    };
    let mut lines = Vec::from_iter(
        largest
            .iter()
            .map(|sum| line(sum, sum.prefix.escape_ascii().to_string())),
    );
    lines.extend((rest.bytes() > 0).then(|| line(&rest, "(others)".to_owned())));
    lines.push(line(&total, "(total)".to_owned()));
    print!("{}", table::text(&lines, format));
    Ok(())
}

fn json_of(sum: &PrefixUsage) -> Value {
    json!({
        "prefix": sum.prefix.escape_ascii().to_string(),
        "keys": sum.keys,
        "live-bytes": sum.live_bytes,
        "history-bytes": sum.history_bytes,
    })
}
