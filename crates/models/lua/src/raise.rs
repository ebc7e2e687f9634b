//! The error type of the functions that scripts call. Errors travel through Rust as values, and become Lua errors only
//! in `vm`.

/// An error to be raised in Lua.
#[derive(Debug)]
pub(crate) enum Raise {
    /// The script was aborted. The budget has the reason.
    CutOff,
    /// The error value is on top of the stack.
    Top,
    /// A message that is prefixed with the caller's source position, as by `luaL_error`.
    Placed(String),
    /// A message without a position.
    Bare(&'static str),
    /// A bad argument: its number, and what is wrong with it.
    Argument(i32, String),
}

impl Raise {
    pub(crate) fn placed(text: impl Into<String>) -> Self {
        Self::Placed(text.into())
    }

    pub(crate) fn argument(number: i32, text: impl Into<String>) -> Self {
        Self::Argument(number, text.into())
    }
}

/// The result of an operation that may raise a Lua error.
pub(crate) type Done<T = ()> = Result<T, Raise>;

/// The result of a function that Lua calls: the number of return values on top of the stack.
pub(crate) type Returned = Done<i32>;
