//! Tests that the tables in `docs/reference/configuration.md` match the declared settings.

use clap::{Arg, Args as _, Command};

use super::ConfigLayer;
use super::settings::SETTINGS;

/// The row of a setting.
fn row(arg: &Arg) -> String {
    let key = arg.get_id().as_str();
    let setting = &SETTINGS[key];
    let choices = arg.get_possible_values();
    let names: Vec<_> = choices
        .iter()
        .map(|choice| format!("`{}`", choice.get_name()))
        .collect();
    let meanings = choices.iter().filter_map(|choice| {
        let meaning = choice.get_help()?;
        Some(format!("`{}`: {meaning}.", choice.get_name()))
    });
    let text: Vec<_> = setting.paragraphs.iter().cloned().chain(meanings).collect();
    let cells = [
        format!("`{key}`"),
        setting.value_name.to_lowercase(),
        setting.default.clone().unwrap_or_else(|| "none".to_owned()),
        setting.range.clone().unwrap_or_else(|| names.join(", ")),
        text.join(" "),
    ];
    format!("| {} |\n", cells.join(" | ")).replace("|  |", "| |")
}

/// Replaces the table under this heading.
fn with_table(page: &str, heading: &str, table: &str) -> String {
    let section = page.find(&format!("\n## {heading}\n"));
    let section =
        section.unwrap_or_else(|| panic!("docs/reference/configuration.md has no heading `{heading}`"));
    let begin = section + page[section..].find("\n| key |").unwrap() + 1;
    let end = begin + page[begin..].find("\n\n").unwrap() + 1;
    [&page[..begin], table, &page[end..]].concat()
}

#[test]
fn the_page_has_what_is_declared() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/configuration.md"
    );
    let page = std::fs::read_to_string(path).unwrap();
    let command = ConfigLayer::augment_args(Command::new("serve"));
    let args: Vec<&Arg> = command.get_arguments().collect();
    let mut wanted = page.clone();
    for args in args.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        let begin =
            "| key | value | default | range | meaning |\n| --- | --- | --- | --- | --- |\n".to_owned();
        let table = args.iter().fold(begin, |table, arg| table + &row(arg));
        wanted = with_table(&wanted, args[0].get_help_heading().unwrap(), &table);
    }
    if std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, wanted).unwrap();
        return;
    }
    assert!(
        page == wanted,
        "docs/reference/configuration.md differs from the declarations; this renews its tables:\n\
         QUORATE_GOLDEN=write cargo test -p quorate-server --lib the_page_has_what_is_declared"
    );
}
