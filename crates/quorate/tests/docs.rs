//! The pages and the code agree: what the code cites is explained in docs/, and links between pages are valid.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize().expect("the repository")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Files below `dir` whose names end with `ending`, without hidden folders and build output.
fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display())) {
        let path = entry.expect("readable").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_dir() {
            if !name.starts_with('.') && name != "target" {
                found.extend(files(&path, ending));
            }
        } else if name.ends_with(ending) {
            found.push(path);
        }
    }
    found
}

/// The first cell of each row of a page's tables.
fn first_cells(page: &str) -> impl Iterator<Item = &str> {
    page.lines()
        .filter_map(|line| line.strip_prefix("| ")?.split('|').next().map(str::trim))
}

// ---- rules ----

/// The names of rules, such as `P5`, in a text.
fn rules(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| is_rule(word)).collect()
}

fn is_rule(word: &str) -> bool {
    // The family IX has two letters.
    let word = word
        .strip_prefix('I')
        .filter(|rest| rest.starts_with('X'))
        .unwrap_or(word);
    // V1 and V2 are forms of a membership change, V4 and V6 versions of IP.
    let family = word.starts_with(|c: char| c.is_ascii_uppercase() && c != 'V');
    family && (2..=3).contains(&word.len()) && word[1..].bytes().all(|byte| byte.is_ascii_digit())
}

#[test]
fn every_rule_that_code_cites_is_listed_and_every_listed_one_is_cited() {
    let page = read(&root().join("docs/internals/rules.md"));
    let listed: BTreeSet<&str> = first_cells(&page).filter(|cell| is_rule(cell)).collect();
    let mut cited = BTreeMap::new();
    for path in files(&root().join("crates"), ".rs") {
        if path.components().any(|part| part.as_os_str() == "src") {
            for rule in rules(&read(&path)) {
                cited.entry(rule.to_owned()).or_insert_with(|| path.clone());
            }
        }
    }
    let unknown: Vec<_> = cited
        .iter()
        .filter(|(rule, _)| !listed.contains(rule.as_str()))
        .collect();
    assert!(unknown.is_empty(), "not in docs/internals/rules.md: {unknown:?}");
    let unused: Vec<_> = listed.iter().filter(|rule| !cited.contains_key(**rule)).collect();
    assert!(unused.is_empty(), "no code cites {unused:?}");
}

#[test]
fn a_file_whose_comments_cite_a_rule_says_where_the_rules_are() {
    let mut sources = files(&root().join("crates"), ".rs");
    sources.retain(|path| path.iter().any(|part| part == "src") && !path.iter().any(|part| part == "table"));
    sources.retain(|path| {
        let mut text = read(path);
        if path.to_string_lossy().contains("archive") {
            // There it is the storage service, not the rule.
            text = text.replace("S3", "");
        }
        let mut comments = text.lines().filter(|line| line.trim_start().starts_with("//"));
        comments.any(|line| !rules(line).is_empty()) && !text.contains("rules.md")
    });
    assert!(
        sources.is_empty(),
        "these should name docs/internals/rules.md: {sources:#?}"
    );
}

// ---- scenarios ----

/// `K-06`, from the name of a test such as `k_06_one_partition`, and the rest of the name, which may begin with another id.
fn scenario_of(test: &str) -> Option<(String, &str)> {
    let (family, rest) = test.split_once('_')?;
    let (number, rest) = rest.split_once('_')?;
    let is_id = number.len() == 2 && number.bytes().all(|byte| byte.is_ascii_digit());
    let is_family = !family.is_empty() && family.bytes().all(|byte| byte.is_ascii_lowercase());
    (is_id && is_family).then(|| (format!("{}-{number}", family.to_uppercase()), rest))
}

/// Scenarios with a test that is not ignored. Some tests are rows of a macro: `k_01_basic: …`, `s_06_…(…);`.
fn tested(source: &str) -> BTreeSet<String> {
    let lines: Vec<&str> = source.lines().map(str::trim).collect();
    let mut found = BTreeSet::new();
    for (at, line) in lines.iter().enumerate() {
        let (name, is_function) = match line.strip_prefix("fn ") {
            Some(rest) => (rest, true),
            None => (*line, false),
        };
        let name = name.split([',', ':', '(']).next().unwrap_or_default();
        let attributes = &lines[at.saturating_sub(3)..at];
        let runs =
            attributes.contains(&"#[test]") && !attributes.iter().any(|line| line.starts_with("#[ignore"));
        if !is_function || runs {
            let all = std::iter::successors(scenario_of(name), |(_, rest)| scenario_of(rest));
            found.extend(all.map(|(id, _)| id));
        }
    }
    found
}

