//! Formats a stored JSON document, which is compact text, with the INDENT, NEWLINE and SPACE of JSON.GET.

use super::canonical::check_length;
use super::node::string_length;
use super::work::Work;
use crate::error::{Done, Stop};

#[derive(Default, PartialEq)]
pub(crate) struct Style<'a> {
    pub(crate) indent: &'a [u8],
    pub(crate) newline: &'a [u8],
    /// What follows a colon.
    pub(crate) space: &'a [u8],
}

impl Style<'_> {
    pub(crate) fn apply(&self, mut text: &[u8], work: &mut Work<'_>) -> Result<Vec<u8>, Stop> {
        let (mut out, mut depth) = (Vec::new(), 0);
        while !text.is_empty() {
            let (token, rest) = text.split_at(match text {
                [b'"', ..] => string_length(text),
                [b'[', b']', ..] | [b'{', b'}', ..] => 2,
                _ => 1,
            });
            let before = out.len();
            if matches!(token, b"]" | b"}") {
                depth -= 1;
                self.break_line(&mut out, depth)?;
            }
            out.extend_from_slice(token);
            depth += usize::from(matches!(token, b"[" | b"{"));
            match token {
                b"[" | b"{" | b"," => self.break_line(&mut out, depth)?,
                b":" => out.extend_from_slice(self.space),
                _ => {}
            }
            check_length(out.len())?;
            work.spend(4 + out.len() - before)?;
            text = rest;
        }
        Ok(out)
    }

    fn break_line(&self, out: &mut Vec<u8>, depth: usize) -> Done {
        let indent_bytes = depth * self.indent.len();
        check_length(out.len() + self.newline.len() + indent_bytes)?;
        out.extend_from_slice(self.newline);
        out.extend(self.indent.iter().cycle().take(indent_bytes));
        Ok(())
    }
}
