//! What `ctl status` says about the cluster's archive and last backup.

/// A healthy archive is a few seconds behind.
const ARCHIVE_AGE_S_MAX: u64 = 60;

/// The ages in seconds, as one node knows them.
#[derive(Clone, Copy, Default)]
pub(super) struct Ages {
    pub(super) archive: Option<u64>,
    pub(super) backup: Option<u64>,
    is_restorable: bool,
}

impl Ages {
    /// Reads the reply to `INFO persistence`.
    pub(super) fn of(info: &str) -> Self {
        let number = |name: &str| {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.parse().ok())
        };
        Self {
            archive: number("archive_age_seconds:"),
            backup: number("backup_age_seconds:"),
            is_restorable: number("archive_restorable:") == Some(1),
        }
    }

    /// The newest that any node knows. One that is cut off from the controller knows older ones.
    pub(super) fn newest(all: impl Iterator<Item = Self> + Clone) -> Self {
        Self {
            archive: all.clone().filter_map(|ages| ages.archive).min(),
            backup: all.clone().filter_map(|ages| ages.backup).min(),
            is_restorable: all.into_iter().any(|ages| ages.is_restorable),
        }
    }

    pub(super) fn summary(self) -> Option<String> {
        let archive = self.archive.map(|age| match self.is_restorable {
            true => format!("the archive is {} behind", duration(age)),
            false => format!(
                "the archive was begun {} ago, and cannot be restored yet",
                duration(age)
            ),
        });
        let backup = self
            .backup
            .map(|age| format!("the last backup is {} old", duration(age)));
        let known = Vec::from_iter(archive.into_iter().chain(backup));
        (!known.is_empty()).then(|| format!("copies: {}", known.join("; ")))
    }

    pub(super) fn warning(self) -> Option<String> {
        let age = self.archive.filter(|age| *age > ARCHIVE_AGE_S_MAX)?;
        Some(format!(
            "the last {} are not archived; look at `quorate archive`, or see docs/archive.md",
            duration(age)
        ))
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}
