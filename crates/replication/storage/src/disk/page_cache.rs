//! System calls that control Linux's page cache. On other systems they do nothing.

use std::fs::File;
use std::ops::Range;

/// Starts asynchronous writeback of a part of a file (`sync_file_range`). The pages stay cached.
///
/// Syncing 16 MiB at once delays the Raft log's syncs on the same device by about 1 ms per MiB. Writing back small
/// pieces early leaves little for the file's final sync to do. That sync also reports any write error.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "rustix lacks this call, and POSIX_FADV_DONTNEED in its place drops clean pages"
)]
pub(crate) fn begin_to_write(file: &File, bytes: Range<u64>) {
    use std::ffi::{c_int, c_uint};
    use std::os::fd::{AsFd as _, BorrowedFd};

    const SYNC_FILE_RANGE_WRITE: c_uint = 2;
    // SAFETY: this is its signature in glibc and musl. It takes an open descriptor and numbers, and touches no memory.
    unsafe extern "C" {
        safe fn sync_file_range(file: BorrowedFd<'_>, offset: i64, len: i64, flags: c_uint) -> c_int;
    }
    let len = bytes.end - bytes.start;
    sync_file_range(
        file.as_fd(),
        bytes.start as i64,
        len as i64,
        SYNC_FILE_RANGE_WRITE,
    );
}

/// Starts to read a part of a file into the page cache (`POSIX_FADV_WILLNEED`).
#[cfg(target_os = "linux")]
pub(crate) fn begin_to_read(file: &File, offset: u64, len: u64) {
    // A failure only means that later reads wait for the disk.
    let _ = rustix::fs::fadvise(file, offset, len.try_into().ok(), rustix::fs::Advice::WillNeed);
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn begin_to_write(_file: &File, _bytes: Range<u64>) {}

#[cfg(not(target_os = "linux"))]
pub(crate) fn begin_to_read(_file: &File, _offset: u64, _len: u64) {}
