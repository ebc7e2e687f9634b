//! Exactly-once writes: the session table of a shard, and the fingerprint by which a retried write is
//! recognized.

pub use quorate_model_common::sessions::*;
use quorate_proto::{Op, Run, RunIn};
use siphasher::sip::SipHasher13;

/// A hash of a write as the client sent it. Retries have the same hash, because their deadlines are still
/// relative.
#[must_use]
pub fn fingerprint(op: &Op) -> u64 {
    let mut bytes = Vec::with_capacity(op.bytes() + 32);
    match op {
        Op::Run(run) => Op::Run(Box::new(as_sent(run))).encode(&mut bytes),
        Op::RunIn(run_in) => {
            let (database, run) = (run_in.database, as_sent(&run_in.run));
            Op::RunIn(Box::new(RunIn { database, run })).encode(&mut bytes);
        }
        op => op.encode(&mut bytes),
    }
    SipHasher13::new_with_key(b"quorate/session1").hash(&bytes)
}

/// The commands without what the node has added to them, which can differ between retries.
fn as_sent(run: &Run) -> Run {
    let mut sent = Run {
        watched: Vec::new(),
        seed: 0,
        ..run.clone()
    };
    for command in &mut sent.commands {
        crate::scripts::strip(command);
        crate::commands::unmark(command);
        if command
            .first()
            .is_some_and(|name| name == crate::commands::NODE_TEXT)
        {
            command.truncate(1);
        }
    }
    sent
}
