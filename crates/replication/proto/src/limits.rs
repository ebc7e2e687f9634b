//! The size limits of keys, values, replies, log entries, messages and backups.
//!
//! A value passes through many layers: it arrives in a command, is replicated in a log entry, returns in a reply, and is
//! copied in a page of a backup. If one layer accepts what a later one refuses, a client can store data that nobody can read
//! or back up. So all limits are derived here from the longest key and the longest value, and compile-time assertions check
//! that each layer has room for what the earlier ones let through (`docs/adr/0064-size-limits.md`).
//!
//! Code that enforces a limit reads it from [`current`]. That is [`DEFAULT`], except in the simulator: it cannot afford values
//! of 64 MiB, so it runs some seeds [`with`] a [`SHRUNK`] set of limits.

use std::cell::Cell;

/// A set of limits, in bytes.
///
/// Replicas must refuse the same commands. So a change to a limit that is checked while an entry is applied needs a
/// [`Feature`](crate::Feature).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SizeLimits {
    /// A Redis key.
    pub key: usize,
    /// A string, a JSON document, an element of a collection, an entry of a stream, or any argument of a command.
    pub value: usize,
    /// By how much a command may exceed its longest allowed argument: room for a key, the command's name and options.
    pub command_excess: usize,
    /// A field of a hash together with its value. This is as much as one command can carry.
    pub field_and_value: usize,
    /// Room for what surrounds data in a reply, a record or a message, such as lengths, scores and ids.
    pub framing: usize,
    /// A reply that is built in memory.
    pub reply: usize,
    /// The reply of a command that adds a key or a field to an element, and cannot be asked for less.
    pub element_reply: usize,
    /// The reply of XINFO STREAM, which has the first and the last entry.
    pub stream_info_reply: usize,

    /// What a transaction writes in a shard that has only the encodings of releases up to 0.1.1.
    pub written_in_old_encodings: usize,
    /// What a transaction writes. The newer encodings have longer headers, and their chunks have keys.
    pub written: usize,
    /// The strings that BITOP or SORT holds in memory.
    pub sources: usize,
    /// What the compressed strings in a payload of RESTORE expand to. They can be 88 times as long as what the
    /// client has sent.
    pub unpacked: usize,

    /// What a script or cross-shard transaction writes, publishes and replies. A node with little memory allows less, down
    /// to [`Self::value`].
    pub effects: usize,
    /// By how much deferrable work, such as rehashing, may take the effects beyond their limit.
    pub effects_upkeep: usize,
    /// By how much the log entry of the effects may exceed their limit, for the keys of rows and the pages of trees.
    pub effects_overhead: usize,
    /// The effects in memory, where each changed page of a tree is whole.
    pub effects_in_memory: usize,
    /// A gathered pipeline or a cross-shard batch ends with the request that takes its effects beyond this size.
    pub batch_target: usize,
    /// The effects of a cross-shard batch that has more than one transaction.
    pub batch: usize,

    /// The least memory budget of a write, however small the nodes are. It has room for the longest value.
    pub budget_min: usize,
    /// The work budget of a write on Redis's keys, in rows.
    pub work_rows: u64,
    /// The same for ordered keys and etcd's. It is lower because their transactions are short, and their clients wait for seconds.
    pub ordered_work_rows: u64,
    /// About the most rows for which a leader executes entries ahead of their commit. They stay in memory, and with more it costs
    /// less to wait for the commit than to execute them twice.
    pub rows_ahead: u64,
    /// The rows that one step of a sweep removes, or that a shard sends to a coordinator at once, unless it is only one.
    pub row_step: usize,

    /// A key of the ordered key spaces.
    pub ordered_key: usize,
    /// A value there.
    pub ordered_value: usize,
    /// The keys and values of one call on ordered keys.
    pub ordered_call: usize,
    /// The keys and values of its answer.
    pub ordered_answer: usize,

    /// The size at which a page of a backup ends, unless it has only one element.
    pub backup_page_target: usize,
    /// A page of a backup. It has room for the longest element that any release has stored, which may exceed
    /// [`Self::value`].
    pub backup_page: usize,
    /// A log entry.
    pub entry: usize,
    /// A message between nodes.
    pub message: usize,
}

/// The limits of real nodes. Redis allows values of 512 MiB, but here a value travels between nodes in one message, which is
/// kept in memory.
pub const DEFAULT: SizeLimits = SizeLimits::derive(65_000, 64 << 20, 32 << 10);

/// Limits for the simulator. A key is longer than the framing, as in [`DEFAULT`], so that a limit which forgets the key shows.
pub static SHRUNK: [SizeLimits; 2] = [
    SizeLimits::derive(600, 16 << 10, 256),
    SizeLimits::derive(1_500, 32 << 10, 512),
];

