//! Records the times at which the archived cluster may have been lost and rebuilt under the same id (Y7 in
//! `docs/internals/rules.md`). Each is a small object, whose name is the archive's last time before the rebuild.
//!
//! An archiver that outlives its cluster goes on to archive the rebuilt one, which is empty. A restore of the archive's
//! newest time would then not bring the lost data back.

use crate::format::{REBUILDS, encode_rebuild, rebuild_name};
use crate::{Archive, Catalog, Error, Writer};

impl Writer {
    /// Records that later times may not continue the newest one.
    pub(crate) async fn record_rebuild(&mut self) -> Result<(), Error> {
        if self.time_ms() > 0 {
            let (name, object) = (rebuild_name(self.time_ms()), encode_rebuild(self.cluster()));
            self.archive.objects.claim(&name, &object).await?;
        }
        Ok(())
    }
}

impl Archive {
    /// For each suspected rebuild between the catalog's first and last time, the last time before it, in ascending order.
    pub async fn times_before_rebuilds(&self, catalog: &Catalog) -> Result<Vec<u64>, Error> {
        let times = catalog.earliest_ms().unwrap_or(u64::MAX)..catalog.time_ms;
        // The names have 15 digits; see `rebuild_name`.
        let mut rebuilds = self.objects.list_numbers(REBUILDS, None, 15).await?;
        rebuilds.retain(|last_ms| times.contains(last_ms));
        Ok(rebuilds)
    }
}