/// The ids in a text such as `K-07 to K-09, K-14`.
fn ids(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for part in text.split(',') {
        let (from, to) = part.split_once(" to ").unwrap_or((part, part));
        let (Some((family, from)), Some((_, to))) = (from.trim().split_once('-'), to.trim().split_once('-'))
        else {
            continue;
        };
        if let (Ok(from), Ok(to)) = (from.parse::<u32>(), to.parse::<u32>()) {
            found.extend((from..=to).map(|number| format!("{family}-{number:02}")));
        }
    }
    found
}

fn scenarios_page() -> String {
    read(&root().join("docs/internals/scenarios.md"))
}

#[test]
fn every_scenario_has_a_test_and_every_test_of_one_is_explained() {
    let page = scenarios_page();
    let listed: BTreeSet<String> = first_cells(&page).flat_map(ids).collect();
    let mut tests = BTreeSet::new();
    for path in files(&root().join("crates"), ".rs") {
        if !path.ends_with(file!()) {
            tests.extend(tested(&read(&path)));
        }
    }
    // A function that tests two is named `rg_01_and_rg_02_…`.
    for path in files(&root().join("crates/quorate/tests/grpc"), ".py") {
        for name in read(&path).lines().filter_map(|line| line.strip_prefix("def ")) {
            tests.extend(
                name.split_inclusive("_and_")
                    .filter_map(scenario_of)
                    .map(|(id, _)| id),
            );
        }
    }
    let unknown: Vec<_> = tests.difference(&listed).collect();
    assert!(
        unknown.is_empty(),
        "not in docs/internals/scenarios.md: {unknown:?}"
    );
    // H scenarios are checks that the others make, so they have no tests of their own.
    let untested: Vec<_> = listed
        .difference(&tests)
        .filter(|id| !id.starts_with("H-"))
        .collect();
    assert!(untested.is_empty(), "without a test: {untested:?}");
}

#[test]
fn scenarios_listed_for_real_sockets_have_such_a_test() {
    let page = scenarios_page();
    let begin = "Over real sockets as well: ";
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix(begin))
        .expect("the page says which");
    let wanted = ids(line.trim_end_matches('.'));
    assert!(wanted.len() > 10, "{wanted:?}");
    let sources = files(&root().join("crates/quorate/tests/sockets"), ".rs");
    let tests: BTreeSet<String> = sources.iter().flat_map(|path| tested(&read(path))).collect();
    assert_eq!(wanted, tests);
}

#[test]
fn names_of_tests_are_recognized_in_all_their_forms() {
    let source = "#[test]\nfn k_06_one() {}\n#[test]\n#[ignore = \"slow\"]\nfn k_07_two() {}\nfn k_08_no_test() {}\n  \
                  k_01_basic: G(1, 5);\n  t_33_long_name,\n    t_34_full:\n    T(5);\nfn x_1_short() {}\ns_02_row(3);";
    let found: Vec<_> = tested(source).into_iter().collect();
    assert_eq!(found, ["K-01", "K-06", "S-02", "T-33", "T-34"]);
    let found: Vec<_> = ids("TR-01, TR-18 to TR-20, K").into_iter().collect();
    assert_eq!(found, ["TR-01", "TR-18", "TR-19", "TR-20"]);
}

// ---- links ----

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut is_code = false;
    let mut found = BTreeSet::new();
    for line in page.lines() {
        is_code ^= line.starts_with("```");
        if let Some(heading) = line.strip_prefix('#').filter(|_| !is_code) {
            let heading = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = heading
                .chars()
                .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            found.insert(kept.map(|c| if c == ' ' { '-' } else { c }).collect());
        }
    }
    found
}