impl SizeLimits {
    /// The limits that follow from the longest key, the longest value and the room for framing.
    #[must_use]
    pub const fn derive(key: usize, value: usize, framing: usize) -> Self {
        /// Room for a command's name, its options, the words of ONCE, and the headers of RESP. The names of
        /// the fields of XINFO fit too.
        const WORDS: usize = 536;
        let (command_excess, effects, effects_overhead) = (key + WORDS, 4 * value, value / 8 * 7);
        let entry = effects + effects_overhead;
        // Pages, chunks and small collections have fixed sizes, for which a shrunk budget must still have room.
        let longest = if value > 256 << 10 { value } else { 256 << 10 };
        Self {
            key,
            value,
            command_excess,
            field_and_value: value + command_excess,
            framing,
            reply: value + framing,
            element_reply: value + command_excess + key + framing,
            stream_info_reply: 2 * value + WORDS + framing,
            written_in_old_encodings: 4 * value,
            written: 6 * value,
            sources: 16 * value,
            unpacked: 4 * value,
            effects,
            effects_upkeep: value / 16,
            effects_overhead,
            effects_in_memory: 16 * value,
            batch_target: value / 64,
            batch: value / 2,
            budget_min: longest / 2 * 3,
            work_rows: longest as u64,
            ordered_work_rows: longest as u64 / 16,
            rows_ahead: longest as u64 / 1024,
            row_step: longest / 16,
            ordered_key: if key > 16 << 10 { 8 << 10 } else { key / 2 },
            ordered_value: value / 32 * 5,
            ordered_call: value / 8 * 3,
            ordered_answer: value / 2,
            backup_page_target: if value > 1 << 20 { value / 256 } else { value / 4 },
            backup_page: entry - framing,
            entry,
            message: entry + value / 8,
        }
        .checked()
    }

    /// The longest element, or field with its value, that a shard may hold. Scripts of release 0.1.4 could store one that
    /// fills their effects, and a restore brings it back.
    #[must_use]
    pub const fn longest_stored(&self) -> usize {
        self.effects + self.effects_upkeep
    }

    const fn checked(self) -> Self {
        // What is stored can be replicated.
        assert!(self.field_and_value + self.key + self.framing <= self.entry);
        assert!(self.batch + self.batch_target <= self.effects && self.longest_stored() <= self.entry);
        assert!(self.entry + self.framing <= self.message && self.message <= u32::MAX as usize);
        assert!(self.effects_in_memory >= self.entry);
        // It can be read back, also through another node.
        assert!(self.value + self.framing <= self.reply);
        assert!(self.key + self.field_and_value + self.framing <= self.element_reply);
        assert!(self.key + self.longest_stored() + self.framing <= self.message);
        assert!(self.stream_info_reply + self.framing <= self.message);
        assert!(self.field_and_value + self.key + self.framing <= self.budget_min);
        // It can be backed up. That includes a field and a value that RESTORE has unpacked, before it checked their sum.
        assert!(self.field_and_value <= self.longest_stored() && 2 * self.value <= self.longest_stored());
        assert!(self.key + self.longest_stored() + self.framing <= self.backup_page);
        assert!(self.backup_page_target <= self.value);
        // It can be restored.
        assert!(self.backup_page + self.framing <= self.entry);
        // The same for ordered keys. A prewrite names its primary key besides the key that it writes.
        assert!(2 * self.ordered_key + self.ordered_value <= self.ordered_call);
        assert!(self.ordered_key + self.ordered_value <= self.ordered_answer);
        assert!(self.ordered_call <= self.value && self.ordered_answer <= self.value);
        self
    }
}

thread_local! {
    static CURRENT: Cell<&'static SizeLimits> = const { Cell::new(&DEFAULT) };
}

/// The limits that are in force.
#[inline]
#[must_use]
pub fn current() -> &'static SizeLimits {
    CURRENT.get()
}

/// Runs `work` under other limits, on this thread only. For the simulator, which runs all nodes of a cluster on one thread.
/// Replicas with different limits would diverge, so a real node must never call it.
pub fn with<T>(limits: &'static SizeLimits, work: impl FnOnce() -> T) -> T {
    struct Restore(&'static SizeLimits);

    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }

    let _restore = Restore(CURRENT.replace(limits));
    work()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of earlier releases enforce these numbers, and their connections take no longer messages.
    #[test]
    fn the_released_limits_stay() {
        let mib = |bytes: usize| bytes.is_multiple_of(1 << 20).then_some(bytes >> 20);
        let of = DEFAULT;
        assert_eq!(
            (of.key, of.command_excess, of.reply, of.ordered_key),
            (65_000, 64 << 10, (64 << 20) + (32 << 10), 8 << 10)
        );
        assert_eq!(
            (of.row_step, of.budget_min, of.work_rows),
            (4 << 20, 96 << 20, 1 << 26)
        );
        assert_eq!(
            [
                of.value,
                of.written_in_old_encodings,
                of.written,
                of.sources,
                of.unpacked
            ]
            .map(mib),
            [64, 256, 384, 1024, 256].map(Some)
        );
        assert_eq!(
            [
                of.ordered_value,
                of.ordered_call,
                of.ordered_answer,
                of.entry,
                of.message
            ]
            .map(mib),
            [10, 24, 32, 312, 320].map(Some)
        );
    }

    #[test]
    fn other_limits_reach_no_other_thread_and_end_with_a_panic() {
        let ended = std::panic::catch_unwind(|| {
            with(&SHRUNK[0], || {
                let elsewhere = std::thread::spawn(current).join().unwrap();
                std::panic::resume_unwind(Box::new([current(), elsewhere]))
            })
        });
        let seen = ended.unwrap_err().downcast::<[&SizeLimits; 2]>().unwrap();
        assert_eq!(*seen, [&SHRUNK[0], &DEFAULT]);
        assert_eq!(current(), &DEFAULT);
    }
}
