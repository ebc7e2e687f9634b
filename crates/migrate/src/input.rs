//! A buffered reader for files and sockets that tracks its offset and, optionally, the RDB checksum.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

use bytes::Bytes;
use quorate_model_redis::VALUE_BYTES_MAX;
use quorate_model_redis::commands::dump::{self, Input as _};

const BUFFER_BYTES: usize = 128 << 10;

/// Input that may be damaged or truncated. When a method returns `None`, [`Input::stopped`] tells which.
pub(crate) struct Input<R> {
    from: BufReader<R>,
    /// The number of bytes consumed.
    pub(crate) offset: u64,
    /// Redis's checksum of the consumed bytes, if enabled.
    pub(crate) checksum: Option<u64>,
    /// The error that ended the input. The end of a file is `UnexpectedEof`.
    pub(crate) stopped: Option<io::Error>,
}

impl<R: Read> Input<R> {
    pub(crate) fn new(from: R) -> Self {
        Self {
            from: BufReader::with_capacity(BUFFER_BYTES, from),
            offset: 0,
            checksum: None,
            stopped: None,
        }
    }

    pub(crate) fn get_mut(&mut self) -> &mut R {
        self.from.get_mut()
    }

    /// The next byte, which is not consumed.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        while self.from.buffer().is_empty() && self.stopped.is_none() {
            match self.from.fill_buf() {
                Ok([]) => self.stopped = Some(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => self.stopped = Some(error),
                _ => {}
            }
        }
        self.from.buffer().first().copied()
    }

    fn consume(&mut self, count: usize) {
        if let Some(checksum) = &mut self.checksum {
            *checksum = dump::checksum(*checksum, &self.from.buffer()[..count]);
        }
        self.from.consume(count);
        self.offset += count as u64;
    }

    fn each_piece(&mut self, mut count: u64, mut each: impl FnMut(&[u8])) -> Option<()> {
        while count > 0 {
            self.peek()?;
            let now = count.min(self.from.buffer().len() as u64);
            each(&self.from.buffer()[..now as usize]);
            self.consume(now as usize);
            count -= now;
        }
        Some(())
    }

    /// Waits for at least one byte, and returns up to `bytes_max` of those that have arrived.
    pub(crate) fn available(&mut self, bytes_max: u64) -> Option<Bytes> {
        self.peek()?;
        self.take_long(bytes_max.min(self.from.buffer().len() as u64))
    }

    /// The next line with its line break, which the last one may lack. Nothing if it is longer than `bytes_max`.
    pub(crate) fn line(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut line = Vec::new();
        while line.last() != Some(&b'\n') && line.len() <= bytes_max && self.peek().is_some() {
            let buffer = self.from.buffer();
            let end = buffer.iter().position(|byte| *byte == b'\n');
            let count = end.map_or(buffer.len(), |at| at + 1);
            line.extend_from_slice(&buffer[..count]);
            self.consume(count);
        }
        (line.len() <= bytes_max && self.failure().is_none()).then_some(line)
    }

    /// Consumes the line break after a string of RESP.
    pub(crate) fn line_break(&mut self) -> Option<()> {
        (self.byte()? == b'\r' && self.byte()? == b'\n').then_some(())
    }

    /// An error other than the end.
    pub(crate) fn failure(&self) -> Option<&io::Error> {
        let stopped = self.stopped.as_ref();
        stopped.filter(|error| error.kind() != ErrorKind::UnexpectedEof)
    }

    /// Why `what` could not be read.
    pub(crate) fn explain(&self, what: &str) -> String {
        let offset = self.offset;
        match (self.failure(), &self.stopped) {
            (Some(error), _) => format!("cannot be read at offset {offset}: {error}"),
            (None, Some(_)) => format!("cut off: it ends at offset {offset}, within {what}"),
            (None, None) => format!("damaged before offset {offset}, within {what}"),
        }
    }
}

impl<R: Read> dump::Input for Input<R> {
    fn take_long(&mut self, count: u64) -> Option<Bytes> {
        // The buffer grows as bytes arrive, since `count` may be damaged. Compression never makes a value longer than
        // the limit.
        if count > VALUE_BYTES_MAX {
            return None;
        }
        let mut all = Vec::with_capacity(BUFFER_BYTES.min(count as usize));
        self.each_piece(count, |piece| all.extend_from_slice(piece))?;
        Some(all.into())
    }

    fn pass(&mut self, count: u64) -> Option<()> {
        self.each_piece(count, |_| {})
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.consume(1);
        Some(byte)
    }
}
