//! Exactly-once writes: the session table of a shard, and the fingerprint by which a retried write is
//! recognized.

pub use quorate_model_common::sessions::*;
use quorate_proto::{Op, Run, RunIn};
use siphasher::sip::SipHasher13;

/// A hash of a write as the client sent it. Retries have the same hash, because their deadlines are still
/// relative.
#[must_use]
pub fn fingerprint(op: &Op) -> u64 {
    match op {
        Op::Run(run) => fingerprint_of_run(None, run),
        Op::RunIn(run_in) => fingerprint_of_run(Some(run_in.database), &run_in.run),
        op => hash_of(op),
    }
}

/// The [`fingerprint`] of these commands as an [`Op::RunIn`] with a database, and otherwise as an [`Op::Run`].
pub(crate) fn fingerprint_of_run(database: Option<u8>, run: &Run) -> u64 {
    let run = as_sent(run);
    hash_of(&match database {
        None => Op::Run(Box::new(run)),
        Some(database) => Op::RunIn(Box::new(RunIn { database, run })),
    })
}

fn hash_of(op: &Op) -> u64 {
    let mut bytes = Vec::with_capacity(op.bytes() + 32);
    op.encode(&mut bytes);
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
