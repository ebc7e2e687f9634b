//! The command line as people type it: commands on keys, the shell, `serve --check`, completions and man pages.

mod keys;
mod manuals;
mod settings;
mod shell;

use std::io::Write as _;
use std::process::{Command, Stdio};

/// How a command ended.
#[derive(Debug)]
struct Ran {
    code: i32,
    out: Vec<u8>,
    err: String,
}

impl Ran {
    fn of(command: &mut Command, input: &[u8]) -> Self {
        let piped = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        // It may end without reading.
        let _ = child.stdin.take().unwrap().write_all(input);
        let output = child.wait_with_output().unwrap();
        Self {
            code: output.status.code().unwrap(),
            out: output.stdout,
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.out).unwrap()
    }

    #[track_caller]
    fn is(&self, code: i32, out: &str) {
        assert_eq!((self.code, self.text()), (code, out), "{}", self.err);
    }

    #[track_caller]
    fn fails(&self, code: i32, why: &str) {
        assert!(
            self.code == code && self.err.contains(why),
            "{}: {}",
            self.code,
            self.err
        );
    }
}

/// `quorate` with these words.
fn typed(line: &str) -> Command {
    let mut command = crate::support::quorate();
    command.args(line.split(' '));
    command
}

/// A command for the node at `port`, with a timeout that allows for a busy machine.
fn at(port: u16, line: &str) -> Command {
    typed(&format!("-p {port} --timeout-ms 60000 {line}"))
}
