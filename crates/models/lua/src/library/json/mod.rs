//! The Lua library `cjson`, which Redis gives to scripts, and its settings. `encode` and `decode` have the two
//! conversions.

mod decode;
mod encode;

use crate::convert::DEPTH_MAX;
use crate::raise::{Done, Raise, Returned};
use crate::vm::{Kind, Native, Stack};

#[derive(Clone, Copy)]
enum Setting {
    SparseAsObject,
    SparseRatio,
    SparseSafe,
    EncodeDepth,
    DecodeDepth,
    Precision,
    KeepBuffer,
    EncodeInvalid,
    DecodeInvalid,
    MarkArrays,
}

/// The value of each [`Setting`]. An on/off setting is stored as its index in [`SWITCH`].
#[derive(Clone, Copy)]
pub(super) struct Settings([i32; 10]);

/// The field of a metatable that makes its table an array even if it is empty.
const ARRAY_MARK: &str = "__is_cjson_array";

const SWITCH: [&str; 3] = ["off", "on", "null"];

impl Default for Settings {
    fn default() -> Self {
        // lua-cjson's defaults, in the order of `Setting`.
        Self([0, 2, 10, 1000, 1000, 14, 1, 0, 1, 0])
    }
}

impl Settings {
    fn get(&self, setting: Setting) -> i32 {
        self.0[setting as usize]
    }

    fn depth(&self, setting: Setting) -> usize {
        (self.get(setting) as usize).min(DEPTH_MAX)
    }

    /// The settings for the running function. A module from `cjson.new` has its own, in a table that is the function's
    /// upvalue.
    fn of(stack: &mut Stack<'_>) -> Done<Self> {
        let own = stack.push_upvalue(1)?;
        let mut settings = stack.session().json.get();
        if stack.kind(own) == Kind::Table {
            for (index, (value, default)) in (1..).zip(settings.0.iter_mut().zip(Self::default().0)) {
                stack.get_at(own, index)?;
                *value = stack.number(own + 1).map_or(default, |number| number as i32);
                stack.pop(1);
            }
        }
        stack.pop(1);
        Ok(settings)
    }

    fn store(self, stack: &mut Stack<'_>) -> Done {
        let own = stack.push_upvalue(1)?;
        if stack.kind(own) == Kind::Table {
            for (index, value) in (1..).zip(self.0) {
                stack.push_number(value.into())?;
                stack.set_at(own, index)?;
            }
        } else {
            stack.session().json.set(self);
        }
        stack.pop(1);
        Ok(())
    }
}

const FUNCTIONS: [(&str, Native); 11] = [
    ("encode", encode::encode),
    ("decode", decode::decode),
    ("encode_sparse_array", |stack| {
        configure(
            stack,
            &[Setting::SparseAsObject, Setting::SparseRatio, Setting::SparseSafe],
        )
    }),
    ("encode_max_depth", |stack| {
        configure(stack, &[Setting::EncodeDepth])
    }),
    ("decode_max_depth", |stack| {
        configure(stack, &[Setting::DecodeDepth])
    }),
    ("encode_number_precision", |stack| {
        configure(stack, &[Setting::Precision])
    }),
    ("encode_keep_buffer", |stack| {
        configure(stack, &[Setting::KeepBuffer])
    }),
    ("encode_invalid_numbers", |stack| {
        configure(stack, &[Setting::EncodeInvalid])
    }),
    ("decode_invalid_numbers", |stack| {
        configure(stack, &[Setting::DecodeInvalid])
    }),
    ("decode_array_with_array_mt", |stack| {
        configure(stack, &[Setting::MarkArrays])
    }),
    ("new", new),
];

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.push_nil()?;
    fill(stack, library, stack.top())
}

fn new(stack: &mut Stack<'_>) -> Returned {
    let (settings, library) = (stack.push_table()?, stack.push_table()?);
    fill(stack, library, settings).map(|()| 1)
}

fn fill(stack: &mut Stack<'_>, library: i32, settings: i32) -> Done {
    for (name, function) in FUNCTIONS {
        stack.set_field(library, name, |stack| stack.push_closure(function, &[settings]))?;
    }
    stack.set_field(library, "null", Stack::push_null)?;
    stack.set_field(library, "_NAME", |stack| stack.push_text(b"cjson"))?;
    stack.set_field(library, "_VERSION", |stack| stack.push_text(b"2.1.0"))
}

/// Changes the settings for which there is an argument, and returns all of them.
fn configure(stack: &mut Stack<'_>, which: &[Setting]) -> Returned {
    let (given, count) = (stack.top(), which.len() as i32);
    if given > count {
        return Err(Raise::argument(count + 1, "found too many arguments"));
    }
    let mut settings = Settings::of(stack)?;
    for (at, &setting) in (1..).zip(which) {
        let range = match setting {
            Setting::SparseRatio | Setting::SparseSafe => Some(0..=i32::MAX),
            Setting::EncodeDepth | Setting::DecodeDepth => Some(1..=i32::MAX),
            Setting::Precision => Some(1..=14),
            _ => None,
        };
        if at <= given && stack.is_given(at) {
            settings.0[setting as usize] = match &range {
                Some(range) => Some(stack.integer_argument(at)? as i32)
                    .filter(|it| range.contains(it))
                    .ok_or_else(|| {
                        Raise::argument(
                            1,
                            format!("expected integer between {} and {}", range.start(), range.end()),
                        )
                    })?,
                None => switch_argument(stack, at, setting)?,
            };
            settings.store(stack)?;
        }
        match settings.get(setting) {
            number if range.is_some() => stack.push_number(number.into())?,
            2 => stack.push_text(SWITCH[2].as_bytes())?,
            switch => stack.push_bool(switch == 1)?,
        }
    }
    Ok(count)
}

fn switch_argument(stack: &Stack<'_>, at: i32, setting: Setting) -> Done<i32> {
    if stack.kind(at) == Kind::Boolean {
        return Ok(stack.is_true(at).into());
    }
    let word = stack.text_argument(at)?;
    let words = if matches!(setting, Setting::EncodeInvalid) {
        &SWITCH
    } else {
        &SWITCH[..2]
    };
    let found = words
        .iter()
        .position(|known| known.as_bytes() == word)
        .map(|index| index as i32);
    found.ok_or_else(|| Raise::argument(at, format!("invalid option '{}'", String::from_utf8_lossy(word))))
}

fn expect_one_argument(stack: &Stack<'_>) -> Done {
    if stack.top() == 1 {
        Ok(())
    } else {
        Err(Raise::argument(1, "expected 1 argument"))
    }
}
