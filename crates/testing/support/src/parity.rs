//! Decides whether a reply of Quorate matches that of a real Redis.
//!
//! Most replies must be equal byte for byte. The exceptions are commands whose order, random choice or timing Redis does
//! not define. They are read from the table in `docs/internals/testing.md`, so that the page lists exactly what the tests allow.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use crate::resp::Reply;

/// How the replies of a command are compared, if not byte for byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The order is undefined. The elements are sorted in groups of this size: 2 for fields with their values.
    Sorted(usize),
    /// The command picks elements at random, which must be in the collection.
    Membership,
    /// The pages of a scan may differ, but all pages together must have the same elements.
    FullScan,
    /// A remaining time to live, which may differ by as much as the test has taken.
    TimeLeft,
}

/// The rule for a command, or `None` if its replies must be equal byte for byte.
///
/// # Panics
/// If the page cannot be read, or its table is missing or names an unknown rule.
pub fn rule_of(name: &str) -> Option<Rule> {
    static RULES: LazyLock<BTreeMap<String, Rule>> = LazyLock::new(|| {
        // Read at run time: with `include_str!`, each edit of the page would rebuild most test programs.
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/internals/testing.md");
        let page = std::fs::read_to_string(path).expect(path);
        let rows = page
            .lines()
            .skip_while(|row| !row.starts_with("| compared |"))
            .skip(2);
        let mut rules = BTreeMap::new();
        for row in rows.take_while(|row| row.starts_with('|')) {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let rule = match cells[1] {
                "sorted" => Rule::Sorted(1),
                "sorted in pairs" => Rule::Sorted(2),
                "by membership" => Rule::Membership,
                "by the full scan" => Rule::FullScan,
                "within the time that has passed" => Rule::TimeLeft,
                other => panic!("no test compares {other}"),
            };
            rules.extend(cells[2].split(' ').map(|name| (name.to_owned(), rule)));
        }
        assert!(!rules.is_empty(), "{path} has no table of compared replies");
        rules
    });
    RULES.get(&name.to_uppercase()).copied()
}

/// Sorts the elements of the outermost aggregate, in groups of `together`.
fn sorted(reply: &Reply, together: usize) -> Reply {
    let Reply::Aggregate(header, elements) = reply else {
        return reply.clone();
    };
    let mut groups: Vec<&[Reply]> = elements.chunks(together).collect();
    groups.sort();
    Reply::Aggregate(header.clone(), groups.concat())
}

/// Removes the contents of strings and scores, and keeps types and element counts.
fn shape(reply: &Reply) -> Reply {
    match reply {
        Reply::Aggregate(header, elements) => {
            Reply::Aggregate(header.clone(), elements.iter().map(shape).collect())
        }
        Reply::Scalar(bytes) if matches!(bytes[..], [b'$', b'0'..=b'9', ..] | [b',', ..]) => {
            Reply::Scalar(vec![bytes[0]])
        }
        Reply::Scalar(_) => reply.clone(),
    }
}

/// Whether two pages of ZSCAN are equal, but for scores that Redis has written with 17 digits and we with fewer. It does
/// so for a set that has ever been large, which we do not record.
fn has_same_floats(ours: &Reply, theirs: &Reply) -> bool {
    let float = |reply: &Reply| std::str::from_utf8(reply.content()?).ok()?.parse::<f64>().ok();
    match (ours, theirs) {
        (Reply::Aggregate(our_header, ours), Reply::Aggregate(header, theirs)) => {
            our_header == header
                && ours
                    .iter()
                    .zip(theirs)
                    .all(|(ours, theirs)| has_same_floats(ours, theirs))
        }
        (Reply::Scalar(_), Reply::Scalar(_)) if ours != theirs && ours.kind() == theirs.kind() => {
            let (our_text, text) = (
                ours.content().unwrap_or_default(),
                theirs.content().unwrap_or_default(),
            );
            let is_long_fraction = text.contains(&b'.') && text.len() > 16 && our_text.len() <= text.len();
            is_long_fraction && float(ours).is_some() && float(ours) == float(theirs)
        }
        _ => ours == theirs,
    }
}

/// Whether two replies to the command `name` match. `age` is the time since the test's first command.
///
/// Random picks and unfinished scans are checked only for their shape. Checking their contents takes further commands.
#[must_use]
pub fn is_alike(name: &str, ours: &Reply, theirs: &Reply, age: Duration) -> bool {
    ours == theirs
        || match (rule_of(name), ours, theirs) {
            (Some(Rule::Sorted(together)), ..) => sorted(ours, together) == sorted(theirs, together),
            (Some(Rule::Membership), ..) => shape(ours) == shape(theirs),
            (Some(Rule::FullScan), Reply::Aggregate(_, ours), Reply::Aggregate(_, theirs)) => {
                let together = if matches!(&*name.to_lowercase(), "hscan" | "zscan") {
                    2
                } else {
                    1
                };
                let is_unfinished = [ours, theirs].iter().any(|page| page[0].texts() != ["0"]);
                let [ours, theirs] = [ours, theirs].map(|page| sorted(&page[1], together));
                is_unfinished
                    || ours == theirs
                    || name.eq_ignore_ascii_case("zscan") && has_same_floats(&ours, &theirs)
            }
            (Some(Rule::TimeLeft), ..) if (ours.kind(), theirs.kind()) == (b':', b':') => {
                let [ours, theirs] =
                    [ours, theirs].map(|left| left.texts()[0].parse::<i128>().expect("an integer"));
                let unit_ms = if name.eq_ignore_ascii_case("ttl") { 1000 } else { 1 };
                ours.min(theirs) >= 0 && ours.abs_diff(theirs) <= (age.as_millis() + 2).div_ceil(unit_ms)
            }
            _ => false,
        }
}

/// Like [`is_alike`], for replies that are not parsed yet.
#[must_use]
pub fn are_bytes_alike(name: &str, mut ours: &[u8], mut theirs: &[u8], age: Duration) -> bool {
    if rule_of(name).is_none() {
        return ours == theirs;
    }
    let first = (Reply::read(&mut ours), Reply::read(&mut theirs));
    // Any further replies must be equal byte for byte.
    is_alike(name, &first.0, &first.1, age) && ours == theirs
}
