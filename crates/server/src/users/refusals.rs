//! `ACL LOG`: the logins and commands that this node has refused lately.

use std::collections::VecDeque;

use quorate_resp::Refusal;
use quorate_resp::wire::Writer;

/// As in Redis: this many entries are kept, and a refusal that repeats one of the newest few within a minute only
/// increments its count.
const KEPT: usize = 128;
const COMPARED: usize = 10;
const ALIKE_MS: u64 = 60_000;

#[derive(Clone, Default)]
pub(crate) struct Refusals {
    /// The newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
}

#[derive(Clone)]
struct Entry {
    refusal: Refusal,
    id: u64,
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

impl Refusals {
    /// Records a refusal. Returns how many times it has occurred.
    pub(crate) fn add(&mut self, refusal: Refusal, wall_ms: u64) -> u64 {
        let is_alike = |entry: &Entry| {
            let other = &entry.refusal;
            (other.reason, other.context, &other.object, &other.user)
                == (refusal.reason, refusal.context, &refusal.object, &refusal.user)
                && entry.last_ms.abs_diff(wall_ms) <= ALIKE_MS
        };
        let alike = self.entries.iter().take(COMPARED).position(is_alike);
        let (id, count, first_ms) = match alike.and_then(|at| self.entries.remove(at)) {
            Some(alike) => (alike.id, alike.count + 1, alike.first_ms),
            None => (self.next_id, 1, wall_ms),
        };
        self.next_id = self.next_id.max(id + 1);
        self.entries.push_front(Entry {
            refusal,
            id,
            count,
            first_ms,
            last_ms: wall_ms,
        });
        self.entries.truncate(KEPT);
        count
    }

    pub(crate) fn write(&self, most: usize, wall_ms: u64, writer: &mut Writer<'_>) {
        writer.array(self.entries.len().min(most));
        for entry @ Entry { refusal, count, .. } in self.entries.iter().take(most) {
            writer.map(10);
            writer.bulk(b"count");
            writer.int(*count as i64);
            for (field, text) in [
                ("reason", refusal.reason.as_bytes()),
                ("context", refusal.context.as_bytes()),
                ("object", &refusal.object),
                ("username", &refusal.user),
            ] {
                writer.bulk(field.as_bytes());
                writer.bulk(text);
            }
            writer.bulk(b"age-seconds");
            let mut age = quorate_proto::ReplyWriter::default();
            age.double(wall_ms.saturating_sub(entry.last_ms) as f64 / 1000.0);
            writer.reply(&age.finish());
            writer.bulk(b"client-info");
            writer.bulk(&refusal.client);
            for (field, number) in [
                ("entry-id", entry.id),
                ("timestamp-created", entry.first_ms),
                ("timestamp-last-updated", entry.last_ms),
            ] {
                writer.bulk(field.as_bytes());
                writer.int(number as i64);
            }
        }
    }
}
