//! Writes a copy of the sources in which every mutant can be switched on at run time (mutant schemata). Each mutated
//! expression becomes `if is_active(name) { replacement } else { original }`, so one build serves all mutants.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::table::{Mutant, places};

/// The folder of the crates in the copy. Under the name `crates`, cargo would confuse them with the originals in the
/// shared target directory.
const FOLDER: &str = "mutated";

/// Writes the copy of the sources at `root`. Files that are there already and need no change stay untouched, so that only
/// what has changed is compiled again.
///
/// # Errors
/// A file that cannot be read or written, or a mutant that does not fit its file.
pub fn write(root: &Path, copy: &Path) -> Result<(), String> {
    let mut wanted = BTreeSet::new();
    let by_file = by_file();
    let crates = root.join("crates");
    for file in files(&crates)? {
        let name = file.strip_prefix(&crates).unwrap_or(&file);
        let mut content = fs::read(&file).map_err(at(&file))?;
        if let Some(mutants) = by_file.get(&*format!("crates/{}", name.display())) {
            content = switchable(&String::from_utf8_lossy(&content), mutants)?.into_bytes();
        }
        match name.to_str() {
            // The switch lives in `quorate-raft`, and the next arm makes the other crates depend on that.
            Some("raft/src/lib.rs") => {
                content.extend(b"\npub mod mutants;\nextern crate self as quorate_raft;\n")
            }
            Some(name) if name.ends_with("Cargo.toml") && name != "raft/Cargo.toml" => {
                let text = String::from_utf8_lossy(&content);
                let needed = text.split("\n[").find(|table| table.starts_with("dependencies]"));
                if needed.is_some_and(|needed| !needed.contains("quorate-raft")) {
                    let text =
                        text.replace("[dependencies]", "[dependencies]\nquorate-raft.workspace = true");
                    content = text.into_bytes();
                }
            }
            _ => {}
        }
        let to = copy.join(FOLDER).join(name);
        update(&to, &content)?;
        wanted.insert(to);
    }
    let switch = copy.join(FOLDER).join("raft/src/mutants.rs");
    update(&switch, include_bytes!("active.rs"))?;
    wanted.insert(switch);
    // Remove files that were deleted from the sources, or cargo would still build them.
    for old in files(&copy.join(FOLDER))? {
        if !wanted.contains(&old) {
            fs::remove_file(&old).map_err(at(&old))?;
        }
    }
    let read = |name| fs::read_to_string(root.join(name)).map_err(at(&root.join(name)));
    let manifest = read("Cargo.toml")?
        .replace("crates/", &format!("{FOLDER}/"))
        .replace(
            "[workspace.lints.rust]",
            "[workspace.lints.rust]\nunused_parens = \"allow\"",
        );
    update(&copy.join("Cargo.toml"), manifest.as_bytes())?;
    // Code that the suite `sessions` needs includes this page.
    update(
        &copy.join("docs/internals/testing.md"),
        read("docs/internals/testing.md")?.as_bytes(),
    )?;
    update(&copy.join("Cargo.lock"), read("Cargo.lock")?.as_bytes())
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> String {
    let path = path.display().to_string();
    move |error| format!("{path}: {error}")
}

fn update(file: &Path, content: &[u8]) -> Result<(), String> {
    if fs::read(file).is_ok_and(|there| there == content) {
        return Ok(());
    }
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .map_err(at(file))?;
    fs::write(file, content).map_err(at(file))
}

fn files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(at(folder))? {
        let path = entry.map_err(at(folder))?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.push(path);
        }
    }
    Ok(found)
}

/// The mutants of each file.
#[must_use]
pub fn by_file() -> BTreeMap<&'static str, Vec<Mutant>> {
    let mut by_file: BTreeMap<_, Vec<Mutant>> = BTreeMap::new();
    for mutant in places() {
        by_file.entry(mutant.file).or_default().push(mutant);
    }
    by_file
}

