//! Argument checking and error messages for functions implemented in Rust, worded like those of Lua's `luaL_check*`
//! helpers.

use crate::raise::{Done, Raise, Returned};
use crate::text::truncated;
use crate::vm::{Kind, Native, Stack};

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Absent => "no value",
            Kind::Nil => "nil",
            Kind::Boolean => "boolean",
            Kind::Null => "userdata",
            Kind::Number => "number",
            Kind::String => "string",
            Kind::Table => "table",
            Kind::Function => "function",
            Kind::Thread => "thread",
        }
    }
}

impl<'a> Stack<'a> {
    fn wrong_type(&self, at: i32, expected: Kind) -> Raise {
        let (expected, found) = (expected.name(), self.kind(at).name());
        Raise::argument(at, format!("{expected} expected, got {found}"))
    }

    pub(crate) fn is_given(&self, at: i32) -> bool {
        !matches!(self.kind(at), Kind::Absent | Kind::Nil)
    }

    pub(crate) fn expect(&self, at: i32, kind: Kind) -> Done {
        if self.kind(at) == kind {
            Ok(())
        } else {
            Err(self.wrong_type(at, kind))
        }
    }

    pub(crate) fn expect_any(&self, at: i32) -> Done {
        if at > self.top() {
            Err(Raise::argument(at, "value expected"))
        } else {
            Ok(())
        }
    }

    pub(crate) fn text_argument(&self, at: i32) -> Done<&'a [u8]> {
        self.kept_text(at)
            .ok_or_else(|| self.wrong_type(at, Kind::String))
    }

    pub(crate) fn number_argument(&self, at: i32) -> Done<f64> {
        if self.kind(at) == Kind::String {
            self.budget().spend_bytes(self.text(at).map_or(0, <[u8]>::len))?;
        }
        self.number(at).ok_or_else(|| self.wrong_type(at, Kind::Number))
    }

    pub(crate) fn integer_argument(&self, at: i32) -> Done<i64> {
        self.number_argument(at).map(truncated)
    }

    pub(crate) fn integer_or(&self, at: i32, default: i64) -> Done<i64> {
        if self.is_given(at) {
            self.integer_argument(at)
        } else {
            Ok(default)
        }
    }

    /// The string on top of the stack; empty if the top is not a string or number.
    pub(crate) fn top_text(&self) -> &[u8] {
        self.text(self.top()).unwrap_or_default()
    }

    pub(crate) fn return_number(&mut self, number: f64) -> Returned {
        self.push_number(number).map(|()| 1)
    }

    pub(crate) fn return_text(&mut self, text: &[u8]) -> Returned {
        self.push_text(text).map(|()| 1)
    }

    /// Pushes a field of a table.
    pub(crate) fn get_field(&mut self, table: i32, name: &str) -> Done<Kind> {
        self.push_text(name.as_bytes())?;
        Ok(self.get(table))
    }

    /// Sets a field to the value that `push` pushes.
    pub(crate) fn set_field(&mut self, table: i32, name: &str, push: impl FnOnce(&mut Self) -> Done) -> Done {
        self.push_text(name.as_bytes())?;
        push(self)?;
        self.set(table)
    }

    pub(crate) fn set_functions(&mut self, table: i32, functions: &[(&str, Native)]) -> Done {
        functions.iter().try_for_each(|&(name, function)| {
            self.set_field(table, name, |stack| stack.push_closure(function, &[]))
        })
    }

    /// Leaves the Lua value for this error on top of the stack.
    pub(crate) fn push_error(&mut self, raise: Raise) -> Done {
        let text = match raise {
            Raise::CutOff | Raise::Top => return Ok(()),
            Raise::Bare(text) => text.into(),
            Raise::Placed(text) => [self.place(), text.into()].concat(),
            Raise::Argument(number, text) => {
                [self.place(), self.argument_error(number, &text).into()].concat()
            }
        };
        self.clear();
        self.push_text(&text)
    }

    fn place(&self) -> Vec<u8> {
        match self.frame(1) {
            Some(frame) if frame.line > 0 => {
                [frame.short_source, format!(":{}: ", frame.line).into()].concat()
            }
            _ => Vec::new(),
        }
    }

    fn argument_error(&self, number: i32, text: &str) -> String {
        let (name, is_method) = self
            .frame(0)
            .map_or((None, false), |frame| (frame.name, frame.is_method));
        let name = String::from_utf8_lossy(name.as_deref().unwrap_or(b"?"));
        match number - i32::from(is_method) {
            0 if is_method => format!("calling '{name}' on bad self ({text})"),
            number => format!("bad argument #{number} to '{name}' ({text})"),
        }
    }
}
