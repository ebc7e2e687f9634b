//! A test that the drawn formats match the `wire!` declarations. Stored types are drawn in
//! `docs/internals/formats-wire.md`, and the other messages in the generated `tests/golden/messages.md`.

use std::collections::BTreeMap;

use super::Wire;

/// Returns a type's name, and adds its table to the page.
type Draw = fn(&mut Page) -> String;

/// The fields of a variant.
pub(crate) enum Fields<'a> {
    Declared(&'a [(&'static str, Draw)]),
    ByHand(&'static str),
}

/// The lines of the page for each type.
#[derive(Default)]
pub(crate) struct Page(BTreeMap<&'static str, String>);

impl Page {
    /// `shard: ShardId; next: option of varint`. The field of a variant with parentheses has no name.
    fn fields(&mut self, fields: &[(&'static str, Draw)]) -> String {
        let field = |(name, draw): &(&str, Draw)| match *name {
            "0" => draw(self),
            name => format!("{name}: {}", draw(self)),
        };
        fields.iter().map(field).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn draw_struct(&mut self, name: &'static str, fields: &[(&'static str, Draw)]) -> String {
        if !self.0.contains_key(name) {
            let row = format!("| {name} | {} |\n", self.fields(fields));
            self.0.insert(name, row);
        }
        name.into()
    }

    pub(crate) fn draw_enum(
        &mut self,
        name: &'static str,
        variants: &[(u8, &'static str, Fields<'_>)],
    ) -> String {
        if self.0.contains_key(name) {
            return name.into();
        }
        let mut variants: Vec<_> = variants.iter().collect();
        variants.sort_by_key(|(tag, ..)| *tag);
        let is_plain = |(.., fields): &&(u8, &str, Fields<'_>)| matches!(fields, Fields::Declared([]));
        let lines = if variants.iter().all(is_plain) {
            let names = variants
                .iter()
                .map(|(tag, variant, _)| format!("{tag} {variant}"));
            format!("| {name} | {} |\n", names.collect::<Vec<_>>().join(", "))
        } else {
            let mut table = format!("| | {name} | |\n| --: | --- | --- |\n");
            for (tag, variant, fields) in variants {
                let fields = match fields {
                    Fields::Declared(fields) => self.fields(fields),
                    Fields::ByHand(drawn) => (*drawn).into(),
                };
                table += &format!("| {tag} | {variant} | {fields} |\n").replace("|  |", "| |");
            }
            table
        };
        self.0.insert(name, lines);
        name.into()
    }
}

/// Drawing a type also draws all types that it contains.
macro_rules! draw {
    ($page:ident: $($type:ident),+) => { $(<crate::$type as Wire>::draw(&mut $page);)+ };
}

/// The types in logs, rows, backups and archives.
fn stored() -> Page {
    let mut page = Page::default();
    draw!(page: Op, ScriptCalls, SessionWrite, ShardInfo, MergeState, Users);
    draw!(page: Admission, Config, Delta, FirstState, SafePoint, Copies);
    draw!(page: Moment, Record, ArchiveAnswer, ArchiveState, TrackedArchives);
    <crate::ordered::OrderedPiece as Wire>::draw(&mut page);
    page
}

#[test]
fn the_page_has_what_is_declared() {
    let text = concat!(
        include_str!("../../../../../docs/internals/formats-wire.md"),
        include_str!("../../../../../docs/internals/formats-backup.md")
    );
    let tables = stored().0.into_values();
    let missing: Vec<_> = tables.filter(|lines| !text.contains(lines)).collect();
    assert!(
        missing.is_empty(),
        "docs/internals/formats-wire.md differs from the declarations, which say:\n\n{}",
        missing.join("\n")
    );
}

const MESSAGES_HEAD: &str = "# Messages between nodes

Generated from the `wire!` declarations by the test in `src/codec/page.rs`.
`docs/internals/formats-wire.md` explains the notation, and has the types that are also stored.

| type | fields |
| --- | --- |
";

#[test]
fn the_golden_tables_have_the_declared_messages() {
    let mut page = Page::default();
    draw!(page: PeerMessage, NodeMessage, OracleAnswer);
    draw!(page: StoreRow, ShardRow, PlannedMove, MoveRow, LossRow, OperationRow);
    draw!(page: LockedSlots, OptimisticAnswer, TimedLockedSlots);
    let stored = stored();
    page.0.retain(|name, _| !stored.0.contains_key(name));
    let is_table = |lines: &String| lines.starts_with("| | ");
    let (tables, rows): (Vec<_>, Vec<_>) = page.0.into_values().partition(is_table);
    let text = format!("{MESSAGES_HEAD}{}\n{}", rows.concat(), tables.join("\n"));

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/messages.md");
    if std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == text,
        "{path} differs from the declarations; run this test with QUORATE_GOLDEN=write, and review the diff"
    );
}
