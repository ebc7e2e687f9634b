//! Free disk space, and detection of "disk full" errors.

use std::io;

/// Whether an error means that the disk is full. An exhausted quota counts as full.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// The free bytes according to `statvfs`.
///
/// # Errors
///
/// If the file system reports zero for all sizes, as some do (mostly FUSE). That means unknown, not full.
pub(crate) fn available(stat: &rustix::fs::StatVfs) -> io::Result<u64> {
    if stat.f_blocks == 0 {
        let text = "the file system does not tell its size";
        return Err(io::Error::new(io::ErrorKind::Unsupported, text));
    }
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_zero_are_unknown_and_not_full() {
        let mut stat = rustix::fs::statvfs("/").unwrap();
        (stat.f_blocks, stat.f_bavail, stat.f_frsize) = (0, 0, 4096);
        assert_eq!(available(&stat).unwrap_err().kind(), io::ErrorKind::Unsupported);
        stat.f_blocks = 10;
        assert_eq!(available(&stat).unwrap(), 0, "this one is full");
        stat.f_bavail = 3;
        assert_eq!(available(&stat).unwrap(), 3 * 4096);
    }

    #[test]
    fn a_quota_that_is_used_up_is_a_full_disk() {
        for (number, is_full_disk) in [(28, true), (122, true), (5, false)] {
            let error = io::Error::from_raw_os_error(number);
            assert_eq!(
                is_full(&error),
                is_full_disk || cfg!(not(target_os = "linux")),
                "{error}"
            );
        }
    }
}
