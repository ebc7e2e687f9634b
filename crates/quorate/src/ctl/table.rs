//! Formats tables, sizes, times and lists of ids for the output of `ctl` and other commands.

use std::collections::BTreeSet;

pub(crate) use quorate_server::health::phrases::{counted, named, subject, time};

/// The most characters in a line, unless the reader wants everything.
const WIDTH: usize = 100;
const GAP: &str = "  ";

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

/// `512 B`, `59.41 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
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
}
