//! How a function of ours fails.

/// An error on its way into Lua.
#[derive(Debug)]
pub(crate) enum Raise {
    /// The script is over. The budget knows why.
    CutOff,
    /// The value on top of the stack.
    Top,
    /// A text, behind the place of the call.
    Placed(String),
    /// A text as it is.
    Bare(&'static str),
    /// What is wrong with the argument of this number.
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

/// The outcome of a piece of work.
pub(crate) type Done<T = ()> = Result<T, Raise>;

/// How many values on top of the stack a function returns.
pub(crate) type Returned = Done<i32>;
