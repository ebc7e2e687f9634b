//! Prints to standard output and standard error, and ends the command if the reader has closed the pipe.
//!
//! `quorate ctl shards | head -1` closes the pipe after one line. The standard library's `println!` then panics,
//! because Rust ignores SIGPIPE. If the signal had its default action, a broken network connection would end the
//! process, too. So this crate has its own `print!`, `println!` and `eprintln!`, which end the process silently by
//! SIGPIPE if the reader has gone. They have the usual names, so that none is forgotten.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write as _};
use std::process::exit;

use indicatif::{ProgressBar, ProgressStyle};
use signal_hook::consts::SIGPIPE;
use signal_hook::low_level::emulate_default_handler;

use crate::cli::FAILED;

macro_rules! print {
    ($($arg:tt)*) => { $crate::output::print(format_args!($($arg)*)) };
}

macro_rules! println {
    ($($arg:tt)*) => { $crate::output::print(format_args!("{}\n", format_args!($($arg)*))) };
}

macro_rules! eprintln {
    ($($arg:tt)*) => { $crate::output::print_error(format_args!("{}\n", format_args!($($arg)*))) };
}

/// Prints to standard output.
pub(crate) fn print(text: Arguments<'_>) {
    if let Err(error) = io::stdout().write_fmt(text) {
        stdout_failed(&error);
    }
}

/// Prints any bytes to standard output, at once.
pub(crate) fn print_bytes(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
        stdout_failed(&error);
    }
}

/// Prints to standard error. If that cannot be written, the failure cannot be reported anywhere.
pub(crate) fn print_error(text: Arguments<'_>) {
    if let Err(error) = io::stderr().write_fmt(text)
        && error.kind() == ErrorKind::BrokenPipe
    {
        stdout_failed(&error);
    }
}

/// Gives a progress bar the look of all others. With a template that is not valid it keeps the one that it has.
pub(crate) fn style(bar: &ProgressBar, template: &str) {
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style.progress_chars("=> "));
    }
}

/// Standard output cannot be written. Ends the process, by SIGPIPE if the reader has closed the pipe.
pub(crate) fn stdout_failed(error: &io::Error) -> ! {
    if error.kind() == ErrorKind::BrokenPipe {
        // This returns only for an unknown signal.
        let _ = emulate_default_handler(SIGPIPE);
    }
    print_error(format_args!(
        "quorate: cannot write to standard output: {error}\n"
    ));
    exit(i32::from(FAILED))
}