#[test]
fn links_between_pages_are_valid() {
    let mut broken = Vec::new();
    for path in files(&root(), ".md") {
        let page = read(&path);
        for (at, _) in page.match_indices("](") {
            let target = page[at + 2..].split(')').next().unwrap_or_default();
            if target.contains("://") || target.contains(char::is_whitespace) {
                continue;
            }
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let to = if file.is_empty() {
                path.clone()
            } else {
                path.with_file_name(file)
            };
            let is_there = to.exists() && (anchor.is_empty() || anchors(&read(&to)).contains(anchor));
            if !is_there {
                broken.push(format!(
                    "{}: {target}",
                    path.strip_prefix(root()).unwrap_or(&path).display()
                ));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

// ---- names of code ----

/// The texts between single backticks in a page, without code blocks.
fn spans(page: &str) -> Vec<&str> {
    let mut is_code = false;
    let mut found = Vec::new();
    for line in page.lines() {
        is_code ^= line.starts_with("```");
        if !is_code && !line.starts_with("```") {
            found.extend(line.split('`').skip(1).step_by(2));
        }
    }
    found
}

#[test]
fn source_files_that_pages_name_exist() {
    let sources = files(&root().join("crates"), ".rs");
    let mut missing = Vec::new();
    for path in files(&root(), ".md") {
        let page = read(&path);
        for span in spans(&page)
            .into_iter()
            .filter(|span| span.ends_with(".rs") && !span.contains([' ', '{', '*']))
        {
            if !sources.iter().any(|source| source.ends_with(span)) {
                missing.push(format!(
                    "{}: {span}",
                    path.strip_prefix(root()).unwrap_or(&path).display()
                ));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Who has got a message looks for its words on the page.
#[test]
fn startup_errors_are_quoted_as_the_code_has_them() {
    let sources = files(&root().join("crates"), ".rs");
    let sources = sources
        .iter()
        .filter(|path| !path.to_string_lossy().contains("/tests"));
    let code: String = sources.map(|path| read(path)).collect();
    // Long texts go on behind a backslash.
    let code: String = code.split("\\\n").map(str::trim_start).collect();
    let page = read(&root().join("docs/reference/node.md"));
    let table = page
        .split("\n## ")
        .find(|part| part.starts_with("Startup errors"));
    let quoted = first_cells(table.expect("the section")).flat_map(spans);
    // Messages are put together at these places.
    let pieces = quoted.flat_map(|text| text.split(['…', ':', ','])).map(str::trim);
    let (found, missing): (Vec<_>, Vec<_>) = pieces.partition(|piece| code.contains(piece));
    assert!(found.len() > 30 && missing.is_empty(), "{missing:#?}");
}

/// Types and modules that a source file defines or implements.
fn types(source: &str) -> BTreeSet<&str> {
    let is_one = |line: &&str| {
        let mut first = words(line).filter(|word| !["pub", "crate", "super", "in", "unsafe"].contains(word));
        first
            .next()
            .is_some_and(|word| ["struct", "enum", "trait", "type", "impl", "mod"].contains(&word))
    };
    source.lines().filter(is_one).flat_map(words).collect()
}

#[test]
fn log_positions_are_in_the_code() {
    let sources = files(&root().join("crates"), ".rs");
    let sources: Vec<String> = sources.iter().map(|path| read(path)).collect();
    let sources: Vec<(BTreeSet<&str>, BTreeSet<&str>)> = sources
        .iter()
        .map(|source| (types(source), words(source).collect()))
        .collect();
    let page = read(&root().join("docs/internals/log-positions.md"));
    let mut missing = Vec::new();
    for span in spans(&page) {
        let parts: Vec<&str> = words(span).collect();
        let is_path = span.contains("::") && span.chars().all(|c| c.is_alphanumeric() || "_:".contains(c));
        let Some((of, members)) = parts.split_first().filter(|_| is_path) else {
            continue;
        };
        let has = |(types, words): &(BTreeSet<&str>, BTreeSet<&str>)| {
            types.contains(of) && members.iter().all(|member| words.contains(member))
        };
        if !sources.iter().any(has) {
            missing.push(span);
        }
    }
    assert!(
        missing.is_empty(),
        "docs/internals/log-positions.md names what the code does not have: {missing:#?}"
    );
}
