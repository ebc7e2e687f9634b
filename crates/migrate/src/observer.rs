//! Callbacks by which imports, exports and restores report progress and warnings to the command line.

/// Receives progress and warnings. It is called from both the reading and the writing thread.
pub trait Observer: Send + Sync {
    /// How far the work has come. It begins anew with each pass over a source.
    fn progress(&self, progress: Progress, message: String);

    /// Names a key or a command that is not moved, with the reason.
    fn left_out(&self, what: &str);

    /// A warning, or a decision that the user should know of.
    fn note(&self, text: &str);
}

/// How much of a source was read, in bytes or keys.
#[derive(Clone, Copy, Default, Debug)]
pub struct Progress {
    /// The amount read so far.
    pub done: u64,
    /// The total amount, if known.
    pub all: Option<u64>,
}
