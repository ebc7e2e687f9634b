//! A test that the tables in `docs/internals/formats-wire.md` match the `wire!` declarations.

use std::collections::BTreeMap;

use super::Wire;
use crate::{
    Admission, Config, Delta, FirstState, LockedSlots, LossRow, Moment, MoveRow, NodeMessage, Op,
    OperationRow, OptimisticAnswer, PeerMessage, PlannedMove, Record, SessionWrite, ShardRow, StoreRow,
    TimedLockedSlots,
};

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

#[test]
fn the_page_has_what_is_declared() {
    let mut page = Page::default();
    macro_rules! draw {
        ($($type:ident),+ $(,)?) => { $($type::draw(&mut page);)+ };
    }
    // Drawing a type also draws all types that it contains.
    draw!(PeerMessage, NodeMessage, Op, SessionWrite);
    draw!(Admission, Config, Delta, FirstState);
    draw!(StoreRow, ShardRow, PlannedMove, MoveRow, LossRow, OperationRow);
    draw!(LockedSlots, OptimisticAnswer, TimedLockedSlots);
    draw!(Moment, Record);
    crate::ArchiveAnswer::draw(&mut page);
    crate::ArchiveState::draw(&mut page);
    crate::OracleAnswer::draw(&mut page);
    crate::SafePoint::draw(&mut page);
    crate::TrackedArchives::draw(&mut page);
    crate::ordered::OrderedPiece::draw(&mut page);
    let text = concat!(
        include_str!("../../../../../docs/internals/formats-wire.md"),
        include_str!("../../../../../docs/internals/formats-backup.md")
    );
    let missing: Vec<_> = page
        .0
        .into_values()
        .filter(|lines| !text.contains(lines))
        .collect();
    assert!(
        missing.is_empty(),
        "docs/internals/formats-wire.md differs from the declarations, which say:\n\n{}",
        missing.join("\n")
    );
}
