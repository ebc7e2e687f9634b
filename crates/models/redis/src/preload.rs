//! Reads the keys of a log entry together, before its commands run. Most of a lookup's time goes to misses of the
//! processor's cache, which then overlap.

use bytes::Bytes;
use quorate_proto::{Command, Op, SetCondition};
use smallvec::SmallVec;

use crate::layout::{Generations, Space, data_key};
use crate::txn::Txn;

/// For fewer keys than this, single lookups are faster.
const KEYS_MIN: usize = 4;

/// Preloads the rows of the keys of database 0 that these commands name.
#[inline]
pub fn preload(txn: &mut Txn<'_>, space: Space, generations: &Generations, commands: &[Command]) {
    let mut keys = SmallVec::<&[u8], KEYS_MIN>::new();
    // Until the shard has had a large value, a plain SET reads nothing.
    let are_sets_blind = !generations.are_known_to_exist();
    for command in commands {
        let room = txn.room_to_preload() - keys.len();
        match &command.op {
            Op::Sets { .. }
            | Op::Each(_)
            | Op::Set {
                condition: SetCondition::Always,
                get: false,
                ..
            } if are_sets_blind => {}
            Op::Run(run) if are_sets_blind && is_mset(&run.commands) => {}
            Op::Sets { sets, .. } => keys.extend(sets.iter().map(|set| set.key).take(room)),
            // Their keys may be in other databases.
            Op::RunIn(_) | Op::Convert { .. } => {}
            op => keys.extend(op.keys().map(|key| &key[..]).take(room)),
        }
    }
    // Pipelines often go to one key.
    keys.dedup();
    if keys.len() >= KEYS_MIN {
        txn.preload(keys.into_iter().map(|key| data_key(space, key)).collect());
    }
}

fn is_mset(commands: &[Vec<Bytes>]) -> bool {
    matches!(commands, [words] if words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"mset")))
}
