//! SWAPDB of two databases that are in different shards. It runs at the cross-shard coordinator, which empties both
//! and writes the keys of each into the other. So unlike a swap within a shard, it has the size limit of a transaction.

use bytes::Bytes;

use crate::error::{Done, Failure, Stop};
use crate::keys::Keys;
use crate::keys::misses::try_each;
use crate::layout::{Location, Stored, malformed, unsharded};
use crate::txn::Order;

/// The most keys of either database. Both shards are locked while the keys are fetched, so a swap that is hopeless
/// should fail early.
const KEYS_MAX: usize = 100_000;

const TOO_MANY: Failure = Failure::new(
    "ERR the databases are in different shards, so SWAPDB has to copy them, and one has more than 100000 keys",
);

/// The keys of a database, and where their elements are stored.
type Content = (Location, Vec<(Bytes, Stored)>);

impl Keys<'_, '_> {
    /// Exchanges the keys of two databases. Afterwards one of them is selected.
    pub(crate) fn swap_by_copying(&mut self, [one, other]: [u8; 2]) -> Done {
        // Both are read before either can fail, so that one pass finds the misses of both.
        let (of_one, of_other) = (self.content_of(one), self.content_of(other));
        let copies = [(other, of_one?), (one, of_other?)];
        // The old rows stay readable until they are garbage collected.
        self.flush_database(one)?;
        self.flush_database(other)?;
        // Caches are dropped as after a swap within a shard, also if the flushes have found both databases empty.
        self.table_of(one)?.save(self.txn);
        // In Redis a swap publishes no events.
        let key_events = std::mem::take(&mut self.key_events);
        let done = try_each(copies, |(database, content)| self.copy_into(database, content));
        self.key_events = key_events;
        done
    }

    fn content_of(&mut self, database: u8) -> Result<Content, Stop> {
        self.enter(database)?;
        let location @ Location::Unsharded(space, generation) = self.location else {
            unreachable!("database 0 is never swapped")
        };
        let (start, end) = unsharded::under(unsharded::KEY, space, generation);
        let rows = self.txn.range(&start, &end, Order::Ascending).take(KEYS_MAX + 1);
        let rows: Vec<_> = rows.collect::<Result<_, _>>()?;
        if rows.len() > KEYS_MAX {
            return Err(TOO_MANY.into());
        }
        let mut keys = Vec::with_capacity(rows.len());
        for (row, _) in rows {
            let (_, key) = location
                .split_key(&row)
                .ok_or_else(|| malformed("data key is too short"))?;
            // A listing has no values of strings, and includes expired keys.
            keys.extend(self.find(&key)?.map(|stored| (key, stored)));
        }
        Ok((location, keys))
    }

    fn copy_into(&mut self, database: u8, (from, keys): Content) -> Done {
        self.enter(database)?;
        try_each(keys, |(key, stored)| {
            let copy = self.copy_elements((from, &key), &key, &stored)?;
            self.put_stored(&key, &copy)
        })
    }
}
