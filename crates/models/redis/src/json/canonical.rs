//! Validates JSON and rewrites it as *canonical text* (compact, with one spelling for each string and number), without
//! building a tree.

use jiter::{Jiter, JiterError, Peek};
use xxhash_rust::xxh3::xxh3_64;

use super::node::Node;
use super::number::Number;
use super::work::Work;
use crate::error::{Failure, Stop};
use crate::layout::fits_value;

/// The most arrays and objects within each other. It bounds every recursion over a document.
pub(crate) const DEPTH_MAX: usize = 128;
const TOO_DEEP: Failure = Failure::new("ERR the document would be nested deeper than 128 levels");

/// A valid value in canonical text.
pub(crate) struct Canonical {
    pub(crate) text: Vec<u8>,
    /// The most arrays and objects within each other.
    depth: usize,
}

impl Canonical {
    pub(crate) fn parse(input: &[u8], work: &mut Work<'_>) -> Result<Self, Stop> {
        work.take_input(input.len())?;
        work.spend(3 * input.len())?;
        let mut rewriter = Rewriter {
            parser: Jiter::new(input),
            out: Vec::with_capacity(input.len()),
            depth: 0,
            name_hashes: Vec::new(),
            value_at: 0,
            work,
        };
        match rewriter.whole() {
            Ok(()) => Ok(Self {
                text: rewriter.out,
                depth: rewriter.depth,
            }),
            Err(Fault::Stop(stop)) => Err(stop),
            Err(Fault::Syntax(cause)) => Err(Failure::from(format!(
                "ERR invalid JSON after byte {}: {cause}",
                rewriter.value_at
            ))
            .into()),
        }
    }

    /// The text, if the value may be put within this many arrays and objects.
    pub(crate) fn at_depth(&self, depth: usize) -> Result<&[u8], Failure> {
        (depth + self.depth <= DEPTH_MAX)
            .then_some(&self.text[..])
            .ok_or(TOO_DEEP)
    }
}

pub(super) fn check_length(bytes: usize) -> Result<(), Failure> {
    if !fits_value(bytes as u64) {
        return Err(Failure::new("ERR the document would be longer than 64 MiB"));
    }
    Ok(())
}

/// Appends a string in quotes, with only the escapes that JSON requires.
pub(crate) fn put_string(out: &mut Vec<u8>, string: &str) {
    out.push(b'"');
    // Without an early exit, the compiler vectorizes this.
    let needs_escapes = string
        .bytes()
        .fold(false, |any, byte| any | matches!(byte, ..b' ' | b'"' | b'\\'));
    if needs_escapes {
        for byte in string.bytes() {
            match byte {
                b'"' | b'\\' => out.extend([b'\\', byte]),
                b'\x08' => out.extend(b"\\b"),
                b'\x0c' => out.extend(b"\\f"),
                b'\n' => out.extend(b"\\n"),
                b'\r' => out.extend(b"\\r"),
                b'\t' => out.extend(b"\\t"),
                _ if byte < b' ' => out.extend(format!("\\u{byte:04x}").bytes()),
                _ => out.push(byte),
            }
        }
    } else {
        out.extend_from_slice(string.as_bytes());
    }
    out.push(b'"');
}

enum Fault {
    Syntax(String),
    Stop(Stop),
}

impl From<JiterError> for Fault {
    fn from(error: JiterError) -> Self {
        Self::Syntax(error.error_type.to_string())
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::Stop(failure.into())
    }
}

struct Rewriter<'a, 'w> {
    parser: Jiter<'a>,
    out: Vec<u8>,
    depth: usize,
    /// A hash of each name in the objects that are open, by which duplicates are noticed.
    name_hashes: Vec<u64>,
    /// Where the last value began. Errors name this and not the parser's own position, which its vector instructions
    /// could make differ between processors.
    value_at: usize,
    work: &'a mut Work<'w>,
}

impl Rewriter<'_, '_> {
    fn whole(&mut self) -> Result<(), Fault> {
        let first = self.parser.peek()?;
        self.value(first, 0)?;
        Ok(self.parser.finish()?)
    }

    fn value(&mut self, first: Peek, depth: usize) -> Result<(), Fault> {
        self.value_at = self.parser.current_index();
        match first {
            Peek::Array | Peek::Object if depth == DEPTH_MAX => return Err(TOO_DEEP.into()),
            Peek::Array => self.array(depth + 1)?,
            Peek::Object => self.object(depth + 1)?,
            Peek::String => put_string(&mut self.out, self.parser.known_str()?),
            Peek::Null | Peek::True | Peek::False => {
                self.parser.known_skip(first)?;
                self.out
                    .extend_from_slice(self.parser.slice_to_current(self.value_at));
            }
            _ if !first.is_num() => return Err(Fault::Syntax("expected value".into())),
            _ => match self.parser.known_number_bytes(first)? {
                short if short.len() < 19 && short.iter().all(u8::is_ascii_digit) => {
                    self.out.extend_from_slice(short)
                }
                text => Number::parse(text)
                    .ok_or_else(|| Fault::Syntax("number out of range".into()))?
                    .put(&mut self.out),
            },
        }
        Ok(check_length(self.out.len())?)
    }

    fn array(&mut self, depth: usize) -> Result<(), Fault> {
        self.depth = self.depth.max(depth);
        self.out.push(b'[');
        let mut next = self.parser.known_array()?;
        while let Some(first) = next {
            self.value(first, depth)?;
            self.out.push(b',');
            next = self.parser.array_step()?;
        }
        close(&mut self.out, b']');
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<(), Fault> {
        self.depth = self.depth.max(depth);
        let (start, outer_names) = (self.out.len(), self.name_hashes.len());
        self.out.push(b'{');
        let mut next = self.parser.known_object()?;
        while let Some(name) = next {
            self.name_hashes.push(xxh3_64(name.as_bytes()));
            put_string(&mut self.out, name);
            self.out.push(b':');
            let first = self.parser.peek()?;
            self.value(first, depth)?;
            self.out.push(b',');
            next = self.parser.next_key()?;
        }
        close(&mut self.out, b'}');
        let hashes = &mut self.name_hashes[outer_names..];
        hashes.sort_unstable();
        if hashes.windows(2).any(|pair| pair[0] == pair[1]) {
            self.work
                .spend(8 * (self.out.len() - start))
                .map_err(Fault::Stop)?;
            let object = self.out.split_off(start);
            put_without_duplicates(&mut self.out, Node::root(&object));
        }
        self.name_hashes.truncate(outer_names);
        Ok(())
    }
}

/// Ends an array or an object in which each value is followed by a comma.
pub(super) fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// As in JavaScript, a repeated name keeps its first position and its last value.
fn put_without_duplicates(out: &mut Vec<u8>, object: Node<'_>) {
    let mut last = object.members();
    out.push(b'{');
    for member in object.children().filter_map(|member| last.remove(member.name)) {
        out.extend_from_slice(&object.text[member.entry()]);
        out.push(b',');
    }
    close(out, b'}');
}
