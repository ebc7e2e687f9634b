//! What archivers tell the controller about their archives. Times are in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::ArchiveProgress;
use crate::codec::wire;

wire! {
    /// The state of an archive, as its archiver sees it.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct ArchiveReport {
        /// The archive's random number. Its destination would not do, since directories on two machines can have one path.
        pub id: u64,
        /// Its directory or bucket.
        pub destination: Bytes,
        /// The newest time, unless the archiver first needs new bases or a right clock.
        pub reached_ms: Option<u64>,
        /// The first and last time of each range that can be restored, in ascending order. Between two lies a hole.
        pub times: Vec<(u64, u64)>,
        /// The oldest retained piece that is known to be lost.
        pub missing_piece: Option<u64>,
        /// By how much the clocks of the archiver and of a leader differ, if they do.
        pub clock_difference_ms: Option<u64>,
    }

    /// The archives that the controller knows.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct TrackedArchives {
        /// By their ids. The id 0 stands for the archivers of release 0.1.3, which report only a time.
        pub by_id: BTreeMap<u64, TrackedArchive>,
    }

    /// One of those archives.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct TrackedArchive {
        /// How far it has come.
        pub progress: ArchiveProgress,
        /// Its last report.
        pub report: ArchiveReport,
    }
}

impl ArchiveReport {
    /// The most ranges of times in a report. An archive with more reports its newest.
    pub const RANGES_MAX: usize = 32;
}
