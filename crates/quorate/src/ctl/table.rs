//! Tables, sizes, times and lists of ids, as people read them.

use std::collections::BTreeSet;

/// The most characters in a line, unless the reader wants everything.
const WIDTH: usize = 100;
const GAP: &str = "  ";
/// The most ids in a sentence.
const IDS_MAX: usize = 5;

/// How a command prints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// What most readers want, in lines that fit a terminal.
    Short,
    /// Everything, however long.
    Wide,
    Json,
}

/// The cells of a line, each with the heading of its column. All lines of a table have the same columns.
pub(crate) type Line = Vec<(&'static str, String)>;

/// A table, without the columns that are empty in every line. In the short format the widest cells are cut to fit.
pub(crate) fn text(lines: &[Line], format: Format) -> String {
    let Some(first) = lines.first() else {
        return String::new();
    };
    let widest = |at: usize| lines.iter().map(|line| line[at].1.chars().count()).max();
    let columns = (0..first.len()).filter_map(|at| {
        let width = widest(at).filter(|width| *width > 0)?;
        Some((at, width.max(first[at].0.len())))
    });
    let mut columns: Vec<(usize, usize)> = columns.collect();
    if format == Format::Short {
        let total: usize = columns.iter().map(|(_, width)| width + GAP.len()).sum();
        for _ in WIDTH + GAP.len()..total {
            if let Some((_, width)) = columns.iter_mut().max_by_key(|(_, width)| *width) {
                *width -= 1;
            }
        }
    }
    let headings = first
        .iter()
        .map(|(name, _)| (*name, (*name).to_owned()))
        .collect();
    let lines = std::iter::once(&headings).chain(lines).map(|line| {
        let cells = columns.iter().map(|(at, width)| fitted(&line[*at].1, *width));
        cells.collect::<Vec<_>>().join(GAP).trim_end().to_owned() + "\n"
    });
    lines.collect()
}

fn fitted(cell: &str, width: usize) -> String {
    if cell.chars().count() <= width {
        return format!("{cell:<width$}");
    }
    cell.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

/// A cell with a value that may be unknown.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `1,2,3`, as commands take it.
pub(crate) fn list(ids: &BTreeSet<u64>) -> String {
    Vec::from_iter(ids.iter().map(u64::to_string)).join(",")
}

/// `store 4`, `stores 4, 5`, `stores 1, 2, 3, 4, 5 and 20 more`.
pub(crate) fn named(noun: &str, ids: &BTreeSet<u64>) -> String {
    let first = Vec::from_iter(ids.iter().take(IDS_MAX).map(u64::to_string)).join(", ");
    match ids.len() {
        1 => format!("{noun} {first}"),
        ..=IDS_MAX => format!("{noun}s {first}"),
        all => format!("{noun}s {first} and {} more", all - IDS_MAX),
    }
}

/// As [`named`], with the verb for one or that for several.
pub(crate) fn subject(noun: &str, ids: &BTreeSet<u64>, one: &str, several: &str) -> String {
    format!(
        "{} {}",
        named(noun, ids),
        if ids.len() == 1 { one } else { several }
    )
}

/// `1 shard`, `8 shards`.
pub(crate) fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// `512 B`, `59.41 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

/// `12 s`, `3 min`, `5 h`, `2 days`.
pub(crate) fn time(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The cell for those of the remarks that apply.
pub(crate) fn remarks(all: impl IntoIterator<Item = Option<String>>) -> (&'static str, String) {
    ("remarks", Vec::from_iter(all.into_iter().flatten()).join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_columns_are_left_out_and_long_cells_cut() {
        let line = |id: &str, remark: &str| vec![("id", id.to_owned()), ("remarks", remark.to_owned())];
        assert_eq!(text(&[line("100", "")], Format::Short), "id\n100\n");
        let lines = [line("1", ""), line("2", &"é".repeat(200))];
        assert_eq!(
            text(&lines, Format::Short),
            format!("id  remarks\n1\n2   {}…\n", "é".repeat(95))
        );
        assert!(text(&lines, Format::Wide).contains(&"é".repeat(200)));
        assert_eq!(text(&[], Format::Short), "");
    }

    #[test]
    fn sentences_have_few_ids_and_round_times() {
        assert_eq!(subject("store", &[4].into(), "is", "are"), "store 4 is");
        assert_eq!(subject("store", &[5, 4].into(), "is", "are"), "stores 4, 5 are");
        assert_eq!(
            named("shard", &(1..=1000).collect()),
            "shards 1, 2, 3, 4, 5 and 995 more"
        );
        let times = [999, 119_999, 120_000, 7_200_000, 259_200_000].map(time);
        assert_eq!(times, ["0 s", "119 s", "2 min", "2 h", "3 days"]);
    }
}
