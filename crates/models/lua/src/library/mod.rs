//! The libraries available to scripts, implemented in Rust.
//!
//! These are the libraries that Redis adds, plus replacements for some of Lua's own functions: those that could run for
//! long without reaching the instruction hook, modify a read-only table, or reveal an address or the state of an
//! earlier script.

mod base;
mod bit;
mod json;
mod math;
mod msgpack;
mod os;
mod pattern;
mod redis;
mod string;
mod structs;
mod table;

use std::cell::{Cell, OnceCell};

use quorate_proto::Resp;

pub(crate) use self::base::{open as open_base, push_as_text};
pub(crate) use self::redis::set_version;
use crate::Clock;
use crate::raise::Done;
use crate::vm::Stack;

/// Adds a library's functions to the table at a stack index.
type Open = fn(&mut Stack<'_>, i32) -> Done;

pub(crate) const LIBRARIES: [(&str, Open); 10] = [
    ("coroutine", |_, _| Ok(())),
    ("table", table::open),
    ("string", string::open),
    ("math", math::open),
    ("os", os::open),
    ("redis", redis::open),
    ("cjson", json::open),
    ("cmsgpack", msgpack::open),
    ("struct", structs::open),
    ("bit", bit::open),
];

/// The library state that a script can change. It is reset for each script.
pub(crate) struct Session {
    /// The RESP version in which the script sees command replies.
    pub(crate) version: Cell<Resp>,
    random: Cell<u64>,
    /// Whether the script has called `math.randomseed`.
    pub(crate) has_own_seed: Cell<bool>,
    /// How many objects `tostring` has numbered.
    named: Cell<u32>,
    json: Cell<json::Settings>,
    /// Set when the state is created, and never reset.
    pub(crate) clock: OnceCell<Clock>,
}

impl Default for Session {
    fn default() -> Self {
        Self {
            version: Cell::new(Resp::Two),
            random: Cell::default(),
            has_own_seed: Cell::default(),
            named: Cell::default(),
            json: Cell::default(),
            clock: OnceCell::new(),
        }
    }
}

impl Session {
    pub(crate) fn begin(&self, seed: u64) {
        self.version.set(Resp::Two);
        self.seed(seed);
        self.has_own_seed.set(false);
        self.named.set(0);
        self.json.take();
    }

    pub(crate) fn seed(&self, seed: u64) {
        self.random.set(quorate_random::scatter(seed));
    }
}
