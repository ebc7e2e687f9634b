//! Checks the table of mutants (deliberate bugs for mutation testing): each row is complete, and the text
//! that it replaces still occurs exactly once in the sources.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_mutants::copy::{by_file, switchable};
use quorate_mutants::table::{COMPONENT_SUITES, mutants};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

#[test]
fn each_original_text_occurs_once_and_no_two_overlap() {
    let switched = by_file().into_iter().map(|(file, mutants)| {
        let text = std::fs::read_to_string(root().join(file)).map_err(|error| format!("{file}: {error}"))?;
        switchable(&text, &mutants)
    });
    let problems: Vec<String> = switched.filter_map(Result::err).collect();
    assert!(
        problems.is_empty(),
        "the table in crates/testing/mutants/src/table does not fit the sources:\n{}",
        problems.join("\n")
    );
}

#[test]
fn every_row_is_complete() {
    let mut names = BTreeSet::new();
    for mutant in mutants() {
        let texts = [mutant.area, mutant.name, mutant.breaks, mutant.check];
        assert!(texts.iter().all(|text| !text.is_empty()), "{mutant:?}");
        assert!(names.insert(mutant.name), "{} stands there twice", mutant.name);
        let is_profile = mutant.suite.parse::<quorate_sim::Profile>().is_ok();
        assert!(
            is_profile || COMPONENT_SUITES.contains(&mutant.suite),
            "{mutant:?}"
        );
    }
}
