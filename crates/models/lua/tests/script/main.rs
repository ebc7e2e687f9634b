//! Tests of the interpreter's public interface: comparisons with a real Redis, the sandbox, and the limits.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]
#![allow(clippy::disallowed_methods, reason = "a test chooses the size of its stack")]

mod claims;
mod generated;
mod limits;
mod parity;
mod patches;
mod peer;
mod replies;
mod sandbox;

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_lua::{CutOff, Interpreter, Script, digest};
use quorate_proto::{Reply, ReplyWriter, Resp};

/// An interpreter whose time is a number of polls, so that no test depends on a clock.
struct Bench {
    interpreter: Interpreter,
    polls_left: Rc<Cell<u64>>,
    polls: u64,
    seed: u64,
    /// The commands of the last script.
    commands: Vec<Vec<Bytes>>,
}

impl Bench {
    fn new(memory_bytes: usize, polls: u64) -> Self {
        let polls_left = Rc::new(Cell::new(polls));
        let left = Rc::clone(&polls_left);
        // It says yes only once, so the interpreter has to remember.
        let must_stop = move || left.replace(left.get().wrapping_sub(1)) == 0;
        Self {
            interpreter: Interpreter::new(memory_bytes, Rc::new(must_stop)),
            polls_left,
            polls,
            seed: 1,
            commands: Vec::new(),
        }
    }

    fn roomy() -> Self {
        Self::new(64 << 20, u64::MAX)
    }

    fn run_with(
        &mut self,
        source: &[u8],
        args: &[Bytes],
        call: &mut dyn FnMut(Vec<Bytes>) -> Option<Reply>,
    ) -> Result<Reply, CutOff> {
        self.polls_left.set(self.polls);
        let script = Script {
            digest: &digest(source),
            source,
            keys: &[Bytes::from_static(b"k")],
            args,
            seed: self.seed,
        };
        self.interpreter.run(&script, call)
    }

    /// The reply in RESP2, on one line. `gone` gets no reply, all other commands the number of their words.
    fn run(&mut self, source: &str) -> Result<String, CutOff> {
        let mut commands = Vec::new();
        let reply = self.run_with(source.as_bytes(), &[], &mut |words| {
            let mut reply = ReplyWriter::default();
            reply.int(words.len() as i64);
            let is_answered = words[0] != "gone";
            commands.push(words);
            is_answered.then(|| reply.finish())
        });
        self.commands = commands;
        let mut wire = Vec::new();
        reply?.write(Resp::Two, &mut wire);
        Ok(String::from_utf8_lossy(&wire).trim_end().replace("\r\n", " "))
    }
}
