//! `cjson.encode` for Lua scripts: writes a Lua value as JSON, like lua-cjson, which Redis uses. `at` and `table` are
//! indexes on the Lua stack.

use super::{ARRAY_MARK, Setting, Settings, expect_one_argument};
use crate::budget::Buffer;
use crate::library::table::count_keys;
use crate::raise::{Done, Raise, Returned};
use crate::text::general;
use crate::vm::{Kind, Stack};

pub(super) fn encode(stack: &mut Stack<'_>) -> Returned {
    expect_one_argument(stack)?;
    let mut encoder = Encoder {
        settings: Settings::of(stack)?,
        out: Buffer::new(stack.budget()),
    };
    encoder.value(stack, 1, 0)?;
    stack.return_text(&encoder.out)
}

struct Encoder<'a> {
    settings: Settings,
    out: Buffer<'a>,
}

fn refuse(kind: Kind, reason: &str) -> Raise {
    Raise::Placed(format!("Cannot serialise {}: {reason}", kind.name()))
}

impl Encoder<'_> {
    fn value(&mut self, stack: &mut Stack<'_>, at: i32, depth: usize) -> Done {
        match stack.kind(at) {
            Kind::Nil | Kind::Null => self.out.put(b"null"),
            Kind::Boolean => self.out.put(if stack.is_true(at) { b"true" } else { b"false" }),
            Kind::Number => self.number(stack.number(at).unwrap_or_default()),
            Kind::String => self.string(stack.text(at).unwrap_or_default()),
            Kind::Table if depth >= self.settings.depth(Setting::EncodeDepth) => Err(Raise::Placed(format!(
                "Cannot serialise, excessive nesting ({})",
                depth + 1
            ))),
            Kind::Table => match self.array_length(stack, at)? {
                Some(length) => self.array(stack, at, length, depth + 1),
                None => self.object(stack, at, depth + 1),
            },
            kind => Err(refuse(kind, "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> Done {
        // The setting is 0 to refuse NaN and infinities, 1 to write them as they are, and 2 to write null.
        match (number.is_finite(), self.settings.get(Setting::EncodeInvalid)) {
            (false, 0) => Err(refuse(Kind::Number, "must not be NaN or Inf")),
            (false, 2) => self.out.put(b"null"),
            _ if number.is_nan() => self.out.put(b"nan"),
            _ => self
                .out
                .put(general(number, self.settings.get(Setting::Precision) as u32).as_bytes()),
        }
    }

    fn string(&mut self, mut text: &[u8]) -> Done {
        self.out.put(b"\"")?;
        while let Some(at) = text
            .iter()
            .position(|byte| matches!(byte, 0..32 | b'"' | b'/' | b'\\' | 127))
        {
            self.out.put(&text[..at])?;
            match text[at] {
                8 => self.out.put(b"\\b"),
                b'\t' => self.out.put(b"\\t"),
                b'\n' => self.out.put(b"\\n"),
                12 => self.out.put(b"\\f"),
                b'\r' => self.out.put(b"\\r"),
                byte @ (b'"' | b'/' | b'\\') => self.out.put(&[b'\\', byte]),
                byte => self.out.put(format!("\\u{byte:04x}").as_bytes()),
            }?;
            text = &text[at + 1..];
        }
        self.out.put(text)?;
        self.out.put(b"\"")
    }

    /// The table's highest index if it should be encoded as an array, or `None` for an object. An empty table is an
    /// object, unless its metatable says otherwise.
    fn array_length(&self, stack: &mut Stack<'_>, table: i32) -> Done<Option<i32>> {
        if stack.push_metatable(table)? {
            stack.get_field(stack.top(), ARRAY_MARK)?;
            let is_array = stack.is_true(stack.top());
            stack.pop(2);
            if is_array {
                return Ok(Some(stack.length(table)));
            }
        }
        let (count, highest) = count_keys(stack, table)?;
        if highest == 0.0 || highest > i32::MAX.into() {
            return Ok(None);
        }
        let ratio = f64::from(self.settings.get(Setting::SparseRatio));
        if ratio == 0.0
            || highest <= f64::from(count) * ratio
            || highest <= self.settings.get(Setting::SparseSafe).into()
        {
            return Ok(Some(highest as i32));
        }
        match self.settings.get(Setting::SparseAsObject) {
            0 => Err(refuse(Kind::Table, "excessively sparse array")),
            _ => Ok(None),
        }
    }

    fn array(&mut self, stack: &mut Stack<'_>, table: i32, length: i32, depth: usize) -> Done {
        self.out.put(b"[")?;
        for index in 1..=length {
            if index > 1 {
                self.out.put(b",")?;
            }
            stack.get_at(table, index)?;
            self.value(stack, stack.top(), depth)?;
            stack.pop(1);
        }
        self.out.put(b"]")
    }

    fn object(&mut self, stack: &mut Stack<'_>, table: i32, depth: usize) -> Done {
        self.out.put(b"{")?;
        let mut separator: &[u8] = b"";
        stack.for_each(table, |stack, key, value| {
            self.out.put(std::mem::replace(&mut separator, b","))?;
            match stack.kind(key) {
                Kind::String => self.string(stack.text(key).unwrap_or_default())?,
                Kind::Number => {
                    self.out.put(b"\"")?;
                    self.number(stack.number(key).unwrap_or_default())?;
                    self.out.put(b"\"")?;
                }
                kind => return Err(refuse(kind, "table key must be a number or string")),
            }
            self.out.put(b":")?;
            self.value(stack, value, depth)
        })?;
        self.out.put(b"}")
    }
}
