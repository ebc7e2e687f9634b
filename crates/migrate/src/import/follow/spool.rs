//! A queue of bytes in temporary files, between a master's socket and the parser of its stream.
//!
//! Redis keeps in memory whatever a replica has not read, and drops a replica that falls far behind. The spool takes the
//! stream at the speed of the disk, however slow the cluster is.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The size of each file. A file has no name, and its space is freed once it has been read.
const SEGMENT_BYTES: u64 = 256 << 20;
/// The socket is not read while this much is waiting.
const BYTES_MAX: u64 = 16 << 30;

#[derive(Default)]
pub(super) struct Spool {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    segments: VecDeque<File>,
    written: u64,
    read: u64,
    is_closed: bool,
}

impl Spool {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    pub(super) fn append(&self, mut bytes: &[u8]) -> io::Result<()> {
        let mut queue = self.lock();
        while !bytes.is_empty() && !queue.is_closed {
            let at = queue.written % SEGMENT_BYTES;
            if at == 0 {
                queue.segments.push_back(tempfile::tempfile()?);
            }
            let (now, rest) = bytes.split_at(bytes.len().min((SEGMENT_BYTES - at) as usize));
            queue.segments[queue.segments.len() - 1].write_all_at(now, at)?;
            queue.written += now.len() as u64;
            bytes = rest;
        }
        self.changed.notify_one();
        Ok(())
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        let queue = self.lock();
        queue.written - queue.read
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting_bytes() >= BYTES_MAX
    }

    /// Ends the stream. The reader still gets what is waiting.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }
}

impl Read for &Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_empty = |queue: &mut Queue| queue.read == queue.written && !queue.is_closed;
        let mut queue = self.lock();
        self.changed.wait_while(&mut queue, is_empty);
        let at = queue.read % SEGMENT_BYTES;
        let count = (queue.written - queue.read)
            .min(SEGMENT_BYTES - at)
            .min(buffer.len() as u64);
        if count > 0 {
            queue.segments[0].read_exact_at(&mut buffer[..count as usize], at)?;
            queue.read += count;
            if at + count == SEGMENT_BYTES {
                queue.segments.pop_front();
            }
        }
        Ok(count as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_cross_the_end_of_a_file_which_is_then_freed() {
        let spool = Spool::default();
        *spool.lock() = Queue {
            segments: [tempfile::tempfile().unwrap()].into(),
            written: SEGMENT_BYTES - 2,
            read: SEGMENT_BYTES - 2,
            is_closed: false,
        };
        spool.append(b"hello").unwrap();
        spool.close();
        assert_eq!(io::read_to_string(&spool).unwrap(), "hello");
        assert_eq!(spool.lock().segments.len(), 1);
    }
}
