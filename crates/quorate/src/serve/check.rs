//! `serve --check`: the settings with which the node would start.

use clap::ArgMatches;
use clap::parser::ValueSource;
use quorate_server::config::{ConfigLayer, ServerConfig};
use serde_json::{Map, Value, json};

use super::{ServeArgs, log_filter};
use crate::cli::Failure;
use crate::variables;

/// Values that are longer do not widen their column.
const VALUE_WIDTH_MAX: usize = 32;

/// Prints the settings. `line` is the parsed command line, which tells whether a value came from a flag or a variable.
pub(crate) fn check(args: ServeArgs, line: &ArgMatches) -> Result<(), Failure> {
    let mut warnings: Vec<String> = variables::unknown().iter().map(ToString::to_string).collect();
    let settings = settings(&args, line, &mut warnings);
    if args.json {
        let row = |(key, value, source): &Row| ((*key).to_owned(), json!({"value": value, "source": source}));
        let rows: Map<String, Value> = settings.iter().flatten().map(row).collect();
        let error = settings.as_ref().err();
        println!(
            "{}",
            json!({"valid": error.is_none(), "error": error, "file": args.config.as_ref().map(|path| path.to_string_lossy()), "settings": rows, "warnings": warnings})
        );
    } else {
        if let Ok(rows) = &settings {
            print_table(rows);
        }
        for warning in warnings {
            eprintln!("quorate: warning: {warning}");
        }
    }
    settings.map(drop).map_err(Failure::usage)
}

/// A key, its value if it has one, and where that comes from.
type Row = (&'static str, Option<String>, &'static str);

fn settings(args: &ServeArgs, line: &ArgMatches, warnings: &mut Vec<String>) -> Result<Vec<Row>, String> {
    let file = args.config.as_deref().map(ConfigLayer::from_file).transpose();
    let file = file.map_err(|error| error.to_string())?.unwrap_or_default();
    let layer = args.layer.clone().over(file.clone());
    let config = ServerConfig::resolve(layer.clone()).map_err(|error| error.to_string())?;
    log_filter(&config.log_level).map_err(|failure| failure.message)?;
    warnings.extend(quorate_server::check(&config).map_err(|error| error.to_string())?);

    let source = |key| match line.subcommand().and_then(|(_, serve)| serve.value_source(key)) {
        Some(ValueSource::CommandLine) => "flag",
        Some(ValueSource::EnvVariable) => "variable",
        _ if file.has(key) => "file",
        _ => "default",
    };
    let values = config.in_force(&layer).into_iter();
    Ok(values.map(|(key, value)| (key, value, source(key))).collect())
}

fn print_table(rows: &[Row]) {
    let keys = rows.iter().map(|(key, ..)| key.len()).max().unwrap_or(0);
    let widths = rows
        .iter()
        .filter_map(|(_, value, _)| Some(value.as_ref()?.chars().count()));
    let values = widths
        .filter(|width| *width <= VALUE_WIDTH_MAX)
        .max()
        .unwrap_or(0);
    println!("{:keys$}  {:values$}  source", "setting", "value");
    for (key, value, source) in rows {
        println!(
            "{key:keys$}  {:values$}  {source}",
            value.as_deref().unwrap_or("-")
        );
    }
}