/// Rewrites a file's text so that its mutants can be switched on.
///
/// # Errors
/// A mutant's original text does not occur exactly once, or two mutants overlap.
pub fn switchable(text: &str, mutants: &[Mutant]) -> Result<String, String> {
    let code = significant(text);
    let mut places = Vec::new();
    for mutant in mutants {
        let place = find(&code, mutant.original)
            .map_err(|problem| format!("{}, mutant {}: {problem}", mutant.file, mutant.name))?;
        places.push((place, mutant));
    }
    places.sort_by_key(|(place, _)| (place.start, place.end));
    let mut result = String::new();
    let mut done = 0;
    for (place, mutant) in places {
        if place.start < done {
            return Err(format!(
                "{}, mutant {}: another mutant replaces part of its original text",
                mutant.file, mutant.name
            ));
        }
        let original = &text[place.clone()];
        let switch = format!(
            "if quorate_raft::mutants::is_active(\"{}\") {{ {} }} else {{ {original} }}",
            mutant.name, mutant.replacement
        );
        result.push_str(&text[done..place.start]);
        if original.is_empty() || original.ends_with([';', '}']) {
            result.push_str(&switch);
            result.push(' ');
        } else {
            result.push_str(&format!("({switch})"));
        }
        done = place.end;
    }
    result.push_str(&text[done..]);
    Ok(result)
}

/// The bytes of a text with their positions, without white space and comments.
fn significant(text: &str) -> Vec<(usize, u8)> {
    let mut found = Vec::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let code = line.find("//").map_or(line, |comment| &line[..comment]);
        let bytes = code.bytes().enumerate();
        found.extend(
            bytes
                .filter(|(_, byte)| !byte.is_ascii_whitespace())
                .map(|(at, byte)| (start + at, byte)),
        );
        start += line.len();
    }
    found
}

/// Finds `original` in the code, and returns the range of its part between backquotes.
fn find(code: &[(usize, u8)], original: &str) -> Result<Range<usize>, String> {
    let parts: Vec<&str> = original.split('`').collect();
    let [before, marked, after] = parts[..] else {
        return Err("its original text needs two backquotes".to_owned());
    };
    let [before, marked, after] = [before, marked, after].map(significant);
    let wanted: Vec<u8> = [&before[..], &marked, &after]
        .concat()
        .iter()
        .map(|(_, byte)| *byte)
        .collect();
    let is_here = |at: &usize| {
        code[*at..]
            .iter()
            .map(|(_, byte)| byte)
            .take(wanted.len())
            .eq(&wanted)
    };
    let found: Vec<usize> = (0..code.len()).filter(is_here).collect();
    let [at] = found[..] else {
        return Err(format!(
            "its original text occurs {} times: {original}",
            found.len()
        ));
    };
    let first = at + before.len();
    let start = code.get(first).map_or(0, |(start, _)| *start);
    let end = if marked.is_empty() {
        start
    } else {
        code[first + marked.len() - 1].0 + 1
    };
    Ok(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutant(name: &'static str, original: &'static str, replacement: &'static str) -> Mutant {
        Mutant {
            name,
            original,
            replacement,
            ..places()[0]
        }
    }

    const TEXT: &str = "fn f(a: u32, b: u32) -> bool {
    // Not f(b).
    check(a);
    a <
        b && a > 0
}
";

    #[test]
    fn every_mutant_can_be_switched_on_in_one_text() {
        let mutants = [
            mutant("later", "`a > 0`", "true"),
            mutant("unchecked", "`check(a);`", ""),
            mutant("reversed", "`a < b` &&", "a > b"),
            mutant("early", "{ ``check", "return true;"),
        ];
        let expected = "fn f(a: u32, b: u32) -> bool {
    // Not f(b).
    if quorate_raft::mutants::is_active(\"early\") { return true; } else {  } \
    if quorate_raft::mutants::is_active(\"unchecked\") {  } else { check(a); } 
    (if quorate_raft::mutants::is_active(\"reversed\") { a > b } else { a <
        b }) && (if quorate_raft::mutants::is_active(\"later\") { true } else { a > 0 })
}
";
        assert_eq!(switchable(TEXT, &mutants).unwrap(), expected);
    }

    #[test]
    fn an_original_text_occurs_once_and_belongs_to_one_mutant() {
        let problem = |mutants: &[Mutant]| switchable(TEXT, mutants).unwrap_err();
        assert!(problem(&[mutant("m", "`u32`", "u8")]).contains("occurs 2 times"));
        assert!(problem(&[mutant("m", "`f(b)`", "b")]).contains("occurs 0 times"));
        assert!(problem(&[mutant("m", "a < b", "b")]).contains("two backquotes"));
        let two = [mutant("m", "`a < b`", "b"), mutant("n", "`b && a`", "b")];
        assert!(problem(&two).contains("another mutant"));
    }
}
